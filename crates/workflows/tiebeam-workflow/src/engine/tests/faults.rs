//! Tests that outcomes stay exact under faults: proposals that fail before or after their commit, takeovers, two
//! leaders at once.

use super::memory::ProposalOutcome;
use super::*;

/// Lines 0 to 13. `line % 7 == 3`: `find` fails twice; `line % 5 == 4`: `notify` fails permanently, so `reserve` and
/// `find` are compensated.
const LINES: u32 = 14;

fn rebook(effects: &Effects) -> Registry {
    let effects = effects.clone();
    let mut registry = Registry::new();
    registry.register("rebook", move |wf: Wf, input: Bytes| rebook_one(wf, input, effects.clone()));
    registry
}

async fn rebook_one(wf: Wf, input: Bytes, effects: Effects) -> Result<Bytes, WorkflowError> {
    let line: u32 = String::from_utf8_lossy(&input).parse().unwrap();
    let undone = effects.clone();
    let found: u32 = wf
        .step("find")
        .compensate(move |key| {
            record_effect(&undone, "forget", &key);
            ok(())
        })
        .run(|StepCall { attempt, .. }| async move {
            if line % 7 == 3 && attempt <= 2 { transient().await } else { Ok(line * 10) }
        })
        .await?;
    let released = effects.clone();
    let reservation: u32 = wf
        .step("reserve")
        .compensate(move |key| {
            record_effect(&released, "release", &key);
            ok(())
        })
        .run(|call: StepCall| {
            record_effect(&effects, "reserve", &call.key);
            tiebeam_world::sleep(Duration::from_millis(1)).map_ok_with(found + 1)
        })
        .await?;
    wf.run("notify", Retry::default(), |_| async move { if line % 5 == 4 { permanent().await } else { Ok(()) } })
        .await?;
    Ok(Bytes::from(reservation.to_string()))
}

trait MapOkWith: Future<Output = ()> + Sized {
    async fn map_ok_with<T>(self, value: T) -> Result<T, StepError> {
        self.await;
        Ok(value)
    }
}

impl<F: Future<Output = ()>> MapOkWith for F {}

fn start_all(log: &MemoryLog) {
    (0..LINES).for_each(|line| log.start(&format!("line-{line}"), "rebook", line.to_string().as_bytes()));
}

/// Checks everything that must be exact, whatever happened.
fn check_outcome(log: &MemoryLog, effects: &Effects, context: &str) {
    let counts = log.read(Partition::counts);
    assert_eq!((counts.started, counts.completed, counts.compensated), (14, 12, 2), "{context}");
    assert_eq!((counts.retries, counts.compensations, counts.stuck), (4, 4, 0), "{context}");
    for line in 0..LINES {
        let id = format!("line-{line}");
        let journal = log.journal(&id);
        let count = |wanted: fn(&Event) -> bool| journal.iter().filter(|e| wanted(e)).count();
        let is_retried = line % 7 == 3;
        let is_compensated = line % 5 == 4;
        assert_eq!(
            count(|e| matches!(e, Event::StepFailed { last: false, .. })),
            if is_retried { 2 } else { 0 },
            "{context}"
        );
        assert_eq!(
            count(|e| matches!(e, Event::CompensationCompleted { .. })),
            2 * usize::from(is_compensated),
            "{context}"
        );
        assert_eq!(
            count(|e| matches!(e, Event::StepCompleted { .. })),
            if is_compensated { 2 } else { 3 },
            "{context}"
        );
        assert_eq!(count(Event::is_end), 1, "{context}");
        let effects = effects.lock().unwrap();
        assert!(effects.contains_key(&format!("reserve {id}/reserve/1")), "{context}: {id} has no seat");
        assert_eq!(effects.contains_key(&format!("release {id}/reserve/1")), is_compensated, "{context}: {id}");
        let view = log.read(|p| p.view(&id)).unwrap();
        let expected = if is_compensated { String::new() } else { (line * 10 + 1).to_string() };
        assert_eq!(view.result, expected, "{context}: {id}");
    }
    // Effects beyond one per key are re-executions, and each of those is counted.
    let extra: u32 = effects.lock().unwrap().values().map(|n| n - 1).sum();
    assert!(u64::from(extra) <= counts.reexecutions, "{context}: {extra} effects too many, {counts:?}");
}

/// How many proposals a run without faults takes.
async fn proposals_without_faults() -> u32 {
    let log = MemoryLog::new();
    let effects = Effects::default();
    start_all(&log);
    log.lead(1);
    let _engine = engine(&log, rebook(&effects), Config::default()).await;
    log.until(|p| p.counts().running == 0).await;
    check_outcome(&log, &effects, "no faults");
    assert_eq!(log.read(Partition::counts).reexecutions, 0);
    log.proposals()
}

/// The proposer dies at each proposal in turn, before it is committed and after: the same path as a crashed instance.
#[tokio::test(start_paused = true)]
async fn outcome_is_exact_whichever_proposal_fails() {
    for number in 0..proposals_without_faults().await {
        for outcome in [ProposalOutcome::FailedBefore, ProposalOutcome::FailedAfter] {
            let log = MemoryLog::new();
            let effects = Effects::default();
            start_all(&log);
            log.set_outcomes(move |n| if n == number { outcome } else { ProposalOutcome::Committed });
            log.lead(1);
            let _engine = engine(&log, rebook(&effects), Config::default()).await;
            log.until(|p| p.counts().running == 0).await;
            check_outcome(&log, &effects, &format!("{outcome:?} at {number}"));
        }
    }
}

/// A step's effect is done once as long as leadership lasts, however often the log refuses its record or loses the
/// answer.
#[tokio::test(start_paused = true)]
async fn step_runs_once_though_its_record_is_refused_for_a_while() {
    for outcome in [ProposalOutcome::FailedBefore, ProposalOutcome::FailedAfter] {
        let log = MemoryLog::new();
        let effects = Effects::default();
        log.start("i", "w", b"");
        log.set_outcomes(move |number| if number % 8 == 0 { ProposalOutcome::Committed } else { outcome });
        log.lead(1);
        let seen = effects.clone();
        let code = registry(move |wf| {
            let seen = seen.clone();
            async move {
                for name in ["a", "b"] {
                    let step = |call: StepCall| {
                        record_effect(&seen, "step", &call.key);
                        tiebeam_world::sleep(Duration::from_secs(20)).map_ok_with(())
                    };
                    wf.step(name).run(step).await?;
                }
                Ok(Bytes::new())
            }
        });
        let _engine = engine(&log, code, Config::default()).await;
        log.until(|p| p.status("i") == Some(Status::Completed)).await;
        let seen: Vec<_> = effects.lock().unwrap().clone().into_iter().collect();
        assert_eq!(seen, [("step i/a/1".to_owned(), 1), ("step i/b/1".to_owned(), 1)], "{outcome:?}");
        assert_eq!(log.read(Partition::counts).reexecutions, 0, "{outcome:?}");
    }
}

/// Every third proposal fails, alternately before and after its commit. The instances must still make progress.
#[tokio::test(start_paused = true)]
async fn outcome_is_exact_when_many_proposals_fail() {
    let log = MemoryLog::new();
    let effects = Effects::default();
    start_all(&log);
    log.set_outcomes(|n| match n % 6 {
        2 => ProposalOutcome::FailedBefore,
        5 => ProposalOutcome::FailedAfter,
        _ => ProposalOutcome::Committed,
    });
    log.lead(1);
    let _engine = engine(&log, rebook(&effects), Config { running_max: 5, ..Config::default() }).await;
    log.until(|p| p.counts().running == 0).await;
    check_outcome(&log, &effects, "every third fails");
}

/// Leadership moves to another node at each proposal in turn; the old node stops, the new one replays.
#[tokio::test(start_paused = true)]
async fn outcome_is_exact_whenever_another_node_takes_over() {
    for number in 0..proposals_without_faults().await {
        for outcome in [ProposalOutcome::FailedBefore, ProposalOutcome::FailedAfter] {
            let first = MemoryLog::new();
            let effects = Effects::default();
            let second = first.replica();
            start_all(&first);
            let old = first.clone();
            let new = second.clone();
            first.set_outcomes(move |n| {
                if n != number {
                    return ProposalOutcome::Committed;
                }
                old.depose();
                new.lead(2);
                outcome
            });
            first.lead(1);
            let _one = engine(&first, rebook(&effects), Config::default()).await;
            let _two = engine(&second, rebook(&effects), Config::default()).await;
            second.until(|p| p.counts().running == 0).await;
            check_outcome(&second, &effects, &format!("takeover, {outcome:?} at {number}"));
        }
    }
}

/// The old leader doesn't know that it was deposed, and its proposals still reach the log: the journal decides.
#[tokio::test(start_paused = true)]
async fn outcome_is_exact_when_two_nodes_lead_at_once() {
    let mut conflicts = 0;
    for from in 0..proposals_without_faults().await {
        let first = MemoryLog::new();
        let effects = Effects::default();
        let second = first.replica();
        start_all(&first);
        let new = second.clone();
        first.set_outcomes(move |n| {
            if n == from {
                new.lead(2);
            }
            ProposalOutcome::Committed
        });
        first.lead(1);
        let _one = engine(&first, rebook(&effects), Config::default()).await;
        let _two = engine(&second, rebook(&effects), Config::default()).await;
        second.until(|p| p.counts().running == 0).await;
        check_outcome(&second, &effects, &format!("two leaders from {from}"));
        conflicts += second.read(Partition::counts).conflicts;
    }
    assert!(conflicts > 0, "the test must cause conflicts");
}

/// Two engines of the same term race for every record: only the compare-and-set keeps the journal consistent.
#[tokio::test(start_paused = true)]
async fn outcome_is_exact_when_two_engines_share_a_term() {
    let first = MemoryLog::new();
    let effects = Effects::default();
    let second = first.replica();
    start_all(&first);
    first.lead(1);
    second.lead(1);
    let _one = engine(&first, rebook(&effects), Config::default()).await;
    let _two = engine(&second, rebook(&effects), Config::default()).await;
    first.until(|p| p.counts().running == 0).await;
    let counts = first.read(Partition::counts);
    assert_eq!((counts.completed, counts.compensated, counts.retries, counts.compensations), (12, 2, 4, 4));
}
