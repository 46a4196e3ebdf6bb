//! The platform code for Linux and macOS.

use std::fs::{File, Metadata, OpenOptions, Permissions};
use std::io::{self, IoSlice, IoSliceMut};
use std::net::SocketAddr;
use std::os::fd::AsFd;
pub use std::os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::sync::OnceLock;
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::OFlags;
use rustix::process::{
    Pid, Resource, Signal as SignalNumber, getgid, getrlimit, getuid, kill_process, setrlimit,
};
use rustix::time::{ClockId, clock_gettime};
use tokio::net::TcpSocket;
use tokio::signal::unix::{Signal as SignalStream, SignalKind, signal};

use super::{Control, DiskSpace, Signal, StopSignal};
use crate::base::settings::Environment;

/// The shell for command lines.
pub const SHELL: &str = "/bin/sh";

/// The name of the first stop signal that this process has handled.
static STOP_SIGNAL: OnceLock<&str> = OnceLock::new();

/// The name of this machine, container or pod.
pub(crate) fn host_name(_: &Environment) -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

/// Returns the number of columns, if the stream is a terminal that can insert lines.
pub fn terminal_width(stream: impl AsFd) -> Option<usize> {
    let size = rustix::termios::tcgetwinsize(stream).ok()?;
    (size.ws_col > 0).then_some(size.ws_col.into())
}

/// Receives the requests to stop this process.
#[derive(Debug)]
pub struct StopSignals {
    interrupt: SignalStream,
    terminate: SignalStream,
    hang_up: Option<SignalStream>,
}

impl StopSignals {
    /// Listens for SIGINT and SIGTERM.
    pub fn listen() -> io::Result<Self> {
        Ok(Self {
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
            hang_up: None,
        })
    }

    /// Listens for SIGHUP too, unless the process ignores it, as under `nohup`.
    pub fn with_hang_up(self) -> io::Result<Self> {
        if ignores_hang_up() {
            return Ok(self);
        }
        Ok(Self { hang_up: Some(signal(SignalKind::hangup())?), ..self })
    }

    /// Waits for the next request. It is cancel safe.
    pub async fn next(&mut self) -> StopSignal {
        let hang_up = self.hang_up.as_mut();
        let hang_up = async {
            match hang_up {
                Some(signal) => signal.recv().await,
                None => std::future::pending().await,
            }
        };
        let (name, signal) = tokio::select! {
            _ = self.interrupt.recv() => ("INT", StopSignal::Interrupt),
            _ = self.terminate.recv() => ("TERM", StopSignal::Terminate),
            _ = hang_up => ("HUP", StopSignal::Terminate),
        };
        let _ = STOP_SIGNAL.set(name);
        signal
    }
}

/// Waits for Ctrl-C, and leaves the other stop signals alone.
pub async fn ctrl_c() {
    let _ = tokio::signal::ctrl_c().await;
    let _ = STOP_SIGNAL.set("INT");
}

/// Lets the stop signal that this process has handled, if any, end it after all. Only then does a
/// shell leave the loop or the script that has started the process.
pub fn raise_stop_signal() {
    // No safe call restores a signal's default action, but `exec` does.
    if let Some(name) = STOP_SIGNAL.get() {
        let _ = Command::new(SHELL).args(["-c", &format!("kill -s {name} $$")]).env_clear().exec();
    }
}

/// Whether this process ignores SIGHUP. No safe call returns that, but a child inherits it.
fn ignores_hang_up() -> bool {
    let mut shell = Command::new(SHELL);
    shell.args(["-c", "kill -s HUP $$"]).env_clear().status().is_ok_and(|status| status.success())
}

/// Keeps commands, which run as the same user, from reading this process's environment and memory:
/// they hold its secrets.
pub fn hide_from_children() {
    #[cfg(target_os = "linux")]
    // Cannot fail with this argument.
    let _ = rustix::process::set_dumpable_behavior(rustix::process::DumpableBehavior::NotDumpable);
}

/// Shields a new process from the signals of this terminal, such as Ctrl-C and hang-up.
///
/// From now on, no child inherits the files that this process's caller left open. A background
/// process would otherwise hold the caller's locks and pipes for as long as it runs.
pub fn detach_from_terminal(command: &mut Command) {
    const AFTER_STDERR: i32 = 3;
    close_fds::set_fds_cloexec_threadsafe(AFTER_STDERR, &[]);
    command.process_group(0);
}

/// Does nothing on Linux and macOS, where roles exit by themselves when their standard input
/// closes.
pub fn end_children_with_this_process() {}

/// Sends a signal to a process.
///
/// # Errors
///
/// There is no such process, or it belongs to another user.
pub fn send_signal(pid: u32, signal: Signal) -> io::Result<()> {
    let signal = match signal {
        Signal::Terminate => SignalNumber::TERM,
        Signal::Kill => SignalNumber::KILL,
        Signal::Stop => SignalNumber::STOP,
        Signal::Continue => SignalNumber::CONT,
    };
    let pid = Pid::from_raw(pid.cast_signed()).ok_or(io::ErrorKind::NotFound)?;
    Ok(kill_process(pid, signal)?)
}

/// The number of the signal that killed a process.
pub fn exit_signal(status: ExitStatus) -> Option<i32> {
    status.signal()
}

/// Allows this process as many open files as the system does. Each connection needs one, and many
/// shells allow only 1,024 by default.
pub fn raise_file_limit() {
    let mut limit = getrlimit(Resource::Nofile);
    // macOS reports no maximum, but older versions reject more than OPEN_MAX.
    limit.current = limit.maximum.or(limit.current.map(|current| current.max(10_240)));
    // If this fails, the old limit remains and the acceptor handles the errors.
    let _ = setrlimit(Resource::Nofile, limit);
}

/// Reads a clock that never goes back, and keeps running while the machine sleeps.
pub fn continuous_time() -> Duration {
    #[cfg(target_os = "linux")]
    let clock = ClockId::Boottime;
    #[cfg(not(target_os = "linux"))]
    let clock = ClockId::Monotonic;
    let now = clock_gettime(clock);
    Duration::new(now.tv_sec as u64, now.tv_nsec as u32)
}

/// Why a process may not listen on a free port.
pub const RESERVED_PORTS: &str = "ports below 1024 require root privileges";

/// The command that gives this machine another address.
pub fn add_address_command(address: &str) -> String {
    if cfg!(target_os = "linux") {
        format!("sudo ip address add {address}/24 dev INTERFACE")
    } else {
        format!("sudo ifconfig INTERFACE alias {address}/24")
    }
}

/// Prevents outgoing connections from taking this port. A server can still listen on it.
///
/// # Errors
///
/// The port is in use, or this is macOS, where a server could not listen on a reserved port.
pub fn reserve_port(address: SocketAddr) -> io::Result<TcpSocket> {
    if cfg!(not(target_os = "linux")) {
        return Err(io::ErrorKind::Unsupported.into());
    }
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    Ok(socket)
}

/// Whether this is the id of this process's user.
pub(super) fn is_own_user(id: u32) -> bool {
    id == getuid().as_raw()
}

/// Whether a file belongs to this user.
pub fn is_own(file: &Metadata) -> bool {
    is_own_user(file.uid())
}

/// Returns who controls a file, going by its owner and its permission bits.
pub(crate) fn control(file: &Metadata) -> Control {
    const STICKY: u32 = 0o1000;
    let has = |bit: u32| file.mode() & bit != 0;
    let has_other_writers = || has(0o002) || (has(0o020) && !is_private_group(file.gid()));
    if !is_trusted_user(file.uid()) {
        Control::OtherOwner
    } else if !file.is_dir() || !has_other_writers() {
        Control::Own
    } else if has(STICKY) {
        Control::Shared
    } else {
        Control::OtherWriters
    }
}

/// Whether a user could act as this one anyway.
fn is_trusted_user(id: u32) -> bool {
    // Inside a user namespace, root's files appear under another id.
    let owns_root = || std::fs::metadata("/").is_ok_and(|root| root.uid() == id);
    let ran_sudo = || Environment::of_process().get("SUDO_UID") == Some(&id.to_string());
    id == 0 || is_own_user(id) || owns_root() || (is_own_user(0) && ran_sudo())
}

/// Whether this user is alone in a group. Many distributions create such a group for each user, and
/// then make new directories group-writable.
fn is_private_group(id: u32) -> bool {
    let user = own_user_name().unwrap_or_default();
    let groups = std::fs::read_to_string("/etc/group").unwrap_or_default();
    let is_listed_as_private = groups.lines().find_map(|line| {
        let [name, _, number, members] = line.split(':').collect::<Vec<_>>()[..] else {
            return None;
        };
        (number.parse() == Ok(id)).then(|| name == user && (members.is_empty() || members == user))
    });
    // Groups from LDAP are not in the file. There, a private group has its user's id.
    id == getgid().as_raw() && is_listed_as_private.unwrap_or_else(|| is_own_user(id))
}

/// The directory in which this user's programs keep data between their runs.
pub fn state_directory(environment: &Environment) -> Option<PathBuf> {
    // The XDG specification ignores relative paths.
    let chosen =
        environment.get("XDG_STATE_HOME").map(PathBuf::from).filter(|path| path.is_absolute());
    let usual =
        if cfg!(target_os = "macos") { "Library/Application Support" } else { ".local/state" };
    chosen.or_else(|| Some(std::env::home_dir()?.join(usual)))
}

/// The name and the id of each user in `/etc/passwd`.
fn users() -> Vec<(String, u32)> {
    let user = |line: &str| {
        let mut fields = line.split(':');
        Some((fields.next()?.to_owned(), fields.nth(1)?.parse().ok()?))
    };
    std::fs::read_to_string("/etc/passwd").unwrap_or_default().lines().filter_map(user).collect()
}

/// The names of the users of this machine.
pub fn user_names() -> Vec<String> {
    users().into_iter().map(|(name, _)| name).collect()
}

/// The name of this process's user, or its id if it has no name.
pub fn own_user_name() -> Option<String> {
    let own = getuid().as_raw();
    let user = users().into_iter().find(|(_, id)| *id == own);
    Some(user.map_or_else(|| own.to_string(), |(name, _)| name))
}

/// Keeps other users out of a directory.
pub fn make_private(directory: &Path) -> io::Result<()> {
    std::fs::set_permissions(directory, std::os::unix::fs::PermissionsExt::from_mode(0o700))
}

/// Whether the stream is a pipe whose reader has exited.
pub fn has_lost_reader(stream: impl AsFd) -> bool {
    let mut streams = [PollFd::new(&stream, PollFlags::empty())];
    let polled = poll(&mut streams, Some(&Timespec::default()));
    polled.is_ok() && streams[0].revents().intersects(PollFlags::ERR | PollFlags::HUP)
}

/// Opens a directory. Syncing it makes the names of its files durable.
pub fn open_directory(path: &Path) -> io::Result<File> {
    File::open(path)
}

/// Renames a file over another one.
pub fn replace_file(from: &Path, to: &Path) -> io::Result<()> {
    std::fs::rename(from, to)
}

/// Does not follow a symbolic link, and does not block on a named pipe.
pub fn no_follow(options: &mut OpenOptions) -> &mut OpenOptions {
    options.custom_flags((OFlags::NOFOLLOW | OFlags::NONBLOCK).bits() as i32)
}

/// The nine permission bits of a file, without setuid, setgid and the sticky bit.
pub fn file_mode(file: &Metadata) -> u32 {
    file.mode() & 0o777
}

/// Sets the nine permission bits of a file, and ignores all other bits of `mode`.
pub fn set_file_mode(file: &File, mode: u32) -> io::Result<()> {
    file.set_permissions(Permissions::from_mode(mode & 0o777))
}

/// A value that differs between two files, and after a write that restores the modification time.
pub fn change_stamp(file: &Metadata) -> impl Eq + use<> {
    (file.ino(), file.ctime(), file.ctime_nsec())
}

/// The bytes that a file takes on the disk. Holes take none.
pub fn disk_usage(file: &Metadata) -> u64 {
    file.blocks() * 512
}

/// Reads from a file into several buffers, and returns the number of bytes.
pub fn read_vectored_at(
    file: &File,
    buffers: &mut [IoSliceMut<'_>],
    offset: u64,
) -> io::Result<usize> {
    Ok(rustix::io::preadv(file, buffers, offset)?)
}

/// Writes several buffers to a file, and returns the number of bytes.
pub fn write_vectored_at(file: &File, buffers: &[IoSlice<'_>], offset: u64) -> io::Result<usize> {
    Ok(rustix::io::pwritev(file, buffers, offset)?)
}

/// Measures the disk that holds this directory.
pub fn disk_space(path: &Path) -> io::Result<DiskSpace> {
    let disk = rustix::fs::statvfs(path)?;
    let bytes = |blocks: u64| blocks.saturating_mul(disk.f_frsize);
    Ok(DiskSpace { free: bytes(disk.f_bavail), size: bytes(disk.f_blocks) })
}
