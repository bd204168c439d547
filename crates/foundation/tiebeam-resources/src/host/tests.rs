use tempfile::TempDir;

use super::*;

/// Returns a machine with 1,000 KiB of memory, of which the page cache fills most, and with these files.
fn host(groups: &str, files: &[(&str, &str)]) -> (Host, TempDir) {
    let root = tempfile::tempdir().unwrap();
    let write = |path: PathBuf, text: &str| {
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text).unwrap();
    };
    write(root.path().join("proc/meminfo"), "MemTotal:  1000 kB\nMemFree:  5 kB\nMemAvailable:  900 kB\n");
    write(root.path().join("proc/stat"), "cpu  9 9 9 9 9\ncpu0 1 2 3 500 600 4 5 6 70 80\ncpu1 100 0 0 0 0\nctxt 5\n");
    write(root.path().join("proc/self/cgroup"), groups);
    files.iter().for_each(|(path, text)| write(root.path().join("sys/fs/cgroup").join(path), text));
    (Host { root: root.path().to_owned() }, root)
}

#[test]
fn machine_counts_without_its_page_cache_if_no_group_has_a_limit() {
    let unlimited = [("memory/a/memory.limit_in_bytes", "9223372036854771712\n"), ("a/memory.max", "max\n")];
    let (host, _root) = host("4:memory:/a\n0::/a\n", &unlimited);
    assert_eq!(host.memory(), Some(Memory { limit_bytes: 1_024_000, used_bytes: 102_400 }));
    assert_eq!(host.cpu_quota(), None);
    assert_eq!(host.busy_time(|core| core == 0), Some(Duration::from_millis(210)));
}

#[test]
fn fullest_of_nested_groups_counts_without_what_can_be_reclaimed() {
    let files = [
        ("pod/memory.max", "8000\n"),
        ("pod/memory.current", "8000\n"),
        ("pod/memory.stat", "anon 7000\ninactive_file 500\nactive_file 300\nslab_reclaimable 200\n"),
        ("pod/cpu.max", "150000 100000\n"),
        ("pod/cpu.stat", "usage_usec 2000\n"),
        ("pod/node/memory.max", "max\n"),
        ("pod/node/memory.high", "4000\n"),
        ("pod/node/memory.current", "4000\n"),
        ("pod/node/memory.stat", "anon 1000\ninactive_file 3000\n"),
        ("pod/node/cpu.max", "max 100000\n"),
    ];
    let (host, _root) = host("0::/pod/node\n", &files);
    let node = Memory { limit_bytes: 4000, used_bytes: 1000 };
    let pod = Memory { limit_bytes: 8000, used_bytes: 7000 };
    assert_eq!((host.memories(), host.memory()), (vec![node, pod], Some(pod)));
    assert_eq!(host.cpu_quota(), Some(CpuQuota { millis: 1500, time: Duration::from_millis(2) }));
}

#[test]
fn container_finds_its_group_of_version_1_at_the_root() {
    let files = [
        ("memory/memory.limit_in_bytes", "5000\n"),
        ("memory/memory.stat", "rss 1\ntotal_cache 4000\ntotal_rss_huge 0\ntotal_rss 900\ntotal_shmem 100\n"),
        ("cpu/cpu.cfs_quota_us", "50000\n"),
        ("cpu/cpu.cfs_period_us", "100000\n"),
        ("cpuacct/cpuacct.usage", "3000000\n"),
    ];
    let (host, _root) = host("5:cpuset:/\n4:memory:/docker/c1\n2:cpu,cpuacct:/docker/c1\n", &files);
    assert_eq!(host.memory(), Some(Memory { limit_bytes: 5000, used_bytes: 1000 }));
    assert_eq!(host.cpu_quota(), Some(CpuQuota { millis: 500, time: Duration::from_millis(3) }));
}
