//! A node whose disk is damaged or lost recovers from the other nodes.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use tiebeam_node::wire::Role;
use tiebeam_testkit::{NodeFile, Process, Site, Wait};

use crate::health::until_in_sync;

/// The bytes at the end of a log that was closed cleanly. Without them, the log is treated as after a power loss.
const CLOSED_BYTES: usize = 33;

/// Returns the non-empty files below `dir`, recursively. The files `cores` and `ballast` are left out, since one only has
/// hints where to find other nodes, and the other only takes space.
fn files(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    let all = entries.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] });
    // The node can run without these: it logs that `starts` is damaged, and its replicas rejoin their groups. It skips
    // and counts a damaged event in `spool`, which is empty unless the node stopped before its last events were stored.
    // It writes a damaged `first-epoch` or `lost-cores-epoch` again, and asks for admission if `location` is damaged.
    // `lock` has the byte of the last probe of the disk.
    let dispensable = ["ballast", "cores", "first-epoch", "location", "lock", "lost-cores-epoch", "spool", "starts"];
    let is_needed = |path: &PathBuf| !dispensable.iter().any(|name| path.ends_with(name));
    all.filter(|path| path.metadata().unwrap().len() > 0 && is_needed(path)).collect()
}

/// Flips a bit at several positions in each file of a stopped node, one after the other, and checks that
/// `storage check` names the file each time. The last flipped bit, which is in the log, is not undone.
fn damage(node: &NodeFile) {
    let mut files = files(&node.dir);
    files.sort_by_key(|path| path.extension().is_some_and(|extension| extension == "wal"));
    assert!(files.len() >= 2, "{files:?}");
    for path in &files {
        let intact = fs::read(path).unwrap();
        for part in 0..6 {
            let mut bytes = intact.clone();
            bytes[(intact.len() - CLOSED_BYTES) * part / 6] ^= 1;
            fs::write(path, bytes).unwrap();
            let (code, printed) = node.tiebeam(&["storage", "check", "--dir", node.dir.to_str().unwrap()]);
            assert!(code == 1 && printed.contains(path.to_str().unwrap()), "{} part {part}: {printed}", path.display());
            assert!(printed.contains("hint: tiebeam storage repair"), "{printed}");
        }
        if path != files.last().unwrap() {
            fs::write(path, intact).unwrap();
        }
    }
}

/// Fails if damaged data were served, or if a node without its data didn't get it back from the others. In the end only
/// the two repaired nodes run.
#[test]
fn damaged_node_and_lost_node_recover_from_the_others() {
    let site = Site::new();
    let files = site.cores::<3>(3);
    let [mut second, mut third] = [&files[1], &files[2]].map(|file| site.start(&file.text()));
    let first = site.start(&files[0].text());
    files[0].run_ok(&["kv", "put", "a", "kept"]);
    until_in_sync(&files[0], 19);
    // One group for the key store, and 16 for workflows.
    let votes = |node: &Process| (0..17).for_each(|_| drop(node.until("replica votes")));

    second.stop();
    damage(&files[1]);
    second = site.start(&files[1].text());
    votes(&second);
    assert!(files[1].dir.join("damaged-1/wal").exists());
    let events = || files[0].tiebeam(&["events", "--kind", "node.repaired", "--output", "json"]).1;
    Wait::secs(60).block_until_value("the event", events, |printed| printed.contains("is corrupt at byte"));

    third.stop();
    fs::remove_dir_all(&files[2].dir).unwrap();
    third = site.start(&files[2].text());
    votes(&third);

    drop(first);
    assert_eq!(files[1].run_ok(&["kv", "get", "a"]), "kept");
    files[2].run_ok(&["kv", "put", "a", "changed"]);
}

/// Flips a bit in the log of a stopped node, and checks that its start fails and leaves the log as it is.
fn refuse_damaged(site: &Site, node: &NodeFile) -> String {
    let segment = files(&node.dir.join("wal")).remove(0);
    let mut bytes = fs::read(&segment).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(&segment, &bytes).unwrap();

    let refused = site.refused(&node.text());
    assert!(refused.contains("is corrupt at byte") && refused.contains("hint: tiebeam storage repair"), "{refused}");
    assert!(fs::read(&segment).unwrap() == bytes && !node.dir.join("damaged-1").exists());
    refused
}

#[test]
fn damaged_core_with_the_only_replica_of_a_partition_waits_for_an_operator() {
    let site = Site::new();
    let files = site.cores::<3>(3);
    let [_first, _second, third] = files.each_ref().map(|file| site.start(&file.text()));
    until_in_sync(&files[0], 19);
    files[0].run_ok(&["topic", "create", "scratch", "--partitions", "3", "--replicas", "1"]);
    until_in_sync(&files[0], 22);
    third.stop();

    let refused = refuse_damaged(&site, &files[2]);
    assert!(refused.contains("a partition of topic scratch has no replica on another core"), "{refused}");

    let (code, printed) = files[2].tiebeam(&["storage", "repair", "--dir", files[2].dir.to_str().unwrap()]);
    assert!(code == 0 && printed.contains("damaged-1"), "{printed}");
    site.start(&files[2].text()).until("replica votes");
}

#[test]
fn restored_disk_with_the_only_replica_of_a_partition_is_a_problem() {
    let site = Site::new();
    let files = site.cores::<3>(3);
    let [_first, _second, third] = files.each_ref().map(|file| site.start(&file.text()));
    until_in_sync(&files[0], 19);
    files[0].run_ok(&["topic", "create", "scratch", "--partitions", "3", "--replicas", "1"]);
    files[0].run_ok(&["topic", "create", "orders", "--partitions", "3"]);
    until_in_sync(&files[0], 25);

    let snapshot = site.path("snapshot");
    third.stop();
    assert!(Command::new("cp").arg("-a").arg(&files[2].dir).arg(&snapshot).status().unwrap().success());
    let third = site.start(&files[2].text());
    until_in_sync(&files[0], 25);
    assert!(!files[0].tiebeam(&["qa"]).1.contains("gone back in time"), "an ordinary restart loses nothing");

    third.stop();
    fs::remove_dir_all(&files[2].dir).unwrap();
    fs::rename(&snapshot, &files[2].dir).unwrap();
    let _third = site.start(&files[2].text());
    let qa = || files[0].tiebeam(&["qa"]).1;
    Wait::secs(60).block_until_value("the problem", qa, |printed| printed.contains("has the only replica of scratch"));

    // A partition that has caught up stays whole when it loses its other replicas.
    files[0].run_ok(&["topic", "delete", "scratch"]);
    files[0].run_ok(&["topic", "alter", "orders", "--replicas", "1", "--wait"]);
    Wait::secs(60).block_until_value("the end of the problem", qa, |printed| !printed.contains("gone back in time"));
}

#[test]
fn damaged_single_node_waits_for_an_operator() {
    let site = Site::new();
    let node = site.node(1, Role::Core);
    let running = site.start(&node.text());
    node.run_ok(&["kv", "put", "a", "kept"]);
    running.stop();

    refuse_damaged(&site, &node);
}
