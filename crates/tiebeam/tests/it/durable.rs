//! Tests durable actors on real nodes.

mod calls;
mod cluster;
mod events;
mod faults;
mod followers;
mod hosts;
mod ingress;
mod partitions;
mod rows;
mod sagas;
mod timers;
mod versions;

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tiebeam::durable::Tx;
use tiebeam::workflow::Workflow;

const RECEIPT: Workflow<u64, u64> = Workflow::deployed("receipt");

#[derive(Default, Serialize, Deserialize)]
struct Account {
    cents: u64,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum Refusal {
    Short { missing: u64 },
}

#[tiebeam::durable]
impl Account {
    #[call(http)]
    fn credit(&mut self, cents: u64) -> u64 {
        self.cents += cents;
        self.cents
    }

    /// Has all its effects before it fails.
    #[call(http)]
    fn pay(&mut self, tx: &mut Tx<Self>, to: String, cents: u64) -> Result<u64, Refusal> {
        let before = std::mem::take(&mut self.cents);
        tx.actor::<Self>(to).credit(cents);
        tx.publish("payments", &cents);
        tx.put_row("last", &cents);
        tx.timer("statement", Duration::from_secs(3_600)).credit(0);
        assert_ne!(cents, 13, "unlucky");
        self.cents = before.checked_sub(cents).ok_or_else(|| Refusal::Short { missing: cents - before })?;
        Ok(self.cents)
    }

    #[call]
    fn order_receipt(&self, tx: &mut Tx<Self>) {
        tx.start_workflow(&RECEIPT, format!("receipt-{}", tx.key()), &self.cents);
    }

    #[call]
    fn rally(&mut self, tx: &mut Tx<Self>, with: String, left: u32) {
        self.cents += 1;
        if let (Some(left), me) = (left.checked_sub(1), tx.key().to_owned()) {
            tx.actor::<Self>(with).rally(me, left);
        }
    }

    #[call]
    fn close(&self, tx: &mut Tx<Self>) {
        tx.delete();
    }

    #[call]
    const fn balance(&self) -> u64 {
        self.cents
    }
}
