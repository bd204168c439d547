//! Tests durable actors together with workflows, in the test kit.
#![expect(deprecated, reason = "the former ways to run steps and children must keep working")]

use std::collections::HashSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tiebeam::durable::{DurableActors, DurableError, DurableTestKit, Tx};
use tiebeam::workflow::{Registry, Signal, Wf, WorkflowError};

use super::{Account, RECEIPT};

const DAY: Duration = Duration::from_secs(24 * 60 * 60);
const NUMBER: Signal<u32> = Signal::new("number");

#[derive(Default, Serialize, Deserialize)]
struct Stock {
    held: usize,
}

#[tiebeam::durable(kind = "stock")]
impl Stock {
    #[call]
    fn begin(&self, tx: &mut Tx<Self>, id: String, count: u32) {
        tx.start_workflow(&COLLECT, id, &count);
    }

    #[call]
    fn count(&self, tx: &mut Tx<Self>, id: String, count: u32) {
        for number in 0..count {
            tx.signal_workflow(&COLLECT, &id, &NUMBER, &number);
        }
    }

    #[call]
    fn begin_and_count(&self, tx: &mut Tx<Self>, id: String, count: u32) {
        self.begin(tx, id.clone(), count);
        self.count(tx, id, count);
    }

    #[call]
    fn send_unwanted(&self, tx: &mut Tx<Self>, id: String) {
        tx.signal_workflow(&COLLECT, id, "unwanted", &());
    }

    #[call]
    fn hold(&mut self, tx: &mut Tx<Self>) {
        self.held += 1;
        tx.timer("expiry", 30 * DAY).expire();
    }

    #[call]
    fn expire(&self, tx: &mut Tx<Self>) {
        tx.signal_workflow("reserve", "order-1", "number", &0);
    }

    #[call]
    fn release(&mut self, tx: &mut Tx<Self>) {
        self.held -= 1;
        tx.publish("released", &self.held);
    }

    #[call]
    fn hold_all(&mut self, items: HashSet<u32>) -> usize {
        assert!(!items.is_empty(), "a bug");
        self.held += items.len();
        self.held
    }
}

/// The next deployment of [`Stock`], with another argument and without the bug.
#[derive(Default, Serialize, Deserialize)]
struct NewStock {
    held: usize,
}

#[tiebeam::durable(kind = "stock")]
impl NewStock {
    #[call]
    fn hold_all(&mut self, items: HashSet<u32>, _note: Option<String>) -> usize {
        self.held += items.len();
        self.held
    }
}

#[tiebeam::workflow]
async fn collect(wf: Wf, count: u32) -> Result<Vec<u32>, WorkflowError> {
    let mut numbers = Vec::new();
    for _ in 0..count {
        numbers.push(wf.receive(&NUMBER).await);
    }
    Ok(numbers)
}

#[tiebeam::workflow]
async fn reserve(wf: Wf, item: String, actors: DurableActors) -> Result<(), WorkflowError> {
    let stock = actors.of::<Stock>().get(item);
    let held = stock.clone();
    wf.call("hold", async |call| Ok(stock.hold().idempotency_key(call.key).await?))
        .compensate(async move |undo| Ok(held.release().idempotency_key(undo.own_key).await?))
        .await?;
    wf.receive(&NUMBER).await;
    Err(WorkflowError::abort("expired"))
}

fn registry(actors: DurableActors) -> Registry {
    Registry::new().with(COLLECT).with(RESERVE.with_context(actors))
}

async fn start() -> DurableTestKit {
    DurableTestKit::start(&[Stock::APP, Account::APP], registry).await
}

#[tokio::test(start_paused = true)]
async fn timer_of_an_actor_ends_a_saga_after_a_month_and_a_restart() {
    let mut kit = start().await;
    let order = kit.workflows().start(&RESERVE, "order-1", &"pear".to_owned()).await.unwrap();
    kit.skip(DAY).await;
    kit.restart().await;
    let error = order.result().await.unwrap_err().to_string();
    assert!(error.contains("expired"), "{error}");
    assert_eq!(kit.elapsed().as_secs() / DAY.as_secs(), 30);
    let records = kit.records("released").await;
    assert_eq!(Vec::from_iter(records.iter().map(|record| (&*record.key, &*record.value))), [("pear", "0")]);
}

#[tokio::test(start_paused = true)]
async fn instance_exists_when_the_caller_gets_its_reply() {
    let kit = start().await;
    let pear = kit.durable::<Stock>().get("pear");
    // This signal has no instance, so the outbox pauses between its attempts.
    pear.count("missing", 1).await.unwrap();
    kit.skip(Duration::from_secs(1)).await;
    pear.begin("a", 1).await.unwrap();
    let instance = kit.workflows().handle(&COLLECT, "a");
    instance.signal(&NUMBER, &7).await.unwrap();
    assert_eq!(instance.result().await.unwrap(), [7]);
}

#[tokio::test(start_paused = true)]
async fn reply_does_not_wait_for_a_missing_definition_whose_task_later_calls_the_actor() {
    let kit = start().await;
    kit.durable::<Account>().get("ada").order_receipt().await.unwrap();
    assert_eq!(kit.elapsed().as_secs(), 0);
    let definition = r#"{"StartAt":"Credit","States":{"Credit":{"Type":"Task","Resource":"durable:account/credit",
        "Parameters":{"Key":"ada","Arguments":{"cents":5}},"End":true}}}"#;
    kit.workflows().deploy("receipt", definition).await.unwrap();
    kit.skip(Duration::from_secs(60)).await;
    assert_eq!(kit.workflows().handle(&RECEIPT, "receipt-ada").result().await.unwrap(), 5);
}

#[tokio::test(start_paused = true)]
async fn signals_follow_their_start_in_order_and_count_once_after_a_restart() {
    let mut kit = start().await;
    let pear = kit.durable::<Stock>().get("pear");
    // This signal keeps the later rows in the outbox, so the next engine sends them again.
    pear.count("late", 1).await.unwrap();
    pear.begin_and_count("a", 20).await.unwrap();
    kit.restart().await;
    let late = kit.workflows().start(&COLLECT, "late", &1).await.unwrap();
    assert_eq!(late.result().await.unwrap(), [0]);
    assert_eq!(kit.workflows().handle(&COLLECT, "a").result().await.unwrap(), Vec::from_iter(0..20_u32));
    kit.skip(Duration::from_secs(60)).await;
    assert!(kit.workflows().unread_signals("a").await.unwrap().is_empty());
    assert!(kit.durable_actors().dead_letters("stock", 0, 9).await.unwrap().is_empty());
}

#[tokio::test(start_paused = true)]
async fn signal_without_a_receiver_is_a_dead_letter_that_can_be_retried() {
    let kit = start().await;
    kit.workflows().start(&COLLECT, "ended", &0).await.unwrap().result().await.unwrap();
    kit.workflows().start(&RESERVE, "other", &"plum".to_owned()).await.unwrap();
    for id in ["missing", "ended", "other"] {
        kit.durable::<Stock>().get("pear").count(id, 1).await.unwrap();
    }
    kit.skip(Duration::from_secs(60)).await;
    let letters = kit.durable_actors().dead_letters("stock", 0, 9).await.unwrap();
    let expected = [
        r#"there is no workflow "missing""#,
        r#"workflow "ended" is completed, so it can't be signalled"#,
        r#"workflow "other" is an instance of reserve, not of collect"#,
    ];
    assert_eq!(Vec::from_iter(letters.iter().map(|letter| &*letter.error)), expected);
    let instance = kit.workflows().start(&COLLECT, "missing", &1).await.unwrap();
    kit.durable_actors().retry_dead_letter("stock", letters[0].id).await.unwrap();
    assert_eq!(instance.result().await.unwrap(), [0]);
}

#[tokio::test(start_paused = true)]
async fn full_inbox_holds_up_the_outbox_only_for_a_minute() {
    let kit = start().await;
    kit.workflows().start(&COLLECT, "full", &1).await.unwrap();
    while kit.workflows().signal("full", "unwanted", "null").await.is_ok() {}
    kit.durable::<Stock>().get("pear").send_unwanted("full").await.unwrap();
    for (waiting, dead) in [(1, 0), (0, 1)] {
        kit.skip(Duration::from_secs(40)).await;
        let overview = kit.durable_actors().overview().await.unwrap();
        assert_eq!((overview.outboxes.len(), overview.kinds[0].dead_letters), (waiting, dead));
    }
}

#[tokio::test(start_paused = true)]
async fn equal_calls_count_once_across_a_deployment_and_a_panic_is_not_remembered() {
    let mut kit = start().await;
    let old = kit.durable::<Stock>().get("pear");
    let new = kit.durable::<NewStock>().get("pear");
    let items = || (0..50).collect::<HashSet<u32>>();
    assert_eq!(old.hold_all(items()).idempotency_key("a").await, Ok(50));
    assert_eq!(new.hold_all(items(), None).await, Ok(100));
    assert!(matches!(new.hold_all(items(), Some("ripe".to_owned())).await, Err(DurableError::Invalid(_))));
    assert!(matches!(old.hold_all(HashSet::new()).idempotency_key("b").await, Err(DurableError::Failed(_))));

    kit.restart_with(&[NewStock::APP], registry).await;
    assert_eq!(new.hold_all(items(), None).idempotency_key("a").await, Ok(50));
    assert_eq!(new.hold_all(HashSet::new(), None).idempotency_key("b").await, Ok(100));
}
