//! A node's access to the cluster, and to the state of the run.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use anyhow::ensure;
use tiebeam_node::Handle;
use tiebeam_topics::batch::Record;
use tiebeam_topics::item::ItemId;
use tiebeam_topics::{Position, PublishError, Topics};
use tiebeam_world::{error_chain, lock};

use super::confirmations::Confirmations;
use super::ledger::{Item, Ledger, Location, Time};
use super::link::{Link, topic_name};
use super::service::Service;
use crate::environment::Environment;

/// A link refuses one of this many items at first.
pub(super) const REFUSED_ONE_IN: usize = 7;

/// A consumer or a queue's worker can't handle one of this many items for [`BUSY_TIME`]. Later records overtake it.
const BUSY_ONE_IN: usize = 6;

pub(super) const BUSY_TIME: Duration = Duration::from_secs(2);

/// The number of different keys of records.
const KEYS: usize = 5;

/// The state of a run outside of the nodes, so that it outlasts their crashes.
#[derive(Debug, Default)]
pub(super) struct Shared {
    pub(super) ledger: Mutex<Ledger>,
    pub(super) confirmations: Mutex<Confirmations>,
    /// The records of routes that were counted as confirmations. A topic is read many times.
    pub(super) copies: Mutex<BTreeSet<(Location, Item)>>,
    pub(super) service: Mutex<Service>,
    /// All requests of tasks that wait for a callback.
    pub(super) callbacks: Mutex<Vec<Callback>>,
    /// The indexes of the links that aren't paused.
    pub(super) running: Mutex<BTreeSet<usize>>,
    /// The indexes of the links whose routes the operator has repaired, so that they refuse nothing.
    pub(super) repaired: Mutex<BTreeSet<usize>>,
    /// The time and the data of the events that the ledger knows. Their ids change with a restore.
    pub(super) events: Mutex<BTreeSet<(i64, String)>>,
    /// The items that each link has refused.
    refused: Mutex<BTreeSet<(usize, Item)>>,
    /// The time until which each link is too busy for an item.
    busy_until: Mutex<BTreeMap<(usize, Item), Time>>,
}

/// A request to pass an item on, and to report that with the token.
#[derive(Clone, Debug)]
pub(super) struct Callback {
    pub(super) link: Link,
    pub(super) item: Item,
    pub(super) key: String,
    pub(super) token: String,
    pub(super) is_done: bool,
}

/// Publishes items through one node, and keeps their trails.
#[derive(Clone)]
pub(super) struct Client {
    pub(super) handle: Handle,
    pub(super) env: Arc<Environment>,
    pub(super) shared: Arc<Shared>,
}

impl Client {
    pub(super) const fn topics(&self) -> &Topics {
        self.handle.topics()
    }

    pub(super) fn ledger(&self) -> MutexGuard<'_, Ledger> {
        lock(&self.shared.ledger)
    }

    pub(super) fn now(&self) -> Time {
        Time(self.env.now())
    }

    pub(super) fn is_running(&self, link: Link) -> bool {
        lock(&self.shared.running).contains(&link.index)
    }

    /// Adds what this node has done with an item to its trail.
    pub(super) fn note(&self, item: Item, text: &str) {
        self.ledger().note(self.now(), item, format!("{} {text}", self.handle.name()));
    }

    /// Publishes a new item to the first topic.
    pub(super) async fn feed(self) -> anyhow::Result<()> {
        let item = self.ledger().offer();
        let location = self.publish(0, item, record(item)).await?;
        self.ledger().accept(self.now(), item, location);
        Ok(())
    }

    /// Hands an item to the next topic or to the service, with its idempotency key.
    pub(super) async fn pass_on(&self, link: Link, item: Item, key: &str) -> anyhow::Result<()> {
        if !link.is_last {
            self.note(item, &format!("passes it on with the key {key}"));
            return self.publish(link.index + 1, item, copy(item, key)).await.map(drop);
        }

        self.note(item, &format!("calls the service with the key {key}"));
        self.ledger().deliver(self.now(), item);
        let called = lock(&self.shared.service).call(item, key);
        self.expect(item, called);
        Ok(())
    }

    /// Ends the run if a task for `item` has the key of an earlier one, but not its body.
    pub(super) fn compare_body(&self, item: Item, key: &str, body: &str) {
        let compared = lock(&self.shared.service).compare_body(key, body);
        self.expect(item, compared);
    }

    /// Records that a link has finished the record at `source`.
    pub(super) fn confirm(&self, at: Time, item: Item, source: Location) {
        let confirmed = lock(&self.shared.confirmations).confirm(at, item, source);
        self.expect(item, confirmed);
    }

    /// Ends the run if an item has broken a rule.
    fn expect(&self, item: Item, result: Result<(), impl Error>) {
        if let Err(error) = result {
            self.ledger().culprit.get_or_insert(item);
            self.env.fail(error.to_string());
        }
    }

    async fn publish(&self, topic: usize, item: Item, record: Record) -> anyhow::Result<Location> {
        let name = topic_name(topic);
        let published = self.topics().publish(&name, record).await;
        let note =
            |error: &PublishError| self.note(item, &format!("can't publish it to {name}: {}", error_chain(error)));
        let Position { partition, offset } = published.inspect_err(note)?;
        let location = Location { topic, partition, offset: offset.get() };
        self.note(item, &format!("has published it at {location}"));
        Ok(location)
    }

    /// Fails for some items, but only the first time that the link asks.
    pub(super) fn approve(&self, link: Link, item: Item) -> anyhow::Result<()> {
        if item.number % REFUSED_ONE_IN == link.index && lock(&self.shared.refused).insert((link.index, item)) {
            self.note(item, &format!("refuses it in {}", link.name()));
            anyhow::bail!("item {} is refused once", item.number);
        }
        Ok(())
    }

    /// Fails for some items, until [`BUSY_TIME`] after the link has first asked.
    pub(super) fn admit(&self, link: Link, item: Item) -> anyhow::Result<()> {
        if item.number % BUSY_ONE_IN != link.index {
            return Ok(());
        }

        let now = self.now();
        let end = Time(now.0 + BUSY_TIME.as_nanos() as u64);
        let until = *lock(&self.shared.busy_until).entry((link.index, item)).or_insert(end);
        ensure!(now >= until, "{} is too busy for item {} until {until}", link.name(), item.number);
        Ok(())
    }

    /// Returns the item of a record. Any other record, such as one of an aborted transaction, ends the run.
    pub(super) fn item(&self, record: &Record) -> anyhow::Result<Item> {
        let decode = || {
            let item = serde_json::from_slice(record.value.as_deref().unwrap_or_default())?;
            ensure!(self.ledger().was_offered(item), "its number is unknown");
            Ok(item)
        };
        decode().inspect_err(|error| self.env.fail(format!("a reader got {record:?}, which is no item: {error}")))
    }
}

/// Returns the record with which a link passes an item on. All records with one `key` count as one item.
pub(super) fn copy(item: Item, key: &str) -> Record {
    let mut record = record(item);
    ItemId::derive("chain", &[key.as_bytes()]).attach(&mut record);
    record
}

fn record(item: Item) -> Record {
    Record::new(serde_json::json!(item).to_string()).with_key((item.number % KEYS).to_string())
}
