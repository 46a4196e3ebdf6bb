//! The bytes that a transfer sends or receives. Only real files touch the disk, so a client can
//! list files and send generated data even on a read-only file system.

use std::fs::File;
use std::io::{self, IoSlice, IoSliceMut, Read as _, Write as _};

use chassis::platform::{FileExt as _, read_vectored_at, write_vectored_at};

use crate::partial::Partial;
use crate::source::{Source, changed};

#[derive(Debug)]
pub(crate) enum Content {
    /// Not known yet.
    None,
    /// A file to send.
    Source(Source),
    /// A file that is being received.
    Partial(Partial),
    /// A listing or a page that a server sends, and its length. It is an unnamed file in the
    /// server's directory, so that many clients cannot exhaust the memory.
    List(File, u64),
    /// A directory listing or a bundle that a client receives or sends.
    Memory(Vec<u8>),
    /// This many pseudorandom bytes, which are computed when they are read.
    Generated(u64),
}

impl Content {
    /// The size in bytes, once it is known.
    pub(crate) fn size(&self) -> Option<u64> {
        match self {
            Self::None => None,
            Self::Source(source) => Some(source.size()),
            Self::Partial(partial) => Some(partial.target.size),
            Self::Memory(bytes) => Some(bytes.len() as u64),
            Self::List(_, size) | Self::Generated(size) => Some(*size),
        }
    }

    /// Fills the slices with the bytes from `offset` on.
    pub(crate) fn read(&mut self, slices: &mut [IoSliceMut<'_>], offset: u64) -> io::Result<()> {
        let file = match self {
            Self::None => return Err(io::Error::other("there is no file yet")),
            Self::Source(Source { file, .. }) | Self::List(file, _) => &*file,
            Self::Partial(partial) => partial.file()?,
            Self::Memory(bytes) => {
                let mut rest = bytes.get(offset as usize..).unwrap_or_default();
                return slices.iter_mut().try_for_each(|slice| rest.read_exact(slice));
            }
            Self::Generated(_) => {
                let mut stream = blake3::Hasher::new().finalize_xof();
                stream.set_position(offset);
                slices.iter_mut().for_each(|slice| stream.fill(slice));
                return Ok(());
            }
        };
        let length = slices.iter().map(|slice| slice.len()).sum::<usize>();
        if read_vectored_at(file, slices, offset)? == length { Ok(()) } else { Err(changed()) }
    }

    /// Writes the slices one after another, from `offset` on.
    pub(crate) fn write(&mut self, slices: &[IoSlice<'_>], mut offset: u64) -> io::Result<()> {
        let file = match self {
            Self::Partial(partial) => partial.file()?,
            Self::Memory(bytes) => {
                let mut rest = bytes.get_mut(offset as usize..).unwrap_or_default();
                return slices.iter().try_for_each(|slice| rest.write_all(slice));
            }
            Self::None | Self::Source(_) | Self::List(..) | Self::Generated(_) => {
                return Err(io::Error::other("there is no file to write to"));
            }
        };
        let length = slices.iter().map(|slice| slice.len()).sum::<usize>();
        if write_vectored_at(file, slices, offset)? != length {
            // Rare: the disk is almost full, and a second write returns the reason.
            for slice in slices {
                file.write_all_at(slice, offset)?;
                offset += slice.len() as u64;
            }
        }
        Ok(())
    }
}
