//! Tests the engine with a log in memory and injected faults.
#![expect(deprecated, reason = "the former ways to run steps and children must keep working")]

mod aborted_maps;
mod clocks;
mod compensations;
mod executions;
mod fairness;
mod faults;
mod full_journals;
mod late_signals;
mod long_work;
mod memory;
mod parked;
mod random_code;
mod released;
mod replays;
mod reports;
mod results;
mod runs;
mod waits;

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use expect_test::{Expect, expect};
use tiebeam_actor::System;
use tiebeam_wire::{Incarnation, NodeId};

use self::memory::{MemoryLog, ProposalOutcome};
use super::*;
use crate::event::Event;
use crate::query::Status;
use crate::retry::{Retry, StepError, WorkflowError};
use crate::wf::{StepCall, Wf};

/// The effects of steps: how often each idempotency key was used.
type Effects = Arc<Mutex<BTreeMap<String, u32>>>;

fn record_effect(effects: &Effects, what: &str, key: &str) {
    *effects.lock().unwrap().entry(format!("{what} {key}")).or_default() += 1;
}

/// Starts the engine of one node.
async fn engine(log: &MemoryLog, registry: Registry, config: Config) -> (System, Addr<LeadershipWatcher<MemoryLog>>) {
    let system = System::new(NodeId(1), Incarnation(1));
    let shared = Shared { replica: log.clone(), registry: Arc::new(registry), config };
    let watch = system.spawn(shared).await.unwrap();
    (system, watch)
}

/// Runs instance `i` of `registry`'s only workflow on one node until it has ended or is stuck; returns its journal, one
/// line per record.
async fn run(registry: Registry) -> (MemoryLog, String) {
    let log = MemoryLog::new();
    let name = registry.names().next().unwrap().to_owned();
    log.start("i", &name, b"");
    log.lead(1);
    let _engine = engine(&log, registry, Config::default()).await;
    log.until(|p| p.counts().running == 0).await;
    let lines =
        log.records().into_iter().map(|events| events.iter().map(describe_event).collect::<Vec<_>>().join(", "));
    let text = lines.collect::<Vec<_>>().join("\n");
    (log, text)
}

fn describe_event(event: &Event) -> String {
    match event {
        Event::StepStarted { step, .. } => format!("start {step}"),
        Event::StepFailed { step, attempt, error, last, .. } => {
            format!("fail {step} at {attempt} ({error}){}", if *last { " for good" } else { "" })
        }
        Event::StepCompleted { step, attempt, .. } => format!("complete {step} at {attempt}"),
        Event::CompensationStarted { step, .. } => format!("undo {step}"),
        Event::CompensationCompleted { step } => format!("undone {step}"),
        Event::Completed { .. } => "completed".to_owned(),
        Event::Compensated { error } => format!("compensated: {error}"),
        Event::Failed { error } => format!("failed: {error}"),
        Event::Stuck { reason } => format!("stuck: {reason}"),
        Event::Resumed => "resumed".to_owned(),
        Event::CancelRequested { reason } => format!("cancel: {reason}"),
        other => format!("{other:?}"),
    }
}

fn registry<C, F>(code: C) -> Registry
where
    C: Fn(Wf) -> F + Send + Sync + 'static,
    F: Future<Output = Result<Bytes, WorkflowError>> + Send + 'static,
{
    let mut registry = Registry::new();
    registry.register("w", move |wf, _| code(wf));
    registry
}

async fn ok<T>(value: T) -> Result<T, StepError> {
    Ok(value)
}

async fn transient<T>() -> Result<T, StepError> {
    Err(StepError::Transient("busy".to_owned()))
}

async fn permanent<T>() -> Result<T, StepError> {
    Err(StepError::Permanent("sold out".to_owned()))
}

fn check(actual: &str, expected: &Expect) {
    expected.assert_eq(actual);
}

/// Three steps are three records: a start shares a record with the completion before it, the end with the last one.
/// Nothing has to be recorded before the first step begins.
#[tokio::test(start_paused = true)]
async fn step_start_shares_a_record_with_the_previous_completion() {
    let (log, journal) = run(registry(|wf| async move {
        let a: u32 = wf.run("a", Retry::default(), |_| ok(1)).await?;
        let b: u32 = wf.run("b", Retry::default(), |_| ok(a + 1)).await?;
        let b2: u32 = wf.run("b", Retry::default(), |_| ok(b + 1)).await?;
        Ok(Bytes::from(b2.to_string()))
    }))
    .await;
    check(
        &journal,
        &expect![[r#"
            start a#1, complete a#1 at 1, start b#1
            complete b#1 at 1, start b#2
            complete b#2 at 1, completed"#]],
    );
    assert_eq!(log.read(|p| p.view("i")).unwrap().result, "3");
}

#[tokio::test(start_paused = true)]
async fn transient_failure_is_tried_again_and_counted() {
    let (log, journal) = run(registry(|wf| async move {
        wf.run("a", Retry::default(), |attempt| async move { if attempt < 3 { transient().await } else { Ok(()) } })
            .await?;
        Ok(Bytes::new())
    }))
    .await;
    check(
        &journal,
        &expect![[r#"
            start a#1, fail a#1 at 1 (busy)
            fail a#1 at 2 (busy)
            complete a#1 at 3, completed"#]],
    );
    let counts = log.read(Partition::counts);
    assert_eq!((counts.attempts, counts.retries, counts.reexecutions), (3, 2, 0));
}

/// `c` had an attempt with an unknown outcome and is undone. `d` certainly had no effect and isn't.
#[tokio::test(start_paused = true)]
async fn failure_undoes_in_reverse_what_had_or_may_have_had_an_effect() {
    let effects = Effects::default();
    let seen = effects.clone();
    let undo = effects.clone();
    let (log, journal) = run(registry(move |wf| {
        let undo = undo.clone();
        async move {
            let undo = move |key: String| {
                record_effect(&undo, "undo", &key);
                ok(())
            };
            wf.step("a").compensate(undo.clone()).run(|_| ok(())).await?;
            wf.step("b").run(|_| ok(())).await?;
            let c = wf.step("c").retry(Retry::attempts(2)).compensate(undo.clone());
            assert!(c.run(|_| transient::<()>()).await.is_err(), "the code may continue after a failed step");
            wf.step("d").compensate(undo).run(|_| permanent::<()>()).await?;
            Ok(Bytes::new())
        }
    }))
    .await;
    check(
        &journal,
        &expect![[r#"
        start a#1
        complete a#1 at 1, start b#1
        complete b#1 at 1, start c#1
        fail c#1 at 1 (busy)
        fail c#1 at 2 (busy) for good, start d#1
        fail d#1 at 1 (sold out) for good, undo c#1
        undone c#1, undo a#1
        undone a#1, compensated: step d#1 failed at attempt 1: sold out"#]],
    );
    let seen: Vec<_> = seen.lock().unwrap().clone().into_iter().collect();
    assert_eq!(seen, [("undo i/a/1".to_owned(), 1), ("undo i/c/1".to_owned(), 1)]);
    assert_eq!(log.read(|p| p.view("i")).unwrap().status, Status::Compensated);
}

#[tokio::test(start_paused = true)]
async fn failure_with_nothing_to_undo_is_just_a_failure() {
    let (log, journal) = run(registry(|_| async { Err(WorkflowError::abort("no seats")) })).await;
    check(&journal, &expect!["failed: no seats"]);
    assert_eq!(log.read(Partition::counts).failed, 1);
}

#[tokio::test(start_paused = true)]
async fn compensation_is_tried_until_it_works() {
    let tries = Arc::new(AtomicUsize::new(0));
    let counter = tries.clone();
    let (_, journal) = run(registry(move |wf| {
        let counter = counter.clone();
        async move {
            let undo = move |_| {
                let fails = counter.fetch_add(1, Ordering::SeqCst) < 50;
                async move { if fails { permanent().await } else { Ok(()) } }
            };
            wf.step("a").compensate(undo).run(|_| ok(())).await?;
            Err(WorkflowError::abort("changed my mind"))
        }
    }))
    .await;
    check(
        &journal,
        &expect![[r#"
        start a#1
        complete a#1 at 1, undo a#1
        fail tiebeam.undo a#1 at 1 (sold out)
        fail tiebeam.undo a#1 at 2 (sold out)
        fail tiebeam.undo a#1 at 3 (sold out)
        fail tiebeam.undo a#1 at 4 (sold out)
        fail tiebeam.undo a#1 at 5 (sold out)
        fail tiebeam.undo a#1 at 6 (sold out)
        fail tiebeam.undo a#1 at 7 (sold out)
        fail tiebeam.undo a#1 at 8 (sold out)
        fail tiebeam.undo a#1 at 16 (sold out)
        fail tiebeam.undo a#1 at 32 (sold out)
        undone a#1, compensated: changed my mind"#]],
    );
    assert_eq!(tries.load(Ordering::SeqCst), 51);
}

#[tokio::test(start_paused = true)]
async fn hanging_attempt_times_out_as_a_transient_failure() {
    let (_, journal) = run(registry(|wf| async move {
        let retry = Retry::attempts(2).attempt_timeout(Duration::from_secs(1));
        wf.run("a", retry, |_| std::future::pending::<Result<(), StepError>>()).await?;
        Ok(Bytes::new())
    }))
    .await;
    check(
        &journal,
        &expect![[r#"
        start a#1
        fail a#1 at 1 (no outcome within 1s)
        fail a#1 at 2 (no outcome within 1s) for good, failed: step a#1 failed at attempt 2: no outcome within 1s"#]],
    );
}

/// Concurrent steps share records. Events that happen while a record is being written go into the next one.
#[tokio::test(start_paused = true)]
async fn concurrent_steps_share_records() {
    let (_, journal) = run(registry(|wf| async move {
        let (a, b, c): (Result<(), _>, Result<(), _>, Result<(), _>) = futures::join!(
            wf.run("a", Retry::default(), |_| ok(())),
            wf.run("b", Retry::default(), |_| ok(())),
            wf.run("c", Retry::default(), |_| async {
                tiebeam_world::sleep(Duration::from_secs(1)).await;
                Ok(())
            }),
        );
        a.and(b).and(c)?;
        Ok(Bytes::new())
    }))
    .await;
    check(
        &journal,
        &expect![[r#"
            start a#1, complete a#1 at 1, start b#1, start c#1
            complete b#1 at 1
            complete c#1 at 1, completed"#]],
    );
}

#[tokio::test(start_paused = true)]
async fn panic_makes_one_instance_stuck_and_others_continue() {
    let log = MemoryLog::new();
    log.start("bad", "w", b"");
    log.start("good", "w", b"");
    log.lead(1);
    let code = registry(|wf| async move {
        let bad = wf.id() == "bad";
        wf.run("a", Retry::default(), |_| async move { if bad { panic!("boom") } else { Ok(()) } }).await?;
        Ok(Bytes::new())
    });
    let _engine = engine(&log, code, Config::default()).await;
    log.until(|p| p.counts().running == 0).await;
    assert_eq!(log.read(|p| p.status("good")), Some(Status::Completed));
    assert_eq!(log.read(|p| p.view("bad")).unwrap().error, "code panicked: boom");
    log.start("later", "w", b"");
    log.until(|p| p.status("later") == Some(Status::Completed)).await;
}

#[tokio::test(start_paused = true)]
async fn oversized_results_make_the_instance_stuck() {
    let (log, _) = run(registry(|wf| async move {
        wf.run("a", Retry::default(), |_| ok("x".repeat(300_000))).await?;
        Ok(Bytes::new())
    }))
    .await;
    let error = log.read(|p| p.view("i")).unwrap().error;
    assert_eq!(error, "result of a#1 has 300006 bytes, more than the limit of 262144");
    let (log, _) = run(registry(|_| async { Ok(vec![0; 300_000].into()) })).await;
    assert_eq!(log.read(|p| p.view("i")).unwrap().error, "result has 300000 bytes, more than the limit of 262144");
}

/// More instances than the limit could exhaust the memory. In another order, old instances could starve.
#[tokio::test(start_paused = true)]
async fn instances_run_in_start_order_up_to_the_concurrency_limit() {
    let log = MemoryLog::new();
    (0..9).for_each(|n| log.start(&format!("i{n}"), "w", b""));
    let now = Arc::new(AtomicUsize::new(0));
    let peak = Arc::new(AtomicUsize::new(0));
    let order = Arc::new(Mutex::new(vec![]));
    let code = {
        let peak = peak.clone();
        let order = order.clone();
        registry(move |wf| {
            let now = now.clone();
            let peak = peak.clone();
            let order = order.clone();
            async move {
                order.lock().unwrap().push(wf.id().to_owned());
                let work = |_: StepCall| async {
                    peak.fetch_max(now.fetch_add(1, Ordering::SeqCst) + 1, Ordering::SeqCst);
                    tiebeam_world::sleep(Duration::from_secs(1)).await;
                    now.fetch_sub(1, Ordering::SeqCst);
                    Ok(())
                };
                wf.step("a").run(work).await?;
                Ok(Bytes::new())
            }
        })
    };
    log.lead(1);
    let _engine = engine(&log, code, Config { running_max: 2, ..Config::default() }).await;
    log.until(|p| p.counts().completed == 9).await;
    assert_eq!(peak.load(Ordering::SeqCst), 2);
    let order = order.lock().unwrap().clone();
    assert_eq!(order, (0..9).map(|n| format!("i{n}")).collect::<Vec<_>>());
}

/// 200 instances of two steps are 400 records; without batches they would be 400 entries, each with its own fsync.
#[tokio::test(start_paused = true)]
async fn instances_share_entries() {
    let log = MemoryLog::new();
    (0..200).for_each(|n| log.start(&format!("i{n}"), "w", b""));
    log.lead(1);
    let code = registry(|wf| async move {
        wf.run("a", Retry::default(), |_| ok(())).await?;
        wf.run("b", Retry::default(), |_| ok(())).await?;
        Ok(Bytes::new())
    });
    let _engine = engine(&log, code, Config::default()).await;
    log.until(|p| p.counts().completed == 200).await;
    assert_eq!(log.records().len(), 400);
    assert!(log.proposals() <= 12, "{} proposals", log.proposals());
}

#[tokio::test(start_paused = true)]
async fn changed_code_makes_the_instance_stuck_and_names_the_mismatch() {
    let old = || {
        registry(|wf| async move {
            wf.run("charge", Retry::default(), |_| ok(1)).await?;
            wf.run("ship", Retry::default(), |_| std::future::pending::<Result<(), StepError>>()).await?;
            Ok(Bytes::new())
        })
    };
    let expected = [
        (
            registry(|wf| async move {
                wf.run("reserve", Retry::default(), |_| ok(1)).await?;
                wf.run("charge", Retry::default(), |_| ok(1)).await?;
                Ok(Bytes::new())
            }),
            "code changed: recorded charge#1, code asks reserve#1",
        ),
        (
            registry(|wf| async move {
                wf.run("charge", Retry::default(), |_| ok(1)).await?;
                Ok(Bytes::new())
            }),
            "code changed: recorded ship#1, code returns without asking for it",
        ),
        (
            registry(|wf| async move {
                wf.step("charge").args("7").run(|_| ok(1)).await?;
                Ok(Bytes::new())
            }),
            "code changed: charge#1 was recorded with other arguments than the code binds",
        ),
        (
            registry(|wf| async move {
                wf.run("charge", Retry::default(), |_| ok("text".to_owned())).await?;
                Ok(Bytes::new())
            }),
            "recorded result of charge#1 doesn't fit the code: value doesn't fit the type: invalid type: integer `1`, expected a string",
        ),
    ];
    for (new, reason) in expected {
        let log = MemoryLog::new();
        log.start("i", "w", b"");
        log.lead(1);
        let before = engine(&log, old(), Config::default()).await;
        log.until(|p| p.view("i").is_some_and(|v| v.position == 3)).await;
        log.depose();
        before.1.stop(ExitReason::Shutdown).await.unwrap();
        log.lead(2);
        let _after = engine(&log, new, Config::default()).await;
        log.until(|p| p.counts().running == 0).await;
        assert_eq!(log.read(|p| p.view("i")).unwrap().error, reason);
    }
}

/// A new step after all recorded ones doesn't affect instances that haven't reached it.
#[tokio::test(start_paused = true)]
async fn code_may_gain_steps_that_were_not_reached() {
    let log = MemoryLog::new();
    log.start("i", "w", b"");
    log.lead(1);
    let code = registry(|wf| async move {
        wf.run("a", Retry::default(), |_| std::future::pending::<Result<(), StepError>>()).await?;
        Ok(Bytes::new())
    });
    let before = engine(&log, code, Config::default()).await;
    log.until(|p| p.view("i").is_some_and(|v| v.position == 1)).await;
    before.1.stop(ExitReason::Shutdown).await.unwrap();
    let code = registry(|wf| async move {
        wf.run("a", Retry::default(), |_| ok(())).await?;
        wf.run("b", Retry::default(), |_| ok(())).await?;
        Ok(Bytes::new())
    });
    let _after = engine(&log, code, Config::default()).await;
    log.until(|p| p.status("i") == Some(Status::Completed)).await;
    assert_eq!(log.read(Partition::counts).reexecutions, 1);
}

/// The steps start in the order `a`, `c`, `b`. Undoing follows the journal, not the order in the code.
#[tokio::test(start_paused = true)]
async fn concurrent_steps_are_undone_in_reverse_journal_order_after_a_takeover() {
    let log = MemoryLog::new();
    log.start("i", "w", b"");
    let code = || {
        registry(|wf| async move {
            let step = |name: &str| wf.step(name).compensate(|_| ok(()));
            let (first, second): (Result<(), WorkflowError>, Result<(), WorkflowError>) = futures::join!(
                async {
                    step("a").run(|_| ok(())).await?;
                    step("b").run(|_| ok(())).await
                },
                step("c").run(|_| ok(())),
            );
            first.and(second)?;
            wf.run("last", Retry::default(), |_| async {
                tiebeam_world::sleep(Duration::from_secs(1)).await;
                permanent::<()>().await
            })
            .await?;
            Ok(Bytes::new())
        })
    };
    log.lead(1);
    let before = engine(&log, code(), Config::default()).await;
    log.until(|p| p.view("i").is_some_and(|v| v.position == 7)).await;
    before.1.stop(ExitReason::Shutdown).await.unwrap();
    let _after = engine(&log, code(), Config::default()).await;
    log.until(|p| p.counts().running == 0).await;
    let journal: Vec<String> = log.journal("i").iter().map(describe_event).collect();
    let undone: Vec<&str> = journal.iter().map(String::as_str).filter(|e| e.starts_with("undone")).collect();
    assert_eq!(undone, ["undone b#1", "undone c#1", "undone a#1"], "{journal:#?}");
    assert_eq!(journal.last().unwrap(), "compensated: step last#1 failed at attempt 1: sold out");
}

/// A killed instance actor is loaded again by its supervisor: the same path as a takeover.
#[tokio::test(start_paused = true)]
async fn killed_instance_actor_replays() {
    let log = MemoryLog::new();
    log.start("i", "w", b"");
    log.lead(1);
    let runs = Arc::new(AtomicUsize::new(0));
    let counter = runs.clone();
    let code = registry(move |wf| {
        let first = counter.fetch_add(1, Ordering::SeqCst) == 0;
        async move {
            wf.run("a", Retry::default(), |_| ok(1)).await?;
            let hang = |_| async move { if first { std::future::pending().await } else { Ok(()) } };
            wf.run("b", Retry::default(), hang).await?;
            Ok(Bytes::new())
        }
    });
    let (system, _watch) = engine(&log, code, Config::default()).await;
    log.until(|p| p.view("i").is_some_and(|v| v.position == 3)).await;
    let victims = system.processes().into_iter().filter(|p| p.kind.contains("InstanceActor"));
    victims.for_each(|victim| system.exit(victim.pid, ExitReason::Kill));
    log.until(|p| p.status("i") == Some(Status::Completed)).await;
    assert_eq!(runs.load(Ordering::SeqCst), 2);
    assert_eq!(log.read(Partition::counts).reexecutions, 1);
}

/// A step with a compensation begins only once its start is recorded: otherwise a new leader might not know that it has
/// to be undone.
#[tokio::test(start_paused = true)]
async fn step_with_a_compensation_begins_after_its_start_is_recorded() {
    let log = MemoryLog::new();
    log.start("i", "w", b"");
    log.set_outcomes(|_| ProposalOutcome::FailedBefore);
    log.lead(1);
    let begun = Arc::new(AtomicUsize::new(0));
    let counter = begun.clone();
    let code = registry(move |wf| {
        let counter = counter.clone();
        async move {
            let work = |_: StepCall| {
                counter.fetch_add(1, Ordering::SeqCst);
                ok(())
            };
            if wf.id() == "i" {
                wf.step("a").compensate(|_| ok(())).run(work).await
            } else {
                wf.step("a").run(work).await
            }?;
            Ok(Bytes::new())
        }
    });
    let _engine = engine(&log, code, Config::default()).await;
    tiebeam_world::sleep(Duration::from_secs(10)).await;
    assert_eq!(begun.load(Ordering::SeqCst), 0);
    log.start("without a compensation", "w", b"");
    tiebeam_world::sleep(Duration::from_secs(10)).await;
    assert_eq!(begun.load(Ordering::SeqCst), 1);
}

/// `b` was asked for, but the code had failed before its start was written: it never ran, so there is nothing to undo.
#[tokio::test(start_paused = true)]
async fn step_that_never_began_is_neither_recorded_nor_undone() {
    let (_, journal) = run(registry(|wf| async move {
        wf.step("a").run(|_| ok(())).await?;
        futures::try_join!(wf.step("b").compensate(|_| ok(())).run(|_| ok(())), async {
            Err::<(), _>(WorkflowError::abort("changed my mind"))
        })?;
        Ok(Bytes::new())
    }))
    .await;
    check(&journal, &expect!["start a#1, complete a#1 at 1, failed: changed my mind"]);
}

#[tokio::test(start_paused = true)]
async fn oversized_journal_makes_the_instance_stuck() {
    let (log, _) = run(registry(|wf| async move {
        for _ in 0..40 {
            wf.run("a", Retry::default(), |_| ok("x".repeat(250_000))).await?;
        }
        Ok(Bytes::new())
    }))
    .await;
    assert_eq!(log.read(|p| p.view("i")).unwrap().error, "journal would have more than 8388608 bytes");
}
