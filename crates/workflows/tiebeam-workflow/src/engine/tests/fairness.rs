//! Backlogs, limits, and instances without code.

use super::executions::Endpoint;
use super::*;
use crate::dispatcher::{Dispatcher, WaitReason};
use crate::permits::{Limit, Limits};

const MINUTE: Duration = Duration::from_secs(60);

fn limited(endpoint: &Endpoint) -> (Registry, Dispatcher) {
    let mut registry = Registry::new();
    let dispatcher = Dispatcher::default();
    registry.set_task_runner(dispatcher.limit_endpoints(Arc::new(endpoint.clone())));
    registry.set_dispatcher(dispatcher.clone());
    (registry, dispatcher)
}

fn pause_endpoints(dispatcher: &Dispatcher) {
    let mut limits = Limits::default();
    limits.endpoints.others = Limit::new(Some(0), None);
    dispatcher.set_limits(limits);
}

fn backlogs(dispatcher: &Dispatcher) -> Vec<(String, WaitReason, usize)> {
    dispatcher.backlogs().into_iter().map(|((definition, reason), count)| (definition, reason, count)).collect()
}

/// Returns what an instance says that it waits for.
fn waits_for(log: &MemoryLog, id: &str) -> String {
    log.read(|p| p.waiting(id)).cause.map(|cause| cause.to_string()).unwrap_or_default()
}

#[tokio::test(start_paused = true)]
async fn instance_tells_which_limit_it_waits_for_until_that_is_lifted() {
    let source = r#"{"StartAt":"A","States":{"A":{"Type":"Task","Resource":"http://h:81/a","End":true}}}"#;
    let log = MemoryLog::new();
    let (mut registry, dispatcher) = limited(&Endpoint::default());
    registry.register("mail", |_, _| std::future::pending());
    let mut limits = Limits::default();
    limits.endpoints.others = Limit::new(Some(0), None);
    limits.definitions.named.insert("mail".to_owned(), Limit::new(Some(0), None));
    dispatcher.set_limits(limits);
    log.start("queued", "mail", b"");
    log.start_definition("sending", source, r#""hang""#);
    log.lead(1);
    let _engine = engine(&log, registry, Config::default()).await;
    let causes = || ["queued", "sending", "unknown"].map(|id| waits_for(&log, id));
    tiebeam_world::sleep(Duration::from_secs(1)).await;
    assert_eq!(causes(), ["limit", "endpoint:h/81", ""]);
    dispatcher.set_limits(Limits::default());
    tiebeam_world::sleep(Duration::from_secs(1)).await;
    assert_eq!((causes(), log.read(Partition::counts).running), (Default::default(), 2));
}

#[tokio::test(start_paused = true)]
async fn backlog_of_one_definition_delays_no_other() {
    let log = MemoryLog::new();
    let (mut registry, dispatcher) = limited(&Endpoint::default());
    registry.register("mail", |_, _| std::future::pending());
    registry.register("login", |_, input| async { Ok(input) });
    // More than the supervisor reads at once.
    (0..300).for_each(|n| log.start(&format!("m{n}"), "mail", b""));
    log.start("l", "login", b"");
    log.lead(1);
    let _engine = engine(&log, registry, Config { running_max: 4, ..Config::default() }).await;
    log.until(|p| p.status("l") == Some(Status::Completed)).await;
    tiebeam_world::sleep(MINUTE).await;
    assert_eq!(backlogs(&dispatcher), [("mail".to_owned(), WaitReason::Capacity, 296)]);
    assert_eq!(["m3", "m4", "l"].map(|id| waits_for(&log, id)), ["", "capacity", ""]);
    log.cancel("m299");
    log.until(|p| p.status("m299") == Some(Status::Cancelled)).await;
}

#[tokio::test(start_paused = true)]
async fn instance_without_code_waits_and_is_cancelled_only_if_it_has_nothing_to_undo() {
    let code = || {
        registry(|wf| async move {
            wf.step("hold").compensate(|_| ok(())).run(|_| ok(())).await?;
            Ok(wf.receive_bytes("go").await)
        })
    };
    let log = MemoryLog::new();
    log.start("held", "w", b"");
    log.lead(1);
    let first = engine(&log, code(), Config::default()).await;
    log.until(|p| p.view("held").is_some_and(|view| view.position == 3)).await;
    first.1.stop(ExitReason::Shutdown).await.unwrap();

    let (without_code, dispatcher) = limited(&Endpoint::default());
    let second = engine(&log, without_code, Config::default()).await;
    ["new", "mistyped"].iter().for_each(|id| log.start(id, "w", b""));
    log.signal("new", "go", "done");
    ["held", "mistyped"].iter().for_each(|id| log.cancel(id));
    tiebeam_world::sleep(MINUTE).await;
    let statuses = || ["held", "new", "mistyped"].map(|id| log.read(|p| p.status(id)).unwrap());
    assert_eq!(statuses(), [Status::Running, Status::Running, Status::Cancelled]);
    assert_eq!(backlogs(&dispatcher), [("w".to_owned(), WaitReason::Code, 2)]);
    let waiting = |id| (waits_for(&log, id), log.read(|p| p.waiting(id)).is_cancel_pending);
    assert_eq!(["held", "new"].map(waiting), [("code".to_owned(), true), ("code".to_owned(), false)]);
    second.1.stop(ExitReason::Shutdown).await.unwrap();
    assert_eq!(backlogs(&dispatcher), []);

    let _third = engine(&log, code(), Config::default()).await;
    log.until(|p| p.counts().running == 0).await;
    assert_eq!(statuses(), [Status::Compensated, Status::Completed, Status::Cancelled]);
}

#[tokio::test(start_paused = true)]
async fn timeout_of_a_request_begins_when_it_is_sent_also_after_a_takeover() {
    let source =
        r#"{"StartAt":"A","States":{"A":{"Type":"Task","Resource":"http://h/a","TimeoutSeconds":6,"End":true}}}"#;
    let log = MemoryLog::new();
    let endpoint = Endpoint::default();
    let (registry, dispatcher) = limited(&endpoint);
    pause_endpoints(&dispatcher);
    log.start_definition("slow", source, r#""slow""#);
    log.start_definition("hangs", source, r#""hang""#);
    log.lead(1);
    let _engine = engine(&log, registry, Config::default()).await;
    tiebeam_world::sleep(MINUTE).await;
    log.lead(2);
    tiebeam_world::sleep(MINUTE).await;
    assert_eq!((dispatcher.endpoints()["h"].waiting, endpoint.0.lock().unwrap().len()), (2, 0));

    dispatcher.set_limits(Limits::default());
    tiebeam_world::sleep(Duration::from_secs(7)).await;
    assert_eq!(log.result("slow"), r#"Completed {"did":"A"}"#);
    assert_eq!(log.result("hangs"), "Failed States.Timeout");
}

#[tokio::test(start_paused = true)]
async fn request_that_times_out_with_its_workflow_before_it_is_sent_is_counted() {
    let source =
        r#"{"StartAt":"A","TimeoutSeconds":9,"States":{"A":{"Type":"Task","Resource":"http://h/a","End":true}}}"#;
    let log = MemoryLog::new();
    let (registry, dispatcher) = limited(&Endpoint::default());
    pause_endpoints(&dispatcher);
    log.start_definition("i", source, "1");
    log.lead(1);
    let _engine = engine(&log, registry, Config::default()).await;
    tiebeam_world::sleep(MINUTE).await;
    assert_eq!((log.read(|p| p.status("i")), dispatcher.unsent_requests()), (Some(Status::Failed), 1));
}

#[tokio::test(start_paused = true)]
async fn hanging_requests_are_bounded_and_leave_room_for_other_definitions_at_their_endpoint() {
    let map = r#"{"StartAt":"M","States":{"M":{"Type":"Map","End":true,"ItemProcessor":
        {"StartAt":"A","States":{"A":{"Type":"Task","Resource":"http://h/a","End":true}}}}}}"#;
    let other = r#"{"StartAt":"B","States":{"B":{"Type":"Task","Resource":"http://h/b","End":true}}}"#;
    let log = MemoryLog::new();
    let (registry, dispatcher) = limited(&Endpoint::default());
    (0..30).for_each(|n| log.start_definition(&format!("m{n}"), map, &format!("{:?}", ["hang"; 40])));
    log.lead(1);
    let _engine = engine(&log, registry, Config::default()).await;
    while dispatcher.endpoints().get("h").is_none_or(|load| load.running + load.waiting < 1_200) {
        tiebeam_world::sleep(Duration::from_secs(1)).await;
    }
    assert_eq!(dispatcher.endpoints()["h"].running, crate::limits::ENDPOINT_REQUESTS_MAX);
    log.start_definition("other", other, "1");
    log.until(|p| p.status("other") == Some(Status::Completed)).await;
}

#[tokio::test(start_paused = true)]
async fn cancelled_instances_do_not_wait_for_a_limit_and_compensate_a_few_at_a_time() {
    let log = MemoryLog::new();
    let (mut registry, dispatcher) = limited(&Endpoint::default());
    registry.register("hold", |wf: Wf, _| async move {
        let undo = |_| async {
            tiebeam_world::sleep(Duration::from_secs(10)).await;
            Ok(())
        };
        wf.step("hold").compensate(undo).run(|_| ok(())).await?;
        Ok(wf.receive_bytes("go").await)
    });
    (0..20).for_each(|n| log.start(&format!("h{n}"), "hold", b""));
    log.start_definition(
        "d",
        r#"{"StartAt":"A","States":{"A":{"Type":"Task","Resource":"signal:go","End":true}}}"#,
        "",
    );
    log.lead(1);
    let _engine = engine(&log, registry, Config::default()).await;
    tiebeam_world::sleep(MINUTE).await;
    let mut limits = Limits::default();
    limits.definitions.others = Limit::new(Some(0), None);
    dispatcher.set_limits(limits);
    (0..20).for_each(|n| log.cancel(&format!("h{n}")));
    log.cancel("d");
    tiebeam_world::sleep(Duration::from_secs(5)).await;
    assert_eq!(log.read(|p| p.status("d")), Some(Status::Cancelled));
    assert_eq!(backlogs(&dispatcher), [("hold".to_owned(), WaitReason::Limit, 4)]);
    tiebeam_world::sleep(MINUTE).await;
    assert_eq!(log.read(Partition::counts).compensated, 20);
}
