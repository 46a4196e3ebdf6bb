//! Keeps one greedy command from taking its worker with it. Kubernetes sets `memory.oom.group` in a
//! container's cgroup (version 2), so Linux kills all of its processes when its memory runs out.

use std::fs;
use std::path::Path;

/// Where a container sees its own cgroup.
pub(crate) const OWN: &str = "/sys/fs/cgroup";

/// Returns the memory limit for a command's processes in bytes, if this cgroup calls for one.
pub(crate) fn memory_limit(cgroup: &Path) -> Option<u64> {
    let read = |name| fs::read_to_string(cgroup.join(name)).ok()?.trim().parse::<u64>().ok();
    read("memory.oom.group").filter(|kills_all| *kills_all == 1)?;
    Some(read("memory.max")? / 4 * 3)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_are_limited_only_where_the_worker_would_die_with_them() {
        let cgroup = tempfile::tempdir().unwrap();
        assert_eq!(memory_limit(cgroup.path()), None);
        for (group, max, limit) in [(1, "1024", Some(768)), (0, "1024", None), (1, "max", None)] {
            fs::write(cgroup.path().join("memory.oom.group"), format!("{group}\n")).unwrap();
            fs::write(cgroup.path().join("memory.max"), format!("{max}\n")).unwrap();
            assert_eq!(memory_limit(cgroup.path()), limit);
        }
    }
}
