//! Tests that work keeps its id while it waits, so that a restore repeats its effects under the same keys.

use std::sync::Arc;

use serde_json::json;
use tiebeam_world::ClusterClock;

use super::*;
use crate::replica::{MemoryLog, Replica};

fn actor() -> ActorId {
    ActorId::new("kind", "key")
}

fn database() -> Database {
    let rows = Overlay::new(Replica::Memory(Arc::new(MemoryLog::new()), ClusterClock::default()));
    Database::open(rows, actor().partition(), PARTITIONS)
}

fn id(number: u8) -> ItemId {
    ItemId::from_bytes([number; 16])
}

/// Returns a database whose actor has the number 1, and the timer `t`.
fn with_timer(trigger: Option<Trigger>, due_ms: i64, period_ms: Option<i64>) -> Database {
    let timer = json!({ "due_ms": due_ms, "period_ms": period_ms, "method": "m", "arguments": "{}" });
    let mut effects = Effects::default();
    effects.timers.insert("t".to_owned(), Some(serde_json::from_value(timer).unwrap()));

    let mut database = database();
    database.apply(&actor(), (1, 0), trigger, effects);
    database
}

fn tick_id(database: &Database) -> ItemId {
    database.tick_id(&actor(), 1, "t").unwrap()
}

#[tokio::test]
async fn signals_of_the_same_work_have_the_same_keys_and_no_two_share_one() {
    let keys = |trigger, payload: &str| {
        let signal = json!({ "workflow": "order", "id": "7", "name": "paid", "payload": payload });
        let mut effects = Effects::default();
        effects.signals = vec![serde_json::from_value(signal).unwrap(); 2];

        let mut database = database();
        database.apply(&actor(), (1, 0), Some(Trigger::Stored(trigger)), effects);
        let key = |(_, row)| if let Outgoing::Signal { key, .. } = row { key } else { panic!("{row:?}") };
        database.rows.all(OUTGOING).into_iter().map(key).collect::<Vec<_>>()
    };

    assert_eq!(keys(id(1), "5"), keys(id(1), "5"));
    assert_eq!(BTreeSet::from_iter([keys(id(1), "5"), keys(id(1), "6"), keys(id(2), "5")].concat()).len(), 6);
}

#[tokio::test]
async fn timer_that_is_set_again_later_is_the_same_work_only_if_a_call_has_set_it() {
    let is_same =
        |trigger| tick_id(&with_timer(Some(trigger), 10, None)) == tick_id(&with_timer(Some(trigger), 99, None));
    assert_eq!([Trigger::Call(id(1)), Trigger::Stored(id(1))].map(is_same), [true, false]);

    // Both are due in the same millisecond.
    let [one, other] = [1, 2].map(|number| tick_id(&with_timer(Some(Trigger::Stored(id(number))), 10, None)));
    assert_ne!(one, other);
}

#[tokio::test]
async fn each_tick_has_an_id_of_its_own_that_depends_on_its_due_time() {
    // Without a trigger, the timer is one from before cluster version 5.
    for trigger in [Some(Trigger::Call(id(1))), None] {
        let mut database = with_timer(trigger, 10, Some(10));
        let first = tick_id(&database);
        database.tick(&actor(), 1, "t", 12);

        assert_ne!(tick_id(&database), first);
        assert_eq!(tick_id(&database), tick_id(&with_timer(trigger, 20, Some(10))));
    }
}

#[tokio::test]
async fn message_keeps_its_id_as_a_dead_letter() {
    let mut database = database();
    let message = Message::new(actor(), "m".to_owned(), "{}".to_owned());
    database.deliver(0, 0, vec![(message, Some([7; 16]))]);
    while database.mailbox(&actor()).is_some() {
        database.fail(&actor(), &Stored::Mailbox, Failure { error: "no".to_owned(), cause: Cause::Error });
    }

    assert!(database.resolve("kind", database.last_number, true));
    assert_eq!(database.message_id(&actor(), 0), Some(id(7)));
}
