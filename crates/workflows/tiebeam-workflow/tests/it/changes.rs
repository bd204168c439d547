//! Tests code that changes while instances run: patches, replays before a deployment, and cancelling what is stuck.
#![expect(deprecated, reason = "the former ways to run steps and children must keep working")]

use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use tiebeam_workflow::limits::JOURNAL_BYTES_MAX;
use tiebeam_workflow::{AttemptError, Registry, Retry, Status, TestKit, Undo};

/// The effects of steps and compensations, in order.
#[derive(Clone, Default)]
struct Effects(Arc<Mutex<Vec<String>>>);

impl Effects {
    fn add(&self, effect: String) {
        self.0.lock().unwrap().push(effect);
    }

    fn take(&self) -> Vec<String> {
        std::mem::take(&mut self.0.lock().unwrap())
    }

    /// Returns the workflow `w`, which does the words of `plan`. A word in upper case is a step with a compensation,
    /// `wait` waits for a signal, `+step` is a step within a patch, and `=step` one after that patch was deprecated.
    fn code(&self, plan: &'static str) -> Registry {
        let mut registry = Registry::new();
        let effects = self.clone();
        registry.register("w", move |wf, _| {
            let effects = effects.clone();
            async move {
                for word in plan.split(' ') {
                    let name = word.trim_start_matches(['+', '=']);
                    match word.as_bytes() {
                        b"wait" => {
                            wf.receive_bytes("go").await;
                            continue;
                        }
                        b"panic" => panic!("boom"),
                        [b'+', ..] if !wf.patched(name) => continue,
                        [b'=', ..] => wf.deprecate_patch(name),
                        _ => {}
                    }
                    let mut step = wf.call(name, async |call| {
                        effects.add(call.key);
                        Ok(name.to_lowercase())
                    });
                    if name.chars().all(char::is_uppercase) {
                        let effects = effects.clone();
                        step = step.compensate(async move |undo: Undo<String>| {
                            effects.add(format!("undo {} {:?}", undo.key, undo.result));
                            Ok(())
                        });
                    }
                    step.await?;
                }
                Ok(Bytes::new())
            }
        });
        registry
    }
}

async fn start(kit: &TestKit, id: &str) {
    kit.workflows().start(id, "w", "").await.unwrap();
    kit.skip(Duration::ZERO).await;
}

/// Returns the status and the error of an instance once it has done what it can.
async fn status(kit: &TestKit, id: &str) -> (Status, String) {
    kit.skip(Duration::from_secs(5)).await;
    let view = kit.workflows().status(id).await.unwrap().unwrap();
    (view.status, view.error)
}

async fn signal(kit: &TestKit, id: &str) -> Status {
    kit.workflows().signal(id, "go", "").await.unwrap();
    status(kit, id).await.0
}

#[tokio::test(start_paused = true)]
async fn patch_applies_to_instances_that_have_not_passed_it() {
    let effects = Effects::default();
    let mut kit = TestKit::start(effects.code("a wait b wait c wait")).await;
    start(&kit, "early").await;
    start(&kit, "late").await;
    signal(&kit, "late").await;
    kit.restart_with(effects.code("a wait +new b wait +new c wait")).await;
    effects.take();

    for status in [Status::Running, Status::Running, Status::Completed] {
        assert_eq!(signal(&kit, "early").await, status);
    }
    assert_eq!(effects.take(), ["early/new/1", "early/b/1", "early/new/2", "early/c/1"]);
    // The second use of the patch is new to this instance, but must agree with the first.
    for status in [Status::Running, Status::Completed] {
        assert_eq!(signal(&kit, "late").await, status);
    }
    assert_eq!(effects.take(), ["late/c/1"]);
}

/// In a rolling deployment, an instance may move from a node with new code to one with old code.
#[tokio::test(start_paused = true)]
async fn old_code_leaves_a_patched_instance_for_new_code() {
    let effects = Effects::default();
    let mut kit = TestKit::start(effects.code("a +new wait z")).await;
    start(&kit, "i").await;
    let old = effects.code("a wait z");
    let report = old.replay(kit.workflows()).await.unwrap();
    assert_eq!(report.would_get_stuck[0].reason, "code changed: recorded patch new, code doesn't know it");
    kit.restart_with(old).await;
    assert_eq!(signal(&kit, "i").await, Status::Running);
    assert_eq!(effects.take(), ["i/a/1", "i/new/1"]);

    kit.restart_with(effects.code("a +new wait z")).await;
    assert_eq!(status(&kit, "i").await.0, Status::Completed);
    assert_eq!(effects.take(), ["i/z/1"]);
}

#[tokio::test(start_paused = true)]
async fn deprecated_patch_fits_the_code_before_and_after_it() {
    let effects = Effects::default();
    for (first, second) in
        [("+a wait", "=a wait"), ("=a wait", "+a wait"), ("=a wait", "a wait"), ("a wait", "=a wait")]
    {
        let mut kit = TestKit::start(effects.code(first)).await;
        start(&kit, "i").await;
        kit.restart_with(effects.code(second)).await;
        assert_eq!(signal(&kit, "i").await, Status::Completed, "{first}, then {second}");
        assert_eq!(effects.take(), ["i/a/1"]);
    }
}

/// Fails if a replay has an effect, or disagrees with the engine.
#[tokio::test(start_paused = true)]
async fn replay_names_exactly_the_instances_that_would_get_stuck() {
    let cases = [
        ("A b wait z", None),
        ("A b wait new z", None),
        ("A +new b wait z", None),
        ("A new b wait z", Some("code changed: recorded b#1, code asks new#1")),
        ("A wait z", Some("code changed: recorded b#1, code waits without asking for it")),
        ("A b", Some("code changed: recorded signal go#1, code returns without asking for it")),
        ("A panic", Some("code panicked: boom")),
    ];
    for (plan, expected) in cases {
        let effects = Effects::default();
        let mut kit = TestKit::start(effects.code("A b wait z")).await;
        start(&kit, "i").await;
        let (before, _) = (kit.workflows().recorded_events("i").await.unwrap(), effects.take());
        let report = effects.code(plan).replay(kit.workflows()).await.unwrap();
        let reasons: Vec<&str> = report.would_get_stuck.iter().map(|mismatch| &*mismatch.reason).collect();
        assert_eq!((report.replayed, reasons), (1, Vec::from_iter(expected)), "{plan}");
        assert_eq!((kit.workflows().recorded_events("i").await.unwrap(), effects.take()), (before, Vec::new()));

        kit.restart_with(effects.code(plan)).await;
        assert_eq!(
            signal(&kit, "i").await,
            if expected.is_some() { Status::Stuck } else { Status::Completed },
            "{plan}"
        );
        let report = effects.code(plan).replay(kit.workflows()).await.unwrap();
        assert_eq!((report.would_get_stuck.len(), report.stuck_already.len()), (0, usize::from(expected.is_some())));
    }
}

/// The first step of an instance begins before anything is written, so only the replay itself can hold it back.
#[tokio::test(start_paused = true)]
async fn replay_begins_no_new_step_and_counts_workflows_without_code() {
    let effects = Effects::default();
    let kit = TestKit::start(effects.code("panic")).await;
    start(&kit, "i").await;
    let source = r#"{"StartAt":"W","States":{"W":{"Type":"Wait","Seconds":3600,"End":true}}}"#;
    kit.workflows().deploy("deployed", source).await.unwrap();
    kit.workflows().start_deployed("d", "deployed", None, "{}").await.unwrap();

    let report = effects.code("a b").replay(kit.workflows()).await.unwrap();
    assert_eq!((report.replayed, report.stuck_already, effects.take()), (1, Vec::new(), Vec::new()));
    let report = Registry::new().replay(kit.workflows()).await.unwrap();
    assert_eq!((report.replayed, report.without_code), (0, [("w".to_owned(), 1)].into()));
}

#[tokio::test(start_paused = true)]
async fn stuck_instance_is_cancelled_and_compensated() {
    for plan in ["A B new c wait", "A B panic", "A B"] {
        let effects = Effects::default();
        let mut kit = TestKit::start(effects.code("A B c wait")).await;
        start(&kit, "i").await;
        kit.restart_with(effects.code(plan)).await;
        assert_eq!(signal(&kit, "i").await, Status::Stuck);
        effects.take();
        kit.workflows().cancel("i", "given up").await.unwrap();
        assert_eq!(status(&kit, "i").await, (Status::Compensated, "cancelled: given up".to_owned()), "{plan}");
        assert_eq!(effects.take(), [r#"undo i/B/1 Some("b")"#, r#"undo i/A/1 Some("a")"#]);
    }
}

#[tokio::test(start_paused = true)]
async fn cancelled_instance_stays_stuck_rather_than_skip_a_compensation() {
    let effects = Effects::default();
    let mut kit = TestKit::start(effects.code("A B wait")).await;
    start(&kit, "i").await;
    kit.restart_with(effects.code("A new B wait")).await;
    assert_eq!(signal(&kit, "i").await, Status::Stuck);
    kit.workflows().cancel("i", "given up").await.unwrap();
    let reason = "code changed: B#1 has to be compensated, code doesn't reach it".to_owned();
    assert_eq!(status(&kit, "i").await, (Status::Stuck, reason));
    assert_eq!(effects.take(), ["i/A/1", "i/B/1"]);

    kit.restart_with(effects.code("A +new B wait")).await;
    kit.workflows().retry("i").await.unwrap();
    assert_eq!(status(&kit, "i").await.0, Status::Compensated);
    assert_eq!(effects.take(), [r#"undo i/B/1 Some("b")"#, r#"undo i/A/1 Some("a")"#]);
}

/// Fails if a cancellation hides a compensation that failed, or repeats it without end.
#[tokio::test(start_paused = true)]
async fn failed_compensation_is_tried_once_more_when_the_instance_is_cancelled() {
    let mut registry = Registry::new();
    let effects = Effects::default();
    let attempts = effects.clone();
    registry.register("w", move |wf, _| {
        let attempts = attempts.clone();
        async move {
            let step = wf.call("a", async |_| Err::<u8, _>("no answer".into())).retry(Retry::attempts(1));
            let undo = async move |undo: Undo<u8>| {
                attempts.add(format!("{:?}", undo.result));
                Err(AttemptError::permanent("closed"))
            };
            step.compensate_with(Retry::default(), undo).await.map(|_| Bytes::new())
        }
    });
    let kit = TestKit::start(registry).await;
    start(&kit, "i").await;
    kit.workflows().cancel("i", "given up").await.unwrap();
    assert_eq!(status(&kit, "i").await, (Status::Stuck, "compensation of a#1 failed at attempt 1: closed".to_owned()));
    assert_eq!(effects.take(), ["None", "None"]);
}

/// Fails if the limit of a journal keeps the events of compensations out.
#[tokio::test(start_paused = true)]
async fn instance_with_a_full_journal_is_cancelled_and_compensated() {
    let mut registry = Registry::new();
    registry.register("w", |wf, _| async move {
        wf.call("a", async |_| Ok(())).compensate(async |_| Ok(())).await?;
        // Arguments are cheaper to record than results. The small steps fill the last bytes.
        let sizes = std::iter::repeat_n(JOURNAL_BYTES_MAX / 32 - 100, 32).chain(std::iter::repeat(0));
        for size in sizes {
            wf.step("b").args(vec![0; size]).run(|_| async { Ok(()) }).await?;
        }
        Ok(Bytes::new())
    });
    let kit = TestKit::start(registry).await;
    start(&kit, "i").await;
    assert_eq!(status(&kit, "i").await, (Status::Stuck, "journal would have more than 8388608 bytes".to_owned()));
    kit.workflows().cancel("i", &"long ".repeat(100)).await.unwrap();
    assert_eq!(status(&kit, "i").await.0, Status::Compensated);
}
