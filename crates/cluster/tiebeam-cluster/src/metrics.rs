//! The metrics of a node's membership, actors and connections.

use std::sync::atomic::Ordering;

use tiebeam_metrics::Scrape;
use tiebeam_world::lock;

use crate::cluster::Cluster;
use crate::quorum::QuorumStatus;

impl Cluster {
    /// Writes the metrics of this node, including those of its actors and connections.
    #[doc(hidden)]
    pub fn measure(&self, scrape: &mut Scrape) {
        let node = self.inner();
        node.system.measure(scrape);
        node.endpoint.measure(scrape);

        let members = node.view().live.len() + 1;
        scrape.gauge("tiebeam_cluster_members", "Members that are up, this node included.", members);
        let has_majority = u32::from(self.quorum_status() == QuorumStatus::Majority);
        let help = "1 if this node reaches a majority of the voters, 0 if it is cut off or has just started.";
        scrape.gauge("tiebeam_cluster_majority", help, has_majority);
        scrape.gauge("tiebeam_cluster_voters", "Cores that vote.", self.voters().nodes.len());
        let reached = self.voters_reached().reached.len();
        scrape.gauge("tiebeam_cluster_voters_reached", "Voters that this node reaches, itself included.", reached);

        scrape.gauge(
            "tiebeam_cluster_leases_held",
            "Leases of singletons and virtual actors that this node holds.",
            node.leases.held(),
        );
        let activations = node.virtual_actors.activations().into_iter().map(|(kind, count)| ([kind], count));
        let help = "Virtual actors and singletons that run on this node.";
        scrape.gauges("tiebeam_cluster_virtual_actors", help, ["kind"], activations);

        let relayed = lock(&node.links.faults).values().filter(|fault| fault.relay.is_some()).count();
        scrape.gauge("tiebeam_cluster_links_relayed", "Connections of this node that go through a relay.", relayed);
        let help = "Bytes that this core has relayed between other nodes.";
        let forwarded = node.links.forwarded_bytes.load(Ordering::Relaxed);
        scrape.counter("tiebeam_cluster_relay_forwarded_bytes_total", help, forwarded);
        let help = "Datagrams that were dropped because the queue to or from a relay was full.";
        let dropped = node.links.dropped_datagrams.load(Ordering::Relaxed);
        scrape.counter("tiebeam_cluster_relay_dropped_total", help, dropped);

        node.registries.call_metrics.measure(scrape);
    }
}
