//! Reads a process's memory and CPU time on Linux.

use std::fs;
use std::time::{Duration, Instant};

use anyhow::Context as _;

use crate::process::Process;

/// Linux counts CPU time in ticks of this length on every architecture that we build for.
const TICK_MS: u64 = 10;

/// A process's memory usage, in MiB.
#[derive(Clone, Copy, Debug, Default)]
pub struct Memory {
    /// Resident memory, including pages that other processes share.
    pub resident: f64,
    /// Resident memory, where each shared page counts in proportion (PSS).
    pub proportional: f64,
}

/// Returns a process's memory usage.
pub fn memory(pid: u32) -> anyhow::Result<Memory> {
    let path = format!("/proc/{pid}/smaps_rollup");
    let text = fs::read_to_string(&path).context(path)?;
    let resident = mebibytes(&text, "Rss:").context("smaps_rollup has no Rss field")?;
    let proportional = mebibytes(&text, "Pss:").context("smaps_rollup has no Pss field")?;
    Ok(Memory { resident, proportional })
}

/// Returns the highest memory usage among these processes.
pub fn largest_memory<'a>(
    processes: impl IntoIterator<Item = &'a Process>,
) -> anyhow::Result<Memory> {
    let mut largest = Memory::default();
    for process in processes {
        let memory = memory(process.pid())?;
        largest.resident = largest.resident.max(memory.resident);
        largest.proportional = largest.proportional.max(memory.proportional);
    }
    Ok(largest)
}

/// Returns a process's peak resident memory, in MiB.
pub fn peak_memory(pid: u32) -> anyhow::Result<f64> {
    let path = format!("/proc/{pid}/status");
    let text = fs::read_to_string(&path).context(path)?;
    mebibytes(&text, "VmHWM:").context("the status file has no VmHWM field")
}

fn mebibytes(text: &str, field: &str) -> Option<f64> {
    let value = text.lines().find_map(|line| line.strip_prefix(field))?;
    let kibibytes: f64 = value.trim().strip_suffix("kB")?.trim().parse().ok()?;
    Some(kibibytes / 1024.0)
}

/// Returns a process's CPU time, including that of threads that have exited.
#[cfg(target_os = "linux")]
pub fn cpu_time(pid: u32) -> anyhow::Result<Duration> {
    let clock = nix::time::clock_getcpuclockid(nix::unistd::Pid::from_raw(pid.try_into()?));
    let time = clock.and_then(nix::time::clock_gettime);
    Ok(time.with_context(|| format!("reading the CPU time of process {pid}"))?.into())
}

/// Fails, because only Linux reports another process's CPU time in this way.
#[cfg(not(target_os = "linux"))]
pub fn cpu_time(_: u32) -> anyhow::Result<Duration> {
    anyhow::bail!("the benchmarks need Linux")
}

/// Watches processes for a while, and returns their combined CPU usage in percent of one core.
pub async fn cpu_percent<'a>(
    processes: impl IntoIterator<Item = &'a Process> + Clone,
    duration: Duration,
) -> anyhow::Result<f64> {
    let used = || {
        let times = processes.clone().into_iter().map(|process| cpu_time(process.pid()));
        times.sum::<anyhow::Result<Duration>>()
    };
    let before = used()?;
    let started = Instant::now();
    tokio::time::sleep(duration).await;
    let used = used()? - before;
    Ok(used.as_secs_f64() / started.elapsed().as_secs_f64() * 100.0)
}

/// Returns the CPU time of the whole machine, including steal time.
pub fn machine_time() -> anyhow::Result<Duration> {
    let text = fs::read_to_string("/proc/stat").context("/proc/stat")?;
    let ticks = busy_ticks(&text).context("/proc/stat has no CPU times")?;
    Ok(Duration::from_millis(TICK_MS * ticks))
}

fn busy_ticks(stat: &str) -> Option<u64> {
    let fields = stat.lines().find_map(|line| line.strip_prefix("cpu "))?;
    let fields: Vec<u64> =
        fields.split_ascii_whitespace().map(str::parse).collect::<Result<_, _>>().ok()?;
    // Fields 4 and 5 are idle time; fields 9 and 10 are part of earlier ones.
    let busy = fields.iter().take(8).enumerate().filter(|(index, _)| ![3, 4].contains(index));
    Some(busy.map(|(_, ticks)| ticks).sum())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Tokio's blocking threads exit after ten idle seconds.
    #[test]
    fn cpu_time_includes_threads_that_have_exited() {
        let used = || cpu_time(std::process::id()).unwrap();
        let goal = used() + Duration::from_millis(100);
        std::thread::spawn(move || while used() < goal {}).join().unwrap();
        assert!(goal <= used());
    }

    #[test]
    fn busy_time_excludes_idle_time() {
        let stat = "cpu  100 20 3 9000000000 800 4 5 6 7 8\ncpu0 1 2 3 4 5 6 7 8 9 10\n";
        assert_eq!(busy_ticks(stat), Some(100 + 20 + 3 + 4 + 5 + 6));
    }

    #[test]
    fn memory_is_read_in_mebibytes() {
        let text = "00-ff ---p 0 00:00 0 [rollup]\nRss:                2560 kB\nPss: 512 kB\n";
        assert_eq!(mebibytes(text, "Rss:"), Some(2.5));
        assert_eq!(mebibytes(text, "Pss:"), Some(0.5));
        assert_eq!(mebibytes(text, "Swap:"), None);
    }
}
