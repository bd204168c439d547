//! A cluster that was founded with more than 16 partitions.

use std::collections::BTreeSet;

use futures::future::try_join_all;
use tiebeam::cluster::TestCluster;
use tiebeam::topics::SettingChanges;
use tiebeam::{Handle, NodeBuilder};
use tiebeam_testkit::Wait;

use super::{Account, RECEIPT};

const WAIT: Wait = Wait::secs(120);
const KEY: &str = "cluster.workflow_partitions";
const ACCOUNTS: u64 = 100;

fn with_partitions(count: u32) -> impl Fn(NodeBuilder) -> NodeBuilder {
    move |node| node.app(Account::APP).set(KEY, count)
}

async fn start(edges: usize) -> TestCluster {
    TestCluster::start(1, edges, |_, node| with_partitions(64)(node)).await.unwrap()
}

async fn balances(node: &Handle) -> Vec<u64> {
    let balance = async |key: u64| node.durable::<Account>().get(key.to_string()).balance().await;
    try_join_all((0..ACCOUNTS).map(balance)).await.unwrap()
}

#[tokio::test]
async fn actors_and_workflows_reach_each_other_in_all_partitions_and_the_number_cannot_change() {
    let mut cluster = start(1).await;
    let edge = cluster.node("edge-1");
    let definition = r#"{"StartAt":"Done","States":{"Done":{"Type":"Succeed"}}}"#;
    edge.workflows().deploy("receipt", definition).await.unwrap();

    // Each account counts one call and one message, and then starts a workflow.
    let account = |key: u64| edge.durable::<Account>().get((key % ACCOUNTS).to_string());
    let rally = async |key: u64| account(key).rally(((key + 1) % ACCOUNTS).to_string(), 1).await;
    try_join_all((0..ACCOUNTS).map(rally)).await.unwrap();
    WAIT.until("all messages arrive", async || balances(&edge).await == [2; ACCOUNTS as usize]).await;
    try_join_all((0..ACCOUNTS).map(async |key| account(key).order_receipt().await)).await.unwrap();

    let workflows = edge.workflows();
    let ids: Vec<_> = (0..ACCOUNTS).map(|key| format!("receipt-{key}")).collect();
    for id in &ids {
        WAIT.until("the workflow ends", async || workflows.handle(&RECEIPT, id).result().await.ok() == Some(2)).await;
    }
    let used: BTreeSet<_> = ids.iter().map(|id| workflows.partition_of(id)).collect();
    assert!(workflows.partition_count() == 64 && used.range(16..).count() > 16, "{used:?}");

    let refused = cluster.update("core-1", with_partitions(16)).await.unwrap_err();
    assert!(tiebeam_world::error_chain(&refused).contains("was founded with 64, which can't change"), "{refused:?}");
    cluster.update("core-1", with_partitions(64)).await.unwrap();
    cluster.ready().await;
    assert_eq!(balances(&edge).await, [2; ACCOUNTS as usize]);
}

#[tokio::test]
async fn dead_letters_of_all_partitions_have_their_own_ids() {
    let cluster = start(0).await;
    let core = cluster.node("core-1");
    core.topics().create("payments", 1).await.unwrap();
    core.topics().update("payments").settings(SettingChanges::new().set("max.message.bytes", 184)).await.unwrap();

    // The key makes each record too large.
    let pay = async |key: u64| core.durable::<Account>().get(format!("{key:0200}")).pay("bank".to_owned(), 0).await;
    try_join_all((0..ACCOUNTS).map(pay)).await.unwrap();

    let actors = core.durable_actors();
    let letters = async || actors.dead_letters("account", 0, 1_000).await.unwrap();
    WAIT.until("all records are refused", async || letters().await.len() == ACCOUNTS as usize).await;
    for letter in letters().await {
        actors.discard_dead_letter("account", letter.id).await.unwrap();
    }
    assert!(letters().await.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn program_that_joins_a_directory_gets_the_number_of_its_core() {
    let dir = tempfile::tempdir().unwrap();
    let core = tiebeam::Node::builder().dir(dir.path()).set(KEY, 32).start().await.unwrap();
    let edge = tiebeam::Node::builder().join(dir.path()).start().await.unwrap();
    assert_eq!(edge.handle().workflows().partition_count(), 32);
    edge.stop().await;
    core.stop().await;
}
