//! The registry's state file, which has one `ID ADDRESS` line for each assigned id.
//!
//! Without this file, a restarted registry could not tell a new ring from one whose nodes are
//! paused.
//!
//! A second file has the ring's identity, once its nodes have data on disk. Without that, a blank
//! node that starts before the others would create an empty ring.

use std::collections::BTreeMap;
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use chassis::disk::{Directory, write_durably};
use chassis::stored::undecodable;
use chord_protocol::{Id, IdSpace, Peer};
use tokio::sync::{Mutex, OnceCell};
use tokio::task::spawn_blocking;

use super::probe::{ProcessState, probe};
use crate::node_table::NodeTable;
use crate::storage::{DEFAULT_DIRECTORY, file_name};

type Reservations = BTreeMap<Id, Arc<str>>;

pub(crate) struct RegistryStorage {
    path: PathBuf,
    id_space: IdSpace,
    /// The content of the file, once this process has written it.
    stored: Arc<Mutex<Option<Reservations>>>,
    ring_path: PathBuf,
    ring: OnceCell<u64>,
}

impl RegistryStorage {
    /// Opens the file for this address. Each value of m has its own ring and file.
    pub(crate) fn open(directory: &Path, address: &str, id_space: IdSpace) -> anyhow::Result<Self> {
        Directory::create(directory)
            .with_context(|| format!("cannot open the directory {}", directory.display()))?;
        chassis::telemetry::report_disk_space(directory);
        let address = file_name(address);
        let path = directory.join(format!("{address}-m{}.ids", id_space.bits()));
        // Registries may share the default directory. In its own, a registry can also move.
        let is_shared = directory == Path::new(DEFAULT_DIRECTORY);
        let ring_path =
            if is_shared { path.with_extension("ring") } else { directory.join("ring") };
        let failed = || format!("cannot read {}", ring_path.display());
        let ring = match fs::read_to_string(&ring_path) {
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            text => {
                Some(text.with_context(failed)?.parse().map_err(undecodable).with_context(failed)?)
            }
        };
        Ok(Self {
            path,
            id_space,
            stored: Arc::default(),
            ring_path,
            ring: OnceCell::new_with(ring),
        })
    }

    pub(crate) fn has_ring(&self) -> bool {
        self.ring.initialized()
    }

    /// Stores the first ring that a node reports. Returns whether `ring` is the stored one.
    pub(super) async fn record_ring(&self, ring: u64) -> anyhow::Result<bool> {
        let path = self.ring_path.clone();
        let write = move || write_durably(&path, ring.to_string()).map(|()| ring);
        let stored =
            self.ring.get_or_try_init(|| async { anyhow::Ok(spawn_blocking(write).await??) });
        Ok(*stored.await? == ring)
    }

    /// Restores the ids of all nodes that may still run.
    pub(crate) async fn load(&self, lease: Duration) -> anyhow::Result<NodeTable> {
        let peers = self.read().with_context(|| format!("cannot read {}", self.path.display()))?;
        let mut table = NodeTable::new(self.id_space, lease);
        for (peer, state) in probe(peers).await {
            if state != ProcessState::Exited {
                table.restore(peer, state == ProcessState::MayRun);
            }
        }
        Ok(table)
    }

    fn read(&self) -> anyhow::Result<Vec<Peer>> {
        let text = match fs::read_to_string(&self.path) {
            Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
            text => text?,
        };
        let unknown = |line| undecodable(format!("the line {line:?} is not `ID ADDRESS`"));
        text.lines().map(|line| self.parse(line).ok_or_else(|| unknown(line))).collect()
    }

    fn parse(&self, line: &str) -> Option<Peer> {
        let (id, address) = line.split_once(' ')?;
        let id = id.parse().ok().map(Id).filter(|id| self.id_space.contains(*id))?;
        Some(Peer { id, address: address.into() })
    }

    /// Writes the ids if they have changed. It reads them under the lock, so that an older state
    /// never replaces a newer one.
    pub(crate) async fn store(
        &self,
        reservations: impl FnOnce() -> Reservations,
    ) -> anyhow::Result<()> {
        let mut stored = self.stored.clone().lock_owned().await;
        let reservations = reservations();
        if stored.as_ref() == Some(&reservations) {
            return Ok(());
        }
        let lines: Vec<_> =
            reservations.iter().map(|(id, address)| format!("{id} {address}\n")).collect();
        let path = self.path.clone();
        // The task keeps the lock even if the caller cancels its request.
        let write = move || {
            write_durably(&path, lines.concat())?;
            *stored = Some(reservations);
            anyhow::Ok(())
        };
        spawn_blocking(write).await?
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn released_files_are_read_and_written_unchanged() {
        let directory = testing::samples::copy("registry-fec8e2cb");
        let open = || RegistryStorage::open(directory.path(), "127.0.0.1:50080", IdSpace::new(5));
        let storage = open().unwrap();
        assert_eq!(storage.ring.get(), Some(&7_263_704_807_784_329_393));
        let peers = storage.read().unwrap();
        assert_eq!((peers.len(), peers[0].id, &*peers[0].address), (6, Id(2), "127.0.0.1:50083"));
        let released = fs::read(&storage.path).unwrap();
        storage
            .store(|| peers.into_iter().map(|peer| (peer.id, peer.address)).collect())
            .await
            .unwrap();
        assert_eq!(fs::read(&storage.path).unwrap(), released);

        for path in [&storage.path, &storage.ring_path] {
            fs::write(path, "format 2").unwrap();
            let error = format!("{:#}", open().and_then(|storage| storage.read()).unwrap_err());
            assert!(error.contains("cannot decode it") && !error.contains("delete"), "{error}");
        }
    }
}
