//! Streams the output of a task to subscribers while it runs.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use tokio::sync::{broadcast, mpsc, watch};

use super::Master;
use crate::queue::Result;
use crate::task::{AttemptId, Chunk, Event, Task};

/// The interval for polling a shared database, which other masters change.
const SHARED_POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The interval for polling an unshared database, in case it was edited by hand. The master
/// notifies subscribers of its own changes.
const UNSHARED_POLL_INTERVAL: Duration = Duration::from_secs(10);
/// Chunks that are buffered for a slow subscriber, which reads later ones from the database.
const CHUNK_BUFFER: usize = 4;

/// A chunk of output that is not in the database yet.
#[derive(Clone, Debug)]
pub(crate) struct LiveChunk {
    attempt: u32,
    sequence: u64,
    chunk: Chunk,
}

/// Receives the notifications about a task from now on.
type Subscription = (watch::Receiver<()>, broadcast::Receiver<LiveChunk>);

/// The channels to the subscribers of one task.
#[derive(Debug)]
struct Feed {
    /// The database has changed.
    changes: watch::Sender<()>,
    /// Output that is not in the database yet.
    output: broadcast::Sender<LiveChunk>,
}

/// The subscribers of each task.
#[derive(Debug, Default)]
pub(super) struct Subscribers(Mutex<BTreeMap<i64, Feed>>);

impl Subscribers {
    pub(super) fn notify(&self, task: i64) {
        if let Some(feed) = self.0.lock().expect("no holder panics").get(&task) {
            feed.changes.send_replace(());
        }
    }
}

impl Master {
    /// Sends a chunk of output to the subscribers of its task, before it is in the database.
    pub(crate) fn publish_output(&self, attempt_id: AttemptId, sequence: u64, chunk: &Chunk) {
        let feeds = self.0.subscribers.0.lock().expect("no holder panics");
        if let Some(feed) = feeds.get(&attempt_id.task) {
            // Fails when the task has no subscribers left.
            let _ = feed.output.send(LiveChunk {
                attempt: attempt_id.attempt,
                sequence,
                chunk: chunk.clone(),
            });
        }
    }

    /// Subscribes to a task. Call this before the task is read, so that no change is missed.
    pub(crate) fn subscribe(&self, task: i64) -> Subscription {
        let mut feeds = self.0.subscribers.0.lock().expect("no holder panics");
        feeds.retain(|_, feed| feed.changes.receiver_count() > 0);
        let new_feed = || Feed {
            changes: watch::Sender::default(),
            output: broadcast::Sender::new(CHUNK_BUFFER),
        };
        let feed = feeds.entry(task).or_insert_with(new_feed);
        (feed.changes.subscribe(), feed.output.subscribe())
    }

    /// Sends the output of a task until it finishes, or with `no_wait` the existing output.
    /// `attempt` is 0 for the latest attempt and those that follow.
    pub(crate) async fn follow(
        &self,
        mut task: Task,
        (mut changes, mut output): Subscription,
        attempt: u32,
        no_wait: bool,
        events: &mpsc::Sender<Result<Event>>,
    ) -> Result<()> {
        let interval = if self.0.is_shared { SHARED_POLL_INTERVAL } else { UNSHARED_POLL_INTERVAL };
        // The attempt and the chunk that were sent last.
        let mut current = attempt;
        let mut sequence = 0;
        loop {
            // The output is read after the task, so a finished task's output is complete.
            while current > 0
                && let chunks = self.reader().output(task.id, current, sequence).await?
                && let Some((last, _)) = chunks.last()
            {
                sequence = *last;
                for (_, chunk) in chunks {
                    if events.send(Ok(Event::Output(chunk))).await.is_err() {
                        return Ok(());
                    }
                }
            }
            let has_started = attempt == 0 && task.attempt != current;
            let is_over = !has_started && (task.state.is_final() || current < task.attempt);
            if (has_started || is_over || no_wait)
                && events.send(Ok(Event::Task(Box::new(task.clone())))).await.is_err()
            {
                return Ok(());
            }
            if has_started {
                current = task.attempt;
                sequence = 0;
                continue;
            }
            if is_over || no_wait {
                return Ok(());
            }
            loop {
                tokio::select! {
                    // A chunk may belong to an attempt that has just started.
                    biased;
                    () = events.closed() => return Ok(()),
                    _ = tokio::time::timeout(interval, changes.changed()) => break,
                    // After a gap, the rest comes from the database.
                    Ok(LiveChunk { attempt, sequence: number, chunk }) = output.recv() => {
                        if (attempt, number) == (current, sequence as u64 + 1) {
                            sequence += 1;
                            if events.send(Ok(Event::Output(chunk))).await.is_err() {
                                return Ok(());
                            }
                        }
                    }
                }
            }
            task = self.reader().task(task.id).await?;
        }
    }
}
