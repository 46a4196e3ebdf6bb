//! The rule for a machine's other users: a port on loopback serves only the user of its process,
//! and root. It holds where the operating system can tell users apart, which means on Linux.

use std::net::SocketAddr;

use tokio::net::TcpStream;

use crate::base::platform::{PeerUser, lists_connections};

/// What every user may request, so that monitoring can run under an account of its own. grpcurl
/// needs reflection to call the health service.
const OPEN_PAGES: [&str; 2] = ["/health", "/metrics"];
const OPEN_SERVICES: [&str; 2] = ["/grpc.health.", "/grpc.reflection."];
/// The chassis' own services, which never check a role's token.
const COMMON_SERVICES: [&str; 2] = ["/ensemble.observe.", "/ensemble.faults."];

/// Applies the rule to the clients of one port.
#[derive(Clone, Copy, Debug, Default)]
pub struct UserCheck {
    is_on: bool,
}

impl UserCheck {
    /// What a client that is turned away is told.
    pub const REFUSAL: &str = "this port belongs to another user, who can admit you by setting \
                               ENSEMBLE_OTHER_USERS=on; `ensemble ps` shows your own ports";

    /// Returns the check for a port that is bound to `address`.
    pub fn new(address: SocketAddr, admits_others: bool) -> Self {
        let is_loopback = address.ip().to_canonical().is_loopback();
        Self { is_on: is_loopback && !admits_others && lists_connections() }
    }

    /// Returns the user of a connection, or `None` if the client has closed it already.
    pub(super) fn user(self, stream: &TcpStream) -> Option<PeerUser> {
        if self.is_on { PeerUser::of(stream) } else { Some(PeerUser::Own) }
    }

    /// Whether the client of a connection may use the port.
    pub fn admits(self, stream: &TcpStream) -> bool {
        self.user(stream) == Some(PeerUser::Own)
    }

    /// Whether the sender of a datagram from `peer` to `local` may use the port. The sender's
    /// socket must still be open.
    pub fn admits_datagram(self, peer: SocketAddr, local: SocketAddr) -> bool {
        !self.is_on || PeerUser::of_datagram(peer, local) == Some(PeerUser::Own)
    }
}

/// Whether another user may request this path. `checks_token` is the role's own answer.
pub(super) fn is_open(path: &str, checks_token: Option<fn(&str) -> bool>) -> bool {
    let is_in = |services: [&str; 2]| services.iter().any(|prefix| path.starts_with(prefix));
    OPEN_PAGES.contains(&path)
        || is_in(OPEN_SERVICES)
        || (!is_in(COMMON_SERVICES) && checks_token.is_some_and(|checks| checks(path)))
}
