//! Connects the macros of the crate `metrics` to the nodes of this process.

use std::sync::Once;

static INSTALLATION: Once = Once::new();

/// Begins to collect the metrics of this program, for a node that starts later.
///
/// The crate `metrics` discards values until a recorder is installed, and a handle from that time never records. A
/// node installs its recorder when it starts, so call this first in `main` if you or a library record earlier. If the
/// program has installed another recorder, that one stays.
pub fn collect_metrics() {
    INSTALLATION.call_once(|| tiebeam_metrics::PROGRAM.install());
}

/// Begins to collect for a node that starts. The crate [`metrics`] doesn't tell whether it has discarded values until
/// now, so the log says that it may have.
pub(crate) fn collect_from_now_on() {
    install_late(&INSTALLATION);
    describe_guards_and_pools();
}

/// Guards and pools count with the macros of the crate [`metrics`], which take no help text.
fn describe_guards_and_pools() {
    metrics::describe_counter!("tiebeam_guard_calls_total", "Calls through a guard: `done`, `failed` or `refused`.");
    metrics::describe_gauge!("tiebeam_guard_open", "1 while the guard's circuit breaker is open.");
    metrics::describe_gauge!("tiebeam_pool_workers", "Workers of a pool.");
    metrics::describe_gauge!("tiebeam_pool_free", "Idle workers of a pool.");
    metrics::describe_gauge!("tiebeam_pool_waiting", "Callers that wait for a worker of a pool.");
}

fn install_late(installation: &Once) {
    installation.call_once(|| {
        tiebeam_metrics::PROGRAM.install();
        tracing::info!(
            "the node lacks any metric that the program has recorded or made a handle for until now; \
             hint: call tiebeam::collect_metrics() first in main"
        );
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_node_that_installs_the_recorder_says_that_earlier_metrics_are_missing() {
        let log = tempfile::NamedTempFile::new().unwrap();
        let subscriber = tracing_subscriber::fmt().with_writer(log.reopen().unwrap()).finish();
        let hints = || std::fs::read_to_string(&log).unwrap().matches("collect_metrics()").count();
        tracing::subscriber::with_default(subscriber, || {
            collect_metrics();
            collect_from_now_on();
            assert_eq!(hints(), 0);
            install_late(&Once::new());
            assert_eq!(hints(), 1);
        });
    }
}
