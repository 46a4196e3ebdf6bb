//! Measures the overlay and the relay on two hosts, which are network namespaces. The link between
//! them is the one that the end-to-end tests use.

use std::fs::File;
use std::io::{BufRead as _, BufReader};
use std::os::fd::AsFd as _;
use std::process::{Child, Command, Stdio};

use anyhow::{Context as _, Result};
use rustix::thread::move_into_link_name_space;
use testing::bench::figures::Section;
use testing::cluster::Cluster;

use super::Schedule;
use super::cluster::{overlay_node, relay_node, until_complete};
use super::throughput::compare;

const TITLE: &str = "two hosts, 10 Mbit/s, 80 ms round trip";
/// Each host's namespace, address and processes. The clients run on the last one.
const HOSTS: [(&str, &str, &str); 2] =
    [("overlay-bench-2", "192.168.1.2", "CEF"), ("overlay-bench-1", "192.168.1.1", "ABD")];
/// Keeps the link up until its input ends.
const LINK: &str = "
import sys
from support import link
with link.connect(dict(host.split('=') for host in sys.argv[1:]), megabits=10, round_trip=0.08):
    print('ready', flush=True)
    sys.stdin.read()";

pub(super) async fn measure(rounds: usize) -> Result<Vec<Section>> {
    let Some(mut link) = connect_hosts()? else {
        let mut section = Section::new(TITLE, "");
        section.note("skipped, because it needs root and iproute2");
        return Ok(vec![section]);
    };
    let own_namespace = File::open("/proc/self/ns/net")?;
    let overlay = start(overlay_node).await?;
    let relay = start(relay_node).await?;
    // A quick round would end after two requests.
    let schedule = Schedule { rounds, ..Schedule::THOROUGH };
    let mut sections = Vec::new();
    for in_flight in [1, 64] {
        sections.push(compare(TITLE, [&overlay, &relay], in_flight, schedule).await?);
    }
    move_into_link_name_space(own_namespace.as_fd(), None)?;
    link.wait()?;
    Ok(sections)
}

/// Returns the process that carries the packets, unless it has failed and printed the reason.
fn connect_hosts() -> Result<Option<Child>> {
    let mut python = Command::new("python3");
    python.current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/e2e"));
    python.args(["-Bc", LINK]).args(HOSTS.map(|(name, ip, _)| format!("{name}={ip}")));
    python.stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut link = python.spawn().context("cannot start python3")?;
    let mut lines = BufReader::new(link.stdout.take().expect("it is piped")).lines();
    Ok(lines.next().is_some().then_some(link))
}

/// Starts each host's processes from inside its namespace, and stays on the last host.
async fn start(launch: fn(&Cluster<char>, char) -> Command) -> Result<Cluster<char>> {
    let mut nodes = Cluster::new(launch);
    for (_, ip, ids) in HOSTS {
        ids.chars().for_each(|id| nodes.move_to(id, ip));
    }
    for (name, _, ids) in HOSTS {
        move_into_link_name_space(File::open(format!("/run/netns/{name}"))?.as_fd(), None)?;
        nodes.run_all(ids.chars());
    }
    until_complete(&nodes).await?;
    Ok(nodes)
}
