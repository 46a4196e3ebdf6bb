//! The log is stored in a series of files called segments.
//!
//! A segment is filled with zeros in advance. Writes then don't have to update file system
//! metadata, and any nonzero bytes after the last frame must belong to an incomplete frame.

use std::fs::{self, OpenOptions};
use std::io::{self, Write};

use bytes::Bytes;
use chassis::disk::File;

use crate::directory::Directory;
use crate::frame::{ALIGNMENT, Header, Origin, ZEROS};

const KIND: [u8; 8] = *b"ENSRLOG\0";
/// The size of the first segment, small for a fast start.
pub(crate) const MIN_BYTES: u64 = 256 << 10;
/// The size at which segments should stop doubling, unless the disk is small.
pub const MAX_BYTES: u64 = 8 << 20;

/// A segment that is open for writing.
#[derive(Debug)]
pub(crate) struct Segment {
    pub(crate) sequence: u64,
    pub(crate) header: Header,
    pub(crate) file: File,
    pub(crate) size: u64,
    pub(crate) end: u64,
}

impl Segment {
    /// Creates a segment with this first frame, which may be empty.
    pub(crate) fn create(
        directory: &Directory,
        origin: Origin,
        sequence: u64,
        size: u64,
        frame: &[u8],
    ) -> io::Result<Self> {
        let header = header(origin, sequence);
        let file = directory.create(&name(sequence), |file| {
            file.write_all(&header.encode())?;
            file.write_all(frame)?;
            let padding = size.saturating_sub((Header::LENGTH + frame.len()) as u64);
            write_zeros(file, padding)
        })?;
        let end = (Header::LENGTH + frame.len()) as u64;
        Ok(Self { sequence, header, file, size: size.max(end), end })
    }

    /// Opens a segment that begins with these `valid` bytes, and erases whatever follows them.
    ///
    /// The bytes were read from the page cache, so the disk may not have them, and a sync alone
    /// does not fix that. After a failed sync, Linux keeps the pages but marks them as clean
    /// (Rebello et al., "Can Applications Recover from fsync Failures?", ATC 2020). The next reboot
    /// would then leave a hole in front of acknowledged frames, so we write every page again.
    pub(crate) fn open(directory: &Directory, header: Header, valid: &[u8]) -> io::Result<Self> {
        let sequence = header.name[0];
        let path = directory.path.join(name(sequence));
        let file = OpenOptions::new().read(true).write(true).open(path)?;
        let size = file.metadata()?.len();
        let end = valid.len() as u64;
        let mut file = File::new(file);
        file.write_all(valid)?;
        write_zeros(&mut file, size.saturating_sub(end))?;
        file.sync_data()?;
        Ok(Self { sequence, header, file, size, end })
    }

    pub(crate) fn has_room(&self, bytes: usize) -> bool {
        self.end + bytes.next_multiple_of(ALIGNMENT) as u64 <= self.size
    }

    pub(crate) fn append(&mut self, frame: &[u8]) -> io::Result<()> {
        self.file.write_all_at(frame, self.end)?;
        self.file.sync_data()?;
        self.end += frame.len() as u64;
        self.size = self.size.max(self.end);
        Ok(())
    }
}

/// The header of the segment with this sequence number.
pub fn header(origin: Origin, sequence: u64) -> Header {
    Header { kind: KIND, origin, name: [sequence, 0] }
}

/// A segment's file name.
pub fn name(sequence: u64) -> String {
    format!("log-{sequence:020}")
}

/// The sequence number in a segment's file name.
pub fn sequence(name: &str) -> Option<u64> {
    let sequence = name.strip_prefix("log-")?.parse().ok()?;
    // A file such as `log-2` belongs to the user.
    (self::name(sequence) == name).then_some(sequence)
}

/// The sequence numbers of a directory's segments, in order.
pub(crate) fn list(directory: &Directory) -> anyhow::Result<Vec<u64>> {
    let names = directory.names().map_err(|error| directory.io_error("list the log", &error))?;
    let mut sequences: Vec<_> = names.iter().filter_map(|name| sequence(name)).collect();
    sequences.sort_unstable();
    Ok(sequences)
}

pub(crate) fn read(directory: &Directory, sequence: u64) -> anyhow::Result<(Header, Bytes)> {
    let name = name(sequence);
    let bytes = fs::read(directory.path.join(&name));
    let bytes = bytes.map_err(|error| directory.io_error(&format!("read {name}"), &error))?;
    let header = Header::decode(KIND, &bytes, directory, &name)?;
    if header.name[0] != sequence {
        let reason = format!("its header says that it is segment {}", header.name[0]);
        return Err(directory.damage_error(&name, &reason));
    }
    Ok((header, bytes.into()))
}

fn write_zeros(file: &mut dyn Write, mut count: u64) -> io::Result<()> {
    while 0 < count {
        let length = count.min(ZEROS.len() as u64);
        file.write_all(&ZEROS[..length as usize])?;
        count -= length;
    }
    Ok(())
}
