//! Polls a condition until it holds. The `Wait` of `tiebeam-testkit` would make these tests wait for a whole node to
//! compile.

use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(60);

/// Waits until `condition` holds, for up to a minute. `what` describes the condition in the panic.
pub(crate) async fn until(what: &str, condition: impl FnMut() -> bool) {
    assert!(tiebeam_world::timeout(TIMEOUT, poll_until(condition)).await.is_ok(), "timed out waiting until {what}");
}

/// Waits until `condition` holds, without a limit.
pub(crate) async fn poll_until(mut condition: impl FnMut() -> bool) {
    while !condition() {
        tiebeam_world::sleep(Duration::from_millis(5)).await;
    }
}
