//! The dashboard's pages of topics on real nodes: searching, publishing, resetting groups, charts, and an outage.

use serde_json::json;
use tiebeam_node::topics::Offset;
use tiebeam_node::topics::group::Delivery;
use tiebeam_node::wire::Role;
use tiebeam_testkit::{NodeFile, Process, Site, Wait, http_request};

use crate::dashboard::submit;
use crate::topics_groups::topics_client;

/// 2025-01-01 00:00 UTC.
const START_MS: i64 = 1_735_689_600_000;

/// Returns a page without the style and the script before its content.
fn page(node: &NodeFile, address: &str) -> String {
    let answer = http_request(node.http, &format!("GET /{address}"), "", "");
    answer.split_once("<main").map_or_else(|| panic!("{address}: {answer}"), |(_, main)| main.to_owned())
}

fn until_page_says(node: &NodeFile, address: &str, text: &str) -> String {
    let what = format!("{address:?} says {text:?}");
    Wait::secs(120).every_ms(200).block_until_value(&what, || page(node, address), |page| page.contains(text))
}

fn start(site: &Site, node: &NodeFile) -> Process {
    let running = site.start(&node.text());
    node.run_ok(&["topic", "create", "orders", "--partitions", "2"]);
    running
}

/// Publishes 120 records, a minute apart, to two partitions in turn.
fn fill(node: &NodeFile) {
    let record = |n: i64| json!({ "partition": n % 2, "timestamp_ms": START_MS + n * 60_000, "key": format!("k{}", n % 10), "value": format!("Order-{n};") });
    let body = json!({ "records": (0..120).map(record).collect::<Vec<_>>() }).to_string();
    let answer =
        http_request(node.http, "POST /api/topics/orders/records", "Content-Type: application/json\r\n", &body);
    assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
}

/// Follows a search to its end. Returns the numbers of the records on each page.
fn search(node: &NodeFile, query: &str) -> Vec<Vec<u32>> {
    let mut pages = Vec::new();
    let mut next = Some(format!("records?topic=orders&{query}"));
    while let Some(address) = next {
        let page = page(node, &address);
        let number = |rest: &str| rest.split_once(';').unwrap().0.parse().unwrap();
        pages.push(page.split("<code>Order-").skip(1).map(number).collect());
        next =
            page.split_once("\" rel=\"next\"").map(|(link, _)| link.rsplit('"').next().unwrap().replace("&amp;", "&"));
        assert_eq!(next.is_none(), page.contains("has reached the end"), "{page}");
    }
    pages
}

#[test]
fn search_finds_each_record_once_and_continues_where_it_stopped() {
    let site = Site::new();
    let node = site.node(1, Role::Core);
    let _running = start(&site, &node);
    fill(&node);
    let pages = search(&node, "text=order-");
    assert_eq!(pages.iter().map(Vec::len).collect::<Vec<_>>(), [50, 50, 20]);
    assert_eq!(pages.concat(), (0..120).step_by(2).chain((1..120).step_by(2)).collect::<Vec<_>>());
    assert_eq!(search(&node, "key=k3&text=11"), [[113]]);
    assert_eq!(search(&node, "since=2025-01-01+01:00&until=2025-01-01+01:04"), [[60, 62, 61, 63]]);
    assert_eq!(search(&node, "since=2025-01-01+01:56&partition=1"), [[117, 119]]);
    assert_eq!(search(&node, "since=2025-02-01"), [Vec::<u32>::new()]);
    for invalid in ["since=today", "partition=2", "resume=x"] {
        let answer = http_request(node.http, &format!("GET /records?topic=orders&{invalid}"), "", "");
        assert!(answer.starts_with("HTTP/1.1 400"), "{invalid}: {answer}");
    }
}

#[test]
fn published_record_stays_text_and_is_in_the_audit_log() {
    let site = Site::new();
    let node = site.node(1, Role::Core);
    let _running = start(&site, &node);
    let add = "/topic?name=orders&do=add";
    let fields = "key=%22%3E%3Ci%3E&value=%3Cscript%3E&headers=a%3D%3Cu%3E&partition=1";
    let foreign = "Origin: http://other.example\r\nContent-Type: application/x-www-form-urlencoded\r\n";
    assert!(http_request(node.http, &format!("POST {add}"), foreign, fields).starts_with("HTTP/1.1 403"));
    assert!(submit(&node, add, "value=a&partition=2").starts_with("HTTP/1.1 400"));
    let done = submit(&node, add, fields);
    let one = "topic?name=orders&partition=1&from=0&one=yes";
    assert!(done.starts_with("HTTP/1.1 303") && done.contains(&format!("location: {one}&done=")), "{done}");
    for address in [one, "topic?name=orders", "records?topic=orders&text=%3Cscript%3E&key=%22%3E%3Ci%3E"] {
        let page = page(&node, address);
        assert!(page.contains("&lt;script&gt;<") && page.contains(">&quot;&gt;&lt;i&gt;<"), "{page}");
        assert!(["<script>", "<i>", "<u>"].iter().all(|tag| !page.contains(tag)), "{page}");
    }
    assert_eq!(node.run_ok(&["topic", "consume", "orders"]).matches("<script>").count(), 1);
    assert!(page(&node, "audit").contains("POST /topic?name=orders&amp;do=add"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn group_without_members_is_reset_to_a_position_or_a_time() {
    let site = Site::new();
    let node = site.node(1, Role::Core);
    let _running = start(&site, &node);
    fill(&node);
    let topics = topics_client(&site, "ada", &node);
    let handler = |_: Delivery| async { Ok(()) };
    let consumption = topics.consume("orders", "billing", handler).await.unwrap();
    let group = "group?topic=orders&name=billing";
    let reset = "/group?topic=orders&name=billing&do=reset";
    until_page_says(&node, group, "Lag in records</dt><dd>0<");
    let refused = submit(&node, reset, "to=beginning");
    assert!(refused.starts_with("HTTP/1.1 409") && refused.contains("stop them first"), "{refused}");
    consumption.stop().await;
    until_page_says(&node, group, "Members</dt><dd>none<");
    for (fields, expected) in [
        ("to=beginning", [0, 0]),
        ("to=7&partition=1", [0, 7]),
        ("to=2025-01-01+01:01", [31, 30]),
        ("to=2025-02-01&partition=0", [60, 30]),
        ("to=end", [60, 60]),
    ] {
        let done = submit(&node, reset, fields);
        assert!(done.starts_with("HTTP/1.1 303"), "{fields}: {done}");
        let partitions = topics.group("orders", "billing").await.unwrap().partitions;
        assert_eq!(
            [0, 1].map(|number| partitions[&number].offset),
            expected.map(|at| Offset::ZERO.advance(at)),
            "{fields}"
        );
    }
    assert!(submit(&node, reset, "to=soon").starts_with("HTTP/1.1 400"));
    assert!(submit(&node, "/group?topic=orders&name=other&do=reset", "to=end").starts_with("HTTP/1.1 404"));
    assert!(page(&node, "audit").contains("POST /group?topic=orders&amp;name=billing&amp;do=reset"));
}

/// Fails if a page hides a partition whose only replica is gone, or fails because of it.
#[test]
fn offline_partition_is_named_and_the_rest_of_its_topic_is_shown() {
    let site = Site::new();
    let files = site.cores::<3>(3);
    // The machine of the tests may be low on resources, which would be a problem too.
    let no_alarms = "[resources]\ncpu_alarm_percent = 100\ndisk_alarm_percent = 100\nmemory_alarm_percent = 100\n";
    let start = |file: &NodeFile| site.start(&(file.text() + no_alarms));
    let [_first, _second, third] = files.each_ref().map(start);
    let node = &files[0];
    until_page_says(node, "", "3 of 3");
    // The first page may list alerts about the machine of the tests.
    let health = || http_request(node.http, "GET /api/cluster/health", "", "");
    let wait = || Wait::secs(120).every_ms(200);
    wait().block_until_value("all replicas are in sync", health, |health| health.contains("\"problems\":[]"));
    node.run_ok(&["topic", "create", "orders", "--partitions", "3", "--replicas", "1"]);
    for partition in 0..3 {
        let done =
            submit(node, "/topic?name=orders&do=add", &format!("value=Order-{partition};&partition={partition}"));
        assert!(done.starts_with("HTTP/1.1 303"), "{done}");
    }
    drop(third);
    until_page_says(node, "", ">2 of 3</b><span>partitions online");
    let problems = || page(node, "").split_once("id=\"work\"").unwrap().0.to_owned();
    for text in ["is offline and has no leader", "What to do: start core-3", "topic?name=orders"] {
        wait().block_until_value(text, problems, |problems| problems.contains(text));
    }
    assert!(until_page_says(node, "topics", ">offline<").contains("at least 2<"));
    let topic = until_page_says(node, "topic?name=orders", "1 partition is left out");
    assert!(topic.contains("core-3 <span class=\"bad\">down<"), "{topic}");
    let found = until_page_says(node, "records?topic=orders&text=order", "Found <b>2</b>");
    assert!(found.contains("it is offline") && !found.contains("has reached the end"), "{found}");
    until_page_says(node, "", "<b class=\"bad\">1</b> offline");
}
