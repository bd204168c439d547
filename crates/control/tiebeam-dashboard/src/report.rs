//! What the nodes report, and the health that follows from it. Getting it wakes no idle replica.

use std::collections::BTreeMap;
use std::fmt::Debug;

use futures::future::BoxFuture;
use tiebeam_admin::Source;
use tiebeam_api::{ClusterHealth, ClusterView, ExpectedGroup};

/// The lags of the groups that have finished records beyond their offsets, by topic and partition, and then by group.
pub type OpenRecords = BTreeMap<(String, u32), BTreeMap<String, u64>>;

/// Asks the cores for their [`OpenRecords`], which the status of a node lacks.
pub trait OpenRecordsSource: Debug + Send + Sync {
    /// Asks the cores of `view` that lead partitions. Those that don't answer are left out.
    fn open_records<'a>(&'a self, view: &'a ClusterView) -> BoxFuture<'a, OpenRecords>;
}

/// The state of the cluster at one moment.
#[derive(Debug)]
#[non_exhaustive]
pub struct Report {
    /// The members, each with its status if it has answered.
    pub view: ClusterView,
    /// The conditions and problems that follow from the view.
    pub health: ClusterHealth,
    /// The lags that don't follow from the offsets in the view.
    pub open_records: OpenRecords,
}

impl Report {
    /// Asks the nodes.
    pub(crate) async fn of(source: &dyn Source) -> Self {
        let (view, expected) = futures::future::join(source.cluster(), source.expected_groups()).await;
        Self::new(view, &expected)
    }

    /// Assesses a view against the groups that ought to exist.
    pub fn new(view: ClusterView, expected: &[ExpectedGroup]) -> Self {
        Self { health: ClusterHealth::assess(&view, expected), view, open_records: OpenRecords::new() }
    }
}

/// Reports for the tests of pages.
#[cfg(any(test, feature = "testkit"))]
pub mod examples {
    use serde_json::{Value, json};

    use super::*;

    /// Returns a core that is down if it has no status.
    pub fn core(id: u64, status: Option<(Vec<Value>, Vec<Value>)>) -> Value {
        let name = format!("core-{id}");
        let status = status.map(|(groups, partitions)| {
            json!({ "id": id, "name": name, "role": "core", "incarnation": 1, "uptime_ms": 1, "processes": 5,
                    "groups": groups, "partitions": partitions, "workflows": [] })
        });
        json!({ "id": id, "name": name, "role": "core", "address": "10.0.0.1:4400", "incarnation": 1_766_320_265,
                "up": status.is_some(), "status": status, "version": "0.1.0" })
    }

    /// Returns a cluster of these cores.
    pub fn view(cores: &[Value]) -> ClusterView {
        serde_json::from_value(json!({ "cluster": "<b>", "seen_by": 1, "members": cores })).expect("it is a view")
    }

    pub(crate) fn group(id: u64, name: &str, members: &[u64], leader: Option<u64>) -> Value {
        json!({ "group": id, "name": name, "members": members, "term": 3, "leader": leader, "applied": 1234 })
    }

    /// Returns a partition of 1 KiB that keeps the offsets from 10 to `end`.
    pub fn partition(topic: &str, number: u32, end: u64, consumers: &[(&str, u64)]) -> Value {
        let consumers: Vec<_> = consumers.iter().map(|(name, at)| json!({ "name": name, "offset": at })).collect();
        json!({ "topic": topic, "partition": number, "start_offset": 10, "end_offset": end, "bytes": 1024,
                "duplicates": 0, "consumers": consumers })
    }

    /// Returns the topic `orders`, whose last partition is on a core that is down. Each other one keeps 1,000 records.
    /// The group `<billing>` lags by 729 in partition 1, and has never committed elsewhere.
    pub fn degraded(partitions: u32) -> Report {
        let id = |number: u32| 100 + u64::from(number);
        let up = 0..partitions - 1;
        let groups = up.clone().map(|number| group(id(number), &format!("orders/{number}"), &[1], Some(1)));
        let consumers = |number: u32| if number == 1 { vec![("<billing>", 281)] } else { Vec::new() };
        let led = up.clone().map(|number| partition("orders", number, 1_010, &consumers(number)));
        let view = view(&[core(1, Some((groups.collect(), led.collect()))), core(2, None)]);
        let node = |number: u32| if up.contains(&number) { 1 } else { 2 };
        let expected =
            (0..partitions).map(|number| ExpectedGroup::of_topic(id(number), "orders", number, [node(number)]));
        Report::new(view, &expected.collect::<Vec<_>>())
    }
}
