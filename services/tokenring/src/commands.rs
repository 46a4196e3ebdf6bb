//! `ensemble tokenring …`, in the terminal, the shell and the console.

use std::ffi::OsString;
use std::time::Duration;

use clap::Parser;
use command::bytes::shown;
use command::{Cell, Check, Colour, Commands, Failure, Run, Session, Table, Usage};
use serde_json::{Value, json};

use crate::PANEL;
use crate::client::{Client, Guard, LockError, Terms};

/// The commands of the lock.
pub static COMMANDS: Commands = Commands::of::<TokenRing>();

/// The exit code when there is no lock.
const NOT_LOCKED: u8 = 3;
/// How long `--try` waits for an answer: enough to leave a frozen node for the next one.
const TRY_WAIT: Duration = Duration::from_secs(30);

/// Run a command while it has the lock that all machines share
#[derive(Debug, Parser)]
#[command(
    name = "tokenring",
    after_help = "Examples:
  ensemble tokenring status
  ensemble tokenring lock -- ./deploy.sh
  ensemble tokenring lock --try -- rsync --archive data backup:
  ensemble tokenring --timeout 60 lock -- sh -c 'echo I am number $ENSEMBLE_FENCE'

Exit codes: 0 done; 1 failed; 2 wrong usage; 3 there is no lock; otherwise that of the command"
)]
enum TokenRing {
    Lock(Lock),
    /// Release the lock that this shell has taken
    Unlock,
    /// Create the token if there is none, without waiting for the ring to do it
    Start,
    /// Show the nodes, the token and who has the lock
    Status,
    Check(Check),
}

/// Wait for the lock, run a command, and release the lock
///
/// The command gets the fencing number in ENSEMBLE_FENCE, and SIGTERM if the lock is lost. Without
/// a command, the lock is held until Ctrl-C, or until `unlock` in a shell.
#[derive(Debug, clap::Args)]
struct Lock {
    /// Give up at once if somebody else has the lock
    #[arg(long)]
    r#try: bool,
    /// What others see as the reason [default: the command]
    #[arg(long)]
    label: Option<String>,
    /// The command and its arguments, run without a shell
    #[arg(last = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

impl Run for TokenRing {
    const USAGE: Usage = Usage { value: true, ..Usage::REQUEST };

    fn usage(&self) -> Usage {
        let Self::Lock(lock) = self else { return Usage::REQUEST };
        // A program prints its own output.
        let answers = lock.command.is_empty();
        Usage { json: answers, value: answers, ..Usage::REQUEST }
    }

    async fn run(self, session: &Session) -> Result<(), Failure> {
        let client = session.client("tokenring", |addresses| {
            Client::new(session.connector().clone(), addresses, session.deadline())
        })?;
        match self {
            Self::Lock(lock) => lock.run(session, &client).await?,
            Self::Unlock => {
                let kept = client.kept.lock().expect("no holder panics").take();
                let guard = kept.ok_or_else(|| {
                    Failure::new("this shell has no lock").remedy("take it with `lock` first")
                })?;
                let number = guard.fence();
                guard.unlock().await?;
                session.answer("unlocked", json!({ "number": number })).await;
            }
            Self::Start => {
                let number = client.start().await?;
                let text = format!("there is a token with the number {number}");
                session.answer(text, json!({ "number": number })).await;
            }
            Self::Status => status(session).await?,
            Self::Check(check) => check.run(session, &PANEL).await?,
        }
        Ok(())
    }
}

impl Lock {
    async fn run(self, session: &Session, client: &Client) -> Result<(), Failure> {
        if client.kept.lock().expect("no holder panics").as_ref().is_some_and(Guard::is_held) {
            return Err(Failure::new("this shell has the lock already").remedy("`unlock` it first"));
        }
        let words = self.command.iter().map(|word| word.to_string_lossy()).collect::<Vec<_>>();
        let mut label = self.label.unwrap_or_else(|| words.join(" "));
        label.truncate(label.floor_char_boundary(200));
        let terms = Terms { label, is_try: self.r#try, ..Terms::default() };
        let wait = session.timeout().unwrap_or(if self.r#try { TRY_WAIT } else { terms.wait });
        let locked = client.lock(&Terms { wait, ..terms }).await;
        let guard = locked.map_err(|error| match error {
            LockError::Failed(error) => error.into(),
            LockError::Taken | LockError::Late => Failure::from(error).code(NOT_LOCKED),
        })?;
        if !self.command.is_empty() {
            return run_locked(session, guard, &self.command).await;
        }
        let number = guard.fence();
        let answer = format!("locked with the number {number}");
        session.value(format!("{number}\n"), answer, json!({ "number": number })).await;
        if session.is_shell() {
            client.kept.lock().expect("no holder panics").replace(guard);
            return Ok(());
        }
        tokio::select! {
            () = session.interrupted() => Ok(guard.unlock().await?),
            reason = guard.lost() => Err(lost(&reason)),
        }
    }
}

fn lost(reason: &str) -> Failure {
    Failure::new(format!("the lock is lost: {reason}")).code(NOT_LOCKED)
}

/// Runs a program while the lock is held. Returns its exit code as a failure, unless it is 0.
async fn run_locked(session: &Session, guard: Guard, words: &[OsString]) -> Result<(), Failure> {
    let variables = [("ENSEMBLE_FENCE", guard.fence().to_string())];
    let mut program = session.start_program(words, &variables)?;
    let code = loop {
        tokio::select! {
            code = program.ended() => break code?,
            // The terminal sends Ctrl-C to the program, which decides what it means.
            () = session.interrupted() => (),
            reason = guard.lost() => {
                program.terminate();
                program.ended().await?;
                return Err(lost(&reason));
            }
        }
    };
    if let Err(error) = guard.unlock().await {
        session.progress(format!("the lock was not released: {error:#}")).await;
    }
    if code == 0 { Ok(()) } else { Err(Failure::silent(code)) }
}

/// Answers with one row for each node.
async fn status(session: &Session) -> Result<(), Failure> {
    let nodes = session.views("tokenring").await;
    let mut table = Table::new(["NODE", "ADDRESS", "TOKEN", "NUMBER", "WAITING", "LOCK"]);
    for (node, view) in &nodes {
        let text = |value: &Value| value.as_str().map_or(value.to_string(), str::to_owned);
        let Some(view) = view else {
            let gone = Cell::painted("no answer", Colour::Red);
            let (id, address) = ((&node.id).into(), (&node.address).into());
            table.row([id, address, gone, "".into(), "".into(), "".into()]);
            continue;
        };
        let has_token = view["has_token"] == true;
        let lock = view["lock"].as_object();
        let lock = lock.map(|lock| format!("{} {}", text(&lock["number"]), text(&lock["label"])));
        table.row([
            text(&view["name"]).into(),
            (&node.address).into(),
            if has_token { Cell::painted("here", Colour::Green) } else { "".into() },
            text(&view["number"]).into(),
            text(&view["waiting"]).into(),
            Cell::painted(shown(lock.unwrap_or_default().as_bytes()), Colour::Yellow),
        ]);
    }
    session.answer(table, nodes.iter().map(|(_, view)| view).collect::<Vec<_>>()).await;
    match nodes.iter().any(|(_, view)| view.is_some()) {
        true => Ok(()),
        false => Err(Failure::new("no node answers").unreachable()),
    }
}
