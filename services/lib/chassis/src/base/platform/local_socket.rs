//! A socket between the processes of one user, identified by a directory.
//!
//! On Linux and macOS, it is a Unix socket in that directory, and only the directory's owner can
//! reach it. On Windows, it is a named pipe, to which only its owner and administrators can write.
//! All users share the namespace of pipes, so the pipe has a random name, which is stored in a file
//! in the directory.

use std::fs::{self, DirBuilder};
use std::io;
use std::path::{Path, PathBuf};

pub use interprocess::local_socket::tokio::{Listener, Stream};
pub use interprocess::local_socket::traits::tokio::Listener as Accept;
use interprocess::local_socket::traits::tokio::Stream as _;
use interprocess::local_socket::{GenericFilePath, ListenerOptions, ToFsName as _};

use super::DirBuilderExt as _;

/// The name of the socket in its directory.
pub const FILE: &str = "socket";
/// Whether that file is a Unix socket, to which other libraries can connect too.
pub const IS_UNIX_SOCKET: bool = cfg!(unix);

/// Creates the directory and listens in it. This replaces a socket that a killed process has left
/// behind, so the caller must ensure that no other process still listens there.
pub fn listen(directory: &Path) -> io::Result<Listener> {
    remove(directory);
    DirBuilder::new().mode(0o700).create(directory)?;
    if cfg!(windows) {
        fs::write(
            directory.join(FILE),
            format!(r"\\.\pipe\ensemble-{}", crate::base::random::secret()),
        )?;
    }
    let (path, _alias) = address(directory)?;
    let name = path.to_fs_name::<GenericFilePath>()?;
    // By the time the listener is dropped, the path may belong to another process.
    ListenerOptions::new().name(name).reclaim_name(false).create_tokio()
}

/// Connects to the process that listens in this directory.
pub async fn connect(directory: &Path) -> io::Result<Stream> {
    let (path, _alias) = address(directory)?;
    Stream::connect(path.to_fs_name::<GenericFilePath>()?).await
}

/// Deletes the socket and its directory, if possible.
pub fn remove(directory: &Path) {
    let _ = fs::remove_file(directory.join(FILE));
    let _ = fs::remove_dir(directory);
}

#[cfg(windows)]
fn address(directory: &Path) -> io::Result<(PathBuf, ())> {
    Ok((fs::read_to_string(directory.join(FILE))?.into(), ()))
}

/// Returns a path that fits into a socket address. It is valid until the alias is dropped.
#[cfg(unix)]
fn address(directory: &Path) -> io::Result<(PathBuf, Option<Alias>)> {
    use std::os::fd::AsRawFd as _;
    use std::os::unix::net::SocketAddr;

    let path = directory.join(FILE);
    if SocketAddr::from_pathname(&path).is_ok() {
        return Ok((path, None));
    }
    if cfg!(target_os = "linux") {
        // Unlike a new link, this also works when the disk is full.
        let file = fs::File::open(directory)?;
        let path = format!("/proc/self/fd/{}/{FILE}", file.as_raw_fd());
        return Ok((path.into(), Some(Alias::Descriptor { _file: file })));
    }
    // Other users cannot guess this name, and the sticky bit keeps them from replacing the link.
    let link = PathBuf::from(format!("/tmp/ensemble-{}", crate::base::random::secret()));
    std::os::unix::fs::symlink(std::path::absolute(directory)?, &link)?;
    Ok((link.join(FILE), Some(Alias::Link(link))))
}

/// A temporary short name for a directory, because a socket address holds only about 100 bytes.
#[cfg(unix)]
enum Alias {
    Descriptor { _file: fs::File },
    Link(PathBuf),
}

#[cfg(unix)]
impl Drop for Alias {
    fn drop(&mut self) {
        if let Self::Link(link) = self {
            let _ = fs::remove_file(link);
        }
    }
}
