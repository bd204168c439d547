use tiebeam_metrics::Scrape;

use super::Endpoint;

impl Endpoint {
    /// Writes the metrics of this node's connections.
    pub fn measure(&self, scrape: &mut Scrape) {
        let help = "Connections with nodes and administrators, including handshakes.";
        scrape.gauge("tiebeam_net_connections", help, self.connection_count());
        let waiting = "Bytes queued for other nodes.";
        scrape.gauge("tiebeam_net_waiting_bytes", waiting, self.quic.waiting_bytes());
        let refused = "Failed connections that need attention, in either direction.";
        let counts = self.local.refusals().counts().clone();
        let rows = counts.into_iter().map(|(reason, count)| ([reason.to_string()], count));
        scrape.counters("tiebeam_net_refusals_total", refused, ["reason"], rows);
        let validity = self.local.handshake_config().credentials.validity();
        let left = validity.left(tiebeam_world::wall_clock_ms()).as_secs_f64() / validity.span().as_secs_f64();
        let help = "Remaining share of the lifetime of this node's certificate, from 1 to 0.";
        scrape.gauge("tiebeam_net_certificate_left_ratio", help, left);
    }
}
