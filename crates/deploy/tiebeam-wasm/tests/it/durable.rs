use serde_json::json;
use tiebeam_durable_code::effects::{ActorId, Effects, Message};
use tiebeam_durable_code::job::{
    Input, Job, Mismatch, Obstacle, Origin, Outcome, Progress, Reply, RowRange, Snapshot, Step,
};
use tiebeam_wasm::testkit::Counter;
use tiebeam_wire::codec;

use crate::site::Site;

/// Returns the outcome of a job with two calls, and the number of crashes.
async fn run(output: Vec<u8>, traps: bool) -> (Outcome, u64) {
    let site = Site::new(json!({ "allow": { "durable": ["account"] } }));
    let release = site.release(Counter { durable: Some((output, traps)), ..Counter::default() }).await;
    (release.run_jobs(vec![job()]).await.remove(0), release.crashes().0)
}

fn job() -> Job {
    let input = Input { method: "pay".to_owned(), arguments: "{}".to_owned(), origin: Origin::Typed };
    let actor = ActorId::new("account", "ada");
    let inputs = vec![input; 2];
    Job { actor, now_ms: 0, snapshot: None, event_count: 0, events: vec![], inputs, pages: vec![], full: vec![] }
}

fn sends_to(kind: &str) -> Outcome {
    let mut effects = Box::<Effects>::default();
    effects.messages.push(Message::new(ActorId::new(kind, "bob"), "credit".to_owned(), "{}".to_owned()));
    let snapshot = Some(Snapshot { version: 1, json: "{}".to_owned(), event_count: 0, is_folded: false });
    Outcome { steps: vec![Step::Done { reply: "1".to_owned(), effects }], snapshot, obstacle: None }
}

fn failure((outcome, crashes): (Outcome, u64)) -> String {
    match (&outcome.steps[..], &outcome.snapshot, crashes) {
        ([Step::Rejected(Reply::Failed(reason))], None, 1) => reason.clone(),
        _ => panic!("{outcome:?} after {crashes} crashes"),
    }
}

#[tokio::test]
async fn outcome_is_passed_on_only_if_it_is_valid_and_granted() {
    assert_eq!(run(codec::encode(1, &sends_to("account")), false).await, (sends_to("account"), 0));
    let denied = failure(run(codec::encode(1, &sends_to("bank")), false).await);
    assert_eq!(denied, r#"the module may not send to the kind "bank"; see module.allow.durable"#);
    assert_eq!(
        failure(run(codec::encode(1, &Outcome::default()), false).await),
        "its outcome is not valid: it has no result"
    );
    assert!(failure(run(b"nonsense".to_vec(), false).await).starts_with("its outcome: "));
}

#[tokio::test]
async fn trap_means_what_the_module_has_reported_last() {
    let trap = |input: u32, progress| run(codec::encode(1, &(input, progress)), true);
    for input in [0, 1, u32::MAX] {
        assert!(failure(trap(input, Progress::Calling).await).contains("unreachable"));
    }
    let rows = Obstacle::NeedsRows(RowRange { prefix: "a".to_owned(), from: "a".to_owned(), count: 1 });
    let expected = Outcome { obstacle: Some(rows.clone()), ..Outcome::default() };
    assert_eq!(trap(0, Progress::Interrupted(rows)).await, (expected, 0));
    let (outcome, crashes) = trap(0, Progress::Loading(0)).await;
    assert!(matches!(outcome.obstacle, Some(Obstacle::Mismatch(Mismatch::Data(_)))) && crashes == 1, "{outcome:?}");
}

/// Returns the memory that a release holds after each of three jobs.
async fn memory_between_jobs(traps: bool, total_memory: &str) -> Vec<u64> {
    let site =
        Site::new(json!({ "allow": { "durable": ["account"] }, "total_memory": total_memory, "memory": total_memory }));
    let output = codec::encode(1, &sends_to("account"));
    let release = site.release(Counter { durable: Some((output, traps)), ..Counter::default() }).await;

    let mut memory = Vec::new();
    for _ in 0..3 {
        assert_eq!(release.run_jobs(vec![job()]).await.len(), 1);
        memory.push(release.memory_bytes());
    }
    memory
}

#[tokio::test]
async fn jobs_share_one_instance_unless_it_has_trapped_or_memory_is_scarce() {
    let kept = memory_between_jobs(false, "64MiB").await;
    assert!(kept[0] > 0 && kept == [kept[0]; 3], "{kept:?}");

    assert_eq!(memory_between_jobs(true, "64MiB").await, [0; 3]);
    assert_eq!(memory_between_jobs(false, &format!("{}KiB", 2 * kept[0] / 1024)).await, [0; 3]);
}

#[tokio::test]
async fn job_does_not_fail_for_the_memory_that_earlier_ones_have_left() {
    let site = Site::new(json!({ "allow": { "durable": ["account"] }, "memory": "4MiB" }));
    let output = codec::encode(1, &sends_to("account"));
    let leaking = Counter { durable: Some((output, false)), export_pages: 40, ..Counter::default() };
    let release = site.release(leaking).await;

    // A batch ends early if it takes long.
    for _ in 0..10 {
        let outcomes = release.run_jobs(vec![job(); 4]).await;
        assert!(!outcomes.is_empty() && outcomes.iter().all(|outcome| *outcome == sends_to("account")), "{outcomes:?}");
    }
    assert_eq!(release.crashes().0, 0);
}
