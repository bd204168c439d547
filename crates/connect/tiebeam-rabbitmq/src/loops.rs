//! Keeps messages from returning to a topic or an exchange through which they have passed.
//!
//! Bridges add `PLACE#CHECKSUM` to the header `tiebeam-via`. An outbound bridge adds its name and id, and an inbound
//! one a hash of the broker, the exchange and the routing key. The checksum is that of the body and the id, so that a
//! new message isn't left out because a program has copied the headers of an old one.

use std::collections::HashMap;

use sha2::{Digest, Sha256};
use tiebeam_bridge::{BridgeContext, BridgeError};
use tiebeam_topics::batch::{Header, Record};

use crate::message::MESSAGE_ID;

pub(crate) const VIA: &str = "tiebeam-via";

/// The most places in the header. Older ones are dropped. A longer loop isn't recognised.
const PLACES_MAX: usize = 32;

/// The longest place that can be a bridge.
const PLACE_BYTES_MAX: usize = 300;

/// The most bridges whose topic an inbound bridge remembers.
const KNOWN_MAX: usize = 1_024;

/// The size of the cache of [`ExchangePlaces`].
const EXCHANGE_SLOTS: usize = 64;

/// A direct-mapped cache of [`exchange_place`], which saves a SHA-256 for each message with a recent routing key.
pub(crate) struct ExchangePlaces {
    broker: String,
    slots: Vec<Option<Slot>>,
}

#[derive(Clone)]
struct Slot {
    exchange: Vec<u8>,
    routing_key: Vec<u8>,
    place: String,
}

impl ExchangePlaces {
    pub(crate) fn new(broker: String) -> Self {
        Self { broker, slots: vec![None; EXCHANGE_SLOTS] }
    }

    pub(crate) fn get(&mut self, exchange: &[u8], routing_key: &[u8]) -> &str {
        let slot = &mut self.slots[crc32c::crc32c(routing_key) as usize % EXCHANGE_SLOTS];
        slot.take_if(|slot| slot.exchange != exchange || slot.routing_key != routing_key);
        let new = || {
            let place = exchange_place(&self.broker, exchange, routing_key);
            Slot { exchange: exchange.to_vec(), routing_key: routing_key.to_vec(), place }
        };
        &slot.get_or_insert_with(new).place
    }
}

/// Returns the place of an exchange for one routing key.
fn exchange_place(broker: &str, exchange: &[u8], routing_key: &[u8]) -> String {
    let mut hash = Sha256::new();
    for part in [broker.as_bytes(), exchange, routing_key] {
        hash.update((part.len() as u64).to_be_bytes());
        hash.update(part);
    }
    format!("{:016x}", hash.finalize()[8..16].iter().fold(0, |number, byte| number << 8 | u64::from(*byte)))
}

/// Stores which topic an outbound bridge reads, and returns its place. The names of clusters and topics can't serve as
/// places, since two clusters that exchange messages may have the same ones.
pub(crate) async fn register(context: &BridgeContext, topic: &str) -> Result<String, BridgeError> {
    let stored = context.kv.put(&topic_key(context), topic.as_bytes().to_vec()).await;
    stored.map_err(|error| BridgeError::new("the bridge's topic can't be stored", &error))?;
    Ok(format!("{}/{:x}", context.name, context.id))
}

/// Returns whether an earlier run of an outbound bridge has called [`register`].
pub(crate) async fn is_registered(context: &BridgeContext) -> Result<bool, BridgeError> {
    let stored = context.kv.get(&topic_key(context)).await;
    Ok(stored.map_err(|error| BridgeError::new("the bridge's topic can't be read", &error))?.is_some())
}

/// The places through which a record has passed with its present value and id.
pub(crate) struct Via<'a> {
    /// Oldest first.
    pub(crate) places: Vec<&'a str>,
    checksum: String,
}

impl<'a> Via<'a> {
    pub(crate) fn of(record: &'a Record) -> Self {
        let checksum = checksum(record, record.header(MESSAGE_ID).map_or(&[], |id| id));
        let header = record.header(VIA).and_then(|via| str::from_utf8(via).ok()).unwrap_or_default();
        let hops = header.rsplit(',').take(PLACES_MAX);
        let mut places: Vec<_> = hops.filter_map(|hop| hop.strip_suffix(&checksum)).collect();
        places.reverse();
        Self { places, checksum }
    }

    /// Returns the same places for a record that is about to get an id.
    pub(crate) fn with_id(self, record: &Record, id: &str) -> Self {
        Self { checksum: checksum(record, id.as_bytes()), ..self }
    }

    /// Returns the header of a record that has also passed through `place`.
    pub(crate) fn header_after(&self, place: &str) -> String {
        let hops = || self.places.iter().copied().chain([place]);
        let mut header = String::with_capacity(hops().map(|hop| hop.len() + self.checksum.len() + 1).sum());
        header.extend(hops().flat_map(|hop| [hop, &self.checksum, ","]));
        header.pop();
        header
    }
}

/// Notes that a record has passed through `place`.
pub(crate) fn add_place(record: &mut Record, place: &str) {
    let value = Some(Via::of(record).header_after(place).into());
    record.headers.retain(|header| header.key != VIA);
    record.headers.push(Header { key: VIA.to_owned(), value });
}

/// Recognises the messages that outbound bridges of this cluster have read from one topic.
pub(crate) struct Exporters<'a> {
    context: &'a BridgeContext,
    topic: &'a str,
    known: HashMap<String, bool>,
}

impl<'a> Exporters<'a> {
    pub(crate) fn new(context: &'a BridgeContext, topic: &'a str) -> Self {
        Self { context, topic, known: HashMap::new() }
    }

    pub(crate) async fn have_sent(&mut self, record: &Record) -> Result<bool, BridgeError> {
        if record.header(VIA).is_none() {
            return Ok(false);
        }
        for place in Via::of(record).places {
            if self.reads_topic(place).await? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn reads_topic(&mut self, place: &str) -> Result<bool, BridgeError> {
        if let Some(known) = self.known.get(place) {
            return Ok(*known);
        }

        let is_valid = place.len() <= PLACE_BYTES_MAX && !place.contains(char::is_control);
        let bridge = place.split_once('/').filter(|_| is_valid);
        let Some((name, Ok(id))) = bridge.map(|(name, id)| (name.to_owned(), u64::from_str_radix(id, 16))) else {
            return Ok(false);
        };

        let stored = self.context.kv.get(&topic_key(&BridgeContext { name, id, ..self.context.clone() })).await;
        let stored = stored.map_err(|error| BridgeError::new("outbound bridges can't be looked up", &error))?;
        let reads_topic = stored.is_some_and(|pair| pair.value == self.topic.as_bytes());

        if self.known.len() >= KNOWN_MAX {
            self.known.clear();
        }
        self.known.insert(place.to_owned(), reads_topic);
        Ok(reads_topic)
    }
}

fn topic_key(context: &BridgeContext) -> String {
    format!("{}topic", context.key_prefix())
}

fn checksum(record: &Record, id: &[u8]) -> String {
    format!("#{:08x}", crc32c::crc32c_append(crc32c::crc32c(record.value.as_deref().unwrap_or_default()), id))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Bridges of other releases read this header.
    #[test]
    fn header_has_its_recorded_form_and_counts_only_for_the_same_body_and_id() {
        let mut record = Record::new("123456789");
        add_place(&mut record, &exchange_place("mq:5672", b"orders", b"eu"));
        add_place(&mut record, "out/2a");
        assert_eq!(record.header(VIA).unwrap(), "686982ecefc6e528#e3069283,out/2a#e3069283");
        assert_eq!(Via::of(&record).places, ["686982ecefc6e528", "out/2a"]);
        let header = Via::of(&record).with_id(&record, "7").header_after("next");
        let with_id =
            |id: &'static str| Record::new("123456789").with_header(VIA, header.clone()).with_header(MESSAGE_ID, id);
        assert_eq!(Via::of(&with_id("7")).places, ["686982ecefc6e528", "out/2a", "next"]);
        assert_eq!(Via::of(&with_id("8")).places, [""; 0]);
        record.value = Some("other".into());
        assert_eq!(Via::of(&record).places, [""; 0]);
    }

    #[test]
    fn remembered_places_are_those_of_their_exchange_and_routing_key() {
        let mut places = ExchangePlaces::new("mq:5672".to_owned());
        for number in 0..4 * EXCHANGE_SLOTS {
            for exchange in [b"a", b"a", b"b"] {
                let key = number.to_be_bytes();
                assert_eq!(places.get(exchange, &key), exchange_place("mq:5672", exchange, &key));
            }
        }
    }
}
