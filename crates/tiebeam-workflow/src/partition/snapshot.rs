//! Encodes a partition as a sequence of values, each after its length. A value may exceed the size limit of messages: a
//! full journal still accepts the end of its instance, and a stuck instance can be resumed any number of times.
//!
//! `[length u32 LE][value]*`: the head, the definitions in order of name, the unfinished instances in order of id, the
//! finished ones in the order in which they finished. Each value begins with the version of the format. Version 1 had
//! no definitions, no times and no histories of finished instances. A partition that was restored from a backup has one
//! more value, of version 3.

use std::borrow::Cow;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tiebeam_wire::codec::{self, DecodeError};

use super::Partition;
use super::archive::{Finished, FinishedV1};
use super::definitions::Versions;
use super::inbox::Inbox;
use super::instance::{Instance, Journal, Start};
use super::restoration::{self, Restoration};
use crate::event::Event;
use crate::query::{Counts, Status};

const VERSION: u8 = 2;
const VERSION_1: u8 = 1;
const LENGTH_BYTES: usize = 4;

#[derive(Serialize, Deserialize)]
struct Head {
    next_turn: u64,
    term: u64,
    counts: Counts,
    unfinished: u32,
    finished: u32,
    definitions: u32,
    messages: u64,
}

#[derive(Serialize, Deserialize)]
struct Unfinished<'a> {
    id: Cow<'a, str>,
    turn: u64,
    start: Cow<'a, Start>,
    sleeps_until_ms: Option<i64>,
    woken_ms: i64,
    journal: Cow<'a, Journal>,
    inbox: Cow<'a, Inbox>,
}

#[derive(Deserialize)]
struct HeadV1 {
    next_turn: u64,
    term: u64,
    counts: Counts,
    unfinished: u32,
    finished: u32,
}

#[derive(Deserialize)]
struct UnfinishedV1 {
    id: String,
    turn: u64,
    definition: String,
    input: Bytes,
    journal: Vec<Event>,
}

pub(super) fn write(partition: &Partition) -> Vec<u8> {
    let mut out = Vec::new();
    let count = |n: usize| u32::try_from(n).expect("the limits on instances are far below four billion");
    let head = Head {
        next_turn: partition.next_queue_number,
        term: partition.term,
        counts: partition.counts,
        unfinished: count(partition.unfinished.len()),
        finished: count(partition.archive.len()),
        definitions: count(partition.definitions.names().len()),
        messages: partition.messages,
    };
    put(&mut out, &head);
    for definition in partition.definitions.names() {
        put(&mut out, &definition);
    }
    for (id, entry) in partition.unfinished.iter() {
        let instance = entry.instance();
        let value = Unfinished {
            id: id.into(),
            turn: instance.queue_number,
            start: Cow::Borrowed(&instance.start),
            sleeps_until_ms: instance.sleeps_until_ms,
            woken_ms: instance.woken_ms,
            journal: Cow::Borrowed(&instance.journal),
            inbox: Cow::Borrowed(&instance.inbox),
        };
        put(&mut out, &value);
    }
    for finished in partition.archive.iter() {
        put(&mut out, &finished);
    }
    if partition.restoration != Restoration::None {
        put_as(restoration::VERSION, &mut out, &partition.restoration);
    }
    out
}

/// Returns the size of the value that `bytes` begin with, including its length; `None` if they end within the length.
pub(crate) fn first_value_bytes(bytes: &[u8]) -> Option<usize> {
    bytes.first_chunk().map(|length| LENGTH_BYTES + u32::from_le_bytes(*length) as usize)
}

pub(super) fn read(mut bytes: &[u8]) -> Result<Partition, DecodeError> {
    let partition = match bytes.get(LENGTH_BYTES) {
        Some(&VERSION_1) => read_version_1(&mut bytes)?,
        _ => read_newest(&mut bytes)?,
    };
    if bytes.is_empty() { Ok(partition) } else { Err(DecodeError::Trailing { left: bytes.len() }) }
}

fn read_newest(bytes: &mut &[u8]) -> Result<Partition, DecodeError> {
    let Head { next_turn, term, counts, unfinished, finished, definitions, messages } = take(VERSION, bytes)?;
    let mut partition = Partition { next_queue_number: next_turn, term, counts, messages, ..Partition::default() };
    for _ in 0..definitions {
        let (name, versions): (String, Versions) = take(VERSION, bytes)?;
        partition.definitions.restore(name, versions);
    }
    for _ in 0..unfinished {
        let Unfinished { id, turn, start, sleeps_until_ms, woken_ms, journal, inbox } = take(VERSION, bytes)?;
        let mut instance = Instance::restore(turn, start.into_owned(), journal.into_owned());
        (instance.sleeps_until_ms, instance.woken_ms) = (sleeps_until_ms, woken_ms);
        instance.inbox = inbox.into_owned();
        partition.restore_instance(id.into_owned(), instance);
    }
    for _ in 0..finished {
        let (id, finished): (String, Finished) = take(VERSION, bytes)?;
        partition.archive.add(id, finished);
    }
    if bytes.get(LENGTH_BYTES) == Some(&restoration::VERSION) {
        partition.restoration = take(restoration::VERSION, bytes)?;
    }
    Ok(partition)
}

fn read_version_1(bytes: &mut &[u8]) -> Result<Partition, DecodeError> {
    let head: HeadV1 = take(VERSION_1, bytes)?;
    let mut partition =
        Partition { next_queue_number: head.next_turn, term: head.term, counts: head.counts, ..Partition::default() };
    for _ in 0..head.unfinished {
        let UnfinishedV1 { id, turn, definition, input, journal } = take(VERSION_1, bytes)?;
        let start = Start { definition, version: 0, input, at_ms: 0 };
        partition.restore_instance(id, Instance::restore(turn, start, Journal::without_times(journal)));
    }
    for _ in 0..head.finished {
        let (id, finished): (String, FinishedV1) = take(VERSION_1, bytes)?;
        partition.archive.add(id, finished.into());
    }
    Ok(partition)
}

impl Partition {
    fn restore_instance(&mut self, id: String, instance: Instance) {
        if let Some(until_ms) = instance.sleeps_until_ms {
            self.sleeping.insert((until_ms, id.clone()));
        } else if instance.status != Status::Stuck {
            self.run_queue.insert(instance.queue_number, id.clone());
        }
        if instance.status != Status::Stuck {
            self.open_tasks.add_all(&id, &instance);
        }
        let is_asleep = instance.sleeps_until_ms.is_some();
        self.unfinished.insert(id.clone(), instance);
        if is_asleep {
            self.unfinished.encode(&id);
        }
    }
}

fn put<T: Serialize>(out: &mut Vec<u8>, value: &T) {
    put_as(VERSION, out, value);
}

fn put_as<T: Serialize>(version: u8, out: &mut Vec<u8>, value: &T) {
    let bytes = codec::encode(version, value);
    let length = u32::try_from(bytes.len()).expect("limits keep every instance far below 4 GiB");
    out.extend_from_slice(&length.to_le_bytes());
    out.extend_from_slice(&bytes);
}

fn take<T: DeserializeOwned>(version: u8, bytes: &mut &[u8]) -> Result<T, DecodeError> {
    let (length, rest) = bytes.split_first_chunk::<LENGTH_BYTES>().ok_or(DecodeError::Empty)?;
    let (value, rest) = rest.split_at_checked(u32::from_le_bytes(*length) as usize).ok_or(DecodeError::Empty)?;
    *bytes = rest;
    codec::decode_any_size(version, value)
}
