//! Tests how parents with children, and instances with workers, continue after a failure.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde_json::{Value, json};
use tiebeam_workflow::{ChildWorkflow, HTTP_INVOKE_WITH_TOKEN, Status, TaskError, WorkflowError};

use crate::shop::{Shop, call, child, each, flow, named_child, pack, pause};

const ALL_SHIPPED: [&str; 6] = ["charge 1", "charge 2", "charge 3", "ship 1", "ship 2", "ship 3"];

/// Runs `order` with three packages. Package 1 fails while the others wait between their charge and their shipment.
async fn fail_order(shop: &Shop, package_task: Value, charge: Value) {
    let dry = json!({ "Type": "Wait", "SecondsPath": "$" });
    shop.deploy("package", &[("Charge", charge), ("Dry", dry), ("Ship", call("ship"))]).await;
    shop.deploy("order", &[("Packages", each(package_task))]).await;

    shop.service.refuse(&["ship 1"]);
    shop.run_to_failure("o", "order", json!([1, 2, 3])).await;
    shop.service.refuse(&[]);
}

#[tokio::test(start_paused = true)]
async fn retry_revives_all_descendants_that_the_parent_has_cancelled() {
    for task in [child("package"), named_child("package"), child("box")] {
        let shop = Shop::open().await;
        shop.deploy("box", &[("Package", child("package"))]).await;
        fail_order(&shop, task, call("charge")).await;
        shop.kit.skip(Duration::from_secs(60)).await;
        assert_eq!(shop.service.effects(), ALL_SHIPPED[..3]);
        assert_eq!(shop.dead_letters().await, ["o"]);

        shop.workflows().retry("o").await.unwrap();
        shop.expect("o", Status::Completed).await;
        assert_eq!(shop.service.effects(), ALL_SHIPPED);
        let counts = shop.workflows().counts().await.unwrap();
        assert_eq!(counts.completed, counts.started);
    }
}

#[tokio::test(start_paused = true)]
async fn retry_that_overtakes_the_cancellation_of_the_children_succeeds() {
    let shop = Shop::open().await;
    fail_order(&shop, named_child("package"), call("charge")).await;
    shop.workflows().retry("o").await.unwrap();
    shop.workflows().cancel("package:no-3", "workflow o doesn't wait for it any more").await.ok();

    shop.expect("o", Status::Completed).await;
    assert_eq!(shop.service.effects(), ALL_SHIPPED);
}

#[tokio::test(start_paused = true)]
async fn redrive_repeats_no_effect_of_the_children() {
    for task in [child("package"), named_child("package")] {
        let shop = Shop::open().await;
        fail_order(&shop, task, call("charge")).await;
        shop.service.refuse(&["ship 2"]);
        shop.workflows().redrive("o", "first").await.unwrap();
        shop.expect("o", Status::Failed).await;

        shop.service.refuse(&[]);
        shop.workflows().redrive("o", "second").await.unwrap();
        shop.expect("o", Status::Completed).await;
        assert_eq!(shop.service.effects(), ALL_SHIPPED);
        assert_eq!(shop.dead_letters().await, [""; 0]);
    }
}

#[tokio::test(start_paused = true)]
async fn child_that_has_undone_its_work_does_it_again() {
    let shop = Shop::open().await;
    let mut charge = call("charge");
    charge["Compensate"] = json!("durable:shop/refund");
    fail_order(&shop, named_child("package"), charge).await;
    shop.kit.skip(Duration::from_secs(60)).await;

    shop.workflows().retry("o").await.unwrap();
    shop.expect("o", Status::Completed).await;
    let of_second: Vec<String> = shop.service.effects().into_iter().filter(|name| name.ends_with('2')).collect();
    assert_eq!(of_second, ["charge 2", "charge 2", "refund 2", "ship 2"]);
}

#[tokio::test(start_paused = true)]
async fn child_whose_failure_was_caught_is_no_dead_letter() {
    let shop = Shop::open().await;
    let mut task = child("package");
    task["Retry"] = json!([{ "ErrorEquals": ["States.ALL"], "MaxAttempts": 1 }]);
    task["Catch"] = json!([{ "ErrorEquals": ["States.ALL"], "Next": "Rest" }]);
    shop.deploy("package", &[("Ship", call("ship"))]).await;
    shop.deploy("order", &[("Package", task), ("Rest", pause(1))]).await;

    shop.service.refuse(&["ship 1"]);
    shop.workflows().start_deployed("o", "order", None, "1").await.unwrap();
    shop.expect("o", Status::Completed).await;
    assert_eq!(shop.workflows().counts().await.unwrap().failed, 2);
    assert_eq!(shop.dead_letters().await, [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn one_retry_of_code_continues_all_its_concurrent_children() {
    let shop = Shop::with_code(|registry, _| {
        registry.register("order", |wf, _: Bytes| async move {
            let package = |input: &'static str| wf.call_child_bytes(input, ChildWorkflow::deployed("package", input));
            let (first, second, third) = futures::join!(package("1"), package("2"), package("3"));
            wf.set_query_result("progress", "all").await;
            Ok::<_, WorkflowError>([second?, first?, third?].concat().into())
        });
    })
    .await;
    let dry = json!({ "Type": "Wait", "SecondsPath": "$" });
    shop.deploy("package", &[("Charge", call("charge")), ("Dry", dry), ("Ship", call("ship"))]).await;
    shop.service.refuse(&["ship 1", "ship 2"]);
    shop.workflows().start("o", "order", "").await.unwrap();
    shop.expect("o", Status::Failed).await;

    shop.service.refuse(&[]);
    shop.workflows().retry("o").await.unwrap();
    shop.expect("o", Status::Completed).await;
    assert_eq!(shop.service.effects(), ALL_SHIPPED);
}

#[tokio::test(start_paused = true)]
async fn retry_of_code_does_not_go_back_behind_a_step_that_has_cleaned_up() {
    let shop = Shop::with_code(|registry, _| {
        registry.register("order", |wf, _: Bytes| async move {
            let shipped = wf.call_child_bytes("ship", ChildWorkflow::deployed("package", "1")).await;
            if shipped.is_err() {
                wf.call_child_bytes("refund", ChildWorkflow::deployed("refund", "1")).await?;
            }
            shipped
        });
    })
    .await;
    shop.deploy("package", &[("Ship", call("ship"))]).await;
    shop.deploy("refund", &[("Refund", call("refund"))]).await;
    shop.service.refuse(&["ship 1"]);
    shop.workflows().start("o", "order", "").await.unwrap();
    shop.expect("o", Status::Failed).await;

    shop.service.refuse(&[]);
    shop.workflows().retry("o").await.unwrap();
    shop.expect("o", Status::Failed).await;
    assert_eq!(shop.service.effects(), ["refund 1"]);
}

#[tokio::test(start_paused = true)]
async fn fork_repeats_no_task_that_ended_before_its_event() {
    let shop = Shop::open().await;
    shop.deploy("order", &[("Charge", call("charge")), ("Ship", call("ship"))]).await;
    shop.service.refuse(&["ship 1"]);
    shop.run_to_failure("o", "order", json!(1)).await;
    shop.service.refuse(&[]);

    let history = shop.workflows().history("o").await.unwrap();
    let charged = history.iter().position(|entry| entry.event == "TaskSucceeded").unwrap() + 1;
    for event in charged + 1..=history.len() {
        let id = format!("fork-{event}");
        shop.workflows().fork("o", event as u64, &id, None).await.unwrap();
        shop.expect(&id, Status::Completed).await;
    }
    assert_eq!(shop.service.effects().iter().filter(|name| *name == "charge 1").count(), 1);
}

/// Copies the workflows of `old` into the empty `new`, as a backup and a restore do.
pub(crate) async fn restore(old: &Shop, new: &Shop) {
    for mut export in old.workflows().freeze(1).await.unwrap() {
        let mut restore = new.workflows().restore_partition(export.partition, 7);
        while let Some(piece) = export.next_piece().await.unwrap() {
            restore.push(&piece).await.unwrap();
        }
        restore.finish().await.unwrap();
    }
    new.workflows().start_restored(7).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn restore_offers_the_tasks_again_that_workers_and_services_held() {
    let old = Shop::open().await;
    let new = Shop::open().await;
    let tokens = Arc::new(std::sync::Mutex::new(Vec::new()));
    for shop in [&old, &new] {
        let tokens = Arc::clone(&tokens);
        shop.kit.mock_task("Ask", move |request: Value| {
            tokens.lock().unwrap().push(request["RequestBody"].as_str().unwrap().to_owned());
            Ok::<_, TaskError>(())
        });
    }

    let ask = json!({ "Type": "Task", "Resource": HTTP_INVOKE_WITH_TOKEN,
        "Parameters": { "ApiEndpoint": "http://h/ask", "Method": "POST", "RequestBody.$": "$$.Task.Token" } });
    let both = json!({ "Type": "Parallel", "Branches": [flow(&[("Pack", pack())]), flow(&[("Ask", ask)])] });
    old.deploy("order", &[("Both", both)]).await;
    old.workflows().start_deployed("o", "order", None, "1").await.unwrap();
    old.take().await.unwrap();
    old.kit.skip(Duration::from_secs(1)).await;

    restore(&old, &new).await;
    let task = new.take().await.expect("the task is offered again");
    new.succeed(&task.token, "1").await;

    // A repeated step of the restore releases nothing.
    new.workflows().start_restored(7).await.unwrap();
    new.kit.skip(Duration::from_secs(1)).await;
    let tokens = tokens.lock().unwrap().clone();
    assert_eq!(tokens.len(), 2);
    new.succeed(&tokens[1], "2").await;
    new.expect("o", Status::Completed).await;
}
