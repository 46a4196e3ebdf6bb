//! The invariants of the lock, checked on the responses that its clients receive.

use std::collections::BTreeMap;
use std::time::Duration;

use protocol::{NodeId, RequestId};
use stepper::{Observation, Violation};
use tokenring_protocol::{FencingToken, Grant, Notification, RevokeReason};

use super::SimulatedRing;

const EXCLUSION: &str = "Mutual Exclusion";
const ORDER: &str = "Fencing Order";

pub(super) const ALL: &[(&str, &str)] = &[
    (
        EXCLUSION,
        "No client gets the lock until the previous one has unlocked it or its lease has ended. \
         Firing the timer Lock ends that lease.",
    ),
    (ORDER, "Each lock has a greater fencing token than all earlier ones."),
];

/// What the clients know.
#[derive(Default)]
pub(super) struct Clients {
    /// The client of each request for the lock.
    names: BTreeMap<RequestId, String>,
    /// The fencing token of each client's last lock.
    fencing_tokens: BTreeMap<String, FencingToken>,
    last: Option<GrantedLock>,
}

struct GrantedLock {
    client: String,
    node: NodeId,
    fencing_token: FencingToken,
    until: Duration,
    event: usize,
}

impl Clients {
    pub(super) fn on_lock(&mut self, id: RequestId, name: &str) {
        self.names.insert(id, name.to_owned());
    }

    /// The name of the client that has asked for the lock. Those of a fault test have none.
    pub(super) fn name(&self, id: RequestId) -> &str {
        self.names.get(&id).map_or("a client", String::as_str)
    }

    pub(super) fn fencing_token(&self, name: &str) -> Result<FencingToken, String> {
        let fencing_token = self.fencing_tokens.get(name).copied();
        fencing_token.ok_or(format!("{name} has not had the lock; first request lock {name}"))
    }

    pub(super) fn check(&mut self, step: &Observation<'_, SimulatedRing>) -> Result<(), Violation> {
        for notification in step.notifications {
            match *notification {
                Notification::Response(id, Ok(grant)) if self.names.contains_key(&id) => {
                    self.on_grant(id, grant, step)?;
                }
                // The client has renewed the lock, or released it.
                Notification::Response(id, Ok(grant)) if id != super::LEAVE => {
                    self.set_end(grant.fencing_token, step.now + grant.left);
                }
                Notification::Revoked(fencing_token, RevokeReason::Expired) => {
                    self.set_end(fencing_token, step.now);
                }
                Notification::Response(..)
                | Notification::Revoked(..)
                | Notification::Ready(_)
                | Notification::Membership(_)
                | Notification::Event(_) => (),
            }
        }
        Ok(())
    }

    fn set_end(&mut self, fencing_token: FencingToken, until: Duration) {
        if let Some(last) = self.last.as_mut().filter(|it| it.fencing_token == fencing_token) {
            last.until = until;
        }
    }

    fn on_grant(
        &mut self,
        id: RequestId,
        Grant { fencing_token, left, .. }: Grant,
        &Observation { node, now, event, .. }: &Observation<'_, SimulatedRing>,
    ) -> Result<(), Violation> {
        let client = self.name(id).to_owned();
        self.fencing_tokens.insert(client.clone(), fencing_token);
        let lock =
            GrantedLock { client: client.clone(), node, fencing_token, until: now + left, event };
        let Some(last) = self.last.replace(lock) else { return Ok(()) };
        let (invariant, reason) = if now < last.until {
            let other = format!("{} at {}", last.client, last.node);
            (EXCLUSION, format!("{other} and {client} at {node} both hold the lock"))
        } else if fencing_token <= last.fencing_token {
            let other = format!("{} had {:?}", last.client, last.fencing_token);
            (ORDER, format!("{client} gets the fencing token {fencing_token:?} after {other}"))
        } else {
            return Ok(());
        };
        Err(Violation { invariant, reason, related: vec![last.event] })
    }
}
