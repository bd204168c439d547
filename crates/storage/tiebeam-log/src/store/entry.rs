//! Decodes an entry of the log without copying its command.
//!
//! A leader reads each entry many times: to apply it, for each follower, and for each reader of its records.

use std::io;

use bytes::Bytes;
use openraft::entry::RaftEntry;
use openraft::{EntryPayload, Membership};
use serde::{Deserialize, Deserializer};

use super::from_disk;
use crate::type_config::{Command, Entry, LogId, Member};

/// Has the encoding of [`EntryPayload`].
#[derive(Deserialize)]
enum Payload {
    Blank,
    Normal(#[serde(deserialize_with = "length_of_bytes")] usize),
    Membership(Membership<u64, Member>),
}

/// Decodes an entry whose command shares the memory of `bytes`.
pub(crate) fn entry_from_disk(bytes: &Bytes) -> io::Result<Entry> {
    let (log_id, payload): (LogId, Payload) = from_disk(bytes)?;
    let payload = match payload {
        Payload::Blank => EntryPayload::Blank,
        // The command is the last field, and the codec refuses bytes after that.
        Payload::Normal(length) => EntryPayload::Normal(Command(bytes.slice(bytes.len() - length..))),
        Payload::Membership(membership) => EntryPayload::Membership(membership),
    };
    Ok(Entry::new(log_id, payload))
}

fn length_of_bytes<'de, D: Deserializer<'de>>(deserializer: D) -> Result<usize, D::Error> {
    Ok(<&[u8]>::deserialize(deserializer)?.len())
}
