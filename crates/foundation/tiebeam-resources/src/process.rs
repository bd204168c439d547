//! Reads what single processes use from `/proc` (proc(5)). The functions return `None` if there is none.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::time::Duration;

use rustix::io::Errno;
use rustix::process::{Resource, getrlimit};

use crate::host::{Host, TICK_MS, field};

/// Returns the resident memory of this process, in bytes.
#[must_use]
pub fn memory_bytes() -> Option<u64> {
    Some(field(&fs::read_to_string("/proc/self/status").ok()?, "VmRSS:")? * 1024)
}

/// Returns how much memory this process may use: the lowest limit of its control groups, or the machine's memory.
#[must_use]
pub fn memory_bytes_max() -> Option<u64> {
    Host::local().memories().iter().map(|memory| memory.limit_bytes).min()
}

/// Returns how long this process has computed.
#[must_use]
pub fn cpu_time() -> Option<Duration> {
    Some(Stat::parse(&fs::read_to_string("/proc/self/stat").ok()?)?.own)
}

/// Returns how long the processes of each process group have computed, with the children that they have waited for.
/// The key is the group's id. This reads a file for each process, so call it once for all groups, where blocking is
/// allowed.
#[must_use]
pub fn group_cpu_times() -> BTreeMap<u32, Duration> {
    let mut groups = BTreeMap::new();
    for stat in read_stats().values() {
        *groups.entry(stat.group).or_default() += stat.own + stat.children;
    }
    groups
}

/// What the processes of a program use together.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
#[doc(hidden)]
pub struct ProgramUsage {
    /// How long they have computed, with the children that they have waited for.
    pub cpu_time: Duration,
    /// The sum of their resident memory. A page that several of them share counts for each.
    pub memory_bytes: u64,
}

/// Returns what each process group uses with its descendants, by the group's id. Descendants count because some
/// servers, such as PostgreSQL, give each child a group of its own. This blocks like [`group_cpu_times`].
#[must_use]
#[doc(hidden)]
pub fn program_usages() -> BTreeMap<u32, ProgramUsage> {
    add_to_ancestors(&read_stats())
}

fn add_to_ancestors(processes: &BTreeMap<u32, Stat>) -> BTreeMap<u32, ProgramUsage> {
    let mut usages = BTreeMap::<u32, ProgramUsage>::new();
    for stat in processes.values() {
        let lineage = std::iter::successors(Some(stat), |stat| processes.get(&stat.parent));
        // The processes aren't read at once, so an id that was used again meanwhile can close a circle.
        let groups: BTreeSet<u32> = lineage.take(processes.len()).map(|ancestor| ancestor.group).collect();

        for group in groups {
            let usage = usages.entry(group).or_default();
            usage.cpu_time += stat.own + stat.children;
            usage.memory_bytes += stat.resident_pages * rustix::param::page_size() as u64;
        }
    }
    usages
}

/// Reads all processes, by their ids.
fn read_stats() -> BTreeMap<u32, Stat> {
    let read = |entry: fs::DirEntry| {
        let id = entry.file_name().to_str()?.parse().ok()?;
        let text = fs::read(entry.path().join("stat")).ok()?;
        Some((id, Stat::parse(&String::from_utf8_lossy(&text))?))
    };
    fs::read_dir("/proc").into_iter().flatten().flatten().filter_map(read).collect()
}

/// Returns the number of files and sockets that this process has open.
#[must_use]
pub fn open_files() -> Option<u64> {
    match fs::read_dir("/proc/self/fd") {
        Ok(open) => Some(open.count() as u64),
        // Counting takes a file handle, too.
        Err(error) => (Errno::from_io_error(&error)? == Errno::MFILE).then(open_files_max),
    }
}

/// Returns the number of files and sockets that this process may have open.
#[must_use]
pub fn open_files_max() -> u64 {
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}

/// Returns an error text if no more files can be opened, by this process or on the whole machine.
#[must_use]
pub fn open_files_exhausted() -> Option<String> {
    let error = File::open("/dev/null").err()?;
    match Errno::from_io_error(&error)? {
        Errno::MFILE => Some(format!(
            "too many open files: the process has reached its limit of {}; \
             hint: raise its limit (ulimit -n, LimitNOFILE)",
            open_files_max()
        )),
        Errno::NFILE => {
            Some("too many open files: the machine has reached its limit; hint: raise fs.file-max".to_owned())
        }
        _ => None,
    }
}

/// The parent, the process group, the CPU times and the memory in `/proc/PID/stat`.
#[derive(Debug, PartialEq, Eq)]
struct Stat {
    parent: u32,
    group: u32,
    own: Duration,
    children: Duration,
    resident_pages: u64,
}

impl Stat {
    fn parse(text: &str) -> Option<Self> {
        // The program's name may contain spaces. It ends at the last closing parenthesis, before the third field.
        let fields: Vec<&str> = text.rsplit(')').next()?.split_whitespace().collect();
        let number = |field: usize| fields.get(field - 3)?.parse::<u64>().ok();
        let time = |user, system| Some(Duration::from_millis((number(user)? + number(system)?) * TICK_MS));
        Some(Self {
            parent: number(4)?.try_into().ok()?,
            group: number(5)?.try_into().ok()?,
            own: time(14, 15)?,
            children: time(16, 17)?,
            resident_pages: number(24)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_of_a_program_may_have_spaces_and_parentheses() {
        let stat = Stat::parse("71 (a) b (c) S 1 70 69 0 -1 4194304 9 0 0 0 120 30 7 3 20 0 1 0 5 8192 2\n");
        assert_eq!(
            stat,
            Some(Stat {
                parent: 1,
                group: 70,
                own: Duration::from_millis(1500),
                children: Duration::from_millis(100),
                resident_pages: 2
            })
        );
    }

    #[test]
    fn program_has_its_orphans_and_the_children_that_left_its_group() {
        let second = Duration::from_secs(1);
        let stat = |parent, group| Stat { parent, group, own: second, children: Duration::ZERO, resident_pages: 1 };
        let program = [(10, stat(2, 10)), (11, stat(1, 10)), (12, stat(10, 12)), (13, stat(12, 12))];
        let others = [(2, stat(1, 2)), (20, stat(21, 20)), (21, stat(20, 20))];
        let usages = add_to_ancestors(&program.into_iter().chain(others).collect());

        let memory_bytes = 4 * rustix::param::page_size() as u64;
        assert_eq!(usages[&10], ProgramUsage { cpu_time: 4 * second, memory_bytes });
        assert_eq!(usages[&20].cpu_time, 2 * second);
    }

    #[test]
    fn own_process_is_part_of_its_group() {
        while cpu_time().unwrap().is_zero() {}
        let own = cpu_time().unwrap();
        let group = Stat::parse(&fs::read_to_string("/proc/self/stat").unwrap()).unwrap().group;
        assert!(group_cpu_times()[&group] >= own);
        assert!((1..memory_bytes_max().unwrap()).contains(&memory_bytes().unwrap()));
        assert!((3..open_files_max()).contains(&open_files().unwrap()));
    }
}
