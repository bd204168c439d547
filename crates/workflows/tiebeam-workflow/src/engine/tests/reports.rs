//! Tests tasks whose outcome is reported by a worker, or by a service that has their token.

use tiebeam_wire::ClusterVersion;

use super::executions::{Endpoint, tasks};
use super::*;
use crate::command::{Command, Message, Reply, TaskReport};
use crate::query::{Answer, OpenTask, Query};

const PACK: &str = r#"{"StartAt":"Pack","States":{"Pack":{"Type":"Task","TimeoutSeconds":3600,"HeartbeatSeconds":60,
    "Resource":"arn:aws:states:local:0:activity:pack","End":true}}}"#;

const CALL: &str = r#"{"StartAt":"Ask","States":{"Ask":{"Type":"Task","TimeoutSeconds":3600,"End":true,
    "Resource":"arn:aws:states:::http:invoke.waitForTaskToken","Parameters":{"token.$":"$$.Task.Token"}}}}"#;

fn open_tasks(partition: &Partition) -> Vec<OpenTask> {
    match partition.answer(Query::OpenTasks { activity: "pack".to_owned() }) {
        Answer::OpenTasks(tasks) => tasks,
        other => panic!("{other:?}"),
    }
}

fn send(log: &MemoryLog, message_id: u64, message: Message) -> Reply {
    Reply::decode(&log.apply(&Command::Send { id: "i".to_owned(), message_id, message }.encode())).unwrap()
}

fn report(log: &MemoryLog, token: &str, report: TaskReport) -> Reply {
    let at_ms = tiebeam_world::wall_clock_ms();
    send(log, tiebeam_world::random(), Message::ReportTask { token: token.to_owned(), at_ms, report })
}

fn done(output: &str) -> TaskReport {
    TaskReport::Succeeded { output: output.to_owned().into() }
}

/// Waits until there is a task for a worker, and takes it.
async fn take_task(log: &MemoryLog) -> String {
    log.until(|p| !open_tasks(p).is_empty()).await;
    let OpenTask { task, token, .. } = log.read(open_tasks).pop().unwrap();
    assert_eq!(send(log, 7, Message::TakeTask { task, worker: "Ada".to_owned() }), Reply::Sent);
    assert_eq!(send(log, 7, Message::TakeTask { task, worker: "Ada".to_owned() }), Reply::Sent, "a repetition");
    assert_eq!(send(log, 8, Message::TakeTask { task, worker: "Bob".to_owned() }), Reply::NoTask);
    assert!(log.read(open_tasks).is_empty());
    token
}

fn recorded(log: &MemoryLog) -> String {
    let name = |event: &Event| format!("{event:?}").split([' ', '{']).next().unwrap_or_default().to_owned();
    log.journal("i").iter().map(name).collect::<Vec<_>>().join(" ")
}

/// When the instance began. Its times are those of the wall clock, which tests don't advance with the virtual time.
fn began_ms(log: &MemoryLog) -> i64 {
    log.read(|p| p.load("i").unwrap().journal.recorded(0).next().unwrap().at_ms)
}

fn send_heartbeat(log: &MemoryLog, token: &str, at_ms: i64) {
    let message = Message::ReportTask { token: token.to_owned(), at_ms, report: TaskReport::Alive };
    assert_eq!(send(log, tiebeam_world::random(), message), Reply::Sent);
}

/// Fails if a heartbeat is lost with the node, or if the journal records every heartbeat.
#[tokio::test(start_paused = true)]
async fn worker_with_heartbeats_keeps_its_task_after_a_takeover() {
    let log = MemoryLog::new();
    let endpoint = Endpoint::default();
    log.start_definition("i", PACK, r#"{"box":7}"#);
    log.lead(1);
    let (system, first) = engine(&log, tasks(&endpoint), Config::default()).await;
    let token = take_task(&log).await;
    let began_ms = began_ms(&log);
    log.until(|p| p.next_wake_ms().is_some_and(|next_ms| next_ms < i64::MAX)).await;
    let taken_ms = log.read(|p| p.load("i").unwrap().journal.last_ms());
    assert_eq!(log.read(Partition::next_wake_ms), Some(taken_ms + 60_000));
    for seconds in (5..=40).step_by(5) {
        send_heartbeat(&log, &token, began_ms + seconds * 1_000);
    }
    log.depose();
    system.exit(first.pid(), ExitReason::Kill);
    let other = log.replica();
    other.lead(2);
    let _second = engine(&other, tasks(&endpoint), Config::default()).await;
    log.until(|p| p.next_wake_ms() == Some(began_ms + 100_000)).await;
    assert_eq!(report(&log, &token, done("7")), Reply::Sent);
    assert_eq!(report(&log, &token, done("8")), Reply::NoTask, "it has ended");
    log.until(|p| p.counts().running == 0).await;
    assert_eq!(log.result("i"), "Completed 7");
    let events = "ExecutionStarted TaskAwaited TaskStarted TaskHeartbeat TaskSucceeded Completed";
    assert_eq!(recorded(&log), events);
}

/// Fails if the task of a silent worker never times out, or times out at once when its workflow is retried.
#[tokio::test(start_paused = true)]
async fn worker_without_heartbeats_loses_its_task() {
    let log = MemoryLog::new();
    let endpoint = Endpoint::default();
    log.start_definition("i", PACK, "");
    log.lead(1);
    let _engine = engine(&log, tasks(&endpoint), Config::default()).await;
    let token = take_task(&log).await;
    let began_ms = began_ms(&log);
    send_heartbeat(&log, &token, began_ms + 50_000);
    log.until(|p| p.counts().failed == 1).await;
    assert_eq!(log.result("i"), "Failed States.Timeout");
    assert_eq!(report(&log, &token, done("7")), Reply::Ended { status: Status::Failed });

    log.apply(&Command::Retry { id: "i".to_owned(), at_ms: began_ms + 500_000 }.encode());
    let token = take_task(&log).await;
    log.until(|p| p.next_wake_ms().is_some_and(|next_ms| next_ms > began_ms + 500_000)).await;
    report(&log, &token, done("7"));
    log.until(|p| p.counts().running == 0).await;
    assert_eq!(log.result("i"), "Completed 7");
}

/// Fails if the call is repeated although it returned, or if its response ends the task.
#[tokio::test(start_paused = true)]
async fn task_ends_with_the_report_and_not_with_the_call_that_hands_out_its_token() {
    let log = MemoryLog::new();
    let endpoint = Endpoint::default();
    log.start_definition("i", CALL, "");
    log.lead(1);
    let (system, first) = engine(&log, tasks(&endpoint), Config::default()).await;
    log.until(|p| p.next_wake_ms().is_some()).await;
    log.depose();
    system.exit(first.pid(), ExitReason::Kill);
    let other = log.replica();
    other.lead(2);
    let _second = engine(&other, tasks(&endpoint), Config::default()).await;
    tiebeam_world::sleep(Duration::from_secs(100)).await;
    let (_, awaited) = log.read(|p| p.load("i").unwrap().awaited.iter().map(|(n, of)| (n, of.clone())).next()).unwrap();
    assert!(awaited.token.starts_with("i/") && awaited.is_started, "{awaited:?}");
    report(&log, &awaited.token, TaskReport::Failed { error: "No".to_owned(), cause: "sold out".to_owned() });
    log.until(|p| p.counts().running == 0).await;
    assert_eq!(log.result("i"), "Failed No: sold out");
    assert_eq!(endpoint.0.lock().unwrap().clone().into_iter().collect::<Vec<_>>(), [("Ask i/Ask.1".to_owned(), 1)]);
}

const RETRIED_CALL: &str = r#"{"StartAt":"Ask","States":{"Ask":{"Type":"Task","TimeoutSeconds":10,"End":true,
    "Retry":[{"ErrorEquals":["States.Timeout"],"IntervalSeconds":100,"MaxAttempts":1}],
    "Resource":"arn:aws:states:::http:invoke.waitForTaskToken","Parameters":{"token.$":"$$.Task.Token"}}}}"#;

fn valid_tokens(log: &MemoryLog) -> Vec<String> {
    log.read(|p| p.load("i").unwrap().awaited.iter().map(|(_, task)| task.token.clone()).collect())
}

fn count_events(partition: &Partition, is_counted: fn(&Event) -> bool) -> usize {
    partition.load("i").map_or(0, |load| load.journal.events().iter().filter(|event| is_counted(event)).count())
}

/// At version 4, the second attempt has another token. In the pause, the report must not lead to a second request.
#[tokio::test(start_paused = true)]
async fn report_with_the_first_token_ends_a_callback_in_its_pause_and_in_its_next_attempt() {
    for version in [ClusterVersion::V4, ClusterVersion::V5] {
        for requests in [1, 2] {
            let mut log = MemoryLog::new();
            let endpoint = Endpoint::default();
            log.version = version;
            log.start_definition("i", RETRIED_CALL, "");
            log.lead(1);
            let _engine = engine(&log, tasks(&endpoint), Config::default()).await;
            log.until(|p| p.next_wake_ms().is_some()).await;
            let token = valid_tokens(&log).pop().unwrap();

            log.until(|p| count_events(p, |event| matches!(event, Event::TimerFired { .. })) > 0).await;
            log.until(|p| count_events(p, |event| matches!(event, Event::TaskSubmitted { .. })) == requests).await;
            assert_eq!(valid_tokens(&log).len(), if version == ClusterVersion::V4 { requests } else { 1 });
            assert_eq!(report(&log, &token, done("7")), Reply::Sent);

            log.until(|p| p.counts().running == 0).await;
            assert_eq!(log.result("i"), "Completed 7");
            let key = if version == ClusterVersion::V4 { "Ask i/1" } else { "Ask i/Ask.1" };
            assert_eq!(endpoint.0.lock().unwrap()[key] as usize, requests);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn first_token_ends_a_callback_whose_workflow_was_retried() {
    let log = MemoryLog::new();
    log.start_definition("i", RETRIED_CALL, "");
    log.lead(1);
    let _engine = engine(&log, tasks(&Endpoint::default()), Config::default()).await;
    log.until(|p| p.next_wake_ms().is_some()).await;
    let token = valid_tokens(&log).pop().unwrap();
    let began_ms = began_ms(&log);
    log.until(|p| p.counts().failed == 1).await;

    log.apply(&Command::Retry { id: "i".to_owned(), at_ms: began_ms + 5_000_000 }.encode());
    log.until(|p| p.next_wake_ms().is_some()).await;
    assert_eq!(report(&log, &token, done("7")), Reply::Sent);

    log.until(|p| p.counts().running == 0).await;
    assert_eq!(log.result("i"), "Completed 7");
}

/// A branch fails while a task of another branch waits for a worker. No worker may take that task afterwards.
#[tokio::test(start_paused = true)]
async fn abandoned_task_is_no_longer_offered_to_workers() {
    let source = format!(
        r#"{{"StartAt":"P","States":{{"P":{{"Type":"Parallel","Next":"W","Catch":[{{"ErrorEquals":["States.ALL"],"Next":"W"}}],
        "Branches":[{PACK},{{"StartAt":"S","States":{{"S":{{"Type":"Wait","Seconds":9,"Next":"F"}},"F":{{"Type":"Fail"}}}}}}]}},
        "W":{{"Type":"Wait","Seconds":60,"End":true}}}}}}"#
    );
    let log = MemoryLog::new();
    let endpoint = Endpoint::default();
    log.start_definition("i", &source, "");
    log.lead(1);
    let _engine = engine(&log, tasks(&endpoint), Config::default()).await;
    log.until(|p| !open_tasks(p).is_empty()).await;
    log.until(|p| open_tasks(p).is_empty()).await;
    assert!(recorded(&log).ends_with("TimerFired TaskDropped"), "{}", recorded(&log));
    log.until(|p| p.counts().completed == 1).await;
}

/// The report arrives while the other branch works through a list. Fails if the instance falls asleep with the report
/// in its inbox.
#[tokio::test(start_paused = true)]
async fn report_that_arrives_while_the_execution_works_is_handled() {
    let source = r#"{"StartAt":"P","States":{"P":{"Type":"Parallel","End":true,"OutputPath":"$[1]","Branches":[
        {"StartAt":"L","States":{"L":{"Type":"Task","Resource":"signal:list","Next":"M"},"M":{"Type":"Map","End":true,
            "ItemProcessor":{"StartAt":"K","States":{"K":{"Type":"Pass","End":true}}}}}},
        {"StartAt":"A","States":{"A":{"Type":"Task","Resource":"arn:aws:states:local:0:activity:pack",
            "End":true}}}]}}}"#;
    // With this, the test runs between the slices of the execution's work.
    tiebeam_world::run_blocking_inline();
    for turns in 0..12 {
        let log = MemoryLog::new();
        log.start_definition("i", source, "");
        log.lead(1);
        let _engine = engine(&log, Registry::new(), Config::default()).await;
        let token = take_task(&log).await;
        tiebeam_world::sleep(Duration::from_secs(1)).await;
        log.signal("i", "list", &format!("{:?}", vec![0; 5_000]));
        for _ in 0..turns {
            tokio::task::yield_now().await;
        }
        assert_eq!(report(&log, &token, done("7")), Reply::Sent);
        log.until(|p| p.counts().running == 0).await;
        assert_eq!(log.result("i"), "Completed 7");
    }
}

/// No node leads from before the signal until after the timeout.
#[tokio::test(start_paused = true)]
async fn signal_counts_although_its_instance_gets_its_turn_after_the_timeout() {
    let source =
        r#"{"StartAt":"A","States":{"A":{"Type":"Task","Resource":"signal:go","TimeoutSeconds":9,"End":true}}}"#;
    let log = MemoryLog::new();
    log.start_definition("i", source, "");
    log.lead(1);
    let (system, first) = engine(&log, Registry::new(), Config::default()).await;
    log.until(|p| p.next_wake_ms().is_some()).await;
    log.depose();
    system.exit(first.pid(), ExitReason::Kill);
    log.apply(&Command::Wake { until_ms: began_ms(&log) + 60_000 }.encode());
    log.signal("i", "go", "7");
    let other = log.replica();
    other.lead(2);
    let _second = engine(&other, Registry::new(), Config::default()).await;
    log.until(|p| p.counts().running == 0).await;
    assert_eq!(log.result("i"), "Completed 7");
}
