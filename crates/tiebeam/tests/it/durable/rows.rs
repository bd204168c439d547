//! Tests rows, beside the store and on an edge.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tiebeam::durable::limits::VALUE_BYTES_MAX;
use tiebeam::durable::{DurableError, Tx};

use super::cluster::DurableCluster;

type Changes = Vec<(String, Option<String>)>;

#[derive(Default, Serialize, Deserialize)]
struct Shelf {
    weight: f64,
}

#[tiebeam::durable]
impl Shelf {
    /// Changes rows, and then reads one and a range.
    #[call]
    fn change(
        &self,
        tx: &mut Tx<Self>,
        changes: Changes,
        key: String,
        limit: usize,
    ) -> (Option<String>, Vec<(String, String)>) {
        for (key, value) in changes {
            match value {
                Some(value) => tx.put_row(key, &value),
                None => tx.delete_row(key),
            }
        }
        (tx.row(&key), tx.rows(&key[..1], Some(&key), limit))
    }

    #[call]
    fn fill(&self, tx: &mut Tx<Self>, first: u32, count: u32, bytes: usize) {
        (first..first + count).for_each(|key| tx.put_row(format!("{key:06}"), &"a".repeat(bytes)));
    }

    #[call]
    fn count(&self, tx: &Tx<Self>) -> usize {
        tx.rows::<String>("", None, usize::MAX).len()
    }

    #[call]
    fn count_each(&self, tx: &Tx<Self>, prefixes: Vec<String>) -> usize {
        prefixes.iter().map(|prefix| tx.rows::<String>(prefix, None, 50).len()).sum()
    }

    #[call]
    fn reset(&self, tx: &mut Tx<Self>) {
        tx.delete();
        tx.put_row("first", &1);
    }

    #[call]
    fn divide(&mut self, by: f64) {
        self.weight /= by;
    }
}

async fn rows_behave_like_a_map(cluster: &DurableCluster) {
    let shelf = cluster.of::<Shelf>().get("map");
    let mut model = BTreeMap::new();
    let mut state = 1_u64;
    let mut random = |below: u64| {
        state = state * 16_807 % 2_147_483_647;
        state % below
    };
    for round in 0..150 {
        let changes: Changes =
            (0..random(8)).map(|_| (random(300).to_string(), (random(3) > 0).then(|| round.to_string()))).collect();
        for (key, value) in changes.clone() {
            drop(match value {
                Some(value) => model.insert(key, value),
                None => model.remove(&key),
            });
        }
        let key = random(300).to_string();
        let limit = random(60) as usize;
        let range = model.clone().into_iter().filter(|(other, _)| *other > key && other[..1] == key[..1]).take(limit);
        let expected = (model.get(&key).cloned(), range.collect());
        assert_eq!(shelf.change(changes, key, limit).await, Ok(expected), "round {round}");
    }
}

async fn limits_fail_the_method(cluster: &DurableCluster) {
    let [many, large] = ["many", "large"].map(|key| cluster.of::<Shelf>().get(key));
    let reason = |result: Result<(), DurableError>| result.unwrap_err().to_string();
    for first in [0, 10_000, 20_000] {
        many.fill(first, 10_000, 10).await.unwrap();
    }
    assert_eq!(many.count().await, Ok(30_000));
    assert!(reason(many.fill(0, 20_000, 10).await).contains("the effects of one method exceed"));
    assert!(reason(large.fill(0, 1, VALUE_BYTES_MAX).await).contains("the row has 262146 bytes of JSON"));
    for first in [0, 7, 14] {
        large.fill(first, 7, VALUE_BYTES_MAX - 2).await.unwrap();
    }
    assert!(reason(large.count().await.map(drop)).contains("more than 4194304 bytes of rows"));
    // The large rows that follow a prefix don't count, also not on an edge.
    let prefixes = (0..21).rev().map(|key| format!("{key:06}/")).collect();
    assert_eq!(large.count_each(prefixes).await, Ok(0));
    assert!(reason(large.reset().await).contains("is written after tx.delete()"));
    assert!(reason(large.divide(0.0).await).contains("is not a finite number"));
    assert_eq!((cluster.actors().delete("shelf", "many").await, many.count().await), (Ok(true), Ok(0)));
    many.fill(5, 1, 1).await.unwrap();
    assert_eq!(many.count().await, Ok(1));
}

#[tokio::test]
async fn rows_work_beside_the_store() {
    let cluster = DurableCluster::start(1, &[Shelf::APP]).await;
    rows_behave_like_a_map(&cluster).await;
    limits_fail_the_method(&cluster).await;
}

#[tokio::test]
async fn rows_work_on_an_edge() {
    let mut cluster = DurableCluster::start(1, &[]).await;
    cluster.start_with_code("edge-1", &[Shelf::APP]).await;
    rows_behave_like_a_map(&cluster).await;
    limits_fail_the_method(&cluster).await;
}
