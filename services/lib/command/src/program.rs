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

    /// Its process id, until it has ended.
    pub fn pid(&self) -> Option<u32> {
        self.0.id()
    }

    /// Waits for its end. Returns its exit code, or 128 and the number of the signal that has ended
    /// it, as shells do. It is cancel safe.
    pub async fn ended(&mut self) -> io::Result<u8> {
        let status = self.0.wait().await?;
        let code = status.code().or_else(|| Some(128 + exit_signal(status)?));
        Ok(code.and_then(|code| u8::try_from(code).ok()).unwrap_or(u8::MAX))
    }

    /// Sends it SIGTERM.
    pub fn terminate(&self) {
        if let Some(pid) = self.pid() {
            // It may have just ended.
            let _ = send_signal(pid, Signal::Terminate);
        }
    }
}
