//! The offsets of the partitions that a node leads, for its status and as metrics.

use tiebeam_api::{ConsumerStatus, PartitionStatus};
use tiebeam_metrics::Scrape;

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
    let statuses: Vec<_> = led.map(|partition| describe(&partition)).collect();
    let labels = |status: &PartitionStatus| [status.topic.clone(), status.partition.to_string()];

    let rows = statuses.iter().map(|status| (labels(status), status.end_offset));
    scrape.gauges("tiebeam_topics_end_offset", "Offset of the next record, on leaders.", ["topic", "partition"], rows);

    let rows = statuses.iter().map(|status| (labels(status), status.duplicates));
    let help = "Batches received again and not stored again.";
    scrape.gauges("tiebeam_topics_duplicate_batches", help, ["topic", "partition"], rows);

    let mut rows = Vec::new();
    for status in &statuses {
        for consumer in &status.consumers {
            let [topic, partition] = labels(status);
            rows.push(([topic, partition, consumer.name.clone()], status.end_offset.saturating_sub(consumer.offset)));
        }
    }
    let help = "Records after the offset that the consumer has committed.";
    scrape.gauges("tiebeam_topics_lag_records", help, ["topic", "partition", "consumer"], rows);
}
