//! Encodes a whole partition as a sequence of values, each after its length. A value may exceed the size limit of
//! messages: a full journal still accepts the end of its instance, and a stuck instance can be resumed any number of
//! times.
//!
//! `[length u32 LE][value]*`: the head, the definitions in order of name, the unfinished instances in order of id, the
//! finished ones in the order in which they finished. Each value begins with the version of the format. Version 1 had
//! no definitions, no times and no histories of finished instances. A partition that was restored from a backup has one
//! more value, of version 3.
//!
//! These versions are written until the cluster has version 3. Afterwards, `dump` writes the values.

use std::borrow::Cow;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tiebeam_wire::codec::{self, DecodeError};

use super::Partition;
use super::definitions::Versions;
use super::finished::Outcome;
use super::inbox::Inbox;
use super::instance::{Instance, Start};
use super::instances::Instances;
use super::journal::Journal;
use super::listing::ROW_VERSION;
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
    id: String,
    turn: u64,
    start: Start,
    sleeps_until_ms: Option<i64>,
    woken_ms: i64,
    journal: Journal,
    inbox: Cow<'a, Inbox>,
}

/// A finished instance with its encoded history, unless that was removed.
type Finished = (String, Outcome, Option<Bytes>);

#[derive(Deserialize)]
struct FinishedV1 {
    id: String,
    status: Status,
    position: u32,
    attempts: u32,
    result: Bytes,
    error: String,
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
    let instances = &partition.instances;
    let count = |n: u64| u32::try_from(n).expect("the limits on instances are far below four billion");
    let head = Head {
        next_turn: partition.next_queue_number,
        term: partition.term,
        counts: partition.counts,
        unfinished: count(instances.unfinished_count()),
        finished: count(instances.finished_count()),
        definitions: count(partition.definitions.names().len() as u64),
        messages: partition.messages,
    };
    put(&mut out, &head);

    for definition in partition.definitions.names() {
        put(&mut out, &definition);
    }

    for (id, instance) in instances.after(None) {
        let history = instances.history(&id, &instance);
        let value = Unfinished {
            id,
            turn: instance.queue_number,
            start: Start { input: history.input, ..instance.start.clone() },
            sleeps_until_ms: instance.sleeps_until_ms,
            woken_ms: instance.woken_ms,
            journal: history.journal,
            inbox: Cow::Borrowed(&instance.inbox),
        };
        put(&mut out, &value);
    }

    for (id, finished) in instances.finished_in_memory().filter_map(|id| Some((id, instances.finished(id)?))) {
        let history = instances.finished_history(id, &finished).map(|history| codec::encode(ROW_VERSION, &history));
        put::<Finished>(&mut out, &(id.to_owned(), finished.outcome, history.map(Bytes::from)));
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

/// Returns the version of the value that `bytes` begin with; `None` if they end before it.
pub(super) fn first_version(bytes: &[u8]) -> Option<u8> {
    bytes.get(LENGTH_BYTES).copied()
}

/// Reads a snapshot of version 1 or 2 into `instances`, which are empty.
pub(super) fn read(mut bytes: &[u8], instances: Instances) -> Result<Partition, DecodeError> {
    let empty = Partition { instances, ..Partition::default() };
    let partition = match first_version(bytes) {
        Some(VERSION_1) => read_version_1(&mut bytes, empty)?,
        _ => read_version_2(&mut bytes, empty)?,
    };
    if bytes.is_empty() { Ok(partition) } else { Err(DecodeError::Trailing { left: bytes.len() }) }
}

fn read_version_2(bytes: &mut &[u8], empty: Partition) -> Result<Partition, DecodeError> {
    let Head { next_turn, term, counts, unfinished, finished, definitions, messages } = take(VERSION, bytes)?;
    let mut partition = Partition { next_queue_number: next_turn, term, counts, messages, ..empty };

    for _ in 0..definitions {
        let (name, versions): (String, Versions) = take(VERSION, bytes)?;
        partition.definitions.restore(name, versions);
    }

    for _ in 0..unfinished {
        let Unfinished { id, turn, start, sleeps_until_ms, woken_ms, journal, inbox } = take(VERSION, bytes)?;
        let mut instance = Instance::restore(turn, start, journal);
        instance.sleeps_until_ms = sleeps_until_ms;
        instance.woken_ms = woken_ms;
        instance.inbox = inbox.into_owned();
        partition.restore_instance(id, instance);
    }

    for _ in 0..finished {
        let (id, outcome, history): Finished = take(VERSION, bytes)?;
        let history = history.map(|history| codec::decode_any_size(ROW_VERSION, &history)).transpose()?;
        partition.instances.restore_finished(&id, outcome, history);
    }

    if first_version(bytes) == Some(restoration::VERSION) {
        partition.restoration = take(restoration::VERSION, bytes)?;
    }
    Ok(partition)
}

fn read_version_1(bytes: &mut &[u8], empty: Partition) -> Result<Partition, DecodeError> {
    let head: HeadV1 = take(VERSION_1, bytes)?;
    let mut partition = Partition { next_queue_number: head.next_turn, term: head.term, counts: head.counts, ..empty };

    for _ in 0..head.unfinished {
        let UnfinishedV1 { id, turn, definition, input, journal } = take(VERSION_1, bytes)?;
        let start = Start { definition, version: 0, input, at_ms: 0 };
        partition.restore_instance(id, Instance::restore(turn, start, Journal::without_times(journal)));
    }

    for _ in 0..head.finished {
        let FinishedV1 { id, status, position, attempts, result, error } = take(VERSION_1, bytes)?;
        let outcome = Outcome {
            definition: String::new(),
            version: 0,
            status,
            position,
            attempts,
            result,
            error,
            started_ms: 0,
            finished_ms: 0,
            resolution: None,
        };
        partition.instances.restore_finished(&id, outcome, None);
    }
    Ok(partition)
}

impl Partition {
    fn restore_instance(&mut self, id: String, instance: Instance) {
        if instance.sleeps_until_ms.is_none() && instance.status != Status::Stuck {
            self.run_queue.insert(instance.queue_number, id.clone());
        }
        if instance.status != Status::Stuck {
            self.open_tasks.add_all(&id, &instance);
        }
        self.instances.indexes.statistics.count_start(instance.start.at_ms);
        self.instances.insert(id, instance);
        self.instances.settle();
    }
}

fn put<T: Serialize>(out: &mut Vec<u8>, value: &T) {
    put_as(VERSION, out, value);
}

pub(super) fn put_as<T: Serialize>(version: u8, out: &mut Vec<u8>, value: &T) {
    let bytes = codec::encode(version, value);
    let length = u32::try_from(bytes.len()).expect("limits keep every instance far below 4 GiB");
    out.extend_from_slice(&length.to_le_bytes());
    out.extend_from_slice(&bytes);
}

pub(super) fn take<T: DeserializeOwned>(version: u8, bytes: &mut &[u8]) -> Result<T, DecodeError> {
    let (length, rest) = bytes.split_first_chunk::<LENGTH_BYTES>().ok_or(DecodeError::Empty)?;
    let (value, rest) = rest.split_at_checked(u32::from_le_bytes(*length) as usize).ok_or(DecodeError::Empty)?;
    *bytes = rest;
    codec::decode_any_size(version, value)
}
