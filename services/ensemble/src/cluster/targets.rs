//! Resolves the targets `SERVICE`, `SYSTEM`, `SYSTEM:all`, `SYSTEM:leader` and `all` to services.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use chassis::Tls;
use chassis::client::channel::Connector;
use command::{is_of_system, watch};
use serde_json::Value;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::compose::plan::Unit;
use crate::compose::roles::{system_of, systems};
use crate::supervisor::state::{ServiceState, State};
use crate::terminal::suggest::suggestion;

/// The name for all systems at once.
pub(crate) const ALL: &str = "all";
/// How long to wait for the end of an election.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a paused process delays the search for the leader.
const VIEW_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A service that a target can name.
pub(crate) struct Candidate {
    pub(crate) service: String,
    role: String,
    address: Option<String>,
}

impl Candidate {
    /// A service known only by its name, which starts with its system's name as a role name does.
    pub(crate) fn named(service: &str) -> Self {
        Self { service: service.to_owned(), role: service.to_owned(), address: None }
    }

    pub(crate) fn running(ServiceState { service, role, address, .. }: &ServiceState) -> Self {
        Self { service: service.clone(), role: role.clone(), address: Some(address.to_string()) }
    }

    pub(crate) fn planned(Unit { service, role, address, .. }: &Unit) -> Self {
        let address = Some(address.to_string());
        Self { service: service.clone(), role: role.name.to_owned(), address }
    }
}

/// The services among which targets are resolved.
pub(crate) struct Candidates {
    pub(crate) services: Vec<Candidate>,
    pub(crate) connector: Connector,
}

impl Candidates {
    /// The services of a running topology, if there is one.
    pub(crate) fn of(state: Option<&State>) -> Result<Self> {
        let certs = state.and_then(|state| state.client_certs.as_deref());
        let services = state.into_iter().flat_map(|state| &state.services);
        Ok(Self {
            services: services.map(Candidate::running).collect(),
            connector: Connector::new(certs.map(Tls::read).transpose()?),
        })
    }

    /// Returns the services that the targets name, without duplicates. A name that matches both a
    /// service and a system refers to the service.
    pub(crate) async fn resolve(&self, targets: &[String]) -> Result<Vec<String>> {
        let mut names = BTreeSet::new();
        for target in targets {
            match target.split_once(':').unwrap_or((target, "all")) {
                _ if self.names().any(|name| name == target) => _ = names.insert(target.clone()),
                _ if target == ALL => names.extend(self.names().map(str::to_owned)),
                (system, "all") => {
                    names.extend(self.members(system)?.map(|member| member.service.clone()))
                }
                (system, "leader") => _ = names.insert(self.leader(system).await?),
                (system, _) => {
                    bail!("invalid target '{target}': expected {system} or {system}:leader")
                }
            }
        }
        Ok(names.into_iter().collect())
    }

    fn names(&self) -> impl Iterator<Item = &str> {
        self.services.iter().map(|candidate| candidate.service.as_str())
    }

    fn members<'a>(&'a self, system: &'a str) -> Result<impl Iterator<Item = &'a Candidate>> {
        if systems().all(|known| known != system) {
            let mut known: BTreeSet<_> = self.names().collect();
            known.extend(self.services.iter().filter_map(|candidate| system_of(&candidate.role)));
            bail!("unknown service or system '{system}'{}", suggestion(system, known));
        }
        let members = self.services.iter().filter(move |member| is_of_system(&member.role, system));
        ensure!(
            members.clone().next().is_some(),
            "{system} is not running; start it with `ensemble up {system}`"
        );
        Ok(members)
    }

    async fn leader(&self, system: &str) -> Result<String> {
        let members: Vec<_> = self.members(system)?.collect();
        let names =
            members.iter().map(|member| member.service.as_str()).collect::<Vec<_>>().join(", ");
        let leader = catalog::leaders().find(|leader| is_of_system(leader.role, system));
        let leader =
            leader.with_context(|| format!("{system} has no leader; use one of {names}"))?;
        let eligible: Vec<_> =
            members.into_iter().filter(|member| member.role == leader.role).collect();
        match (leader.term, &eligible[..]) {
            (_, []) => bail!("the leader of {system} is not running here; use one of {names}"),
            (None, [only]) => Ok(only.service.clone()),
            (None, _) => bail!("{system} has several leaders; use one of {names}"),
            (Some(term), _) => self.elected(&eligible, term).await.with_context(|| {
                let seconds = ELECTION_TIMEOUT.as_secs();
                format!("{system} has had no leader for {seconds} s; see `ensemble ps {system}`")
            }),
        }
    }

    /// Waits until a process reports that it leads, and returns the one with the highest term.
    async fn elected(
        &self,
        eligible: &[&Candidate],
        term: fn(&Value) -> Option<u64>,
    ) -> Option<String> {
        let started = Instant::now();
        while started.elapsed() < ELECTION_TIMEOUT {
            let mut claims = JoinSet::new();
            for Candidate { service, address, .. } in eligible {
                let view = watch::view(self.connector.clone(), address.clone()?, VIEW_TIMEOUT);
                let service = service.clone();
                claims.spawn(async move { Some((term(&view.await.ok()?)?, service)) });
            }
            if let Some((_, service)) = claims.join_all().await.into_iter().flatten().max() {
                return Some(service);
            }
            sleep(POLL_INTERVAL).await;
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compose::roles;

    #[tokio::test]
    async fn targets_name_services_systems_and_leaders() {
        let services = ["broker", "broker-gcd", "chord-1", "chord-7", "task-master", "task-worker"];
        let services = services.map(Candidate::named).into();
        let candidates = Candidates { services, connector: Connector::new(None) };
        for (targets, expected) in [
            ("chord chord-1", "chord-1 chord-7"),
            ("broker", "broker"),
            ("all", "broker broker-gcd chord-1 chord-7 task-master task-worker"),
            ("broker:all", "broker broker-gcd"),
            ("tasks:leader", "task-master"),
            ("chord:leader", "chord has no leader; use one of chord-1, chord-7"),
            ("raft:leader", "raft is not running; start it with `ensemble up raft`"),
            ("cord", "unknown service or system 'cord': did you mean chord?"),
        ] {
            let targets: Vec<_> = targets.split(' ').map(str::to_owned).collect();
            let resolved = candidates.resolve(&targets).await;
            assert_eq!(
                resolved.map_or_else(|error| error.to_string(), |names| names.join(" ")),
                expected
            );
        }
    }

    #[test]
    fn leaders_have_known_roles() {
        for leader in catalog::leaders() {
            roles::find(leader.role).unwrap();
        }
    }
}
