//! The durable actor that a route calls.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tiebeam_node::durable::{DurableCode, Tx};

use super::ledger::Item;

pub(super) const CODE: DurableCode = Relay::APP;

/// The target of the route.
pub(super) const METHOD: &str = "relay/receive";

#[derive(Default, Serialize, Deserialize)]
struct Relay {
    received: u64,
}

#[tiebeam_macros::durable(kind = "relay", vis = pub(self))]
impl Relay {
    #[call(http)]
    fn receive(&mut self, tx: &mut Tx<Self>, number: usize, topic: String) {
        self.received += 1;
        if number.is_multiple_of(3) {
            self.forward(tx, number, topic);
        } else if number.is_multiple_of(2) {
            tx.timer(self.received.to_string(), Duration::from_millis(300)).forward(number, topic);
        } else {
            tx.actor::<Self>("last").forward(number, topic);
        }
    }

    #[call]
    fn forward(&self, tx: &mut Tx<Self>, number: usize, topic: String) {
        tx.publish(topic, &Item { number });
    }
}
