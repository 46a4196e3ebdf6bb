//! A file being sent. It must not change during the transfer, or the receiver would get a mix of
//! two versions.
//!
//! The transfer fails if the size or modification time changes. A write can leave both unchanged,
//! for example through a memory map, so the file is also read twice and the hashes are compared.

use std::fs::{File, Metadata};
use std::io::{self, Read, Seek as _};
use std::time::Instant;

use chassis::platform::{FileExt as _, change_stamp, disk_space};

/// Above this rate in bytes per second, a second read would delay the transfer, so it happens only
/// if the file's change stamp differs.
const FAST_RATE: f64 = 50e6;

#[derive(Debug)]
pub(crate) struct Source {
    pub(crate) file: File,
    /// The state of the file when the transfer began.
    pub(crate) metadata: Metadata,
    opened_at: Instant,
}

impl Source {
    pub(crate) fn new(file: File) -> io::Result<Self> {
        Ok(Self { metadata: file.metadata()?, file, opened_at: Instant::now() })
    }

    pub(crate) fn size(&self) -> u64 {
        self.metadata.len()
    }

    /// Fails if the size or the modification time has changed.
    pub(crate) fn check(&self) -> io::Result<()> {
        let now = self.file.metadata()?;
        let is_same =
            now.len() == self.size() && now.modified().ok() == self.metadata.modified().ok();
        if is_same { Ok(()) } else { Err(changed()) }
    }

    /// Reads the whole file, or returns `None` if it has more than `limit` bytes.
    pub(crate) fn read_up_to(&self, limit: u64) -> io::Result<Option<Vec<u8>>> {
        let read = || -> io::Result<Vec<u8>> {
            let mut bytes = Vec::with_capacity(self.size().min(limit) as usize + 1);
            (&self.file).take(limit + 1).read_to_end(&mut bytes).map(|_| bytes)
        };
        let bytes = read()?;
        if limit < bytes.len() as u64 {
            return Ok(None);
        }
        if self.needs_second_read()? && (&self.file).rewind().and_then(|()| read())? != bytes {
            return Err(changed());
        }
        self.check().map(|()| Some(bytes))
    }

    /// Whether to read the file again after its last byte. A new change stamp alone is not a
    /// failure, because a rename changes it too.
    pub(crate) fn needs_second_read(&self) -> io::Result<bool> {
        let is_fast = self.size() as f64 > FAST_RATE * self.opened_at.elapsed().as_secs_f64();
        Ok(!is_fast || change_stamp(&self.file.metadata()?) != change_stamp(&self.metadata))
    }
}

pub(crate) fn changed() -> io::Error {
    io::Error::other("the file changed while it was sent; try again when nothing is writing to it")
}

/// Whether a file has as many bytes as its size says. Pipes, devices and files that the kernel
/// generates do not.
pub(crate) fn has_true_size(file: &File) -> io::Result<bool> {
    let metadata = file.metadata()?;
    let size = metadata.len();
    let has_byte = |at| file.read_exact_at(&mut [0], at).is_ok();
    let ends_at_size = || (size == 0 || has_byte(size - 1)) && !has_byte(size);
    // A file that has just grown is a changing file, which `check` finds.
    Ok(metadata.is_file() && (ends_at_size() || file.metadata()?.len() != size))
}

/// Copies a stream to a private temporary file, because a transfer begins with the size.
pub(crate) fn spool(stream: impl Read) -> io::Result<File> {
    let directory = chassis::trust::resolve_file(&std::env::temp_dir())?;
    let mut file = tempfile::NamedTempFile::new_in(&directory)?.into_file();
    // An endless stream must not fill the disk.
    let limit = disk_space(&directory)?.free / 10 * 9;
    if io::copy(&mut stream.take(limit), &mut file)? == limit {
        return Err(io::Error::other(format!(
            "a stream must first be copied to {}, which only has room for {limit} bytes; set \
             TMPDIR to a larger disk",
            directory.display()
        )));
    }
    Ok(file)
}
