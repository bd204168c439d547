//! Kills the node's largest program before its container runs out of memory, as earlyoom does for a machine.
//!
//! Kubernetes sets `memory.oom.group` and lets a container make no cgroups. So the kernel would kill the node together
//! with the program.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process_group};
use tiebeam_resources::{Level, Resource, ResourceMonitor};
use tiebeam_world::{blocking, sleep, tick};

/// The memory that must stay free is the smaller of these bytes and the limit divided by [`RESERVE_SHARE`].
const RESERVE_BYTES: u64 = 256 << 20;
const RESERVE_SHARE: u64 = 20;

/// The divisor for the share of the limit below which killing a program doesn't help.
const SMALL_SHARE: u64 = 100;

const CHECK_INTERVAL: Duration = Duration::from_millis(25);

/// How long the memory of a killed program may take to show as free.
const RELEASE_TIME: Duration = Duration::from_secs(1);

/// Returns whether the cgroup in the directory `group` has a limit at which the kernel kills all its processes.
pub(crate) fn is_needed(group: &Path) -> bool {
    let number = |file: &str| fs::read_to_string(group.join(file)).ok()?.trim().parse::<u64>().ok();
    number("memory.oom.group") == Some(1) && number("memory.max").is_some()
}

/// Returns only if the search for a program panics, or the runtime ends.
pub(crate) async fn run(monitor: ResourceMonitor) {
    loop {
        tick(CHECK_INTERVAL).await;
        if is_exhausted(&monitor) {
            let limit_bytes = monitor.capacity().memory_bytes;
            if blocking(move || kill_largest(Path::new("/proc"), limit_bytes)).await.is_err() {
                return;
            }
            sleep(RELEASE_TIME).await;
        }
    }
}

fn is_exhausted(monitor: &ResourceMonitor) -> bool {
    monitor.alarms().iter().any(|alarm| {
        let reserve = RESERVE_BYTES.min(alarm.limit / RESERVE_SHARE);
        alarm.resource == Resource::Memory && alarm.level == Level::Refusing && alarm.used > alarm.limit - reserve
    })
}

/// Kills the largest process group that a child of this process leads, and returns its id.
fn kill_largest(proc_dir: &Path, limit_bytes: u64) -> Option<u64> {
    let mut group_bytes = BTreeMap::<u64, u64>::new();
    let mut leaders = Vec::new();
    for process in fs::read_dir(proc_dir).ok()?.flatten().filter_map(|entry| Process::read(&entry.path())) {
        *group_bytes.entry(process.group).or_default() += process.bytes;
        if process.id == process.group && process.parent == u64::from(std::process::id()) {
            leaders.push(process);
        }
    }

    let largest = leaders.iter().max_by_key(|leader| group_bytes[&leader.group])?;
    let bytes = group_bytes[&largest.group];
    if bytes < limit_bytes / SMALL_SHARE {
        return None;
    }

    let group = Pid::from_raw(i32::try_from(largest.group).ok()?)?;
    kill_process_group(group, Signal::KILL).ok()?;
    tracing::error!(
        program = %largest.name,
        pid = largest.id,
        bytes,
        limit_bytes,
        "killed the largest program, since the container is running out of memory; hint: raise the container's limit"
    );
    Some(largest.group)
}

struct Process {
    name: String,
    id: u64,
    parent: u64,
    group: u64,
    /// Its resident memory that the kernel can't reclaim.
    bytes: u64,
}

impl Process {
    fn read(dir: &Path) -> Option<Self> {
        let status = fs::read(dir.join("status")).ok()?;
        let status = String::from_utf8_lossy(&status);
        let word = |key: &str| status.lines().find_map(|line| line.strip_prefix(key))?.split_whitespace().next();
        let number = |key: &str| word(key)?.parse::<u64>().ok();
        Some(Self {
            name: word("Name:")?.to_owned(),
            id: number("Pid:")?,
            parent: number("PPid:")?,
            group: number("NSpgid:")?,
            bytes: (number("RssAnon:")? + number("RssShmem:")?) * 1024,
        })
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
    use std::process::{Command, Stdio};

    use tiebeam_resources::{Capacity, Usage};

    use super::*;

    #[test]
    fn only_a_limited_group_that_dies_as_a_whole_needs_the_guard() {
        let group = tempfile::tempdir().unwrap();
        assert!(!is_needed(group.path()));
        for (whole, limit, expected) in [("1\n", "4096\n", true), ("0\n", "4096\n", false), ("1\n", "max\n", false)] {
            fs::write(group.path().join("memory.oom.group"), whole).unwrap();
            fs::write(group.path().join("memory.max"), limit).unwrap();
            assert_eq!(is_needed(group.path()), expected);
        }
    }

    #[test]
    fn reserve_of_a_large_container_is_less_than_its_share() {
        let monitor = ResourceMonitor::default();
        let cases: [(u64, u64, bool); 4] =
            [(1000, 950, false), (1000, 951, true), (9000, 8744, false), (9000, 8745, true)];
        for (limit_mib, used_mib, expected) in cases {
            let capacity = Capacity { memory_bytes: limit_mib << 20, ..Capacity::default() };
            monitor.record(capacity, Usage { memory_bytes: used_mib << 20, ..Usage::default() });
            assert_eq!(is_exhausted(&monitor), expected, "{used_mib} of {limit_mib}");
        }
    }

    #[test]
    fn own_program_whose_processes_use_the_most_is_killed() {
        let start = |()| Command::new("cat").stdin(Stdio::piped()).process_group(0).spawn();
        let children = [(); 3].map(start).map(Result::unwrap);
        let ids: Vec<u64> = children.iter().map(|child| u64::from(child.id())).collect();
        let own = u64::from(std::process::id());
        assert_eq!(Process::read(Path::new("/proc/self")).unwrap().id, own);

        // The second program has a worker, and the third isn't the node's.
        let table =
            [(ids[0], own, ids[0], 30), (ids[1], own, ids[1], 20), (0, ids[1], ids[1], 20), (ids[2], 0, ids[2], 90)];
        let proc_dir = tempfile::tempdir().unwrap();
        for (id, parent, group, kib) in table {
            let dir = proc_dir.path().join(id.to_string());
            fs::create_dir(&dir).unwrap();
            let status =
                format!("Name: cat\nPid: {id}\nPPid: {parent}\nNSpgid: {group}\nRssAnon: {kib} kB\nRssShmem: 0 kB\n");
            fs::write(dir.join("status"), status).unwrap();
        }
        assert_eq!(kill_largest(proc_dir.path(), 1 << 30), None);
        assert_eq!(kill_largest(proc_dir.path(), 1 << 20), Some(ids[1]));
        // Waiting closes the input, at which the others end.
        assert_eq!(children.map(|mut child| child.wait().unwrap().signal()), [None, Some(9), None]);
    }
}
