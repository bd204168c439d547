//! Reports the resource usage of this process under the usual Prometheus names, and manages its limits.

use std::fs::File;
use std::path::Path;

use rustix::io::Errno;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tiebeam_http::otlp;
use tiebeam_metrics::Scrape;
use tiebeam_storage::disk::{Disk, RealDisk};

use crate::telemetry;

/// The number of clock ticks in a second, which is the same on all Linux systems.
const TICKS: f64 = 100.0;

/// The divisor for the share of file descriptors that HTTP connections may take. The rest is for the log, snapshots and
/// other nodes.
const HTTP_SHARE: u64 = 4;
/// The smallest limit of HTTP connections, however few file descriptors the process may have.
const HTTP_CONNECTIONS_MIN: usize = 8;

/// The divisor for the share of memory that the log's cache may take.
const LOG_CACHE_SHARE: u64 = 16;

/// The root of the control groups.
const CONTROL_GROUPS: &str = "/sys/fs/cgroup";

fn read(file: &str) -> String {
    std::fs::read_to_string(format!("/proc/self/{file}")).unwrap_or_default()
}

/// Returns how much memory the process has, in bytes, or `None` if there is no `/proc`.
pub(crate) fn memory_bytes() -> Option<u64> {
    let status = read("status");
    let kilobytes = status.lines().find_map(|line| line.strip_prefix("VmRSS:")?.trim().strip_suffix(" kB"))?;
    kilobytes.parse::<u64>().ok().map(|kilobytes| kilobytes * 1024)
}

/// Writes the metrics of this process, if there is a `/proc`, and those of the disk with its directory.
pub(crate) fn measure(dir: &Path, scrape: &mut Scrape) {
    // The program's name may contain spaces. It ends at the last closing parenthesis (proc(5)).
    let stat = read("stat");
    let fields: Vec<f64> = stat.rsplit(')').next().unwrap_or("").split(' ').map(|f| f.parse().unwrap_or(0.0)).collect();
    if let [user, system] = fields.get(12..14).unwrap_or_default() {
        let help = "Time that the process has computed.";
        scrape.counter("process_cpu_seconds_total", help, (user + system) / TICKS);
    }
    if let Some(bytes) = memory_bytes() {
        scrape.gauge("process_resident_memory_bytes", "Memory that the process has.", bytes);
    }
    if let Ok(open) = std::fs::read_dir("/proc/self/fd") {
        scrape.gauge("process_open_fds", "Files and sockets that the process has open.", open.count());
    }
    scrape.gauge("process_max_fds", "Files and sockets that the process may have open.", open_files_max());
    let help = "Log lines dropped since they could not be written at once.";
    scrape.counter("tiebeam_node_dropped_log_lines_total", help, telemetry::dropped_lines());
    let help = "Spans of traces dropped since the collector didn't take them in time.";
    scrape.counter("tiebeam_node_dropped_spans_total", help, otlp::dropped_spans());
    if let Ok(disk) = RealDisk.space(dir) {
        scrape.gauge("tiebeam_storage_disk_bytes", "Size of the disk with the node's directory.", disk.total_bytes);
        scrape.gauge("tiebeam_storage_disk_free_bytes", "What the node may still write to that disk.", disk.free_bytes);
    }
}

/// Makes the system use memory pages of 4 KiB instead of 2 MiB for this process. The allocator spreads small objects
/// over many pages, so with large ones an idle node takes 60 MiB more. For programs that mainly run a node. Call it
/// first in `main`.
pub fn disable_huge_pages() {
    // Systems without large pages, or without this option, work as well.
    let _ = rustix::thread::disable_transparent_huge_pages(true);
}

/// Raises the soft limit of open files to the hard limit, and returns it. The usual soft limit exists only for programs
/// that use `select`.
pub(crate) fn raise_open_files_max() -> u64 {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    if current != maximum
        && let Err(error) = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum })
    {
        tracing::warn!(%error, ?current, ?maximum, "limit of open files can't be raised");
    }
    open_files_max()
}

/// Returns the number of files and sockets that the process may have open.
fn open_files_max() -> u64 {
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}

/// Returns how much memory the process may use, in bytes. That is the machine's memory, or the limit of a control
/// group, as in a container.
pub(crate) fn memory_bytes_max() -> u64 {
    let read = |path: &Path| std::fs::read_to_string(path).unwrap_or_default();
    let total = read("/proc/meminfo".as_ref());
    let total = total.lines().find_map(|line| line.strip_prefix("MemTotal:")?.trim().strip_suffix(" kB")?.parse().ok());
    let total = total.map_or(u64::MAX, |kilobytes: u64| kilobytes * 1024);
    // Each line is `ID:CONTROLLERS:PATH` (cgroups(7)); version 2 names no controllers.
    let groups = read("/proc/self/cgroup".as_ref());
    let limits = groups.lines().filter_map(|line| {
        let mut fields = line.splitn(3, ':').skip(1);
        let (root, file) = match fields.next()? {
            "" => (Path::new(CONTROL_GROUPS).to_owned(), "memory.max"),
            "memory" => (Path::new(CONTROL_GROUPS).join("memory"), "memory.limit_in_bytes"),
            _ => return None,
        };
        let group = Path::new(fields.next()?);
        // The limits of all parent groups apply as well. A group without a limit has the value `max`.
        let limit = |above: &Path| read(&root.join(above.strip_prefix("/").ok()?).join(file)).trim().parse().ok();
        group.ancestors().filter_map(limit).min()
    });
    limits.min().unwrap_or(u64::MAX).min(total)
}

/// Returns the size of the log's cache for this memory limit, in bytes.
pub(crate) fn log_cache_bytes(memory_bytes_max: u64) -> usize {
    let usual = tiebeam_storage::Config::new("").cache_bytes_max;
    usize::try_from(memory_bytes_max / LOG_CACHE_SHARE).unwrap_or(usize::MAX).min(usual)
}

/// Returns the largest number of HTTP connections for this limit of open files.
pub(crate) fn http_connections_max(open_files_max: u64) -> usize {
    let share = usize::try_from(open_files_max / HTTP_SHARE).unwrap_or(usize::MAX);
    share.clamp(HTTP_CONNECTIONS_MIN, tiebeam_admin::CONNECTIONS_MAX)
}

/// Returns an error text if no more files can be opened, by this process or on the whole machine.
pub(crate) fn open_files_exhausted() -> Option<String> {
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

#[cfg(test)]
mod tests {
    use super::*;

    /// Fails if the log's cache can exhaust the memory of a small container.
    #[test]
    fn log_cache_leaves_most_memory_to_other_parts() {
        assert_eq!([192 << 20, 1 << 30, 24 << 30].map(log_cache_bytes), [12 << 20, 64 << 20, 64 << 20]);
        assert!((1 << 20..u64::MAX).contains(&memory_bytes_max()), "{}", memory_bytes_max());
    }

    /// Fails if HTTP clients can take the file descriptors that other parts of the node need.
    #[test]
    fn http_connections_leave_most_open_files_to_other_parts() {
        assert_eq!([0, 64, 128, 1024, 1 << 20, u64::MAX].map(http_connections_max), [8, 16, 32, 256, 1024, 1024]);
    }
}
