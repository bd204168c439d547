//! Tests calls and their effects.

use std::time::Duration;

use futures::future::join_all;
use serde_json::json;
use tiebeam::durable::limits::{KEY_BYTES_MAX, VALUE_BYTES_MAX};
use tiebeam::durable::{DurableError, Tx};
use tiebeam::topics::SettingChanges;
use tiebeam_testkit::until;

use super::cluster::DurableCluster;
use super::{Account, RECEIPT, Refusal};

#[test]
fn method_runs_without_a_runtime_and_its_effects_can_be_compared() {
    let mut account = Account { cents: 9 };
    let mut tx = Tx::test("ada").at_ms(1_000);
    assert_eq!(account.pay(&mut tx, "bob".into(), 5), Ok(4));
    let mut expected = Tx::<Account>::test("ada");
    expected.actor::<Account>("bob").credit(5);
    let effects = tx.commit_test(&mut account);
    assert_eq!(effects.messages, expected.effects().messages);
    assert_eq!((&*effects.records[0].value, effects.timers["statement"].as_ref().unwrap().due_ms), ("5", 3_601_000));
    assert_eq!((tx.row("last"), tx.effects().messages.len()), (Some(5), 0));
}

#[tokio::test]
async fn error_or_panic_changes_nothing_and_a_success_has_all_its_effects() {
    let cluster = DurableCluster::start(1, &[Account::APP]).await;
    cluster.handle().topics().create("payments", 2).await.unwrap();
    let [ada, bob] = ["ada", "bob"].map(|key| cluster.of::<Account>().get(key));
    assert_eq!((bob.balance().await, cluster.show("account", "bob").await), (Ok(0), None));
    ada.credit(20).await.unwrap();
    let before = cluster.show("account", "ada").await;
    assert_eq!(ada.pay("bob", 21).await, Err(DurableError::Refused(Refusal::Short { missing: 1 })));
    let panicked = ada.pay("bob", 13).await.unwrap_err();
    assert!(matches!(&panicked, DurableError::Failed(why) if why.contains("unlucky")), "{panicked}");
    assert_eq!(cluster.show("account", "ada").await, before);

    assert_eq!(ada.pay("bob", 5).await, Ok(15));
    cluster.until_idle().await;
    let shown = cluster.show("account", "ada").await.unwrap();
    let records = cluster.records("payments").await;
    assert_eq!((bob.balance().await, shown.timers.len(), &shown.rows[0].value), (Ok(5), 1, &json!(5)));
    let records: Vec<_> = records.into_iter().map(|record| (record.key.unwrap(), record.value.unwrap())).collect();
    assert_eq!(records, [("ada".into(), "5".into())]);
}

#[tokio::test]
async fn repeated_request_gets_the_first_answer_also_after_a_restart() {
    let mut cluster = DurableCluster::start(1, &[Account::APP]).await;
    let ada = cluster.of::<Account>().get("ada");
    let refused = Err(DurableError::Refused(Refusal::Short { missing: 3 }));
    assert_eq!(ada.pay("bob", 3).idempotency_key("early").await, refused);
    let together = join_all((0..20).map(|_| ada.credit(5).idempotency_key("gift").into_future())).await;
    assert_eq!(together, vec![Ok(5); 20]);

    cluster.stop_node("core-1").await;
    cluster.start_with_code("core-1", &[Account::APP]).await;
    let ada = cluster.of::<Account>().get("ada");
    assert_eq!(ada.pay("bob", 3).idempotency_key("early").await, refused);
    let as_json = cluster.actors().call("account", "ada", "credit", br#" { "cents" : 5 }"#);
    assert_eq!((as_json.idempotency_key("gift").await, ada.balance().await), (Ok(json!(5)), Ok(5)));
    assert!(matches!(ada.credit(6).idempotency_key("gift").await, Err(DurableError::KeyReused(_))));
    assert_eq!(cluster.of::<Account>().get("bob").credit(6).idempotency_key("gift").await, Ok(6));
}

#[tokio::test]
async fn write_after_a_deletion_survives_a_restart_without_the_old_rows_and_timers() {
    let mut cluster = DurableCluster::start(1, &[Account::APP]).await;
    let ada = cluster.of::<Account>().get("ada");
    // These share one job and one commit.
    let credited = ada.credit(9).into_future();
    let paid = ada.pay("ada", 0).into_future();
    let (_, _, closed) = tokio::join!(biased; credited, paid, ada.close().into_future());
    closed.unwrap();
    cluster.handle().topics().create("payments", 1).await.unwrap();
    cluster.until_idle().await;
    ada.close().await.unwrap();
    assert_eq!((cluster.show("account", "ada").await, ada.credit(1).await), (None, Ok(1)));

    cluster.stop_node("core-1").await;
    cluster.start_with_code("core-1", &[Account::APP]).await;
    let shown = cluster.show("account", "ada").await.unwrap();
    assert_eq!((shown.state, shown.rows.len(), shown.timers.len()), (json!({"cents": 1}), 0, 0));
    assert_eq!(
        [cluster.actors().delete("account", "ada").await, cluster.actors().delete("account", "ada").await],
        [Ok(true), Ok(false)]
    );
    let counts = async || cluster.actors().overview().await.unwrap().kinds.pop().unwrap();
    until("the old timer is removed", async || counts().await.timers == 0).await;
    assert_eq!(counts().await.actors, 0);
}

#[tokio::test]
async fn actors_that_send_to_each_other_finish_and_are_listed_in_pages() {
    let cluster = DurableCluster::start(1, &[Account::APP]).await;
    let accounts = cluster.of::<Account>();
    join_all((0..30).map(|n| accounts.get(format!("a{n:02}")).rally(format!("b{n:02}"), 19).into_future())).await;
    let mut keys = Vec::<String>::new();
    let is_done = async |key: &str| accounts.get(key).balance().await == Ok(10);
    for key in (0..30).flat_map(|n| [format!("a{n:02}"), format!("b{n:02}")]) {
        until("it has had its share", async || is_done(&key).await).await;
    }
    while let page @ [_, ..] =
        &cluster.actors().list("account", keys.last().map_or("", |key| key), 7).await.unwrap()[..]
    {
        keys.extend(page.iter().map(|actor| actor.key.clone()));
    }
    assert!(keys.len() == 60 && keys.is_sorted(), "{keys:?}");
}

/// The workflow's task credits the account again, and its next task is refused.
#[tokio::test]
async fn effects_wait_for_their_topic_and_workflow_whose_tasks_call_actors() {
    let cluster = DurableCluster::start(1, &[Account::APP]).await;
    let ada = cluster.of::<Account>().get("ada");
    ada.credit(7).await.unwrap();
    ada.pay("bob", 2).await.unwrap();
    ada.order_receipt().await.unwrap();
    let problems = async || {
        let outboxes = cluster.actors().overview().await.unwrap().outboxes.into_iter();
        outboxes.filter_map(|of| Some(format!("{}: {}", of.to, of.problem?))).collect::<Vec<_>>()
    };
    let expected =
        ["topic payments: topic payments doesn't exist", "workflow receipt: no definition \"receipt\" is deployed"];
    until("both are reported", async || problems().await == expected).await;
    until("the message hasn't waited", async || cluster.of::<Account>().get("bob").balance().await == Ok(2)).await;

    let definition = r#"{"QueryLanguage":"JSONata","StartAt":"Credit","States":{
        "Credit":{"Type":"Task","Resource":"durable:account/credit","Next":"Pay",
            "Arguments":{"Key":"ada","Arguments":{"cents":"{% $states.input %}"}}},
        "Pay":{"Type":"Task","Resource":"durable:account/pay","Arguments":{"Key":"ada","Arguments":{"to":"bob","cents":99}},
            "Catch":[{"ErrorEquals":["Durable.Refused"],"Output":"{% $parse($states.errorOutput.Cause).Short.missing %}",
            "Next":"Done"}],"End":true},
        "Done":{"Type":"Succeed"}}}"#;
    cluster.handle().topics().create("payments", 1).await.unwrap();
    cluster.handle().workflows().deploy("receipt", definition).await.unwrap();
    cluster.until_idle().await;
    assert_eq!(cluster.handle().workflows().handle(&RECEIPT, "receipt-ada").result().await.unwrap(), 89);
    assert_eq!((ada.balance().await, cluster.records("payments").await.len()), (Ok(10), 1));
}

#[tokio::test]
async fn bad_calls_are_refused_with_their_reason() {
    let cluster = DurableCluster::start(1, &[Account::APP]).await;
    let longest = "k".repeat(KEY_BYTES_MAX);
    let large = format!(r#"{{"to":"{}"}}"#, "a".repeat(VALUE_BYTES_MAX));
    assert_eq!(cluster.of::<Account>().get(&longest).credit(1).await, Ok(1));
    for (kind, key, method, arguments, reason) in [
        ("account", &*(longest + "k"), "credit", "", "the key of an actor has 513 bytes, expected 1 to 512"),
        ("account", "ada", "balance", "", r#"it has the methods ["credit", "pay"]; hint: a method opts in"#),
        ("account", "ada", "credit", "", "argument cents is missing"),
        ("account", "ada", "credit", r#"{"cents":-1}"#, "argument cents: invalid value: integer `-1`, expected u64"),
        ("account", "ada", "credit", r#"{"cents":1,"cent":1}"#, r#"it has the arguments ["cents"], but not "cent""#),
        ("account", "ada", "credit", "[1]", "must be an object"),
        ("account", "ada", "pay", &large, "more than the limit of 262144"),
        ("acount", "ada", "credit", "", r#"no node that answers has the code of acount "ada""#),
    ] {
        let call = cluster.actors().call(kind, key, method, arguments.as_bytes());
        let error = call.timeout(Duration::from_secs(if kind == "acount" { 3 } else { 60 })).await.unwrap_err();
        assert!(error.to_string().contains(reason) || kind == "acount" && error.is_retryable(), "{error}");
    }
    assert_eq!(cluster.show("account", "ada").await, None);
}

/// Fails if a saturated core delays a few callers, if it doesn't limit the commits of many, or if a call is lost then.
#[tokio::test]
async fn saturated_core_limits_commits_only_for_many_callers() {
    let cluster = DurableCluster::start(1, &[Account::APP]).await;
    let waits = || cluster.counter("tiebeam_durable_commit_waits_total");
    let credit_all = async |keys: std::ops::Range<u32>, expected| {
        let credit = async |key: u32| cluster.of::<Account>().get(key.to_string()).credit(1).await;
        let balances = join_all(keys.map(credit)).await;
        assert!(balances.iter().all(|balance| *balance == Ok(expected)), "{balances:?}");
    };
    cluster.saturate();
    for round in 1..=50 {
        credit_all(0..3, round).await;
    }
    assert_eq!(waits(), 0);
    let mut rounds = 0;
    until("many commits have waited", async || {
        rounds += 1;
        credit_all(3..259, rounds).await;
        waits() >= 100
    })
    .await;
}

#[tokio::test]
async fn record_that_its_topic_refuses_is_a_dead_letter_and_holds_up_no_other() {
    let cluster = DurableCluster::start(1, &[Account::APP]).await;
    let topics = cluster.handle().topics();
    let limit = |bytes: usize| SettingChanges::new().set("max.message.bytes", bytes);
    topics.create("payments", 1).await.unwrap();
    topics.update("payments").settings(limit(184)).await.unwrap();
    // With this key, a record has room for only a few digits.
    let account = cluster.of::<Account>().get("a".repeat(32));
    account.credit(u64::MAX).await.unwrap();
    for cents in [1, 1_000_000_000_000_000_000, 2] {
        account.pay("bob", cents).await.unwrap();
    }
    let values = async || {
        cluster.until_idle().await;
        cluster.records("payments").await.into_iter().filter_map(|record| record.value).collect::<Vec<_>>()
    };
    assert_eq!(values().await, ["1", "2"]);
    let letters = async || cluster.actors().dead_letters("account", 0, 10).await.unwrap();
    let [letter] = &letters().await[..] else { panic!("there is one dead letter") };
    assert!(letter.error.ends_with("more than a batch of at most 184 has room for"), "{}", letter.error);

    topics.update("payments").settings(limit(1_024)).await.unwrap();
    let is_sent = async || {
        for letter in letters().await {
            cluster.actors().retry_dead_letter("account", letter.id).await.unwrap();
        }
        values().await.len() == 3
    };
    until("the outbox has seen the new limit", is_sent).await;
    assert_eq!(values().await, ["1", "2", "1000000000000000000"]);
}
