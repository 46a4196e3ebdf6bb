//! Faults that change a system's size. They interrupt `ensemble scale`, try to remove a member that
//! the quorum depends on, or move all nodes to other ports.
//!
//! The clients and the observer know only the original nodes and addresses. Each of these faults
//! therefore ends by restoring the system's original size and ports, so that the checkers can read
//! every node.

use std::pin::Pin;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use command::Node;
use history::FaultKind;
use rand::Rng as _;
use tokio::time::{Instant, sleep};

use super::{NODE_TIMEOUT, Nemesis, RETRY_INTERVAL};

/// How far a fault grows a system beyond its original size.
pub const EXTRA_NODES: u32 = 2;
/// About as long as `ensemble scale` takes to add or remove a few nodes.
const SCALE_TIME: Duration = Duration::from_millis(1_500);
/// How many operations must succeed to show that a store is serving.
const SERVED_OPERATIONS: usize = 10;

/// An operation on a [`Scalable`] system. Dropping it kills its command.
pub type Step<'a, T> = Pin<Box<dyn Future<Output = Result<T>> + 'a>>;

/// A system that the test has started itself, and whose size it may change.
pub trait Scalable: Send + Sync {
    /// The number of nodes at the start of the test.
    fn original_size(&self) -> u32;

    /// The smallest size that `ensemble scale` accepts.
    fn smallest_size(&self) -> u32;

    /// The present nodes whose numbers are above `count`, in order.
    fn nodes_after(&self, count: u32) -> Vec<Node>;

    /// Runs `ensemble scale`, and kills it after `lifetime`. Returns whether it was killed. An
    /// original node that returns gets its original ports.
    fn scale(&self, nodes: u32, lifetime: Duration) -> Step<'_, bool>;

    /// Asks the system to remove the member with this number. Returns false if the system refuses,
    /// because it would lose its quorum.
    fn remove_member(&self, number: u32) -> Step<'_, bool>;

    /// Stops all nodes, and starts them on these ports.
    fn restart(&self, ports: Ports) -> Step<'_, ()>;
}

/// Where the nodes listen after a restart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ports {
    /// Where the clients expect them.
    Original,
    /// Where no node has listened before.
    Other,
}

impl Nemesis<'_> {
    /// Injects a fault that [changes the size](FaultKind::changes_size). It fails if the fault had
    /// no effect. A broken promise goes into [`Self::scale_failure`] instead.
    pub(super) async fn resize(&mut self, kind: FaultKind) -> Result<()> {
        let system = self.cluster.scalable().context("only local processes can be scaled")?;
        self.resized = Some(self.newest().index);
        let result = if kind == FaultKind::UnsafeRemoval {
            self.remove_needed_member(&*system).await
        } else if kind == FaultKind::Move {
            self.move_grown_system(&*system).await.map(|()| None)
        } else {
            self.interrupt_scaling(&*system).await
        };
        match result {
            Ok(Some(problem)) => bail!(problem),
            Ok(None) => (),
            Err(failure) => self.scale_failure = Some(failure),
        }
        Ok(())
    }

    /// Restores the original ports and size. It can be canceled and called again.
    pub(super) async fn restore_size(&mut self) {
        let Some((index, system)) = self.resized.zip(self.cluster.scalable()) else { return };
        let restore = async {
            if self.faults[index].kind == FaultKind::Move {
                system.restart(Ports::Original).await?;
            }
            finish_scaling(&*system, system.original_size()).await
        };
        let result = restore.await;
        self.scale_failure = self.scale_failure.take().or(result.err());
        self.faults[index].ended_us = self.recorder.elapsed_us();
        self.resized = None;
        self.mark_faulty_nodes();
    }

    /// Shrinks and grows the system, and kills each command at a random point. Some changes are
    /// then finished, and the others are reversed. Returns why the fault had no effect, if so.
    async fn interrupt_scaling(&mut self, system: &dyn Scalable) -> Result<Option<String>> {
        let smallest = system.smallest_size();
        let largest = system.original_size() + EXTRA_NODES;
        let mut was_interrupted = false;
        let mut longest = SCALE_TIME;
        for (nodes, is_finished) in [
            (smallest, false),
            (largest, true),
            (smallest, true),
            (largest, false),
            (smallest, false),
        ] {
            let lifetime = longest.mul_f64(self.schedule.random.random());
            was_interrupted |= system.scale(nodes, lifetime).await?;
            // During another fault, the command might wait for that one to be healed.
            if is_finished && self.active.len() == 1 {
                let started = Instant::now();
                finish_scaling(system, nodes).await?;
                // On a slow machine, the later steps of a command would otherwise never be hit.
                longest = longest.max(started.elapsed());
            }
        }
        Ok((!was_interrupted).then(|| "every command finished before it was killed".to_owned()))
    }

    /// Kills the second of three members, and asks to remove the third. The first is left alone,
    /// because it may be the only one that the clients know. Returns why the fault had no effect,
    /// if so.
    async fn remove_needed_member(&mut self, system: &dyn Scalable) -> Result<Option<String>> {
        finish_scaling(system, 3).await?;
        let mut victims = system.nodes_after(1);
        victims.truncate(1);
        self.newest().nodes.clone_from(&victims);
        self.kill(&victims).await?;
        // The leader must have noticed the death, and the dead node may have been the leader.
        sleep(self.schedule.draw_short()).await;
        self.wait_until_served().await.context("after node 2 of 3 was killed")?;
        let removal = system.remove_member(3).await;
        if matches!(removal, Ok(true)) {
            bail!("node 3 was removed even though node 2 of 3 was dead");
        }
        let served = self.wait_until_served().await;
        served.context("after a request to remove node 3 while node 2 of 3 was dead")?;
        Ok(removal.err().map(|error| format!("the removal was not refused: {error:#}")))
    }

    /// Grows the system, and restarts it on other ports. No node has the addresses of the added
    /// ones in its settings, so these have to find each other.
    async fn move_grown_system(&mut self, system: &dyn Scalable) -> Result<()> {
        // Every node can find the first one. That must not be enough to elect a leader, so two
        // nodes must not be a majority, and the first one's log must be too short for it to win.
        let nodes = (system.original_size() + EXTRA_NODES).max(4);
        finish_scaling(system, nodes).await?;
        let mut first = system.nodes_after(0);
        first.truncate(1);
        self.kill(&first).await?;
        sleep(self.schedule.draw_short()).await;
        system.restart(Ports::Other).await?;
        // This changes nothing, but it waits for a leader, and until every node is ready.
        finish_scaling(system, nodes).await.context("after all nodes had moved to other ports")
    }

    async fn wait_until_served(&self) -> Result<()> {
        let since_us = self.recorder.elapsed_us();
        let deadline = Instant::now() + NODE_TIMEOUT;
        while self.recorder.count(since_us).1 < SERVED_OPERATIONS {
            let seconds = NODE_TIMEOUT.as_secs();
            ensure!(Instant::now() < deadline, "the store stopped serving for {seconds} s");
            sleep(RETRY_INTERVAL).await;
        }
        Ok(())
    }
}

async fn finish_scaling(system: &dyn Scalable, nodes: u32) -> Result<()> {
    system.scale(nodes, Duration::MAX).await.map(drop)
}
