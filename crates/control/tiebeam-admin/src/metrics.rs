//! Collects the node's metrics.

use tiebeam_api::{ClusterHealth, ConsumerStatus, GroupStatus, NodeStatus, PartitionStatus, WorkflowCounts};
use tiebeam_metrics::{PROGRAM, Scrape};

use crate::connections::Connections;
use crate::server_state::ServerState;
use crate::source::Source;

impl ServerState {
    /// Collects all metrics of the node; those of the whole cluster come from `health`. This visits every actor, so call
    /// it on a thread that may block.
    #[must_use]
    pub fn scrape(&self, health: Option<&ClusterHealth>) -> Scrape {
        scrape(self.source(), &self.0.connections, health)
    }
}

/// Collects all metrics of the node, and those that its program records.
pub(crate) fn scrape(source: &dyn Source, connections: &Connections, health: Option<&ClusterHealth>) -> Scrape {
    let mut scrape = Scrape::default();
    let status = source.status();
    let uptime = status.uptime_ms as f64 / 1e3;
    scrape.gauge("tiebeam_node_uptime_seconds", "Time since the node started.", uptime);
    scrape.gauge("tiebeam_node_incarnation", "Which start of the node this is; grows with each.", status.incarnation);
    source.measure(&mut scrape);
    connections.measure(&mut scrape);
    groups(&mut scrape, &status);
    partitions(&mut scrape, &status.partitions);
    workflows(&mut scrape, &status);
    crate::health::measure(health, &mut scrape);
    PROGRAM.measure(&mut scrape);
    scrape
}

fn groups(scrape: &mut Scrape, status: &NodeStatus) {
    let rows = |value: &dyn Fn(&GroupStatus) -> u64| {
        status.groups.iter().map(|group| ([group.name.clone()], value(group))).collect::<Vec<_>>()
    };
    let leads = |group: &GroupStatus| u64::from(group.leader == Some(status.id));
    scrape.gauges("tiebeam_log_leader", "1 if this node leads the group.", ["group"], rows(&leads));
    let knows = |group: &GroupStatus| u64::from(group.leader.is_some());
    scrape.gauges(
        "tiebeam_log_has_leader",
        "1 if this node reaches the leader and a majority of the group.",
        ["group"],
        rows(&knows),
    );
    scrape.gauges("tiebeam_log_term", "Newest term that the replica knows.", ["group"], rows(&|group| group.term));
    let applied = "Entries applied by the replica, those before its start included.";
    scrape.gauges("tiebeam_log_applied_entries", applied, ["group"], rows(&|group| group.applied));
    let stopped = |group: &GroupStatus| u64::from(group.stopped.is_some());
    scrape.gauges("tiebeam_log_stopped", "1 if the replica is stopped for good.", ["group"], rows(&stopped));
}

fn partitions(scrape: &mut Scrape, partitions: &[PartitionStatus]) {
    let labels = ["topic", "partition"];
    let rows = |value: fn(&PartitionStatus) -> u64| {
        partitions.iter().map(move |p| ([p.topic.clone(), p.partition.to_string()], value(p)))
    };
    scrape.gauges("tiebeam_topics_end_offset", "Offset of the next record.", labels, rows(|p| p.end_offset));
    let duplicates = "Batches that were sent again and not stored again.";
    scrape.gauges("tiebeam_topics_duplicate_batches", duplicates, labels, rows(|p| p.duplicates));
    let consumers = partitions.iter().flat_map(|p| p.consumers.iter().map(move |consumer| (p, consumer)));
    let lag = |(p, consumer): (&PartitionStatus, &ConsumerStatus)| {
        let labels = [p.topic.clone(), p.partition.to_string(), consumer.name.clone()];
        (labels, p.end_offset.saturating_sub(consumer.offset))
    };
    let help = "Records that the consumer has not committed yet.";
    scrape.gauges("tiebeam_topics_lag_records", help, ["topic", "partition", "consumer"], consumers.map(lag));
}

fn workflows(scrape: &mut Scrape, status: &NodeStatus) {
    let w = status.workflows.iter().fold(WorkflowCounts::default(), |sum, w| sum.plus(w.counts));
    let states = [
        ("running", w.running),
        ("completed", w.completed),
        ("compensated", w.compensated),
        ("failed", w.failed),
        ("cancelled", w.cancelled),
        ("stuck", w.stuck),
    ];
    let help = "Workflow instances in groups led by this node.";
    scrape.gauges("tiebeam_workflow_instances", help, ["state"], states.map(|(state, count)| ([state], count)));
    let retries = "Attempts of steps that were tried again, in groups led by this node.";
    scrape.gauge("tiebeam_workflow_retries", retries, w.retries);
    let large = "Unfinished instances whose journal is more than half full, in groups led by this node.";
    scrape.gauge("tiebeam_workflow_large_journals", large, w.large_journals);
}
