//! A running command.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use tokio::sync::mpsc;
use tokio_stream::Stream;

use crate::output::{Failure, Interrupt, Output};
use crate::session::{Frontend, Session};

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
    /// already received one. The caller must then drop the command.
    pub fn interrupt(&self) -> bool {
        self.interrupt.request()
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
