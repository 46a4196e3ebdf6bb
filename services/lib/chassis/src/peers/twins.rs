//! Stops one of two *twins*: running processes with the same identity, such as a node and a copy of
//! its directory. Otherwise, each could give the same vote to its own side of a partition.
//!
//! A node that has a handshake from one twin probes the other, and warns the one that ranks lower.
//! That twin repeats the probe and the comparison itself, and trusts the warning only if it can't.
//! It then stops for good, because its disk lacks the other's later promises. A node that has
//! moved is not stopped, because nothing responds at its old address.

use std::cmp::Reverse;
use std::convert::Infallible;
use std::path::PathBuf;

use anyhow::{Context as _, bail};
use proto::ensemble::peers::v1 as pb;
use protocol::NodeId;
use tokio::sync::watch;
use tracing::error;

use super::{HANDSHAKE_TIMEOUT, Links, Peer, STOPPED_TWIN};
use crate::base::disk::write_durably;
use crate::server::services::Services;

/// What a node's twin would have in common with it.
#[derive(Clone, Debug)]
pub struct Uniqueness {
    /// A random number from the node's disk, or else its id.
    pub identity: u64,
    /// Where the node records that it has stopped, if it has a disk.
    pub directory: Option<PathBuf>,
}

impl Uniqueness {
    pub(super) fn verdict_file(&self) -> Option<PathBuf> {
        Some(self.directory.as_ref()?.join(format!("twin-{:x}", self.identity)))
    }
}

/// Whether `one` should continue rather than its twin. A copy that has just started or woken up
/// reaches fewer peers. If neither reaches any, only the one that was answered last can have made
/// the latest promises. If both claim one address, `other` is the one that responds there.
pub(super) fn outranks(one: &pb::Handshake, other: &pb::Handshake) -> bool {
    let rank = |twin: &pb::Handshake| {
        // While peers answer, this time keeps changing, so two comparisons could disagree.
        let answered = if twin.responsive_peers == 0 { twin.answered_unix_us } else { 0 };
        (twin.responsive_peers, answered, Reverse(twin.started_unix_us))
    };
    one.address != other.address && rank(other) < rank(one)
}

impl Links {
    /// Why this node has stopped, if it has.
    pub(super) fn verdict(&self) -> Option<String> {
        self.0.chassis.waiting.twins.borrow().verdict.clone()
    }

    /// Checks a warning, and stops this node if it is true.
    pub(super) async fn on_warning(self, warning: pb::TwinWarning) {
        let pb::TwinWarning { incarnation, node, address } = warning;
        // A warning for this address's previous process may arrive late.
        if incarnation != self.0.incarnation || self.0.identity.uniqueness.is_none() {
            return;
        }
        let twin = Peer { id: NodeId(node), name: String::new(), address };
        let response = self.call_probe(&twin, None, HANDSHAKE_TIMEOUT).await;
        let mine = self.handshake(twin.id, 0);
        let must_stop = match response {
            Ok(theirs) => theirs.identity == mine.identity && !outranks(&mine, &theirs),
            Err(error) if error.code == STOPPED_TWIN => false,
            // Only a copy that has no links yet is a stranger to its own twin.
            Err(error) => error.code.is_empty() || mine.responsive_peers == 0,
        };
        let verdict = format!(
            "has stopped voting and serving, because its twin at {} has the same identity; stop \
             this process, move its data aside, and start it again only as a new node",
            twin.address
        );
        if must_stop {
            self.0.chassis.waiting.twins.send_modify(|twins| twins.verdict = Some(verdict));
        }
    }

    /// Runs `driver` until this node has to stop for a twin. From then on, `services` aren't ready.
    ///
    /// # Errors
    ///
    /// The driver or the disk failed, or a twin without a disk was stopped before its first link.
    pub fn unless_twin<F: Future<Output = anyhow::Result<Infallible>>>(
        &self,
        services: &mut Services,
        driver: F,
    ) -> impl Future<Output = anyhow::Result<Infallible>> + use<F> {
        let (is_running, ready) = watch::channel(self.verdict().is_none());
        for (name, _) in services.ready.clone() {
            services.ready.push((name, ready.clone()));
        }
        let links = self.clone();
        async move {
            let mut twins = links.0.chassis.waiting.twins.subscribe();
            tokio::select! {
                biased;
                _ = twins.wait_for(|twins| twins.verdict.is_some()) => (),
                result = driver => return result,
            }
            is_running.send_replace(false);
            let verdict = links.verdict().unwrap_or_default();
            match links.0.identity.uniqueness.as_ref().and_then(Uniqueness::verdict_file) {
                Some(file) => write_durably(&file, &verdict).context("cannot record a twin")?,
                None if links.links().values().all(|link| link.process.is_none()) => {
                    bail!("this node {verdict}")
                }
                None => (),
            }
            error!("this node {verdict}");
            links.close().await;
            std::future::pending().await
        }
    }
}
