//! What commands, metrics and probes say while cores are down or catch up.
#![expect(clippy::disallowed_methods, reason = "the tests wait for real processes")]

use std::time::Duration;

use serde_json::{Value, json};
use tiebeam_api::route::{RouteState, RouteView};
use tiebeam_node::topics::batch::Record;
use tiebeam_node::topics::{ReadOptions, Start};
use tiebeam_testkit::{NodeFile, Process, Site, Wait};

use crate::topics::topic_with;
use crate::topics_groups::topics_client;
use crate::workflows::endpoint::Endpoint;

/// Longest wait for a state. It only affects how long a failing test takes.
const TIMEOUT: Duration = Duration::from_secs(120);
const WAIT: Wait = Wait::secs(TIMEOUT.as_secs());

/// Starts three cores, of which the first `founders` found the cluster, and waits until they are ready
/// and have all their replicas.
fn start(site: &Site, founders: usize) -> ([NodeFile; 3], [Process; 3]) {
    let files = site.cores::<3>(founders);
    let processes = files.each_ref().map(|file| site.start(&file.text()));
    WAIT.block_until("all cores are ready", || files.iter().all(is_ready));
    until_in_sync(&files[0], 19);
    (files, processes)
}

/// Waits until there are `count` groups, each with a leader and with all replicas in sync. A leader alone doesn't
/// prove that a group survives a loss: a majority may have founded it without the replica that is to survive.
pub(crate) fn until_in_sync(file: &NodeFile, count: usize) {
    let is_in_sync = |group: &&str| group.contains("healthy") && !group.contains("unknown") && !group.contains("none");
    file.until_cluster_status(|groups| groups.len() == count && groups.iter().all(is_in_sync));
}

/// Repeats `qa` until it exits with `code` and prints `text`. On a busy machine, a check may be unknown for a moment.
pub(crate) fn until_qa(file: &NodeFile, section: &str, code: i32, text: &str) -> String {
    let qa = || file.tiebeam(&["qa", "--section", section]);
    Wait::secs(90)
        .every_ms(200)
        .block_until_value(text, qa, |(found, printed)| *found == code && printed.contains(text))
        .1
}

fn get(file: &NodeFile, path: &str) -> Option<String> {
    let agent = ureq::Agent::from(ureq::Agent::config_builder().proxy(None).build());
    agent.get(format!("http://{}{path}", file.http)).call().ok()?.body_mut().read_to_string().ok()
}

fn is_ready(file: &NodeFile) -> bool {
    get(file, "/api/health").is_some()
}

/// Creates `scratch` with one partition on each core and ten records in each. Returns the partition on core 3.
fn create_scratch(file: &NodeFile) -> u32 {
    file.run_ok(&["topic", "create", "scratch", "--partitions", "3", "--replicas", "1"]);
    assert_eq!(topic_with(file, &["produce", "scratch"], "x\n".repeat(30).as_bytes()).0, 0);
    let described = file.run_ok(&["topic", "describe", "scratch", "--output", "json"]);
    let mut partitions = described.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    partitions.position(|partition| partition["leader"] == 3).unwrap() as u32
}

/// Returns the cells of the row of a table whose cell number `column` is `key`.
fn row<'a>(table: &'a str, column: usize, key: &str) -> Vec<&'a str> {
    let mut rows = table.lines().map(|line| line.split('|').skip(1).map(str::trim).collect::<Vec<_>>());
    rows.find(|cells| cells.get(column) == Some(&key)).unwrap_or_else(|| panic!("no {key} in\n{table}"))
}

/// Fails if a partition of which no node reports anything is forgotten, or if the other nodes suffer from it.
#[test]
fn offline_partition_is_named_everywhere_and_the_others_go_on() {
    let site = Site::new();
    let (files, [_first, _second, third]) = start(&site, 3);
    let file = &files[0];
    let lost = create_scratch(&files[0]);
    let name = format!("scratch/{lost}");
    let (code, refusal) = file.tiebeam(&["cluster", "can-stop", "core-3"]);
    assert!(code == 1 && refusal.contains(&format!("{name} would be offline")), "{refusal}");
    let (code, unknown) = file.tiebeam(&["cluster", "can-stop", "core-9"]);
    assert!(code == 1 && unknown.contains("\"core-9\" is unknown"), "{unknown}");
    let links = || row(&file.run_ok(&["cluster", "links"]), 0, "core-2")[1..4].join(" ");
    WAIT.block_until("gossip has spread the links", || links() == "direct - direct");

    drop(third);
    WAIT.block_until("the node that is down has no links", || links() == "direct - -");
    let gauges =
        ["offline\"} 1\n", "under_replicated\"} 20\n"].map(|end| format!("tiebeam_health_groups{{condition=\"{end}"));
    WAIT.block_until("the metrics count it", || {
        get(file, "/metrics").is_some_and(|text| gauges.iter().all(|of| text.contains(of)))
    });
    for section in ["groups", "topics"] {
        until_qa(file, section, 1, &format!("{section}     problem {name} is offline and has no leader"));
    }
    until_qa(file, "groups", 1, "warning 16 of 16 workflow partitions are under-replicated");
    let status = file.run_ok(&["cluster", "status"]);
    assert_eq!(row(&status, 1, &name)[2..9], ["3", "none", "0", "0", "", "offline", "3 down"]);
    assert_eq!(row(&status, 1, "meta")[7..9], ["under-replicated", "3 down"]);
    let described = file.run_ok(&["topic", "describe", "scratch"]);
    let cells = row(&described, 0, &lost.to_string());
    assert!(cells[1] == "none" && cells[6].starts_with("partition is offline") && cells[7] == "offline", "{described}");
    let (code, refusal) = file.tiebeam(&["cluster", "can-stop", "2"]);
    assert!(code == 1 && refusal.contains("without it meta, workflow/0"), "{refusal}");
    WAIT.block_until("the others are ready", || files[..2].iter().all(is_ready));
    file.run_ok(&["topic", "create", "late"]);
    WAIT.block_until("a topic that began with two replicas is under-replicated", || {
        row(&file.run_ok(&["topic", "describe", "late"]), 0, "0")[7] == "under-replicated"
    });

    assert_eq!(topic_with(file, &["produce", "scratch"], "y\n".repeat(30).as_bytes()).0, 0);
    let (code, read) = file.tiebeam(&["topic", "consume", "scratch"]);
    assert_eq!((code, read.lines().filter(|line| ["x", "y"].contains(line)).count()), (1, 50), "{read}");
    assert!(read.contains(&format!("partitions [{lost}] of scratch don't answer")), "{read}");

    let _third = site.start(&files[2].text());
    WAIT.block_until("all is well", || file.tiebeam(&["qa", "--section", "groups"]).1.contains("all is well"));
    assert_eq!(topic_with(file, &["produce", "scratch", "--partition", &lost.to_string()], b"z\n").0, 0);
}

/// Fails if `qa` waits for one timeout after the other, or suggests a command that needs the lost majority.
#[test]
fn qa_names_a_lost_majority_without_asking_it() {
    let site = Site::new();
    let (files, [_first, second, third]) = start(&site, 3);
    drop((second, third));
    WAIT.block_until("both are down", || files[0].tiebeam(&["cluster", "status"]).1.contains("2 down, 3 down"));
    let (code, qa) = files[0].tiebeam(&["qa"]);
    assert!(code == 1 && qa.contains("problem the keys are offline") && !qa.contains("can't be checked"), "{qa}");
    assert!(qa.contains("cluster recover") && !qa.contains("cluster remove"), "{qa}");
    let (code, refusal) = files[0].tiebeam(&["cluster", "remove", "3"]);
    assert!(code != 0 && refusal.contains("`tiebeam cluster recover`"), "{refusal}");
}

/// Fails if a record without a key goes to the offline partition, or if each page waited 5 s for it: the pages would
/// take longer than the test may.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn program_outside_the_cluster_does_not_wait_for_an_offline_partition() {
    let site = Site::new();
    let (files, [_first, _second, third]) = start(&site, 3);
    create_scratch(&files[0]);
    drop(third);
    WAIT.block_until("it is offline", || {
        files[0].run_ok(&["topic", "describe", "scratch"]).contains("partition is offline")
    });
    let topics = topics_client(&site, "reader", &files[0]);
    let read = async {
        topics.publish_all("scratch", vec![(None, Record::new("y")); 30]).await.unwrap();
        let mut cursor = topics.cursor("scratch", Start::Beginning, None).await.unwrap();
        for _ in 0..50 {
            let options = ReadOptions { records_max: 1, ..ReadOptions::default() };
            let page = topics.read("scratch", &cursor, &options).await.unwrap();
            assert_eq!(page.records.len(), 1);
            cursor = page.next;
        }
    };
    tiebeam_world::timeout(TIMEOUT, read).await.unwrap();
}

/// Fails if a core with an empty disk is ready before it votes in all its groups. One that isn't a founder has no
/// replica at all at first.
#[test]
fn wiped_core_is_ready_only_when_the_next_one_can_stop() {
    for founders in [3, 1] {
        let site = Site::new();
        let (files, [_first, second, third]) = start(&site, founders);
        for file in &files[founders..] {
            std::thread::scope(|scope| {
                let added = scope.spawn(|| files[0].run_ok(&["cluster", "add", &file.id.to_string(), "--wait"]));
                while !added.is_finished() {
                    // Its replicas arrive after its start, so they don't count.
                    let reasons = file.tiebeam(&["node", "health"]).1;
                    assert!(!reasons.contains("caught up") && !reasons.contains("opened"), "{reasons}");
                    std::thread::sleep(Duration::from_millis(50));
                }
            });
        }
        files[0].run_ok(&["topic", "create", "orders"]);
        let records = format!("{}\n", "x".repeat(50_000)).repeat(100);
        assert_eq!(topic_with(&files[0], &["produce", "orders"], records.as_bytes()).0, 0);
        assert_eq!(
            files[0].run_ok(&["cluster", "can-stop", "core-3", "--wait"]).lines().next(),
            Some("node core-3 can be stopped")
        );

        drop(third);
        std::fs::remove_dir_all(&files[2].dir).unwrap();
        let _third = site.start(&files[2].text());
        WAIT.block_until("the wiped core is ready", || is_ready(&files[2]));
        drop(second);
        assert_eq!(topic_with(&files[0], &["produce", "orders"], b"y\n").0, 0, "{founders} founders");
        files[0].run_ok(&["kv", "put", "a", "1"]);
    }
}

/// Fails if a core waits for a replica that has nothing to catch up with, and so never serves its other groups.
#[test]
fn wiped_core_gets_ready_although_one_of_its_groups_is_offline() {
    let site = Site::new();
    let files = site.cores::<5>(5);
    let mut processes = files.each_ref().map(|file| Some(site.start(&file.text())));
    WAIT.block_until("all cores are ready", || files.iter().all(is_ready));
    until_in_sync(&files[0], 19);
    let status = files[0].run_ok(&["cluster", "status"]);
    let voters: Vec<usize> =
        row(&status, 1, "workflow/0")[2].split(' ').take(3).map(|id| id.parse().unwrap()).collect();
    let wiped = &files[voters[0] - 1];
    let dead = voters[1] - 1;
    (processes[voters[0] - 1], processes[dead]) = (None, None);
    std::fs::remove_dir_all(&wiped.dir).unwrap();
    let _wiped = site.start(&wiped.text());
    WAIT.block_until("the wiped core is ready", || is_ready(wiped));
    assert!(row(&wiped.run_ok(&["cluster", "status"]), 1, "workflow/0")[7].starts_with("offline"));
}

#[test]
fn qa_fails_for_what_is_broken_although_the_node_has_no_list_of_problems() {
    let mut route = RouteView::default();
    route.name = "hook".to_owned();
    route.state = RouteState::Failing;
    let earlier = Endpoint::start(move |request, _| match request.path.as_str() {
        "/api/cluster/health" => (200, json!({ "problems": [], "groups": [], "topics": [] }).to_string()),
        "/api/routes" => (200, json!([route]).to_string()),
        "/api/services" => (200, json!([{ "service": "shop", "instances": 1, "passing": 0 }]).to_string()),
        "/metrics" => (200, "tiebeam_net_certificate_left_ratio 0.1\n".to_owned()),
        _ => (404, json!({ "error": "there is no such path" }).to_string()),
    });
    for (section, code, text) in [
        ("topics", 1, "problem route hook is failing"),
        ("services", 1, "problem no instance of shop passes"),
        ("machine", 1, "problem the certificate has 10 %"),
        ("workflows", 0, "0 problems, 1 warning"),
    ] {
        let arguments = ["qa", "--section", section, "--node", &earlier.address()];
        let output = std::process::Command::new(crate::EXE).args(arguments).output().unwrap();
        let has_text = String::from_utf8_lossy(&output.stdout).contains(text);
        assert!(output.status.code() == Some(code) && has_text, "{output:?}");
    }
}
