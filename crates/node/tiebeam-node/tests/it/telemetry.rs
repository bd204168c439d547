//! Queries the metrics of a program through the handle of its node.

use std::time::Duration;

use tiebeam_node::Node;
use tiebeam_node::metrics::{counter, histogram};
use tiebeam_node::telemetry::{MetricFunction, MetricQuery};

/// Fails if the metrics of the program aren't sampled, or if the first values of a series are lost.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn metrics_of_the_program_are_sampled() {
    // Recording before the start spares the wait for the second sample.
    tiebeam_node::collect_metrics();
    counter!("sold_total", "shop" => "Graz, \"Süd\"").increment(5);
    counter!("sold_total", "shop" => "Linz").increment(2);
    histogram!("sale_seconds").record(0.7);
    let node = Node::builder().in_memory().start().await.unwrap();
    let telemetry = node.handle().telemetry();
    let mut sampled = telemetry.samples().subscribe();
    let first = sampled.wait_for(|()| telemetry.samples().newest("sold_total").is_some());
    drop(tiebeam_node::world::timeout(Duration::from_secs(60), first).await.unwrap().unwrap());

    let sold = MetricQuery::new("sold_total").function(MetricFunction::Increase);
    assert_eq!(telemetry.query(&sold).await.unwrap().latest(), Some(7.0));
    assert_eq!(telemetry.query(&sold.label("shop", "Graz, \"Süd\"")).await.unwrap().latest(), Some(5.0));
    let median = MetricQuery::new("sale_seconds").function(MetricFunction::Percentile(50.0));
    assert_eq!(telemetry.query(&median).await.unwrap().latest(), Some(0.75));
    let list = telemetry.list(None).await.unwrap();
    assert!(list.metrics.iter().any(|metric| metric.name == "sold_total" && metric.labels == ["shop"]), "{list:?}");
    node.stop().await;
}
