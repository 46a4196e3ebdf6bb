//! The platform code for Windows.

use std::fs::{self, DirBuilder, File, Metadata, OpenOptions};
use std::io::{self, ErrorKind, IoSlice, IoSliceMut};
use std::net::SocketAddr;
use std::os::windows::fs::{FileExt as _, OpenOptionsExt as _};
use std::os::windows::io::AsHandle;
use std::os::windows::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::time::{Duration, Instant};

use tokio::net::TcpSocket;
use tokio::signal::windows::{
    CtrlBreak, CtrlC, CtrlClose, CtrlLogoff, CtrlShutdown, ctrl_break, ctrl_close, ctrl_logoff,
    ctrl_shutdown,
};
use win32job::{ExtendedLimitInfo, Job};
use winsafe::{HPROCESS, co};

use super::{Control, DiskSpace, Signal, StopSignal};
use crate::base::settings::Environment;

/// The shell for command lines.
pub const SHELL: &str = "cmd.exe";
/// The exit code of a killed process, as after SIGKILL on Linux.
pub const KILLED: i32 = 137;
/// The process has a console of its own, which has no window.
const CREATE_NO_WINDOW: u32 = 0x0800_0000;
/// Needed to open a directory.
const FILE_FLAG_BACKUP_SEMANTICS: u32 = 0x0200_0000;
/// Opens a link instead of its target.
const FILE_FLAG_OPEN_REPARSE_POINT: u32 = 0x0020_0000;

/// The name of this machine.
pub(crate) fn host_name(environment: &Environment) -> String {
    environment.get("COMPUTERNAME").unwrap_or("localhost").to_owned()
}

/// Returns `None`, because a console window may not understand the codes that insert lines.
pub fn terminal_width(_: impl AsHandle) -> Option<usize> {
    None
}

/// Receives the requests to stop this process.
#[derive(Debug)]
pub struct StopSignals {
    interrupt: CtrlC,
    break_key: CtrlBreak,
    close: CtrlClose,
    log_off: CtrlLogoff,
    shut_down: CtrlShutdown,
}

impl StopSignals {
    /// Listens for Ctrl-C, the closing of the console window, and logoff or shutdown. Except after
    /// Ctrl-C, the process has about five seconds to exit.
    pub fn listen() -> io::Result<Self> {
        Ok(Self {
            interrupt: tokio::signal::windows::ctrl_c()?,
            break_key: ctrl_break()?,
            close: ctrl_close()?,
            log_off: ctrl_logoff()?,
            shut_down: ctrl_shutdown()?,
        })
    }

    /// Does nothing, because `listen` already handles the closing of the console.
    pub fn with_hang_up(self) -> io::Result<Self> {
        Ok(self)
    }

    /// Waits for the next request. It is cancel safe.
    pub async fn next(&mut self) -> StopSignal {
        tokio::select! {
            _ = self.interrupt.recv() => StopSignal::Interrupt,
            _ = self.break_key.recv() => StopSignal::Interrupt,
            _ = self.close.recv() => StopSignal::Terminate,
            _ = self.log_off.recv() => StopSignal::Terminate,
            _ = self.shut_down.recv() => StopSignal::Terminate,
        }
    }
}

/// Waits for Ctrl-C, and leaves the other requests to stop alone.
pub async fn ctrl_c() {
    let _ = tokio::signal::ctrl_c().await;
}

/// Does nothing, because Windows reports Ctrl-C only through the exit code.
pub fn raise_stop_signal() {}

/// Shields a new process from the signals of this terminal, such as Ctrl-C and hang-up.
pub fn detach_from_terminal(command: &mut Command) {
    command.creation_flags(CREATE_NO_WINDOW);
}

/// Does nothing: on Windows a command can read the memory of all processes of its user.
pub fn hide_from_children() {}

/// Children started after this call are killed when this process exits or crashes.
pub fn end_children_with_this_process() {
    // If this fails, roles still exit by themselves when their standard input closes.
    let _ = join_new_job();
}

/// Puts this process and its future descendants into a job that ends with this process.
///
/// # Errors
///
/// Windows refuses to create the job or to assign this process to it.
pub fn join_new_job() -> io::Result<()> {
    let job = Job::create_with_limit_info(ExtendedLimitInfo::new().limit_kill_on_job_close())?;
    job.assign_current_process()?;
    // Windows closes the job when this process ends.
    job.into_handle();
    Ok(())
}

/// Sends a signal to a process.
///
/// # Errors
///
/// There is no such process, or it belongs to another user. [`Signal::Stop`] is not available: a
/// role can pause itself with the fault service.
pub fn send_signal(pid: u32, signal: Signal) -> io::Result<()> {
    match signal {
        // A process without a window cannot be asked to exit.
        Signal::Terminate => kill_with_descendants(pid),
        Signal::Kill => HPROCESS::OpenProcess(co::PROCESS::TERMINATE, false, pid)
            .and_then(|process| process.TerminateProcess(KILLED.cast_unsigned()))
            .map_err(io_error),
        Signal::Stop | Signal::Continue => Err(ErrorKind::Unsupported.into()),
    }
}

fn io_error(error: co::ERROR) -> io::Error {
    io::Error::from_raw_os_error(error.raw().cast_signed())
}

fn kill_with_descendants(pid: u32) -> io::Result<()> {
    let output = Command::new("taskkill").args(["/F", "/T", "/PID", &pid.to_string()]).output()?;
    let reason = String::from_utf8_lossy(&output.stderr);
    if output.status.success() { Ok(()) } else { Err(io::Error::other(reason.trim())) }
}

/// Windows has no signals.
pub fn exit_signal(_: ExitStatus) -> Option<i32> {
    None
}

/// Does nothing, because the limit on open files is already high.
pub fn raise_file_limit() {}

/// Reads a clock that never goes back, and keeps running while the machine sleeps.
pub fn continuous_time() -> Duration {
    static START: std::sync::LazyLock<Instant> = std::sync::LazyLock::new(Instant::now);
    START.elapsed()
}

/// Why a process may not listen on a free port.
pub const RESERVED_PORTS: &str =
    "Windows reserves the ports that `netsh interface ipv4 show excludedportrange tcp` lists";

/// The command that gives this machine another address.
pub fn add_address_command(address: &str) -> String {
    format!("netsh interface ipv4 add address INTERFACE {address}/24")
}

/// Always fails, because on Windows a server could not bind the reserved port.
pub fn reserve_port(_: SocketAddr) -> io::Result<TcpSocket> {
    Err(ErrorKind::Unsupported.into())
}

/// Always false, because Windows has no numeric user ids.
pub(super) fn is_own_user(_: u32) -> bool {
    false
}

/// Always true, because the directories in a user's profile are private.
pub fn is_own(_: &Metadata) -> bool {
    true
}

/// Always [`Control::Own`], for the same reason as [`is_own`].
pub(crate) fn control(_: &Metadata) -> Control {
    Control::Own
}

/// The directory in which this user's programs keep data between their runs.
pub fn state_directory(environment: &Environment) -> Option<PathBuf> {
    environment.get("LOCALAPPDATA").map(PathBuf::from)
}

/// Empty, because Windows has no `/etc/passwd`.
pub fn user_names() -> Vec<String> {
    Vec::new()
}

/// `None`, because Windows has no `/etc/passwd`.
pub fn own_user_name() -> Option<String> {
    None
}

/// Changes nothing: a directory inherits the rights of its parent, which are private in a user's
/// profile.
pub fn make_private(_: &Path) -> io::Result<()> {
    Ok(())
}

/// Always false: on Windows, only a write reveals that the reader of a pipe has exited.
pub fn has_lost_reader(_: impl io::Write) -> bool {
    false
}

/// Opens a directory. Syncing it makes the names of its files durable.
pub fn open_directory(path: &Path) -> io::Result<File> {
    // Only a directory that is open for writing can be synced.
    let mut options = OpenOptions::new();
    options.read(true).write(true).custom_flags(FILE_FLAG_BACKUP_SEMANTICS).open(path)
}

/// Renames a file over another one. That may fail while a reader or a virus scanner has one of
/// them open, so this retries for two seconds.
#[expect(clippy::disallowed_methods, reason = "Windows does not report when a file is closed")]
pub fn replace_file(from: &Path, to: &Path) -> io::Result<()> {
    let in_use = [co::ERROR::ACCESS_DENIED, co::ERROR::SHARING_VIOLATION];
    let in_use = in_use.map(|error| io_error(error).raw_os_error());
    for doublings in 0..=10 {
        match fs::rename(from, to) {
            Err(error) if in_use.contains(&error.raw_os_error()) => {
                std::thread::sleep(Duration::from_millis(1 << doublings));
            }
            renamed => return renamed,
        }
    }
    fs::rename(from, to)
}

/// Does not follow a symbolic link, and does not block on a named pipe.
pub fn no_follow(options: &mut OpenOptions) -> &mut OpenOptions {
    options.custom_flags(FILE_FLAG_OPEN_REPARSE_POINT)
}

/// The permission bits that such a file would usually have on Linux.
pub fn file_mode(file: &Metadata) -> u32 {
    if file.is_dir() { 0o755 } else { 0o644 }
}

/// Changes nothing: on Windows a file has the permissions of its directory.
pub fn set_file_mode(_: &File, _: u32) -> io::Result<()> {
    Ok(())
}

/// Changes when the file is modified or replaced. It misses a write that restores the modification
/// time.
pub fn change_stamp(file: &Metadata) -> impl Eq + use<> {
    (file.created().ok(), file.modified().ok())
}

/// The bytes that a file takes on the disk.
pub fn disk_usage(file: &Metadata) -> u64 {
    file.len()
}

/// Reads from a file into several buffers, and returns the number of bytes.
pub fn read_vectored_at(
    file: &File,
    buffers: &mut [IoSliceMut<'_>],
    offset: u64,
) -> io::Result<usize> {
    let mut length = 0;
    for buffer in buffers {
        let read = file.seek_read(buffer, offset + length as u64)?;
        length += read;
        if read < buffer.len() {
            break;
        }
    }
    Ok(length)
}

/// Writes several buffers to a file, and returns the number of bytes.
pub fn write_vectored_at(file: &File, buffers: &[IoSlice<'_>], offset: u64) -> io::Result<usize> {
    let mut length = 0;
    for buffer in buffers {
        FileExt::write_all_at(file, buffer, offset + length as u64)?;
        length += buffer.len();
    }
    Ok(length)
}

/// Measures the disk that holds this directory.
pub fn disk_space(path: &Path) -> io::Result<DiskSpace> {
    let mut space = DiskSpace { free: 0, size: 0 };
    let path = path.to_string_lossy();
    winsafe::GetDiskFreeSpaceEx(Some(&path), Some(&mut space.free), Some(&mut space.size), None)
        .map_err(io_error)?;
    Ok(space)
}

/// Reads and writes at an offset, like the trait of the same name for Linux.
pub trait FileExt {
    /// Fills the buffer, or fails at the end of the file.
    fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()>;

    /// Writes the whole buffer.
    fn write_all_at(&self, buffer: &[u8], offset: u64) -> io::Result<()>;
}

impl FileExt for File {
    fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        let mut done = 0;
        while done < buffer.len() {
            match self.seek_read(&mut buffer[done..], offset + done as u64)? {
                0 => return Err(ErrorKind::UnexpectedEof.into()),
                count => done += count,
            }
        }
        Ok(())
    }

    fn write_all_at(&self, buffer: &[u8], offset: u64) -> io::Result<()> {
        let mut done = 0;
        while done < buffer.len() {
            match self.seek_write(&buffer[done..], offset + done as u64)? {
                0 => return Err(ErrorKind::WriteZero.into()),
                count => done += count,
            }
        }
        Ok(())
    }
}

/// Permissions of files. On Windows a file has those of its directory.
pub trait OpenOptionsExt {
    /// Changes nothing.
    fn mode(&mut self, mode: u32) -> &mut Self;
}

impl OpenOptionsExt for OpenOptions {
    fn mode(&mut self, _: u32) -> &mut Self {
        self
    }
}

/// Permissions of directories, like [`OpenOptionsExt`].
pub trait DirBuilderExt {
    /// Changes nothing.
    fn mode(&mut self, mode: u32) -> &mut Self;
}

impl DirBuilderExt for DirBuilder {
    fn mode(&mut self, _: u32) -> &mut Self {
        self
    }
}
