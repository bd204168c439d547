//! Tests typed workflows as programs write them.
#![expect(deprecated, reason = "the former ways to run steps and children must keep working")]

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::error::Error;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tiebeam::node::Identity;
use tiebeam::node::ca::Authority;
use tiebeam::node::wire::Role;
use tiebeam::workflow::{
    Permanent, Query, Refusal, Registry, ResultError, Search, Signal, StartError, Started, Status, StepError, TestKit,
    Wf, Workflow, WorkflowError,
};
use tiebeam::{Handle, Node, NodeId, ProgramError, workflow};
use tiebeam_testkit::lay_out;

const DAY: Duration = Duration::from_secs(24 * 60 * 60);
const APPROVE: Signal<Approval> = Signal::new("approve");
const SEAT: Query<u32> = Query::new("seat");

#[derive(Serialize, Deserialize)]
struct Order {
    wish: String,
    cents: u64,
}

#[derive(Serialize, Deserialize)]
struct Approval {
    by: String,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Receipt {
    seat: u32,
    paid: u64,
    by: String,
}

/// A service that records its calls, and fails the first one.
#[derive(Clone, Default)]
struct Inventory(Arc<Mutex<Vec<String>>>);

impl Inventory {
    fn request(&self, call: String) -> std::io::Result<()> {
        let mut calls = self.0.lock().unwrap();
        calls.push(call);
        if calls.len() == 1 { Err(std::io::Error::other("connection reset")) } else { Ok(()) }
    }

    fn calls(&self) -> Vec<String> {
        self.0.lock().unwrap().clone()
    }
}

#[workflow]
async fn order(wf: Wf, order: Order, inventory: Inventory) -> Result<Receipt, WorkflowError> {
    let undo_with = inventory.clone();
    let seat = wf
        .call("hold", async |call| {
            let seat: u32 = order.wish.parse().permanent()?;
            inventory.request(format!("hold {}", call.key))?;
            Ok(seat)
        })
        .compensate(async move |undo| Ok(undo_with.request(format!("release {:?}", undo.result))?))
        .await?;
    wf.answer(&SEAT, &seat).await;
    let Approval { by } = wf.receive_within(&APPROVE, 7 * DAY).await.ok_or_else(|| WorkflowError::abort("too late"))?;
    Ok(Receipt { seat, paid: wf.run_child(&PAYMENT, &order.cents).await?, by })
}

#[workflow(name = "pay-later")]
async fn payment(wf: Wf, cents: u64) -> Result<u64, WorkflowError> {
    wf.sleep(30 * DAY).await;
    Ok(cents + 5)
}

async fn kit(inventory: &Inventory) -> TestKit {
    TestKit::start(Registry::new().with(ORDER.with_context(inventory.clone())).with(PAYMENT)).await
}

fn wish(wish: &str) -> Order {
    Order { wish: wish.to_owned(), cents: 100 }
}

#[tokio::test(start_paused = true)]
async fn order_waits_a_month_for_its_child_through_a_restart() {
    let inventory = Inventory::default();
    let mut kit = kit(&inventory).await;
    let order = kit.workflows().start(&ORDER, "o", &wish("12")).await.unwrap();
    kit.skip(DAY).await;
    assert_eq!(order.query(&SEAT).await.unwrap(), Some(12));
    // As the command line sends them.
    kit.workflows().signal("o", "approve", r#"{"name": "Grace"}"#).await.unwrap();
    kit.workflows().signal("o", "approve", r#"{"by": "Grace"}"#).await.unwrap();
    kit.skip(15 * DAY).await;
    kit.restart().await;

    assert_eq!(order.result().await.unwrap(), Receipt { seat: 12, paid: 105, by: "Grace".to_owned() });
    assert_eq!(kit.elapsed().as_secs(), 31 * DAY.as_secs());
    assert_eq!(inventory.calls(), ["hold o/hold/1", "hold o/hold/1"]);
    let history = kit.workflows().history("o").await.unwrap();
    let outcomes = history.iter().filter(|entry| entry.event != "StepStarted");
    assert_eq!(
        outcomes.map(|entry| format!("{} {}", entry.name, entry.details)).collect::<Vec<_>>(),
        [
            r#"hold#1 {"attempt":1,"error":"connection reset","last":false}"#,
            r#"hold#1 {"attempt":2,"result":12}"#,
            r#"answer seat#1 {"attempt":1,"result":12}"#,
            r#"signal approve#1 {"attempt":1,"error":"signal is dropped, its payload doesn't fit: missing field `by` at line 1 column 17","last":false}"#,
            r#"signal approve#1 {"attempt":2,"result":{"by":"Grace"}}"#,
            r#"pay-later#1 {"attempt":1,"result":105}"#,
            r#" {"result":"{\"seat\":12,\"paid\":105,\"by\":\"Grace\"}"}"#,
        ]
    );
}

#[tokio::test(start_paused = true)]
async fn compensation_gets_the_result_and_a_permanent_error_needs_none() {
    let inventory = Inventory::default();
    let kit = kit(&inventory).await;
    let error = async |id, order| {
        kit.workflows().start(&ORDER, id, &wish(order)).await.unwrap().result().await.unwrap_err().to_string()
    };
    assert_eq!(error("a", "12").await, r#"workflow "a" is compensated: too late"#);
    let expected = r#"workflow "b" is failed: step hold#1 failed at attempt 1: invalid digit found in string"#;
    assert_eq!(error("b", "aisle").await, expected);
    assert_eq!(inventory.calls(), ["hold a/hold/1", "hold a/hold/1", "release Some(12)"]);
}

#[tokio::test(start_paused = true)]
async fn input_that_does_not_fit_fails_a_new_instance_and_holds_an_old_one() {
    #[workflow(name = "order")]
    async fn changed(_: Wf, _: Vec<u8>) -> Result<(), WorkflowError> {
        Ok(())
    }
    let mut kit = kit(&Inventory::default()).await;
    let workflows = kit.workflows().clone();
    workflows.start("new", "order", r#"{"wish": "1", "cents": -1}"#).await.unwrap();
    let error = workflows.handle(&ORDER, "new").result().await.unwrap_err().to_string();
    let expected = "is failed: input doesn't fit workflow order: cents: invalid value: integer `-1`, expected u64";
    assert!(error.contains(expected), "{error}");

    let old = workflows.start(&ORDER, "old", &wish("1")).await.unwrap();
    kit.restart_with(Registry::new().with(CHANGED)).await;
    assert!(matches!(old.result().await, Err(ResultError::NotCompleted { status: Status::Stuck, .. })));
}

#[tokio::test(start_paused = true)]
async fn answer_with_nan_holds_an_instance_unless_it_is_recorded() {
    const MEAN: Query<f64> = Query::new("mean");
    #[workflow(name = "average")]
    async fn lossy(wf: Wf) -> Result<(), WorkflowError> {
        wf.set_query_result("mean", "null").await;
        wf.sleep(2 * DAY).await;
        Ok(())
    }
    #[workflow]
    async fn average(wf: Wf) -> Result<(), WorkflowError> {
        wf.answer(&MEAN, &f64::NAN).await;
        wf.sleep(2 * DAY).await;
        Ok(())
    }
    let mut kit = TestKit::start(Registry::new().with(LOSSY)).await;
    let old = kit.workflows().start(&LOSSY, "old", &()).await.unwrap();
    kit.skip(DAY).await;
    kit.restart_with(Registry::new().with(AVERAGE)).await;
    kit.skip(DAY).await;
    old.result().await.unwrap();

    let new = kit.workflows().start(&AVERAGE, "new", &()).await.unwrap();
    let error = new.result().await.unwrap_err().to_string();
    assert!(error.contains("is stuck") && error.contains("NaN is not a finite number"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn function_may_lack_an_input_and_return_any_error() {
    #[workflow]
    async fn input(wf: Wf) -> Result<u8, Box<dyn Error + Send + Sync>> {
        let kept = wf.call("a", async |_| Err::<(), _>(StepError::Permanent("no".to_owned()).into())).await;
        assert!(matches!(kept, Err(WorkflowError::Step { attempts: 1, .. })));
        Ok("300".parse()?)
    }
    let kit = TestKit::start(Registry::new().with(INPUT)).await;
    let error = kit.workflows().start(&INPUT, "i", &()).await.unwrap().result().await.unwrap_err();
    assert_eq!(error.to_string(), r#"workflow "i" is failed: number too large to fit in target type"#);
}

#[tokio::test(start_paused = true)]
async fn code_sets_attributes_by_which_it_is_found() {
    #[workflow]
    async fn tag(wf: Wf, attributes: Vec<(String, String)>) -> Result<(), WorkflowError> {
        for (name, value) in attributes {
            wf.set_attribute(&name, value).await?;
            wf.sleep(DAY).await;
        }
        Ok(())
    }
    let kit = TestKit::start(Registry::new().with(TAG)).await;
    let run = async |id, attributes: &[(&str, &str)]| {
        let input = attributes.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())).collect::<Vec<_>>();
        kit.workflows().start(&TAG, id, &input).await.unwrap().result().await.map_err(|error| error.to_string())
    };
    run("a", &[("stage", "new"), ("customer", "ada"), ("stage", "paid"), ("customer", "")]).await.unwrap();
    run("b", &[("stage", "new")]).await.unwrap();
    let found = kit.workflows().search(&Search::default().attribute("stage", "paid")).await.unwrap();
    let found: Vec<_> = found.into_iter().map(|of| (of.details.view.id, of.attributes)).collect();
    assert_eq!(found, [("a".to_owned(), [("stage".to_owned(), "paid".to_owned())].into())]);

    assert!(run("c", &[("aws.tag", "x")]).await.unwrap_err().ends_with("aws.* is reserved"));
    assert!(run("d", &[("note", &"x".repeat(2_000))]).await.unwrap_err().contains("attribute note"));
}

#[tokio::test(start_paused = true)]
async fn mistakes_of_callers_are_errors() {
    let kit = kit(&Inventory::default()).await;
    let workflows = kit.workflows();
    assert_eq!(workflows.start(&PAYMENT, "p", &1).await.unwrap().started(), Some(Started::Now));
    let other = workflows.start(&ORDER, "p", &wish("1")).await;
    assert!(matches!(other, Err(StartError::Refused { refusal: Refusal::IdTaken { .. }, .. })), "{other:?}");
    assert_eq!(workflows.start(&PAYMENT, "p", &1).await.unwrap().started(), Some(Started::Before(Status::Running)));
    let error = workflows.handle(&ORDER, "p").result().await.unwrap_err().to_string();
    assert_eq!(error, r#"result of workflow "p" can't be read: it is an instance of pay-later, not of order"#);
    assert!(matches!(workflows.handle(&ORDER, "none").result().await, Err(ResultError::Unknown(_))));

    let missing = workflows.start(&Workflow::<(), ()>::deployed("missing"), "m", &()).await.unwrap_err();
    assert_eq!(missing.to_string(), r#"instance m can't be started: no definition "missing" is deployed"#);
    let no_json = workflows.start(&Workflow::<_, ()>::registered("w"), "w", &BTreeMap::from([((1, 2), 3)])).await;
    assert!(matches!(no_json, Err(StartError::Invalid { .. })));
}

#[tokio::test(start_paused = true)]
async fn untyped_start_takes_each_id_that_coerces_to_text() {
    let kit = kit(&Inventory::default()).await;
    let workflows = kit.workflows().clone();
    // A spawned task must be `Send` for all lifetimes.
    let starts = tiebeam_world::spawn("test.start", async move {
        let name = "pay-later".to_owned();
        let owned = "a".to_owned();
        let shared = Arc::<str>::from("b");
        let cow = Cow::from("c");
        let mut started = vec![workflows.start(&owned, &name, "1").await.unwrap()];
        started.push(workflows.start(&shared, &name, vec![b'1']).await.unwrap());
        started.push(workflows.start(&cow, &name, 1.to_string()).await.unwrap());
        for id in &["d"] {
            started.push(workflows.start(id, &name, "1").await.unwrap());
        }
        (started, workflows.start(&PAYMENT, &owned, &1).await.unwrap().result().await.unwrap())
    });
    assert_eq!(starts.await.unwrap(), (vec![Started::Now; 4], 6));
}

#[workflow]
async fn note(wf: Wf, text: String, node: Handle) -> Result<String, WorkflowError> {
    wf.call("store", async |_| Ok(node.kv().put("note", text.clone()).await.map(drop)?)).await?;
    wf.answer(&SEAT, &1).await;
    Ok(wf.receive(&APPROVE).await.by)
}

#[workflow(name = "note")]
async fn changed_note(wf: Wf, _: String, node: Handle) -> Result<(), WorkflowError> {
    // This belongs in a step. A replay must keep it from the cluster.
    drop(node.kv().put("note", "replayed").await);
    wf.call("check", async |_| Ok(())).await
}

#[tokio::test(flavor = "multi_thread")]
#[expect(deprecated, reason = "only the former `Program` returns the error of a run")]
async fn program_replays_the_instances_of_a_cluster_without_changing_it() {
    let dir = std::env::temp_dir().join(format!("tiebeam-replay-{}", std::process::id()));
    let core = lay_out(&dir, 1, 0, "[apps.note]\n").remove(0);
    let node = Node::builder().app(NOTE).config_file(&core.config).start().await.unwrap();
    let note = node.handle().workflows().start(&NOTE, "n", &"hello".to_owned()).await.unwrap();
    while note.query(&SEAT).await.unwrap().is_none() {
        tiebeam_world::sleep(Duration::from_millis(10)).await;
    }

    let ca = dir.join("ca");
    let admin = Identity { node: NodeId(0), name: "admin".to_owned(), role: Role::Admin, cluster: "local".to_owned() };
    Authority::load(&ca).unwrap().issue(admin).unwrap().write(&ca).unwrap();
    let program =
        || tiebeam::Program::with_args(["replay", "--to", &core.quic.to_string(), "--dir", ca.to_str().unwrap()]);
    let run = async |program: tiebeam::Program| tiebeam_world::blocking(|| program.try_run()).await.unwrap();
    std::fs::write(ca.join("cookie"), "the cookie of another cluster").unwrap();
    assert!(matches!(run(program().app(NOTE)).await, Err(ProgramError::Replay(_))));
    std::fs::copy(dir.join("cookie"), ca.join("cookie")).unwrap();
    run(program().app(NOTE)).await.unwrap();
    let stuck = run(program().optional_app(CHANGED_NOTE)).await;
    assert!(matches!(&stuck, Err(ProgramError::WouldGetStuck(ids)) if *ids == ["n"]), "{stuck:?}");

    assert_eq!(node.handle().kv().get("note").await.unwrap().unwrap().value, "hello");
    note.signal(&APPROVE, &Approval { by: "Grace".to_owned() }).await.unwrap();
    assert_eq!(note.result().await.unwrap(), "Grace");
    node.stop().await;
    std::fs::remove_dir_all(dir).unwrap();
}
