//! Tests executions that work for long without waiting.

use super::executions::{Endpoint, tasks};
use super::*;

const LOOP: &str = r#""Loop":{"Type":"Pass","Next":"More"},
    "More":{"Type":"Choice","Choices":[{"Variable":"$.end","IsPresent":true,"Next":"End"}],"Default":"Loop"},
    "End":{"Type":"Succeed"}"#;

/// The runtime has one thread. Fails if the loop keeps it until the limit of events, or ignores the request.
#[tokio::test(start_paused = true)]
async fn looping_execution_lets_others_run_and_can_be_cancelled() {
    tiebeam_world::run_blocking_inline();
    let log = MemoryLog::new();
    log.start_definition("i", &format!(r#"{{"StartAt":"Loop","States":{{{LOOP}}}}}"#), "");
    log.lead(1);
    let _engine = engine(&log, Registry::new(), Config::default()).await;
    tokio::task::yield_now().await;
    tokio::task::yield_now().await;
    log.cancel("i");
    log.until(|p| p.counts().running == 0).await;
    assert_eq!(log.result("i"), "Cancelled no longer needed");
    assert_eq!(log.journal("i").len(), 1, "a replay must not enter the loop");
}

#[tokio::test(start_paused = true)]
async fn looping_execution_fails_at_the_limit_of_events() {
    let log = MemoryLog::new();
    log.start_definition("i", &format!(r#"{{"StartAt":"Loop","States":{{{LOOP}}}}}"#), "");
    log.lead(1);
    let _engine = engine(&log, Registry::new(), Config::default()).await;
    log.until(|p| p.counts().running == 0).await;
    assert!(log.result("i").contains("maximum number of history events"), "{}", log.result("i"));
}

/// Fails if the interruption, or the second request, skips the compensation.
#[tokio::test(start_paused = true)]
async fn execution_that_is_cancelled_twice_in_a_loop_is_compensated() {
    tiebeam_world::run_blocking_inline();
    let source = format!(
        r#"{{"StartAt":"A","States":{{"A":{{"Type":"Task","Resource":"http://h/a","Compensate":"http://h/undo",
        "Next":"S"}},
        "S":{{"Type":"Task","Resource":"signal:go","Next":"Loop"}},{LOOP}}}}}"#
    );
    let (log, endpoint) = (MemoryLog::new(), Endpoint::default());
    log.start_definition("i", &source, "");
    log.lead(1);
    let _engine = engine(&log, tasks(&endpoint), Config::default()).await;
    log.until(|p| p.next_wake_ms().is_some()).await;
    log.signal("i", "go", "{}");
    log.cancel("i");
    log.cancel("i");
    log.until(|p| p.counts().running == 0).await;
    assert_eq!(log.result("i"), "Compensated cancelled: no longer needed");
    assert_eq!(endpoint.0.lock().unwrap().keys().collect::<Vec<_>>(), ["A i/1", "A i/1/undo"]);
}
