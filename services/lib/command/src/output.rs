//! The output of a running command.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};

use chassis::client::CallError;
use chassis::client::channel::describe;
use serde::Serialize;
use serde_json::value::RawValue;
use tokio::sync::{Notify, mpsc};
use tokio_stream::Stream;

use crate::session::{Frontend, Session};

/// One piece of output.
#[derive(Debug)]
pub enum Output {
    /// The answer, or one item of a stream.
    Answer(Answer),
    /// Progress or a warning while the user waits. It is not part of the answer.
    Progress(String),
    /// Progress that replaces the last status, such as a bar. Only a terminal shows it.
    Status(String),
    /// The command failed. Always the last output.
    Failure(Failure),
}

/// An answer, for people and for programs.
#[derive(Debug)]
pub struct Answer {
    /// What a terminal prints, with ANSI colours.
    pub text: String,
    /// The value alone, for `value=$(ensemble …)`; `None` for answers that are no value.
    pub value: Option<Vec<u8>>,
    /// The same answer as one line of JSON.
    pub json: Box<RawValue>,
    /// The value is what a process has written, and is printed byte for byte in the same place.
    pub written: Option<Place>,
}

/// Where a process writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    /// Its standard output.
    Output,
    /// Its standard error.
    Error,
}

/// Lets a command handle Ctrl-C.
#[derive(Debug, Default)]
pub(crate) struct Interrupt {
    is_handled: AtomicBool,
    notify: Notify,
}

impl Interrupt {
    pub(crate) async fn requested(&self) {
        self.is_handled.store(true, Ordering::Relaxed);
        self.notify.notified().await;
    }
}

/// Why a command failed. `?` converts any error into one.
#[derive(Debug, Serialize)]
pub struct Failure {
    /// What went wrong. Empty if the answers already say it.
    pub reason: String,
    /// What the user can do about it, if anything.
    pub remedy: String,
    /// The exit code of the process.
    pub code: u8,
    /// No node could be reached, so perhaps none is running.
    pub unreachable: bool,
}

impl Failure {
    /// A failure with exit code 1.
    pub fn new(reason: impl Into<String>) -> Self {
        Self { reason: reason.into(), remedy: String::new(), code: 1, unreachable: false }
    }

    /// Ends a command whose answers already say what is wrong.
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

    /// Says that no node could be reached. The frontend adds how to start one if none is running.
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

/// A running command as a stream of its output. It makes progress only while it is polled, and
/// dropping it cancels the command.
pub struct Execution {
    /// `None` once the command has finished.
    work: Option<Pin<Box<dyn Future<Output = ()> + Send>>>,
    output: mpsc::Receiver<Output>,
    interrupt: Arc<Interrupt>,
}

impl Execution {
    pub(crate) fn new<W>(frontend: Arc<dyn Frontend>, work: impl FnOnce(Session) -> W) -> Self
    where
        W: Future<Output = Result<(), Failure>> + Send + 'static,
    {
        let (sender, output) = mpsc::channel(1);
        let interrupt = Arc::<Interrupt>::default();
        let work = work(Session::new(frontend, sender.clone(), interrupt.clone()));
        let work = async move {
            if let Err(failure) = work.await {
                // Cannot fail: the execution that polls this command holds the receiver.
                let _ = sender.send(Output::Failure(failure)).await;
            }
        };
        Self { work: Some(Box::pin(work)), output, interrupt }
    }

    /// Passes Ctrl-C on to the command. Returns false if the command does not handle it, or has
    /// already received one: then drop the command.
    pub fn interrupt(&self) -> bool {
        self.interrupt.notify.notify_one();
        self.interrupt.is_handled.swap(false, Ordering::Relaxed)
    }
}

impl Stream for Execution {
    type Item = Output;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Output>> {
        if self.work.as_mut().is_some_and(|work| work.as_mut().poll(context).is_ready()) {
            // Drops the senders, so that the stream ends after the remaining output.
            self.work = None;
        }
        self.output.poll_recv(context)
    }
}
