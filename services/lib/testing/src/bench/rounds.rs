//! Runs several loads in short alternating rounds, so that a slow moment on the machine affects
//! them all equally. Each load records its results and the CPU time that its servers used.

use std::thread;
use std::time::Duration;

use super::figures::Figure;
use super::load::Tally;
use super::usage;
use crate::process::Process;

/// A core counts as saturated at this utilization or above, because the kernel uses the rest.
const SATURATED: f64 = 0.9;
const PERCENTILES: [(&str, f64); 3] = [("p50", 0.5), ("p99", 0.99), ("p99.9", 0.999)];

/// Repeats a whole measurement, alternating between two sides, and returns each side's results.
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
    pub fn new<'a>(servers: impl IntoIterator<Item = &'a Process>) -> Self {
        let name_and_pid = |server: &Process| (server.name.clone(), server.pid());
        let servers: Vec<_> = servers.into_iter().map(name_and_pid).collect();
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
        pids.map(usage::cpu_time).chain([usage::machine_time()]).collect()
    }

    /// The number of rounds.
    pub fn count(&self) -> usize {
        self.tallies.len()
    }

    /// The last round.
    pub fn last(&self) -> Option<&Tally> {
        self.tallies.last()
    }

    /// Compares the rate, the latencies and the CPU time with a baseline whose rounds alternated
    /// with these. The figures' names begin with `what`, as in "finds: p99".
    pub fn compare(&self, baseline: &Self, what: &str) -> Vec<Figure> {
        let mut figures = vec![self.compare_rate(baseline, &format!("{what}: rate"))];
        for (name, share) in PERCENTILES {
            figures.push(self.compare_latency(baseline, &format!("{what}: {name}"), share));
        }
        figures.push(self.compare_cost(baseline, &format!("{what}: CPU time per request")));
        figures
    }

    /// Compares the response rate with the baseline's.
    pub fn compare_rate(&self, baseline: &Self, what: &str) -> Figure {
        Figure::of_results(what, "per second", [&self.tallies, &baseline.tallies], Tally::rate)
    }

    /// Compares a latency quantile, such as 0.99, with the baseline's.
    pub fn compare_latency(&self, baseline: &Self, what: &str, share: f64) -> Figure {
        let latency = |round: &Tally| round.latency_ms([share])[0];
        Figure::of_results(what, "ms", [&self.tallies, &baseline.tallies], latency)
    }

    /// Compares the servers' total CPU time per response with the baseline's.
    pub fn compare_cost(&self, baseline: &Self, what: &str) -> Figure {
        Figure::of_rounds(what, "µs", &self.server_costs_us, &baseline.server_costs_us)
    }

    /// Returns the sum of all rounds.
    pub fn sum(&self) -> Tally {
        let mut sum = Tally::default();
        self.tallies.iter().for_each(|tally| sum.merge(tally));
        sum
    }

    /// Returns the servers' total CPU time per response, in microseconds.
    pub fn cost_us(&self) -> f64 {
        self.per_response_us(&self.used, &self.sum())
    }

    fn per_response_us(&self, used: &[Duration], tally: &Tally) -> f64 {
        let used: Duration = used[..self.servers.len()].iter().sum();
        used.as_secs_f64() * 1e6 / tally.completed as f64
    }

    /// Describes how many cores were used, what limited the rate, and what went wrong.
    /// `otherwise` names the bottleneck to report when no core is saturated.
    pub fn note(&self, otherwise: &str) -> String {
        let sum = self.sum();
        let used: Vec<_> = self.used.iter().map(|time| time.as_secs_f64() / sum.seconds).collect();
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
        let problems = sum.problems().map(|text| format!("; {text}")).unwrap_or_default();
        format!(
            "servers {servers:.2}{busiest}, client {client:.2}, others {others:.2} of {cores} \
             cores: {limit}{problems}"
        )
    }
}
