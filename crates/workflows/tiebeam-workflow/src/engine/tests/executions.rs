//! Definitions in Amazon States Language on the engine.

use futures::FutureExt;
use futures::future::BoxFuture;
use tiebeam_states::value::Value;

use super::*;
use crate::command::{Command, Definition, StartInstance};
use crate::partition::Partition;
use crate::retention::{Retention, RetentionRules, RetentionSource};
use crate::task::{TaskCall, TaskError, TaskRunner};

/// Answers tasks by their input, and records their keys.
#[derive(Clone, Default)]
pub(super) struct Endpoint(pub(super) Effects);

impl TaskRunner for Endpoint {
    fn run(&self, task: TaskCall) -> BoxFuture<'static, Result<Value, TaskError>> {
        record_effect(&self.0, &task.state, &task.key);
        async move {
            match task.input.as_str() {
                Some("hang") => std::future::pending().await,
                Some("slow") => tiebeam_world::sleep(Duration::from_secs(5)).await,
                Some("busy") if task.attempt < 3 => return Err(TaskError::new("Busy", "try later")),
                _ => {}
            }
            Ok(Value::object([("did", Value::from(&*task.state))]))
        }
        .boxed()
    }
}

impl MemoryLog {
    pub(super) fn start_definition(&self, id: &str, source: &str, input: &str) {
        // A version never changes, so each text has a name of its own.
        let name = format!("flow-{}", source.len());
        let input = Bytes::from(input.to_owned());
        let definition = Definition { name: name.clone(), version: 1, source: source.to_owned(), deployed_ms: 1 };
        self.apply(&Command::CopyDefinition(definition).encode());
        let start = StartInstance { id: id.to_owned(), definition: name, version: 1, input, at_ms: 1 };
        self.apply(&Command::StartInstance(start).encode());
    }

    pub(super) fn result(&self, id: &str) -> String {
        let view = self.read(|p| p.view(id)).unwrap();
        format!("{:?} {}{}", view.status, String::from_utf8_lossy(&view.result), view.error)
    }
}

pub(super) fn tasks(endpoint: &Endpoint) -> Registry {
    let mut registry = Registry::new();
    registry.set_task_runner(Arc::new(endpoint.clone()));
    registry
}

async fn outcome(source: &str, input: &str) -> (MemoryLog, Endpoint, String) {
    let log = MemoryLog::new();
    let endpoint = Endpoint::default();
    log.start_definition("i", source, input);
    log.lead(1);
    let _engine = engine(&log, tasks(&endpoint), Config::default()).await;
    log.until(|p| p.counts().running == 0).await;
    let result = log.result("i");
    (log, endpoint, result)
}

/// Two tasks are three records: the end of the instance shares a record with the last outcome.
#[tokio::test(start_paused = true)]
async fn tasks_run_in_order_and_their_outcomes_are_recorded() {
    let source = r#"{"StartAt":"A","States":{
        "A":{"Type":"Task","Resource":"http://h/a","ResultPath":"$.a","Next":"B"},
        "B":{"Type":"Task","Resource":"http://h/b","ResultPath":"$.b","End":true}}}"#;
    let (log, endpoint, result) = outcome(source, r#"{"n":1}"#).await;
    assert_eq!(result, r#"Completed {"n":1,"a":{"did":"A"},"b":{"did":"B"}}"#);
    assert_eq!(log.records().len(), 3);
    let called: Vec<_> = endpoint.0.lock().unwrap().clone().into_iter().collect();
    assert_eq!(called, [("A i/A.1".to_owned(), 1), ("B i/B.1".to_owned(), 1)]);
}

/// All attempts have one key, so that an endpoint can recognise them.
#[tokio::test(start_paused = true)]
async fn failed_task_is_retried_by_its_retry_policy() {
    let source = r#"{"StartAt":"A","States":{"A":{"Type":"Task","Resource":"http://h/a","End":true,
        "Retry":[{"ErrorEquals":["Busy"],"IntervalSeconds":10,"MaxAttempts":5}]}}}"#;
    let (log, endpoint, result) = outcome(source, r#""busy""#).await;
    assert_eq!(result, r#"Completed {"did":"A"}"#);
    assert_eq!(endpoint.0.lock().unwrap().clone().into_iter().collect::<Vec<_>>(), [("A i/A.1".to_owned(), 3)]);
    assert_eq!(log.read(Partition::counts).attempts, 3);
}

#[tokio::test(start_paused = true)]
async fn task_that_takes_too_long_is_dropped_and_caught() {
    let source = r#"{"StartAt":"A","States":{
        "A":{"Type":"Task","Resource":"http://h/a","TimeoutSeconds":3,"End":true,
             "Catch":[{"ErrorEquals":["States.Timeout"],"Next":"B"}]},
        "B":{"Type":"Fail","Error":"Gave up","Cause":"no seat"}}}"#;
    assert_eq!(outcome(source, r#""hang""#).await.2, "Failed Gave up: no seat");
}

#[tokio::test(start_paused = true)]
async fn branches_and_items_run_concurrently() {
    let source = r#"{"StartAt":"P","States":{"P":{"Type":"Parallel","End":true,"Branches":[
        {"StartAt":"A","States":{"A":{"Type":"Task","Resource":"http://h/a","InputPath":"$.how","End":true}}},
        {"StartAt":"M","States":{"M":{"Type":"Map","ItemsPath":"$.items","End":true,"ItemProcessor":
            {"StartAt":"C","States":{"C":{"Type":"Task","Resource":"http://h/c","ResultSelector":{"x.$":"$.did"},"End":true}}}}}}
    ]}}}"#;
    let (log, _, result) = outcome(source, r#"{"how":"slow","items":[1,2]}"#).await;
    assert_eq!(result, r#"Completed [{"did":"A"},[{"x":"C"},{"x":"C"}]]"#);
    let records: Vec<usize> = log.records().iter().map(Vec::len).collect();
    assert_eq!(records, [1, 2, 2], "outcomes at one time share a record, and the end is in the last one");
}

/// Fails if a timer is lost with its node, or if a waiting instance counts as running.
#[tokio::test(start_paused = true)]
async fn sleeping_instance_survives_its_node_and_does_not_count_as_running() {
    let wait = r#"{"StartAt":"W","States":{"W":{"Type":"Wait","Seconds":60,"Next":"A"},
        "A":{"Type":"Task","Resource":"http://h/a","End":true}}}"#;
    let log = MemoryLog::new();
    let endpoint = Endpoint::default();
    (0..5).for_each(|n| log.start_definition(&format!("w{n}"), wait, ""));
    log.start_definition("last", r#"{"StartAt":"S","States":{"S":{"Type":"Succeed"}}}"#, "");
    log.lead(1);
    let config = Config { running_max: 1, ..Config::default() };
    let (system, first) = engine(&log, tasks(&endpoint), config).await;
    log.until(|p| p.next_wake_ms().is_some() && p.counts().completed == 1).await;
    log.depose();
    system.exit(first.pid(), ExitReason::Kill);
    assert!(endpoint.0.lock().unwrap().is_empty());

    let other = log.replica();
    other.lead(2);
    let _second = engine(&other, tasks(&endpoint), config).await;
    log.until(|p| p.counts().completed == 6).await;
    assert_eq!(endpoint.0.lock().unwrap().len(), 5);
}

/// The task that was in progress when the node died runs again, with its key, and counted.
#[tokio::test(start_paused = true)]
async fn task_without_an_outcome_is_done_again_by_the_next_leader() {
    let source = r#"{"StartAt":"A","States":{"A":{"Type":"Task","Resource":"http://h/a","End":true}}}"#;
    let log = MemoryLog::new();
    let endpoint = Endpoint::default();
    log.start_definition("i", source, r#""slow""#);
    log.lead(1);
    let (system, first) = engine(&log, tasks(&endpoint), Config::default()).await;
    while endpoint.0.lock().unwrap().is_empty() {
        tiebeam_world::sleep(Duration::from_millis(10)).await;
    }
    log.depose();
    system.exit(first.pid(), ExitReason::Kill);
    let other = log.replica();
    other.lead(2);
    let _second = engine(&other, tasks(&endpoint), Config::default()).await;
    log.until(|p| p.counts().completed == 1).await;
    assert_eq!(log.result("i"), r#"Completed {"did":"A"}"#);
    assert_eq!(endpoint.0.lock().unwrap().clone().into_iter().collect::<Vec<_>>(), [("A i/A.1".to_owned(), 2)]);
    assert_eq!(log.read(Partition::counts).reexecutions, 1);
}

/// Fails if the engine repeatedly loads an instance whose definition this version can't run.
#[tokio::test(start_paused = true)]
async fn instance_that_cannot_be_run_is_stuck_with_the_reason() {
    let (_, _, result) = outcome(r#"{"StartAt":"A"}"#, "").await;
    assert!(result.starts_with("Stuck definition flow-15 can't be run by this version of Tiebeam: "), "{result}");
}

#[tokio::test(start_paused = true)]
async fn signal_ends_the_task_that_waits_for_it() {
    let source = r#"{"StartAt":"W","States":{
        "W":{"Type":"Task","Resource":"signal:approve","TimeoutSeconds":60,"Next":"A"},
        "A":{"Type":"Task","Resource":"http://h/a","ResultPath":"$.a","End":true}}}"#;
    let log = MemoryLog::new();
    let endpoint = Endpoint::default();
    log.start_definition("i", source, "");
    log.start_definition("late", source, "");
    log.lead(1);
    let _engine = engine(&log, tasks(&endpoint), Config::default()).await;
    log.until(|p| p.next_wake_ms().is_some() && p.queued(0, 9).is_empty()).await;
    log.signal("i", "other", "1");
    log.signal("i", "approve", r#"{"by":"Ada"}"#);
    log.until(|p| p.counts().running == 0).await;
    assert_eq!(log.result("i"), r#"Completed {"by":"Ada","a":{"did":"A"}}"#);
    assert_eq!(log.result("late"), "Failed States.Timeout");
}

#[tokio::test(start_paused = true)]
async fn cancelled_instance_drops_its_running_task() {
    let source = r#"{"StartAt":"A","States":{"A":{"Type":"Task","Resource":"http://h/a","End":true}}}"#;
    let log = MemoryLog::new();
    let endpoint = Endpoint::default();
    log.start_definition("i", source, r#""hang""#);
    log.lead(1);
    let _engine = engine(&log, tasks(&endpoint), Config::default()).await;
    while endpoint.0.lock().unwrap().is_empty() {
        tiebeam_world::sleep(Duration::from_millis(10)).await;
    }
    log.cancel("i");
    log.until(|p| p.counts().running == 0).await;
    assert_eq!(log.result("i"), "Cancelled no longer needed");
}

/// Fails if the state before the failure is lost, or if other tasks are repeated.
#[tokio::test(start_paused = true)]
async fn failed_instance_is_retried_from_the_task_that_failed() {
    let source = r#"{"StartAt":"A","States":{
        "A":{"Type":"Task","Resource":"http://h/a","ResultPath":"$.a","Next":"B"},
        "B":{"Type":"Task","Resource":"http://h/b","InputPath":"$.how","ResultPath":"$.b","End":true}}}"#;
    let log = MemoryLog::new();
    let endpoint = Endpoint::default();
    log.start_definition("i", source, r#"{"how":"busy"}"#);
    log.lead(1);
    let _engine = engine(&log, tasks(&endpoint), Config::default()).await;
    log.until(|p| p.counts().failed == 1).await;
    assert_eq!(log.result("i"), "Failed Busy: try later");
    log.apply(&Command::Retry { id: "i".to_owned(), at_ms: 1 }.encode());
    log.until(|p| p.counts().failed == 1).await;
    let called: Vec<_> = endpoint.0.lock().unwrap().clone().into_iter().collect();
    assert_eq!(called, [("A i/A.1".to_owned(), 1), ("B i/B.1".to_owned(), 2)]);
}

struct KeepNone;

impl RetentionSource for KeepNone {
    fn rules(&self) -> BoxFuture<'static, Option<RetentionRules>> {
        let others = Retention { max_count: Some(0), max_age: None };
        async move { Some(RetentionRules { others, ..RetentionRules::default() }) }.boxed()
    }
}

/// Fails if expired instances are kept, or if a failed one is removed before it was resolved.
#[tokio::test(start_paused = true)]
async fn finished_instances_are_removed_by_the_retention_rules() {
    let log = MemoryLog::new();
    let mut registry = tasks(&Endpoint::default());
    registry.set_retention(Arc::new(KeepNone));
    log.start_definition("good", r#"{"StartAt":"S","States":{"S":{"Type":"Succeed"}}}"#, "");
    log.start_definition("bad", r#"{"StartAt":"F","States":{"F":{"Type":"Fail"}}}"#, "");
    log.lead(1);
    let _engine = engine(&log, registry, Config::default()).await;
    log.until(|p| p.counts().completed == 1 && p.status("good").is_none()).await;
    assert_eq!(log.read(|p| p.status("bad")), Some(Status::Failed));
}
