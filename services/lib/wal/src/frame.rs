//! Files are divided into checksummed frames, so that damaged and incomplete writes are detected.
//!
//! A frame consists of its number, the length of its payload, a checksum of the payload, a checksum
//! of these three fields, and the payload, padded with zeros to a multiple of four bytes. The
//! CRC-32C checksums also cover the file's name and the frame's offset, so that bytes from another
//! file or offset are never accepted as a frame.

use std::io::{self, Read};
use std::ops::Range;

use bytes::Bytes;
use crc32c::{crc32c, crc32c_append};

use crate::Directory;

/// The size of a frame before its payload.
pub const FRAME_HEADER: usize = 20;
/// Frames start at multiples of this.
pub const ALIGNMENT: usize = 4;
/// The most bytes that are allocated for a frame before they are read.
const RESERVE_LIMIT: usize = 4 << 20;
/// A segment is padded with megabytes of zeros, so they are written and compared in blocks.
pub(crate) static ZEROS: [u8; 8 << 10] = [0; _];

/// The node that wrote a file, and the identity of its directory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Origin {
    /// The node's id.
    pub node: u64,
    /// A random number, chosen when the directory was created.
    pub identity: u64,
}

/// The header of a file. The name distinguishes files of the same kind.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Header {
    /// The kind of file.
    pub kind: [u8; 8],
    /// Who wrote it.
    pub origin: Origin,
    /// The numbers in the file's name.
    pub name: [u64; 2],
}

impl Header {
    /// The size of a header. The first frame follows it.
    pub const LENGTH: usize = 48;
    const FORMAT: u32 = 1;

    /// Returns the first bytes of the file.
    pub fn encode(&self) -> [u8; Self::LENGTH] {
        let mut bytes = [0; Self::LENGTH];
        bytes[..8].copy_from_slice(&self.kind);
        bytes[8..12].copy_from_slice(&Self::FORMAT.to_le_bytes());
        let numbers = [self.origin.node, self.origin.identity, self.name[0], self.name[1]];
        for (field, number) in bytes[12..44].chunks_exact_mut(8).zip(numbers) {
            field.copy_from_slice(&number.to_le_bytes());
        }
        let checksum = crc32c(&bytes[..44]);
        bytes[44..].copy_from_slice(&checksum.to_le_bytes());
        bytes
    }

    /// Reads the first bytes of the file `name`, which must be of this kind.
    pub fn decode(
        kind: [u8; 8],
        bytes: &[u8],
        directory: &Directory,
        name: &str,
    ) -> anyhow::Result<Self> {
        let damage = |reason| directory.damage_error(name, reason);
        let bytes = bytes.get(..Self::LENGTH).ok_or_else(|| damage("its header is incomplete"))?;
        if crc32c(&bytes[..44]) != u32_at(bytes, 44) {
            return Err(damage("its header has the wrong checksum"));
        }
        chassis::stored::check_format(u32_at(bytes, 8), Self::FORMAT)
            .map_err(|error| directory.read_error(name, error))?;
        if bytes[..8] != kind {
            return Err(directory.decode_error(name, "its header belongs to another kind of file"));
        }
        let origin = Origin { node: u64_at(bytes, 12), identity: u64_at(bytes, 20) };
        Ok(Self { kind, origin, name: [u64_at(bytes, 28), u64_at(bytes, 36)] })
    }

    /// The initial value for the checksums of the frame at this offset.
    fn seed(&self, offset: u64) -> u32 {
        let numbers = [self.origin.identity, self.name[0], self.name[1], offset];
        numbers.iter().fold(0, |checksum, number| crc32c_append(checksum, &number.to_le_bytes()))
    }

    /// Fills in the first [`FRAME_HEADER`] bytes of a frame for this offset, and pads it.
    pub fn seal(&self, offset: u64, number: u64, frame: &mut Vec<u8>) {
        let length = frame.len() - FRAME_HEADER;
        let length = u32::try_from(length).expect("a frame is smaller than 4 GiB");
        let seed = self.seed(offset);
        let checksum = crc32c_append(seed, &frame[FRAME_HEADER..]);
        frame[..8].copy_from_slice(&number.to_le_bytes());
        frame[8..12].copy_from_slice(&length.to_le_bytes());
        frame[12..16].copy_from_slice(&checksum.to_le_bytes());
        let checksum = crc32c_append(seed, &frame[..16]);
        frame[16..FRAME_HEADER].copy_from_slice(&checksum.to_le_bytes());
        frame.resize(frame.len().next_multiple_of(ALIGNMENT), 0);
    }

    /// The number and the payload range of the frame at this offset, if its header is valid.
    /// `bytes` start at the offset.
    fn frame_header(&self, bytes: &[u8], offset: usize) -> Option<(u64, Range<usize>)> {
        let frame_header = bytes.get(..FRAME_HEADER)?;
        let number = u64_at(frame_header, 0);
        let length = u32_at(frame_header, 8) as usize;
        let is_valid = number > 0
            && length > 0
            && crc32c_append(self.seed(offset as u64), &frame_header[..16])
                == u32_at(frame_header, 16);
        is_valid.then(|| (number, FRAME_HEADER..FRAME_HEADER + length))
    }

    /// The frame at this offset, if it is valid. `bytes` start at the offset.
    fn frame(&self, bytes: &Bytes, offset: usize) -> Option<Frame> {
        let (number, range) = self.frame_header(bytes, offset)?;
        let payload = bytes.get(range.clone())?;
        let length = range.end.next_multiple_of(ALIGNMENT);
        let padding = bytes.get(range.end..length)?;
        let is_valid = crc32c_append(self.seed(offset as u64), payload) == u32_at(bytes, 12)
            && padding.iter().all(|&byte| byte == 0);
        let end = offset + length;
        is_valid.then(|| Frame { number, offset, payload: bytes.slice(range), end })
    }

    /// Reads the next frame of a file that is at this offset. Returns none if the frame is invalid
    /// or incomplete.
    pub fn read_frame(&self, file: &mut impl Read, offset: usize) -> io::Result<Option<Frame>> {
        let mut bytes = Vec::new();
        file.take(FRAME_HEADER as u64).read_to_end(&mut bytes)?;
        let Some((_, range)) = self.frame_header(&bytes, offset) else { return Ok(None) };
        let rest = range.len().next_multiple_of(ALIGNMENT);
        bytes.reserve_exact(rest.min(RESERVE_LIMIT));
        file.take(rest as u64).read_to_end(&mut bytes)?;
        Ok(self.frame(&bytes.into(), offset))
    }

    /// Reads the frames of a file from its complete content.
    pub(crate) fn scan(&self, bytes: &Bytes) -> Scan {
        let mut scan = Scan { frames: Vec::new(), end: Self::LENGTH, tail: Tail::Zeros };
        while let Some(frame) = self.frame(&bytes.slice(scan.end..), scan.end) {
            scan.end = frame.end;
            scan.frames.push(frame);
        }
        scan.tail = self.tail(bytes, scan.end);
        scan
    }

    fn tail(&self, bytes: &[u8], end: usize) -> Tail {
        let tail = bytes.get(end..).unwrap_or_default();
        let Some(last) = last_nonzero(tail) else { return Tail::Zeros };
        let last = end + last;
        // Frames are written one at a time, so data after this frame means that it was once
        // durable.
        if let Some((_, range)) = self.frame_header(tail, end)
            && end + range.end.next_multiple_of(ALIGNMENT) <= last
        {
            return Tail::Damaged;
        }
        let mut later = (end + ALIGNMENT..=last).step_by(ALIGNMENT);
        if later.any(|offset| self.frame_header(&bytes[offset..], offset).is_some()) {
            return Tail::Damaged;
        }
        Tail::Torn { until: last as u64 + 1 }
    }
}

/// Returns the position of the last byte that is not zero.
fn last_nonzero(mut bytes: &[u8]) -> Option<usize> {
    while let Some(rest) = bytes.strip_suffix(&ZEROS) {
        bytes = rest;
    }
    bytes.iter().rposition(|&byte| byte != 0)
}

/// A frame whose checksums are valid.
pub struct Frame {
    /// Its place in the sequence of frames, from 1.
    pub number: u64,
    pub(crate) offset: usize,
    /// Its content.
    pub payload: Bytes,
    /// The offset of the next frame.
    pub end: usize,
}

pub(crate) struct Scan {
    /// The frames before the first invalid one.
    pub(crate) frames: Vec<Frame>,
    pub(crate) end: usize,
    pub(crate) tail: Tail,
}

/// The bytes after the last valid frame.
#[derive(PartialEq, Eq, Debug)]
pub(crate) enum Tail {
    /// Only zeros, which later frames overwrite.
    Zeros,
    /// An incomplete frame at the end of the data.
    Torn {
        /// The end of its last byte that is not zero.
        until: u64,
    },
    /// An invalid frame that was durable once, because others follow it.
    Damaged,
}

fn u32_at(bytes: &[u8], offset: usize) -> u32 {
    u32::from_le_bytes(bytes[offset..offset + 4].try_into().expect("the slice has four bytes"))
}

/// Reads a little-endian number.
pub fn u64_at(bytes: &[u8], offset: usize) -> u64 {
    u64::from_le_bytes(bytes[offset..offset + 8].try_into().expect("the slice has eight bytes"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::segment;

    const ORIGIN: Origin = Origin { node: 2, identity: 77 };
    const FRAMES: usize = 12;

    /// A segment, and the end of each frame.
    fn segment() -> (Header, Vec<u8>, Vec<usize>) {
        let header = segment::header(ORIGIN, 1);
        let mut bytes = header.encode().to_vec();
        let mut ends = Vec::new();
        for number in 1..=FRAMES as u64 {
            let mut frame = vec![0; FRAME_HEADER];
            // The length varies, so that some frames need padding.
            frame.resize(FRAME_HEADER + number as usize, 7);
            header.seal(bytes.len() as u64, number, &mut frame);
            bytes.extend_from_slice(&frame);
            ends.push(bytes.len());
        }
        bytes.resize(bytes.len() + 300, 0);
        (header, bytes, ends)
    }

    fn scan(header: &Header, bytes: Vec<u8>) -> Scan {
        header.scan(&Bytes::from(bytes))
    }

    #[test]
    fn flipped_bit_before_the_last_frame_is_detected() {
        let (header, bytes, ends) = segment();
        for at in Header::LENGTH..ends[FRAMES - 2] {
            for bit in 0..8 {
                let mut flipped = bytes.clone();
                flipped[at] ^= 1 << bit;
                assert_eq!(scan(&header, flipped).tail, Tail::Damaged, "bit {bit} of byte {at}");
            }
        }
    }

    #[test]
    fn header_is_damaged_only_if_its_checksum_is_wrong() {
        let root = tempfile::tempdir().unwrap();
        let advice = crate::Advice { setting: "", replacement: "" };
        let directory = Directory::open(root.path(), advice).unwrap();
        let (header, mut bytes, _) = segment();
        let error = |bytes: &[u8]| {
            Header::decode(header.kind, bytes, &directory, "log").unwrap_err().to_string()
        };
        for at in 0..Header::LENGTH {
            for bit in 0..8 {
                let mut flipped = bytes.clone();
                flipped[at] ^= 1 << bit;
                assert!(error(&flipped).contains("damaged"), "bit {bit} of byte {at}");
            }
        }
        bytes[8] += 1;
        let checksum = crc32c(&bytes[..44]);
        bytes[44..48].copy_from_slice(&checksum.to_le_bytes());
        let error = error(&bytes);
        assert!(error.contains("a newer version") && !error.contains("damaged"), "{error}");
    }

    #[test]
    fn frame_of_another_file_or_offset_is_invalid() {
        let (header, bytes, ends) = segment();
        for other in
            [segment::header(ORIGIN, 2), segment::header(Origin { identity: 78, ..ORIGIN }, 1)]
        {
            let read = scan(&other, bytes.clone());
            assert!(read.frames.is_empty() && matches!(read.tail, Tail::Torn { .. }));
        }
        // The second frame is repeated in place of the third.
        let mut moved = bytes[..ends[1]].to_vec();
        moved.extend_from_slice(&bytes[ends[0]..ends[1]]);
        assert_eq!(scan(&header, moved).frames.len(), 2);
    }
}
