//! Collects the node's metrics.

use tiebeam_api::{ClusterHealth, GroupStatus, NodeStatus};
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
    crate::health::measure(health, &mut scrape);
    source.measure_cluster(health, &mut scrape);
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
