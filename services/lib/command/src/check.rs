//! `ensemble SYSTEM check`: observes the nodes for a while and checks the guarantees.
//!
//! Like `ensemble test`, it has three possible results. The check *fails* if a guarantee is
//! violated. It is *inconclusive* if a node doesn't report its state, a node is waiting for
//! something, or a harmless test request fails. In those cases a pass would mean little, because a
//! system that does nothing can't violate anything. Otherwise the check *passes*. The command
//! injects no faults, so a guarantee about elections, for example, may have no events to check.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::Pin;
use std::time::Duration;

use chassis::advice;
use chassis::client::channel::describe;
use chassis::client::health::{self, READINESS, Status};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::bytes::escape;
use crate::checks::{Checker, Guarantee, Observation, Verdict};
use crate::watch::{Report, Update, identify, now, watch};
use crate::{Cell, Color, Failure, Node, Panel, Session, Table, paint};

/// The exit code when a guarantee is violated.
pub const VIOLATED: u8 = 3;
/// The exit code when a check or a fault test has neither passed nor failed.
pub const INCONCLUSIVE: u8 = 4;
/// The maximum number of observations that wait to be checked.
const QUEUE_LIMIT: usize = 256;
const HEALTH_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// A request that changes none of the user's data, and that only a working system can serve.
type Probe<'a> = Pin<Box<dyn Future<Output = Result<(), Failure>> + Send + 'a>>;

/// Check the guarantees and send a harmless request; exit with 3 on a violation, 4 if inconclusive
#[derive(Debug, clap::Args)]
pub struct Check {
    /// How long to observe the nodes
    #[arg(long, value_name = "SECONDS", default_value_t = 2.0)]
    during: f64,
}

impl Check {
    /// Observes the nodes of a system, sends `request` as a [`probe`], and responds with one row
    /// for each guarantee.
    ///
    /// # Errors
    ///
    /// No node responds, a guarantee is violated, or the result is inconclusive.
    pub fn run<'a>(
        &'a self,
        session: &'a Session,
        panel: &'static Panel,
        request: impl Future<Output = Result<(), Failure>> + Send + 'a,
    ) -> Pin<Box<dyn Future<Output = Result<(), Failure>> + Send + 'a>> {
        // Boxed, because an `async fn` would be compiled again in each system's crate.
        Box::pin(self.observe(session, panel, Box::pin(request)))
    }

    async fn observe(
        &self,
        session: &Session,
        panel: &'static Panel,
        request: Probe<'_>,
    ) -> Result<(), Failure> {
        if !(0.1..=86_400.0).contains(&self.during) {
            let reason = format!("--during must be between 0.1 and 86400, but is {}", self.during);
            return Err(Failure::new(reason).code(2));
        }
        let nodes = session.required_nodes(panel.system)?;
        let (mut guarantees, mut unobserved) = self.watch_nodes(session, panel, &nodes).await;
        let addresses = nodes.iter().map(|node| node.address.clone()).collect();
        guarantees.extend(twins(session, addresses).await);
        let mut doubts = Vec::new();
        let mut is_silent = unobserved.len() == nodes.len();
        for (Node { service, address, .. }, waiting) in waits(session, &nodes).await {
            is_silent &= waiting.is_none();
            let unchecked = |why| format!("was not checked: {why}; see {}", advice::status());
            let doubt = waiting.or_else(|| unobserved.get(address).map(unchecked));
            doubts.extend(doubt.map(|doubt| format!("{service} {doubt}")));
        }
        if is_silent {
            let problem = unobserved.pop_first().map(|(address, why)| format!("{address}: {why}"));
            let problem = problem.unwrap_or_else(|| "no nodes were found".to_owned());
            let remedy = "`check` only works with Ensemble's own processes; use the gRPC address \
                          in a node's log, which is the side port if clients don't use gRPC";
            let failure = Failure::new(format!("no node reported its state: {problem}"));
            return Err(failure.remedy(remedy).unreachable());
        }
        probe(session, request, &mut guarantees, &mut doubts).await;
        report(session, &guarantees, &doubts).await
    }

    /// Returns the guarantees, and the reason for each address that sent no report.
    async fn watch_nodes(
        &self,
        session: &Session,
        panel: &'static Panel,
        nodes: &[Node],
    ) -> (Vec<Guarantee>, BTreeMap<String, String>) {
        let during = Duration::from_secs_f64(self.during);
        let (sender, mut reports) = mpsc::channel(QUEUE_LIMIT);
        let mut watching = JoinSet::new();
        let mut unobserved = BTreeMap::new();
        let start_watching = |watching: &mut JoinSet<_>, address: String, delay| {
            let connector = session.connector().clone();
            let sender = sender.clone();
            watching.spawn(async move {
                sleep(delay).await;
                let result = watch(&connector, panel.system, &address, &sender).await;
                (address, result)
            });
        };
        for node in nodes {
            unobserved.insert(node.address.clone(), "it did not report in time".to_owned());
            start_watching(&mut watching, node.address.clone(), Duration::ZERO);
        }
        // The period restarts at each node's first report, which can be late on a busy machine.
        let mut end = Instant::now() + during.max(session.deadline());
        let mut checker = Checker::new((panel.checks)());
        let mut failed = BTreeSet::new();
        while unobserved.len() < nodes.len() || failed.len() < nodes.len() {
            tokio::select! {
                () = sleep_until(end) => break,
                Some(report) = reports.recv() => {
                    let has_view = check(&mut checker, &report);
                    if has_view && unobserved.remove(&report.address).is_some() {
                        end = Instant::now() + during;
                    }
                }
                Some(Ok((address, result))) = watching.join_next() => {
                    if let (Some(why), Err(error)) = (unobserved.get_mut(&address), result) {
                        *why = describe(&error).replace(&format!("{address}: "), "");
                    }
                    failed.insert(address.clone());
                    // The node may be restarting.
                    start_watching(&mut watching, address, RETRY_INTERVAL);
                }
            }
        }
        (checker.all(), unobserved)
    }
}

/// Sends a request that changes none of the user's data. The nodes' views alone cannot show an
/// outage, because nodes that are cut off from each other may all be in a valid state.
///
/// A success is added to `guarantees`. A failure is added to `doubts`, because a fault that the
/// system does not promise to survive may have caused it.
pub async fn probe(
    session: &Session,
    request: Probe<'_>,
    guarantees: &mut Vec<Guarantee>,
    doubts: &mut Vec<String>,
) {
    // The client's own deadline should expire first, because its error says more.
    let result = timeout(2 * session.deadline(), request).await;
    match result.unwrap_or_else(|_| Err(Failure::new("the request timed out"))) {
        Ok(()) => {
            let mut verdict = Verdict::new("check/request", "The system serves a test request");
            verdict.check(now(), None);
            guarantees.push(verdict.guarantee());
        }
        Err(failure) => doubts.push(format!("a test request failed: {failure}")),
    }
}

/// Returns a violated guarantee if a running process has stopped because of its twin. It asks the
/// nodes at these addresses, and then the twins that they have seen, which no setting may name.
pub async fn twins(session: &Session, mut addresses: BTreeSet<String>) -> Option<Guarantee> {
    let mut evidence = BTreeSet::new();
    for _ in 0..2 {
        let mut requests = JoinSet::new();
        for address in std::mem::take(&mut addresses) {
            let connector = session.connector().clone();
            requests.spawn(async move { (identify(&connector, &address).await, address) });
        }
        for (response, address) in requests.join_all().await {
            let Some(twins) = response.and_then(|response| response.twins) else { continue };
            addresses.extend(twins.addresses);
            let line = |verdict: String| format!("{address} {}", escape(verdict.as_bytes()));
            evidence.extend(twins.verdict.map(line));
        }
    }
    let mut verdict = Verdict::new("check/twins", "No two running nodes have the same identity");
    verdict.check(now(), evidence);
    Some(verdict.guarantee()).filter(|guarantee| guarantee.passed == Some(false))
}

/// Checks a report. Returns false if it has no view.
fn check(checker: &mut Checker, report: &Report) -> bool {
    let Report { key, started, is_faulty, update: Update::View(view), .. } = report else {
        return false;
    };
    let node = Observation {
        key,
        name: key.split_once('/').map_or("", |(_, name)| name),
        view: Some(view),
        reachable: true,
        started: Some(*started),
        faulty: *is_faulty,
    };
    checker.observe(now(), &node);
    checker.tick(now());
    true
}

/// What the process at this address waits for, or that it is not ready.
pub fn waiting(session: &Session, address: &str) -> impl Future<Output = Option<String>> + use<> {
    let connector = session.connector().clone();
    let address = address.to_owned();
    let deadline = session.deadline().min(HEALTH_TIMEOUT);
    async move {
        let report = health::report_through(&connector, &address, READINESS, deadline);
        let health::Report { status, waiting } = report.await.ok()?;
        waiting.or_else(|| (status == Status::NotServing).then(|| "is not ready".to_owned()))
    }
}

/// What each of these nodes waits for. They are asked at once, because some may be silent.
pub async fn waits<'a>(session: &Session, nodes: &'a [Node]) -> Vec<(&'a Node, Option<String>)> {
    let ask = |node: &'a Node| (node, tokio::spawn(waiting(session, &node.address)));
    let mut waits = Vec::new();
    for (node, asking) in nodes.iter().map(ask).collect::<Vec<_>>() {
        waits.push((node, asking.await.ok().flatten()));
    }
    waits
}

/// Responds with one row for each guarantee. `doubts` are the reasons why the result is
/// inconclusive even if no guarantee is violated.
///
/// # Errors
///
/// A guarantee is violated (exit code 3), or the result is inconclusive (exit code 4).
pub async fn report(
    session: &Session,
    guarantees: &[Guarantee],
    doubts: &[String],
) -> Result<(), Failure> {
    session.respond(table(guarantees), guarantees).await;
    if guarantees.iter().any(|guarantee| guarantee.passed == Some(false)) {
        for doubt in doubts {
            session.progress(doubt.clone()).await;
        }
        return Err(Failure::silent(VIOLATED));
    }
    let incomplete = guarantees
        .iter()
        .filter_map(|guarantee| Some(format!("{}: {}", guarantee.title, guarantee.doubt()?)));
    let doubts: Vec<_> = doubts.iter().cloned().chain(incomplete).collect();
    if doubts.is_empty() {
        return Ok(());
    }
    let reason = doubts.join("\n");
    Err(Failure::new(format!("inconclusive:\n{reason}")).code(INCONCLUSIVE))
}

fn table(guarantees: &[Guarantee]) -> String {
    let mut table = Table::new(["RESULT", "CHECKED", "GUARANTEE"]);
    for guarantee in guarantees {
        let verdict = match guarantee.passed {
            Some(true) => Cell::painted("passed", Color::Green),
            Some(false) => Cell::painted("failed", Color::Red),
            None if guarantee.is_incomplete => Cell::painted("inconclusive", Color::Yellow),
            None => Cell::painted("no events", Color::BrightBlack),
        };
        table.row([verdict, guarantee.checked.into(), (&guarantee.title).into()]);
    }
    let evidence = guarantees.iter().flat_map(|guarantee| &guarantee.evidence);
    let evidence = evidence.map(|line| format!("\n{}", paint(Color::Red, line)));
    format!("{table}{}", evidence.collect::<String>())
}
