//! A file that is being received. It has a hidden name until it is complete and durable.
//!
//! The hidden file is created when the first byte arrives, so a handshake alone leaves nothing
//! behind. A trailer after the data records the progress and the source's modification time, for
//! `--resume`. The transfer locks the file, so that no other transfer can write to or delete it.

use std::cmp::Reverse;
use std::fs::{self, File, Metadata, OpenOptions, TryLockError};
use std::io::{self, BufReader, Read as _, Seek as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use chassis::disk::sync_directory;
use chassis::platform::{
    FileExt as _, OpenOptionsExt as _, change_stamp, disk_usage, file_mode, is_own, no_follow,
    replace_file,
};
use chassis::trust::create_possibly_shared_directory;
use transfer_protocol::Attributes;

use crate::bundle::{MAX_BUNDLE, unpack};
use crate::files::{
    PARTIAL, RootDirectory, attributes, make_directory, open_regular, set_attributes,
};

/// The suffix of the hidden name of a file that cannot be resumed.
const TEMPORARY_SUFFIX: &str = ".tmp";
/// Hexadecimal digits in a hidden name.
const DIGITS: usize = 32;
/// The bytes after the end of the file: the progress, and the modification time of the source.
const TRAILER_BYTES: u64 = 16;
/// An interrupted transfer can be resumed for this long.
const RESUME_AGE: Duration = Duration::from_secs(24 * 60 * 60);
const DIFFERENT_FILE_ERROR: &str =
    "a different file with this name already exists; use --force to replace it";

/// What happens to a file that already has the name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Overwrite {
    /// A server replaces a regular file.
    Regular,
    /// A client keeps it, and succeeds only if it has the same bytes.
    Never,
    /// A client with `--force` replaces a file or a link. A private file stays private.
    Forced,
}

/// The file that a transfer creates.
#[derive(Clone, Debug)]
pub(crate) struct Target {
    pub(crate) root: RootDirectory,
    pub(crate) name: String,
    pub(crate) size: u64,
    /// `None` in the stop-and-wait protocol, which has no attributes and cannot resume.
    pub(crate) attributes: Option<Attributes>,
    pub(crate) overwrite: Overwrite,
    /// The largest file that the receiver accepts, in bytes.
    pub(crate) size_limit: u64,
}

#[derive(Debug)]
pub(crate) struct Partial {
    pub(crate) target: Target,
    hidden: Option<HiddenFile>,
    /// The file that already has the name, while its hash is compared with the sender's.
    existing: Option<File>,
}

/// A partial file on disk. It is deleted when it is dropped, unless it is kept.
#[derive(Debug)]
struct HiddenFile {
    file: File,
    path: PathBuf,
    is_resumable: bool,
    is_kept: bool,
}

impl Drop for HiddenFile {
    fn drop(&mut self) {
        if !self.is_kept {
            // If this fails, `trim` tries again.
            let _ = fs::remove_file(&self.path);
        }
    }
}

impl Target {
    /// Whether it is a directory, whose bytes are a bundle.
    pub(crate) fn is_directory(&self) -> bool {
        self.attributes.is_some_and(|attributes| attributes.is_directory)
    }

    /// Returns the path, and the metadata of an existing file. Fails if that file must not be
    /// replaced, or the new one is too large.
    fn check(&self) -> io::Result<(PathBuf, Option<Metadata>)> {
        let Self { size, size_limit, .. } = *self;
        let is_directory = self.is_directory();
        if size > if is_directory { MAX_BUNDLE } else { size_limit } {
            return Err(io::Error::other(format!(
                "the file has {size} bytes, but the limit is {size_limit} (TRANSFER_SIZE_MIB)"
            )));
        }
        let (path, found) = self.root.find(&self.name)?;
        let Some(old) = &found else { return Ok((path, None)) };
        Err(io::Error::other(match self.overwrite {
            _ if self.name.is_empty() => "a file needs a name",
            _ if is_directory && old.is_dir() => return Ok((path, found)),
            _ if is_directory => "a directory cannot replace the file or link with this name",
            _ if old.is_dir() => "a file cannot replace the directory with this name",
            Overwrite::Never if !old.is_file() || old.len() != self.size => DIFFERENT_FILE_ERROR,
            Overwrite::Forced if old.is_symlink() => return Ok((path, None)),
            _ if !old.is_file() => "a link or device already has this name; choose another one",
            Overwrite::Regular | Overwrite::Never | Overwrite::Forced => return Ok((path, found)),
        }))
    }

    /// Opens the file that has the name, if a transfer with the same bytes would leave it as it is.
    pub(crate) fn open_existing(&self) -> Option<File> {
        let (path, Some(old)) = self.check().ok()? else { return None };
        let sent = self.attributes?;
        let stored = Attributes { mode: self.mode(Some(&old))?, ..sent };
        let has_attributes = self.overwrite == Overwrite::Never || attributes(&old) == stored;
        (old.len() == self.size && has_attributes).then(|| open_regular(&path).ok())?
    }

    /// Creates or updates a directory. Returns its parent, which the caller must sync.
    pub(crate) fn make_directory(&self) -> io::Result<PathBuf> {
        let (path, _) = self.check()?;
        let parent = create_parent(&path)?;
        make_directory(&path, self.attributes.unwrap_or_default()).map(|()| parent)
    }

    /// Creates the directory that contains it, and checks that no other user controls that.
    pub(crate) fn create_parent(&self) -> io::Result<()> {
        create_parent(&self.check()?.0).map(drop)
    }

    /// The mode of the new file, which replaces `old`. `None` leaves it to the umask.
    fn mode(&self, old: Option<&Metadata>) -> Option<u32> {
        let old = old.map(file_mode);
        let mut mode = self.attributes.map(|attributes| attributes.mode).or(old)?;
        for class in [0o070, 0o007] {
            if self.overwrite == Overwrite::Forced && old.is_some_and(|old| old & class == 0) {
                mode &= !class;
            }
        }
        Some(mode)
    }

    fn resumable_path(&self) -> PathBuf {
        let digits = blake3::hash(self.name.as_bytes()).to_hex();
        self.root.0.join(format!("{PARTIAL}{}", &digits[..DIGITS]))
    }

    /// Creates the hidden file. It is private, unless the umask decides the final mode.
    fn create(&self) -> io::Result<HiddenFile> {
        if self.attributes.is_some() {
            let path = self.resumable_path();
            let created = options().create_new(true).mode(0o600).open(&path);
            let is_reused = created.is_err();
            if let Some(file) = created.map_or_else(|_| claim(&path), |file| lock(file, &path)) {
                if is_reused {
                    set_attributes(&file, 0o600, None)?;
                    file.set_len(0)?;
                }
                return Ok(HiddenFile { file, path, is_resumable: true, is_kept: false });
            }
        }
        // Another transfer of this name is running, or this is the stop-and-wait protocol.
        let path = self.root.0.join(format!("{PARTIAL}{}{TEMPORARY_SUFFIX}", chassis::secret()));
        let mode = self.mode(self.check()?.1.as_ref()).map_or(0o666, |_| 0o600);
        let file = lock(options().create_new(true).mode(mode).open(&path)?, &path);
        let file = file.ok_or_else(|| io::Error::other("its temporary file was deleted"))?;
        Ok(HiddenFile { file, path, is_resumable: false, is_kept: false })
    }
}

impl Partial {
    /// Fails if the name is invalid, or belongs to something that must not be replaced.
    pub(crate) fn new(target: Target) -> io::Result<Self> {
        target.check()?;
        Ok(Self { target, hidden: None, existing: None })
    }

    /// Claims every byte if the file seems to be there already, so that the hashes decide whether
    /// it is sent. Returns the number of bytes that are claimed.
    pub(crate) fn compare(&mut self) -> u64 {
        self.existing = self.target.open_existing();
        if self.existing.is_some() { self.target.size } else { 0 }
    }

    /// Continues an earlier transfer of the same file. Returns the number of bytes that are already
    /// there.
    pub(crate) fn resume(&mut self) -> u64 {
        let path = self.target.resumable_path();
        let size = self.target.size;
        let Some(file) = claim(&path) else { return 0 };
        let mut trailer = [[0; 8]; 2];
        let modified = self.target.attributes.map(|sent| sent.modified_ns.to_le_bytes());
        let is_same = file.read_exact_at(trailer.as_flattened_mut(), size).is_ok()
            && file.metadata().is_ok_and(|metadata| metadata.len() == size + TRAILER_BYTES)
            && modified == Some(trailer[1]);
        if !is_same {
            return 0;
        }
        self.hidden = Some(HiddenFile { file, path, is_resumable: true, is_kept: true });
        u64::from_le_bytes(trailer[0]).min(size)
    }

    pub(crate) fn file(&mut self) -> io::Result<&File> {
        if let Some(existing) = &self.existing {
            return Ok(existing);
        }
        let hidden = self.hidden.take().map_or_else(|| self.target.create(), Ok)?;
        Ok(&self.hidden.insert(hidden).file)
    }

    /// Whether its bytes stay on the disk when it is dropped.
    pub(crate) fn is_kept(&self) -> bool {
        self.hidden.as_ref().is_some_and(|hidden| hidden.is_kept)
    }

    /// Records that every byte before `progress` is written.
    pub(crate) fn save_progress(&mut self, progress: u64) -> io::Result<()> {
        let (Some(hidden), Some(attributes)) = (&mut self.hidden, self.target.attributes) else {
            return Ok(());
        };
        hidden.is_kept = hidden.is_resumable;
        let trailer = [progress.to_le_bytes(), attributes.modified_ns.to_le_bytes()];
        hidden.file.write_all_at(trailer.as_flattened(), self.target.size)
    }

    /// Makes the file durable, and gives it its attributes and its name. A bundle is unpacked.
    pub(crate) fn store(mut self) -> io::Result<()> {
        if !self.target.is_directory() {
            self.target.create_parent()?;
            return self.rename()?.map_or(Ok(()), |parent| sync_directory(&parent));
        }
        self.hidden.iter_mut().for_each(|hidden| hidden.is_kept = false);
        let top = self.target.clone();
        sync_directory(&top.make_directory()?)?;
        let mut bundle = self.file()?;
        bundle.rewind()?;
        unpack(BufReader::new(bundle.take(top.size)), &top)
    }

    /// Syncs a file, and gives it its attributes and its name. The caller must first call
    /// [`Target::create_parent`], and afterward sync the returned directory, if there is one.
    pub(crate) fn rename(mut self) -> io::Result<Option<PathBuf>> {
        self.hidden.iter_mut().for_each(|hidden| hidden.is_kept = false);
        let Self { target, hidden, existing: None } = self else { return Ok(None) };
        let (path, old) = target.check()?;
        let mut hidden = hidden.map_or_else(|| target.create(), Ok)?;
        hidden.file.set_len(target.size)?;
        if target.overwrite == Overwrite::Never && old.is_some() {
            let is_same =
                hash(&hidden.file, target.size)? == hash(&open_regular(&path)?, target.size)?;
            return if is_same { Ok(None) } else { Err(io::Error::other(DIFFERENT_FILE_ERROR)) };
        }
        if let Some(mode) = target.mode(old.as_ref()) {
            set_attributes(&hidden.file, mode, target.attributes.map(|sent| sent.modified_ns))?;
        }
        hidden.file.sync_all()?;
        // A file may have appeared during the sync.
        if target.overwrite == Overwrite::Never && path.symlink_metadata().is_ok() {
            return Err(io::Error::other(DIFFERENT_FILE_ERROR));
        }
        replace_file(&hidden.path, &path)?;
        // The hidden name may already belong to the next transfer.
        hidden.is_kept = true;
        Ok(path.parent().map(Path::to_owned))
    }

    pub(crate) fn delete(mut self) {
        self.hidden.iter_mut().for_each(|hidden| hidden.is_kept = false);
    }
}

fn create_parent(path: &Path) -> io::Result<PathBuf> {
    let parent = path.parent().unwrap_or(path);
    create_possibly_shared_directory(parent, 0o755).map(|()| parent.to_owned())
}

/// The hash of the first bytes of a file.
pub(crate) fn hash(file: &File, size: u64) -> io::Result<blake3::Hash> {
    const BLOCK: u64 = 128 << 10;
    let mut hasher = blake3::Hasher::new();
    let mut block = Vec::new();
    for at in (0..size).step_by(BLOCK as usize) {
        block.resize(BLOCK.min(size - at) as usize, 0);
        file.read_exact_at(&mut block, at)?;
        hasher.update(&block);
    }
    Ok(hasher.finalize())
}

fn options() -> OpenOptions {
    let mut options = OpenOptions::new();
    no_follow(options.read(true).write(true));
    options
}

/// Opens and locks a hidden file of this user, unless a transfer uses it.
fn claim(path: &Path) -> Option<File> {
    let file = options().open(path).ok()?;
    file.metadata().ok().filter(|metadata| metadata.is_file() && is_own(metadata))?;
    lock(file, path)
}

fn lock(file: File, path: &Path) -> Option<File> {
    // Other errors come from file systems without locks.
    if matches!(file.try_lock(), Err(TryLockError::WouldBlock)) {
        return None;
    }
    // The previous holder of the lock may have renamed the file after it was opened here.
    let opened = file.metadata().ok()?;
    let named = path.symlink_metadata().ok()?;
    (change_stamp(&opened) == change_stamp(&named)).then_some(file)
}

/// The limits on the partial files that are kept for `--resume`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ResumeLimit {
    pub(crate) files: usize,
    pub(crate) bytes: u64,
}

/// Deletes the hidden files that no transfer uses, except the newest that can be resumed within the
/// limit. Returns the disk usage of the kept files, in bytes.
pub(crate) fn trim(root: &RootDirectory, limit: ResumeLimit) -> io::Result<u64> {
    let mut found = Vec::new();
    for entry in fs::read_dir(&root.0)?.flatten() {
        let name = entry.file_name();
        let Some(rest) = name.to_str().and_then(|name| name.strip_prefix(PARTIAL)) else {
            continue;
        };
        let digits = rest.strip_suffix(TEMPORARY_SUFFIX).unwrap_or(rest);
        if digits.len() == DIGITS
            && digits.bytes().all(|byte| byte.is_ascii_hexdigit())
            && let Ok(metadata) = entry.metadata()
        {
            found.push((metadata.modified()?, entry.path(), disk_usage(&metadata), digits == rest));
        }
    }
    found.sort_by_key(|(modified, ..)| Reverse(*modified));
    let mut files = 0;
    let mut bytes = 0;
    for (modified, path, usage, is_resumable) in found {
        let Some(_lock) = claim(&path) else { continue };
        let is_recent = modified.elapsed().unwrap_or_default() < RESUME_AGE;
        if is_resumable && is_recent && files < limit.files && bytes + usage <= limit.bytes {
            files += 1;
            bytes += usage;
        } else {
            fs::remove_file(path)?;
        }
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn partial(directory: &Path, name: &str, modified_ns: i64) -> Partial {
        let attributes = Some(Attributes { is_directory: false, mode: 0o4750, modified_ns });
        let root = RootDirectory(directory.to_owned());
        let name = name.to_owned();
        let overwrite = Overwrite::Regular;
        let target = Target { root, name, size: 10, attributes, overwrite, size_limit: u64::MAX };
        Partial::new(target).expect("valid")
    }

    /// A transfer that has written all bytes, and recorded a progress of seven.
    fn written(directory: &Path, name: &str, content: &[u8; 10]) -> Partial {
        let mut partial = partial(directory, name, 1);
        partial.file().expect("created").write_all_at(content, 0).expect("written");
        partial.save_progress(7).expect("written");
        partial
    }

    fn count(directory: &Path) -> usize {
        fs::read_dir(directory).expect("readable").count()
    }

    #[test]
    fn only_an_abandoned_file_of_the_same_version_is_resumed() {
        use std::os::unix::fs::MetadataExt as _;
        let directory = tempfile::tempdir().expect("a directory");
        let directory = directory.path();
        let mut first = written(directory, "a", b"0123456789");
        assert_eq!(file_mode(&first.file().expect("open").metadata().expect("open")), 0o600);
        assert_eq!(partial(directory, "a", 1).resume(), 0, "it is in use");
        drop(written(directory, "a", b"the second"));
        drop(first);
        assert_eq!((count(directory), partial(directory, "a", 2).resume()), (1, 0));
        let mut resumed = partial(directory, "a", 1);
        assert_eq!(resumed.resume(), 7);
        resumed.store().expect("stored");
        assert_eq!(fs::read(directory.join("a")).expect("stored"), b"0123456789");
        let mode = directory.join("a").metadata().expect("stored").mode();
        assert_eq!((count(directory), mode & 0o7777), (1, 0o750), "never setuid");
    }

    /// The sample is an interrupted upload of the numbers from 1 to 30,000.
    #[test]
    fn unfinished_file_of_a_released_version_is_resumed_and_written_unchanged() {
        const PROGRESS: usize = 83_957;
        let directory = testing::samples::copy("unfinished-fec8e2cb");
        let source: String = (1..=30_000).map(|number| format!("{number}\n")).collect();
        let mut upload = partial(directory.path(), "numbers.txt", 1_700_000_000_000_000_000);
        upload.target.size = source.len() as u64;
        let released = fs::read(upload.target.resumable_path()).expect("it has the same name");
        assert_eq!(upload.resume(), PROGRESS as u64);
        upload.save_progress(PROGRESS as u64).expect("written");
        assert!(fs::read(upload.target.resumable_path()).expect("readable") == released);
        let rest = &source.as_bytes()[PROGRESS..];
        upload.file().expect("open").write_all_at(rest, PROGRESS as u64).expect("written");
        upload.store().expect("stored");
        assert!(fs::read_to_string(directory.path().join("numbers.txt")).expect("text") == source);
    }

    #[test]
    fn trim_keeps_the_limits_and_deletes_only_abandoned_hidden_files() {
        let directory = tempfile::tempdir().expect("a directory");
        let root = RootDirectory(directory.path().to_owned());
        let directory = directory.path();
        let _running = written(directory, "running", b"0123456789");
        for name in [".transfer-notes", ".ensemble-partial-notes", "a"] {
            fs::write(directory.join(name), "a user's").expect("written");
        }
        for name in ["b", "c", "d"] {
            written(directory, name, b"0123456789");
        }
        let bytes = trim(&root, ResumeLimit { files: 2, bytes: u64::MAX }).expect("trimmed");
        assert_eq!(count(directory), 4 + 2);
        trim(&root, ResumeLimit { files: 2, bytes: bytes - 1 }).expect("trimmed");
        assert_eq!(count(directory), 4 + 1);
        trim(&root, ResumeLimit { files: 0, bytes: 0 }).expect("trimmed");
        assert_eq!(count(directory), 4);
    }
}
