//! Decides whether a node may open a link.

use std::time::Duration;

use proto::ensemble::peers::v1 as pb;
use tokio::time::Instant;
use tonic::Status;
use tracing::warn;

use super::link::PeerLink;
use super::twins::outranks;
use super::{
    DialError, Identity, Links, OTHER_IDENTITY, OTHER_INSTALLATION, OTHER_NODE, Peer,
    attach_handshake, call, rejection,
};
use crate::base::clock::timeout;

/// A node that does not respond for this long loses its id to a new process.
pub(super) const PROBE_TIMEOUT: Duration =
    Duration::from_millis(if cfg!(test) { 5_000 } else { 1_500 });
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

    /// Checks that a peer's id and name conflict with neither this node nor one that it knows.
    pub(super) fn check_names(&self, peer: &Peer) -> Result<(), Status> {
        let me = &self.0.identity.me;
        let links = self.links();
        let mut others = links.values().map(|link| &link.peer);
        let other = others.find(|other| (other.id == peer.id) != (other.name == peer.name));
        let is_me = peer.id == me.id || peer.name == me.name;
        is_me.then_some(me).or(other).map_or(Ok(()), |known| Err(conflict(peer, known)))
    }

    /// Checks that no other running process has a peer's id or identity. If the two are twins, one
    /// of them gets a warning.
    pub(super) async fn check_unique(
        &self,
        peer: &Peer,
        remote: &pb::Handshake,
    ) -> Result<(), Status> {
        let Some((rival, theirs)) = self.find_rival(peer, remote).await else { return Ok(()) };
        let mut rejection = conflict(peer, &rival);
        if remote.identity.is_some() && remote.identity == theirs.identity {
            let addresses = vec![peer.address.clone(), rival.address.clone()];
            self.0.chassis.waiting.twins.send_modify(|twins| twins.addresses = addresses);
            let (loser, incarnation, winner) = if outranks(remote, &theirs) {
                (rival, theirs.incarnation, peer.clone())
            } else {
                (peer.clone(), remote.incarnation, rival)
            };
            let warning =
                Some(pb::TwinWarning { incarnation, node: winner.id.0, address: winner.address });
            // A twin that claims the other's address gets only the rejection, and no probe.
            let handshake = pb::Handshake { warning: warning.clone(), ..<_>::default() };
            attach_handshake(rejection.metadata_mut(), &handshake);
            let links = self.clone();
            tokio::spawn(async move { links.call_probe(&loser, warning, DIAL_TIME_LIMIT).await });
        }
        Err(rejection)
    }

    async fn find_rival(
        &self,
        peer: &Peer,
        remote: &pb::Handshake,
    ) -> Option<(Peer, pb::Handshake)> {
        let Identity { me, uniqueness, .. } = &self.0.identity;
        if uniqueness.as_ref().is_some_and(|mine| remote.identity == Some(mine.identity)) {
            return Some((me.clone(), self.handshake(peer.id, 0)));
        }
        let rival = |link: &PeerLink| link.possible_rival(peer, remote);
        let rivals: Vec<_> = self.links().values().filter_map(rival).collect();
        for rival in rivals {
            // An open link may be stale, because a machine that loses power closes no connection.
            if let Some(theirs) = self.probe(&rival, PROBE_TIMEOUT).await
                && theirs.incarnation != remote.incarnation
                && (rival.id == peer.id || theirs.identity == remote.identity)
            {
                return Some((rival, theirs));
            }
        }
        None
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

    /// Returns the handshake of the process at this peer's address, without opening a link.
    async fn probe(&self, peer: &Peer, limit: Duration) -> Option<pb::Handshake> {
        let remote = timeout(limit, self.call_probe(peer, None, limit)).await.ok()?.ok()?;
        // After a move, the old address may belong to another cluster's node with the same id.
        self.0.hooks.check_details(peer, &remote.details).await.ok()?;
        Some(remote)
    }

    pub(super) async fn call_probe(
        &self,
        peer: &Peer,
        warning: Option<pb::TwinWarning>,
        limit: Duration,
    ) -> Result<pb::Handshake, DialError> {
        let probe = pb::Handshake { is_probe: true, warning, ..self.handshake(peer.id, 0) };
        let channel = self.connect_to(peer, limit).await?;
        Ok(call(channel, peer, &probe, Box::pin(tokio_stream::empty()), limit).await?.0)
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

fn conflict(peer: &Peer, known: &Peer) -> Status {
    let message = format!(
        "{} at {} claims to be the same node as {} at {}; give each node its own name, id and \
         directory, and use the same list on all nodes",
        peer.name, peer.address, known.name, known.address
    );
    rejection(OTHER_IDENTITY, message)
}
