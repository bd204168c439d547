//! Tests timers, retries and dead letters.

use std::time::Duration;

use futures::future::try_join_all;
use serde::{Deserialize, Serialize};
use tiebeam::durable::{DurableError, Tx};
use tiebeam_testkit::until;

use super::cluster::DurableCluster;

const PERIOD: Duration = Duration::from_millis(100);

#[derive(Default, Serialize, Deserialize)]
struct Bell {
    /// The note of each ring, or the ticks that were missed before it.
    rings: Vec<u64>,
    is_broken: bool,
}

#[tiebeam::durable]
impl Bell {
    #[call]
    fn set(&self, tx: &mut Tx<Self>, name: String, delay_ms: u64, note: u64) {
        tx.timer(name, Duration::from_millis(delay_ms)).ring(note);
    }

    #[call]
    fn cancel(&self, tx: &mut Tx<Self>, name: String) {
        tx.cancel_timer(name);
    }

    #[call]
    fn repeat(&self, tx: &mut Tx<Self>) {
        tx.every("tick", PERIOD).tick();
    }

    #[call]
    fn tick(&mut self, tx: &Tx<Self>) {
        self.rings.push(tx.missed_ticks());
    }

    #[call]
    fn tell(&self, tx: &mut Tx<Self>, to: Vec<String>, notes: Vec<u64>) {
        to.iter().for_each(|to| notes.iter().for_each(|note| tx.actor::<Self>(to).ring(*note)));
    }

    /// A broken bell can't ring odd notes.
    #[call]
    fn ring(&mut self, note: u64) -> Result<(), String> {
        self.rings.push(note);
        if self.is_broken && note % 2 == 1 { Err(format!("note {note} is stuck")) } else { Ok(()) }
    }

    #[call]
    const fn set_broken(&mut self, is_broken: bool) {
        self.is_broken = is_broken;
    }

    #[call]
    fn rings(&self) -> Vec<u64> {
        self.rings.clone()
    }
}

#[tokio::test]
async fn timer_is_replaced_or_cancelled_by_its_name_and_many_fire_once_each() {
    let cluster = DurableCluster::start(1, &[Bell::APP]).await;
    let bells = cluster.of::<Bell>();
    let bell = bells.get("door");
    bell.set("replaced", 3_600_000, 1).await.unwrap();
    bell.set("cancelled", 3_600_000, 2).await.unwrap();
    bell.set("replaced", 0, 3).await.unwrap();
    bell.cancel("cancelled").await.unwrap();
    let set = |number: u64| bells.get((number % 20).to_string()).set(number.to_string(), 500, number).into_future();
    try_join_all((0..3_000).map(set)).await.unwrap();
    until("all have fired", async || cluster.actors().overview().await.unwrap().kinds[0].timers == 0).await;
    let mut rings =
        try_join_all((0..20).map(|key| bells.get(key.to_string()).rings().into_future())).await.unwrap().concat();
    rings.sort_unstable();
    assert!(rings.into_iter().eq(0..3_000));
    assert_eq!(bell.rings().await, Ok(vec![3]));
}

#[tokio::test]
async fn ticks_of_an_outage_become_one_that_knows_their_number() {
    let mut cluster = DurableCluster::start(1, &[]).await;
    cluster.start_with_code("edge-1", &[Bell::APP]).await;
    let bell = cluster.of::<Bell>().get("tower");
    bell.repeat().await.unwrap();
    cluster.stop_node("edge-1").await;
    let before = cluster.state("bell", "tower").await["rings"].as_array().unwrap().len();
    cluster.stop_node("core-1").await;
    tiebeam_world::sleep(20 * PERIOD).await;
    cluster.start_with_code("core-1", &[Bell::APP]).await;
    let bell = cluster.of::<Bell>().get("tower");
    until("it ticks on", async || bell.rings().await.unwrap().len() > before + 3).await;
    let rings = bell.rings().await.unwrap();
    assert!(rings[before] >= 19, "{rings:?}");
}

#[tokio::test]
async fn failing_message_holds_up_only_its_mailbox_and_becomes_a_dead_letter() {
    let cluster = DurableCluster::start(1, &[Bell::APP]).await;
    let bells = cluster.of::<Bell>();
    let actors = cluster.actors();
    let broken = bells.get("broken");
    let others: Vec<String> = (0..40).map(|key| key.to_string()).collect();
    broken.set_broken(true).await.unwrap();
    broken.set("kept", 0, 5).await.unwrap();
    broken.set("replaced", 0, 7).await.unwrap();
    bells.get("sender").tell([vec!["broken".to_owned()], others.clone()].concat(), vec![0, 1, 2]).await.unwrap();
    for key in &others {
        until("the others have all notes", async || bells.get(key).rings().await == Ok(vec![0, 1, 2])).await;
    }
    broken.set("replaced", 3_600_000, 8).await.unwrap();

    until("both are dead letters", async || actors.dead_letters("bell", 0, 10).await.unwrap().len() == 2).await;
    until("the next message is handled", async || broken.rings().await == Ok(vec![0, 2])).await;
    let mut letters = actors.dead_letters("bell", 0, 10).await.unwrap();
    letters.sort_by_key(|letter| letter.what.clone());
    let described: Vec<_> =
        letters.iter().map(|of| format!("{} {} {}: {}", of.key, of.what, of.data, of.error)).collect();
    let expected = [
        r#"broken ring {"note":1}: it returned the error "note 1 is stuck""#,
        r#"broken ring of the timer kept {"note":5}: it returned the error "note 5 is stuck""#,
    ];
    assert_eq!(described, expected);
    let timers = cluster.show("bell", "broken").await.unwrap().timers;
    assert_eq!(timers.iter().map(|of| (&*of.name, of.message.attempts)).collect::<Vec<_>>(), [("replaced", 0)]);

    broken.set_broken(false).await.unwrap();
    actors.retry_dead_letter("bell", letters[0].id).await.unwrap();
    actors.discard_dead_letter("bell", letters[1].id).await.unwrap();
    assert!(matches!(actors.retry_dead_letter("bell", letters[0].id).await, Err(DurableError::NotFound(_))));
    cluster.until_idle().await;
    assert_eq!((broken.rings().await, actors.overview().await.unwrap().kinds[0].dead_letters), (Ok(vec![0, 2, 1]), 0));
}
