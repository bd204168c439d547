//! Connects the macros of the crate `metrics` to the nodes of this process.

/// Begins to collect the metrics of this program, for a node that starts later.
///
/// The crate [`metrics`] discards values until a recorder is installed, and a handle from that time never records. A
/// node installs its recorder when it starts, so call this first in `main` if you or a library record earlier. If the
/// program has installed another recorder, that one stays.
pub fn collect_metrics() {
    tiebeam_metrics::PROGRAM.install();
}
