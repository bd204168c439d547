//! How far consumer groups are behind, from the reports of the nodes.

use std::collections::BTreeMap;

use tiebeam_api::PartitionStatus;

/// Returns the lag of each consumer group in the partitions of one topic. Where a group has never committed, all kept
/// records count.
pub(super) fn lags<'a>(partitions: &[&'a PartitionStatus]) -> BTreeMap<&'a str, u64> {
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

/// Returns how many kept records follow `offset`.
pub(super) fn lag(partition: &PartitionStatus, offset: u64) -> u64 {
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
        assert_eq!(lags(&view.partitions()), BTreeMap::from([("a", 100 + 5), ("b", 20)]));
    }
}
