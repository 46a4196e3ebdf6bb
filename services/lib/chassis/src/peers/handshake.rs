//! Decides whether a node may open a link.

use std::time::Duration;

use proto::ensemble::peers::v1 as pb;
use protocol::NodeId;
use tokio::time::Instant;
use tonic::Status;
use tracing::warn;

use super::link::PeerLink;
use super::{
    Identity, Links, OTHER_IDENTITY, OTHER_INSTALLATION, OTHER_NODE, Peer, call, rejection,
};
use crate::base::clock::timeout;

/// A node that does not respond for this long loses its id to a new process.
const PROBE_TIMEOUT: Duration = Duration::from_millis(if cfg!(test) { 5_000 } else { 1_500 });
/// A link can't open if connecting and the handshake take longer than this.
const DIAL_TIME_LIMIT: Duration = Duration::from_secs(30);
/// How many rejections are remembered, so that each is logged once.
const LOGGED_REJECTIONS_LIMIT: usize = 64;

impl Links {
    /// Checks that the other node belongs to this installation, and expects this node.
    pub(super) fn check_installation(&self, remote: &pb::Handshake) -> Result<(), Status> {
        let Identity { system, version, cluster, me, .. } = &self.0.identity;
        let reject = |reason, message| Err(rejection(reason, message));
        if remote.system != *system {
            let message = format!("this node runs {system}, not {}", remote.system);
            return reject("OTHER_SYSTEM", message);
        }
        if remote.version != *version {
            let theirs = remote.version;
            let message = format!(
                "this node uses protocol version {version}, not {theirs}; upgrade the older node"
            );
            return reject("OTHER_VERSION", message);
        }
        // The two versions of an algorithm must not mix, because each relies on its own rules.
        if remote.is_textbook != self.0.chassis.common.textbook {
            let textbook_node = if remote.is_textbook { &remote.name } else { &me.name };
            let message = format!(
                "the nodes disagree: only {textbook_node} runs in textbook mode; give all nodes \
                 the same value of ENSEMBLE_TEXTBOOK"
            );
            return reject("OTHER_MODE", message);
        }
        if remote.cluster != *cluster {
            let message = format!(
                "this node belongs to cluster {cluster:?}, not {:?}; give all nodes the same \
                 settings",
                remote.cluster
            );
            return reject("OTHER_CLUSTER", message);
        }
        if remote.to != me.id.0 {
            let message = format!("this is {} (node {}), not node {}", me.name, me.id.0, remote.to);
            return reject(OTHER_NODE, message);
        }
        if !self.installation().admits(remote) {
            let message = format!(
                "{} at {} and {} at {} belong to different installations: if they should work \
                 together, start one of them with the other's list of nodes",
                remote.name, remote.address, me.name, me.address
            );
            return reject(OTHER_INSTALLATION, message);
        }
        Ok(())
    }

    /// Checks that no other node has the id or the name of the remote node.
    pub(super) async fn check_identity(&self, remote: &pb::Handshake) -> Result<(), Status> {
        let reject = |reason, known: &Peer| {
            let message = format!(
                "{} at {} claims to be node {}, but that is {} at {}; give each node a unique name \
                 and id, and use the same list on all nodes",
                remote.name, remote.address, remote.node, known.name, known.address
            );
            Err(rejection(reason, message))
        };
        let me = &self.0.identity.me;
        if remote.node == me.id.0 || remote.name == me.name {
            return reject(OTHER_IDENTITY, me);
        }
        let earlier = {
            let links = self.links();
            let conflicts = |link: &&PeerLink| {
                (link.peer.id.0 == remote.node) != (link.peer.name == remote.name)
            };
            match links.values().find(conflicts) {
                Some(link) if link.is_open() => return reject(OTHER_IDENTITY, &link.peer),
                // This node's own settings may be the wrong ones, so this is not fatal to the other
                // node.
                Some(link) => return reject("OTHER_MEMBERS", &link.peer),
                None => (),
            }
            let may_be_other_process = |link: &&PeerLink| {
                link.incarnation != Some(remote.incarnation)
                    && (link.is_open() || link.peer.address != remote.address)
            };
            links
                .get(&NodeId(remote.node))
                .filter(may_be_other_process)
                .map(|link| link.peer.clone())
        };
        // An open link may be stale, because a machine that loses power closes no connection.
        if let Some(earlier) = earlier
            && let Some(incarnation) = self.probe(&earlier, PROBE_TIMEOUT).await
            && incarnation != remote.incarnation
        {
            return reject(OTHER_IDENTITY, &earlier);
        }
        Ok(())
    }

    /// Finds out whether a peer has timed out only because it is far away. The monitor needs an
    /// open link, and longer attempts would be slow to notice a healed partition.
    pub(super) async fn measure_dial_time(self, peer: Peer) {
        let measuring = self.links().get(&peer.id).map(|link| link.measuring.clone());
        let Some(Ok(_only_one)) = measuring.map(|mutex| mutex.try_lock_owned()) else { return };
        let started = Instant::now();
        if self.probe(&peer, DIAL_TIME_LIMIT).await.is_some()
            && let Some(link) = self.links().get_mut(&peer.id).filter(|link| !link.is_open())
        {
            link.dial_time = started.elapsed();
        }
    }

    /// Returns the incarnation of the process at this peer's address, without opening a link.
    async fn probe(&self, peer: &Peer, limit: Duration) -> Option<u64> {
        let probe = pb::Handshake { is_probe: true, ..self.handshake(peer.id, 0) };
        let exchange = async {
            let channel = self.connect_to(peer, limit).await?;
            call(channel, peer, &probe, Box::pin(tokio_stream::empty()), limit).await
        };
        let (remote, _) = timeout(limit, exchange).await.ok()?.ok()?;
        // After a move, the old address may belong to another cluster's node with the same id.
        self.0.hooks.check_details(peer, &remote.details).await.ok()?;
        Some(remote.incarnation)
    }

    /// Logs a rejection once, although the other node retries.
    pub(super) fn log_rejection(&self, remote: &pb::Handshake, rejection: &Status) {
        let mut logged = self.0.logged_rejections.lock().expect("not poisoned");
        if logged.len() >= LOGGED_REJECTIONS_LIMIT {
            logged.clear();
        }
        let reason = rejection.message();
        if logged.insert((remote.incarnation, reason.to_owned())) {
            warn!(from = remote.name, address = remote.address, reason, "rejected another node");
        }
    }
}
