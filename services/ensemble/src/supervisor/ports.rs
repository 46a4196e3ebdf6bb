//! Chooses a cluster's ports and keeps other clusters from taking them.
//!
//! Checking that a port is free is not enough. Two users who start at the same moment would both
//! find it free, and a stopped service would lose its port to the next cluster. One user's commands
//! would then reach another user's nodes. So a cluster *claims* each TCP port by binding the UDP
//! port with the same number, and vice versa. The operating system lets only one process on the
//! machine bind that port, and releases the claim when the process exits.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::ops::Range;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use chassis::platform::has_listener;
use serde::{Deserialize, Serialize};

use crate::compose::plan::{Port, PortChoice, Ports};

/// The ports to which a system moves. They are below those that outgoing connections use.
const OTHER_PORTS: Range<u16> = 22_000..32_000;

/// The ports that a cluster has claimed.
pub(crate) struct Claims {
    sockets: BTreeMap<u16, Claim>,
    /// The directory of the cluster. It decides where the search for other ports begins.
    cluster: PathBuf,
}

#[expect(dead_code, reason = "a socket only has to stay open")]
enum Claim {
    OfTcpPort(UdpSocket),
    OfUdpPort(TcpListener),
}

/// The ports that some services get.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Assignment {
    pub(crate) ports: Ports,
    /// The variables whose documented ports were in use, with these ports. One for each group.
    pub(crate) moved: BTreeMap<String, u16>,
}

impl Claims {
    pub(crate) fn new(cluster: &Path) -> Self {
        Self { sockets: BTreeMap::new(), cluster: cluster.to_owned() }
    }

    /// Chooses and claims a number for each port. `present` has the ports of the services that the
    /// cluster has already, which keep their numbers unless the user sets others.
    ///
    /// # Errors
    ///
    /// Another cluster has a port that the user has set.
    pub(crate) fn assign(&mut self, wanted: Ports, present: &Ports) -> Result<Assignment> {
        let mut assignment = Assignment::default();
        let mut groups = BTreeMap::<String, Ports>::new();
        for (variable, port) in wanted {
            let port = match (port.choice, present.get(&variable)) {
                (PortChoice::Set, _) => port,
                (_, Some(present)) => present.clone(),
                (_, None) => {
                    groups.entry(port.group.clone()).or_default().insert(variable, port);
                    continue;
                }
            };
            self.claim_all([(&variable, &port)])?;
            assignment.ports.insert(variable, port);
        }
        for (group, mut ports) in groups {
            let mut taken: BTreeSet<_> =
                present.values().chain(assignment.ports.values()).map(|port| port.number).collect();
            // Two hosts may use the same port, but not while both are on loopback.
            let mut seen = BTreeSet::new();
            let is_unavailable = |(_, port): &(&String, &Port)| {
                port.choice == PortChoice::Other
                    || !seen.insert(port.number)
                    || taken.contains(&port.number)
                    || !self.claim_if_free(port.number, port.is_udp)
            };
            if let Some((variable, port)) = ports.iter().find(is_unavailable) {
                assignment.moved.insert(variable.clone(), port.number);
                let mut numbers = self.other_numbers(&group);
                for port in ports.values_mut() {
                    // Release the documented ports we won't use, in case another cluster wants
                    // them.
                    if !taken.contains(&port.number) {
                        self.sockets.remove(&port.number);
                    }
                    let free = numbers.find(|number| {
                        taken.insert(*number) && self.claim_if_free(*number, port.is_udp)
                    });
                    port.number = free.with_context(all_in_use)?;
                }
            }
            assignment.ports.extend(ports);
        }
        Ok(assignment)
    }

    /// Claims any free TCP port, and returns it.
    pub(crate) fn claim_any(&mut self) -> Result<u16> {
        let mut numbers = self.other_numbers("");
        let free = numbers.find(|number| {
            !self.sockets.contains_key(number) && self.claim_if_free(*number, false)
        });
        free.with_context(all_in_use)
    }

    /// Claims these ports, whether or not a program listens there.
    ///
    /// # Errors
    ///
    /// Another cluster has one of them.
    pub(crate) fn claim_all<'a>(
        &mut self,
        ports: impl IntoIterator<Item = (&'a String, &'a Port)>,
    ) -> Result<()> {
        for (variable, Port { number, is_udp, .. }) in ports {
            // The checks before the start explain other errors, such as a privileged port.
            let is_taken = self
                .claim(*number, *is_udp)
                .is_err_and(|error| error.kind() == ErrorKind::AddrInUse);
            ensure!(
                !is_taken,
                "port {number} is in use by another cluster; set {variable} to another port"
            );
        }
        Ok(())
    }

    /// Releases all ports but these.
    pub(crate) fn retain(&mut self, ports: &Ports) {
        let numbers: BTreeSet<_> = ports.values().map(|port| port.number).collect();
        self.sockets.retain(|number, _| numbers.contains(number));
    }

    fn claim(&mut self, number: u16, is_udp: bool) -> io::Result<()> {
        if let Entry::Vacant(entry) = self.sockets.entry(number) {
            let claim = if is_udp {
                if has_listener(loopback(number)) {
                    return Err(ErrorKind::AddrInUse.into());
                }
                Claim::OfUdpPort(TcpListener::bind(loopback(number))?)
            } else {
                Claim::OfTcpPort(UdpSocket::bind(loopback(number))?)
            };
            entry.insert(claim);
        }
        Ok(())
    }

    /// Claims a port unless another cluster or another program has it.
    fn claim_if_free(&mut self, number: u16, is_udp: bool) -> bool {
        // The claim comes first, because the check would disturb a service of another cluster that
        // starts at this moment.
        let is_free = self.claim(number, is_udp).is_ok()
            && if is_udp {
                UdpSocket::bind(loopback(number)).is_ok()
            } else {
                !has_listener(loopback(number)) && TcpListener::bind(loopback(number)).is_ok()
            };
        if !is_free {
            self.sockets.remove(&number);
        }
        is_free
    }

    /// Returns all other ports. The order is the same in each run, so that a system that has moved
    /// usually gets the same ports again.
    fn other_numbers(&self, group: &str) -> impl Iterator<Item = u16> + use<> {
        let mut hasher = DefaultHasher::new();
        (&self.cluster, group).hash(&mut hasher);
        let start = hasher.finish() as usize % OTHER_PORTS.len();
        OTHER_PORTS.cycle().skip(start).take(OTHER_PORTS.len())
    }
}

fn loopback(port: u16) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, port).into()
}

fn all_in_use() -> String {
    format!("all ports in {OTHER_PORTS:?} are in use; stop other clusters")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The ports A and B of one system, which no other test uses.
    fn system(choice: PortChoice) -> Ports {
        let port = |variable: &str| {
            let number = testing::process::free_port();
            let group = "system".to_owned();
            (variable.to_owned(), Port { number, is_udp: false, group, choice })
        };
        [port("A"), port("B")].into()
    }

    fn numbers(ports: &Ports) -> Vec<u16> {
        ports.values().map(|port| port.number).collect()
    }

    #[test]
    fn second_cluster_moves_although_nothing_listens_yet() {
        let wanted = system(PortChoice::Documented);
        let [mut first, mut second] = [Path::new("same"); 2].map(Claims::new);
        let documented = first.assign(wanted.clone(), &Ports::new()).unwrap();
        assert_eq!(numbers(&documented.ports), numbers(&wanted));
        assert!(documented.moved.is_empty());
        let moved = second.assign(wanted.clone(), &Ports::new()).unwrap();
        assert!(numbers(&moved.ports).iter().all(|number| OTHER_PORTS.contains(number)));
        assert_eq!(Vec::from_iter(moved.moved), [("A".to_owned(), wanted["A"].number)]);
        drop(first);
        let again = second.assign(wanted, &moved.ports).unwrap();
        assert_eq!(numbers(&again.ports), numbers(&moved.ports), "running services keep theirs");
    }

    #[test]
    fn port_that_the_user_has_set_never_moves() {
        let mut wanted = system(PortChoice::Set);
        wanted.get_mut("B").unwrap().choice = PortChoice::Documented;
        let _program = TcpListener::bind(loopback(wanted["B"].number)).unwrap();
        let [mut first, mut second] = [Path::new("same"); 2].map(Claims::new);
        let ports = first.assign(wanted.clone(), &Ports::new()).unwrap().ports;
        assert_eq!(ports["A"].number, wanted["A"].number);
        assert_ne!(ports["B"].number, wanted["B"].number);
        let error = second.assign(wanted, &Ports::new()).err().unwrap().to_string();
        assert!(error.ends_with("by another cluster; set A to another port"), "{error}");
    }
}
