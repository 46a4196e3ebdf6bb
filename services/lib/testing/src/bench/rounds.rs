//! Several loads take turns in short rounds, so that a slow moment of the machine affects all of
//! them. Each keeps its results and the CPU time that its servers used.

use std::thread;
use std::time::Duration;

use super::figures::Figure;
use super::load::Tally;
use super::process::Process;
use super::spread::Spread;
use super::usage;

/// A core counts as saturated at this utilisation or above, because the kernel uses the rest.
const SATURATED: f64 = 0.9;

/// Repeats a whole measurement, for two sides in turn. Returns the results of each side.
pub async fn alternate<S: Copy, T>(
    sides: [S; 2],
    runs: usize,
    measure: impl AsyncFn(S) -> anyhow::Result<T>,
) -> anyhow::Result<[Vec<T>; 2]> {
    let mut results = [Vec::new(), Vec::new()];
    for _ in 0..runs {
        for (side, results) in sides.into_iter().zip(&mut results) {
            results.push(measure(side).await?);
        }
    }
    Ok(results)
}

/// The rounds of one load.
#[derive(Debug)]
pub struct Rounds {
    servers: Vec<(String, u32)>,
    tallies: Vec<Tally>,
    /// CPU time of each server, then of this program, then of the whole machine.
    used: Vec<Duration>,
    /// The CPU time of all servers per response, in each round.
    server_costs_us: Vec<f64>,
}

impl Rounds {
    /// Creates an empty series of rounds for a load on these servers.
    pub fn new(servers: &[Process]) -> Self {
        let servers: Vec<_> = servers.iter().map(|it| (it.name().to_owned(), it.pid())).collect();
        let used = vec![Duration::ZERO; servers.len() + 2];
        Self { servers, tallies: Vec::new(), used, server_costs_us: Vec::new() }
    }

    /// Runs one more round.
    pub async fn run(
        &mut self,
        round: impl Future<Output = anyhow::Result<Tally>>,
    ) -> anyhow::Result<()> {
        let before = self.cpu_times()?;
        let tally = round.await?;
        let times = self.cpu_times()?.into_iter().zip(before);
        let used: Vec<_> = times.map(|(after, before)| after.saturating_sub(before)).collect();
        self.server_costs_us.push(self.per_response_us(&used, &tally));
        self.used.iter_mut().zip(used).for_each(|(total, used)| *total += used);
        self.tallies.push(tally);
        Ok(())
    }

    fn cpu_times(&self) -> anyhow::Result<Vec<Duration>> {
        let pids = self.servers.iter().map(|(_, pid)| *pid).chain([std::process::id()]);
        pids.map(usage::cpu_time_in_ticks).chain([usage::machine_time()]).collect()
    }

    /// The number of rounds.
    pub fn count(&self) -> usize {
        self.tallies.len()
    }

    /// The last round.
    pub fn last(&self) -> Option<&Tally> {
        self.tallies.last()
    }

    /// Responses per second of each round.
    pub fn rates(&self) -> Vec<f64> {
        self.tallies.iter().map(Tally::rate).collect()
    }

    /// Responses per second of the median round.
    pub fn rate(&self) -> f64 {
        Spread::of(self.rates()).median
    }

    /// Responses per second, beside those of a peer whose rounds took turns with these.
    pub fn compare_with(&self, peer: &Self, what: &str) -> Figure {
        Figure::of_rounds(what, "per second", &self.rates(), &peer.rates())
    }

    /// A quantile of the latency, such as 0.99, beside that of the peer.
    pub fn compare_latency(&self, peer: &Self, what: &str, share: f64) -> Figure {
        let latency = |round: &Tally| round.latency_ms([share])[0];
        Figure::of_results(what, "ms", [&self.tallies, &peer.tallies], latency)
    }

    /// The CPU time of all servers per response, beside that of the peer.
    pub fn compare_cost(&self, peer: &Self, what: &str) -> Figure {
        Figure::of_rounds(what, "µs", &self.server_costs_us, &peer.server_costs_us)
    }

    /// All rounds together.
    pub fn sum(&self) -> Tally {
        let mut sum = Tally::default();
        self.tallies.iter().for_each(|tally| sum.merge(tally));
        sum
    }

    /// Microseconds of CPU time of all servers per response.
    pub fn cost_us(&self) -> f64 {
        self.per_response_us(&self.used, &self.sum())
    }

    fn per_response_us(&self, used: &[Duration], tally: &Tally) -> f64 {
        let used: Duration = used[..self.servers.len()].iter().sum();
        used.as_secs_f64() * 1e6 / tally.completed as f64
    }

    /// A sentence about the cores that were used, what limits the rate, and what went wrong.
    /// `otherwise` is the limit when no core is saturated.
    pub fn note(&self, otherwise: &str) -> String {
        let sum = self.sum();
        let used: Vec<_> = self.used.iter().map(|it| it.as_secs_f64() / sum.seconds).collect();
        let (servers, others) = used.split_at(self.servers.len());
        let client = others[0];
        let machine = others[1];
        let busiest = servers.iter().zip(&self.servers).max_by(|(a, _), (b, _)| a.total_cmp(b));
        let busiest = busiest.map_or_else(String::new, |(used, (name, _))| {
            format!(" (at most {used:.2} by {name})")
        });
        let servers: f64 = servers.iter().sum();
        let others = (machine - servers - client).max(0.0);
        let cores = thread::available_parallelism().map_or(1.0, |cores| cores.get() as f64);
        let limit = if client >= SATURATED {
            "the client saturates its one core"
        } else if machine >= SATURATED * cores {
            "the cores are saturated"
        } else {
            otherwise
        };
        let problems = sum.problems().map(|it| format!("; {it}")).unwrap_or_default();
        format!(
            "servers {servers:.2}{busiest}, client {client:.2}, others {others:.2} of {cores} \
             cores: {limit}{problems}"
        )
    }
}
