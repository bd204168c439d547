//! The files of topics on real nodes.

use std::fs;
use std::path::{Path, PathBuf};

use tiebeam_node::wire::Role;
use tiebeam_testkit::{NodeFile, Site, Wait};

const WAIT: Wait = Wait::secs(180).every_ms(50);

/// Returns the segments of the topic `archive` in `dir`.
fn segments(dir: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(dir.join("archive/0")).into_iter().flatten().map(|entry| entry.unwrap().path());
    paths.filter(|path| path.extension().is_some_and(|extension| extension == "log")).collect()
}

/// Fails if records don't reach the directory that their topic names, if a lost segment needs an operator, or if a
/// deleted topic keeps its files, also on a node that was down.
#[test]
fn segments_are_in_the_named_directory_are_repaired_and_go_with_their_topic() {
    let site = Site::new();
    let files = site.cores::<3>(3);
    let cold = |file: &NodeFile| site.path(&format!("cold-{}", file.id));
    let start =
        |file: &NodeFile| site.start(&format!("{}\n[topics.directories]\ncold = {:?}\n", file.text(), cold(file)));
    let [_first, _second, third] = files.each_ref().map(start);
    let create = ["topic", "create", "archive", "--directory", "cold", "--set", "segment.ms=1"];
    WAIT.block_until("the cores have named their directories", || files[0].tiebeam(&create).0 == 0);
    let agent = ureq::Agent::from(ureq::Agent::config_builder().proxy(None).build());
    let url = format!("http://{}/api/topics/archive/records", files[0].http);
    agent.post(url).content_type("application/json").send(r#"{"records":[{"value":"kept"}]}"#).unwrap();
    let has_record = |file: &NodeFile| {
        let has = |path: &PathBuf| fs::read(path).unwrap().windows(4).any(|bytes| bytes == b"kept");
        segments(&cold(file)).iter().any(has)
    };
    WAIT.block_until("each replica has a segment", || files.iter().all(has_record));
    assert!(!files[2].dir.join("topics/archive").exists());
    // The snapshot follows the segment. Without it, the replica would find the record in its log.
    WAIT.block_until("the snapshot is written", || {
        fs::read_dir(files[2].dir.join("snapshots"))
            .unwrap()
            .any(|entry| entry.unwrap().path().extension().is_some_and(|extension| extension == "snap"))
    });

    drop(third);
    fs::remove_dir_all(cold(&files[2]).join("archive")).unwrap();
    let third = start(&files[2]);
    third.until("segment was copied again");
    assert!(has_record(&files[2]));

    drop(third);
    files[0].run_ok(&["topic", "delete", "archive"]);
    let _third = start(&files[2]);
    WAIT.block_until("the files are gone", || files.iter().all(|file| !cold(file).join("archive").exists()));
}

#[test]
fn storage_check_names_a_damaged_segment() {
    let site = Site::new();
    let file = site.node(1, Role::Core);
    let node = site.start(&file.text());
    file.run_ok(&["topic", "create", "archive", "--set", "segment.ms=1"]);
    let agent = ureq::Agent::from(ureq::Agent::config_builder().proxy(None).build());
    let url = format!("http://{}/api/topics/archive/records", file.http);
    agent.post(url).content_type("application/json").send(r#"{"records":[{"value":"kept"}]}"#).unwrap();
    let dir = file.dir.join("topics");
    WAIT.block_until("the segment has its index", || {
        segments(&dir).iter().any(|path| path.with_extension("index").exists())
    });
    node.stop();
    let check = || file.tiebeam(&["storage", "check", "--dir", file.dir.to_str().unwrap()]);
    assert!(matches!(check(), (0, printed) if printed.contains("archive/0: offsets 0..1")), "{:?}", check());

    let path = segments(&dir).remove(0);
    let mut bytes = fs::read(&path).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    fs::write(&path, bytes).unwrap();
    assert!(matches!(check(), (1, printed) if printed.contains(path.to_str().unwrap())), "{:?}", check());
}
