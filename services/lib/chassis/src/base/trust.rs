//! Keeps a process from writing or deleting through a path that another local user controls.
//!
//! Whoever can replace one directory or link in a path decides where the whole path leads, and can
//! make us overwrite or delete any of our own files. So these functions resolve a path one
//! component at a time, as the kernel does, and require that only this user and root can change
//! each component. Nobody else can change such a path after the check either, so the caller can use
//! the path without a race. OpenSSH's `StrictModes` applies a similar rule.
//!
//! A *shared* directory such as `/tmp` is allowed along the way. Anyone can add entries to it, but
//! its sticky bit keeps other users from replacing our entries.
//!
//! Only Unix owners and permission bits are checked, so every path passes on Windows.

use std::fs::{self, DirBuilder};
use std::io::{self, ErrorKind};
use std::path::{Component, Path, PathBuf, absolute};

use crate::base::disk::{Directory, failed};
use crate::base::platform::{Control, DirBuilderExt as _, control};
use crate::base::settings::Environment;

/// The number of links that Linux follows in one path before it assumes a loop.
const LINKS_LIMIT: usize = 40;
const SETTING: &str = "ENSEMBLE_CHECK_PATHS";

/// Creates a directory and its missing parents with `mode`. Any file name in it is safe to use.
///
/// # Errors
///
/// Another user controls the path or can add files to the directory, or it cannot be created.
pub fn create_directory(path: &Path, mode: u32) -> io::Result<()> {
    create_durably(path, mode, || reserve_directory(path, mode))
}

/// Like [`create_directory`], but creates only what another user could otherwise create first: a
/// missing entry of a shared directory.
///
/// # Errors
///
/// Another user controls the path or can add files to the directory.
pub fn reserve_directory(path: &Path, mode: u32) -> io::Result<()> {
    let directory = resolve(path, Some(mode))?;
    if is_shared(&directory) {
        reject(&directory, "is shared with other users; use a subdirectory of your own")?;
    }
    // A link may be left over from a time when the directory was open to others.
    for entry in fs::read_dir(&directory).into_iter().flatten().flatten() {
        if entry.file_type().is_ok_and(|kind| kind.is_symlink()) {
            check_entry(&entry.path())?;
        }
    }
    Ok(())
}

/// Like [`create_directory`], but accepts a shared directory. The caller must create its files
/// with `create_new` or by renaming, neither of which follows a link.
///
/// # Errors
///
/// Another user controls the path, or the directory cannot be created.
pub fn create_possibly_shared_directory(path: &Path, mode: u32) -> io::Result<()> {
    create_durably(path, mode, || resolve(path, Some(mode)).map(drop))
}

/// Creates a directory once `reserve` has accepted it, and syncs the parent of every directory that
/// was missing. Otherwise a power loss could remove one of them along with the synced files inside.
fn create_durably(
    path: &Path,
    mode: u32,
    reserve: impl FnOnce() -> io::Result<()>,
) -> io::Result<()> {
    let is_missing = |ancestor: &&Path| !Path::new(".").join(ancestor).exists();
    let missing: Vec<_> = path.ancestors().take_while(is_missing).collect();
    reserve()?;
    DirBuilder::new().recursive(true).mode(mode).create(path).map_err(failed("create", path))?;
    for directory in missing {
        match Directory::open(&directory.join("..")) {
            // This user may write to the parent, but not read it.
            Err(error) if error.kind() == ErrorKind::PermissionDenied => (),
            parent => parent?.sync()?,
        }
    }
    Ok(())
}

/// Checks the path of a single file, and returns it with all links resolved. If the file is
/// missing, the caller must create it without following a link, as its directory may be shared.
///
/// # Errors
///
/// Another user controls the path or owns the file, or its directory does not exist.
pub fn resolve_file(path: &Path) -> io::Result<PathBuf> {
    resolve(path, None)
}

/// Checks every component of a path, and returns the path without links. With a `mode`, the path
/// names a directory that is to be reserved.
fn resolve(path: &Path, mode: Option<u32>) -> io::Result<PathBuf> {
    // The parent of a bare file name is the empty path, which `absolute` rejects.
    let mut rest = absolute(Path::new(".").join(path))?;
    let mut resolved = PathBuf::new();
    let mut links = 0;
    loop {
        let mut components = rest.components();
        let Some(component) = components.next() else { return Ok(resolved) };
        let mut remaining = components.as_path().to_owned();
        match component {
            Component::CurDir => (),
            Component::ParentDir => _ = resolved.pop(),
            Component::Prefix(_) | Component::RootDir => resolved.push(component),
            Component::Normal(name) => {
                let entry = resolved.join(name);
                let is_exposed = is_shared(&resolved);
                if let Some(mode) = mode.filter(|_| is_exposed) {
                    // This fails if the entry exists. Either way, it is checked next.
                    let _ = DirBuilder::new().mode(mode).create(&entry);
                }
                let is_last = remaining.as_os_str().is_empty();
                let must_exist = if mode.is_some() { is_exposed } else { !is_last };
                match check_entry(&entry)? {
                    Some(kind) if kind.is_symlink() => {
                        links += 1;
                        remaining = fs::read_link(&entry)?.join(remaining);
                    }
                    None if must_exist => {
                        let reason = format!("the directory {} does not exist", entry.display());
                        return Err(io::Error::new(ErrorKind::NotFound, reason));
                    }
                    Some(_) | None => resolved = entry,
                }
            }
        }
        if links > LINKS_LIMIT {
            return Err(io::Error::other(format!("the links in {} form a loop", path.display())));
        }
        rest = remaining;
    }
}

/// Checks one file, link or directory. Returns its type, or `None` if this user cannot see it.
fn check_entry(path: &Path) -> io::Result<Option<fs::FileType>> {
    let Ok(metadata) = path.symlink_metadata() else { return Ok(None) };
    match control(&metadata) {
        Control::Own | Control::Shared => (),
        Control::OtherOwner => reject(path, "belongs to another user; use a path of your own")?,
        Control::OtherWriters => {
            reject(path, "is writable by other users; run `chmod go-w` on it")?
        }
    }
    Ok(Some(metadata.file_type()))
}

fn is_shared(directory: &Path) -> bool {
    directory.symlink_metadata().is_ok_and(|metadata| control(&metadata) == Control::Shared)
}

/// Fails unless the user has turned the checks off.
fn reject(path: &Path, problem: &str) -> io::Result<()> {
    if Environment::of_process().get(SETTING) == Some("off") {
        return Ok(());
    }
    let reason = format!("{} {problem}, or set {SETTING}=off if you trust them", path.display());
    Err(io::Error::new(ErrorKind::PermissionDenied, reason))
}

#[cfg(all(test, unix))]
mod tests {
    use std::os::unix::fs::{PermissionsExt as _, symlink};

    use super::*;

    fn directory(path: PathBuf, mode: u32) -> PathBuf {
        fs::create_dir(&path).expect("the test owns the parent");
        fs::set_permissions(&path, fs::Permissions::from_mode(mode))
            .expect("the test owns the parent");
        path
    }

    #[test]
    fn directory_that_others_can_change_is_rejected_anywhere_on_the_way() {
        let top = tempfile::tempdir().unwrap();
        let path = |name| top.path().join(name);
        directory(path("open"), 0o777);
        directory(path("open/own"), 0o700);
        let safe = directory(path("safe"), 0o700);
        symlink("open/own", path("inward")).unwrap();
        symlink(&safe, path("open/outward")).unwrap();
        symlink("open/outward", path("detour")).unwrap();
        for name in ["open", "open/own", "inward", "detour", "missing/../open", "inward/.."] {
            let error = create_directory(&path(name).join("new"), 0o700).unwrap_err().to_string();
            assert!(error.contains("/open is writable by other users"), "{name}: {error}");
            assert!(resolve_file(&path(name).join("file")).is_err(), "{name}");
            assert!(!path(name).join("new").exists(), "{name}");
        }
    }

    #[test]
    fn own_links_are_followed_unless_they_form_a_loop() {
        let top = tempfile::tempdir().unwrap();
        let path = |name| top.path().canonicalize().unwrap().join(name);
        create_directory(&path("a/b"), 0o700).unwrap();
        symlink("a/b", path("link")).unwrap();
        assert_eq!(resolve_file(&path("link/../file")).unwrap(), path("a/file"));
        symlink("loop", path("loop")).unwrap();
        assert!(resolve_file(&path("loop")).unwrap_err().to_string().contains("form a loop"));
    }

    #[test]
    fn name_in_a_shared_directory_is_taken_before_another_user_can() {
        let top = tempfile::tempdir().unwrap();
        let shared = directory(top.path().join("shared"), 0o1777);
        assert!(create_directory(&shared, 0o700).is_err());
        create_possibly_shared_directory(&shared, 0o700).unwrap();
        resolve_file(&shared.join("file")).unwrap();
        reserve_directory(&shared.join("mine/later"), 0o700).unwrap();
        assert!(shared.join("mine").exists() && !shared.join("mine/later").exists());
    }
}
