//! The `start`, `lock` and `unlock` commands that a node reads from its terminal, as in the
//! original spec (`docs/origin.md`).

use prompt::{Prompt, print};

use crate::client::{Client, LockOptions};

/// Executes commands until the input ends, which releases the lock.
pub(crate) async fn run(mut prompt: Prompt, client: Client) {
    while wait_for("lock", &mut prompt, &client).await {
        print("waiting for the token");
        match hold(&mut prompt, &client).await {
            Ok(()) => print("unlocked"),
            Err(error) => print(format_args!("cannot hold the lock: {error:#}")),
        }
    }
}

/// Acquires the lock and holds it until `unlock` is typed, which also cancels the wait.
async fn hold(prompt: &mut Prompt, client: &Client) -> anyhow::Result<()> {
    let options = LockOptions { label: "terminal".to_owned(), ..LockOptions::default() };
    let guard = tokio::select! {
        locked = client.lock(&options) => locked?,
        _ = wait_for("unlock", prompt, client) => return Ok(()),
    };
    print(format_args!("locked with fencing token {}", guard.fencing_token()));
    tokio::select! {
        _ = wait_for("unlock", prompt, client) => guard.unlock().await,
        reason = guard.lost() => anyhow::bail!("the lock is lost: {reason}"),
    }
}

/// Handles all other commands until `command` is typed. Returns false if the input ends first.
async fn wait_for(command: &str, prompt: &mut Prompt, client: &Client) -> bool {
    while let Some(line) = prompt.line().await {
        match &*line {
            line if line == command => return true,
            "" => (),
            "start" => match client.start().await {
                Ok(fencing_token) => {
                    print(format_args!("there is a token; its number is {fencing_token}"))
                }
                Err(error) => print(format_args!("cannot start the token: {error}")),
            },
            "lock" | "unlock" => print(format_args!("type `{command}` before `{line}`")),
            _ => print(format_args!("unknown command '{line}': expected start, lock or unlock")),
        }
    }
    false
}
