//! Resolves the targets `SERVICE`, `ID`, `SYSTEM`, `SYSTEM:all`, `SYSTEM:leader` and `all` to
//! services.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context as _, Error, Result, anyhow, bail, ensure};
use chassis::Tls;
use chassis::client::channel::Connector;
use command::{is_of_system, watch};
use serde_json::Value;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::compose::plan::{RemoteService, Unit};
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
    /// The name within its system, such as `A`.
    id: Option<String>,
    address: Option<String>,
}

impl Candidate {
    /// A service known only by its name, which starts with its system's name as a role name does.
    pub(crate) fn named(service: &str) -> Self {
        Self { service: service.to_owned(), role: service.to_owned(), id: None, address: None }
    }

    pub(crate) fn running(ServiceState { service, role, id, address, .. }: &ServiceState) -> Self {
        let address = Some(address.to_string());
        Self { service: service.clone(), role: role.clone(), id: id.clone(), address }
    }

    pub(crate) fn planned(unit: &Unit) -> Self {
        Self {
            service: unit.service.clone(),
            role: unit.role.name.to_owned(),
            id: unit.id().map(str::to_owned),
            address: Some(unit.address.to_string()),
        }
    }
}

/// The services among which targets are resolved.
pub(crate) struct Candidates {
    pub(crate) services: Vec<Candidate>,
    /// The services of the other hosts, which cannot be targets here.
    pub(crate) remote: Vec<RemoteService>,
    pub(crate) connector: Connector,
}

impl Candidates {
    /// The services of a running topology, if there is one.
    pub(crate) fn of(state: Option<&State>) -> Result<Self> {
        let certs = state.and_then(|state| state.client_certs.as_deref());
        let services = state.into_iter().flat_map(|state| &state.services);
        Ok(Self {
            services: services.map(Candidate::running).collect(),
            remote: state.map(|state| state.remote.clone()).unwrap_or_default(),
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
                (name, _) if name == target && systems().all(|system| system != name) => {
                    names.insert(self.with_id(name)?.to_owned());
                }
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

    /// Returns the service of the process with this id. A number is not accepted, because it is
    /// more likely the value of a forgotten option, as in `ensemble kill raft-1 3`.
    fn with_id(&self, id: &str) -> Result<&str> {
        if id.parse::<u64>().is_ok() {
            return Err(self.unknown(id));
        }
        let found = self.services.iter().filter(|candidate| candidate.id.as_deref() == Some(id));
        let found: Vec<_> = found.map(|candidate| candidate.service.as_str()).collect();
        match found[..] {
            [] => Err(self.unknown(id)),
            [only] => Ok(only),
            _ => bail!("several services have the id {id}; use one of {}", found.join(", ")),
        }
    }

    /// Returns the error for a name that matches nothing on this machine.
    fn unknown(&self, name: &str) -> Error {
        if let Some(remote) = self.remote.iter().find(|it| it.service == name || it.id == name) {
            let host = remote.address.ip();
            return anyhow!("{name} runs on another machine; run this command on {host}");
        }
        let mut known: BTreeSet<_> = self.names().collect();
        known.extend(self.services.iter().filter_map(|candidate| system_of(&candidate.role)));
        anyhow!("unknown service or system '{name}'{}", suggestion(name, known))
    }

    fn members<'a>(&'a self, system: &'a str) -> Result<impl Iterator<Item = &'a Candidate>> {
        if systems().all(|known| known != system) {
            return Err(self.unknown(system));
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
        let ids = ["twin", "twin", "1", "7", "M", "W"];
        let candidate = |(service, id): (_, &str)| Candidate {
            id: Some(id.into()),
            ..Candidate::named(service)
        };
        let services = services.into_iter().zip(ids).map(candidate).collect();
        let candidates = Candidates { services, remote: vec![], connector: Connector::new(None) };
        for (targets, expected) in [
            ("chord chord-1", "chord-1 chord-7"),
            ("broker", "broker"),
            ("W M", "task-master task-worker"),
            ("twin", "several services have the id twin; use one of broker, broker-gcd"),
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
        candidates.resolve(&["7".to_owned()]).await.expect_err("a number is not a target");
    }

    #[test]
    fn leaders_have_known_roles() {
        for leader in catalog::leaders() {
            roles::find(leader.role).unwrap();
        }
    }
}
