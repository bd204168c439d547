//! Tests compensations of deployed definitions and of code, including those that fail.

use futures::FutureExt;
use futures::future::BoxFuture;
use tiebeam_states::value::Value;

use super::*;
use crate::command::Command;
use crate::task::{TaskCall, TaskError, TaskRunner};

/// Fails tasks whose key is in the list, once for each entry, and records the completed ones.
#[derive(Clone, Default)]
struct Shop {
    failures: Arc<Mutex<Vec<(&'static str, &'static str)>>>,
    done: Arc<Mutex<Vec<String>>>,
}

impl TaskRunner for Shop {
    fn run(&self, task: TaskCall) -> BoxFuture<'static, Result<Value, TaskError>> {
        let mut failures = self.failures.lock().unwrap();
        let failure = failures.iter().position(|(key, _)| *key == task.key).map(|at| failures.remove(at).1);
        let outcome = match failure {
            Some(error) => Err(TaskError::new(error, "no")),
            None => Ok(Value::object([("done", Value::from(&*task.key))])),
        };
        self.done.lock().unwrap().push(format!("{} {}", task.key, if outcome.is_ok() { "ok" } else { "failed" }));
        async move { outcome }.boxed()
    }
}

const ORDER: &str = r#"{"StartAt":"Hold","States":{
    "Hold":{"Type":"Task","Resource":"http://h/hold","ResultPath":"$.hold","Next":"Pay",
        "Compensate":{"Resource":"http://h/release","Parameters":{"what.$":"$.Output.done","key.$":"$.Key"},
            "Retry":[{"ErrorEquals":["States.ALL"],"MaxAttempts":1}]}},
    "Pay":{"Type":"Task","Resource":"http://h/pay","Compensate":"http://h/refund","Next":"Wait"},
    "Wait":{"Type":"Wait","Seconds":60,"Next":"Ship"},
    "Ship":{"Type":"Task","Resource":"http://h/ship","End":true}}}"#;

async fn order(
    failures: &[(&'static str, &'static str)],
) -> (MemoryLog, Shop, (System, Addr<LeadershipWatcher<MemoryLog>>)) {
    let log = MemoryLog::new();
    let shop = Shop::default();
    shop.failures.lock().unwrap().extend(failures);
    log.start_definition("i", ORDER, "{}");
    log.lead(1);
    let mut registry = Registry::new();
    registry.set_task_runner(Arc::new(shop.clone()));
    let engine = engine(&log, registry, Config::default()).await;
    (log, shop, engine)
}

fn done(shop: &Shop) -> String {
    shop.done.lock().unwrap().join(", ")
}

#[tokio::test(start_paused = true)]
async fn failed_definition_undoes_its_tasks_in_reverse_order() {
    let (log, shop, _engine) = order(&[("i/Ship.1", "NoBox")]).await;
    log.until(|p| p.counts().running == 0).await;
    assert_eq!(log.result("i"), "Compensated NoBox: no");
    assert_eq!(done(&shop), "i/Hold.1 ok, i/Pay.1 ok, i/Ship.1 failed, i/Pay.1/undo ok, i/Hold.1/undo ok");
    assert_eq!(log.read(Partition::counts).compensations, 2);
}

/// The payment may have succeeded although its response was lost. The hold was certainly refused.
#[tokio::test(start_paused = true)]
async fn task_of_unknown_outcome_is_undone_and_a_refused_one_is_not() {
    let (log, shop, _engine) = order(&[("i/Pay.1", "States.Http.Socket")]).await;
    log.until(|p| p.counts().running == 0).await;
    assert_eq!(done(&shop), "i/Hold.1 ok, i/Pay.1 failed, i/Pay.1/undo ok, i/Hold.1/undo ok");
    let (log, shop, _engine) = order(&[("i/Hold.1", "SoldOut")]).await;
    log.until(|p| p.counts().running == 0).await;
    assert_eq!((log.result("i").as_str(), done(&shop).as_str()), ("Failed SoldOut: no", "i/Hold.1 failed"));
}

#[tokio::test(start_paused = true)]
async fn cancelled_definition_is_undone_though_its_node_dies() {
    let (log, shop, (system, first)) = order(&[]).await;
    log.until(|p| p.next_wake_ms().is_some()).await;
    log.depose();
    system.exit(first.pid(), ExitReason::Kill);
    log.cancel("i");
    let other = log.replica();
    other.lead(2);
    let mut registry = Registry::new();
    registry.set_task_runner(Arc::new(shop.clone()));
    let _second = engine(&other, registry, Config::default()).await;
    log.until(|p| p.counts().running == 0).await;
    assert_eq!(log.result("i"), "Compensated cancelled: no longer needed");
    assert_eq!(done(&shop), "i/Hold.1 ok, i/Pay.1 ok, i/Pay.1/undo ok, i/Hold.1/undo ok");
}

/// Fails if a failed compensation isn't reported, or if the one before it runs again.
#[tokio::test(start_paused = true)]
async fn permanently_failed_compensation_of_a_definition_is_stuck_until_retried() {
    let (log, shop, _engine) =
        order(&[("i/Ship.1", "NoBox"), ("i/Hold.1/undo", "Busy"), ("i/Hold.1/undo", "Gone")]).await;
    log.until(|p| p.counts().stuck == 1).await;
    assert_eq!(log.result("i"), "Stuck compensation of Hold failed: Gone: no");
    log.apply(&Command::Retry { id: "i".to_owned(), at_ms: 1 }.encode());
    log.until(|p| p.counts().running + p.counts().stuck == 0).await;
    assert_eq!(log.result("i"), "Compensated NoBox: no");
    assert!(
        done(&shop).ends_with("i/Pay.1/undo ok, i/Hold.1/undo failed, i/Hold.1/undo failed, i/Hold.1/undo ok"),
        "{}",
        done(&shop)
    );
}

#[tokio::test(start_paused = true)]
async fn permanently_failed_compensation_of_code_is_stuck_until_resumed() {
    let tries = Arc::new(AtomicUsize::new(0));
    let counter = tries.clone();
    let code = registry(move |wf| {
        let counter = counter.clone();
        async move {
            let undo = move |_| {
                let fails = counter.fetch_add(1, Ordering::SeqCst) < 3;
                async move { if fails { transient().await } else { Ok(()) } }
            };
            wf.step("a").compensate_with(Retry::attempts(3), undo).run(|_| ok(())).await?;
            wf.step("b").compensate(|_| ok(())).run(|_| ok(())).await?;
            Err(WorkflowError::abort("changed my mind"))
        }
    });
    let log = MemoryLog::new();
    log.start("i", "w", b"");
    log.lead(1);
    let _engine = engine(&log, code, Config::default()).await;
    log.until(|p| p.counts().stuck == 1).await;
    assert_eq!(log.result("i"), "Stuck compensation of a#1 failed at attempt 3: busy");
    log.resume("i");
    log.until(|p| p.counts().compensated == 1).await;
    let journal: Vec<String> = log.journal("i").iter().map(describe_event).collect();
    let undone: Vec<&str> = journal.iter().map(String::as_str).filter(|event| event.starts_with("undone")).collect();
    assert_eq!((undone, tries.load(Ordering::SeqCst)), (vec!["undone b#1", "undone a#1"], 4));
}
