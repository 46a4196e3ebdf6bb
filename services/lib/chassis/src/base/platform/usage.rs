//! Reads the memory and CPU time of another process. Only Linux provides them, in `/proc`.

use std::fs;
use std::time::Duration;

/// Linux counts CPU time in ticks of this length on every architecture that we build for.
const TICK: Duration = Duration::from_millis(10);

/// The resources that a process has used since it started.
#[derive(Clone, Copy, Debug)]
pub struct Usage {
    /// Its highest resident memory, in MiB.
    pub peak_mib: u64,
    /// Its time on all cores.
    pub cpu_time: Duration,
}

impl Usage {
    /// Returns `None` if there is no such process, or the operating system doesn't tell.
    pub fn of(pid: u32) -> Option<Self> {
        let read = |file| fs::read_to_string(format!("/proc/{pid}/{file}")).ok();
        let status = read("status")?;
        let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:"))?;
        let peak_kib: u64 = peak.trim_end_matches("kB").trim().parse().ok()?;
        // The user and system times follow the name, which may contain spaces: proc_pid_stat(5).
        let stat = read("stat")?;
        let times = stat.rsplit_once(')')?.1.split_whitespace().skip(11).take(2);
        let ticks: u32 = times.filter_map(|ticks| ticks.parse::<u32>().ok()).sum();
        Some(Self { peak_mib: peak_kib >> 10, cpu_time: TICK * ticks })
    }
}
