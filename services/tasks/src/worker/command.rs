//! Runs commands under shims: see [`chassis::platform::shim`].

use std::io;
use std::sync::Mutex;
use std::time::Duration;

use chassis::platform::shim::{Ended, Event, Launch, Order, Output, PIPE_BYTES, Shim};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until};

/// After a small piece, output gathers for this long.
const GATHERING: Duration = Duration::from_millis(20);

/// What a worker wants of a running command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Wish {
    Run,
    /// Stop it because the task is cancelled: SIGTERM, and after a while SIGKILL.
    Cancel,
    /// Stop it in the same way, so that another worker can run the task.
    Return,
    /// End it at once.
    Kill,
}

/// The idle shims of this process.
#[derive(Debug, Default)]
pub(super) struct Guardians(Mutex<Vec<Shim>>);

impl Guardians {
    /// Runs a command until none of its processes is left. `lease_end` and `wish` may change
    /// meanwhile. An error means that its shim did not start, or has died.
    pub(super) async fn run(
        &self,
        launch: Launch,
        lease_end: watch::Receiver<u64>,
        wish: watch::Receiver<Wish>,
        pieces: mpsc::Sender<Output>,
    ) -> io::Result<Ended> {
        let idle = self.0.lock().expect("no holder panics").pop();
        let mut shim = idle.map_or_else(Shim::start, Ok)?;
        let ended = run_under(&mut shim, launch, lease_end, wish, pieces).await;
        if ended.is_ok() && Shim::IS_REUSABLE {
            self.0.lock().expect("no holder panics").push(shim);
        } else {
            shim.kill().await;
        }
        ended
    }
}

async fn run_under(
    shim: &mut Shim,
    launch: Launch,
    mut lease_end: watch::Receiver<u64>,
    mut wish: watch::Receiver<Wish>,
    pieces: mpsc::Sender<Output>,
) -> io::Result<Ended> {
    let launch = Launch { lease_end: *lease_end.borrow_and_update(), ..launch };
    shim.order(&Order::Run(launch)).await?;
    let mut piece: Option<Output> = None;
    let mut next_read = Instant::now();
    let ended = loop {
        let may_read = piece.is_none() && next_read <= Instant::now();
        tokio::select! {
            event = shim.next(may_read) => match event? {
                Event::Output(output) => piece = Some(output),
                Event::Ended(ended) => break ended,
            },
            Ok(()) = lease_end.changed() => {
                let end = *lease_end.borrow_and_update();
                shim.order(&Order::Renew(end)).await?;
            }
            Ok(()) = wish.changed() => {
                let wish = *wish.borrow_and_update();
                let order = if wish == Wish::Kill { Order::Renew(0) } else { Order::Stop };
                shim.order(&order).await?;
            }
            () = sleep_until(next_read), if piece.is_none() && !may_read => (),
            Ok(permit) = pieces.reserve(), if piece.is_some() => {
                if let Some(piece) = piece.take() {
                    if piece.data.len() < PIPE_BYTES / 2 {
                        next_read = Instant::now() + GATHERING;
                    }
                    permit.send(piece);
                }
            }
        }
    };
    // Sending fails only when the worker has forgotten the command.
    if let Some(piece) = piece {
        let _ = pieces.send(piece).await;
    }
    while let Some(piece) = shim.remaining_output().await {
        let _ = pieces.send(piece).await;
    }
    Ok(ended)
}
