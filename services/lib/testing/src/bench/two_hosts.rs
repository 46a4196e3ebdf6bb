//! Two hosts, which are network namespaces, and the link between them. It is the link that the
//! end-to-end tests use, so it delays real packets, whichever program has sent them.

use std::fmt::Debug;
use std::fs::File;
use std::io::{BufRead as _, BufReader, Write as _};
use std::os::fd::AsFd as _;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result};
use rustix::thread::move_into_link_name_space;

use super::figures::Section;
use crate::cluster::Cluster;

/// The host on which the clients run.
const NEAR: Host = Host { namespace: "bench-near", ip: "192.168.1.1" };
const FAR: Host = Host { namespace: "bench-far", ip: "192.168.1.2" };
/// Reads round trips in seconds, and keeps the link up until its input ends.
const LINK: &str = "
import sys
from support import link
hosts = dict(host.split('=') for host in sys.argv[2:])
with link.connect(hosts, megabits=int(sys.argv[1]), round_trip=0) as set_delay:
    print('ready', flush=True)
    for line in sys.stdin:
        set_delay(float(line) / 2)";

struct Host {
    namespace: &'static str,
    ip: &'static str,
}

/// While this exists, the current thread is on the near host.
#[derive(Debug)]
pub struct TwoHosts {
    link: Child,
    own_namespace: File,
}

impl TwoHosts {
    /// Connects the hosts without a delay. Returns `None` if the link has failed and printed why.
    pub fn connect(megabits: u32) -> Result<Option<Self>> {
        let own_namespace = File::open("/proc/thread-self/ns/net")?;
        let mut python = Command::new("python3");
        python.current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../../../tests/e2e"));
        python.args(["-Bc", LINK, &megabits.to_string()]);
        python.args([NEAR, FAR].map(|Host { namespace, ip }| format!("{namespace}={ip}")));
        python.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut link = python.spawn().context("cannot start python3")?;
        let mut lines = BufReader::new(link.stdout.take().expect("it is piped")).lines();
        let hosts = Self { link, own_namespace };
        lines.next().map(|_| NEAR.enter().map(|()| hosts)).transpose()
    }

    /// The result of a measurement for which [`Self::connect`] has returned `None`.
    pub fn skipped(title: &str) -> Vec<Section> {
        let mut section = Section::new(title, "");
        section.note("skipped, because it needs root and iproute2");
        vec![section]
    }

    /// Changes the round trip for the packets that are sent from now on.
    pub fn set_round_trip(&self, round_trip: Duration) -> Result<()> {
        let mut input = self.link.stdin.as_ref().expect("it is piped");
        Ok(writeln!(input, "{}", round_trip.as_secs_f64())?)
    }

    /// Gives these nodes addresses on the near host, and on the far one.
    pub fn place<Id: Copy + Debug + Ord>(&self, nodes: &mut Cluster<Id>, near: &[Id], far: &[Id]) {
        near.iter().for_each(|id| nodes.move_to(*id, NEAR.ip));
        far.iter().for_each(|id| nodes.move_to(*id, FAR.ip));
    }

    /// Starts a node on the host that has its address.
    pub fn run<Id: Copy + Debug + Ord>(&self, nodes: &mut Cluster<Id>, id: Id) -> Result<()> {
        if nodes.address(id).starts_with(FAR.ip) {
            FAR.enter()?;
        }
        nodes.run(id);
        NEAR.enter()
    }
}

impl Drop for TwoHosts {
    fn drop(&mut self) {
        // The next run replaces any namespace that is left over.
        let _ = move_into_link_name_space(self.own_namespace.as_fd(), None);
        let _ = self.link.wait();
    }
}

impl Host {
    fn enter(&self) -> Result<()> {
        let namespace = File::open(format!("/run/netns/{}", self.namespace))?;
        Ok(move_into_link_name_space(namespace.as_fd(), None)?)
    }
}
