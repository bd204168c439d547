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
    let (mut log, mut registry, pages) = (MemoryLog::new(), Registry::new(), Arc::new(Pages::default()));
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
