//! Takes the parts that the client can't decode out of the broker's frames, and keeps them for the message's record.
//!
//! RabbitMQ delivers any bytes as a routing key, a property or the name of a header, and tables of any depth. lapin
//! ends its connection at such a frame, so it could neither read nor reject the message. Section 4.2 of the
//! specification of AMQP 0-9-1 has the formats.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use lapin::types::parsing::{parse_field_table, parse_value};
use tiebeam_world::lock;

use crate::message::{EXCHANGE, MESSAGE_ID, ROUTING_KEY, USER_ID, Undecoded};

/// The entries of a message's headers that can't be decoded, as AMQP encodes them.
const RAW_HEADERS: &str = "amqp-raw-headers";

const METHOD_FRAME: u8 = 1;
const HEADER_FRAME: u8 = 2;
const HEARTBEAT_FRAME: u8 = 8;
const FRAME_END: u8 = 0xce;

/// The bytes before a frame's payload: its type, its channel and its size.
const FRAME_PREFIX_BYTES: usize = 7;

/// The largest method or header that is collected. RabbitMQ's frames have 128 KiB by default.
const PAYLOAD_BYTES_MAX: usize = 64 * 1024 * 1024;

/// The class and the method of `basic.deliver`.
const DELIVER: [u8; 4] = [0, 60, 0, 60];

enum Property {
    /// A short string, with its header in a record.
    Text(&'static str),
    /// A number of so many bytes.
    Number(usize),
    Headers,
}

/// In the order of their flags, from the highest bit.
const PROPERTIES: [Property; 14] = [
    Property::Text("amqp-content-type"),
    Property::Text("amqp-content-encoding"),
    Property::Headers,
    Property::Number(1),
    Property::Number(1),
    Property::Text("amqp-correlation-id"),
    Property::Text("amqp-reply-to"),
    Property::Text("amqp-expiration"),
    Property::Text(MESSAGE_ID),
    Property::Number(8),
    Property::Text("amqp-type"),
    Property::Text(USER_ID),
    Property::Text("amqp-app-id"),
    Property::Text("amqp-cluster-id"),
];

/// What was taken out of messages, by their delivery tags. The prefetch limits their number. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Removed(Arc<Mutex<BTreeMap<u64, Undecoded>>>);

/// Repairs the frames of a connection with one consumer.
#[derive(Default)]
pub(crate) struct Repair {
    pub(crate) removed: Removed,
    /// The tag of the last delivery, to which the next header belongs.
    tag: u64,
    /// How many of the next bytes pass as they are.
    passing: usize,
}

/// The payload of one frame while it is copied.
struct Payload<'a> {
    rest: &'a [u8],
    copy: Vec<u8>,
    removed: Undecoded,
}

impl Removed {
    pub(crate) fn take(&self, tag: u64) -> Undecoded {
        lock(&self.0).remove(&tag).unwrap_or_default()
    }
}

impl Repair {
    /// Moves bytes from `received` to `output`. The beginning of a frame may stay until it is complete.
    pub(crate) fn forward(&mut self, received: &mut Vec<u8>, output: &mut Vec<u8>) {
        let mut rest = &received[..];
        loop {
            let (passed, later) = rest.split_at(self.passing.min(rest.len()));
            output.extend_from_slice(passed);
            self.passing -= passed.len();
            rest = later;

            let Some(&[kind, _, _, ref size @ ..]) = rest.first_chunk::<FRAME_PREFIX_BYTES>() else { break };
            let size = u32::from_be_bytes(*size) as usize;
            let frame_bytes = FRAME_PREFIX_BYTES + size + 1;
            if !matches!(kind, METHOD_FRAME | HEADER_FRAME) || size > PAYLOAD_BYTES_MAX {
                // The client reports a peer that speaks another protocol.
                self.passing = if kind > HEARTBEAT_FRAME { usize::MAX } else { frame_bytes };
                continue;
            }

            let Some(frame) = rest.split_off(..frame_bytes) else { break };
            match self.repair(kind, &frame[FRAME_PREFIX_BYTES..][..size]) {
                Some(payload) => {
                    output.extend_from_slice(&frame[..3]);
                    output.extend(with_size(&payload));
                    output.push(FRAME_END);
                }
                None => output.extend_from_slice(frame),
            }
        }

        let forwarded = received.len() - rest.len();
        received.drain(..forwarded);
    }

    /// Returns the new payload of a frame; `None` if it stays as it is.
    fn repair(&mut self, kind: u8, payload: &[u8]) -> Option<Vec<u8>> {
        let mut payload = Payload { rest: payload, copy: Vec::with_capacity(payload.len()), removed: Vec::new() };
        match kind {
            METHOD_FRAME => self.tag = payload.copy_delivery()?,
            _ => payload.copy_properties()?,
        }
        if payload.removed.is_empty() {
            return None;
        }

        tracing::debug!(
            tag = self.tag,
            parts = payload.removed.len(),
            "took parts that can't be decoded out of a message"
        );
        lock(&self.removed.0).entry(self.tag).or_default().extend(payload.removed);
        Some(payload.copy)
    }
}

impl<'a> Payload<'a> {
    /// Returns the delivery tag; `None` for another method.
    fn copy_delivery(&mut self) -> Option<u64> {
        if self.copy_bytes(DELIVER.len())? != DELIVER {
            return None;
        }
        let _consumer = self.copy_bytes(short_string_bytes(self.rest)?)?;
        let tag = u64::from_be_bytes(self.copy_bytes(8)?.try_into().ok()?);
        let _redelivered = self.copy_bytes(1)?;
        self.copy_text(EXCHANGE)?;
        self.copy_text(ROUTING_KEY)?;
        Some(tag)
    }

    fn copy_properties(&mut self) -> Option<()> {
        let _class_weight_and_size = self.copy_bytes(12)?;
        let flags = u16::from_be_bytes(self.copy_bytes(2)?.try_into().ok()?);
        for (bit, property) in PROPERTIES.iter().enumerate() {
            match property {
                _ if flags & (0x8000 >> bit) == 0 => {}
                Property::Text(name) => self.copy_text(name)?,
                Property::Number(bytes) => _ = self.copy_bytes(*bytes)?,
                Property::Headers => self.copy_headers()?,
            }
        }
        Some(())
    }

    /// Leaves an empty string in the place of one that isn't UTF-8.
    fn copy_text(&mut self, name: &'static str) -> Option<()> {
        let string = self.rest.split_off(..short_string_bytes(self.rest)?)?;
        if str::from_utf8(&string[1..]).is_ok() {
            self.copy.extend_from_slice(string);
        } else {
            self.copy.push(0);
            self.removed.push((name, Bytes::copy_from_slice(&string[1..])));
        }
        Some(())
    }

    fn copy_headers(&mut self) -> Option<()> {
        let table = self.rest.split_off(..sized_bytes(self.rest)?)?;
        if parse_field_table(table).is_ok() {
            self.copy.extend_from_slice(table);
            return Some(());
        }

        let mut entries = &table[4..];
        let mut kept = Vec::new();
        let mut raw = Vec::new();
        while let Some(entry) = entry_bytes(entries).and_then(|bytes| entries.split_off(..bytes)) {
            match parse_field_table(&with_size(entry)[..]) {
                Ok(_) => kept.extend_from_slice(entry),
                Err(_) => raw.extend_from_slice(entry),
            }
        }
        // An entry of an unknown type hides where the next one begins.
        raw.extend_from_slice(entries);

        self.copy.extend(with_size(&kept));
        self.removed.push((RAW_HEADERS, raw.into()));
        Some(())
    }

    fn copy_bytes(&mut self, count: usize) -> Option<&'a [u8]> {
        let bytes = self.rest.split_off(..count)?;
        self.copy.extend_from_slice(bytes);
        Some(bytes)
    }
}

/// Returns the length of the first entry of a table.
fn entry_bytes(entries: &[u8]) -> Option<usize> {
    let name = short_string_bytes(entries)?;
    match entries.get(name..)? {
        [b'F' | b'A', nested @ ..] => Some(name + 1 + sized_bytes(nested)?),
        value => Some(entries.len() - parse_value(value).ok()?.0.len()),
    }
}

/// Returns the length of the short string at the front, with its own size.
fn short_string_bytes(bytes: &[u8]) -> Option<usize> {
    Some(1 + usize::from(*bytes.first()?))
}

/// Returns the length of the table or array at the front, with its own size.
fn sized_bytes(bytes: &[u8]) -> Option<usize> {
    Some(4 + u32::from_be_bytes(*bytes.first_chunk()?) as usize)
}

fn with_size(bytes: &[u8]) -> Vec<u8> {
    [&(bytes.len() as u32).to_be_bytes(), bytes].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the frames of a delivery with the tag 7, whose id equals its routing key.
    fn delivery(key: &[u8], headers: &[u8]) -> Vec<u8> {
        let frame = |kind, parts: &[&[u8]]| [vec![kind, 0, 1], with_size(&parts.concat()), vec![FRAME_END]].concat();
        let key = [&[key.len() as u8], key].concat();
        let method = frame(METHOD_FRAME, &[&DELIVER, b"\x01c", &7_u64.to_be_bytes(), b"\x00\x01e", &key]);
        let header = frame(HEADER_FRAME, &[&[0; 12], &[0x30, 0x80], &with_size(headers), &[2], &key]);
        [method, header, frame(3, &[b"body"]), frame(HEARTBEAT_FRAME, &[])].concat()
    }

    fn forwarded(bytes: &[u8], step: usize) -> (Vec<u8>, Undecoded) {
        let mut repair = Repair::default();
        let mut received = Vec::new();
        let mut output = Vec::new();
        for part in bytes.chunks(step) {
            received.extend_from_slice(part);
            repair.forward(&mut received, &mut output);
        }
        (output, repair.removed.take(7))
    }

    #[test]
    fn only_what_the_client_cannot_decode_is_removed_however_the_bytes_arrive() {
        let deep = (0..100).fold(b"\x01aV".to_vec(), |inner, _| [b"\x01aF".to_vec(), with_size(&inner)].concat());
        let raw = [&deep[..], b"\x01\xfft\x01"].concat();
        let bad = delivery(b"to.\xff", &[&raw[..], b"\x01gt\x01"].concat());
        let key = Bytes::from_static(b"to.\xff");
        let removed = vec![(ROUTING_KEY, key.clone()), (RAW_HEADERS, raw.into()), (MESSAGE_ID, key)];
        for step in [1, 5, 10_000] {
            assert_eq!(forwarded(&bad, step), (delivery(b"", b"\x01gt\x01"), removed.clone()));
            for other in [delivery(b"to.a", b"\x01gt\x01"), b"HTTP/1.1 400 Bad Request".to_vec()] {
                assert_eq!(forwarded(&other, step), (other, Vec::new()));
            }
        }
    }

    #[test]
    fn damaged_frames_cause_no_panic() {
        let frames = delivery(b"\xff", b"\x01aF\0\0\0\x03\x01\xffV");
        for at in 0..frames.len() {
            for byte in [0, 1, 2, 0x7f, 0xff] {
                let mut damaged = frames.clone();
                damaged[at] = byte;
                forwarded(&damaged, 3);
            }
        }
    }
}
