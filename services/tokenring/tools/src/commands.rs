//! The `ensemble tokenring` commands, which the terminal, the shell and the console share.

use std::convert::Infallible;
use std::ffi::OsString;
use std::time::{Duration, Instant};

use clap::Parser;
use command::bytes::escape;
use command::{Cell, Check, Color, Commands, Failure, Run, Session, Table, Usage, exit_result};
use serde_json::json;
use shim::Cause;
use tokenring::client::{Client, Guard, Lease, LockError, LockOptions};
use tokenring_protocol::View;

use crate::PANEL;
use crate::examples::EXAMPLES;

/// The commands of the lock.
pub(crate) static COMMANDS: Commands = Commands::of::<TokenRing>(&EXAMPLES);

/// The exit code when the lock is not acquired or is lost.
const NOT_LOCKED: u8 = 3;
/// How long `--try` waits for a response: enough to fail over from a paused node.
const TRY_WAIT: Duration = Duration::from_secs(30);
/// How often `lock` checks whether the ring itself is waiting for something.
const EXPLAIN_INTERVAL: Duration = Duration::from_secs(3);
const NOT_STARTED: &str = "the ring has no token yet; create it with `ensemble tokenring start`";

/// Run a command while holding a lock that all machines share
#[derive(Debug, Parser)]
#[command(
    name = "tokenring",
    after_help = "In a terminal:
  ensemble tokenring lock -- ./deploy.sh
  ensemble tokenring lock --try -- rsync --archive data backup:
  ensemble tokenring --timeout 60 lock -- sh -c 'echo fencing token $ENSEMBLE_FENCE'

Exit codes: 0 done; 1 failed, for example without a majority; 2 wrong usage; 3 another client has
the lock, or it was lost; otherwise the command's own"
)]
enum TokenRing {
    Lock(Lock),
    /// Release the lock that this shell has taken
    Unlock,
    /// Create a new ring's token as soon as a majority is running, and wait until it exists
    ///
    /// A ring started with `ensemble up tokenring --textbook` has no token until you run this.
    Start,
    /// Show the nodes, the token and who has the lock; exit with 1 if a node does not respond
    Status,
    Check(Check),
}

/// Wait for the lock, run a command, and release the lock
///
/// The command receives the fencing token in ENSEMBLE_FENCE. If the lock is lost, the command's
/// process group gets SIGTERM, followed by SIGKILL before another client can get the lock. Without
/// a command, the lock is held until --hold expires, you press Ctrl-C, or you run `unlock` in a
/// shell.
#[derive(Debug, clap::Args)]
struct Lock {
    /// Fail at once if another client holds the lock
    #[arg(long)]
    r#try: bool,
    /// The purpose of the lock, shown to observers [default: the command]
    #[arg(long)]
    label: Option<String>,
    /// Wait at this node only, such as tokenring-3 [default: any node that responds]
    #[arg(long)]
    node: Option<String>,
    /// Release the lock after this time, instead of running a command
    #[arg(long, value_name = "SECONDS", conflicts_with = "command")]
    hold: Option<u32>,
    /// The command and its arguments, run without a shell
    #[arg(last = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

impl Run for TokenRing {
    const USAGE: Usage = Usage { value: true, ..Usage::REQUEST };

    fn usage(&self) -> Usage {
        let Self::Lock(lock) = self else { return Usage::REQUEST };
        // A program prints its own output.
        let has_output = lock.command.is_empty();
        Usage { json: has_output, value: has_output, ..Usage::REQUEST }
    }

    async fn run(self, session: &Session) -> Result<(), Failure> {
        let client = session.client("tokenring", |addresses| {
            Client::new(session.connector().clone(), addresses, session.deadline())
        })?;
        match self {
            Self::Lock(lock) => lock.run(session, &client).await?,
            Self::Unlock => {
                let held = client.shell_lock.lock().expect("not poisoned").take();
                let guard = held.ok_or_else(|| {
                    Failure::new("this shell does not hold the lock")
                        .remedy("take it with `lock` first")
                })?;
                let fencing_token = guard.fencing_token();
                guard.unlock().await?;
                session.respond("unlocked", json!({ "fencing_token": fencing_token })).await;
            }
            Self::Start => {
                let fencing_token = client.start().await?;
                let text = format!("there is a token; its number is {fencing_token}");
                session.respond(text, json!({ "fencing_token": fencing_token })).await;
            }
            Self::Status => status(session).await?,
            Self::Check(check) => check.run(session, &PANEL, probe(session, &client)).await?,
        }
        Ok(())
    }
}

impl Lock {
    async fn run(self, session: &Session, client: &Client) -> Result<(), Failure> {
        if client.shell_lock.lock().expect("not poisoned").as_ref().is_some_and(Guard::is_held) {
            return Err(
                Failure::new("this shell already holds the lock").remedy("run `unlock` first")
            );
        }
        let words = self.command.iter().map(|word| word.to_string_lossy()).collect::<Vec<_>>();
        let mut label = self.label.unwrap_or_else(|| words.join(" "));
        label.truncate(label.floor_char_boundary(200));
        let options = LockOptions { label, is_try: self.r#try, ..LockOptions::default() };
        let wait = session.timeout().unwrap_or(if self.r#try { TRY_WAIT } else { options.wait });
        let chosen = match &self.node {
            Some(name) => {
                let address = session.node("tokenring", name)?.address;
                Client::new(session.connector().clone(), &[address], session.deadline())?
            }
            None => client.clone(),
        };
        let options = LockOptions { wait, ..options };
        let locked = tokio::select! {
            locked = chosen.lock(&options) => locked,
            never = explain_wait(session) => match never {},
        };
        let guard = locked.map_err(|error| match error {
            LockError::Failed(error) => error.into(),
            LockError::Taken => Failure::from(error).code(NOT_LOCKED),
            // With --try, a working ring answers at once.
            LockError::TimedOut if !options.is_try => Failure::from(error).code(NOT_LOCKED),
            LockError::TimedOut | LockError::NoMajority => {
                Failure::from(error).remedy("see `ensemble tokenring status`")
            }
        })?;
        if !self.command.is_empty() {
            return run_locked(session, guard, &self.command).await;
        }
        let fencing_token = guard.fencing_token();
        let text = format!("locked with fencing token {fencing_token}");
        session
            .value(format!("{fencing_token}\n"), text, json!({ "fencing_token": fencing_token }))
            .await;
        if session.is_shell() && self.hold.is_none() {
            client.shell_lock.lock().expect("not poisoned").replace(guard);
            return Ok(());
        }
        let hold = Duration::from_secs(self.hold.unwrap_or_default().into());
        tokio::select! {
            () = tokio::time::sleep(hold), if self.hold.is_some() => Ok(guard.unlock().await?),
            () = session.interrupted() => {
                guard.unlock().await?;
                // Without --hold, a signal is the normal way to release the lock.
                self.hold.map_or(Ok(()), |_| Err(Failure::silent(command::INTERRUPTED)))
            }
            reason = guard.lost() => {
                // A stopping node waits for this.
                let _ = guard.unlock().await;
                Err(lost(&reason))
            }
        }
    }
}

/// Sends the probe request for `check`: it takes the lock if it is free, and releases it at once.
async fn probe(session: &Session, client: &Client) -> Result<(), Failure> {
    let views = session.views::<View>("tokenring").await?;
    if waits_for_start(&views) {
        return Err(Failure::new(NOT_STARTED));
    }
    // A node of Le Lann's ring cannot ask whether the lock is taken, so it has to wait.
    let is_try = views.iter().flat_map(|(_, view)| view).all(|view| !view.is_textbook);
    let label = "check".to_owned();
    let options = LockOptions { label, is_try, wait: session.deadline(), ..LockOptions::default() };
    match client.lock(&options).await {
        Ok(guard) => Ok(guard.unlock().await?),
        Err(LockError::Taken) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

fn lost(reason: &str) -> Failure {
    Failure::new(format!("the lock is lost: {reason}")).code(NOT_LOCKED)
}

/// Returns when a program gets SIGKILL, so that it is dead when the lease ends.
fn kill_time(lease: &Lease) -> Instant {
    (lease.valid_until - lease.length / 8).into_std()
}

/// Reports, at most once, that the ring is waiting for a node or for `start`, which may explain why
/// the lock has not been granted.
async fn explain_wait(session: &Session) -> Infallible {
    let nodes = session.nodes("tokenring");
    loop {
        tokio::time::sleep(EXPLAIN_INTERVAL).await;
        let waits = command::waits(session, &nodes).await;
        if let Some((node, Some(waiting))) =
            waits.into_iter().find(|(_, waiting)| waiting.is_some())
        {
            session.progress(format!("{} {waiting}", node.service)).await;
            break;
        }
        if session.views("tokenring").await.is_ok_and(|views| waits_for_start(&views)) {
            session.progress(NOT_STARTED.to_owned()).await;
            break;
        }
    }
    std::future::pending().await
}

/// Whether these are the views of Le Lann's ring, and none of its nodes has seen a token.
fn waits_for_start<N>(views: &[(N, Option<View>)]) -> bool {
    let is_new = |view: &View| view.is_textbook && view.fencing_token.0 == 0;
    !views.is_empty() && views.iter().all(|(_, view)| view.as_ref().is_some_and(is_new))
}

/// Runs a program while the lock is held. Returns its exit code as a failure, unless it is 0.
async fn run_locked(
    session: &Session,
    mut guard: Guard,
    words: &[OsString],
) -> Result<(), Failure> {
    let variables = [("ENSEMBLE_FENCE", guard.fencing_token().to_string())];
    let mut lease = guard.lease.clone();
    let kill_at = kill_time(&lease.borrow_and_update());
    let mut program = match session.start_program(words, &variables, kill_at) {
        Ok(program) => program,
        Err(failure) => {
            unlock(session, guard).await;
            return Err(failure);
        }
    };
    // If this command is canceled, the program needs a moment to die.
    guard.releases_on_drop = false;
    let mut lost_reason = None;
    let exit = loop {
        tokio::select! {
            exit = program.ended() => break exit?,
            // The program gets Ctrl-C, and decides what it means.
            () = session.interrupted() => (),
            Ok(()) = lease.changed() => program.renew(kill_time(&lease.borrow())),
            reason = guard.lost(), if lost_reason.is_none() => {
                program.terminate();
                lost_reason = Some(reason);
            }
        }
    };
    let has_expired = exit.stopped == Some(Cause::Lease);
    if let Some(reason) = lost_reason.or(has_expired.then(|| "its lease has ended".to_owned())) {
        // A stopping node waits for this. Otherwise it fails, and the lease ends by itself.
        let _ = guard.unlock().await;
        return Err(lost(&reason));
    }
    unlock(session, guard).await;
    exit_result(exit)
}

async fn unlock(session: &Session, guard: Guard) {
    if let Err(error) = guard.unlock().await {
        session.progress(format!("the lock was not released: {error:#}")).await;
    }
}

/// Prints one row for each node.
async fn status(session: &Session) -> Result<(), Failure> {
    let nodes = session.views::<View>("tokenring").await?;
    let is_textbook = nodes.iter().flat_map(|(_, view)| view).any(|view| view.is_textbook);
    let number = if is_textbook { "COUNTER" } else { "FENCING TOKEN" };
    let mut table = Table::new(["NODE", "ADDRESS", "TOKEN", number, "WAITING", "LOCK"]);
    for (node, view) in &nodes {
        let Some(view) = view else {
            let no_response = Cell::painted("no response", Color::Red);
            let id = (&node.id).into();
            let address = (&node.address).into();
            table.row([id, address, no_response, "".into(), "".into(), "".into()]);
            continue;
        };
        let token = match (view.is_ready, view.has_token) {
            (false, _) => Cell::painted("not ready", Color::Red),
            (true, true) => Cell::painted("here", Color::Green),
            (true, false) => "".into(),
        };
        let lock = view.lock.as_ref().map(|lock| format!("{} {}", lock.fencing_token, lock.label));
        table.row([
            (&view.name).into(),
            (&node.address).into(),
            token,
            view.fencing_token.to_string().into(),
            view.waiting.to_string().into(),
            Cell::painted(escape(lock.unwrap_or_default().as_bytes()), Color::Yellow),
        ]);
    }
    session.respond(table, nodes.iter().map(|(_, view)| view).collect::<Vec<_>>()).await;
    if waits_for_start(&nodes) {
        session.progress(NOT_STARTED.to_owned()).await;
    }
    let silent = nodes.iter().filter(|(_, view)| view.is_none());
    let silent: Vec<_> = silent.map(|(node, _)| node.service.as_str()).collect();
    command::require_responses(&silent, nodes.len())
}
