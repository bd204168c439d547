//! How far consumer groups are behind, from the reports of the nodes.

use std::collections::BTreeMap;

use futures::future::BoxFuture;
use tiebeam_api::{ClusterView, PartitionStatus};
use tiebeam_cluster::Cluster;
use tiebeam_dashboard::report::{OpenRecords, OpenRecordsSource};

use crate::checks::collect_lags;

/// Asks the leaders of partitions which records their consumer groups haven't finished.
#[derive(Debug)]
pub(crate) struct Leaders(pub(crate) Cluster);

impl OpenRecordsSource for Leaders {
    fn open_records<'a>(&'a self, view: &'a ClusterView) -> BoxFuture<'a, OpenRecords> {
        Box::pin(async move { collect_lags(&self.0, view).await.0 })
    }
}

/// Returns the lag of each consumer group in the partitions of one topic. Where a group has never committed, all kept
/// records count.
pub(super) fn lags<'a>(partitions: &[&'a PartitionStatus], open: &OpenRecords) -> BTreeMap<&'a str, u64> {
    let kept: u64 = partitions.iter().map(|partition| following(partition, 0)).sum();
    let mut lags = BTreeMap::new();
    for partition in partitions {
        for consumer in &partition.consumers {
            let finished = following(partition, 0) - lag(partition, &consumer.name, consumer.offset, open);
            let total = lags.entry(consumer.name.as_str()).or_insert(kept);
            *total = total.saturating_sub(finished);
        }
    }
    lags
}

/// Returns how many kept records are open for `group`, which has committed `offset`.
pub(super) fn lag(partition: &PartitionStatus, group: &str, offset: u64, open: &OpenRecords) -> u64 {
    let following = following(partition, offset);
    let groups = open.get(&(partition.topic.clone(), partition.partition));
    groups.and_then(|groups| groups.get(group)).map_or(following, |open| following.min(*open))
}

/// Returns how many kept records follow `offset`.
fn following(partition: &PartitionStatus, offset: u64) -> u64 {
    partition.end_offset.saturating_sub(offset.max(partition.start_offset))
}

#[cfg(test)]
mod tests {
    use tiebeam_dashboard::report::examples::{core, partition, view};

    use super::*;

    #[test]
    fn lag_counts_unread_partitions_and_no_deleted_records() {
        let led = vec![partition("t", 0, 110, &[("a", 0), ("b", 110)]), partition("t", 1, 30, &[("a", 25)])];
        let view = view(&[core(1, Some((Vec::new(), led)))]);
        assert_eq!(lags(&view.partitions(), &OpenRecords::new()), BTreeMap::from([("a", 100 + 5), ("b", 20)]));
    }

    #[test]
    fn lag_counts_no_records_that_are_done_behind_a_waiting_one() {
        let led = vec![partition("t", 0, 110, &[("a", 10), ("b", 10)])];
        let view = view(&[core(1, Some((Vec::new(), led)))]);
        let open = OpenRecords::from([(("t".to_owned(), 0), BTreeMap::from([("a".to_owned(), 1)]))]);
        assert_eq!(lags(&view.partitions(), &open), BTreeMap::from([("a", 1), ("b", 100)]));
    }
}
