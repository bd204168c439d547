//! Tests consumer groups of external clients against real nodes.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tiebeam_node::topics::batch::Record;
use tiebeam_node::topics::group::{
    ATTEMPTS_HEADER, ConsumeOptions, Consumption, Delivery, ERROR_HEADER, ORIGIN_OFFSET_HEADER, dead_letter_topic,
};
use tiebeam_node::topics::{ReadOptions, Start, Topics};
use tiebeam_node::wire::Role;
use tiebeam_node::{Client, Cookie, Credentials};
use tiebeam_testkit::{COOKIE, NodeFile, Site, Wait};

/// Longest wait for a record. It only affects how long a failing test takes.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Returns the topics of a cluster through an external client.
pub(crate) fn topics_client(site: &Site, name: &str, node: &NodeFile) -> Topics {
    site.issue_admin(name);
    let file = |ending: &str| site.path(&format!("ca/{name}.{ending}"));
    let credentials = Credentials::load(&site.path("ca/ca.pem"), &file("pem"), &file("key")).unwrap();
    Client::new(credentials, Cookie::new(COOKIE).unwrap(), vec![node.quic]).unwrap().topics().clone()
}

/// The values that handlers received, in order.
#[derive(Clone, Default)]
struct Seen(Arc<Mutex<Vec<String>>>);

impl Seen {
    fn add(&self, record: &Delivery) -> String {
        let value = String::from_utf8(record.value.clone().unwrap().to_vec()).unwrap();
        self.0.lock().unwrap().push(value.clone());
        value
    }

    fn values(&self) -> Vec<String> {
        self.0.lock().unwrap().clone()
    }

    /// Waits until the received values satisfy `condition`.
    async fn until(&self, condition: impl Fn(&[String]) -> bool) {
        let wait = Wait::secs(TIMEOUT.as_secs());
        wait.until_value("the expected values", async || self.values(), |values| condition(values)).await;
    }
}

fn fast_retries() -> ConsumeOptions {
    ConsumeOptions { retries: vec![Duration::from_millis(20); 2], ..ConsumeOptions::default() }
}

/// Checks that first attempts were in order, and that the first record, which fails, didn't block the others.
fn check_attempts(attempts: &[String]) {
    let mut first = Vec::new();
    for value in attempts {
        if !first.contains(&value) {
            first.push(value);
        }
    }
    assert_eq!(first, ["bad", "one", "worse", "two", "once"]);
    let one = attempts.iter().position(|v| v == "one");
    let bad = attempts.iter().rposition(|v| v == "bad");
    assert!(one < bad, "{attempts:?}");
}

/// Fails if a bad record blocks later ones, is lost, or is dead-lettered without its error; or if a group that is reset
/// doesn't get its records again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bad_record_is_retried_and_dead_lettered_without_blocking_others() {
    let site = Site::new();
    let file = site.node(1, Role::Core);
    let _node = site.start(&file.text());
    let topics = topics_client(&site, "shop", &file);
    topics.create("orders", 1).await.unwrap();
    for value in ["bad", "one", "worse", "two", "once"] {
        topics.publish("orders", Record::new(value).with_header("from", "test")).await.unwrap();
    }
    let seen = Seen::default();
    let handler = {
        let seen = seen.clone();
        move |record: Delivery| {
            let seen = seen.clone();
            async move {
                match seen.add(&record).as_str() {
                    "bad" => Err("no such article".into()),
                    "worse" => panic!("out of paper"),
                    "once" if record.attempt == 1 => Err("try again".into()),
                    _ => Ok(()),
                }
            }
        }
    };
    let billing = topics.consume_with("orders", "billing", fast_retries(), handler).await.unwrap();
    seen.until(|seen| seen.len() == 10).await;
    check_attempts(&seen.values());

    let name = dead_letter_topic("orders", "billing");
    let read = async {
        loop {
            if let Ok(cursor) = topics.cursor(&name, Start::Beginning, None).await {
                let page = topics.read(&name, &cursor, &ReadOptions::default()).await.unwrap();
                if page.records.len() == 2 {
                    return page.records;
                }
            }
            tiebeam_node::world::sleep(Duration::from_millis(20)).await;
        }
    };
    let letters = tiebeam_node::world::timeout(TIMEOUT, read).await.expect("both are dead-lettered");
    let about = |letter: &Record| {
        let header = |name| String::from_utf8(letter.header(name).unwrap().to_vec()).unwrap();
        let value = String::from_utf8(letter.value.clone().unwrap().to_vec()).unwrap();
        assert_eq!(header("from"), "test");
        (value, (header(ORIGIN_OFFSET_HEADER), header(ATTEMPTS_HEADER), header(ERROR_HEADER)))
    };
    let letters: BTreeMap<String, _> = letters.iter().map(|(_, letter)| about(letter)).collect();
    let letter = |offset: &str, error: &str| (offset.to_owned(), "3".to_owned(), error.to_owned());
    assert_eq!(letters["bad"], letter("0", "no such article"));
    assert_eq!(letters["worse"], letter("2", "handler panicked: out of paper"));

    let (code, printed) = file.tiebeam(&["group", "reset", "orders", "billing", "--to", "beginning"]);
    assert!(code == 1 && printed.contains("group billing has members: shop; hint: stop them first"), "{printed}");
    billing.stop().await;
    let described = file.run_ok(&["group", "list", "--output", "json"]);
    assert!(described.contains(r#""group":"billing","members":[],"lag":0"#), "{described}");

    let reset = file.run_ok(&["group", "reset", "orders", "billing", "--to", "3", "--output", "json"]);
    assert!(reset.contains(r#""offset":3,"end_offset":5,"lag":2"#), "{reset}");
    let again = Seen::default();
    let billing = consume(&topics, "orders", "billing", &again).await;
    again.until(|seen| seen == ["two", "once"]).await;
    billing.stop().await;
    let deleted = file.run_ok(&["group", "delete", "orders", "billing", "--output", "json"]);
    assert_eq!(deleted, "{\"deleted\":\"billing\"}\n");
    let (code, printed) = file.tiebeam(&["group", "describe", "orders", "billing"]);
    assert_eq!((code, printed.as_str()), (1, "error: topic orders has no group \"billing\"\n"));

    let deleted = file.run_ok(&["topic", "delete", "orders", "--output", "json"]);
    assert_eq!(deleted, "{\"deleted\":\"orders\"}\n");
}

async fn consume(topics: &Topics, topic: &str, group: &str, seen: &Seen) -> Consumption {
    let seen = seen.clone();
    let handler = move |record: Delivery| {
        seen.add(&record);
        std::future::ready(Ok(()))
    };
    topics.consume_with(topic, group, fast_retries(), handler).await.unwrap()
}

/// Fails if members of a group both get a record, if a group takes records from another, or if the partitions of a
/// member that is gone stay without one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_share_partitions_and_take_over() {
    let site = Site::new();
    let file = site.node(1, Role::Core);
    let _node = site.start(&file.text());
    let shop = topics_client(&site, "shop", &file);
    let office = topics_client(&site, "office", &file);
    shop.create("orders", 4).await.unwrap();
    let publish = async |numbers: std::ops::Range<u32>| {
        let record = |number: u32| (Some(number % 4), Record::new(number.to_string()));
        shop.publish_all("orders", numbers.map(record).collect()).await.unwrap();
    };
    let one = Seen::default();
    let two = Seen::default();
    let other = Seen::default();
    let first = consume(&shop, "orders", "billing", &one).await;
    publish(0..8).await;
    one.until(|seen| seen.len() == 8).await;
    let second = consume(&office, "orders", "billing", &two).await;
    // Until partitions have moved, the first member handles all.
    let mut next = 8;
    while two.values().is_empty() {
        publish(next..next + 4).await;
        next += 4;
        tiebeam_node::world::sleep(Duration::from_millis(50)).await;
    }
    let _audit = consume(&office, "orders", "audit", &other).await;
    let all = |seen: &[&Seen]| {
        let mut all: Vec<u32> = seen.iter().flat_map(|seen| seen.values()).map(|n| n.parse().unwrap()).collect();
        all.sort_unstable();
        all
    };
    other.until(|seen| seen.len() == next as usize).await;
    let total = async {
        while all(&[&one, &two]).len() < next as usize {
            tiebeam_node::world::sleep(Duration::from_millis(20)).await;
        }
    };
    tiebeam_node::world::timeout(TIMEOUT, total).await.expect("all are handled");
    assert_eq!(all(&[&one, &two]), (0..next).collect::<Vec<_>>(), "each once, though partitions moved");

    let before = two.values().len();
    first.stop().await;
    publish(next..next + 4).await;
    two.until(|seen| seen.len() >= before + 4).await;
    assert_eq!(all(&[&one, &two]), (0..next + 4).collect::<Vec<_>>());
    second.stop().await;
}
