//! Tests that the code which users write first compiles, and does what it says.

use std::error::Error;
use std::time::Duration;

use futures::FutureExt;
use serde::{Deserialize, Serialize};
use tiebeam::cluster::singletons::Singleton;
use tiebeam::cluster::virtual_actors::{HostingConfig, Kind};
use tiebeam::kv::table::{Row, TableError};
use tiebeam::{ExitReason, Node};

struct Tally(u64);

#[tiebeam::actor]
impl Tally {
    fn init(first: String) -> Result<Self, Box<dyn Error>> {
        if first.is_empty() {
            return Err(ExitReason::Ignore.into());
        }
        Ok(Self(first.parse()?))
    }

    #[call(tag = 1)]
    fn add(&mut self, by: u64) -> u64 {
        self.0 += by;
        self.0
    }

    #[cast(tag = 2)]
    fn reset(&mut self) {
        self.0 = 0;
    }
}

#[tokio::test]
async fn init_fails_with_any_error_and_keeps_an_exit_reason() {
    let spawn = async |first: &str| super::system(1).spawn::<Tally>(first.to_owned()).await.err();
    assert_eq!(spawn("x").await, Some(ExitReason::Other("invalid digit found in string".into())));
    assert_eq!((spawn("").await, spawn("1").await), (Some(ExitReason::Ignore), None));
}

#[tokio::test]
async fn virtual_actors_and_singletons_have_the_methods_of_their_actor() {
    const TALLIES: Kind<Tally> = Kind::new("tallies");
    const TOTAL: Singleton<Tally> = Singleton::new("total");
    let node = Node::builder().in_memory().start().await.unwrap();
    let actors = node.handle().cluster().virtual_actors();
    let singletons = node.handle().cluster().singletons();
    actors.host(&TALLIES, HostingConfig::default(), |activation| activation.key.to_string()).await.unwrap();
    singletons.host(&TOTAL, None, |_| "7".to_owned()).await.unwrap();
    let patience = Duration::from_secs(60);
    let tally = actors.actor_ref(&TALLIES, "40");
    assert_eq!(tally.add(2).timeout(patience).await.unwrap(), 42);
    tally.reset().await.unwrap();
    assert_eq!(tally.add(1).await.unwrap(), 1);
    assert_eq!(singletons.actor_ref(&TOTAL).add(1).timeout(patience).await.unwrap(), 8);
    node.stop().await;
}

#[derive(Serialize, Deserialize)]
struct Ticket(String);

impl Row for Ticket {
    const TABLE: &'static str = "tickets";

    fn key(&self) -> String {
        self.0.clone()
    }
}

#[derive(Debug)]
enum BookingError {
    Taken,
    Store,
}

impl From<TableError> for BookingError {
    fn from(_: TableError) -> Self {
        Self::Store
    }
}

#[tokio::test]
async fn keys_take_borrowed_values_and_leases_and_transactions_return_the_callers_error() {
    let node = Node::builder().in_memory().start().await.unwrap();
    let kv = node.handle().kv();
    let text = String::from("a b");
    let word = text.split(' ').next().unwrap();
    let lease = kv.lease(Duration::from_secs(60)).await.unwrap();
    kv.put("text", &text).await.unwrap();
    kv.put("word", &word).lease(&lease).await.unwrap();
    kv.put("bytes", b"c").await.unwrap();
    let values =
        async || kv.list("").await.unwrap().into_iter().filter(|pair| ["bytes", "text", "word"].contains(&&*pair.key));
    assert!(values().await.map(|pair| pair.value).eq(["c", "a b", "a"]));
    lease.revoke().await.unwrap();
    kv.delete("text").await.unwrap();
    assert!(values().await.map(|pair| pair.key).eq(["bytes"]));

    let booked = kv.try_transaction(|rows| {
        async move {
            rows.write(&Ticket("1A".into())).await?;
            Err::<(), _>(BookingError::Taken)
        }
        .boxed()
    });
    assert!(matches!(booked.await, Err(BookingError::Taken)));
    assert!(kv.table::<Ticket>().read("1A").await.unwrap().is_none());
    node.stop().await;
}
