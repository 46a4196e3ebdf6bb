//! The `twin` fault, which starts a copy of a running node at another address.
//!
//! The clients never use the copy, so they would notice it only during a later partition. The
//! nemesis therefore checks for itself that the copy stops. The original is in use, so it must be
//! the one that continues, and the test's recovery check fails if it doesn't.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use chassis::platform::Signal;
use command::Node;
use command::watch::identify;
use fs_err as fs;
use history::{CheckResult, Fault, FaultKind, Violation};
use tokio::process::{Child, Command};
use tokio::time::{Instant, sleep, timeout};

use super::{NODE_TIMEOUT, Nemesis, RETRY_INTERVAL};

const TITLE: &str =
    "If two running nodes have the same identity, one of them stops voting and serving";
const LIMIT: &str = "Twins that no node has ever seen together can't be detected, and can break \
                     the other guarantees as a rolled-back disk does; the test allows 30 s";

/// How to start a service's twin.
pub struct TwinPlan {
    /// Starts a process that stops when its standard input closes, and dies when it is dropped.
    pub command: Command,
    /// Where it listens, as `host:port`.
    pub address: String,
    /// Its data directory, which does not exist yet.
    pub directory: PathBuf,
}

pub(super) struct Twin {
    process: Child,
    directory: PathBuf,
}

impl Nemesis<'_> {
    /// Fails if the twin never ran. A twin that doesn't stop goes into [`Self::surviving_twin`].
    pub(super) async fn start_twin(&mut self, Node { service, .. }: &Node) -> Result<()> {
        let volume = self.cluster.volumes(service).pop().context("it has no volume")?;
        let TwinPlan { mut command, address, directory } = self.cluster.plan_twin(service)?;
        // The pause makes the copy consistent, like a virtual machine's snapshot.
        self.cluster.signal(service, Signal::Stop);
        let copied = copy_files(&volume, &directory);
        self.cluster.signal(service, Signal::Continue);
        copied.context("cannot copy its directory")?;
        let process = command.spawn()?;
        self.newest().twin = Some(Twin { process, directory });
        let frontend = self.cluster.frontend();
        let deadline = Instant::now() + NODE_TIMEOUT;
        let mut has_run = false;
        while Instant::now() < deadline {
            if let Some(response) = identify(frontend.connector(), &address).await {
                has_run = true;
                if response.twins.is_some_and(|twins| twins.verdict.is_some()) {
                    return Ok(());
                }
            }
            sleep(RETRY_INTERVAL).await;
        }
        ensure!(has_run, "the twin never responded");
        self.surviving_twin.get_or_insert_with(|| service.clone());
        Ok(())
    }

    pub(crate) fn twin_result(&self) -> CheckResult {
        let has_run = |fault: &&Fault| fault.kind == FaultKind::Twin && fault.problem.is_none();
        let violation = self.surviving_twin.as_ref().map(|service| Violation {
            reason: format!("a copy of {service} did not stop"),
            operations: Vec::new(),
        });
        let checked = self.faults.iter().filter(has_run).count();
        let result = CheckResult::new("test/twins", TITLE, checked, violation);
        CheckResult { limit: LIMIT, ..result.timing_dependent() }
    }
}

impl Twin {
    /// Ends the process and removes its directory. It can be canceled and called again.
    pub(super) async fn remove(&mut self) {
        // Waiting closes its standard input, so that it can give back a registry's id.
        if timeout(NODE_TIMEOUT, self.process.wait()).await.is_err() {
            let _ = self.process.kill().await;
        }
        let _ = fs::remove_dir_all(&self.directory);
    }
}

fn copy_files(from: &Path, to: &Path) -> Result<()> {
    chassis::trust::create_directory(to, 0o700)?;
    for file in fs::read_dir(from)? {
        let file = file?;
        // On Windows, a locked file can't be read. Those files are empty.
        if 0 < file.metadata()?.len() {
            fs::copy(file.path(), to.join(file.file_name()))?;
        }
    }
    Ok(())
}
