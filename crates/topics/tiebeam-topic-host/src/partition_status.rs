//! The offsets of the partitions that a node leads, for its status and as metrics.

use tiebeam_api::{ConsumerStatus, PartitionStatus};
use tiebeam_metrics::Scrape;
use tiebeam_topics::partition::Partition;

use crate::hosted_partition::HostedPartition;

pub(crate) fn describe(partition: &HostedPartition) -> PartitionStatus {
    let (status, extent) = partition.group.read(|state| (state.status(), state.extent()));
    let consumers = status.consumers.into_iter();
    PartitionStatus {
        topic: partition.name.topic.to_string(),
        partition: partition.name.partition,
        end_offset: status.end.get(),
        duplicates: status.counters.duplicates,
        consumers: consumers.map(|(name, offset)| ConsumerStatus { name, offset: offset.get() }).collect(),
        start_offset: extent.start.get(),
        bytes: extent.bytes,
    }
}

pub(crate) fn measure(led: impl Iterator<Item = HostedPartition>, scrape: &mut Scrape) {
    let led: Vec<_> = led.collect();
    let statuses: Vec<_> = led.iter().map(describe).collect();
    let labels = |status: &PartitionStatus| [status.topic.clone(), status.partition.to_string()];

    let rows = statuses.iter().map(|status| (labels(status), status.end_offset));
    scrape.gauges("tiebeam_topics_end_offset", "Offset of the next record, on leaders.", ["topic", "partition"], rows);

    let rows = statuses.iter().map(|status| (labels(status), status.duplicates));
    let help = "Batches received again and not stored again.";
    scrape.gauges("tiebeam_topics_duplicate_batches", help, ["topic", "partition"], rows);

    let mut rows = Vec::new();
    for (hosted, status) in led.iter().zip(&statuses) {
        let open = hosted.group.read(Partition::lags_with_done_records);
        for ConsumerStatus { name, offset } in &status.consumers {
            let [topic, partition] = labels(status);
            let lag = open.get(name).copied().unwrap_or_else(|| status.end_offset.saturating_sub(*offset));
            rows.push(([topic, partition, name.clone()], lag));
        }
    }
    let help = "Records after the consumer's offset that it hasn't finished.";
    scrape.gauges("tiebeam_topics_lag_records", help, ["topic", "partition", "consumer"], rows);
}
