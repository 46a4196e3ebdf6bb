//! `ensemble SYSTEM check`: observes the nodes for a while and checks the guarantees.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::time::Duration;

use chassis::client::channel::describe;
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::checks::{Checker, Guarantee, Observation};
use crate::watch::{Report, Update, now, watch};
use crate::{Cell, Colour, Failure, Panel, Session, Table, paint};

/// The exit code when a guarantee is violated.
pub const VIOLATED: u8 = 3;
/// The exit code when a fault test has neither passed nor failed.
pub const INCONCLUSIVE: u8 = 4;
/// The maximum number of observations that wait to be checked.
const QUEUE_LIMIT: usize = 256;

/// Observe the nodes for a while and check the guarantees; exit with 3 if a check fails
#[derive(Debug, clap::Args)]
pub struct Check {
    /// How many seconds to observe
    #[arg(long, value_name = "SECONDS", default_value_t = 2.0)]
    during: f64,
}

impl Check {
    /// Observes the nodes of a system and responds with one row for each guarantee.
    ///
    /// # Errors
    ///
    /// No node responds, or a guarantee is violated.
    pub fn run<'a>(
        &'a self,
        session: &'a Session,
        panel: &'static Panel,
    ) -> Pin<Box<dyn Future<Output = Result<(), Failure>> + Send + 'a>> {
        // Boxed, because an `async fn` would be compiled again in each system's crate.
        Box::pin(self.observe(session, panel))
    }

    async fn observe(&self, session: &Session, panel: &'static Panel) -> Result<(), Failure> {
        if !(0.1..=86_400.0).contains(&self.during) {
            return Err(
                Failure::new(format!("--during {}: use 0.1 to 86,400", self.during)).code(2)
            );
        }
        let during = Duration::from_secs_f64(self.during);
        // The observation period starts at the first report, which may be late on a busy machine.
        let mut end = Instant::now() + during.max(session.deadline());
        let mut checker = Checker::new((panel.checks)());
        let (sender, mut reports) = mpsc::channel(QUEUE_LIMIT);
        let mut watching = tokio::task::JoinSet::new();
        // Why each address has reported nothing so far.
        let mut unobserved = BTreeMap::new();
        for node in session.nodes(panel.system) {
            unobserved.insert(node.address.clone(), "no report in time".to_owned());
            let (connector, sender) = (session.connector().clone(), sender.clone());
            watching.spawn(async move {
                let result = watch(&connector, panel.system, &node.address, &sender).await;
                (node.address, result)
            });
        }
        drop(sender);
        let mut view_count = 0;
        while let Ok(Some(report)) = tokio::time::timeout_at(end, reports.recv()).await {
            let Report { key, address, started, is_faulty, update: Update::View(view) } = &report
            else {
                continue;
            };
            unobserved.remove(address);
            if view_count == 0 {
                end = Instant::now() + during;
            }
            view_count += 1;
            let name = key.split_once('/').map_or("", |(_, name)| name);
            let (view, started) = (Some(view), Some(*started));
            let (reachable, faulty) = (true, *is_faulty);
            let node = Observation { key, name, view, reachable, started, faulty };
            checker.observe(now(), &node);
            checker.tick(now());
        }
        while let Some(Ok((address, result))) = watching.try_join_next() {
            if let (Some(problem), Err(error)) = (unobserved.get_mut(&address), result) {
                *problem = describe(&error).replace(&format!("{address}: "), "");
            }
        }
        let mut problems = unobserved.iter().map(|(address, why)| format!("{address}: {why}"));
        if view_count == 0 {
            let problem = problems.next().unwrap_or_else(|| "none is known".to_owned());
            let remedy = "`check` observes Ensemble's own processes at the address that `ensemble \
                          ps` shows, which is the side port if the clients do not use gRPC";
            let failure = Failure::new(format!("no node reports its state: {problem}"));
            return Err(failure.remedy(remedy).unreachable());
        }
        for problem in problems {
            session.progress(format!("not checked: {problem}")).await;
        }
        report(session, &checker.all()).await
    }
}

/// Responds with one row for each guarantee.
///
/// # Errors
///
/// A guarantee is violated, so the command exits with code 3.
pub async fn report(session: &Session, guarantees: &[Guarantee]) -> Result<(), Failure> {
    session.respond(table(guarantees), guarantees).await;
    match guarantees.iter().any(|guarantee| guarantee.passed == Some(false)) {
        true => Err(Failure::silent(VIOLATED)),
        false => Ok(()),
    }
}

fn table(guarantees: &[Guarantee]) -> String {
    let mut table = Table::new(["RESULT", "CHECKED", "GUARANTEE"]);
    for guarantee in guarantees {
        let verdict = match guarantee.passed {
            Some(true) => Cell::painted("passed", Colour::Green),
            Some(false) => Cell::painted("failed", Colour::Red),
            None => Cell::painted("inconclusive", Colour::BrightBlack),
        };
        table.row([verdict, guarantee.checked.into(), (&guarantee.title).into()]);
    }
    let evidence = guarantees.iter().flat_map(|guarantee| &guarantee.evidence);
    let evidence = evidence.map(|line| format!("\n{}", paint(Colour::Red, line)));
    format!("{table}{}", evidence.collect::<String>())
}
