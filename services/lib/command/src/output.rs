//! The output of a running command.

use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};

use chassis::client::CallError;
use chassis::client::channel::describe;
use serde::Serialize;
use serde_json::value::RawValue;
use tokio::sync::Notify;

/// One piece of output.
#[derive(Debug)]
pub enum Output {
    /// The response, or one item of a stream.
    Response(Response),
    /// Progress or a warning while the user waits. It is not part of the response.
    Progress(String),
    /// Progress that replaces the last status, such as a bar. Only a terminal shows it.
    Status(String),
    /// The command failed. Always the last output.
    Failure(Failure),
}

/// A response, for people and for programs.
#[derive(Debug)]
pub struct Response {
    /// What a terminal prints, with ANSI colors.
    pub text: String,
    /// The value alone, for `value=$(ensemble …)`; `None` for responses without a value.
    pub value: Option<Vec<u8>>,
    /// The same response as one line of JSON.
    pub json: Box<RawValue>,
    /// Set if the value is the output of a process, which is printed unchanged to the same stream.
    pub stream: Option<OutputStream>,
}

/// An output stream of a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OutputStream {
    /// Standard output.
    Stdout,
    /// Standard error.
    Stderr,
}

/// Lets a command handle Ctrl-C.
#[derive(Debug, Default)]
pub(crate) struct Interrupt {
    is_handled: AtomicBool,
    notify: Notify,
}

impl Interrupt {
    /// Returns whether the command was waiting for an interrupt.
    pub(crate) fn request(&self) -> bool {
        self.notify.notify_one();
        self.is_handled.swap(false, Ordering::Relaxed)
    }

    pub(crate) async fn requested(&self) {
        self.is_handled.store(true, Ordering::Relaxed);
        self.notify.notified().await;
    }
}

/// The exit code after Ctrl-C, as in shells.
pub const INTERRUPTED: u8 = 130;

/// Why a command failed. `?` converts any error into one.
#[derive(Debug, Serialize)]
pub struct Failure {
    /// What went wrong. Empty if the responses already report it.
    pub reason: String,
    /// What the user can do about it, if anything.
    pub remedy: String,
    /// What the response lacks, if the command has a partial result instead of none.
    pub incomplete: Option<String>,
    /// The exit code of the process.
    pub code: u8,
    /// No node could be reached, so perhaps none is running.
    pub unreachable: bool,
}

impl Failure {
    /// A failure with exit code 1.
    pub fn new(reason: impl Into<String>) -> Self {
        Self {
            reason: reason.into(),
            remedy: String::new(),
            incomplete: None,
            code: 1,
            unreachable: false,
        }
    }

    /// The failure of `get` and `delete` in every store. Its exit code is 3, so that a script can
    /// tell a missing key from a store that does not respond.
    pub fn no_such_key(key: &str) -> Self {
        Self::new(format!("{key}: there is no such key")).code(3)
    }

    /// The failure of a command that needs a process of a role or a system, when there is none.
    pub fn not_running(role: &str) -> Self {
        Self::new(format!("{role} is not running")).unreachable()
    }

    /// A failure without a message, for a command whose responses already report the error.
    pub fn silent(code: u8) -> Self {
        Self { code, ..Self::new("") }
    }

    /// Adds what the user can do about it.
    #[must_use]
    pub fn remedy(self, remedy: impl Into<String>) -> Self {
        Self { remedy: remedy.into(), ..self }
    }

    /// Sets another exit code.
    #[must_use]
    pub fn code(self, code: u8) -> Self {
        Self { code, ..self }
    }

    /// Marks that no node could be reached. The frontend adds how to start one if none is running.
    #[must_use]
    pub fn unreachable(self) -> Self {
        Self { unreachable: true, ..self }
    }
}

impl<E: Into<anyhow::Error>> From<E> for Failure {
    fn from(error: E) -> Self {
        let error = error.into();
        let unreachable = matches!(error.downcast_ref(), Some(CallError::Unreachable(_)));
        Self { unreachable, ..Self::new(describe(&error)) }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let separator = if self.remedy.is_empty() { "" } else { "; " };
        write!(f, "{}{separator}{}", self.reason, self.remedy)
    }
}
