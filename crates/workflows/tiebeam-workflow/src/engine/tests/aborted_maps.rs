//! Distributed maps that something else ends before all their items are done.

use futures::FutureExt;
use futures::future::{BoxFuture, pending, ready};
use serde_json::json;
use tiebeam_states::value::Value;

use super::*;
use crate::operation::Operation;
use crate::task::{TaskCall, TaskError, TaskRunner};

/// Stores files, and pays the items below 3. The others get no answer until the bank is open.
#[derive(Default)]
struct Bank {
    is_open: std::sync::atomic::AtomicBool,
    is_bucket_down: std::sync::atomic::AtomicBool,
    files: Mutex<Vec<(String, String)>>,
}

impl TaskRunner for Bank {
    fn run(&self, task: TaskCall) -> BoxFuture<'static, Result<Value, TaskError>> {
        let text = |name| task.input.get(name).and_then(Value::as_str);
        if let Some((key, body)) = text("Key").zip(text("Body")) {
            if self.is_bucket_down.load(Ordering::SeqCst) {
                return ready(Err(TaskError::new("S3.ServiceUnavailable", "down"))).boxed();
            }
            self.files.lock().unwrap().push((key.rsplit('/').next().unwrap().to_owned(), body.to_owned()));
        } else if task.input.as_i64().is_some_and(|item| item >= 3) && !self.is_open.load(Ordering::SeqCst) {
            return pending().boxed();
        }
        ready(Ok(task.input)).boxed()
    }
}

impl Bank {
    /// Returns the files that were written since the last call, sorted by name. The manifest must be the last one.
    fn take_results(&self) -> Vec<String> {
        let mut files = std::mem::take(&mut *self.files.lock().unwrap());
        assert_eq!(files.pop().map(|(name, _)| name).as_deref(), Some("manifest.json"));
        files.sort();
        files.into_iter().map(|(name, body)| format!("{name} {body}")).collect()
    }
}

const SO_FAR: [&str; 2] = ["PENDING_0.json [3,4,5]", "SUCCEEDED_0.json [0,1,2]"];

fn payroll() -> serde_json::Value {
    json!({ "StartAt": "Rows", "States": { "Rows": { "Type": "Map", "End": true, "MaxConcurrency": 2,
        "ResultWriter": { "Resource": "arn:aws:states:::s3:putObject", "Parameters": { "Bucket": "b" },
            "WriterConfig": { "Transformation": "COMPACT", "OutputType": "JSON" } },
        "ItemProcessor": { "ProcessorConfig": { "Mode": "DISTRIBUTED", "ExecutionType": "STANDARD" }, "StartAt": "Pay",
            "States": { "Pay": { "Type": "Task", "Resource": "http://h/pay", "End": true } } } } } })
}

async fn start(definition: impl ToString) -> (MemoryLog, Arc<Bank>, impl Sized) {
    let log = MemoryLog::new();
    let bank = Arc::new(Bank::default());
    let mut registry = Registry::new();
    registry.set_task_runner(bank.clone());

    log.start_definition("i", &definition.to_string(), "[0,1,2,3,4,5]");
    log.lead(1);
    let engine = engine(&log, registry, Config::default()).await;
    (log, bank, engine)
}

#[tokio::test(start_paused = true)]
async fn map_that_times_out_writes_its_results_so_far() {
    let mut definition = payroll();
    definition["TimeoutSeconds"] = 9.into();
    let (log, bank, _engine) = start(definition).await;

    log.until(|p| p.counts().running == 0).await;
    assert!(log.result("i").starts_with("Failed States.Timeout"), "{}", log.result("i"));
    assert_eq!(bank.take_results(), SO_FAR);
}

#[tokio::test(start_paused = true)]
async fn results_that_cannot_be_written_are_reported_for_a_day() {
    const DAY_MS: i64 = 86_400_000;

    for is_bucket_down in [false, true] {
        let (log, bank, _engine) = start(payroll()).await;
        bank.is_bucket_down.store(is_bucket_down, Ordering::SeqCst);
        tiebeam_world::sleep(Duration::from_secs(1)).await;
        log.cancel("i");
        log.until(|p| p.status("i") == Some(Status::Cancelled)).await;

        let now_ms = tiebeam_world::wall_clock_ms();
        let reported = |at_ms| Vec::from_iter(log.read(|p| p.instances_with_unwritten_results(at_ms)).into_values());
        assert_eq!(reported(now_ms) == ["i"], is_bucket_down);
        assert!(reported(now_ms + 2 * DAY_MS).is_empty());
    }
}

/// Also fails if the replay before the redrive writes the earlier files again.
#[tokio::test(start_paused = true)]
async fn map_that_is_stopped_writes_its_results_so_far_and_all_after_a_redrive() {
    let (log, bank, _engine) = start(payroll()).await;
    tiebeam_world::sleep(Duration::from_secs(1)).await;
    log.cancel("i");
    log.until(|p| p.status("i") == Some(Status::Cancelled)).await;
    assert_eq!(bank.take_results(), SO_FAR);

    bank.is_open.store(true, Ordering::SeqCst);
    let at_ms = tiebeam_world::wall_clock_ms();
    log.apply(&Operation::encode_all(&[Operation::Redrive { id: "i".to_owned(), token: "t".to_owned(), at_ms }]));
    log.until(|p| p.status("i") == Some(Status::Completed)).await;
    assert_eq!(bank.take_results(), ["SUCCEEDED_0.json [0,1,2,3,4,5]"]);
}

/// The wait makes the instance replay its journal, which fails if the files have changed the execution's numbers.
#[tokio::test(start_paused = true)]
async fn map_beside_a_failed_branch_writes_its_results_so_far_and_the_catcher_goes_on() {
    let failing = json!({ "StartAt": "Wait", "States": {
        "Wait": { "Type": "Wait", "Seconds": 9, "Next": "Fail" }, "Fail": { "Type": "Fail" } } });
    let definition = json!({ "StartAt": "Both", "States": {
        "Both": { "Type": "Parallel", "Branches": [payroll(), failing], "End": true,
            "Catch": [{ "ErrorEquals": ["States.ALL"], "Next": "Rest" }] },
        "Rest": { "Type": "Wait", "Seconds": 60, "Next": "Tell" },
        "Tell": { "Type": "Task", "Resource": "http://h/tell", "Next": "Again" },
        "Again": { "Type": "Wait", "Seconds": 60, "End": true } } });
    let (log, bank, _engine) = start(definition).await;

    log.until(|p| p.counts().running == 0).await;
    assert!(log.result("i").starts_with("Completed"), "{}", log.result("i"));
    assert_eq!(bank.take_results(), SO_FAR);
}
