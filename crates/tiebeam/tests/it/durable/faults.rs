//! Tests durable actors while their nodes are killed.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader};
use std::process::Stdio;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::future::{join, join_all};
use serde::{Deserialize, Serialize};
use tiebeam::durable::Tx;
use tiebeam::topics::Record;
use tiebeam::topics::producer::ProducerConfig;
use tiebeam_testkit::{built_program, until};

use super::Account;
use super::cluster::DurableCluster;

/// Fails if a call whose answer was lost runs again, or if a message or a record is lost or repeated.
#[tokio::test]
async fn transfers_happen_once_while_a_core_and_an_edge_are_killed() {
    const ACCOUNTS: u64 = 20;
    const EACH: u64 = 30;
    let mut cluster = DurableCluster::start(3, &[]).await;
    cluster.start_with_code("edge-1", &[Account::APP]).await;
    cluster.start_with_code("edge-2", &[Account::APP]).await;
    until("the topic is there", async || cluster.handle().topics().create("payments", 3).await.is_ok()).await;
    let accounts = cluster.of::<Account>();
    let paid = AtomicU64::new(0);
    let patience = Duration::from_secs(170);
    let payer = async |from: u64| {
        let account = accounts.get(from.to_string());
        account.credit(100).timeout(patience).await.unwrap();
        for round in 1..=EACH {
            account.pay(((from + round) % ACCOUNTS).to_string(), 1).timeout(patience).await.unwrap();
            paid.fetch_add(1, Ordering::Relaxed);
        }
    };
    let kills = async {
        for (node, after) in [("core-2", 100), ("edge-1", 300)] {
            until("transfers are under way", async || paid.load(Ordering::Relaxed) >= after).await;
            cluster.kill(node);
        }
    };
    join(join_all((0..ACCOUNTS).map(payer)), kills).await;
    cluster.until_idle().await;
    for key in 0..ACCOUNTS {
        assert_eq!(accounts.get(key.to_string()).balance().await, Ok(100), "account {key}");
    }
    assert_eq!(cluster.records("payments").await.len() as u64, ACCOUNTS * EACH);
}

#[tokio::test]
async fn call_is_not_answered_without_a_majority_to_commit_it() {
    let mut cluster = DurableCluster::start(3, &[Account::APP]).await;
    // So many that the first core leads the partitions of some.
    let accounts: Vec<_> = (0..100).map(|key| cluster.of::<Account>().get(key.to_string())).collect();
    let credit_all = async |seconds| {
        join_all(accounts.iter().map(async |of| of.credit(1).timeout(Duration::from_secs(seconds)).await)).await
    };
    assert!(credit_all(170).await.iter().all(|balance| *balance == Ok(1)));
    cluster.kill("core-2");
    cluster.kill("core-3");
    // Their threads may still finish what they have begun.
    tiebeam_world::sleep(Duration::from_millis(200)).await;
    assert_eq!(credit_all(2).await.into_iter().flatten().count(), 0);
}

/// The test acts as another leader, which has published a record and couldn't commit that it has.
#[tokio::test]
async fn record_that_another_leader_has_published_is_not_published_again() {
    let cluster = DurableCluster::start(1, &[Account::APP]).await;
    let topics = cluster.handle().topics();
    let ada = cluster.of::<Account>().get("ada");
    topics.create("payments", 1).await.unwrap();
    ada.credit(9).await.unwrap();
    ada.pay("bob", 1).await.unwrap();
    cluster.until_idle().await;
    for partition in 0..16 {
        let name = format!("tiebeam-durable-{partition}");
        let producer = topics.named_producer("payments", &name, ProducerConfig::default()).await.unwrap();
        if producer.appended(0).await.unwrap() == 1 {
            producer.send(Record::new("by the other leader")).await.unwrap();
            producer.flush().await.unwrap();
        }
    }
    for cents in [2, 3] {
        ada.pay("bob", cents).await.unwrap();
    }
    cluster.until_idle().await;
    let values: Vec<_> = cluster.records("payments").await.into_iter().map(|record| record.value.unwrap()).collect();
    assert_eq!(values, ["1", "by the other leader", "3"]);
}

#[tokio::test]
async fn call_that_runs_again_after_a_restore_publishes_the_same_item() {
    // The second cluster stands for one whose backup lacks the calls.
    let mut published = Vec::new();
    for keys in [["a", "b"], ["a", "c"]] {
        let cluster = DurableCluster::start(1, &[Account::APP]).await;
        let topics = cluster.handle().topics();
        topics.create("payments", 1).await.unwrap();
        let ada = cluster.of::<Account>().get("ada");
        ada.credit(9).await.unwrap();
        for key in keys {
            ada.pay("bob", 1).idempotency_key(key).await.unwrap();
        }

        cluster.until_idle().await;
        for record in cluster.records("payments").await {
            published.push(topics.idempotency_key("payments", 0, &record).await.unwrap());
        }
    }
    let [a, b, a_again, c] = &published[..] else { panic!("{published:?}") };
    assert!(a == a_again && a != b && a != c && b != c, "{published:?}");
}

#[derive(Default, Serialize, Deserialize)]
struct Reminder;

#[tiebeam::durable]
impl Reminder {
    /// Sends equal records by a timer, by messages within its partition, and by messages to another one.
    #[call]
    fn begin(&self, tx: &mut Tx<Self>) {
        tx.timer("soon", Duration::from_millis(1)).remind();
        for to in ["ada", "ada", "bob", "bob"] {
            tx.actor::<Self>(to).remind();
        }
    }

    #[call]
    fn remind(&self, tx: &mut Tx<Self>) {
        tx.publish("reminders", "pay");
    }
}

#[tokio::test]
async fn timers_and_messages_that_run_again_after_a_restore_publish_the_same_items() {
    // The second cluster stands for one whose backup lacks the calls.
    let mut published = Vec::new();
    for keys in [["a", "b"], ["a", "c"]] {
        let cluster = DurableCluster::start(1, &[Reminder::APP]).await;
        let topics = cluster.handle().topics();
        topics.create("reminders", 1).await.unwrap();
        for (count, key) in [5, 10].into_iter().zip(keys) {
            cluster.of::<Reminder>().get("ada").begin().idempotency_key(key).await.unwrap();
            until("all are published", async || cluster.records("reminders").await.len() == count).await;
        }

        let mut items = BTreeSet::new();
        for record in cluster.records("reminders").await {
            items.insert(topics.idempotency_key("reminders", 0, &record).await.unwrap());
        }
        assert_eq!(items.len(), 10);
        published.push(items);
    }
    assert_eq!(published[0].intersection(&published[1]).count(), 5);
}

#[test]
fn example_of_a_cart_is_short_and_survives_sigkill() {
    assert!(include_str!("../../../examples/durable_cart.rs").lines().count() <= 40);
    let dir = tempfile::tempdir().unwrap();
    let run = |item: &str| {
        let mut command = built_program("examples/durable_cart");
        let mut cart = command.arg(item).current_dir(&dir).stdout(Stdio::piped()).spawn().unwrap();
        let line = BufReader::new(cart.stdout.take().unwrap()).lines().next();
        cart.kill().unwrap();
        cart.wait().unwrap();
        line.unwrap().unwrap()
    };
    assert_eq!([run("pears"), run("figs")], [r#"["pears"]"#, r#"["pears", "figs"]"#]);
}
