use tiebeam_log::Group;
use tiebeam_metrics::Scrape;
use tiebeam_topics::consumer::TopicPartition;
use tiebeam_topics::partition::Partition;
use tiebeam_wire::NodeId;

/// A partition of which this node holds a replica.
#[derive(Clone, Debug)]
pub(crate) struct HostedPartition {
    pub(crate) name: TopicPartition,
    pub(crate) group: Group<Partition>,
}

/// Reports the size of the partitions that `node` leads. Followers are left out, so that each partition is counted
/// once.
pub(crate) fn measure<'a>(hosted: impl Iterator<Item = &'a HostedPartition>, node: NodeId, scrape: &mut Scrape) {
    let led = hosted.filter(|partition| partition.group.leader() == Some(node));
    let rows = led.map(|partition| {
        let labels = [partition.name.topic.to_string(), partition.name.partition.to_string()];
        (labels, partition.group.read(|state| state.extent().bytes))
    });
    let help = "Size of the records that the partition keeps, on each of its replicas.";
    scrape.gauges("tiebeam_topics_stored_bytes", help, ["topic", "partition"], rows);
}
