//! The `damage` fault, which flips a bit in one node's file or cuts the file short.
//!
//! Damage does harm only if the node's copy is the one that counts. So the nemesis first lets a
//! minority fall behind, and then starts the damaged node together with only that minority. A node
//! that overlooks the damage completes a majority without the latest writes.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use command::Node;
use fs_err as fs;
use rand::Rng as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use tokio::time::sleep;

use super::{Nemesis, described};

/// Long enough for the running nodes to take over, and to acknowledge some writes.
const TAKEOVER_TIME: Duration = Duration::from_secs(3);
/// A file with less data than this holds no keys.
const SMALL_FILE_BYTES: usize = 512;

pub(super) struct DamagedFile {
    path: PathBuf,
    original: Vec<u8>,
    damaged: Vec<u8>,
}

impl Nemesis<'_> {
    /// Damages a file of the first of these nodes, which are all the nodes.
    pub(super) async fn damage(&mut self, nodes: &[Node]) -> anyhow::Result<()> {
        let (current, behind) = nodes.split_at(nodes.len() / 2 + 1);
        let victim = &current[0];
        let volume = self.cluster.volumes(&victim.service).pop().context("it has no volume")?;
        self.kill(behind).await?;
        sleep(TAKEOVER_TIME).await;
        self.kill(current).await?;
        let file = DamagedFile::choose(&volume, &mut self.schedule.random)?;
        fs::write(&file.path, &file.damaged)?;
        self.newest().damaged = Some(file);
        for node in behind.iter().chain([victim]) {
            self.cluster.start(&node.service).await.map_err(described)?;
        }
        sleep(TAKEOVER_TIME).await;
        Ok(())
    }
}

impl DamagedFile {
    /// Usually picks the end of the newest data, where damage resembles an interrupted write.
    fn choose(volume: &Path, random: &mut StdRng) -> anyhow::Result<Self> {
        let mut files = Vec::new();
        let mut paths = vec![volume.to_owned()];
        while let Some(path) = paths.pop() {
            if path.is_dir() {
                paths.extend(fs::read_dir(path)?.flatten().map(|entry| entry.path()));
            } else if let Some(last) = fs::read(&path)?.iter().rposition(|byte| *byte != 0) {
                files.push((SMALL_FILE_BYTES < last, fs::metadata(&path)?.modified()?, path, last));
            }
        }
        let chosen =
            if random.random_ratio(3, 4) { files.iter().max() } else { files.choose(random) };
        let (.., path, last) = chosen.cloned().context("it has stored nothing")?;
        let original = fs::read(&path)?;
        let mut damaged = original.clone();
        match random.random_range(0..4) {
            0 => damaged[last] ^= 1,
            1 => damaged[random.random_range(0..=last)] ^= 1,
            2 => damaged[last / 2..].fill(0),
            _ => damaged.truncate(last / 2),
        }
        Ok(Self { path, original, damaged })
    }

    /// Undoes the damage, unless the node has accepted the file and changed it.
    pub(super) fn repair(&self) -> anyhow::Result<()> {
        if fs::read(&self.path).is_ok_and(|bytes| bytes == self.damaged) {
            fs::write(&self.path, &self.original)?;
        }
        Ok(())
    }
}
