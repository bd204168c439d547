//! Tests actors whose state follows from events.

use serde::{Deserialize, Serialize};
use serde_json::json;
use tiebeam::durable::{DurableError, Tx};

use super::cluster::DurableCluster;

#[derive(Default, Serialize, Deserialize)]
struct Meter {
    sum: u64,
}

#[tiebeam::durable(events = "readings")]
impl Meter {
    #[call]
    fn measure(&self, tx: &mut Tx<Self>, readings: Vec<u64>) {
        readings.into_iter().for_each(|reading| tx.emit(reading));
    }

    #[fold]
    const fn add(&mut self, reading: u64) {
        self.sum += reading;
    }
}

/// The next version needs something that the old state doesn't tell.
#[derive(Default, Serialize, Deserialize)]
struct PeakMeter {
    peak: u64,
    count: u64,
}

#[tiebeam::durable(kind = "meter", version = 2)]
impl PeakMeter {
    #[call]
    const fn peak(&self) -> (u64, u64) {
        (self.peak, self.count)
    }

    #[fold]
    fn add(&mut self, reading: u64) {
        self.peak = self.peak.max(reading);
        self.count += 1;
    }
}

/// This version can't read the later events.
#[derive(Default, Serialize, Deserialize)]
struct NarrowMeter {
    last: u8,
}

#[tiebeam::durable(kind = "meter", version = 2)]
impl NarrowMeter {
    #[call]
    const fn last(&self) -> u8 {
        self.last
    }

    #[fold]
    const fn add(&mut self, reading: u8) {
        self.last = reading;
    }
}

#[test]
fn test_commit_folds_the_events() {
    let mut meter = Meter::default();
    let mut tx = Tx::test("hall");
    meter.measure(&mut tx, vec![2, 3]);
    assert_eq!((tx.commit_test(&mut meter).events, meter.sum), (vec!["2".to_owned(), "3".to_owned()], 5));
}

#[tokio::test]
async fn events_are_a_history_and_a_topic_and_rebuild_the_state_of_a_new_version() {
    let mut cluster = DurableCluster::start(1, &[Meter::APP]).await;
    let meter = cluster.of::<Meter>().get("hall");
    let topics = cluster.handle().topics();
    // The producer's count for the deleted topic must not hide records from the new one.
    topics.create("readings", 3).await.unwrap();
    meter.measure(vec![1, 2, 3]).await.unwrap();
    cluster.until_idle().await;
    topics.delete("readings").await.unwrap();
    topics.create("readings", 2).await.unwrap();
    meter.measure((4..=5_000).collect()).await.unwrap();
    cluster.until_idle().await;
    let numbers =
        cluster.records("readings").await.into_iter().map(|of| (of.header("event-number").cloned(), of.value));
    assert!(numbers.eq((4..=5_000).map(|n| Some(n.to_string().into())).map(|n| (n.clone(), n))));
    let shown = cluster.actors().show("meter", "hall", Some(3), None).await.unwrap().unwrap();
    assert_eq!((shown.state, shown.event_count), (json!({"sum": 12_502_500}), 5_000));
    let first = cluster.actors().show("meter", "hall", Some(5), None).await.unwrap().unwrap().events.remove(0);
    assert_eq!(cluster.records("readings").await[0].timestamp_ms, first.at_ms);
    assert!(shown.events.into_iter().map(|of| (of.number, of.event)).eq([(2, json!(2)), (1, json!(1))]));

    cluster.stop_node("core-1").await;
    cluster.start_with_code("core-1", &[NarrowMeter::APP]).await;
    let error = cluster.of::<NarrowMeter>().get("hall").last().await.unwrap_err();
    assert!(matches!(&error, DurableError::Unreadable(why) if why.contains("its event 256 can't be read")), "{error}");
    let shown = cluster.show("meter", "hall").await.unwrap();
    assert_eq!((shown.version, shown.state), (Some(1), json!({"sum": 12_502_500})));

    cluster.stop_node("core-1").await;
    cluster.start_with_code("core-1", &[PeakMeter::APP]).await;
    assert_eq!(cluster.of::<PeakMeter>().get("hall").peak().await, Ok((5_000, 5_000)));
}
