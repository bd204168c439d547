//! Consumers of one topic that are slow, hang or die, and a poison record.

use std::collections::BTreeSet;
use std::future::pending;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tiebeam_node::topics::batch::Record;
use tiebeam_node::topics::group::{ConsumeOptions, Delivery, ORIGIN_OFFSET_HEADER, dead_letter_topic};
use tiebeam_node::topics::{ReadOptions, Start, Topics};
use tiebeam_node::wire::Role;
use tiebeam_testkit::{Site, Wait};

use crate::topics_groups::topics_client;

/// Longest wait for all of it. It only affects how long a failing test takes.
const TIMEOUT: Duration = Duration::from_secs(120);

const RECORDS: usize = 4_000;
const VALUE_BYTES: usize = 64 * 1024;

/// The record that can't be handled.
const POISON: usize = 1_234;

/// Less than the slow and the stuck consumer would use if they buffered all their records. Each may buffer 8 MiB of a
/// partition, and the allocator of this process may keep a multiple of that.
const MEMORY_BYTES_MAX: usize = RECORDS * VALUE_BYTES * 5 / 4;

/// Numbers of the records that a group has handled.
#[derive(Clone, Default)]
struct Handled(Arc<Mutex<BTreeSet<usize>>>);

impl Handled {
    /// Adds a record, and returns the new number of handled records.
    fn add(&self, record: &Delivery) -> usize {
        let mut handled = self.0.lock().unwrap();
        handled.insert(number(record));
        handled.len()
    }

    fn count(&self) -> usize {
        self.0.lock().unwrap().len()
    }

    async fn until(&self, count: usize) {
        let what = format!("{count} handled records");
        Wait::secs(TIMEOUT.as_secs()).until_value(&what, async || self.count(), |handled| *handled >= count).await;
    }
}

fn number(record: &Record) -> usize {
    let value = record.value.as_ref().unwrap();
    std::str::from_utf8(&value[..8]).unwrap().trim().parse().unwrap()
}

async fn publish(topics: &Topics) {
    for first in (0..RECORDS).step_by(10) {
        let record = |number: usize| {
            let mut value = format!("{number:8}").into_bytes();
            value.resize(VALUE_BYTES, b'x');
            (Some((number % 2) as u32), Record::new(value))
        };
        topics.publish_all("orders", (first..first + 10).map(record).collect()).await.unwrap();
    }
}

/// Returns the resident memory of this process. The node runs in another process.
fn resident_bytes() -> usize {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).unwrap();
    line.trim().trim_end_matches(" kB").parse::<usize>().unwrap() * 1024
}

/// Waits until a group has dead-lettered a record, and returns all its dead letters.
async fn dead_letters(topics: &Topics, group: &str) -> Vec<(u32, Record)> {
    let letters = dead_letter_topic("orders", group);
    let read = async {
        loop {
            if let Ok(cursor) = topics.cursor(&letters, Start::Beginning, None).await {
                let page = topics.read(&letters, &cursor, &ReadOptions::default()).await.unwrap();
                if !page.records.is_empty() {
                    return page.records;
                }
            }
            tiebeam_node::world::sleep(Duration::from_millis(20)).await;
        }
    };
    tiebeam_node::world::timeout(TIMEOUT, read).await.expect("the record is dead-lettered")
}

/// Handles all records with members that die one after the other. Each handles 500 records and dies while it processes
/// the next one.
async fn consume_and_die(topics: &Topics, dying: &Handled) {
    for generation in 1.. {
        let dies = dying.clone();
        let member = topics.consume_with("orders", "dying", ConsumeOptions::default(), move |record| {
            let dies = dies.clone();
            async move {
                if dies.count() >= 500 * generation && dies.count() < RECORDS - 1 {
                    pending::<()>().await;
                }
                dies.add(&record);
                Ok(())
            }
        });
        let member = member.await.unwrap();
        dying.until((500 * generation).min(RECORDS)).await;
        drop(member);
        if dying.count() == RECORDS {
            break;
        }
    }
}

/// Fails if one consumer blocks the others, if a record is lost with a consumer that dies, or if the backlog of a slow
/// consumer accumulates in memory.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_stuck_and_dying_consumers_do_not_affect_the_others() {
    let site = Site::new();
    let file = site.node(1, Role::Core);
    let _node = site.start(&file.text());
    let topics = topics_client(&site, "shop", &file);
    topics.create("orders", 2).await.unwrap();
    publish(&topics).await;
    let before = resident_bytes();

    let steady = Handled::default();
    let slow = Handled::default();
    let stuck = Handled::default();
    let dying = Handled::default();
    let options = || ConsumeOptions { retries: vec![Duration::from_millis(50); 2], ..ConsumeOptions::default() };
    let hangs = stuck.clone();
    let _stuck = topics
        .consume_with("orders", "stuck", options(), move |record| {
            hangs.add(&record);
            pending()
        })
        .await
        .unwrap();
    let takes_long = slow.clone();
    let _slow = topics
        .consume_with("orders", "slow", options(), move |record| {
            takes_long.add(&record);
            async {
                tiebeam_node::world::sleep(Duration::from_millis(200)).await;
                Ok(())
            }
        })
        .await
        .unwrap();
    let works = steady.clone();
    let _steady = topics
        .consume_with("orders", "steady", options(), move |record| {
            let handled = if number(&record) == POISON { Err("no such article".into()) } else { Ok(()) };
            works.add(&record);
            std::future::ready(handled)
        })
        .await
        .unwrap();

    consume_and_die(&topics, &dying).await;
    steady.until(RECORDS).await;
    assert_eq!(stuck.count(), 2, "one of each partition");
    assert!((1..RECORDS).contains(&slow.count()), "{} handled slowly", slow.count());
    let held = resident_bytes().saturating_sub(before);
    assert!(held < MEMORY_BYTES_MAX, "{held} bytes more than before");

    let read = dead_letters(&topics, "steady").await;
    let [(_, letter)] = &read[..] else { panic!("{} dead letters", read.len()) };
    assert_eq!((number(letter), letter.header(ORIGIN_OFFSET_HEADER).unwrap().as_ref()), (POISON, &b"617"[..]));
}
