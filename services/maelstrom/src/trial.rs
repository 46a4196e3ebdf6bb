//! One simulated run of the user's program, whose processes take their steps in [`lock_step`].

use std::io::{BufRead as _, Cursor};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use fault_test::{StopReason, TestRun, overload};
use fs_err as fs;
use tokio::time::{Interval, MissedTickBehavior, interval};

use crate::cluster::Cluster;
use crate::host::{BACKLOG_MIB, Choices, Effect, Host, Input};
use crate::lock_step::{self, Nodes, StepOutput};
use crate::message::StepLine;
use crate::mistake::excerpt;
use crate::options::Options;
use crate::process::{Output, Process, Reader};
use crate::transcript::Transcript;
use crate::workload::LostValue;

/// The real time that a step may take. The first one gets twice as much, to start the process.
const STEP_TIMEOUT: Duration = Duration::from_secs(5);
/// The real time between `init_ok` and the first step line.
const EXTENSION_TIMEOUT: Duration = Duration::from_secs(2);
/// On a busy machine, the timeouts are up to this many times as long.
const SLOWDOWN_LIMIT: u32 = 10;
const TICK: Duration = Duration::from_millis(200);
/// The maximum number of messages from one step.
const STEP_MESSAGES: usize = 100_000;

/// A finished run. Its files are deleted when it is dropped, unless it is kept.
pub struct Trial {
    /// The options that repeat the run, including its seed.
    pub options: Options,
    /// Its history and its results.
    pub test_run: TestRun,
    /// What happened, such as the faults, with the times in microseconds.
    pub events: Vec<(u64, String)>,
    /// Whether the run ended at a limit or by an interruption, so that repeating it is no use.
    pub is_cut_short: bool,
    /// Whether the program itself has to keep away from the real clock and from threads.
    pub is_self_simulated: bool,
    pub(crate) choices: Choices,
    pub(crate) transcript: Transcript,
    lost: Option<LostValue>,
    cluster: Cluster,
    scratch: Scratch,
}

/// A directory that is removed with its parent when it is dropped.
struct Scratch(PathBuf);

impl Drop for Scratch {
    fn drop(&mut self) {
        // The next test removes whatever remains.
        let _ = self.0.parent().map(fs::remove_dir_all);
    }
}

impl Trial {
    /// Runs a test in `scratch`, a new directory below `output`, and blocks until it is checked.
    pub(crate) fn run(
        options: Options,
        output: &Path,
        scratch: &Path,
        is_canceled: &dyn Fn() -> bool,
    ) -> Result<Self> {
        // The report's links include the name of the directory.
        let scratch = Scratch(scratch.join(output.file_name().expect("it has a name")));
        let mut cluster = Cluster::create(&options, output, &scratch.0)?;
        let mut host = Host::new(&options, options.seed.expect("a trial has a seed"));
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let _context = runtime.enter();
        let mut processes = Processes {
            nodes: cluster.names.iter().map(|_| None).collect(),
            events: Vec::from_iter(cluster.warning.take().map(|text| (0, text))),
            cluster,
            transcript: Transcript::default(),
            ticks: interval(TICK),
            has_extension: false,
            is_canceled,
        };
        // The time during which this process was stopped doesn't count against a node.
        processes.ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        runtime.block_on(async {
            lock_step::run(&mut host, &mut processes).await?;
            for node in 0..processes.nodes.len() {
                processes.kill(node).await;
            }
            anyhow::Ok(())
        })?;
        let Processes { cluster, events, transcript, .. } = processes;
        let choices = host.choices.clone();
        let is_cut_short = host.is_cut_short();
        let (test_run, lost) = host.finish();
        Ok(Self {
            options,
            test_run,
            events,
            is_cut_short,
            is_self_simulated: cluster.is_self_simulated(),
            choices,
            transcript,
            lost,
            cluster,
            scratch,
        })
    }

    /// Explains a violation, and moves the run's files to `directory`.
    ///
    /// # Errors
    ///
    /// The files cannot be written.
    pub fn keep(mut self, directory: &Path) -> Result<TestRun> {
        self.cluster.finish(&mut self.test_run, self.lost.as_ref())?;
        let cannot_write = || format!("cannot write to {}", directory.display());
        chassis::trust::create_directory(directory, 0o755).with_context(cannot_write)?;
        for entry in fs::read_dir(&self.scratch.0)? {
            let entry = entry?;
            fs::rename(entry.path(), directory.join(entry.file_name()))
                .with_context(cannot_write)?;
        }
        Ok(self.test_run)
    }
}

struct Processes<'a> {
    nodes: Vec<Option<Node>>,
    cluster: Cluster,
    events: Vec<(u64, String)>,
    transcript: Transcript,
    ticks: Interval,
    /// Whether any node has written a step line.
    has_extension: bool,
    is_canceled: &'a dyn Fn() -> bool,
}

struct Node {
    process: Process,
    reader: Reader,
    /// The lines that have been read from the process.
    lines: Cursor<Vec<u8>>,
    /// The line that began the current step.
    input: String,
    timeout: Duration,
}

impl Nodes for Processes<'_> {
    fn start(&mut self, now_us: u64, node: usize, seed: u32) -> Result<()> {
        let (process, reader) = self.cluster.spawn(now_us, node, seed)?;
        let lines = Cursor::default();
        let timeout = 2 * STEP_TIMEOUT;
        self.nodes[node] = Some(Node { process, reader, lines, input: String::new(), timeout });
        Ok(())
    }

    async fn kill(&mut self, node: usize) {
        if let Some(Node { process, mut reader, .. }) = self.nodes[node].take() {
            drop(process);
            // This waits until the process has released its files. It may have exited already.
            let _ = reader.child.kill().await;
        }
    }

    fn record_unread(&mut self, now_us: u64, id: u64) -> Result<()> {
        self.cluster.record_unread(now_us, id)
    }

    fn begin_step(&mut self, node: usize, line: &str) {
        let node = self.nodes[node].as_mut().expect("the node is running");
        node.process.write(line);
        line.clone_into(&mut node.input);
    }

    async fn end_step(&mut self, now_us: u64, node: usize, id: Option<u64>) -> Result<StepOutput> {
        self.cluster.record_step(now_us, node, id)?;
        let mut output = StepOutput::default();
        output.failure = self.read_step(now_us, node, &mut output).await?;
        Ok(output)
    }

    fn record(&mut self, now_us: u64, host: &Host, effect: Effect) -> Result<()> {
        self.cluster.record(now_us, host, &effect)?;
        if let Effect::Sent(envelope) = effect {
            self.transcript.add(&host.names, envelope);
        } else if let Effect::Progress(text) = effect {
            self.events.push((now_us, text));
        }
        Ok(())
    }
}

impl Processes<'_> {
    /// Reads a node's output up to its step line, or returns why there is none.
    async fn read_step(
        &mut self,
        now_us: u64,
        index: usize,
        output: &mut StepOutput,
    ) -> Result<Option<Input<'static>>> {
        let node = self.nodes[index].as_mut().expect("the node is running");
        let name = self.cluster.names[index].clone();
        let mut bytes = 0;
        let mut waited = Duration::ZERO;
        let mut responded_at = None;
        let (kind, reason) = loop {
            let mut line = Vec::new();
            bytes += node.lines.read_until(b'\n', &mut line)?;
            if let Some(step) = StepLine::parse(&line) {
                if let Some(log) = node.reader.take_log() {
                    self.cluster.record_log(now_us, index, &log)?;
                }
                self.cluster.record_state(now_us, index, &step)?;
                if let Some(what) = &step.escape {
                    break (StopReason::Escaped, escape(&name, what));
                }
                self.has_extension = true;
                node.timeout = STEP_TIMEOUT;
                output.wake_us = step.wake_us;
                return Ok(None);
            } else if STEP_MESSAGES < output.lines.len() || BACKLOG_MIB << 20 < bytes {
                output.lines.truncate(1);
                break endless_step(&name, "kept sending messages in one step", &node.input);
            } else if !line.is_empty() {
                responded_at.get_or_insert(waited);
                output.lines.push(line);
                continue;
            }
            tokio::select! {
                biased;
                _ = self.ticks.tick() => waited += weigh_tick(waited),
                next = node.reader.next() => match next {
                    Output::Lines(lines) => node.lines = Cursor::new(lines),
                    Output::Log(log) => self.cluster.record_log(now_us, index, &log)?,
                    Output::Mistake(mistake) => return Ok(Some(Input::Mistake(index, mistake))),
                    Output::Exited(exit) => {
                        let exit = self.cluster.explain_exit(index, exit);
                        return Ok(Some(Input::Exited(index, exit)));
                    }
                },
            }
            if (self.is_canceled)() {
                return Ok(Some(Input::Abort));
            }
            if !self.has_extension && responded_at.is_some_and(|at| at + EXTENSION_TIMEOUT < waited)
            {
                bail!(
                    "{name} wrote no step line after init, so the program doesn't support \
                     --simulate. Only Python, JavaScript and WebAssembly are simulated without the \
                     program's help. Run it without --simulate, or add the extension that \
                     services/maelstrom/OPERATIONS.md#the-simulation-protocol describes."
                );
            }
            if node.timeout < waited {
                break explain_timeout(&name, node.timeout, &node.input);
            }
        };
        Ok(Some(Input::Stop(kind, reason)))
    }
}

fn escape(node: &str, what: &str) -> String {
    format!(
        "{node} escaped the simulation: it {}. That says nothing about its algorithm; test it \
         without --simulate.",
        excerpt(what)
    )
}

fn explain_timeout(node: &str, timeout: Duration, input: &str) -> (StopReason, String) {
    // The wait has been stretched as far as it can be, and the node still gets no share. A single
    // probe may just have met a busy moment.
    if (0..3).all(|_| SLOWDOWN_LIMIT < slowdown()) {
        let reason = format!("the machine was too busy to run {node}; run the test again");
        return (StopReason::OverloadedMachine, reason);
    }
    let what = format!("did not finish a step within {} s of real time", timeout.as_secs());
    endless_step(node, &what, input)
}

/// Explains a step that doesn't end. The same code may well work in real time.
fn endless_step(node: &str, what: &str, input: &str) -> (StopReason, String) {
    let reason = format!(
        "{node} {what}. Its input was:\n    {}\nIn a simulation, no time passes and no message \
         arrives until the node waits for a message or a timer. Look for an endless loop, a loop \
         that waits by spinning, a real sleep or real I/O, or test it without --simulate.",
        excerpt(input)
    );
    (StopReason::EndlessStep, reason)
}

/// How much a tick counts toward a timeout. It counts less if the machine is busy, but measuring
/// that is only worthwhile once a step is slow.
fn weigh_tick(waited: Duration) -> Duration {
    let slowdown = if waited < 2 * TICK { 1 } else { slowdown() };
    TICK / slowdown.clamp(1, SLOWDOWN_LIMIT)
}

/// How many times as long as usual a step takes on this machine right now.
fn slowdown() -> u32 {
    overload::probe() / 2
}
