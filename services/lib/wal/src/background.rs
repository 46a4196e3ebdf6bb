//! Keeps a log's background threads from outliving it, along with the files that they hold.

use std::thread::JoinHandle;

/// A thread, if there is one, that is joined when this is dropped.
#[derive(Debug)]
pub(crate) struct JoinOnDrop<T>(pub(crate) Option<JoinHandle<T>>);

impl<T> JoinOnDrop<T> {
    /// Waits for the thread's result. Returns `None` if there is no thread, or if it panicked.
    pub(crate) fn join(&mut self) -> Option<T> {
        self.0.take()?.join().ok()
    }
}

impl<T> Drop for JoinOnDrop<T> {
    fn drop(&mut self) {
        self.join();
    }
}
