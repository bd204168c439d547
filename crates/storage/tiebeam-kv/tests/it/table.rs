use futures::FutureExt;
use serde::{Deserialize, Serialize};
use tiebeam_kv::table::{Row, RowChange};

use crate::store::Store;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Account {
    id: String,
    city: String,
    cents: i64,
}

impl Row for Account {
    const TABLE: &'static str = "accounts";

    fn key(&self) -> String {
        self.id.clone()
    }

    fn indexes(&self) -> Vec<(&'static str, String)> {
        vec![("city", self.city.clone())]
    }
}

fn account(id: &str, city: &str, cents: i64) -> Account {
    Account { id: id.to_owned(), city: city.to_owned(), cents }
}

/// Fails if an index still finds a row by an old value, or if a slash ends a value.
#[tokio::test]
async fn rows_are_found_by_their_current_values() {
    let store = Store::start().await;
    let table = store.kv.table::<Account>();
    for row in [account("a/b", "Ulm", 1), account("c", "Ulm", 2), account("d", "Ulm/Neu", 3)] {
        table.write(&row).await.unwrap();
    }
    assert_eq!(table.find("city", "Ulm").await.unwrap(), [account("a/b", "Ulm", 1), account("c", "Ulm", 2)]);
    table.write(&account("c", "Bern", 2)).await.unwrap();
    assert_eq!(table.find("city", "Ulm").await.unwrap(), [account("a/b", "Ulm", 1)]);
    assert_eq!(table.find("city", "Bern").await.unwrap(), [account("c", "Bern", 2)]);
    assert!(table.delete("c").await.unwrap() && !table.delete("c").await.unwrap());
    assert_eq!(table.find("city", "Bern").await.unwrap(), []);
    assert_eq!(table.list("").await.unwrap(), [account("a/b", "Ulm", 1), account("d", "Ulm/Neu", 3)]);
    assert!(store.kv.list("tables/accounts/by/city/Bern").await.unwrap().is_empty());
}

/// Fails if two transactions can read the same row and both write it, which would change the total.
#[tokio::test]
async fn concurrent_transfers_keep_the_total() {
    let store = Store::start().await;
    let table = store.kv.table::<Account>();
    for id in ["0", "1", "2"] {
        table.write(&account(id, "Ulm", 100)).await.unwrap();
    }

    let movers: Vec<_> = (0..6)
        .map(|mover: usize| {
            let kv = store.new_handle();
            tiebeam_world::spawn("test.mover", async move {
                for step in 0..10 {
                    let from = (mover + step) % 3;
                    let to = (mover + step + 1) % 3;
                    let moved = kv.transaction(|rows| {
                        async move {
                            let mut payer = rows.read::<Account>(&from.to_string()).await?.unwrap();
                            let mut payee = rows.read::<Account>(&to.to_string()).await?.unwrap();
                            payer.cents -= 7;
                            payee.cents += 7;
                            rows.write(&payer).await?;
                            rows.write(&payee).await
                        }
                        .boxed()
                    });
                    moved.await.unwrap();
                }
            })
        })
        .collect();

    for mover in movers {
        mover.await.unwrap();
    }
    let cents: Vec<i64> = table.list("").await.unwrap().iter().map(|row| row.cents).collect();
    assert_eq!(cents.iter().sum::<i64>(), 300, "{cents:?}");
}

#[tokio::test]
async fn changes_arrive_by_row_and_reach_the_mirror() {
    let store = Store::start().await;
    let table = store.kv.table::<Account>();
    table.write(&account("a", "Ulm", 1)).await.unwrap();
    let mirror = table.mirror().await.unwrap();
    let mut changed = table.watch().await.unwrap();
    assert_eq!(mirror.get("a").as_deref(), Some(&account("a", "Ulm", 1)));
    table.write(&account("b/c", "Bern", 2)).await.unwrap();
    let expected = RowChange { key: "b/c".to_owned(), row: Some(account("b/c", "Bern", 2)) };
    assert_eq!(changed.next().await.unwrap(), [expected]);
    table.delete("a").await.unwrap();
    assert_eq!(changed.next().await.unwrap(), [RowChange { key: "a".to_owned(), row: None }]);
    while mirror.get("a").is_some() || mirror.select(|row| row.city == "Bern").len() != 1 {
        tiebeam_world::sleep(std::time::Duration::from_millis(1)).await;
    }
}
