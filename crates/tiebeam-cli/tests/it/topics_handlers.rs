//! Tests typed values, permanent errors, circuit breakers, and dead letters that are sent again.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tiebeam_node::Node;
use tiebeam_node::topics::batch::{BATCH_BYTES_MAX, Record};
use tiebeam_node::topics::group::{
    ATTEMPTS_HEADER, BreakerConfig, ConsumeError, ConsumeOptions, Consumption, Delivery, ERROR_HEADER, GroupStart,
    PermanentError, VALUE_OMITTED_HEADER, dead_letter_topic,
};
use tiebeam_node::topics::{PublishError, ReadOptions, Start, Topics};
use tiebeam_node::wire::Role;
use tiebeam_testkit::Site;
use tokio::sync::mpsc::{Receiver, channel};

use crate::topics_groups::topics_client;

/// Longest wait for anything. It only affects how long a failing test takes.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Repeats `attempt` until it returns something.
pub(crate) async fn poll<T>(what: &str, attempt: impl AsyncFn() -> Option<T>) -> T {
    let found = async {
        loop {
            if let Some(found) = attempt().await {
                return found;
            }
            tiebeam_world::sleep(Duration::from_millis(50)).await;
        }
    };
    tiebeam_world::timeout(TIMEOUT, found).await.expect(what)
}

/// Waits until a topic has at least `count` records, and returns them with their partitions.
pub(crate) async fn records(topics: &Topics, topic: &str, count: usize) -> Vec<(u32, Record)> {
    let read = async || {
        let cursor = topics.cursor(topic, Start::Beginning, None).await.ok()?;
        let options = ReadOptions { bytes_max: 4 * BATCH_BYTES_MAX, ..ReadOptions::default() };
        let page = topics.read(topic, &cursor, &options).await.ok()?;
        Some(page.records).filter(|records| records.len() >= count)
    };
    poll(topic, read).await
}

pub(crate) async fn wait_for_metric(node: &Node, line: &str) {
    let scrape = async || {
        let mut answer = ureq::get(format!("http://{}/metrics", node.http())).call().ok()?;
        answer.body_mut().read_to_string().ok()?.lines().any(|found| found == line).then_some(())
    };
    poll(line, scrape).await;
}

pub(crate) fn text(record: &Record) -> &str {
    std::str::from_utf8(record.value.as_ref().unwrap()).unwrap()
}

async fn next<T>(received: &mut Receiver<T>) -> T {
    tiebeam_world::timeout(TIMEOUT, received.recv()).await.expect("a record comes").unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn typed_values_are_json_and_an_undecodable_record_is_a_dead_letter_at_once() {
    let node = Node::builder().in_memory().start().await.unwrap();
    let topics = node.handle().topics();
    topics.create("points", 1).await.unwrap();
    let points = topics.typed::<(String, f64)>("points");
    assert!(matches!(points.publish(&("nan".into(), f64::NAN)).await, Err(PublishError::Encode { .. })));
    let optional = topics.typed::<Option<f64>>("points");
    assert!(matches!(optional.publish(&Some(f64::NAN)).await, Err(PublishError::Encode { .. })));
    topics.publish("points", "not JSON").await.unwrap();
    points.publish(&("later".into(), 2.0)).delay(Duration::from_millis(1)).await.unwrap();
    records(topics, "points", 2).await;
    assert_eq!(points.publish(&("now".into(), 1.5)).key("ada").await.unwrap().offset.get(), 2);
    let (_, stored) = &records(topics, "points", 3).await[2];
    assert_eq!((text(stored), stored.key.as_deref()), (r#"["now",1.5]"#, Some(&b"ada"[..])));

    let (sender, mut received) = channel(10);
    let handler = move |point| std::future::ready(sender.try_send(point).map_err(Into::into));
    let plotter = points.consume("plotter", handler).await.unwrap();
    assert_eq!([next(&mut received).await, next(&mut received).await], [("later".into(), 2.0), ("now".into(), 1.5)]);
    let (_, letter) = &records(topics, &dead_letter_topic("points", "plotter"), 1).await[0];
    assert_eq!((text(letter), &letter.header(ATTEMPTS_HEADER).unwrap()[..]), ("not JSON", &b"1"[..]));
    assert!(letter.header(ERROR_HEADER).unwrap().starts_with(b"value can't be decoded: "));
    wait_for_metric(&node, r#"tiebeam_topics_delivery_latency_seconds_count{topic="points",group="plotter"} 3"#).await;
    plotter.stop().await;
    node.stop().await;
}

/// Fails if an outage uses up attempts, or if a bad record that is always probed first keeps the breaker open.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn open_breaker_pauses_a_group_without_dead_letters() {
    let node = Node::builder().in_memory().start().await.unwrap();
    let topics = node.handle().topics();
    topics.create("orders", 1).await.unwrap();
    topics.publish_all("orders", (0..20).map(|n| (None, Record::new(n.to_string()))).collect()).await.unwrap();
    let is_down = Arc::new(AtomicBool::new(true));
    let (sender, mut calls) = channel(10_000);
    let service_is_down = Arc::clone(&is_down);
    let handler = move |order: Delivery| {
        let fails = service_is_down.load(Ordering::Relaxed) || text(&order) == "0";
        sender.try_send(order.attempt).unwrap();
        std::future::ready(if fails { Err("service is down".into()) } else { Ok(()) })
    };
    let config = BreakerConfig { failures_in_row: 2, open: Duration::from_millis(20), ..BreakerConfig::default() };
    let invalid = topics.with_breaker(BreakerConfig { slots: 0, ..config });
    assert!(matches!(invalid.consume("orders", "billing", handler.clone()).await, Err(ConsumeError::Breaker(_))));
    let options = ConsumeOptions { retries: vec![Duration::ZERO; 2], ..ConsumeOptions::default() };
    let billing = topics.with_breaker(config).consume_with("orders", "billing", options, handler).await.unwrap();

    let metric = |name: &str, value: u32| format!(r#"tiebeam_topics_{name}{{topic="orders",group="billing"}} {value}"#);
    let mut attempts = Vec::new();
    for _ in 0..8 {
        attempts.push(next(&mut calls).await);
    }
    assert_eq!(attempts, [1, 2, 3, 1, 1, 1, 1, 1]);
    wait_for_metric(&node, &metric("open_breakers", 1)).await;
    wait_for_metric(&node, &metric("dead_letters_total", 0)).await;

    is_down.store(false, Ordering::Relaxed);
    wait_for_metric(&node, &metric("handled_records_total", 19)).await;
    wait_for_metric(&node, &metric("dead_letters_total", 1)).await;
    wait_for_metric(&node, &metric("open_breakers", 0)).await;
    billing.stop().await;
    node.stop().await;
}

/// Starts a member that reports each record, and fails permanently for those that `is_bad` selects.
async fn member(topics: &Topics, group: &str, is_bad: fn(&Record) -> bool) -> (Consumption, Receiver<Delivery>) {
    let (sender, received) = channel(100);
    let handler = move |order: Delivery| {
        let result = if is_bad(&order) { Err(PermanentError::new("no such article").into()) } else { Ok(()) };
        sender.try_send(order).unwrap();
        std::future::ready(result)
    };
    let options = ConsumeOptions { dead_letter_topic: Some("failed".to_owned()), ..ConsumeOptions::default() };
    (topics.consume_with("orders", group, options, handler).await.unwrap(), received)
}

/// Fails if a letter comes back changed, twice, to another group, or not after a crash.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dead_letters_are_sent_again_to_their_group_alone() {
    let site = Site::new();
    let file = site.node(1, Role::Core);
    let node = site.start(&file.text());
    let topics = topics_client(&site, "shop", &file);
    topics.create("orders", 2).await.unwrap();
    let large = Record::new(vec![b'x'; BATCH_BYTES_MAX - 150]).with_header("from", "shop");
    let orders = [Record::new("pear").with_key("ada").with_header("from", "shop"), large, Record::new("bad")];
    topics.publish_all("orders", orders.map(|order| (Some(1), order)).into()).await.unwrap();
    let (billing, mut received) = member(&topics, "billing", |_| true).await;
    let first = [next(&mut received).await, next(&mut received).await, next(&mut received).await];
    assert!(records(&topics, "failed", 3).await[1].1.value == first[1].value);
    let is_listed = async || file.tiebeam(&["qa", "--section", "topics"]).1.contains("failed has records that no");
    poll("the letters are a problem", async || is_listed().await.then_some(())).await;
    billing.stop().await;
    let (audit, _audited) = member(&topics, "audit", |order| text(order) == "bad").await;
    records(&topics, "failed", 4).await;
    audit.stop().await;

    let redrive = || file.run_ok(&["group", "redrive", "orders", "billing", "--dead-letter-topic", "failed"]);
    assert_eq!(redrive(), "4 dead letters wait for group billing; keep their topic until they are handled\n");
    drop(node);
    let _node = site.start(&file.text());
    let topics = topics_client(&site, "shop-2", &file);
    let (audit, mut audited) = member(&topics, "audit", |_| false).await;
    let (billing, mut received) = member(&topics, "billing", |order| text(order) == "bad").await;
    let again = [next(&mut received).await, next(&mut received).await, next(&mut received).await];
    assert!(again == first);

    let is_done = async || topics.group("failed", "orders:billing:redriven").await.ok();
    poll("letters are done", async || (is_done().await?.partitions[&0].offset.get() == 4).then_some(())).await;
    assert_eq!(redrive(), "1 dead letters wait for group billing; keep their topic until they are handled\n");
    assert_eq!(next(&mut received).await, first[2]);
    billing.stop().await;
    audit.stop().await;
    assert!(received.try_recv().is_err() && audited.try_recv().is_err());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn group_that_begins_at_the_end_gets_all_records_of_a_topic_that_is_created_again() {
    let node = Node::builder().in_memory().start().await.unwrap();
    let topics = node.handle().topics();
    topics.create("orders", 1).await.unwrap();
    topics.publish("orders", "before").await.unwrap();
    let (sender, mut received) = channel(10);
    let handler = move |order: Delivery| std::future::ready(sender.try_send(order).map_err(Into::into));
    let options = ConsumeOptions { start: GroupStart::End, ..ConsumeOptions::default() };
    let billing = topics.consume_with("orders", "billing", options, handler).await.unwrap();
    let first = &topics.find("orders").await.unwrap().partitions[0];
    poll("group has begun", async || topics.committed_offset(first, "billing").await.ok()?).await;

    topics.delete("orders").await.unwrap();
    topics.create("orders", 1).await.unwrap();
    topics.publish("orders", "first").await.unwrap();
    assert_eq!(text(&*next(&mut received).await), "first");
    billing.stop().await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dead_letters_are_sent_again_after_their_topic_was_deleted_during_a_redrive() {
    let node = Node::builder().in_memory().start().await.unwrap();
    let topics = node.handle().topics();
    topics.create("orders", 1).await.unwrap();
    let (sender, mut calls) = channel(10);
    // The test decides when and how each call ends.
    let handler = move |order: Delivery| {
        let (finish, is_handled) = tokio::sync::oneshot::channel::<bool>();
        sender.try_send((order, finish)).unwrap();
        async move { if is_handled.await? { Ok(()) } else { Err(PermanentError::new("no").into()) } }
    };
    let billing = topics.consume("orders", "billing", handler).await.unwrap();
    let letters = dead_letter_topic("orders", "billing");
    for value in ["first", "second"] {
        topics.publish("orders", value).await.unwrap();
        next(&mut calls).await.1.send(false).unwrap();
        records(topics, &letters, 1).await;
        poll("letter is sent", async || topics.redrive("orders", "billing", None).await.ok()).await;
        let (again, finish) = next(&mut calls).await;
        assert_eq!(text(&again), value);
        topics.delete(&letters).await.unwrap();
        finish.send(true).unwrap();
    }
    billing.stop().await;
    node.stop().await;
}

/// A record that fails alone looks like an outage, which must make no dead letter however long it lasts.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn breaker_spares_a_record_until_another_succeeds_but_never_after_a_panic() {
    let node = Node::builder().in_memory().start().await.unwrap();
    let topics = node.handle().topics();
    topics.create("orders", 1).await.unwrap();
    let orders = ["panic", "error", "behind"].map(|value| (None, Record::new(value).with_key("ada")));
    topics.publish_all("orders", orders.into()).await.unwrap();
    let (sender, mut calls) = channel(1);
    let handler = move |order: Delivery| {
        let sender = sender.clone();
        async move {
            sender.send(text(&order).to_owned()).await.unwrap();
            assert_ne!(text(&order), "panic");
            if text(&order) == "error" { Err("no".into()) } else { Ok(()) }
        }
    };
    let config = BreakerConfig { open: Duration::from_millis(1), ..BreakerConfig::default() };
    let options = ConsumeOptions { retries: vec![Duration::ZERO; 3], ..ConsumeOptions::default() };
    let billing = topics.with_breaker(config).consume_with("orders", "billing", options, handler).await.unwrap();
    for (value, count) in [("panic", 4), ("error", 200)] {
        for _ in 0..count {
            assert_eq!(next(&mut calls).await, value);
        }
    }
    topics.publish_all("orders", vec![(None, Record::new("good")); 2]).await.unwrap();
    tiebeam_world::timeout(TIMEOUT, async { while next(&mut calls).await != "behind" {} }).await.unwrap();
    let letters = records(topics, &dead_letter_topic("orders", "billing"), 2).await;
    assert!(letters.iter().map(|(_, letter)| text(letter)).eq(["panic", "error"]));
    billing.stop().await;
    node.stop().await;
}

/// Fails if each bad record costs a pause of the breaker.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn good_records_pass_a_run_of_bad_ones() {
    let node = Node::builder().in_memory().start().await.unwrap();
    let topics = node.handle().topics();
    topics.create("orders", 1).await.unwrap();
    let order = |n: u32| (None, Record::new(if n < 200 { "bad" } else { "good" }).with_key(n.to_string()));
    topics.publish_all("orders", (0..300).map(order).collect()).await.unwrap();
    let handler = |order: Delivery| async move { if text(&order) == "bad" { Err("no".into()) } else { Ok(()) } };
    let config = BreakerConfig { open: Duration::from_secs(1), ..BreakerConfig::default() };
    let billing = topics.with_breaker(config).consume("orders", "billing", handler).await.unwrap();
    wait_for_metric(&node, r#"tiebeam_topics_handled_records_total{topic="orders",group="billing"} 100"#).await;
    billing.stop().await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn letter_ages_from_its_own_time_and_comes_back_whole_without_its_topic() {
    let node = Node::builder().in_memory().start().await.unwrap();
    let topics = node.handle().topics();
    let mut record = Record { timestamp_ms: 1_000, ..Record::new("old") };
    for number in 0..256 {
        record = record.with_header(format!("h{number}"), "");
    }
    let failed = Delivery { record, partition: 3, attempt: 1 };
    let letters = topics.dead_letters("failed", "mirror");
    letters.publish("gone", &failed, "no").await;
    assert!(records(topics, "failed", 1).await[0].1.timestamp_ms > failed.timestamp_ms);
    assert!(letters.requested().await.unwrap().is_none());
    assert_eq!(letters.redrive().await.unwrap(), 1);
    letters.publish("gone", &failed, "after the request").await;

    let page = letters.requested().await.unwrap().unwrap();
    let [letter] = &page.letters[..] else { panic!("{page:?}") };
    assert_eq!((&*letter.topic, letter.partition, &letter.record), ("gone", 3, &failed.record));
    letters.finish(&page).await.unwrap();
    assert!(letters.requested().await.unwrap().is_none());
    assert_eq!(letters.count().await.unwrap(), 1);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dead_letters_that_fail_again_do_not_open_the_breaker() {
    let node = Node::builder().in_memory().start().await.unwrap();
    let topics = node.handle().topics();
    topics.create("orders", 1).await.unwrap();
    topics.publish_all("orders", vec![(None, Record::new("bad")); 10]).await.unwrap();
    let options = ConsumeOptions { retries: vec![Duration::ZERO], ..ConsumeOptions::default() };
    let handler = |_| async { Err("no".into()) };
    let letters = dead_letter_topic("orders", "billing");
    let billing = topics.consume_with("orders", "billing", options.clone(), handler).await.unwrap();
    records(topics, &letters, 10).await;
    billing.stop().await;

    assert_eq!(topics.redrive("orders", "billing", None).await.unwrap(), 10);
    let guarded = topics.with_breaker(BreakerConfig { open: Duration::from_hours(1), ..BreakerConfig::default() });
    let billing = guarded.consume_with("orders", "billing", options, handler).await.unwrap();
    assert_eq!(&records(topics, &letters, 20).await[19].1.header(ATTEMPTS_HEADER).unwrap()[..], b"2");
    billing.stop().await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn default_dead_letter_topic_gets_room_for_a_large_record() {
    let node = Node::builder().in_memory().start().await.unwrap();
    let topics = node.handle().topics();
    let letters = dead_letter_topic("orders", "billing");
    topics.create("orders", 1).await.unwrap();
    topics.create(&letters, 1).await.unwrap();
    topics.update("orders").set("max.message.bytes", 5_000_000).await.unwrap();
    topics.publish("orders", "x".repeat(2_000_000)).await.unwrap();
    let billing =
        topics.consume("orders", "billing", |_| async { Err(PermanentError::new("no").into()) }).await.unwrap();
    assert_eq!(records(topics, &letters, 1).await[0].1.value.as_ref().map(|value| value.len()), Some(2_000_000));
    billing.stop().await;
    node.stop().await;
}

/// Earlier releases omitted large values. Fails if such a letter gets that of another record at its offset.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn letter_without_a_value_gets_that_of_its_own_record_or_is_skipped() {
    let node = Node::builder().in_memory().start().await.unwrap();
    let topics = node.handle().topics();
    topics.create("orders", 1).await.unwrap();
    for value in ["another", "own"] {
        topics.publish("orders", value).await.unwrap();
    }
    let (billing, mut received) = member(topics, "billing", |_| false).await;
    let mut replaced = next(&mut received).await;
    replaced.record.timestamp_ms -= 1;
    let own = next(&mut received).await;
    for mut failed in [replaced, own.clone()] {
        failed.record = Record { value: None, ..failed.record }.with_header(VALUE_OMITTED_HEADER, "true");
        topics.dead_letters("failed", "billing").publish("orders", &failed, "no").await;
    }
    poll("letters are sent", async || topics.redrive("orders", "billing", Some("failed")).await.ok()).await;
    assert_eq!(next(&mut received).await, own);
    billing.stop().await;
    node.stop().await;
}
