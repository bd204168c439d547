//! What the nodes report, and the health that follows from it. Getting it wakes no idle replica.

use std::collections::BTreeMap;

use tiebeam_admin::Source;
use tiebeam_api::{ClusterHealth, ClusterView, ExpectedGroup, GroupHealth, PartitionStatus, ProblemKind};
use tiebeam_topics::catalog::{PartitionMeta, Retention, TopicMeta};
use tiebeam_wire::{GroupId, NodeId};

use crate::page_error::PageError;

/// The state of the cluster at one moment.
#[derive(Debug)]
pub(crate) struct Report {
    pub(crate) view: ClusterView,
    pub(crate) health: ClusterHealth,
}

/// A partition of a topic.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Partition<'a> {
    pub(crate) number: u32,
    /// None for a moment after the partition was created.
    pub(crate) health: Option<&'a GroupHealth>,
    /// None if its leader didn't report.
    pub(crate) status: Option<&'a PartitionStatus>,
}

impl Report {
    /// Asks the nodes.
    pub(crate) async fn of(source: &dyn Source) -> Self {
        let (view, expected) = futures::future::join(source.cluster(), source.expected_groups()).await;
        Self::new(view, &expected)
    }

    pub(crate) fn new(view: ClusterView, expected: &[ExpectedGroup]) -> Self {
        Self { health: ClusterHealth::assess(&view, expected), view }
    }

    /// Describes a topic without the catalog; none if the nodes don't know it.
    pub(crate) fn topic(&self, name: &str) -> Option<TopicMeta> {
        let mut groups: Vec<_> = self.health.partitions_of(name).collect();
        groups.sort_by_key(|group| group.partition);
        let meta = |group: &&GroupHealth| PartitionMeta {
            group: GroupId(group.group),
            replicas: group.replicas.iter().map(|replica| NodeId(replica.node)).collect(),
        };
        let partitions = groups.iter().map(meta).collect();
        (!groups.is_empty()).then(|| TopicMeta { name: name.to_owned(), partitions, retention: Retention::default() })
    }

    /// Returns all partitions of a topic in order of number.
    pub(crate) fn partitions(&self, topic: &TopicMeta) -> Vec<Partition<'_>> {
        let reported = self.view.partitions().into_iter().filter(|status| status.topic == topic.name);
        let reported: BTreeMap<u32, _> = reported.map(|status| (status.partition, status)).collect();
        let partitions = (0..).zip(&topic.partitions).map(|(number, meta)| Partition {
            number,
            health: self.health.group(meta.group.0),
            status: reported.get(&number).copied(),
        });
        partitions.collect()
    }
}

impl Partition<'_> {
    /// Returns whether it has no leader, so that a request would only wait for its timeout.
    pub(crate) fn is_offline(&self) -> bool {
        self.health.is_some_and(|health| health.is(ProblemKind::Offline))
    }

    /// Returns whether it is known to keep no record.
    pub(crate) fn is_empty(&self) -> bool {
        !self.is_offline() && self.status.is_some_and(|status| status.start_offset >= status.end_offset)
    }

    /// Returns the offset that a consumer group has committed.
    pub(crate) fn offset_of(&self, group: &str) -> Option<u64> {
        self.status?.consumers.iter().find(|consumer| consumer.name == group).map(|consumer| consumer.offset)
    }

    /// Returns how many kept records a consumer group hasn't handled.
    pub(crate) fn lag_of(&self, group: &str) -> Option<u64> {
        Some(lag(self.status?, self.offset_of(group).unwrap_or(0)))
    }
}

/// Returns the partition with this number, or all without one.
pub(crate) fn select<'a, 'b>(all: &'a [Partition<'b>], number: Option<u32>) -> Result<&'a [Partition<'b>], PageError> {
    let Some(number) = number else { return Ok(all) };
    all.get(number as usize).map(std::slice::from_ref).ok_or_else(|| {
        PageError::Invalid(format!("the topic has no partition {number}: it has {}, counted from 0", all.len()))
    })
}

/// Returns the lag of each consumer group in the partitions of one topic. Where a group has never committed, all kept
/// records count.
pub(crate) fn lags<'a>(partitions: &[&'a PartitionStatus]) -> BTreeMap<&'a str, u64> {
    let kept: u64 = partitions.iter().map(|partition| lag(partition, 0)).sum();
    let mut lags = BTreeMap::new();
    for partition in partitions {
        for consumer in &partition.consumers {
            let total = lags.entry(consumer.name.as_str()).or_insert(kept);
            *total = total.saturating_sub(lag(partition, 0) - lag(partition, consumer.offset));
        }
    }
    lags
}

fn lag(partition: &PartitionStatus, offset: u64) -> u64 {
    partition.end_offset.saturating_sub(offset.max(partition.start_offset))
}

/// Reports for the tests of pages.
#[cfg(test)]
pub(crate) mod examples {
    use serde_json::{Value, json};

    use super::*;

    /// Returns a core that is down if it has no status.
    pub(crate) fn core(id: u64, status: Option<(Vec<Value>, Vec<Value>)>) -> Value {
        let name = format!("core-{id}");
        let status = status.map(|(groups, partitions)| {
            json!({ "id": id, "name": name, "role": "core", "incarnation": 1, "uptime_ms": 1, "processes": 5,
                    "groups": groups, "partitions": partitions, "workflows": [] })
        });
        json!({ "id": id, "name": name, "role": "core", "address": "10.0.0.1:4400", "incarnation": 1_766_320_265,
                "up": status.is_some(), "status": status, "version": "0.1.0" })
    }

    pub(crate) fn view(cores: &[Value]) -> ClusterView {
        serde_json::from_value(json!({ "cluster": "<b>", "seen_by": 1, "members": cores })).expect("it is a view")
    }

    pub(crate) fn group(id: u64, name: &str, members: &[u64], leader: Option<u64>) -> Value {
        json!({ "group": id, "name": name, "members": members, "term": 3, "leader": leader, "applied": 1234 })
    }

    /// Returns a partition of 1 KiB that keeps the offsets from 10 to `end`.
    pub(crate) fn partition(topic: &str, number: u32, end: u64, consumers: &[(&str, u64)]) -> Value {
        let consumers: Vec<_> = consumers.iter().map(|(name, at)| json!({ "name": name, "offset": at })).collect();
        json!({ "topic": topic, "partition": number, "start_offset": 10, "end_offset": end, "bytes": 1024,
                "duplicates": 0, "consumers": consumers })
    }

    /// Returns the topic `orders`, whose last partition is on a core that is down. Each other one keeps 1,000 records.
    /// The group `<billing>` lags by 729 in partition 1, and has never committed elsewhere.
    pub(crate) fn degraded(partitions: u32) -> (Report, TopicMeta) {
        let id = |number: u32| 100 + u64::from(number);
        let up = 0..partitions - 1;
        let groups = up.clone().map(|number| group(id(number), &format!("orders/{number}"), &[1], Some(1)));
        let consumers = |number: u32| if number == 1 { vec![("<billing>", 281)] } else { Vec::new() };
        let led = up.clone().map(|number| partition("orders", number, 1_010, &consumers(number)));
        let view = view(&[core(1, Some((groups.collect(), led.collect()))), core(2, None)]);
        let node = |number: u32| if up.contains(&number) { 1 } else { 2 };
        let expected =
            (0..partitions).map(|number| ExpectedGroup::of_topic(id(number), "orders", number, [node(number)]));
        let meta = (0..partitions).map(|number| PartitionMeta { group: GroupId(id(number)), replicas: Vec::new() });
        let topic =
            TopicMeta { name: "orders".to_owned(), partitions: meta.collect(), retention: Retention::default() };
        (Report::new(view, &expected.collect::<Vec<_>>()), topic)
    }
}

#[cfg(test)]
mod tests {
    use super::examples::{core, degraded, partition, view};
    use super::*;

    #[test]
    fn topic_is_known_without_the_catalog() {
        let (report, _) = degraded(3);
        let partitions = report.partitions(&report.topic("orders").expect("the nodes know it"));
        assert_eq!(partitions.iter().map(Partition::is_offline).collect::<Vec<_>>(), [false, false, true]);
        assert!(report.topic("other").is_none());
    }

    #[test]
    fn lag_counts_unread_partitions_and_no_deleted_records() {
        let led = vec![partition("t", 0, 110, &[("a", 0), ("b", 110)]), partition("t", 1, 30, &[("a", 25)])];
        let view = view(&[core(1, Some((Vec::new(), led)))]);
        assert_eq!(lags(&view.partitions()), BTreeMap::from([("a", 100 + 5), ("b", 20)]));
    }
}
