//! A flow from topic to topic on three nodes, of which some are killed, and the workers of the flow as well.

use std::collections::BTreeMap;
use std::path::Path;

use tiebeam_demo::hourly::{COUNTS_TOPIC, SOURCE_TOPIC};
use tiebeam_node::topics::batch::Record;
use tiebeam_node::topics::{ReadOptions, Start, Topics};
use tiebeam_testkit::{NodeFile, Process, Site};

use crate::topics_groups::topics_client;

const PARTITIONS: u32 = 4;
const FLIGHTS: usize = 30_000;

/// The carriers of flights and the hours for which they were planned, as milliseconds since 1970.
fn flights() -> Vec<(String, i64)> {
    let data = Path::new(env!("CARGO_WORKSPACE_DIR")).join("crates/node/tiebeam-demo/data/flights.csv.zst");
    let text = String::from_utf8(zstd::decode_all(std::fs::File::open(data).unwrap()).unwrap()).unwrap();
    let flight = |row: &str| {
        let columns: Vec<&str> = row.split(',').collect();
        (columns[9].to_owned(), hour_of(columns[18]))
    };
    text.lines().skip(1).take(FLIGHTS).map(flight).collect()
}

/// Reads a time of 2013, such as `2013-01-01T10:00:00Z`.
fn hour_of(text: &str) -> i64 {
    tiebeam_units::parse_timestamp(text).unwrap()
}

/// Publishes all flights, and then one record far in the future to each partition, which completes the hours before.
async fn publish(topics: Topics, flights: Vec<(String, i64)>) {
    for part in flights.chunks(1_000) {
        let record = |(carrier, time): &(String, i64)| {
            (None, Record { timestamp_ms: *time, ..Record::new("").with_key(carrier.clone()) })
        };
        // A batch that was acknowledged late could be published twice, so it must succeed the first time.
        topics.publish_all(SOURCE_TOPIC, part.iter().map(record).collect()).await.unwrap();
    }
    let last = |partition| (Some(partition), Record { timestamp_ms: i64::MAX / 2, ..Record::new("").with_key("last") });
    topics.publish_all(SOURCE_TOPIC, (0..PARTITIONS).map(last).collect()).await.unwrap();
}

/// Kills the workers of the flow on all nodes that answer; returns how many there were.
fn kill_workers(nodes: &[NodeFile]) -> usize {
    let mut killed = 0;
    for node in nodes {
        let (code, tree) = node.tiebeam(&["actor", "tree", "--output", "json"]);
        let lines = if code == 0 { tree.lines().collect() } else { Vec::new() };
        for line in lines.into_iter().filter(|line| line.contains("host::Consumer<")) {
            let actor: serde_json::Value = serde_json::from_str(line).unwrap();
            let pid = actor["pid"].as_str().unwrap();
            killed += usize::from(node.tiebeam(&["actor", "kill", pid]).0 == 0);
        }
    }
    killed
}

async fn counts(topics: &Topics) -> Vec<(String, i64, u64)> {
    let mut cursor = topics.cursor(COUNTS_TOPIC, Start::Beginning, None).await.unwrap();
    let mut counts = Vec::new();
    loop {
        let page = topics.read(COUNTS_TOPIC, &cursor, &ReadOptions::default()).await.unwrap();
        if page.records.is_empty() {
            return counts;
        }
        counts.extend(page.records.into_iter().map(|(_, record)| {
            let carrier = String::from_utf8(record.key.unwrap().to_vec()).unwrap();
            let value = String::from_utf8(record.value.unwrap().to_vec()).unwrap();
            let (hour, count) = value.split_once(',').unwrap();
            (carrier, hour.parse().unwrap(), count.parse().unwrap())
        }));
        cursor = page.next;
    }
}

/// Fails if a flight is counted twice or not at all, or if a count is written twice.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn flights_per_hour_and_carrier_are_exact_though_workers_and_nodes_are_killed() {
    let site = Site::new();
    let nodes = site.cores::<3>(3);
    let start = |node: &NodeFile| Process::start(&site.write(&(node.text() + "[apps.hourly]\n")));
    let mut running: Vec<Option<Process>> = nodes.iter().map(|node| Some(start(node))).collect();
    running.iter().flatten().for_each(|node| drop(node.until("node started")));
    // The client is connected to the node that stays.
    let topics = topics_client(&site, "airline", &nodes[0]);
    for topic in [SOURCE_TOPIC, COUNTS_TOPIC] {
        topics.create(topic, PARTITIONS).await.unwrap();
    }

    let flights = flights();
    let publishing = tiebeam_node::world::spawn("test.publish", publish(topics.clone(), flights.clone()));
    let mut killed = 0;
    for victim in [1, 2, 1] {
        killed += kill_workers(&nodes);
        drop(running[victim].take());
        tiebeam_node::world::sleep(std::time::Duration::from_secs(2)).await;
        let node = start(&nodes[victim]);
        node.until("a majority of the voters is reached");
        running[victim] = Some(node);
        killed += kill_workers(&nodes);
    }
    publishing.await.unwrap();
    assert!(killed >= 4, "{killed} workers were killed");

    let mut expected: BTreeMap<(String, i64), u64> = BTreeMap::new();
    for flight in flights {
        *expected.entry(flight).or_default() += 1;
    }
    let mut found = Vec::new();
    while found.len() < expected.len() {
        tiebeam_node::world::sleep(std::time::Duration::from_millis(200)).await;
        found = counts(&topics).await;
    }
    found.sort();
    let expected: Vec<_> = expected.into_iter().map(|((carrier, hour), count)| (carrier, hour, count)).collect();
    assert_eq!(found, expected);
}
