//! Makes many changes, each within its own deadline, and says how far it got if it has to stop.

use std::sync::atomic::{AtomicU64, Ordering};

use command::{Failure, INTERRUPTED, Session};
use serde_json::json;
use tasks::client::Client;
use tasks::task::{Action, Filter};

/// Counts the changes that a command has made.
pub(super) struct Tally<'a> {
    session: &'a Session,
    /// What follows the number, such as `cancelled`.
    what: String,
    count: AtomicU64,
}

impl<'a> Tally<'a> {
    pub(super) fn new(session: &'a Session, what: impl Into<String>) -> Self {
        Self { session, what: what.into(), count: AtomicU64::new(0) }
    }

    pub(super) async fn add(&self, changes: u64) {
        let count = self.count.fetch_add(changes, Ordering::Relaxed) + changes;
        self.session.status(format!("{count} {}", self.what)).await;
    }

    /// Runs the work that adds to this tally, and returns the total.
    pub(super) async fn watch(
        &self,
        work: impl Future<Output = Result<(), Failure>> + Send,
    ) -> Result<u64, Failure> {
        let outcome = tokio::select! {
            biased;
            () = self.session.interrupted() => Err(Failure::silent(INTERRUPTED)),
            outcome = work => outcome,
        };
        let count = self.count.load(Ordering::Relaxed);
        let Err(failure) = outcome else { return Ok(count) };
        if 0 < count || failure.code == INTERRUPTED {
            // The changes that were under way may have been made too.
            let so_far = format!("stopped after at least {count} {}", self.what);
            self.session.progress(format!("{so_far}; run the command again for the rest")).await;
        }
        Err(failure)
    }
}

/// `ensemble tasks cancel` and `retry`.
pub(super) async fn run(
    client: &Client,
    action: Action,
    filter: Filter,
    session: &Session,
) -> Result<(), Failure> {
    let what = if action == Action::Cancel { "cancelled" } else { "requeued" };
    let tally = Tally::new(session, what);
    let work = async {
        let mut after = Some(0);
        while after.is_some() {
            let (count, next) = client.change(action, filter.clone(), after).await?;
            tally.add(count).await;
            after = next;
        }
        Ok(())
    };
    let count = tally.watch(work).await?;
    session.respond(format!("{count} {what}"), json!({ "count": count })).await;
    Ok(())
}
