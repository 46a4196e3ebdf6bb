//! Decides whether a node may open a link.

use std::time::Duration;

use proto::ensemble::peers::v1 as pb;
use proto::ensemble::peers::v1::peer_service_client::PeerServiceClient;
use protocol::{NodeId, Protocol};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::timeout;
use tonic::{Request, Status};
use tracing::warn;

use super::link::Link;
use super::{
    Identity, OTHER_IDENTITY, OTHER_INSTALLATION, OTHER_NODE, Peer, Peers, attach, introduction,
    rejection,
};

/// A node that does not answer for this long loses its id to a new process.
const PROBE_DEADLINE: Duration = Duration::from_millis(if cfg!(test) { 5_000 } else { 1_500 });
/// The most rejections that are remembered, so that each is logged once.
const REPORTS_LIMIT: usize = 64;

impl<P: Protocol> Peers<P>
where
    P::Message: Serialize + DeserializeOwned,
{
    /// Checks that the other node belongs to this installation, and wants this node.
    pub(super) fn check_installation(&self, them: &pb::Introduction) -> Result<(), Status> {
        let Identity { system, version, cluster, me, .. } = &self.0.identity;
        let reject = |reason, message| Err(rejection(reason, message));
        if them.system != *system {
            return reject("OTHER_SYSTEM", format!("this is {system}, not {}", them.system));
        }
        if them.version != *version {
            let theirs = them.version;
            let message = format!("this is version {version}, not {theirs}: update the older one");
            return reject("OTHER_VERSION", message);
        }
        if them.cluster != *cluster {
            let message = format!(
                "this node belongs to {cluster:?}, not to {:?}: all nodes need the same settings",
                them.cluster
            );
            return reject("OTHER_CLUSTER", message);
        }
        if them.to != me.id.0 {
            let message = format!("this is {} (node {}), not node {}", me.name, me.id.0, them.to);
            return reject(OTHER_NODE, message);
        }
        if !self.installation().admits(them) {
            let message = format!(
                "{} at {} and {} at {} belong to different installations: if they should work \
                 together, start one of them with the other's list of nodes",
                them.name, them.address, me.name, me.address
            );
            return reject(OTHER_INSTALLATION, message);
        }
        Ok(())
    }

    /// Checks that no other node has the id or the name of this one.
    pub(super) async fn check_identity(&self, them: &pb::Introduction) -> Result<(), Status> {
        let reject = |reason, known: &Peer| {
            let message = format!(
                "{} at {} says that it is node {}, but that is {} at {}: give each node a name and \
                 an id of its own, the same on all nodes",
                them.name, them.address, them.node, known.name, known.address
            );
            Err(rejection(reason, message))
        };
        let me = &self.0.identity.me;
        if them.node == me.id.0 || them.name == me.name {
            return reject(OTHER_IDENTITY, me);
        }
        let earlier = {
            let links = self.links();
            let has_one = |it: &&Link| (it.peer.id.0 == them.node) != (it.peer.name == them.name);
            match links.values().find(has_one) {
                Some(link) if link.is_open() => return reject(OTHER_IDENTITY, &link.peer),
                // This node's own settings may be the wrong ones, so the other node must not stop.
                Some(link) => return reject("OTHER_MEMBERS", &link.peer),
                None => (),
            }
            let may_be_other = |link: &&Link| {
                link.instance != Some(them.instance)
                    && (link.is_open() || link.peer.address != them.address)
            };
            links.get(&NodeId(them.node)).filter(may_be_other).map(|link| link.peer.clone())
        };
        // An open link proves nothing, because a machine that vanishes closes no connection.
        if let Some(earlier) = earlier
            && let Ok(Some(instance)) = timeout(PROBE_DEADLINE, self.probe(&earlier)).await
            && instance != them.instance
        {
            return reject(OTHER_IDENTITY, &earlier);
        }
        Ok(())
    }

    /// Returns the instance that runs as this peer at its address, without opening a link.
    async fn probe(&self, peer: &Peer) -> Option<u64> {
        let channel = self.0.connector.connect(&peer.address, PROBE_DEADLINE).await.ok()?;
        let mut request = Request::new(tokio_stream::empty());
        let probe = pb::Introduction { is_probe: true, ..self.introduction(peer.id, 0) };
        attach(request.metadata_mut(), &probe);
        let response = PeerServiceClient::new(channel).link(request).await.ok()?;
        Some(introduction(response.metadata())?.instance)
    }

    /// Logs a rejection once, although the other node retries.
    pub(super) fn report(&self, them: &pb::Introduction, rejection: &Status) {
        let mut reported = self.0.reported.lock().expect("no holder panics");
        if reported.len() >= REPORTS_LIMIT {
            reported.clear();
        }
        let reason = rejection.message();
        if reported.insert((them.instance, reason.to_owned())) {
            warn!(from = them.name, address = them.address, reason, "rejected another node");
        }
    }
}
