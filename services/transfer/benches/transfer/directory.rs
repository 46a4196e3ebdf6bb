//! Sends a directory of small files with `ensemble transfer put`, and with `rsync --fsync` to a
//! daemon on the same disk.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::process::Command;
use std::time::{Duration, Instant};

use testing::bench::figures::{Figure, Section};
use testing::bench::process::{POLL_INTERVAL, free_addresses, output, poll};
use testing::bench::up::{self, Up};
use testing::process::Process;

use crate::relay::{self, Link};

const FILES: usize = 1_000;
const FILES_PER_DIRECTORY: usize = 20;
const FILE_BYTES: usize = 8_000;
const DELAY: Duration = Duration::from_millis(20);

pub(crate) async fn measure(rounds: usize) -> anyhow::Result<Vec<Section>> {
    let up = Up::start(&["transfer"], &[]).await?;
    let directory = tempfile::tempdir_in("/var/tmp")?;
    let tree = directory.path().join("tree");
    let mut random = blake3::Hasher::new().finalize_xof();
    for number in 0..FILES {
        let parent = tree.join((number / FILES_PER_DIRECTORY).to_string());
        let mut content = [0; FILE_BYTES];
        random.fill(&mut content);
        fs::create_dir_all(&parent)?;
        fs::write(parent.join(number.to_string()), content)?;
    }
    let [daemon, far_daemon, far_server] = free_addresses();
    let configuration = directory.path().join("rsyncd.conf");
    let owner = tree.metadata()?;
    let module = format!(
        "[files]\npath = {}\nread only = no\nuse chroot = no\nuid = {}\ngid = {}\n",
        directory.path().display(),
        owner.uid(),
        owner.gid()
    );
    fs::write(&configuration, module)?;
    let mut command = up.beside("rsync");
    command.args(["--daemon", "--no-detach", "--address=127.0.0.1"]);
    command.arg(format!("--port={}", daemon.port())).arg("--config").arg(configuration);
    let process = Process::run(&mut command);
    poll([&process], POLL_INTERVAL, async || Ok(std::net::TcpStream::connect(daemon).map(drop)?))
        .await?;
    let server = up.address("TRANSFER_PORT");
    tokio::spawn(relay::run(
        far_server,
        server,
        Link { rate: f64::MAX, delay: DELAY, loss: u64::MAX },
    ));
    tokio::spawn(relay::run_tcp(far_daemon, daemon, DELAY));

    let mut section = Section::new("a directory of 1,000 small files", "rsync --fsync");
    for (delay, server, daemon) in
        [(0, server, daemon), (DELAY.as_millis(), far_server, far_daemon)]
    {
        let mut times = [const { [Vec::new(), Vec::new()] }; 2];
        for round in 0..rounds {
            let name = format!("copy-{delay}-{round}");
            // The second copy under a name finds every file unchanged.
            for [ours, baseline] in &mut times {
                let mut put = up.beside(up::program()?);
                put.args(["transfer", "put"]).arg(&tree).arg(format!("{server}/{name}"));
                ours.push(time(put).await?);
                let mut rsync = up.beside("rsync");
                rsync.args(["--archive", "--fsync"]).arg(tree.join(""));
                rsync.arg(format!("rsync://{daemon}/files/{name}"));
                baseline.push(time(rsync).await?);
            }
        }
        for (state, [ours, baseline]) in ["new", "unchanged"].into_iter().zip(&times) {
            section.add(Figure::of_rounds(
                format!("{state}, {delay} ms each way"),
                "ms",
                ours,
                baseline,
            ));
        }
    }
    Ok(vec![section])
}

/// Runs a command, and returns its time in milliseconds.
async fn time(mut command: Command) -> anyhow::Result<f64> {
    let started = Instant::now();
    tokio::task::spawn_blocking(move || output(&mut command)).await??;
    Ok(started.elapsed().as_secs_f64() * 1e3)
}
