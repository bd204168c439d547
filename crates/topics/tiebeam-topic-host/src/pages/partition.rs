//! The partitions of a topic as the nodes report them.

use std::collections::BTreeMap;

use tiebeam_api::{GroupHealth, PartitionStatus, ProblemKind};
use tiebeam_dashboard::PageError;
use tiebeam_dashboard::report::{OpenRecords, Report};
use tiebeam_topics::catalog::{PartitionMeta, Retention, TopicMeta};
use tiebeam_wire::{GroupId, NodeId};

use super::lag::lag;

/// A partition of a topic.
#[derive(Clone, Copy, Debug)]
pub(super) struct Partition<'a> {
    pub(super) number: u32,
    /// None for a moment after the partition was created.
    pub(super) health: Option<&'a GroupHealth>,
    /// None if its leader didn't report.
    pub(super) status: Option<&'a PartitionStatus>,
    open_records: &'a OpenRecords,
}

impl Partition<'_> {
    /// Returns whether it has no leader, so that a request would only wait for its timeout.
    pub(super) fn is_offline(&self) -> bool {
        self.health.is_some_and(|health| health.is(ProblemKind::Offline))
    }

    /// Returns whether it is known to keep no record.
    pub(super) fn is_empty(&self) -> bool {
        !self.is_offline() && self.status.is_some_and(|status| status.start_offset >= status.end_offset)
    }

    /// Returns the offset that a consumer group has committed.
    pub(super) fn offset_of(&self, group: &str) -> Option<u64> {
        self.status?.consumers.iter().find(|consumer| consumer.name == group).map(|consumer| consumer.offset)
    }

    /// Returns how many kept records a consumer group hasn't handled.
    pub(super) fn lag_of(&self, group: &str) -> Option<u64> {
        Some(lag(self.status?, group, self.offset_of(group).unwrap_or(0), self.open_records))
    }
}

/// Returns the partition with this number, or all without one.
pub(super) fn select<'a, 'b>(all: &'a [Partition<'b>], number: Option<u32>) -> Result<&'a [Partition<'b>], PageError> {
    let Some(number) = number else { return Ok(all) };
    all.get(number as usize).map(std::slice::from_ref).ok_or_else(|| {
        PageError::Invalid(format!("the topic has no partition {number}: it has {}, counted from 0", all.len()))
    })
}

/// Describes a topic without the catalog; none if the nodes don't know it.
pub(super) fn reported_topic(report: &Report, name: &str) -> Option<TopicMeta> {
    let mut groups: Vec<_> = report.health.partitions_of(name).collect();
    groups.sort_by_key(|group| group.partition);
    let meta = |group: &&GroupHealth| PartitionMeta {
        group: GroupId(group.group),
        replicas: group.replicas.iter().map(|replica| NodeId(replica.node)).collect(),
    };
    let partitions = groups.iter().map(meta).collect();
    (!groups.is_empty()).then(|| TopicMeta { name: name.to_owned(), partitions, retention: Retention::default() })
}

/// Returns all partitions of a topic in order of number.
pub(super) fn partitions_of<'a>(report: &'a Report, topic: &TopicMeta) -> Vec<Partition<'a>> {
    let reported = report.view.partitions().into_iter().filter(|status| status.topic == topic.name);
    let reported: BTreeMap<u32, _> = reported.map(|status| (status.partition, status)).collect();
    let partitions = (0..).zip(&topic.partitions).map(|(number, meta)| Partition {
        number,
        health: report.health.group(meta.group.0),
        status: reported.get(&number).copied(),
        open_records: &report.open_records,
    });
    partitions.collect()
}

#[cfg(test)]
pub(super) mod tests {
    use tiebeam_dashboard::report::examples;

    use super::*;

    /// Returns [`examples::degraded`] with its topic.
    pub(in crate::pages) fn degraded(partitions: u32) -> (Report, TopicMeta) {
        let report = examples::degraded(partitions);
        let topic = reported_topic(&report, "orders").expect("the nodes know it");
        (report, topic)
    }

    #[test]
    fn topic_is_known_without_the_catalog() {
        let (report, topic) = degraded(3);
        let partitions = partitions_of(&report, &topic);
        assert_eq!(partitions.iter().map(Partition::is_offline).collect::<Vec<_>>(), [false, false, true]);
        assert!(reported_topic(&report, "other").is_none());
    }
}
