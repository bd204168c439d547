//! Tests callbacks whose service remembers idempotency keys, and so reports only once for each request.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde_json::{Value, json};
use tiebeam_workflow::{HTTP_INVOKE_WITH_TOKEN, OperateError, Replacement, Status, TaskError, TaskReport};

use crate::families::restore;
use crate::shop::{Shop, call, child, flow, pause};

/// The bodies of the requests that the service has got, without repetitions.
#[derive(Clone, Default)]
struct Jobs(Arc<Mutex<Vec<Value>>>);

impl Jobs {
    fn serve(&self, shop: &Shop) {
        let jobs = self.clone();
        shop.kit.mock_task("Ask", move |request: Value| {
            let mut jobs = jobs.0.lock().unwrap();
            if !jobs.contains(&request["RequestBody"]) {
                jobs.push(request["RequestBody"].clone());
            }
            Ok::<_, TaskError>(())
        });
    }

    /// Lets the workflows send their requests, and returns the token of each job.
    async fn tokens(&self, shop: &Shop) -> Vec<String> {
        shop.kit.skip(Duration::from_secs(5)).await;
        self.0.lock().unwrap().iter().map(|job| job["token"].as_str().unwrap().to_owned()).collect()
    }
}

fn ask() -> Value {
    let body = json!({ "token.$": "$$.Task.Token", "id.$": "States.UUID()" });
    json!({ "Type": "Task", "Resource": HTTP_INVOKE_WITH_TOKEN,
        "Parameters": { "ApiEndpoint": "http://h/ask", "Method": "POST", "RequestBody": body } })
}

fn ask_briefly() -> Value {
    let mut task = ask();
    task["TimeoutSeconds"] = json!(60);
    task
}

/// Starts the instance `o`, and returns the token of its first job.
async fn start(states: &[(&str, Value)]) -> (Shop, Jobs, String) {
    let shop = Shop::open().await;
    let jobs = Jobs::default();
    jobs.serve(&shop);
    shop.deploy("order", states).await;
    shop.workflows().start_deployed("o", "order", None, "1").await.unwrap();

    let token = jobs.tokens(&shop).await.remove(0);
    (shop, jobs, token)
}

async fn report_failure(shop: &Shop, token: &str) -> Result<(), OperateError> {
    let failed = TaskReport::Failed { error: "Busy".to_owned(), cause: String::new() };
    shop.workflows().report_task(token, failed).await
}

/// Reports success to an instance that has ended.
async fn report_late(shop: &Shop, token: &str) {
    let reported = shop.workflows().report_task(token, TaskReport::Succeeded { output: "7".into() }).await;
    assert!(matches!(reported, Err(OperateError::NoTask(_))), "{reported:?}");
}

async fn replace(shop: &Shop, id: &str) {
    shop.workflows().replace(id, &Replacement::default()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn reported_failure_ends_the_request_for_every_kind_of_further_attempt() {
    let mut task = ask();
    task["Retry"] = json!([{ "ErrorEquals": ["Busy"], "MaxAttempts": 1 }]);
    let (shop, jobs, first) = start(&[("Ask", task)]).await;
    let newest = async |count: usize| {
        let mut tokens = jobs.tokens(&shop).await;
        assert_eq!(tokens.len(), count);
        tokens.pop().unwrap()
    };

    report_failure(&shop, &first).await.unwrap();
    let retried = newest(2).await;
    report_failure(&shop, &first).await.expect_err("a repeated report would use up the second attempt");
    report_failure(&shop, &retried).await.unwrap();
    shop.expect("o", Status::Failed).await;

    shop.workflows().retry("o").await.unwrap();
    report_failure(&shop, &newest(3).await).await.unwrap();
    shop.expect("o", Status::Failed).await;

    shop.workflows().redrive("o", "again").await.unwrap();
    report_failure(&shop, &newest(4).await).await.unwrap();
    report_failure(&shop, &newest(5).await).await.unwrap();
    shop.expect("o", Status::Failed).await;

    replace(&shop, "o").await;
    shop.succeed(&newest(6).await, "7").await;
    shop.expect("o-r2", Status::Completed).await;
}

#[tokio::test(start_paused = true)]
async fn replacement_repeats_the_key_and_the_token_and_gets_the_report() {
    let (shop, jobs, token) = start(&[("Ask", ask_briefly())]).await;
    shop.expect("o", Status::Failed).await;

    let mut task = ask();
    task["Compensate"] = json!({ "Resource": "durable:shop/undo", "Parameters": { "Input.$": "$.Key" } });
    shop.deploy("order", &[("Rest", pause(1)), ("Ask", task), ("Ship", call("ship"))]).await;
    shop.service.refuse(&["ship 7"]);
    replace(&shop, "o").await;
    assert_eq!(jobs.tokens(&shop).await, [&*token]);

    shop.workflows().report_task(&token, TaskReport::Alive).await.unwrap();
    shop.succeed(&token, "7").await;
    shop.expect("o-r2", Status::Compensated).await;
    assert_eq!(shop.service.effects(), [r#"undo "o/Ask.1""#]);
}

#[tokio::test(start_paused = true)]
async fn report_waits_until_a_replacement_reaches_the_callback() {
    for is_before_replacement in [true, false] {
        let (shop, jobs, token) = start(&[("Ask", ask_briefly())]).await;
        shop.expect("o", Status::Failed).await;
        let states = [("Rest", pause(60)), ("Check", call("check")), ("Ask", ask()), ("Ship", call("ship"))];
        shop.deploy("order", &states).await;
        shop.service.refuse(&["check 1"]);

        if is_before_replacement {
            report_late(&shop, &token).await;
            replace(&shop, "o").await;
        } else {
            replace(&shop, "o").await;
            shop.succeed(&token, "7").await;
        }
        shop.expect("o-r2", Status::Failed).await;

        shop.service.refuse(&[]);
        replace(&shop, "o-r2").await;
        shop.expect("o-r3", Status::Completed).await;
        assert_eq!(shop.service.effects(), ["check 1", "ship 7"]);
        assert_eq!(jobs.tokens(&shop).await.len(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn report_to_a_failed_instance_counts_after_its_retry() {
    let (shop, _, token) = start(&[("Ask", ask_briefly()), ("Ship", call("ship"))]).await;
    shop.expect("o", Status::Failed).await;
    report_late(&shop, &token).await;

    shop.workflows().retry("o").await.unwrap();
    shop.expect("o", Status::Completed).await;
    assert_eq!(shop.service.effects(), ["ship 7"]);
}

#[tokio::test(start_paused = true)]
async fn guessed_token_does_not_reach_a_replacement() {
    let (shop, _, _) = start(&[("Ask", ask_briefly())]).await;
    shop.expect("o", Status::Failed).await;
    replace(&shop, "o").await;

    report_late(&shop, "o/guessed").await;
}

#[tokio::test(start_paused = true)]
async fn report_to_a_cancelled_child_counts_after_its_revival() {
    let shop = Shop::open().await;
    let jobs = Jobs::default();
    jobs.serve(&shop);
    let branches = [flow(&[("Job", child("job"))]), flow(&[("Rest", pause(1)), ("Ship", call("ship"))])];
    shop.deploy("job", &[("Ask", ask())]).await;
    shop.deploy("order", &[("Both", json!({ "Type": "Parallel", "Branches": branches }))]).await;
    shop.service.refuse(&["ship 1"]);
    shop.run_to_failure("o", "order", json!(1)).await;
    report_late(&shop, &jobs.tokens(&shop).await[0]).await;

    shop.service.refuse(&[]);
    shop.workflows().retry("o").await.unwrap();
    shop.expect("o", Status::Completed).await;
}

#[tokio::test(start_paused = true)]
async fn instance_that_starts_again_after_a_restore_sends_the_same_request() {
    let old = Shop::open().await;
    let new = Shop::open().await;
    let unrelated = Shop::open().await;
    let jobs = Jobs::default();
    for shop in [&old, &unrelated] {
        shop.deploy("order", &[("Ask", ask())]).await;
    }
    unrelated.workflows().freeze(1).await.unwrap();
    restore(&old, &new).await;

    for (shop, count) in [(&old, 1), (&new, 1), (&unrelated, 2)] {
        jobs.serve(shop);
        shop.workflows().start_deployed("o", "order", None, "1").await.unwrap();
        assert_eq!(jobs.tokens(shop).await.len(), count);
    }
    new.succeed(&jobs.tokens(&new).await[0], "7").await;
    new.expect("o", Status::Completed).await;
}

#[tokio::test(start_paused = true)]
async fn operator_reports_a_callback_that_was_answered_after_the_backup() {
    let (old, jobs, token) = start(&[("Ask", ask_briefly()), ("Ship", call("ship"))]).await;
    let new = Shop::open().await;
    jobs.serve(&new);
    restore(&old, &new).await;
    new.expect("o", Status::Failed).await;

    new.workflows().retry("o").await.unwrap();
    assert_eq!(jobs.tokens(&new).await, std::slice::from_ref(&token));
    new.succeed(&token, "7").await;
    new.expect("o", Status::Completed).await;
    assert_eq!(new.service.effects(), ["ship 7"]);
}
