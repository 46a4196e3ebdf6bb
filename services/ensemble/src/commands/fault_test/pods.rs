//! The cluster under test with `--kubernetes`: the pods of a system that the user has deployed.
//!
//! Pod addresses are often unreachable from outside the cluster, so each node gets a local port
//! that is forwarded to the node's current pod. A kill fault deletes pods and lasts until their
//! replacements are ready.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::io::{self, IsTerminal as _};
use std::path::Path;
use std::process::Command;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use anyhow::{Result, anyhow, bail, ensure};
use chassis::Tls;
use chassis::client::channel::{Connector, describe};
use chassis::client::inject::Injection;
use chassis::platform::Signal;
use command::watch::watch;
use command::{Cache, Frontend, Node, has_role, is_of_system};
use fault_test::{Cluster, Failure, FaultKind, InKubernetes, Work, Workload};
use tokio::sync::mpsc;
use tokio::sync::watch::Sender;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout_at};

use super::Options;
use super::cluster::OPERATION_TIMEOUT;
use super::kubectl::{Kubectl, Pod};
use crate::supervisor::ports::Claims;
use crate::terminal::wrap::print_progress;

/// The faults that delete pods. The processes inject all others into themselves.
pub(super) const DELETIONS: [FaultKind; 2] = [FaultKind::Kill, FaultKind::KillAll];
const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
/// The longest wait until the replacement of a pod is ready.
const REPLACEMENT_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The pods of a system.
pub(super) struct Pods {
    tracker: Arc<Tracker>,
    frontend: Arc<ForwardedPorts>,
}

/// Follows each node from one pod to the next. A node keeps the name of its first pod.
struct Tracker {
    kubectl: Kubectl,
    pods: Mutex<BTreeMap<String, Pod>>,
    /// The pods that were deleted last.
    deleted: Sender<Vec<String>>,
    /// The most recent port forwarding error.
    forwarding_error: Mutex<Option<String>>,
}

/// Gives clients the local address of each node. The ports are forwarded until this is dropped.
struct ForwardedPorts {
    /// Each node with its first pod.
    nodes: Vec<(Node, Pod)>,
    connector: Connector,
    cache: Cache,
    _forwarding: JoinSet<()>,
    _claims: Claims,
}

impl Pods {
    /// Finds the pods, asks the user for consent, and connects to them.
    pub(super) async fn connect(
        workload: &Workload,
        options: &Options,
        kinds: &[FaultKind],
    ) -> Result<Self> {
        let system = workload.system;
        let side_effects = match workload.in_kubernetes {
            InKubernetes::Supported { side_effects } => side_effects,
            InKubernetes::Unsupported { reason } => bail!(
                "{system} cannot be tested in Kubernetes, because {reason}; remove --kubernetes to \
                 test it on this machine"
            ),
        };
        let connector = Connector::new(options.certs.as_deref().map(Tls::read).transpose()?);
        let kubectl = Kubectl::new(system, options.namespace.as_deref()).await?;
        let pods = kubectl.pods().await?;
        check(system, &kubectl, &pods, &connector)?;
        announce(&kubectl, &pods, kinds, side_effects);
        if !options.yes {
            confirm()?;
        }
        let current = Mutex::new(pods.iter().map(|pod| (pod.name.clone(), pod.clone())).collect());
        let tracker = Arc::new(Tracker {
            kubectl,
            pods: current,
            deleted: Sender::default(),
            forwarding_error: None.into(),
        });
        let mut claims = Claims::new(Path::new(workload.system));
        let mut forwarding = JoinSet::new();
        let mut nodes = Vec::new();
        for pod in pods {
            let port = claims.claim_any()?;
            let service = pod.name.clone();
            let address = format!("127.0.0.1:{port}");
            forwarding.spawn(tracker.clone().forward(service.clone(), port));
            let id = node_id(&connector, &address).await.map_err(|reason| {
                let reason =
                    lock(&tracker.forwarding_error).take().unwrap_or_else(|| format!("{reason:#}"));
                anyhow!("cannot reach {service} through `kubectl port-forward`: {reason}")
            })?;
            if kinds.iter().any(|kind| !DELETIONS.contains(kind)) {
                let advice = "set ENSEMBLE_FAULTS=on in the pods, or remove --faults";
                let accepted = Injection::Heal.inject(&connector, &address).await;
                accepted.map_err(|reason| anyhow!("{service}: {reason}; {advice}"))?;
            }
            nodes.push((Node { id, service, address }, pod));
        }
        let frontend = ForwardedPorts {
            nodes,
            connector,
            cache: Cache::default(),
            _forwarding: forwarding,
            _claims: claims,
        };
        Ok(Self { tracker, frontend: Arc::new(frontend) })
    }
}

/// Checks that the system is healthy, and that Kubernetes will replace its pods.
fn check(system: &str, kubectl: &Kubectl, pods: &[Pod], connector: &Connector) -> Result<()> {
    let Kubectl { context, namespace, selector } = kubectl;
    ensure!(
        !pods.is_empty(),
        "namespace {namespace} in context {context} has no pods with the label {selector}; choose \
         another --namespace, or deploy {system} as described in k8s/README.md"
    );
    for Pod { name, owner, role, settings, is_ready, .. } in pods {
        ensure!(
            is_of_system(role, system),
            "pod {name} runs the image {role}, which is not named after a role of {system}; rename \
             the image, or remove the label {selector}"
        );
        ensure!(owner.is_some(), "pod {name} has no controller to replace it; see k8s/README.md");
        ensure!(*is_ready, "{name} is not ready; wait, or see `kubectl logs {name}`");
        ensure!(
            connector.tls().is_some() || !settings.contains_key("ENSEMBLE_TLS_DIR"),
            "{name} uses TLS; pass an administrator's certificate with --certs"
        );
    }
    Ok(())
}

fn announce(kubectl: &Kubectl, pods: &[Pod], kinds: &[FaultKind], side_effects: &str) {
    let names: Vec<_> = pods.iter().map(|pod| pod.name.as_str()).collect();
    let Kubectl { context, namespace, .. } = kubectl;
    let mut lines = vec![format!("Context {context}, namespace {namespace}: {}", names.join(", "))];
    if kinds.iter().any(|kind| DELETIONS.contains(kind)) {
        let how = if kinds.contains(&FaultKind::KillAll) { ", sometimes all at once" } else { "" };
        lines.push(format!(
            "The test deletes these pods and their replacements{how}, but no volumes."
        ));
    }
    if !kinds.is_empty() {
        lines.push("Other clients' requests will fail during the faults.".to_owned());
    }
    print_progress(&format!("{}\n{side_effects}\n", lines.join("\n")));
}

fn confirm() -> Result<()> {
    ensure!(io::stdin().is_terminal(), "nothing was changed; add --yes to run this test");
    eprint!("Continue? [y/N] ");
    let mut answer = String::new();
    io::stdin().read_line(&mut answer)?;
    ensure!(matches!(answer.trim(), "y" | "Y" | "yes"), "nothing was changed");
    Ok(())
}

/// Waits until the process at this address reports its name within its system.
async fn node_id(connector: &Connector, address: &str) -> Result<String> {
    let deadline = Instant::now() + CONNECT_TIMEOUT;
    let mut problem = "no response".to_owned();
    let (sender, mut reports) = mpsc::channel(1);
    while Instant::now() < deadline {
        sleep(POLL_INTERVAL).await;
        tokio::select! {
            result = timeout_at(deadline, watch(connector, "", address, &sender)) => {
                if let Ok(Err(error)) = result {
                    problem = describe(&error);
                }
            }
            Some(report) = reports.recv() => return Ok(report.key.replacen('/', "", 1)),
        }
    }
    bail!(problem)
}

impl Tracker {
    fn pod(&self, service: &str) -> Pod {
        lock(&self.pods)[service].clone()
    }

    /// Looks up the pod of a node or its replacement.
    async fn refresh(&self, service: &str) -> Result<Option<Pod>> {
        let listed = self.kubectl.pods().await?;
        let mut pods = lock(&self.pods);
        let last = &pods[service];
        let is_replacement = |pod: &&Pod| {
            let is_new = pods.values().all(|known| known.name != pod.name);
            is_new && pod.owner == last.owner && !pod.has_stable_name()
        };
        let same = listed.iter().find(|pod| pod.name == last.name);
        let Some(pod) = same.or_else(|| listed.iter().find(is_replacement)) else {
            return Ok(None);
        };
        pods.insert(service.to_owned(), pod.clone());
        Ok(Some(pod.clone()))
    }

    /// Forwards a port to the current pod of a node, until it is cancelled.
    async fn forward(self: Arc<Self>, service: String, port: u16) {
        loop {
            let mut deleted = self.deleted.subscribe();
            if let Ok(Some(Pod { name, is_running: true, .. })) = self.refresh(&service).await {
                // kubectl does not always exit when its pod is gone.
                let deletion = async {
                    while deleted.changed().await.is_ok() {
                        if deleted.borrow().contains(&name) {
                            break;
                        }
                    }
                };
                tokio::select! {
                    result = self.kubectl.forward(&name, port) => {
                        let reason = result.err().map(|error| format!("{error:#}"));
                        *lock(&self.forwarding_error) = reason;
                    }
                    () = deletion => (),
                }
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

impl Cluster for Pods {
    fn frontend(&self) -> Arc<dyn Frontend> {
        self.frontend.clone()
    }

    fn signal(&self, _service: &str, _signal: Signal) -> bool {
        false
    }

    fn can_kill(&self, _service: &str) -> bool {
        true
    }

    fn kill(&self, services: &[String]) -> Work {
        let tracker = self.tracker.clone();
        let pods: Vec<_> = services.iter().map(|service| tracker.pod(service).name).collect();
        Box::pin(async move {
            let result = tracker.kubectl.delete(&pods).await;
            tracker.deleted.send_replace(pods);
            Ok(result?)
        })
    }

    fn start(&self, service: &str) -> Work {
        let tracker = self.tracker.clone();
        let service = service.to_owned();
        Box::pin(async move {
            let deadline = Instant::now() + REPLACEMENT_TIMEOUT;
            loop {
                match tracker.refresh(&service).await {
                    Ok(Some(pod)) if pod.is_ready => return Ok(()),
                    _ if Instant::now() < deadline => sleep(2 * POLL_INTERVAL).await,
                    Ok(_) => {
                        let reason = format!("the replacement for {service} was not ready in time");
                        return Err(Failure::new(reason).remedy("see `kubectl describe pods`"));
                    }
                    Err(error) => return Err(error.into()),
                }
            }
        })
    }
}

impl Frontend for ForwardedPorts {
    fn nodes(&self, role: &str) -> Vec<Node> {
        let nodes = self.nodes.iter().filter(|(_, pod)| has_role(&pod.role, role));
        nodes.map(|(node, _)| node.clone()).collect()
    }

    fn connector(&self) -> &Connector {
        &self.connector
    }

    fn deadline(&self) -> Duration {
        Duration::from_secs_f64(OPERATION_TIMEOUT)
    }

    fn ensemble(&self) -> io::Result<Command> {
        if self.connector.tls().is_some() {
            let reason = "this test runs commands that cannot use --certs; use pods without TLS";
            return Err(io::Error::other(reason));
        }
        std::env::current_exe().map(Command::new)
    }

    fn cache(&self) -> &Cache {
        &self.cache
    }

    fn setting(&self, name: &str) -> Option<String> {
        self.nodes.iter().find_map(|(_, pod)| pod.settings.get(name).cloned())
    }

    fn read(&self, name: &OsStr) -> io::Result<Vec<u8>> {
        std::fs::read(name)
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("the lock is not poisoned")
}
