//! Tests definitions whose journal gets full during a takeover or an upgrade.

use futures::FutureExt;
use futures::future::{BoxFuture, ready};
use tiebeam_states::value::Value;
use tiebeam_wire::ClusterVersion;

use super::*;
use crate::limits::JOURNAL_FULL;
use crate::task::{TaskCall, TaskError, TaskRunner};

/// Answers each task with 200 kB, and counts them.
#[derive(Default)]
struct Pages(AtomicUsize);

impl TaskRunner for Pages {
    fn run(&self, _: TaskCall) -> BoxFuture<'static, Result<Value, TaskError>> {
        self.0.fetch_add(1, Ordering::SeqCst);
        ready(Ok(Value::from("x".repeat(200_000)))).boxed()
    }
}

const PLAIN: &str = r#""Type":"Pass""#;
const COMPENSATED: &str = r#""Type":"Task","Resource":"http://h/a","Compensate":"http://h/undo""#;

/// Starts an instance that runs the state `first` and then tasks for ever.
fn start(version: ClusterVersion, first: &str) -> (MemoryLog, Registry, Arc<Pages>) {
    let mut log = MemoryLog::new();
    let mut registry = Registry::new().without_compaction();
    let pages = Arc::new(Pages::default());
    log.version = version;
    let source = format!(
        r#"{{"StartAt":"A","States":{{"A":{{{first},"Next":"Get"}},
        "Get":{{"Type":"Task","Resource":"http://h/get","ResultPath":null,"Next":"More"}},
        "More":{{"Type":"Choice","Choices":[{{"Variable":"$.end","IsPresent":true,"Next":"End"}}],"Default":"Get"}},
        "End":{{"Type":"Succeed"}}}}}}"#
    );
    log.start_definition("i", &source, "{}");
    log.lead(1);
    registry.set_task_runner(pages.clone());
    (log, registry, pages)
}

#[tokio::test(start_paused = true)]
async fn next_leader_fails_a_full_execution_without_repeating_its_task() {
    let (log, registry, pages) = start(ClusterVersion::NEWEST, PLAIN);
    let (system, first) = engine(&log, registry.clone(), Config::default()).await;
    log.until(|p| p.messages_received() == 1).await;
    log.depose();
    system.exit(first.pid(), ExitReason::Kill);
    assert_eq!(log.result("i"), "Running ");
    let other = log.replica();
    other.lead(2);
    let _second = engine(&other, registry, Config::default()).await;
    log.until(|p| p.counts().running == 0).await;
    assert_eq!((log.result("i"), pages.0.load(Ordering::SeqCst)), (format!("Failed {JOURNAL_FULL}"), 42));
}

/// Replicas of earlier releases refuse records beyond the limit, so these must too.
#[tokio::test(start_paused = true)]
async fn before_the_upgrade_compensations_get_no_further_room() {
    let stuck = "Stuck journal would have more than 8388608 bytes with its compensations";
    let twice = format!(r#"{COMPENSATED},"Next":"B"}},"B":{{{COMPENSATED}"#);
    for (first, expected) in [(PLAIN, "Failed States.Runtime: The execution reached"), (&twice, stuck)] {
        let (log, registry, _) = start(ClusterVersion::V2, first);
        let _engine = engine(&log, registry, Config::default()).await;
        log.until(|p| p.counts().running == 0).await;
        assert!(log.result("i").starts_with(expected), "{}", log.result("i"));
    }
}

/// Answers each item with 200 kB, fails item 2, and keeps the files that it gets.
#[derive(Default)]
struct Storage(Mutex<Vec<(String, Value)>>);

impl TaskRunner for Storage {
    fn run(&self, task: TaskCall) -> BoxFuture<'static, Result<Value, TaskError>> {
        let text = |name| task.input.get(name).and_then(Value::as_str);
        if let Some((key, body)) = text("Key").zip(text("Body")) {
            self.0.lock().unwrap().push((key.rsplit('/').next().unwrap().to_owned(), Value::parse(body).unwrap()));
            return ready(Ok(Value::empty_object())).boxed();
        }
        let item = task.input.get("n").unwrap().clone();
        if item.as_i64() == Some(2) {
            return ready(Err(TaskError::new("Bad", "item"))).boxed();
        }
        ready(Ok(Value::object([("n", item), ("text", "x".repeat(200_000).into())]))).boxed()
    }
}

async fn run_map_until_full(count: i64, concurrency: u32, runner: Arc<dyn TaskRunner>) {
    let source = format!(
        r#"{{"StartAt":"M","States":{{"M":{{"Type":"Map","End":true,"MaxConcurrency":{concurrency},
        "ToleratedFailureCount":1,"ItemSelector":{{"n.$":"$$.Map.Item.Value"}},
        "ResultWriter":{{"Resource":"arn:aws:states:::s3:putObject","Parameters":{{"Bucket":"b"}},
            "WriterConfig":{{"Transformation":"COMPACT","OutputType":"JSON"}}}},
        "ItemProcessor":{{"ProcessorConfig":{{"Mode":"DISTRIBUTED","ExecutionType":"STANDARD"}},"StartAt":"A",
            "States":{{"A":{{"Type":"Task","Resource":"http://h/a","OutputPath":"$.n","End":true}}}}}}}}}}}}"#
    );
    let log = MemoryLog::new();
    let mut registry = Registry::new().without_compaction();
    let items: Vec<i64> = (0..count).collect();
    log.start_definition("i", &source, &format!("{items:?}"));
    log.lead(1);
    registry.set_task_runner(runner);
    let _engine = engine(&log, registry, Config::default()).await;
    log.until(|p| p.counts().running == 0).await;
    assert_eq!(log.result("i"), format!("Failed {JOURNAL_FULL}"));
}

/// With 43 items, it is the last result that doesn't fit.
#[tokio::test(start_paused = true)]
async fn map_that_fills_its_journal_writes_each_item_as_succeeded_failed_or_pending() {
    for (count, concurrency) in [(100, 7), (43, 1)] {
        let storage = Arc::new(Storage::default());
        run_map_until_full(count, concurrency, storage.clone()).await;
        let mut files = storage.0.lock().unwrap().clone();
        assert_eq!(files.pop().unwrap().0, "manifest.json");
        let entries = |name: &str| {
            files.iter().find(|(of, _)| of == name).map_or(&[][..], |(_, entries)| entries.as_array().unwrap())
        };
        let [succeeded, pending, failed] = ["SUCCEEDED_0.json", "PENDING_0.json", "FAILED_0.json"].map(entries);
        assert!(succeeded.len() >= 42 && pending.is_empty() == (count == 43), "{succeeded:?} {pending:?}");
        assert_eq!(failed.iter().map(|entry| entry.get("Input").unwrap()).collect::<Vec<_>>(), [&r#"{"n":2}"#.into()]);
        let mut all: Vec<i64> = succeeded.iter().chain(pending).map(|item| item.as_i64().unwrap()).chain([2]).collect();
        all.sort_unstable();
        assert_eq!(all, Vec::from_iter(0..count));
    }
}

/// Never answers item 0, and records for each file whether that request was still open.
#[derive(Default)]
struct Stalling {
    storage: Storage,
    request: Arc<()>,
    was_open: Arc<Mutex<Vec<bool>>>,
}

impl TaskRunner for Stalling {
    fn run(&self, task: TaskCall) -> BoxFuture<'static, Result<Value, TaskError>> {
        if task.input.get("n").and_then(Value::as_i64) == Some(0) {
            let request = Arc::clone(&self.request);
            return std::future::pending().inspect(move |_| drop(request)).boxed();
        }
        let request = Arc::downgrade(&self.request);
        let was_open = Arc::clone(&self.was_open);
        let is_file = task.input.get("Key").is_some();
        let answer = self.storage.run(task);
        Box::pin(async move {
            if is_file {
                tiebeam_world::sleep(Duration::from_millis(1)).await;
                was_open.lock().unwrap().push(request.strong_count() > 1);
            }
            answer.await
        })
    }
}

/// Fails if an item that the files call pending may still be processed.
#[tokio::test(start_paused = true)]
async fn requests_of_a_full_map_end_before_its_files_are_written() {
    let runner = Arc::new(Stalling::default());
    run_map_until_full(100, 7, runner.clone()).await;
    assert_eq!(*runner.was_open.lock().unwrap(), [false; 4]);
}
