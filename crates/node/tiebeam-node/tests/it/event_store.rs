//! Stores events, and finds them again through failures and restarts.

use std::time::Duration;

use futures::{StreamExt, TryStreamExt};
use serde_json::{Value, json};
use tiebeam_node::Node;
use tiebeam_node::actor::ExitReason;
use tiebeam_node::events::{
    CLUSTER_TOPIC, Event, EventOrder, EventView, Events, FollowEvents, ListEvents, QueryError, USER_TOPIC,
};
use tiebeam_node::topics::Offset;
use tiebeam_node::topics::batch::Record;
use tiebeam_node::topics::catalog::Retention;
use tiebeam_node::topics::group::dead_letter_topic;
use tiebeam_node::topics::producer::ProducerConfig;
use tiebeam_testkit::{http_body, http_request_async, http_status, lay_out, load_config, start_node};
use tiebeam_world::{sleep, timeout};

use crate::site;
use crate::supervision::processes;

/// Long enough for any machine.
const TIMEOUT: Duration = Duration::from_secs(90);

/// Returns the events of all pages, the oldest page first.
async fn all(events: &Events, mut query: ListEvents) -> Vec<EventView> {
    let mut pages = Vec::new();
    loop {
        let page = events.query(query.clone()).await.unwrap();
        pages.insert(if query.order == Some(EventOrder::Oldest) { pages.len() } else { 0 }, page.events);
        match page.next {
            Some(next) => query.cursor = Some(next),
            None => return pages.concat(),
        }
    }
}

fn numbers(events: &[EventView]) -> Vec<u64> {
    events.iter().map(|event| event.data.as_u64().unwrap()).collect()
}

async fn flush(events: &Events) {
    timeout(TIMEOUT, async { while events.flush().await.is_err() {} }).await.unwrap();
}

/// Returns the status and the body of the answer.
async fn ask(node: &Node, request: &str, body: &str) -> (u16, Value) {
    let answer = http_request_async(node.http(), request, "", body).await;
    (http_status(&answer), serde_json::from_str(http_body(&answer)).unwrap())
}

/// Runs on one thread, so that the writer can't empty the buffer while it is filled.
#[tokio::test]
async fn overflow_is_counted_exactly_and_the_rest_is_found_by_each_filter() {
    let (node, _dir) = site::start().await;
    let events = node.handle().events();
    flush(events).await;
    for number in 0..100_500_u32 {
        let kind = if number % 25_000 == 0 { "order.refunded.fully" } else { "order.paid" };
        let event = Event::new(kind).correlation(format!("\"{}", number % 40_000)).at_ms(number.into()).data(&number);
        events.record(event.trace(number.into())).unwrap();
    }
    flush(events).await;
    let counts = events.counts();
    assert_eq!((counts.recorded, counts.stored, counts.dropped), (100_500, 100_000, 500));
    let reports = all(events, ListEvents::new().kind("events.dropped")).await;
    assert_eq!(
        reports.iter().map(|report| &report.data).collect::<Vec<_>>(),
        [&json!({"source": "user", "count": 500})]
    );

    let query = ListEvents::new;
    for (query, expected) in [
        (query().correlation("\"600").limit(2), vec![600, 40_600, 80_600]),
        (query().correlation("\"499").node("one"), vec![40_499, 80_499]),
        (query().kind("order.refunded,none").limit(3), vec![25_000, 50_000, 75_000, 100_000]),
        (query().trace(format!("{:032X}", 70_010)), vec![70_010]),
        (query().since_ms(65_000).until_ms(68_000).limit(700), (65_000..68_000).collect()),
        (query().kind("order.pa"), vec![]),
        (query().node("two"), vec![]),
    ] {
        for order in [EventOrder::Newest, EventOrder::Oldest] {
            assert_eq!(numbers(&all(events, query.clone().order(order)).await), expected, "{query:?}");
        }
    }

    // A stream never skips events silently.
    let topics = node.handle().topics();
    let partition = topics.find(USER_TOPIC).await.unwrap().partitions.remove(0);
    topics.delete_records(&partition, Offset::ZERO.advance(90_000), TIMEOUT).await.unwrap();
    assert_eq!(numbers(&all(events, query().kind("order.refunded")).await), [100_000]);
    let expired = events.follow(FollowEvents::new().cursor("0-5")).await.err();
    assert_eq!(expired, Some(QueryError::Expired { cursor: "0-90000".to_owned() }));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bad_requests_are_refused_and_the_topics_are_internal() {
    let (node, _dir) = site::start().await;
    let events = node.handle().events();
    let topics = node.handle().topics();
    let (status, stored) =
        ask(&node, "POST /api/events", r#"{"kind": "a.b", "correlation": "x y", "data": [1]}"#).await;
    assert_eq!((status, &stored["id"], &stored["node"]), (200, &json!("u0"), &json!("one")));
    assert_eq!(ask(&node, "GET /api/events?correlation=x+y", "").await.1["events"], json!([stored]));
    let large = json!({"kind": "a", "data": "x".repeat(300_000)}).to_string();
    for (request, body, status, reason) in [
        ("POST /api/events", r#"{"kind": "audit.change"}"#, 400, "reserved"),
        ("POST /api/events", r#"{"kind": "a b"}"#, 400, "is invalid"),
        ("POST /api/events", &large, 413, "limit of 262144"),
        ("GET /api/events?limit=10001", "", 400, "1 to 10000"),
        ("GET /api/events?since_ms=2&until_ms=1", "", 400, "is after"),
        ("GET /api/events?trace=1", "", 400, "32 hexadecimal"),
        ("GET /api/events?kind=a.*", "", 400, "is invalid"),
        ("GET /api/events/follow?cursor=u0", "", 400, "is invalid"),
        ("GET /api/events/follow?cursor=0-9", "", 400, "ends at 1"),
    ] {
        let (got, problem) = ask(&node, request, body).await;
        assert!(got == status && problem["detail"].as_str().unwrap().contains(reason), "{request}: {problem}");
    }

    // Pages of the largest events stay small, and lose none.
    for number in 0..40 {
        events.record(Event::new("large").correlation(number.to_string()).data(&"x".repeat(262_000))).unwrap();
    }
    flush(events).await;
    for order in [EventOrder::Newest, EventOrder::Oldest] {
        let query = ListEvents::new().kind("large").order(order);
        assert_eq!(events.query(query.clone()).await.unwrap().events.len(), 17);
        let found = all(events, query).await.into_iter().map(|event| event.correlation.unwrap());
        assert!(found.eq((0..40).map(|number| number.to_string())));
    }

    assert_eq!(topics.list().await.unwrap(), []);
    for topic in [CLUSTER_TOPIC, USER_TOPIC] {
        let refusals = [
            topics.publish(topic, Record::new("forged")).await.unwrap_err().to_string(),
            node.handle().producer(topic, "forger", ProducerConfig::default()).await.unwrap_err().to_string(),
            topics.create(topic, 1).await.unwrap_err().to_string(),
            topics.delete(topic).await.unwrap_err().to_string(),
            topics.update(topic).partitions(2).await.unwrap_err().to_string(),
            topics.update(topic).set("when.full", "halt").await.unwrap_err().to_string(),
        ];
        assert!(refusals.iter().all(|refusal| refusal.contains("is internal")), "{refusals:?}");
    }
    // Earlier releases have allowed these names, and the dead letters of a group need a name that a topic can have.
    for topic in ["tiebeam.events", "tiebeam.events.user", &dead_letter_topic(CLUSTER_TOPIC, "archive")] {
        topics.create(topic, 1).await.unwrap();
        topics.publish(topic, Record::new("mine")).await.unwrap();
    }
    assert!(topics.create("tiebeam:events:other", 1).await.is_err());
    topics.update(USER_TOPIC).retention(Retention { max_age_ms: Some(1), ..Retention::default() }).await.unwrap();
    let expiry = async {
        while !events.query(ListEvents::new().kind("a,large").limit(1)).await.unwrap().events.is_empty() {
            sleep(Duration::from_millis(100)).await;
        }
    };
    timeout(TIMEOUT, expiry).await.unwrap();
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_event_is_stored_and_streamed_once_through_kills_a_lost_majority_and_restarts() {
    let dir = tempfile::tempdir().unwrap();
    let laid_out = lay_out(dir.path(), 3, 1, "");
    let start = async |at: usize| start_node(&laid_out[at].config).await;
    let mut cores = vec![start(0).await, start(1).await, start(2).await];
    let edge = start(3).await;
    let events = edge.handle().events().clone();
    let ticks = ListEvents::new().kind("tick").limit(10_000);
    flush(&events).await;
    events.store(Event::new("tick").data(&0)).await.unwrap();
    let page = events.query(ticks.clone()).await.unwrap();
    let stream = events.follow(FollowEvents::new().kind("tick").cursor(page.follow)).await.unwrap();
    let streamed = tiebeam_world::spawn("test.follow", stream.take(999).try_collect::<Vec<_>>());

    for number in 1..1_000 {
        events.record(Event::new("tick").data(&number)).unwrap();
        if number % 20 == 0 {
            sleep(Duration::from_millis(5)).await;
        }
        if number % 200 == 0 {
            kill_writer(&edge);
        }
        if number == 500 {
            let leader = edge.handle().topics().status(USER_TOPIC).await.unwrap().partitions[0].leader;
            let at = cores.iter().position(|core| Some(core.handle().cluster().node()) == leader).unwrap();
            cores.remove(at).stop().await;
        }
    }
    let streamed = timeout(TIMEOUT, streamed).await.unwrap().unwrap().unwrap();
    assert_eq!(numbers(&streamed), Vec::from_iter(1..1_000));
    let resumed = events.follow(FollowEvents::new().kind("tick").cursor(streamed[700].cursor.clone())).await.unwrap();
    assert_eq!(numbers(&resumed.take(298).try_collect::<Vec<_>>().await.unwrap()), Vec::from_iter(702..1_000));

    // A clean stop stores the events that still wait.
    events.record(Event::new("tick").data(&1_000)).unwrap();
    edge.stop().await;
    let last = cores.remove(0);
    timeout(TIMEOUT, async { while all(last.handle().events(), ticks.clone()).await.len() < 1_001 {} }).await.unwrap();

    // Without a majority, a core answers from its replica and keeps its own events in the spool.
    cores.remove(0).stop().await;
    let page = last.handle().events().query(ticks.clone()).await.unwrap();
    assert!(page.warning.is_some() && !page.events.is_empty(), "{:?}", page.warning);
    let name = last.handle().name().to_owned();
    last.stop().await;

    let cores = [start(0).await, start(1).await, start(2).await];
    for core in &cores {
        flush(core.handle().events()).await;
    }
    let events = cores[0].handle().events();
    assert_eq!(numbers(&all(events, ticks).await), Vec::from_iter(0..=1_000));
    let life = all(events, ListEvents::new().kind("node.started,node.stopped").node(name)).await;
    assert!(life.iter().map(|event| &event.kind).eq(["node.started", "node.stopped", "node.started"]), "{life:?}");
    for core in cores {
        core.stop().await;
    }
}

/// After a recovery, a topic may have other events at the offsets that a core has indexed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn index_of_other_events_hides_none() {
    let index_of = async |correlation: &str| {
        let dir = tempfile::tempdir().unwrap();
        let laid_out = lay_out(dir.path(), 1, 0, "");
        let config = load_config(&laid_out[0].config);
        let node = tiebeam_node::start_with_config(config.clone(), Vec::new()).await.unwrap();
        // Kinds with many words soon fill a file of the index.
        for number in 0..2_500 {
            let event = Event::new(format!("{number}{}", ".a".repeat(60))).correlation(correlation);
            node.handle().events().record(event).unwrap();
        }
        flush(node.handle().events()).await;
        let index = config.node.dir.join("events/index-user");
        while !std::fs::read_dir(&index).is_ok_and(|mut files| files.next().is_some()) {
            sleep(Duration::from_millis(20)).await;
        }
        node.stop().await;
        (index, config, dir)
    };
    let (stale, _, _old_dir) = timeout(TIMEOUT, Box::pin(index_of("old"))).await.unwrap();
    let (index, config, _dir) = timeout(TIMEOUT, Box::pin(index_of("new"))).await.unwrap();
    std::fs::remove_dir_all(&index).unwrap();
    std::fs::rename(stale, index).unwrap();

    let node = tiebeam_node::start_with_config(config, Vec::new()).await.unwrap();
    flush(node.handle().events()).await;
    assert_eq!(all(node.handle().events(), ListEvents::new().correlation("new").limit(10_000)).await.len(), 2_500);
    node.stop().await;
}

/// Kills the process that writes the programs' events, which may be waiting for an answer.
fn kill_writer(node: &Node) {
    let system = node.handle().system();
    let writer = processes(system).into_iter().find(|(path, _)| path.ends_with("/events/user-writer"));
    writer.into_iter().for_each(|(_, pid)| system.exit(pid, ExitReason::Kill));
}
