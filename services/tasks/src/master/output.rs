//! Follows the output of a task while it runs.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use tokio::sync::{broadcast, mpsc, watch};

use super::Master;
use crate::queue::Result;
use crate::task::{Chunk, Event, Run, Task};

/// How soon a change is found that another master has made.
const SHARED_INTERVAL: Duration = Duration::from_millis(200);
/// Changes of a lone master are announced. This is for a database that was changed by hand.
const OWN_INTERVAL: Duration = Duration::from_secs(10);
/// Pieces of output that wait for a slow follower, who reads later ones from the database.
const PIECES_LIMIT: usize = 4;

/// The attempt, the number of a piece of its output, and the piece.
type Piece = (u32, u64, Chunk);

/// Receives what is announced about a task from now on.
type Subscription = (watch::Receiver<()>, broadcast::Receiver<Piece>);

/// What is announced about a task.
#[derive(Debug)]
struct Feed {
    /// The database has changed.
    changes: watch::Sender<()>,
    /// Output that is not in the database yet.
    output: broadcast::Sender<Piece>,
}

/// Announces news to those who follow a task.
#[derive(Debug, Default)]
pub(super) struct Followers(Mutex<BTreeMap<i64, Feed>>);

impl Followers {
    pub(super) fn notify(&self, task: i64) {
        if let Some(feed) = self.0.lock().expect("no holder panics").get(&task) {
            feed.changes.send_replace(());
        }
    }
}

impl Master {
    /// Shows a piece of output to those who follow the task, before it is in the database.
    pub(crate) fn announce(&self, run: Run, number: u64, chunk: &Chunk) {
        let feeds = self.0.followers.0.lock().expect("no holder panics");
        if let Some(feed) = feeds.get(&run.task) {
            // Fails when nobody follows the task any more.
            let _ = feed.output.send((run.attempt, number, chunk.clone()));
        }
    }

    /// Listens for news of a task. Call this before the task is read, so that none is missed.
    pub(crate) fn subscribe(&self, task: i64) -> Subscription {
        let mut feeds = self.0.followers.0.lock().expect("no holder panics");
        feeds.retain(|_, feed| feed.changes.receiver_count() > 0);
        let new = || Feed {
            changes: watch::Sender::default(),
            output: broadcast::Sender::new(PIECES_LIMIT),
        };
        let feed = feeds.entry(task).or_insert_with(new);
        (feed.changes.subscribe(), feed.output.subscribe())
    }

    /// Sends the output of a task until it ends, or with `stop` what is there. `attempt` is 0 for
    /// the latest attempt and those that follow.
    pub(crate) async fn follow(
        &self,
        mut task: Task,
        (mut changes, mut output): Subscription,
        attempt: u32,
        stop: bool,
        events: &mpsc::Sender<Result<Event>>,
    ) -> Result<()> {
        let interval = if self.0.is_shared { SHARED_INTERVAL } else { OWN_INTERVAL };
        // What was sent last.
        let (mut current, mut sequence) = (attempt, 0);
        loop {
            // Read after the task: what it has written is there before it ends.
            while current > 0
                && let pieces = self.reader().output(task.id, current, sequence).await?
                && let Some((last, _)) = pieces.last()
            {
                sequence = *last;
                for (_, chunk) in pieces {
                    if events.send(Ok(Event::Output(chunk))).await.is_err() {
                        return Ok(());
                    }
                }
            }
            let has_begun = attempt == 0 && task.attempt != current;
            let is_over = !has_begun && (task.state.is_final() || current < task.attempt);
            if (has_begun || is_over || stop)
                && events.send(Ok(Event::Task(Box::new(task.clone())))).await.is_err()
            {
                return Ok(());
            }
            if has_begun {
                (current, sequence) = (task.attempt, 0);
                continue;
            }
            if is_over || stop {
                return Ok(());
            }
            loop {
                tokio::select! {
                    // A piece may belong to an attempt that has just begun.
                    biased;
                    () = events.closed() => return Ok(()),
                    _ = tokio::time::timeout(interval, changes.changed()) => break,
                    // After a gap, the rest comes from the database.
                    Ok((attempt, number, chunk)) = output.recv() => {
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
