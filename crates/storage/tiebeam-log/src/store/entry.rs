//! Encodes and decodes entries without copying their commands.
//!
//! A leader reads each entry many times: to apply it, for each follower, and for each reader of its records.

use std::io;
use std::ops::Range;

use bytes::Bytes;
use openraft::entry::RaftEntry;
use openraft::raft::AppendEntriesRequest;
use openraft::{EntryPayload, Membership};
use serde::{Deserialize, Deserializer, Serialize};
use tiebeam_storage::SplitEntry;
use tiebeam_wire::codec::{self, DecodeError};

use super::{from_disk, storage_index, to_disk};
use crate::type_config::{Command, Entry, LogId, Member, RaftTypes, Vote};

/// The log keeps larger commands in the memory in which they have come. Smaller ones may lie in a buffer with many
/// datagrams, and would keep all of that.
const COPIED_BYTES_MAX: usize = 32 * 1024;

/// Has the encoding of [`EntryPayload`].
#[derive(Deserialize)]
enum Payload {
    Blank,
    /// The addresses of the command, which lies in the bytes that are decoded.
    Normal(#[serde(deserialize_with = "addresses_of_bytes")] Range<usize>),
    Membership(Membership<u64, Member>),
}

/// Has the encoding of [`EntryPayload`] up to the bytes of a command.
#[derive(Serialize, Deserialize)]
enum Head {
    Blank,
    Normal { command_bytes: u64 },
}

impl Payload {
    /// `bytes` must be those from which this was decoded.
    fn resolve(self, log_id: LogId, bytes: &Bytes, keep: impl FnOnce(Bytes) -> Bytes) -> Entry {
        let payload = match self {
            Self::Blank => EntryPayload::Blank,
            Self::Normal(Range { start, end }) => {
                let base = bytes.as_ptr().addr();
                EntryPayload::Normal(Command(keep(bytes.slice(start - base..end - base))))
            }
            Self::Membership(membership) => EntryPayload::Membership(membership),
        };
        Entry::new(log_id, payload)
    }
}

pub(super) fn encode_entry(entry: &Entry) -> SplitEntry {
    let index = storage_index(entry.log_id.index());
    match &entry.payload {
        EntryPayload::Normal(Command(command)) if command.len() > COPIED_BYTES_MAX => {
            let head = Head::Normal { command_bytes: command.len() as u64 };
            SplitEntry::new(index, to_disk(&(entry.log_id, head)), command.clone())
        }
        _ => SplitEntry::new(index, Bytes::new(), to_disk(entry)),
    }
}

pub(super) fn decode_entry(entry: SplitEntry) -> io::Result<Entry> {
    if entry.head.is_empty() {
        return entry_from_disk(&entry.body);
    }
    let (log_id, _): (LogId, Head) = from_disk(&entry.head)?;
    Ok(Entry::new(log_id, EntryPayload::Normal(Command(entry.body))))
}

/// Decodes an entry whose command shares the memory of `bytes`.
pub(crate) fn entry_from_disk(bytes: &Bytes) -> io::Result<Entry> {
    let (log_id, payload): (LogId, Payload) = from_disk(bytes)?;
    Ok(payload.resolve(log_id, bytes, |command| command))
}

/// Decodes a leader's append of this codec `version`. Its large commands share the memory of `bytes`.
pub(crate) fn decode_append(version: u8, bytes: &Bytes) -> Result<AppendEntriesRequest<RaftTypes>, DecodeError> {
    type Append = (Vote, Option<LogId>, Vec<(LogId, Payload)>, Option<LogId>);
    let (vote, prev_log_id, entries, leader_commit): Append = codec::decode(version, bytes)?;

    let keep =
        |command: Bytes| if command.len() > COPIED_BYTES_MAX { command } else { Bytes::copy_from_slice(&command) };
    let entries = entries.into_iter().map(|(log_id, payload)| payload.resolve(log_id, bytes, keep)).collect();
    Ok(AppendEntriesRequest { vote, prev_log_id, entries, leader_commit })
}

fn addresses_of_bytes<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Range<usize>, D::Error> {
    let Range { start, end } = <&[u8]>::deserialize(deserializer)?.as_ptr_range();
    Ok(start.addr()..end.addr())
}

#[cfg(test)]
mod tests {
    use openraft::vote::RaftLeaderId;

    use super::*;

    fn entries() -> Vec<Entry> {
        let log_id = |index| LogId::new(Vote::new_committed(3, 2).leader_id().to_committed(), index);
        let command = |bytes| EntryPayload::Normal(Command(vec![7; bytes].into()));
        let payloads = [
            command(0),
            EntryPayload::Blank,
            command(COPIED_BYTES_MAX),
            command(COPIED_BYTES_MAX + 1),
            command(1 << 20),
        ];
        (300..).zip(payloads).map(|(index, payload)| Entry::new(log_id(index), payload)).collect()
    }

    fn address(entry: &Entry) -> *const u8 {
        if let EntryPayload::Normal(Command(command)) = &entry.payload { command.as_ptr() } else { std::ptr::null() }
    }

    #[test]
    fn large_command_reaches_the_log_and_its_readers_without_a_copy_and_in_the_same_format() {
        let mut shared = Vec::new();
        for entry in entries() {
            let stored = encode_entry(&entry);
            assert_eq!(tiebeam_storage::Entry::from(stored.clone()).payload, to_disk(&entry));

            let is_split = !stored.head.is_empty();
            let read = decode_entry(stored).unwrap();
            assert_eq!(to_disk(&read), to_disk(&entry));
            shared.push(is_split && address(&read) == address(&entry));
        }
        assert_eq!(shared, [false, false, false, true, true]);
    }

    #[test]
    fn follower_copies_only_the_small_commands_of_an_append() {
        let entries = entries();
        let (prev_log_id, leader_commit) = (Some(entries[0].log_id), Some(entries[1].log_id));
        let append =
            AppendEntriesRequest::<RaftTypes> { vote: Vote::new_committed(3, 2), prev_log_id, entries, leader_commit };
        let bytes = Bytes::from(codec::encode(1, &append));

        let decoded = decode_append(1, &bytes).unwrap();
        assert_eq!(codec::encode(1, &decoded), bytes);
        let shared: Vec<_> =
            decoded.entries.iter().map(|entry| bytes.as_ptr_range().contains(&address(entry))).collect();
        assert_eq!(shared, [false, false, false, true, true]);
        assert!(decode_append(1, &bytes.slice(..bytes.len() / 2)).is_err());
    }
}
