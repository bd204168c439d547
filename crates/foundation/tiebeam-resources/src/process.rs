//! Reads what single processes use from `/proc` (proc(5)). The functions return `None` if there is none.

use std::collections::BTreeMap;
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
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let processes = entries.filter(|entry| entry.file_name().as_encoded_bytes().iter().all(u8::is_ascii_digit));
    let mut groups = BTreeMap::new();
    for text in processes.filter_map(|process| fs::read(process.path().join("stat")).ok()) {
        if let Some(stat) = Stat::parse(&String::from_utf8_lossy(&text)) {
            *groups.entry(stat.group).or_default() += stat.own + stat.children;
        }
    }
    groups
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

/// The process group and the CPU times in `/proc/PID/stat`.
#[derive(Debug, PartialEq, Eq)]
struct Stat {
    group: u32,
    own: Duration,
    children: Duration,
}

impl Stat {
    fn parse(text: &str) -> Option<Self> {
        // The program's name may contain spaces. It ends at the last closing parenthesis, before the third field.
        let fields: Vec<&str> = text.rsplit(')').next()?.split_whitespace().collect();
        let number = |field: usize| fields.get(field - 3)?.parse::<u64>().ok();
        let time = |user, system| Some(Duration::from_millis((number(user)? + number(system)?) * TICK_MS));
        Some(Self { group: number(5)?.try_into().ok()?, own: time(14, 15)?, children: time(16, 17)? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_of_a_program_may_have_spaces_and_parentheses() {
        let stat = Stat::parse("71 (a) b (c) S 1 70 69 0 -1 4194304 9 0 0 0 120 30 7 3 20 0 1 0 5\n");
        assert_eq!(
            stat,
            Some(Stat { group: 70, own: Duration::from_millis(1500), children: Duration::from_millis(100) })
        );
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
