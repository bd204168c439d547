//! Reports the resource usage of this process under the usual Prometheus names, and manages its limits.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tiebeam_http::otlp;
use tiebeam_metrics::Scrape;
use tiebeam_resources::ResourceMonitor;
use tiebeam_resources::process::{cpu_time, memory_bytes, open_files, open_files_max};
use tiebeam_storage::disk::Space;

use crate::telemetry;

/// The divisor for the share of file descriptors that HTTP connections may take. The rest is for the log, snapshots and
/// other nodes.
const HTTP_SHARE: u64 = 4;
/// The smallest limit of HTTP connections, however few file descriptors the process may have.
const HTTP_CONNECTIONS_MIN: usize = 8;

/// The divisor for the share of memory that the log's cache may take.
const LOG_CACHE_SHARE: u64 = 16;

/// Writes the metrics of this process, if there is a `/proc`, and those of the disk with its directory.
pub(crate) fn measure(resources: &ResourceMonitor, scrape: &mut Scrape) {
    if let Some(time) = cpu_time() {
        scrape.counter("process_cpu_seconds_total", "CPU time of the process.", time.as_secs_f64());
    }
    if let Some(bytes) = memory_bytes() {
        scrape.gauge("process_resident_memory_bytes", "Resident memory of the process.", bytes);
    }
    if let Some(open) = open_files() {
        scrape.gauge("process_open_fds", "Files and sockets that the process has open.", open);
    }
    scrape.gauge(
        "process_max_fds",
        "Limit of open files and sockets. A node raises it to the hard limit.",
        open_files_max(),
    );

    let runtime = tiebeam_world::shards::main_runtime();
    let help = "Worker threads of the node. It has as many shards of each kind, up to 64.";
    scrape.gauge("tiebeam_node_worker_threads", help, runtime.metrics().num_workers());
    let shards = tiebeam_world::shards::busy_times(&runtime).into_iter();
    let rows = shards.map(|(thread, time)| ([thread], time.as_secs_f64()));
    let help =
        "Time in which each thread for Raft and the network (`shard-N`) or for the ingress (`proxy-N`) was busy.";
    scrape.counters("tiebeam_node_shard_busy_seconds_total", help, ["thread"], rows);

    let help = "Log lines dropped because standard error was blocked.";
    scrape.counter("tiebeam_node_dropped_log_lines_total", help, telemetry::dropped_lines());
    let help = "Spans of traces dropped because the collector didn't take them in time.";
    scrape.counter("tiebeam_node_dropped_spans_total", help, otlp::dropped_spans());

    if let Some(disk) = disk_space(resources) {
        scrape.gauge("tiebeam_storage_disk_bytes", "Size of the disk with the node's directory.", disk.total_bytes);
        scrape.gauge(
            "tiebeam_storage_disk_free_bytes",
            "Bytes that the node may still write to the disk with its directory.",
            disk.free_bytes,
        );
    }
}

/// Returns the space of the data directory's volume at the last sample. Asking a volume that hangs would block.
pub(crate) fn disk_space(resources: &ResourceMonitor) -> Option<Space> {
    let total_bytes = resources.capacity().disk_bytes;
    let free_bytes = total_bytes.saturating_sub(resources.usage().disk_bytes);
    (total_bytes > 0).then_some(Space { total_bytes, free_bytes })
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

#[cfg(test)]
mod tests {
    use super::*;

    /// Fails if the log's cache can exhaust the memory of a small container.
    #[test]
    fn log_cache_leaves_most_memory_to_other_parts() {
        assert_eq!([192 << 20, 1 << 30, 24 << 30].map(log_cache_bytes), [12 << 20, 64 << 20, 64 << 20]);
    }

    /// Fails if HTTP clients can take the file descriptors that other parts of the node need.
    #[test]
    fn http_connections_leave_most_open_files_to_other_parts() {
        assert_eq!([0, 64, 128, 1024, 1 << 20, u64::MAX].map(http_connections_max), [8, 16, 32, 256, 1024, 1024]);
    }
}
