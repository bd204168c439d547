//! Data directories are deleted or moved while their nodes run.

use std::fs;

use tiebeam_node::wire::Role;
use tiebeam_testkit::{NodeFile, Site, Wait, http_request, http_status};

use crate::health::{until_in_sync, until_qa};

const LOST: &str = "files were deleted or replaced";

fn until_refuses_writes(node: &NodeFile) {
    let health = || node.tiebeam(&["node", "health"]);
    Wait::secs(60)
        .block_until_value("the node to notice", health, |(code, output)| *code == 1 && output.contains(LOST));

    let (code, refused) = node.tiebeam(&["kv", "put", "a", "unsaved"]);
    assert!(code == 1 && refused.contains(LOST), "{refused}");
}

#[test]
fn cluster_without_its_directories_takes_no_write_and_its_data_can_be_saved() {
    let site = Site::new();
    let files = site.cores::<3>(3);
    let _nodes = files.each_ref().map(|file| site.start(&file.text()));
    files[0].run_ok(&["topic", "create", "orders", "--partitions", "1"]);
    until_in_sync(&files[0], 20);
    files[0].run_ok(&["kv", "put", "a", "kept"]);
    let record = r#"{"records":[{"value":"pear"}]}"#;
    let json = "Content-Type: application/json\r\n";
    let publish = || http_request(files[0].http, "POST /api/topics/orders/records", json, record);
    let answer = publish();
    assert_eq!(http_status(&answer), 200, "{answer}");

    for file in &files {
        // The node may create a file while the directory is emptied.
        Wait::secs(60).block_until("the deletion", || fs::remove_dir_all(&file.dir).is_ok());
    }
    files.iter().for_each(until_refuses_writes);
    let refused = publish();
    assert!(http_status(&refused) == 503 && refused.contains(LOST), "{refused}");
    until_qa(&files[0], "machine", 1, LOST);

    // A supervisor would end a node that isn't live, and with it the last copy.
    assert_eq!(http_status(&http_request(files[0].http, "GET /api/live", "", "")), 200);
    let saved = site.path("keys.json");
    files[0].run_ok(&["kv", "backup", saved.to_str().unwrap()]);
    assert!(files[0].run_ok(&["topic", "consume", "orders"]).contains("pear"));

    let other = Site::new();
    let new = other.node(1, Role::Core);
    let _new = other.start(&new.text());
    new.run_ok(&["kv", "restore", saved.to_str().unwrap()]);
    assert_eq!(new.run_ok(&["kv", "get", "a"]), "kept");
}

#[test]
fn read_of_a_deleted_segment_names_the_offset_from_which_records_can_be_saved() {
    let site = Site::new();
    let file = site.node(1, Role::Core);
    let _node = site.start(&file.text());
    let publish = |value: &str| {
        let record = format!(r#"{{"records":[{{"value":"{value}"}}]}}"#);
        let json = "Content-Type: application/json\r\n";
        let answer = http_request(file.http, "POST /api/topics/orders/records", json, &record);
        assert_eq!(http_status(&answer), 200, "{answer}");
    };

    file.run_ok(&["topic", "create", "orders", "--partitions", "1", "--set", "segment.ms=1"]);
    publish("pear");
    let has_segment = || fs::read_dir(file.dir.join("topics/orders/0")).is_ok_and(|files| files.count() >= 2);
    Wait::secs(180).block_until("a segment", has_segment);
    file.run_ok(&["topic", "alter", "orders", "--set", "segment.ms=86400000"]);
    publish("plum");

    Wait::secs(60).block_until("the deletion", || fs::remove_dir_all(&file.dir).is_ok());
    until_refuses_writes(&file);

    let (code, printed) = file.tiebeam(&["topic", "consume", "orders"]);
    assert!(code == 1 && printed.contains("the log has the records from offset 1 on"), "{printed}");
    assert!(file.run_ok(&["topic", "consume", "orders", "--partition", "0", "--from", "1"]).contains("plum"));
}

#[test]
fn core_and_edge_continue_when_their_directories_are_moved_back() {
    let site = Site::new();
    let mut files = [site.node(1, Role::Core), site.node(2, Role::Edge)];
    tiebeam_testkit::set_founders(&mut files, 1);
    let _nodes = files.each_ref().map(|file| site.start(&file.text()));
    let away = site.path("away");

    for file in &files {
        file.run_ok(&["kv", "put", "a", "before"]);
        fs::rename(&file.dir, &away).unwrap();
        until_refuses_writes(file);

        fs::rename(&away, &file.dir).unwrap();
        Wait::secs(60).block_until("a write", || file.tiebeam(&["kv", "put", "a", "after"]).0 == 0);
    }
}
