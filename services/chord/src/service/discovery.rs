//! Finds the members of a running ring through a DNS name, such as a headless Kubernetes Service.
//!
//! If all the nodes in `CHORD_JOIN` lose their disks, they can't tell that from a first start.
//! Without discovery, if no member reached them in time, they would create a second, empty ring.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use chassis::Inbox;
use chassis::client::channel::Connector;
use chassis::telemetry::Span;
use chord_protocol::Peer;
use chord_store::{Chord, Request};
use proto::ensemble::chord::v1 as pb;
use proto::ensemble::chord::v1::node_service_client::NodeServiceClient;
use protocol::Input;
use tokio::net::lookup_host;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::id_scheme::RingConfig;
use crate::wire;

const INTERVAL: Duration = Duration::from_secs(1);
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// The maximum number of addresses to probe in one round.
const PROBES_LIMIT: usize = 64;

#[derive(Clone)]
pub(crate) struct Discovery {
    /// `host:port`.
    pub(crate) name: Arc<str>,
    pub(crate) ring: RingConfig,
    /// The contacts from the settings.
    pub(crate) seeds: Vec<Peer>,
    pub(crate) connector: Connector,
}

impl Discovery {
    /// Returns the first member that responds, followed by the seeds.
    pub(crate) async fn contacts(&self) -> Vec<Peer> {
        let addresses = lookup_host(&*self.name).await.into_iter().flatten().take(PROBES_LIMIT);
        let probe = |address| Span::unsampled().scope(self.clone().member_at(address));
        let mut probes: JoinSet<_> = addresses.map(probe).collect();
        while let Some(probed) = probes.join_next().await {
            if let Ok(Some(member)) = probed {
                let others = self.seeds.iter().filter(|seed| **seed != member);
                return [&member].into_iter().chain(others).cloned().collect();
            }
        }
        self.seeds.clone()
    }

    /// Keeps the contacts up to date until the node has joined, because members come and go.
    pub(crate) async fn repeat_until_joined(self, mut contacts: Vec<Peer>, inbox: Inbox<Chord>) {
        while inbox.view().await.is_some_and(|view| view.phase == "joining") {
            let found = self.contacts().await;
            if found != contacts {
                contacts = found;
                inbox.put(Input::Request(Request::SetContacts(contacts.clone()))).await;
            }
            sleep(INTERVAL).await;
        }
    }

    async fn member_at(self, address: SocketAddr) -> Option<Peer> {
        let address = address.to_string();
        let (host, _) = self.name.rsplit_once(':')?;
        self.connector.expect_host_name(&address, host);
        let channel = self.connector.connect(&address, PROBE_TIMEOUT).await;
        self.connector.forget(&address);
        let mut node = NodeServiceClient::new(channel.ok()?);
        let state = timeout(PROBE_TIMEOUT, node.get_state(pb::GetStateRequest {})).await;
        let state = state.ok()?.ok()?.into_inner();
        let address = wire::address("address", &state.node?.address).ok()?;
        let member = Peer { id: self.ring.node(&address)?, address };
        (state.phase == "member" && *state.ring == *self.ring.name).then_some(member)
    }
}
