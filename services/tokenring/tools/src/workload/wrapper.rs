//! A client that runs `ensemble tokenring lock -- COMMAND`, and kills or pauses that wrapper.
//!
//! The command is a shell, and the client repeatedly asks that shell for its fencing token. A
//! response proves that the shell was still running when asked, whatever the wrapper reports.

use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Child, Stdio};
use std::thread;
use std::time::Duration;

use chassis::platform::SHELL;
use chassis::platform::{Signal, detach_from_terminal, send_signal};
use fault_test::{Client, Failure};
use rand::Rng as _;
use rand::seq::IndexedRandom as _;
use serde::{Deserialize, Serialize};
use shim::HAS_ALARM;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};

use super::{Grant, ROLE, Request, WAIT, token_timeout};

/// False on Windows, which has a different shell and no signals.
const IS_POSIX: bool = matches!(SHELL.as_bytes(), b"/bin/sh");
/// The shell that responds is a child of the command, and both ignore SIGTERM.
const COMMAND: &[&str] = if IS_POSIX {
    &[SHELL, "-c", "trap '' TERM; SHIM=$PPID $0; exit", SHELL]
} else {
    &[SHELL, "/D", "/Q", "/K"]
};
const QUESTION: &str =
    if IS_POSIX { "echo $ENSEMBLE_FENCE $SHIM\n" } else { "echo %ENSEMBLE_FENCE% 0\n" };
const QUESTION_INTERVAL: Duration = Duration::from_millis(10);

#[derive(Clone, Copy)]
enum Target {
    Wrapper,
    Shim,
}

/// The fields that mark a request in the history as that of a wrapper.
#[derive(Serialize, Deserialize)]
pub(super) struct Command {
    command: bool,
    /// The fault that its processes will get.
    pub(super) fault: Option<String>,
}

/// The name of a fault, and its signals.
type ProcessFault = (&'static str, &'static [(Target, Signal)]);

/// Returns the fault of a command. Without one, the command waits for a fault of its node.
fn process_fault(count: usize) -> Option<ProcessFault> {
    use Signal::{Kill, Stop};
    use Target::{Shim, Wrapper};
    match count % 6 {
        _ if !IS_POSIX => None,
        0 if HAS_ALARM => Some(("pause both", &[(Wrapper, Stop), (Shim, Stop)])),
        // The wrapper is paused first, so that neither can react to the death of the other.
        2 => Some(("kill both", &[(Wrapper, Stop), (Shim, Kill), (Wrapper, Kill)])),
        3 => Some(("kill the wrapper", &[(Wrapper, Kill)])),
        5 => Some(("pause the wrapper", &[(Wrapper, Stop)])),
        _ => None,
    }
}

/// Runs one command after the other, with pauses in which the other clients get the lock.
pub(super) async fn run_commands(mut client: Client) -> Result<(), Failure> {
    let token_timeout = token_timeout(&client);
    let nodes = client.nodes(ROLE);
    let mut count = 0;
    while client.next().await || count == 0 {
        // A command keeps the other clients waiting for seconds.
        if count > 0 && client.is_measuring_latency() {
            continue;
        }
        let node = nodes.choose(&mut client.random).expect("the ring has nodes");
        let fault = process_fault(count);
        let input = Request {
            command: Some(Command { command: true, fault: fault.map(|(name, _)| name.to_owned()) }),
            node: Some(node.service.clone()),
            token_timeout_ms: token_timeout.as_millis() as u64,
            ..Request::default()
        };
        let operation = client.begin("lock", input);
        // Read after the time of the operation, so that no command seems to run for too long.
        let began = Instant::now();
        let mut wrapper = Wrapper::start(&client, &node.address)?;
        let Some((fencing_token, shim)) = wrapper.ask().await else {
            operation.unknown("the command did not respond");
            continue;
        };
        operation.succeeded(Grant { fencing_token, valid_ms: None });
        count += 1;
        // Long enough for the next client to get a lock that is lost in the first third.
        let time = token_timeout * 3 / 2;
        let mut ran_at = began;
        let watch = wrapper.watch(fault.map_or(&[], |(_, signals)| signals), shim, &mut ran_at);
        client.wait_for(timeout(time, watch)).await;
        let valid_ms = (ran_at - began).as_micros() as f64 / 1e3;
        let input = Grant { fencing_token, valid_ms: Some(valid_ms) };
        let operation = client.begin("unlock", input);
        if fault.is_none() && timeout(WAIT, wrapper.finish()).await.is_ok() {
            operation.succeeded("exited")
        } else {
            operation.unknown("the wrapper was killed")
        }
        drop(wrapper);
        let pause = token_timeout.mul_f64(client.random.random_range(3.0..5.0));
        client.wait_for(sleep(pause)).await;
    }
    Ok(())
}

/// A process of `ensemble tokenring lock`. Dropping it kills it, and ends the input of its shell.
struct Wrapper {
    process: Child,
    /// The fencing token, and the process id of the shim.
    responses: mpsc::Receiver<(u64, u32)>,
}

impl Wrapper {
    fn start(client: &Client, address: &str) -> Result<Self, Failure> {
        let mut command = client.ensemble()?;
        let wait = WAIT.as_secs().to_string();
        command.args(["tokenring", "--endpoints", address, "--timeout", &wait, "lock", "--"]);
        command.args(COMMAND).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
        detach_from_terminal(&mut command);
        let mut process = command.spawn()?;
        let lines = BufReader::new(process.stdout.take().expect("it is piped")).lines();
        let parse = |line: String| {
            let (fencing_token, shim) = line.trim().split_once(' ')?;
            Some((fencing_token.parse().ok()?, shim.parse().ok()?))
        };
        let (sender, responses) = mpsc::channel(1);
        let mut parsed = lines.map_while(Result::ok).filter_map(parse);
        thread::spawn(move || parsed.try_for_each(|response| sender.blocking_send(response)));
        Ok(Self { process, responses })
    }

    /// Returns `None` if the wrapper and all processes of its command have ended.
    async fn ask(&mut self) -> Option<(u64, u32)> {
        self.process.stdin.as_mut()?.write_all(QUESTION.as_bytes()).ok()?;
        self.responses.recv().await
    }

    /// Sends the signals, and moves `ran_at` forward for as long as the command responds.
    async fn watch(&mut self, mut signals: &[(Target, Signal)], shim: u32, ran_at: &mut Instant) {
        loop {
            sleep(QUESTION_INTERVAL).await;
            let asked_at = Instant::now();
            if self.ask().await.is_none() {
                return;
            }
            *ran_at = asked_at;
            for (target, signal) in std::mem::take(&mut signals) {
                let pid = match target {
                    Target::Wrapper => self.process.id(),
                    Target::Shim => shim,
                };
                // The process may have just exited, because the lock was lost.
                let _ = send_signal(pid, *signal);
            }
        }
    }

    /// Lets the command exit, and waits until the wrapper has released the lock.
    async fn finish(&mut self) {
        self.process.stdin = None;
        while self.responses.recv().await.is_some() {}
    }
}

impl Drop for Wrapper {
    fn drop(&mut self) {
        // It may have exited already.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
