//! A program that a command runs on the user's machine.

use std::ffi::OsString;
use std::io;

use chassis::platform::{Signal, exit_signal, send_signal};
use tokio::process::{Child, Command};

/// A running program, which shares the terminal with the command that has started it.
#[derive(Debug)]
pub struct Program(Child);

impl Program {
    /// Starts a program with these additional environment variables. The first word is its name.
    ///
    /// # Errors
    ///
    /// There is no such program, or it may not be executed.
    pub fn start(words: &[OsString], variables: &[(&str, String)]) -> io::Result<Self> {
        let (name, arguments) =
            words.split_first().ok_or_else(|| io::Error::other("no program was named"))?;
        let variables = variables.iter().map(|(name, value)| (name, value));
        Command::new(name).args(arguments).envs(variables).spawn().map(Self)
    }

    /// The process id, or `None` after the program has exited.
    pub fn pid(&self) -> Option<u32> {
        self.0.id()
    }

    /// Waits until the program exits. Returns its exit code, or 128 + N after signal N, as shells
    /// do. This method is cancel safe.
    pub async fn ended(&mut self) -> io::Result<u8> {
        let status = self.0.wait().await?;
        let code = status.code().or_else(|| Some(128 + exit_signal(status)?));
        Ok(code.and_then(|code| u8::try_from(code).ok()).unwrap_or(u8::MAX))
    }

    /// Sends SIGTERM to the program.
    pub fn terminate(&self) {
        if let Some(pid) = self.pid() {
            // The program may have just exited.
            let _ = send_signal(pid, Signal::Terminate);
        }
    }
}
