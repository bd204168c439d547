//! Tests executions that work for long without waiting.

use super::executions::{Endpoint, tasks};
use super::*;
use crate::command::{Append, Command};
use crate::execution::TIMED_OUT;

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
    let log = MemoryLog::new();
    let endpoint = Endpoint::default();
    log.start_definition("i", &source, "");
    log.lead(1);
    let _engine = engine(&log, tasks(&endpoint), Config::default()).await;
    log.until(|p| p.next_wake_ms().is_some()).await;
    log.signal("i", "go", "{}");
    log.cancel("i");
    log.cancel("i");
    log.until(|p| p.counts().running == 0).await;
    assert_eq!(log.result("i"), "Compensated cancelled: no longer needed");
    assert_eq!(endpoint.0.lock().unwrap().keys().collect::<Vec<_>>(), ["A i/A.1", "A i/A.1/undo"]);
}

/// Each round takes long enough that the limit of events is minutes away.
const SLOW_LOOP: &str = r#""Loop":{"Type":"Pass","Output":"{% $sum([1..50000].($ * 2)) %}","Next":"More"},
    "More":{"Type":"Choice","Choices":[{"Condition":"{% $states.input < 0 %}","Next":"End"}],"Default":"Loop"},
    "End":{"Type":"Succeed"}"#;

fn with_timeout(seconds: u32, first: &str) -> String {
    format!(
        r#"{{"QueryLanguage":"JSONata","TimeoutSeconds":{seconds},"StartAt":"A","States":{{"A":{{{first},"Next":"Loop"}},
        {SLOW_LOOP}}}}}"#
    )
}

/// The loop is entered at the start, after a timer, and after a task that must be undone.
#[tokio::test]
async fn looping_execution_times_out() {
    for (first, expected) in [
        (r#""Type":"Pass""#, "Failed"),
        (r#""Type":"Wait","Seconds":1"#, "Failed"),
        (r#""Type":"Task","Resource":"http://h/a","Compensate":"http://h/undo""#, "Compensated"),
    ] {
        let log = MemoryLog::new();
        let endpoint = Endpoint::default();
        log.start_definition("i", &with_timeout(2, first), "");
        log.lead(1);
        let _engine = engine(&log, tasks(&endpoint), Config::default()).await;
        log.until(|p| p.counts().running == 0).await;
        assert_eq!(log.result("i"), format!("{expected} {TIMED_OUT}"));
    }
}

/// Fails if an instance stays stuck beyond its timeout, is resumed before, or is resumed again and again in vain.
#[tokio::test(start_paused = true)]
async fn stuck_execution_times_out() {
    let log = MemoryLog::new();
    let started = Event::ExecutionStarted { seed: [1, 2] };
    let now_ms = tiebeam_world::wall_clock_ms();
    for (id, at_ms, mut events) in [
        ("late", 1, vec![started.clone()]),
        ("unstarted", 1, Vec::new()),
        ("early", now_ms, vec![started.clone()]),
        ("mismatched", 1, vec![started, Event::TimerFired { timer: 77 }]),
    ] {
        log.start_definition(id, &with_timeout(3_600, r#""Type":"Wait","Seconds":60"#), "");
        events.push(Event::Stuck { reason: "journal is full".to_owned() });
        let id = id.to_owned();
        let received = Vec::new();
        let append = Append { id, position: 0, term: 1, node: 1, at_ms, events, received, sleep: None };
        log.apply(&Command::Append(append).encode());
    }
    log.lead(1);
    let _engine = engine(&log, Registry::new(), Config::default()).await;
    tiebeam_world::sleep(Duration::from_secs(60)).await;
    assert_eq!([log.result("late"), log.result("unstarted")], [(); 2].map(|()| format!("Failed {TIMED_OUT}")));
    assert!(matches!(log.journal("early")[..], [_, Event::Stuck { .. }]));
    assert!(matches!(log.journal("mismatched")[..], [_, _, _, Event::Resumed, Event::Stuck { .. }]));
}
