//! The service that reserves seats, on an edge node. Its journal is a topic, so its state survives the node.
//!
//! A change is on the disks of a majority before it is answered. Opening the producer fences an earlier inventory that
//! still runs elsewhere, so only one at a time can write the journal and reserve seats.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tiebeam_node::actor::{
    Actor, CallError, ChildSpec, Ctx, Deferred, Dispatch, ExitReason, Handler, MessageTable, Offer, ReplyTo,
};
use tiebeam_node::cluster::services::{InstanceSpec, Policy, ServiceClient, ServiceError};
use tiebeam_node::topics::Offset;
use tiebeam_node::topics::batch::Record;
use tiebeam_node::topics::producer::{Producer, ProducerConfig};
use tiebeam_node::wire::codec;
use tiebeam_node::workflow::{Backoff, StepError};
use tiebeam_node::{AppError, Handle};

use super::topics::INVENTORY_TOPIC;

/// Name of the service, of its deployment, of its actor and of its producer.
pub(crate) const NAME: &str = "inventory";
/// The offer by which the cluster starts the inventory on an edge.
const OFFER: Offer<Inventory, ()> = Offer::checked(NAME);
/// Version of records in the journal.
const VERSION: u8 = 1;
/// How long one call waits for its answer.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// Pauses between failed calls.
const RETRY_BACKOFF: Backoff = Backoff { first: Duration::from_millis(50), max: Duration::from_secs(1) };

/// Reserves a seat. The same key always gets the same one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Reserve {
    pub(super) key: String,
    pub(super) flight: String,
}

/// Releases the seat of a reservation. If it arrives before its reservation, that one gets no seat.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Release {
    pub(super) key: String,
}

/// Requests the [`Count`].
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct GetCount;

/// The counters of the inventory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Count {
    /// Seats that are reserved now.
    pub(super) held: u64,
    /// All reservations that were ever made.
    pub(super) reserved: u64,
    /// Repeated calls since this inventory started.
    pub(super) repeated: u64,
}

/// An entry of the journal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Change {
    Reserve(Reserve),
    Release(Release),
}

/// The reservation of one key.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Reservation {
    /// The seat, if one was reserved.
    number: Option<String>,
    released: bool,
}

/// The reservations. They result from the journal alone.
#[derive(Debug, Default)]
struct Seats {
    seats: BTreeMap<String, Reservation>,
    reserved: u64,
}

impl Seats {
    fn apply(&mut self, change: &Change) {
        match change {
            Change::Reserve(Reserve { key, flight }) if !self.seats.contains_key(key) => {
                self.reserved += 1;
                let number = Some(format!("{flight}, seat {}", self.reserved));
                self.seats.insert(key.clone(), Reservation { number, released: false });
            }
            Change::Reserve(_) => {}
            Change::Release(Release { key }) => {
                self.seats.entry(key.clone()).or_insert(Reservation { number: None, released: true }).released = true;
            }
        }
    }

    fn held(&self) -> u64 {
        self.seats.values().filter(|seat| !seat.released).count() as u64
    }

    /// Returns the answer to a repeated reservation.
    fn reservation(&self, key: &str) -> Option<String> {
        self.seats.get(key).map(|seat| seat.number.clone().unwrap_or_default())
    }

    fn is_released(&self, key: &str) -> bool {
        self.seats.get(key).is_some_and(|seat| seat.released)
    }
}

/// A change that waits for the journal, with the reply address of its caller.
enum Waiting {
    Reserve(Reserve, ReplyTo<String>),
    Release(Release, ReplyTo<()>),
}

impl Waiting {
    fn change(&self) -> Change {
        match self {
            Self::Reserve(reserve, _) => Change::Reserve(reserve.clone()),
            Self::Release(release, _) => Change::Release(release.clone()),
        }
    }
}

pub(super) struct Inventory {
    journal: Producer,
    seats: Seats,
    repeated: u64,
    /// Changes that arrive during a write. The next write has all of them.
    next: Vec<Waiting>,
    writing: Option<Vec<Waiting>>,
}

/// The result of a write to the journal.
struct Written(Result<(), AppError>);

impl Actor for Inventory {
    type Args = Handle;

    async fn init(handle: Handle, _: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        let failed = |e: AppError| ExitReason::Other(e.to_string());
        // Opens the producer first: nobody else can write the journal then, so its length doesn't change during the
        // replay.
        let journal = handle.producer(INVENTORY_TOPIC, NAME, ProducerConfig::default()).await;
        let journal = journal.map_err(|e| failed(e.into()))?;
        let length = journal.appended(0).await.map_err(|e| failed(e.into()))?;
        let seats = replay(&handle, length).await.map_err(failed)?;
        tracing::info!(records = length, held = seats.held(), "inventory restored from its journal");
        Ok(Self { journal, seats, repeated: 0, next: Vec::new(), writing: None })
    }

    fn table() -> MessageTable<Self> {
        MessageTable::new().call_deferred::<Reserve>(1).call_deferred::<Release>(2).call::<GetCount>(3)
    }
}

/// Reads the first `length` records of the journal.
async fn replay(handle: &Handle, length: u64) -> Result<Seats, AppError> {
    let topic = handle.catalog().find(INVENTORY_TOPIC).await?.ok_or("topic of the inventory is gone")?;
    let mut reader = handle.reader(topic.partitions.first().ok_or("topic of the inventory is empty")?);
    let mut seats = Seats::default();
    let mut at = Offset::ZERO;
    while at.get() < length {
        for batch in reader.fetch(at, Duration::from_secs(1)).await? {
            for record in batch.records().filter(|record| record.offset >= at) {
                seats.apply(&codec::decode(VERSION, &record.value.unwrap_or_default())?);
            }
            at = batch.end_offset();
        }
    }
    Ok(seats)
}

impl Inventory {
    /// Writes all waiting changes, unless a write is in progress.
    fn write(&mut self, ctx: &mut Ctx<Self>) {
        if self.writing.is_some() || self.next.is_empty() {
            return;
        }

        let writing = std::mem::take(&mut self.next);
        let records: Vec<Record> = writing.iter().map(|waiting| record(&waiting.change())).collect();
        self.writing = Some(writing);

        let journal = self.journal.clone();
        let addr = ctx.addr();
        ctx.spawn_task(async move {
            let written = async {
                for record in records {
                    journal.send_to(0, record).await?;
                }
                Ok::<_, AppError>(journal.flush().await?)
            };
            let written = written.await;
            addr.cast(Written(written)).await;
        });
    }
}

fn record(change: &Change) -> Record {
    let value = Bytes::from(codec::encode(VERSION, change));
    Record { timestamp_ms: tiebeam_node::world::wall_clock_ms(), value: Some(value), ..Record::default() }
}

impl Deferred<Reserve> for Inventory {
    type Reply = String;

    async fn handle_call(&mut self, reserve: Reserve, reply_to: ReplyTo<String>, ctx: &mut Ctx<Self>) {
        if let Some(seat) = self.seats.reservation(&reserve.key) {
            self.repeated += 1;
            return reply_to.send(seat);
        }
        self.next.push(Waiting::Reserve(reserve, reply_to));
        self.write(ctx);
    }
}

impl Deferred<Release> for Inventory {
    type Reply = ();

    async fn handle_call(&mut self, release: Release, reply_to: ReplyTo<()>, ctx: &mut Ctx<Self>) {
        if self.seats.is_released(&release.key) {
            self.repeated += 1;
            return reply_to.send(());
        }
        self.next.push(Waiting::Release(release, reply_to));
        self.write(ctx);
    }
}

impl Handler<GetCount> for Inventory {
    type Reply = Count;

    async fn handle(&mut self, _: GetCount, _: &mut Ctx<Self>) -> Count {
        Count { held: self.seats.held(), reserved: self.seats.reserved, repeated: self.repeated }
    }
}

impl Handler<Written> for Inventory {
    type Reply = ();

    async fn handle(&mut self, Written(result): Written, ctx: &mut Ctx<Self>) {
        if let Err(error) = result {
            // The journal may have part of the write, so the inventory must restart and read it again.
            return ctx.stop(ExitReason::Other(error.to_string()));
        }
        for waiting in self.writing.take().into_iter().flatten() {
            self.seats.apply(&waiting.change());
            match waiting {
                Waiting::Reserve(Reserve { key, .. }, reply_to) => {
                    reply_to.send(self.seats.reservation(&key).unwrap_or_default());
                }
                Waiting::Release(_, reply_to) => reply_to.send(()),
            }
        }
        self.write(ctx);
    }
}

/// Lets the cluster place the inventory on this node. The node then registers it as a service.
pub(super) fn offer(handle: &Handle) {
    let offered = handle.clone();
    handle.system().offer(&OFFER, move |()| offered.clone());
}

/// Returns the deployment of the inventory. It is exclusive, because two instances would fence each other in turn.
pub(crate) fn deployment() -> serde_json::Value {
    serde_json::json!({
        "name": NAME,
        "exclusive": true,
        "actor": { "offer": NAME },
        "update": { "healthy_after": "1s" },
    })
}

/// Starts the inventory on this node, without a deployment, if it doesn't run yet.
pub(super) async fn start(handle: &Handle) -> Result<(), AppError> {
    if handle.system().whereis(NAME).is_none() {
        let shared = handle.clone();
        let child = ChildSpec::new(NAME, move |starter| {
            let handle = shared.clone();
            async move {
                let inventory = starter.named(NAME).spawn::<Inventory>(handle.clone()).await?;
                if let Err(error) = handle.cluster().services().register(InstanceSpec::new(NAME, NAME), &inventory) {
                    let _ = inventory.stop(ExitReason::Normal).await;
                    return Err(ExitReason::other(error));
                }
                Ok(inventory)
            }
        });
        handle.supervise(child.permanent()).await?;
    }
    Ok(())
}

/// Calls the inventory on whichever node it runs. Clones share the cached location.
#[derive(Clone, Debug)]
pub(super) struct Client(ServiceClient<Inventory>);

impl Client {
    pub(super) fn new(handle: &Handle) -> Self {
        Self(handle.cluster().services().client(NAME, Policy::default()))
    }

    /// Repeats a call until there is an answer. The keys make repetitions safe.
    pub(super) async fn call<M, Mode>(&self, message: M) -> Result<<Inventory as Dispatch<M, Mode>>::Answer, StepError>
    where
        Inventory: Dispatch<M, Mode>,
        M: Clone + Send + 'static,
        Mode: 'static,
    {
        let mut failures = 0;
        loop {
            match self.0.call(message.clone(), CALL_TIMEOUT).await {
                Ok(answer) => return Ok(answer),
                Err(error @ ServiceError::Call { error: CallError::Incompatible, .. }) => {
                    return Err(StepError::Permanent(error.to_string()));
                }
                Err(error) => tracing::debug!(%error, "inventory gave no answer, calling again"),
            }
            tiebeam_node::world::sleep(RETRY_BACKOFF.delay(failures, tiebeam_node::world::random())).await;
            failures = failures.saturating_add(1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reserve(key: &str) -> Change {
        Change::Reserve(Reserve { key: key.to_owned(), flight: "UA1".to_owned() })
    }

    fn release(key: &str) -> Change {
        Change::Release(Release { key: key.to_owned() })
    }

    /// Would fail if a repeated call gave out a second seat, or took one back that another key holds.
    #[test]
    fn repetition_changes_nothing() {
        let mut seats = Seats::default();
        for change in [reserve("a"), reserve("a"), reserve("b"), release("b"), release("b")] {
            seats.apply(&change);
        }
        assert_eq!((seats.held(), seats.reserved), (1, 2));
        assert_eq!(seats.reservation("a").as_deref(), Some("UA1, seat 1"));
    }

    /// A compensation can overtake the reservation that it undoes; the seat must not be held for ever.
    #[test]
    fn reservation_after_its_release_holds_nothing() {
        let mut seats = Seats::default();
        seats.apply(&release("a"));
        seats.apply(&reserve("a"));
        assert_eq!((seats.held(), seats.reserved), (0, 0));
    }

    #[test]
    fn journal_bytes_are_golden() {
        assert_eq!(codec::encode(VERSION, &release("k")), [1, 1, 1, b'k']);
        assert_eq!(codec::encode(VERSION, &reserve("k")), [1, 0, 1, b'k', 3, b'U', b'A', b'1']);
    }
}
