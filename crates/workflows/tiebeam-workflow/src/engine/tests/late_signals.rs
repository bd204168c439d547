//! Tests instances that get their turn only after a signal and its timeout.

use std::pin::pin;

use futures::future::{Either, select};

use super::*;
use crate::command::Command;
use crate::operation::{Operation, SendSignal};
use crate::typed::Signal;

const GO: Signal<u32> = Signal::new("go");
const TIMEOUT: Duration = Duration::from_secs(9);

/// Runs `i` until it sleeps. It continues a minute after its timeout, with a signal from `delay_ms` after the timeout.
async fn result_after_outage(log: MemoryLog, registry: impl Fn() -> Registry, delay_ms: i64) -> String {
    log.lead(1);
    let (system, first) = engine(&log, registry(), Config::default()).await;
    log.until(|p| p.next_wake_ms().is_some()).await;
    log.depose();
    system.exit(first.pid(), ExitReason::Kill);
    let due_ms = log.read(Partition::next_wake_ms).unwrap();
    log.clock.set_agreed(due_ms + 60_000);
    log.apply(&Command::Wake { until_ms: due_ms + 60_000 }.encode());
    let sent_ms = due_ms + delay_ms;
    let signal =
        SendSignal { id: "i".into(), message_id: 1, name: "go".into(), payload: "7".into(), key: None, sent_ms };
    log.apply(&Operation::encode_all(&[Operation::Signal(signal)]));
    let other = log.replica();
    other.lead(2);
    let _second = engine(&other, registry(), Config::default()).await;
    log.until(|p| p.counts().running == 0).await;
    log.result("i")
}

fn log_with_code() -> MemoryLog {
    let log = MemoryLog::new();
    log.start("i", "w", b"");
    log
}

#[tokio::test(start_paused = true)]
async fn task_takes_only_a_signal_from_before_its_timeout() {
    let source = r#"{"StartAt":"A","States":{"Late":{"Type":"Pass","Result":0,"End":true},
        "A":{"Type":"Task","Resource":"signal:go","TimeoutSeconds":9,"End":true,
        "Catch":[{"ErrorEquals":["States.Timeout"],"Next":"Late"}]}}}"#;
    for (delay_ms, result) in [(0, "Completed 7"), (1, "Completed 0")] {
        let log = MemoryLog::new();
        log.start_definition("i", source, "");
        assert_eq!(result_after_outage(log, Registry::new, delay_ms).await, result);
    }
}

#[tokio::test(start_paused = true)]
async fn code_leaves_a_late_signal_to_its_next_wait() {
    let code = || {
        registry(|wf| async move {
            let first = wf.receive_within(&GO, TIMEOUT).await;
            let second = wf.receive_within(&GO, 20 * TIMEOUT).await;
            Ok(Bytes::from(format!("{first:?} {second:?}")))
        })
    };
    assert_eq!(result_after_outage(log_with_code(), code, -1_000).await, "Completed Some(7) None");
    assert_eq!(result_after_outage(log_with_code(), code, 1_000).await, "Completed None Some(7)");
}

#[tokio::test(start_paused = true)]
async fn late_signal_loses_against_a_timer_that_began_first() {
    let code = || {
        registry(|wf| async move {
            let mut timer = pin!(wf.sleep(TIMEOUT));
            let _ = futures::poll!(timer.as_mut());
            let is_late = matches!(select(pin!(wf.receive_bytes("go")), timer).await, Either::Right(_));
            Ok(Bytes::from(is_late.to_string()))
        })
    };
    assert_eq!(result_after_outage(log_with_code(), code, 1_000).await, "Completed true");
}

#[tokio::test(start_paused = true)]
async fn timer_that_the_code_does_not_poll_holds_no_signal_back() {
    let code = || {
        registry(|wf| async move {
            let mut timer = pin!(wf.sleep(TIMEOUT));
            let _ = futures::poll!(timer.as_mut());
            Ok(wf.receive_bytes("go").await)
        })
    };
    assert_eq!(result_after_outage(log_with_code(), code, 1_000).await, "Completed 7");
}
