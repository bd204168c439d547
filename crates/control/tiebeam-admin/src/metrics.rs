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
    scrape.gauge(
        "tiebeam_node_incarnation",
        "Number of this start. Each restart has a higher one.",
        status.incarnation,
    );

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
    scrape.gauges("tiebeam_log_leader", "1 if this node leads the Raft group.", ["group"], rows(&leads));

    let knows = |group: &GroupStatus| u64::from(group.leader.is_some());
    scrape.gauges(
        "tiebeam_log_has_leader",
        "1 if this replica runs, and reaches its leader and a majority of the voters.",
        ["group"],
        rows(&knows),
    );

    scrape.gauges(
        "tiebeam_log_term",
        "Raft term, which grows with each election.",
        ["group"],
        rows(&|group| group.term),
    );
    let applied = "Entries that this replica has applied, including those before its start.";
    scrape.gauges("tiebeam_log_applied_entries", applied, ["group"], rows(&|group| group.applied));

    let stopped = |group: &GroupStatus| u64::from(group.stopped.is_some());
    scrape.gauges("tiebeam_log_stopped", "1 if the replica has stopped permanently.", ["group"], rows(&stopped));
}
