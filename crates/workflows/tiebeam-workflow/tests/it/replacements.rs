//! Tests instances that take the place of failed ones.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde_json::{Value, json};
use tiebeam_workflow::{
    ChildWorkflow, InstanceFilter, Replacement, ReplacementKeys, Started, Status, StepCall, TaskError,
};

use crate::shop::{Shop, call, child, each, named_child, pack, pause};

/// Deploys `name` with a wrong action after the charge, which the service refuses for the input 1.
async fn deploy_faulty(shop: &Shop, name: &str) {
    let dry = json!({ "Type": "Wait", "SecondsPath": "$" });
    shop.deploy(name, &[("Charge", call("charge")), ("Dry", dry), ("Ship", call("shp"))]).await;
    shop.service.refuse(&["shp 1"]);
}

/// Deploys `name` with the right action, and with a new first task, which moves the numbers of the others.
async fn deploy_mended(shop: &Shop, name: &str) {
    shop.deploy(name, &[("Check", call("check")), ("Charge", call("charge")), ("Ship", call("ship"))]).await;
}

/// Replaces `id` with the defaults, and checks how the replacement ends.
async fn replace(shop: &Shop, id: &str, status: Status) {
    let replaced = shop.workflows().replace(id, &Replacement::default()).await.unwrap();
    shop.expect(&replaced.id, status).await;
}

#[tokio::test(start_paused = true)]
async fn replacement_runs_the_newest_version_and_repeats_no_effect() {
    let shop = Shop::open().await;
    deploy_faulty(&shop, "order").await;
    shop.run_to_failure("o", "order", json!(1)).await;

    // The first replacement fails before it reaches the charge.
    deploy_mended(&shop, "order").await;
    shop.service.refuse(&["check 1"]);
    replace(&shop, "o", Status::Failed).await;
    assert_eq!(shop.dead_letters().await, ["o-r2"]);

    shop.service.refuse(&[]);
    replace(&shop, "o-r2", Status::Completed).await;
    assert_eq!(shop.service.effects(), ["charge 1", "check 1", "ship 1"]);
    assert_eq!(shop.dead_letters().await, [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn instance_is_replaced_once_unless_new_keys_are_asked_for() {
    let shop = Shop::open().await;
    deploy_faulty(&shop, "order").await;
    shop.run_to_failure("o", "order", json!(1)).await;
    deploy_mended(&shop, "order").await;
    replace(&shop, "o", Status::Completed).await;

    let mut replacement = Replacement::default();
    let repeated = shop.workflows().replace("o", &replacement).await.unwrap();
    assert_eq!((repeated.version, repeated.started), (2, Started::Before(Status::Completed)));
    let error = shop.workflows().replace("o-r2", &replacement).await.unwrap_err();
    assert_eq!(error.to_string(), r#"workflow "o-r2" is completed, so it can't be replaced"#);

    replacement.id = Some("again".to_owned());
    let error = shop.workflows().replace("o", &replacement).await.unwrap_err();
    assert!(error.to_string().contains(r#""o-r2" has replaced it already"#), "{error}");

    replacement.keys = ReplacementKeys::New;
    shop.workflows().replace("o", &replacement).await.unwrap();
    shop.expect("again", Status::Completed).await;
    assert_eq!(shop.service.effects()[..2], ["charge 1", "charge 1"]);
}

#[tokio::test(start_paused = true)]
async fn children_are_replaced_with_their_parent() {
    for task in [child("parcel"), named_child("parcel"), child("box")] {
        let shop = Shop::open().await;
        deploy_faulty(&shop, "parcel").await;
        shop.deploy("box", &[("Parcel", child("parcel"))]).await;
        shop.deploy("order", &[("Parcels", each(task))]).await;
        shop.run_to_failure("o", "order", json!([0, 1, 2])).await;
        replace(&shop, "o", Status::Failed).await;

        deploy_mended(&shop, "parcel").await;
        replace(&shop, "o-r2", Status::Completed).await;
        let effects = ["charge 0", "charge 1", "charge 2", "check 1", "check 2", "ship 1", "ship 2", "shp 0"];
        assert_eq!(shop.service.effects(), effects);
        assert_eq!(shop.dead_letters().await, [""; 0]);
    }
}

#[tokio::test(start_paused = true)]
async fn retried_parent_takes_the_result_of_its_childs_replacement() {
    let shop = Shop::open().await;
    deploy_faulty(&shop, "parcel").await;
    shop.deploy("order", &[("Parcel", named_child("parcel"))]).await;
    shop.run_to_failure("o", "order", json!(1)).await;

    deploy_mended(&shop, "parcel").await;
    replace(&shop, "parcel:no-1", Status::Completed).await;
    shop.workflows().retry("o").await.unwrap();
    shop.expect("o", Status::Completed).await;
    assert_eq!(shop.service.effects(), ["charge 1", "check 1", "ship 1"]);
}

#[tokio::test(start_paused = true)]
async fn worker_is_not_asked_again_for_a_result_that_it_has_reported() {
    let shop = Shop::open().await;
    shop.deploy("order", &[("Pack", pack()), ("Ship", call("ship"))]).await;
    shop.service.refuse(&["ship 7"]);
    shop.workflows().start_deployed("o", "order", None, "1").await.unwrap();
    shop.succeed(&shop.take().await.unwrap().token, "7").await;
    shop.expect("o", Status::Failed).await;
    replace(&shop, "o", Status::Failed).await;

    shop.service.refuse(&[]);
    replace(&shop, "o-r2", Status::Completed).await;
    assert_eq!(shop.service.effects(), ["ship 7"]);
}

#[tokio::test(start_paused = true)]
async fn items_keep_their_keys_when_a_new_input_moves_them() {
    let shop = Shop::open().await;
    shop.deploy("order", &[("Charges", each(call("charge"))), ("Ship", call("ship"))]).await;
    shop.service.refuse(&["ship [1,2]"]);
    shop.run_to_failure("o", "order", json!([1, 2])).await;

    let mut replacement = Replacement::default();
    replacement.input = Some("[2,3]".into());
    shop.workflows().replace("o", &replacement).await.unwrap();
    shop.expect("o-r2", Status::Completed).await;
    assert_eq!(shop.service.effects(), ["charge 1", "charge 2", "charge 3", "ship [2,3]"]);
}

#[tokio::test(start_paused = true)]
async fn inherited_keys_outlast_a_compaction_and_a_crash() {
    let mut shop = Shop::open().await;
    deploy_faulty(&shop, "order").await;
    shop.run_to_failure("o", "order", json!(1)).await;

    shop.kit.mock_task("Item", |_: Value| Ok::<_, TaskError>("x".repeat(250_000)));
    let mut read = each(json!({ "Type": "Task", "Resource": "http://h/page", "ResultPath": null }));
    read["MaxConcurrency"] = json!(1);
    let pages = json!({ "Type": "Pass", "Result": vec![0; 80] });
    let one = json!({ "Type": "Pass", "Result": 1 });
    let states = [("Pages", pages), ("Read", read), ("One", one), ("Rest", pause(60)), ("Charge", call("charge"))];
    shop.deploy("order", &states).await;

    shop.workflows().replace("o", &Replacement::default()).await.unwrap();
    shop.kit.skip(Duration::from_secs(30)).await;
    assert!(shop.workflows().attributes("o-r2").await.unwrap().unwrap().contains_key("tiebeam.compacted-bytes"));
    shop.kit.restart().await;
    shop.expect("o-r2", Status::Completed).await;
    assert_eq!(shop.service.effects(), ["charge 1"]);
}

#[tokio::test(start_paused = true)]
async fn code_and_its_children_keep_their_keys() {
    let shop = Shop::with_code(|registry, service| {
        registry.register("order", move |wf, _: Bytes| {
            let service = Arc::clone(&service);
            async move {
                let hold = async move |call: StepCall, _: &()| {
                    service.call(&call.key, "hold".to_owned()).unwrap();
                    Ok(())
                };
                wf.call_with("hold", &(), hold).await?;
                wf.call_child_bytes("first", ChildWorkflow::deployed("parcel", "0")).await?;
                wf.call_child_bytes("second", ChildWorkflow::deployed("parcel", "1")).await
            }
        });
    })
    .await;
    deploy_faulty(&shop, "parcel").await;
    shop.workflows().start("o", "order", "").await.unwrap();
    shop.expect("o", Status::Failed).await;
    replace(&shop, "o", Status::Failed).await;

    deploy_mended(&shop, "parcel").await;
    replace(&shop, "o-r2", Status::Completed).await;
    assert_eq!(shop.service.effects(), ["charge 0", "charge 1", "check 1", "hold", "ship 1", "shp 0"]);
}

#[tokio::test(start_paused = true)]
async fn all_dead_letters_of_a_definition_are_replaced_at_once() {
    let shop = Shop::open().await;
    deploy_faulty(&shop, "order").await;
    for number in 0..40 {
        shop.run_to_failure(&format!("o{number}"), "order", json!(1)).await;
    }
    deploy_mended(&shop, "order").await;

    let filter = InstanceFilter { dead_letters: true, ..InstanceFilter::default() };
    let outcome = shop.workflows().bulk_replace(&filter, ReplacementKeys::Inherited, 100).await.unwrap();
    assert_eq!((outcome.done, outcome.refused.len()), (40, 0));
    assert_eq!(shop.dead_letters().await, [""; 0]);
    assert_eq!(shop.service.effects().len(), 3 * 40);
}
