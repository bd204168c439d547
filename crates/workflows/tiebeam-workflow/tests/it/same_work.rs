//! Tests which work of a replacement counts as the work of the old instance, and which doesn't.

use std::collections::BTreeMap;
use std::future::ready;
use std::sync::{Arc, Mutex};
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use futures::future::BoxFuture;
use serde_json::{Value, json};
use tiebeam_workflow::{
    AttemptError, ChildWorkflow, InstanceFilter, OperateError, Replacement, ReplacementKeys, Retention, RetentionRules,
    RetentionSource, Status, StepCall, TaskError, WorkflowError,
};

use crate::shop::{Shop, call, child, each, named_child, pack, pause};

const HOUR: Duration = Duration::from_secs(3_600);

fn fail() -> Value {
    json!({ "Type": "Pass", "InputPath": "$.missing" })
}

fn signal(name: &str) -> Value {
    json!({ "Type": "Task", "Resource": format!("signal:{name}") })
}

fn call_with(action: &str, parameters: Value) -> Value {
    let mut task = call(action);
    task["Parameters"] = parameters;
    task["ResultPath"] = Value::Null;
    task
}

async fn replace(shop: &Shop, id: &str, input: Option<Value>) -> Result<String, OperateError> {
    let mut replacement = Replacement::default();
    replacement.input = input.map(|input| input.to_string().into());
    Ok(shop.workflows().replace(id, &replacement).await?.id)
}

/// Replaces `id`, and checks how the replacement ends.
async fn replace_to(shop: &Shop, id: &str, input: Option<Value>, status: Status) {
    let new_id = replace(shop, id, input).await.unwrap();
    shop.expect(&new_id, status).await;
}

/// Returns the states that fill a journal until it is compacted, and then pass on the number 1.
fn compacting_states(shop: &Shop) -> Vec<(&'static str, Value)> {
    shop.kit.mock_task("Item", |_: Value| Ok::<_, TaskError>("x".repeat(250_000)));
    let mut read = each(json!({ "Type": "Task", "Resource": "http://h/page", "ResultPath": null }));
    read["MaxConcurrency"] = json!(1);
    let pages = json!({ "Type": "Pass", "Result": vec![0; 20] });
    vec![("Pages", pages), ("Read", read), ("One", json!({ "Type": "Pass", "Result": 1 }))]
}

#[tokio::test(start_paused = true)]
async fn new_input_keeps_only_the_keys_of_unchanged_requests() {
    let shop = Shop::open().await;
    let states = [
        ("Charge", call_with("charge", json!({ "Input.$": "$.price" }))),
        ("Reserve", call_with("reserve", json!({ "Input.$": "$.customer" }))),
        ("Check", fail()),
    ];
    shop.deploy("order", &states).await;
    shop.run_to_failure("o", "order", json!({ "price": 30, "customer": 7 })).await;

    replace_to(&shop, "o", Some(json!({ "price": 30, "customer": 9, "missing": 0 })), Status::Completed).await;
    assert_eq!(shop.service.effects(), ["charge 30", "reserve 7", "reserve 9"]);
}

#[tokio::test(start_paused = true)]
async fn new_input_gets_no_result_of_other_work() {
    let shop = Shop::open().await;
    shop.deploy("package", &[("Ship", call("ship"))]).await;
    shop.deploy("order", &[("Pack", pack()), ("Package", child("package")), ("Check", fail())]).await;
    shop.workflows().start_deployed("o", "order", None, "7").await.unwrap();
    shop.succeed(&shop.take().await.unwrap().token, "7").await;
    shop.expect("o", Status::Failed).await;

    replace(&shop, "o", Some(json!(9))).await.unwrap();
    shop.succeed(&shop.take().await.expect("the worker gets the new input").token, "9").await;
    shop.expect("o-r2", Status::Failed).await;
    assert_eq!(shop.service.effects(), ["ship 7", "ship 9"]);
}

#[tokio::test(start_paused = true)]
async fn child_with_the_same_name_and_another_input_is_replaced() {
    let shop = Shop::open().await;
    let mut package = child("package");
    package["Parameters"]["Name"] = json!("p");
    shop.deploy("package", &[("Hold", call_with("hold", json!({ "Input": 0 }))), ("Ship", call("ship"))]).await;
    shop.deploy("order", &[("Package", package), ("Check", fail())]).await;
    shop.run_to_failure("o", "order", json!(7)).await;

    replace_to(&shop, "o", Some(json!(9)), Status::Failed).await;
    assert_eq!(shop.service.effects(), ["hold 0", "ship 7", "ship 9"]);
}

#[tokio::test(start_paused = true)]
#[expect(deprecated, reason = "only the former way to run a step names no input")]
async fn steps_of_code_keep_their_keys_only_with_the_same_input() {
    let shop = Shop::with_code(|registry, service| {
        registry.register("order", move |wf, input: Bytes| {
            let service = Arc::clone(&service);
            async move {
                let rows: Vec<u32> = serde_json::from_slice(&input).unwrap();
                let service = &service;
                for row in &rows {
                    let pay = |call: StepCall, row: u32| {
                        ready(service.call(&call.key, format!("pay {row}")).map_err(AttemptError::permanent))
                    };
                    wf.call_with("pay", *row, pay).await?;
                }

                let report = |call: StepCall| {
                    ready(service.call(&call.key, format!("report {rows:?}")).map_err(AttemptError::permanent))
                };
                wf.call("report", report).await?;
                Err(WorkflowError::abort("closed"))
            }
        });
    })
    .await;
    shop.workflows().start("o", "order", "[1,2]").await.unwrap();
    shop.expect("o", Status::Failed).await;

    replace_to(&shop, "o", Some(json!([2, 3])), Status::Failed).await;
    replace_to(&shop, "o-r2", None, Status::Failed).await;
    assert_eq!(shop.service.effects(), ["pay 1", "pay 2", "pay 3", "report [1, 2]", "report [2, 3]"]);
}

#[tokio::test(start_paused = true)]
async fn compacted_instance_is_replaced_only_with_an_input() {
    let shop = Shop::open().await;
    let mut states = compacting_states(&shop);
    states.push(("Ship", call("ship")));
    shop.deploy("order", &states).await;
    shop.service.refuse(&["ship 1"]);
    shop.run_to_failure("o", "order", json!(1)).await;
    shop.service.refuse(&[]);

    let error = replace(&shop, "o", None).await.unwrap_err();
    assert!(error.to_string().contains("its journal was compacted"), "{error}");
    replace_to(&shop, "o", Some(json!(2)), Status::Completed).await;
}

#[tokio::test(start_paused = true)]
async fn rows_keep_their_keys_when_one_before_them_is_deleted() {
    let shop = Shop::open().await;
    let mut pay = each(call("pay"));
    pay["MaxConcurrency"] = json!(1);
    pay["ItemSelector"] = json!({ "Input.$": "$$.Map.Item.Value", "id.$": "States.UUID()" });
    shop.deploy("payroll", &[("Read", json!({ "Type": "Task", "Resource": "http://h/rows" })), ("Pay", pay)]).await;
    shop.kit.mock_task("Read", |_: Value| Ok::<_, TaskError>([1, 2, 2, 3, 4]));
    shop.service.refuse(&["pay 3"]);
    shop.run_to_failure("o", "payroll", json!({})).await;

    shop.kit.mock_task("Read", |_: Value| Ok::<_, TaskError>([2, 2, 2, 4]));
    replace_to(&shop, "o", None, Status::Completed).await;
    assert_eq!(shop.service.effects(), ["pay 1", "pay 2", "pay 2", "pay 2", "pay 4"]);
}

#[tokio::test(start_paused = true)]
async fn replacement_repeats_random_values_times_and_ids() {
    let shop = Shop::open().await;
    let varying = json!(["{% $uuid() %}", "{% $millis() %}", "{% $states.context.Execution.Id %}"]);
    let stamp = json!({ "Type": "Pass", "QueryLanguage": "JSONata", "Assign": { "stamp": varying } });
    let charge = json!({ "Type": "Task", "Resource": "durable:shop/charge", "QueryLanguage": "JSONata",
        "Arguments": { "own": varying, "earlier": "{% $stamp %}" } });
    shop.deploy("order", &[("Stamp", stamp.clone()), ("Charge", charge.clone()), ("Check", fail())]).await;
    shop.run_to_failure("o", "order", json!(1)).await;
    let first = shop.service.effects();

    // The first replacement fails before it reaches the charge, and the second after it.
    shop.deploy("order", &[("Stamp", stamp.clone()), ("Check", fail())]).await;
    replace_to(&shop, "o", None, Status::Failed).await;
    let states = [("Rest", pause(60)), ("Stamp", stamp), ("Charge", charge), ("Check", fail())];
    shop.deploy("order", &states).await;
    replace_to(&shop, "o-r2", None, Status::Failed).await;
    shop.deploy("order", &states[..3]).await;
    replace_to(&shop, "o-r3", None, Status::Completed).await;

    assert_eq!(shop.service.effects(), first);
    let result = shop.workflows().status("o-r4").await.unwrap().unwrap().result;
    assert_eq!([format!("charge {}", str::from_utf8(&result).unwrap())], first[..]);
}

#[tokio::test(start_paused = true)]
async fn other_work_gets_other_random_values() {
    let shop = Shop::open().await;
    let name = json!({ "Type": "Pass", "Parameters": { "Input.$": "States.UUID()" } });
    shop.deploy("order", &[("Name", name), ("Open", call("open")), ("Check", fail())]).await;
    shop.run_to_failure("o", "order", json!(7)).await;

    replace_to(&shop, "o", Some(json!(9)), Status::Failed).await;
    let effects = shop.service.effects();
    assert_eq!(effects.len(), 2);
    assert_ne!(effects[0], effects[1]);
}

#[tokio::test(start_paused = true)]
async fn compensation_of_a_replacement_names_the_inherited_key() {
    let shop = Shop::open().await;
    shop.deploy("order", &[("Charge", call("charge")), ("Check", fail())]).await;
    shop.run_to_failure("o", "order", json!(1)).await;

    let mut charge = call("charge");
    charge["Compensate"] = json!({ "Resource": "durable:shop/refund", "Parameters": { "Input.$": "$.Key" } });
    shop.deploy("order", &[("Rest", pause(1)), ("Charge", charge), ("Check", fail())]).await;
    replace_to(&shop, "o", None, Status::Compensated).await;
    assert_eq!(shop.service.effects(), ["charge 1", r#"refund "o/Charge.1""#]);
}

#[tokio::test(start_paused = true)]
async fn replacement_gets_the_read_the_unread_and_the_later_signals() {
    let shop = Shop::open().await;
    shop.deploy("order", &[("First", signal("go")), ("Rest", pause(60)), ("Check", fail())]).await;
    shop.workflows().start_deployed("o", "order", None, "0").await.unwrap();
    shop.workflows().signal_once("o", "go", "1", "first").await.unwrap();
    shop.workflows().signal("o", "go", "2").await.unwrap();
    shop.expect("o", Status::Failed).await;
    replace_to(&shop, "o", None, Status::Failed).await;

    let states = [
        ("First", signal("go")),
        ("Ship1", call("ship")),
        ("Second", signal("go")),
        ("Ship2", call("ship")),
        ("Third", signal("go")),
        ("Ship3", call("ship")),
    ];
    shop.deploy("order", &states).await;
    replace(&shop, "o-r2", None).await.unwrap();
    shop.workflows().signal_once("o", "go", "1", "first").await.unwrap();
    shop.workflows().signal("o", "go", "3").await.unwrap();
    shop.expect("o-r3", Status::Completed).await;
    assert_eq!(shop.service.effects(), ["ship 1", "ship 2", "ship 3"]);
}

#[tokio::test(start_paused = true)]
async fn replacement_gets_a_read_signal_also_with_another_input_and_in_another_state() {
    let shop = Shop::open().await;
    shop.deploy("order", &[("Paid", signal("pay")), ("Check", fail())]).await;
    shop.workflows().start_deployed("o", "order", None, "0").await.unwrap();
    shop.workflows().signal_once("o", "pay", "7", "first").await.unwrap();
    shop.expect("o", Status::Failed).await;

    shop.deploy("order", &[("Payment", signal("pay")), ("Ship", call("ship"))]).await;
    replace_to(&shop, "o", Some(json!(1)), Status::Completed).await;
    assert_eq!(shop.service.effects(), ["ship 7"]);
}

#[tokio::test(start_paused = true)]
async fn replaced_code_gets_its_signals_and_times_again() {
    let seen = Arc::new(Mutex::new(BTreeMap::new()));
    let recorded = Arc::clone(&seen);
    let shop = Shop::with_code(|registry, _| {
        registry.register("order", move |wf, _: Bytes| {
            let seen = Arc::clone(&recorded);
            async move {
                let time = wf.now().await.duration_since(UNIX_EPOCH).unwrap();
                let payload = wf.receive_bytes("go").await;
                seen.lock().unwrap().insert(wf.id().to_owned(), (time, payload));
                Err(WorkflowError::abort("closed"))
            }
        });
    })
    .await;
    shop.workflows().start("o", "order", "").await.unwrap();
    shop.workflows().signal("o", "go", "1").await.unwrap();
    shop.expect("o", Status::Failed).await;

    shop.kit.skip(HOUR).await;
    replace_to(&shop, "o", None, Status::Failed).await;
    replace_to(&shop, "o-r2", Some(json!("corrected")), Status::Failed).await;
    let seen = seen.lock().unwrap();
    assert_eq!(seen["o-r2"], seen["o"]);
    assert_eq!(seen["o-r3"].1, "1");
}

#[tokio::test(start_paused = true)]
async fn replaced_instance_is_not_retried_redriven_or_cancelled() {
    let shop = Shop::open().await;
    shop.deploy("order", &[("Check", fail())]).await;
    shop.run_to_failure("o", "order", json!(1)).await;
    replace_to(&shop, "o", None, Status::Failed).await;

    let refusal =
        r#"workflow "o" was replaced by "o-r2", so it can't run again; hint: retry, replace or cancel that one"#;
    assert_eq!(shop.workflows().retry("o").await.unwrap_err().to_string(), refusal);
    assert_eq!(shop.workflows().redrive("o", "again").await.unwrap_err().to_string(), refusal);
    assert_eq!(shop.workflows().cancel("o", "").await.unwrap_err().to_string(), refusal);
}

#[tokio::test(start_paused = true)]
async fn order_of_fields_is_not_part_of_a_request_but_the_resource_is() {
    let shop = Shop::open().await;
    let deploy = async |fields: &str, action: &str| {
        let source = format!(
            r#"{{"StartAt":"Charge","States":{{
            "Charge":{{"Type":"Task","Resource":"durable:shop/charge","ResultPath":null,"Next":"Pay",
                "Parameters":{{"Input":1,"id.$":"States.UUID()","rows":[{{{fields}}}]}}}},
            "Pay":{{"Type":"Task","Resource":"durable:shop/{action}","Next":"Stop"}},
            "Stop":{{"Type":"Fail"}}}}}}"#
        );
        shop.workflows().deploy("order", &source).await.unwrap();
    };
    deploy(r#""a":1,"b":2"#, "quote").await;
    shop.run_to_failure("o", "order", json!(2)).await;

    deploy(r#""b":2,"a":1"#, "pay").await;
    replace_to(&shop, "o", None, Status::Failed).await;
    assert_eq!(shop.service.effects(), ["charge 1", "pay 2", "quote 2"]);
}

#[tokio::test(start_paused = true)]
async fn bulk_replacement_leaves_out_a_forked_instance() {
    let shop = Shop::open().await;
    shop.deploy("order", &[("Ship", call("ship"))]).await;
    shop.service.refuse(&["ship 1", "ship 2"]);
    shop.run_to_failure("a", "order", json!(1)).await;
    shop.run_to_failure("b", "order", json!(2)).await;
    shop.service.refuse(&[]);
    shop.workflows().fork("a", 1, "copy", None).await.unwrap();
    shop.expect("copy", Status::Completed).await;

    let filter = InstanceFilter { dead_letters: true, ..InstanceFilter::default() };
    let outcome = shop.workflows().bulk_replace(&filter, ReplacementKeys::Inherited, 10).await.unwrap();
    let refusal = outcome.refused[0].1.to_string();
    assert!(refusal.starts_with(r#"workflow "a" can't be replaced: its fork "copy""#), "{refusal}");
    shop.expect("b-r2", Status::Completed).await;
    assert_eq!(shop.service.effects(), ["ship 1", "ship 2"]);
}

#[tokio::test(start_paused = true)]
async fn replacement_knows_the_keys_of_old_signals_unless_its_keys_are_new() {
    let shop = Shop::open().await;
    shop.deploy("order", &[("First", signal("pay")), ("Check", fail())]).await;
    for id in ["same", "new"] {
        shop.workflows().start_deployed(id, "order", None, "0").await.unwrap();
        shop.workflows().signal_once(id, "pay", "1", "first").await.unwrap();
        shop.expect(id, Status::Failed).await;
    }
    replace_to(&shop, "same", None, Status::Failed).await;

    shop.deploy("order", &[("First", signal("pay")), ("Second", signal("pay"))]).await;
    replace(&shop, "same-r2", None).await.unwrap();
    let mut with_new_keys = Replacement::default();
    with_new_keys.keys = ReplacementKeys::New;
    shop.workflows().replace("new", &with_new_keys).await.unwrap();

    for id in ["same-r3", "new-r2"] {
        shop.workflows().signal_once(id, "pay", "1", "first").await.unwrap();
        shop.workflows().signal_once(id, "pay", "2", "second").await.unwrap();
        shop.expect(id, Status::Completed).await;
        assert_eq!(shop.workflows().status(id).await.unwrap().unwrap().result, "2", "{id}");
    }
}

#[tokio::test(start_paused = true)]
async fn compacted_child_continues_with_its_keys() {
    let shop = Shop::open().await;
    let mut states = vec![("Charge", call("charge"))];
    states.extend(compacting_states(&shop));
    states.push(("Ship", call("ship")));
    shop.deploy("package", &states).await;
    shop.deploy("order", &[("Package", child("package"))]).await;
    shop.service.refuse(&["ship 1"]);
    shop.run_to_failure("o", "order", json!(1)).await;

    shop.service.refuse(&[]);
    replace_to(&shop, "o", None, Status::Completed).await;
    assert_eq!(shop.service.effects(), ["charge 1", "ship 1"]);
}

/// Keeps finished instances for a minute.
struct Brief;

impl RetentionSource for Brief {
    fn rules(&self) -> BoxFuture<'static, Option<RetentionRules>> {
        let others = Retention { max_age: Some(Duration::from_secs(60)), max_count: None };
        Box::pin(ready(Some(RetentionRules { others, ..RetentionRules::default() })))
    }
}

#[tokio::test(start_paused = true)]
async fn retention_keeps_what_a_dead_letter_or_a_replacement_needs() {
    let shop = Shop::with_code(|registry, _| registry.set_retention(Arc::new(Brief))).await;
    let dry = json!({ "Type": "Wait", "SecondsPath": "$" });
    shop.deploy("package", &[("Charge", call("charge")), ("Dry", dry), ("Ship", call("ship"))]).await;
    shop.deploy("box", &[("Package", named_child("package"))]).await;
    shop.deploy("order", &[("Boxes", each(child("box"))), ("Approve", signal("go"))]).await;
    shop.service.refuse(&["ship 1"]);
    shop.run_to_failure("o", "order", json!([1, 2])).await;
    shop.kit.skip(HOUR).await;

    shop.service.refuse(&[]);
    replace(&shop, "o", None).await.unwrap();
    shop.kit.skip(HOUR).await;
    shop.workflows().signal("o", "go", "1").await.unwrap();
    shop.expect("o-r2", Status::Completed).await;
    assert_eq!(shop.service.effects(), ["charge 1", "charge 2", "ship 1", "ship 2"]);

    shop.kit.skip(HOUR).await;
    for id in ["o", "o-r2", "package:no-1", "package:no-2"] {
        assert_eq!(shop.workflows().status(id).await.unwrap(), None, "{id}");
    }
}

#[tokio::test(start_paused = true)]
async fn retention_keeps_the_completed_children_of_failed_code() {
    let shop = Shop::with_code(|registry, _| {
        registry.set_retention(Arc::new(Brief));
        registry.register("order", |wf, _: Bytes| async move {
            wf.call_child_bytes("pay", ChildWorkflow::deployed("payment", "1")).await?;
            Err(WorkflowError::abort("closed"))
        });
    })
    .await;
    shop.deploy("payment", &[("Charge", call("charge"))]).await;
    shop.workflows().start("o", "order", "").await.unwrap();
    shop.kit.skip(HOUR).await;

    shop.deploy("payment", &[("Rest", pause(1)), ("Charge", call("charge"))]).await;
    replace_to(&shop, "o", None, Status::Failed).await;
    assert_eq!(shop.service.effects(), ["charge 1"]);
}
