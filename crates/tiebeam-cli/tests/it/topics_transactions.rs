//! Tests `tiebeam transaction` against a real node.

use std::time::Duration;

use tiebeam_node::topics::transaction::TransactionError;
use tiebeam_node::wire::Role;
use tiebeam_testkit::Site;

use crate::topics_groups::topics_client;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn operator_finds_the_transaction_that_holds_up_readers_and_aborts_it() {
    let site = Site::new();
    let file = site.node(1, Role::Core);
    let _node = site.start(&file.text());
    file.until_ok(&["transaction", "list"]);
    file.run_ok(&["topic", "create", "orders"]);
    let topics = topics_client(&site, "shop", &file);
    let id = "shop/billing 1";
    let mut producer = topics.transactional_producer(id, Duration::from_mins(10)).await.unwrap();
    let mut transaction = producer.begin().await.unwrap();
    transaction.publish("orders", "open").await.unwrap();
    topics.publish("orders", "behind").await.unwrap();

    let (code, printed) = file.tiebeam(&["topic", "consume", "orders"]);
    assert_eq!(
        (code, printed.trim()),
        (0, "note: transaction shop/billing 1 is open, so records from its first one on are left out")
    );
    let listed = file.run_ok(&["transaction", "list", "--output", "json"]);
    assert!(listed.starts_with(r#"{"id":"shop/billing 1","state":"open","age_ms":"#), "{listed}");
    assert!(listed.trim().ends_with(r#""timeout_ms":600000,"partitions":{"orders":[0]}}"#), "{listed}");

    file.run_ok(&["transaction", "abort", id]);
    assert_eq!(file.tiebeam(&["topic", "consume", "orders"]), (0, "behind\n".to_owned()));
    assert_eq!(file.run_ok(&["transaction", "list", "--output", "json"]), "");
    assert!(matches!(transaction.commit().await, Err(TransactionError::Fenced)));
    for id in [id, "unknown"] {
        let (code, printed) = file.tiebeam(&["transaction", "abort", id]);
        assert!(code == 1 && printed.contains("has no open transaction"), "{printed}");
    }
}
