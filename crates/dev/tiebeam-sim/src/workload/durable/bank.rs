//! A bank of durable actors. The chaos test of the testbed uses this file too.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures::future::try_join_all;
use serde::{Deserialize, Serialize};
use tiebeam_history::transfers::{Booking, Transfer};
use tiebeam_node::durable::{Durable, DurableActors, DurableCode, DurableError, Tx};
use tiebeam_node::topics::{ReadOptions, Start, Topics};

pub(crate) const CODE: DurableCode = Account::APP;

/// The topic that gets the events of all accounts.
pub(crate) const TOPIC: &str = "bookings";

const ACCOUNTS: u64 = 10_000;

/// Every account begins with this much.
const FIRST_CENTS: i64 = 100;

#[derive(Default, Serialize, Deserialize)]
struct Account {
    change: i64,
}

#[derive(Serialize, Deserialize)]
struct Booked {
    transfer: u64,
    cents: i64,
}

#[tiebeam_macros::durable(events = "bookings", vis = pub(self))]
impl Account {
    #[call]
    fn pay(&self, tx: &mut Tx<Self>, transfer: u64, to: String, cents: i64) -> Result<(), ()> {
        if FIRST_CENTS + self.change < cents {
            return Err(());
        }
        tx.emit(Booked { transfer, cents: -cents });
        // Some transfers pass through a timer.
        match transfer % 4 {
            0 => tx.timer(transfer.to_string(), Duration::from_millis(300)).forward(transfer, to, cents),
            _ => self.forward(tx, transfer, to, cents),
        }
        Ok(())
    }

    #[call]
    fn forward(&self, tx: &mut Tx<Self>, transfer: u64, to: String, cents: i64) {
        tx.actor::<Self>(to).credit(transfer, cents);
    }

    #[call]
    fn credit(&self, tx: &mut Tx<Self>, transfer: u64, cents: i64) {
        tx.emit(Booked { transfer, cents });
    }

    #[call]
    const fn change(&self) -> i64 {
        self.change
    }

    #[fold]
    const fn book(&mut self, event: Booked) {
        self.change += event.cents;
    }
}

/// Draws a transfer. Half of the accounts in them are among ten, which run out of money now and then.
pub(crate) fn draw(mut random: impl FnMut() -> u64) -> Transfer {
    let mut account = || (random() % if random().is_multiple_of(2) { 10 } else { ACCOUNTS }).to_string();
    Transfer { from: account(), to: account(), cents: 1 + (random() % 40).cast_signed(), is_done: None }
}

/// Asks for a transfer. Returns whether it was done, or `None` if that is unknown.
///
/// # Errors
/// An error that no fault explains.
pub(crate) async fn pay(actors: &DurableActors, id: u64, transfer: &Transfer) -> anyhow::Result<Option<bool>> {
    let call = actors.of::<Account>().get(&transfer.from).pay(id, &transfer.to, transfer.cents);
    match if id.is_multiple_of(3) { call.idempotency_key(id.to_string()) } else { call }.await {
        Ok(()) => Ok(Some(true)),
        Err(DurableError::NoAnswer(_)) => Ok(None),
        Err(DurableError::Refused(()) | DurableError::Unavailable(_) | DurableError::NeedsUpgrade(_)) => {
            Ok(Some(false))
        }
        Err(error) => Err(error.into()),
    }
}

/// Reads the stored balances and the projection, unless some work is still under way.
pub(crate) async fn audit(
    actors: &DurableActors,
    topics: &Topics,
) -> anyhow::Result<(Vec<Booking>, BTreeMap<String, i64>)> {
    let overview = actors.overview().await?;
    let is_idle = overview.kinds.iter().all(|kind| kind.messages + kind.timers + kind.dead_letters == 0);
    anyhow::ensure!(is_idle && overview.outboxes.is_empty(), "work is left: {overview:?}");

    let mut changes = BTreeMap::<String, i64>::new();
    loop {
        let page = actors.list(Account::KIND, changes.keys().next_back().map_or("", |last| last), 200).await?;
        if page.is_empty() {
            break;
        }

        let read =
            try_join_all(page.iter().map(|account| actors.of::<Account>().get(&account.key).change().into_future()));
        changes.extend(page.iter().map(|account| account.key.clone()).zip(read.await?));
    }

    let mut bookings = Vec::new();
    let mut cursor = topics.cursor(TOPIC, Start::Beginning, None).await?;
    let end = topics.cursor(TOPIC, Start::End, None).await?;
    while cursor.0.iter().any(|(partition, offset)| *offset < end.0[partition]) {
        let page = topics.read(TOPIC, &cursor, &ReadOptions::default()).await?;
        for (_, record) in &page.records {
            let text = |bytes: Option<&Bytes>| String::from_utf8_lossy(bytes.map_or(&[], |bytes| bytes)).into_owned();
            let Booked { transfer, cents } = serde_json::from_str(&text(record.value.as_ref()))?;
            let number = text(record.header("event-number")).parse()?;
            bookings.push(Booking { account: text(record.key.as_ref()), number, transfer, cents });
        }
        cursor = page.next;
    }

    Ok((bookings, changes))
}
