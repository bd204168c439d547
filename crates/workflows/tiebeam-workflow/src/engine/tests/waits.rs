//! Tests code that waits for times and signals, or is cancelled while it waits.

use futures::{FutureExt, select_biased};

use super::*;

/// Runs `i` on one node until it sleeps, and continues on another node.
async fn on_two_nodes(registry: impl Fn() -> Registry, meanwhile: impl Fn(&MemoryLog)) -> (MemoryLog, String) {
    let log = MemoryLog::new();
    log.start("i", "w", b"");
    log.lead(1);
    let (system, first) = engine(&log, registry(), Config::default()).await;
    log.until(|p| p.next_wake_ms().is_some()).await;
    log.depose();
    system.exit(first.pid(), ExitReason::Kill);
    meanwhile(&log);
    let other = log.replica();
    other.lead(2);
    let _second = engine(&other, registry(), Config::default()).await;
    log.until(|p| p.counts().running == 0).await;
    let lines =
        log.records().into_iter().map(|events| events.iter().map(describe_event).collect::<Vec<_>>().join(", "));
    let text = lines.collect::<Vec<_>>().join("\n");
    (log, text)
}

/// Fails if a sleep restarts on another node, or if sleeping counts as a possible repetition of effects.
#[tokio::test(start_paused = true)]
async fn sleep_continues_after_a_takeover() {
    let code = || {
        registry(|wf| async move {
            wf.run("a", Retry::default(), |_| ok(())).await?;
            wf.sleep(Duration::from_secs(60)).await;
            wf.run("b", Retry::default(), |_| ok(())).await?;
            Ok(Bytes::new())
        })
    };
    let (log, journal) = on_two_nodes(code, |_| {}).await;
    check(
        &journal,
        &expect![[r#"
            start a#1, complete a#1 at 1, start sleep#1
            complete sleep#1 at 1, start b#1
            complete b#1 at 1, completed"#]],
    );
    assert_eq!(log.read(Partition::counts).reexecutions, 0);
}

/// Fails if a signal is lost between two nodes, or is returned to a wait for another one.
#[tokio::test(start_paused = true)]
async fn signals_are_kept_until_the_code_waits_for_them() {
    let code = || {
        registry(|wf| async move {
            let first = wf.receive_bytes("approve").await;
            let second = wf.receive_bytes("approve").await;
            Ok([first, second].concat().into())
        })
    };
    let signals = |log: &MemoryLog| {
        log.signal("i", "other", "0");
        log.signal("i", "approve", "1");
        log.signal("i", "approve", "2");
    };
    let (log, _) = on_two_nodes(code, signals).await;
    assert_eq!(log.read(|p| p.view("i")).unwrap().result, "12");
}

/// The signal arrives after the time is up and before the code runs again. The race must have the same winner in both
/// runs.
#[tokio::test(start_paused = true)]
async fn race_between_a_signal_and_a_timer_has_the_same_winner_on_replay() {
    let code = || {
        registry(|wf| async move {
            let approved = select_biased! {
                _ = wf.receive_bytes("approve").fuse() => true,
                () = wf.sleep(Duration::from_secs(10)).fuse() => false,
            };
            wf.sleep(Duration::from_secs(if approved { 1 } else { 60 })).await;
            Ok(Bytes::from(approved.to_string()))
        })
    };
    let log = MemoryLog::new();
    log.start("i", "w", b"");
    log.lead(1);
    let _engine = engine(&log, code(), Config::default()).await;
    log.until(|p| p.view("i").unwrap().attempts == 1 && p.next_wake_ms().is_some()).await;
    log.signal("i", "approve", "1");
    log.until(|p| p.counts().running == 0).await;
    let view = log.read(|p| p.view("i")).unwrap();
    assert_eq!((view.status, view.result.as_ref()), (Status::Completed, b"false".as_ref()), "{}", view.error);
}

#[tokio::test(start_paused = true)]
async fn cancelled_code_is_compensated() {
    let code = || {
        registry(|wf| async move {
            wf.step("a").compensate(|_| ok(())).run(|_| ok(())).await?;
            wf.receive_bytes("never").await;
            Ok(Bytes::new())
        })
    };
    let (log, journal) = on_two_nodes(code, |log| log.cancel("i")).await;
    check(
        &journal,
        &expect![[r#"
        start a#1
        complete a#1 at 1, start signal never#1
        cancel: no longer needed, undo a#1
        undone a#1, compensated: cancelled: no longer needed"#]],
    );
    assert_eq!(log.read(|p| p.view("i")).unwrap().status, Status::Compensated);
}

/// Fails if a journal could grow between the hold and the copy of a backup, which would break its consistent cut.
#[tokio::test(start_paused = true)]
async fn engine_records_nothing_while_a_backup_holds_its_partition() {
    use tiebeam_log::StateMachine;

    use crate::partition::ExportQuery;
    use crate::replica::Replica;

    let log = MemoryLog::new();
    log.start("i", "w", b"");
    log.lead(1);
    log.read(|partition| partition.query(&ExportQuery::Hold { token: 1 }.encode()));
    let _engine = engine(&log, registry(|_| async { Ok(Bytes::new()) }), Config::default()).await;
    tiebeam_world::sleep(Duration::from_secs(1)).await;
    assert!(log.records().is_empty());
    log.read(|partition| partition.query(&ExportQuery::Freeze { token: 1 }.encode()));
    tiebeam_world::sleep(Duration::from_secs(1)).await;
    assert_eq!(log.read(|partition| partition.counts().completed), 1);
}
