//! Writes the metrics of workflows in a program without the feature `durable`, so that each node has these series.

use tiebeam_metrics::Scrape;

const STATES: [&str; 6] = ["running", "completed", "compensated", "failed", "cancelled", "stuck"];

/// Writes what a node that leads no workflows has: all zeros.
pub(crate) fn measure(scrape: &mut Scrape) {
    let help = "Workflow instances in groups led by this node.";
    scrape.gauges("tiebeam_workflow_instances", help, ["state"], STATES.map(|state| ([state], 0_u64)));

    let help = "Attempts of steps that were tried again, in groups led by this node.";
    scrape.gauge("tiebeam_workflow_retries", help, 0_u64);

    let help = "Unfinished instances whose journal is more than half full, in groups led by this node.";
    scrape.gauge("tiebeam_workflow_large_journals", help, 0_u64);
}
