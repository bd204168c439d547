//! openraft's log, kept in the node's shared write-ahead log.
//!
//! Raft counts its entries from 0, storage from 1 (0 means "none"): only [`storage_index`] translates.

mod entry;

use std::fmt::{self, Debug};
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::{EntryPayload, OptionalSend, RaftLogReader};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tiebeam_storage::disk::is_shortage;
use tiebeam_storage::{BlobPosition, GroupLog, ReadError, StateSlot};
use tiebeam_wire::{NodeId, codec};
use tokio::sync::oneshot;

pub(crate) use self::entry::decode_append;
#[cfg(test)]
pub(crate) use self::entry::entry_from_disk;
use self::entry::{decode_entry, encode_entry};
use crate::checkpoints::wait_until_flushed;
use crate::external::ExternalData;
use crate::type_config::{Command, Entry, LogId, RaftTypes, Vote};

/// Version of entries, votes and log ids on disk.
const DISK_VERSION: u8 = 1;

/// Version of a vote that is followed by the replica's [join point](Store::join_point). From cluster version 3 on.
const JOINED_VOTE_VERSION: u8 = 2;

/// Pause before entries are read again, after the system had no file handle for their segment.
const READ_PAUSE: Duration = Duration::from_millis(200);

/// How long after its last blob a replica keeps those that a snapshot covers. Their files may be large, and keep the
/// space of deleted records.
const BLOB_IDLE_MAX: Duration = Duration::from_secs(20);

#[derive(Clone)]
pub(crate) struct Store {
    log: GroupLog,
    append_bytes_max: usize,
    /// Chooses the blobs among appended commands.
    external: Option<Arc<dyn ExternalData>>,
}

impl Debug for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Store").field("log", &self.log).finish_non_exhaustive()
    }
}

impl Store {
    pub(crate) const fn new(log: GroupLog, append_bytes_max: usize) -> Self {
        Self { log, append_bytes_max, external: None }
    }

    pub(crate) fn with_external(self, external: Option<Arc<dyn ExternalData>>) -> Self {
        Self { external, ..self }
    }

    /// Waits until all present entries are on the disk, and returns whether they are.
    pub(crate) async fn wait_until_flushed(&self) -> bool {
        wait_until_flushed(&self.log).await
    }

    /// Returns where the blob of the entry at Raft index `index` is, if it has one.
    pub(crate) fn blob(&self, index: u64) -> Option<BlobPosition> {
        self.log.blob(storage_index(index))
    }

    /// Reads entries from Raft index `from` on, below `end`; stops after `bytes_max`, but not before the first entry.
    pub(crate) fn read(&self, from: u64, end: u64, bytes_max: usize) -> io::Result<Vec<Entry>> {
        let from = storage_index(from).max(self.log.first_index());
        let end = storage_index(end).min(self.log.last_index() + 1);
        if from >= end {
            return Ok(Vec::new());
        }
        let entries = self.log.read_split(from..end, bytes_max).map_err(|error| match error {
            ReadError::Io { path, source } if is_shortage(&source) => {
                // Returned unchanged, because the caller can wait for the system.
                tracing::debug!(path = %path.display(), %source, "segment can't be read yet");
                source
            }
            error => io::Error::other(error),
        })?;
        entries.into_iter().map(decode_entry).collect()
    }

    pub(crate) fn is_cached(&self, from: u64, bytes_max: usize) -> bool {
        self.log.is_cached(storage_index(from), bytes_max)
    }

    /// As [`Store::read`], but waits while the system lacks file handles or memory. openraft takes any error for a
    /// failed disk.
    async fn read_retrying_shortages(&self, from: u64, end: u64, bytes_max: usize) -> io::Result<Vec<Entry>> {
        loop {
            match self.read(from, end, bytes_max) {
                Err(error) if is_shortage(&error) && !self.log.is_closed() => tiebeam_world::sleep(READ_PAUSE).await,
                result => return result,
            }
        }
    }

    /// Replaces the commands of entries, by Raft index; leaves out those that are purged or Raft's own.
    pub(crate) async fn replace(&self, commands: Vec<(u64, Bytes)>) -> io::Result<()> {
        let store = self.clone();
        let entries = tiebeam_world::blocking(move || {
            let mut entries = Vec::with_capacity(commands.len());
            for (index, command) in commands {
                let Some(mut entry) = store.read(index, index + 1, 1)?.pop() else { continue };
                // If the entry was purged, `read` has returned the first remaining one instead.
                if entry.log_id.index() == index && matches!(entry.payload, EntryPayload::Normal(_)) {
                    entry.payload = EntryPayload::Normal(Command(command));
                    entries.push(tiebeam_storage::Entry { index: storage_index(index), payload: to_disk(&entry) });
                }
            }
            Ok::<_, io::Error>(entries)
        });
        let entries = entries.await.map_err(io::Error::other)??;
        let (tx, rx) = oneshot::channel();
        self.log.replace(entries, move |result| drop(tx.send(result))).map_err(io::Error::other)?;
        Self::wait_for_write(rx).await
    }

    /// Returns the Raft index from which on the log takes at most `bytes_max` on disk.
    pub(crate) fn first_within(&self, bytes_max: u64) -> u64 {
        self.log.first_within(bytes_max) - 1
    }

    /// Returns how many entries, counted from the first one ever, must be purged so that the others are in the newest
    /// `segments` segments of the node's log, and have no old blobs; `None` if that is so.
    pub(crate) fn count_before_segments(&self, segments: u64) -> Option<u64> {
        self.log.last_before_segments(segments).max(self.log.last_blob_before(BLOB_IDLE_MAX))
    }

    /// Returns the first Raft index that isn't purged.
    pub(crate) fn first(&self) -> u64 {
        self.log.first_index().saturating_sub(1)
    }

    fn slot<T: DeserializeOwned>(&self, slot: StateSlot) -> io::Result<Option<T>> {
        self.log.state(slot).map(|bytes| from_disk(&bytes)).transpose()
    }

    fn vote_and_join_point(&self) -> io::Result<(Option<Vote>, Option<LogId>)> {
        let Some(bytes) = self.log.state(StateSlot::Vote) else { return Ok((None, None)) };
        vote_from_disk(&bytes).map(|(vote, join_point)| (Some(vote), join_point))
    }

    pub(crate) fn vote(&self) -> io::Result<Option<Vote>> {
        Ok(self.vote_and_join_point()?.0)
    }

    /// Returns the last entry that was committed when the leader let this replica in; `None` if it is a founder, or
    /// joined before cluster version 3.
    pub(crate) fn join_point(&self) -> Option<LogId> {
        self.vote_and_join_point().ok()?.1
    }

    /// Saves the join point together with the vote. A replica of `node` that has none gets its first vote.
    pub(crate) async fn save_join_point(&self, node: NodeId, join_point: LogId) -> io::Result<()> {
        self.write_vote(&self.vote()?.unwrap_or_else(|| Vote::new(0, node.0)), Some(join_point)).await
    }

    async fn write_vote(&self, vote: &Vote, join_point: Option<LogId>) -> io::Result<()> {
        let (tx, rx) = oneshot::channel();
        let done = move |r| drop(tx.send(r));
        self.log.put_state(StateSlot::Vote, vote_to_disk(vote, join_point), done).map_err(io::Error::other)?;
        Self::wait_for_write(rx).await
    }

    /// Returns whether this store's `node` led the group in the last term that it knows of. False if the vote can't be
    /// read: openraft reads it next and reports the error.
    pub(crate) fn has_led(&self, node: NodeId) -> bool {
        let vote = self.vote().ok().flatten();
        vote.is_some_and(|vote| vote.is_committed() && vote.leader_id().node_id == node.0)
    }

    /// Returns whether this store's `node` follows another leader, and has none of that leader's own entries yet.
    pub(crate) fn is_behind_its_leader(&self, node: NodeId) -> bool {
        let vote = self.vote().ok().flatten();
        let Some(vote) = vote.filter(|vote| vote.is_committed() && vote.leader_id().node_id != node.0) else {
            return false;
        };
        let is_older = |last: LogId| last.committed_leader_id() < vote.leader_id();
        self.last_and_committed().is_ok_and(|(last, _)| last.is_none_or(is_older))
    }

    /// Returns the last entry, and the last one that is known to be committed.
    pub(crate) fn last_and_committed(&self) -> io::Result<(Option<LogId>, Option<LogId>)> {
        let count = self.count();
        let last = self.read(count.saturating_sub(1), count, 1)?.pop().map(|entry| entry.log_id);
        Ok((last.or(self.purged()?), self.committed()?))
    }

    /// Returns the last entry that is known to be committed. This never waits for the disk.
    pub(crate) fn committed(&self) -> io::Result<Option<LogId>> {
        Ok(self.slot::<LogId>(StateSlot::Committed)?.max(self.purged()?))
    }

    /// Returns the last entry that is purged.
    pub(crate) fn purged(&self) -> io::Result<Option<LogId>> {
        self.slot(StateSlot::Purged)
    }

    /// Returns the id of the entry at Raft index `index`, if the log has it.
    pub(crate) fn id_at(&self, index: u64) -> io::Result<Option<LogId>> {
        let entry = self.read(index, index.saturating_add(1), 1)?.pop();
        Ok(entry.map(|entry| entry.log_id))
    }

    /// Returns the number of entries ever appended: the last Raft index plus one.
    pub(crate) fn count(&self) -> u64 {
        self.log.last_index()
    }

    /// Returns whether the replica never voted and has no entry.
    pub(crate) fn is_blank(&self) -> bool {
        let vote = self.vote();
        let is_first = |vote: Vote| vote.leader_id().term == 0 && !vote.is_committed();
        self.log.last_index() == 0 && matches!(vote, Ok(vote) if vote.is_none_or(is_first))
    }

    /// Returns whether the replica has taken part before: it has voted or accepted the founding of the group.
    pub(crate) fn takes_part(&self) -> bool {
        self.log.last_index() > 0 || self.log.state(StateSlot::Vote).is_some()
    }

    /// Saves the vote that openraft starts with. It marks that the replica of `node` takes part from now on.
    pub(crate) async fn save_first_vote(&self, node: NodeId) -> io::Result<()> {
        self.clone().save_vote(&Vote::new(0, node.0)).await
    }

    async fn wait_for_write(rx: oneshot::Receiver<Result<(), tiebeam_storage::WriteError>>) -> io::Result<()> {
        match rx.await {
            Ok(result) => result.map_err(io::Error::other),
            Err(_) => Err(io::Error::other("write-ahead log was closed before the write was on disk")),
        }
    }
}

impl RaftLogReader<RaftTypes> for Store {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<Entry>> {
        let from = match range.start_bound() {
            Bound::Included(i) => *i,
            Bound::Excluded(i) => i + 1,
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(i) => i + 1,
            Bound::Excluded(i) => *i,
            Bound::Unbounded => u64::MAX - 1,
        };
        self.read_retrying_shortages(from, end, usize::MAX).await
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        self.read_retrying_shortages(start, end, self.append_bytes_max).await
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        self.vote()
    }
}

impl RaftLogStorage<RaftTypes> for Store {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<RaftTypes>> {
        let last_purged_log_id = self.purged()?;
        let last = self.log.last_index();
        let last_entry = if last < self.log.first_index() {
            None
        } else {
            self.read_retrying_shortages(last - 1, last, 1).await?.pop()
        };
        let last_log_id = last_entry.map(|e| e.log_id).or(last_purged_log_id);
        Ok(LogState { last_purged_log_id, last_log_id })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        self.write_vote(vote, self.join_point()).await
    }

    // The write isn't awaited: if it is lost, the state machine only has more entries to apply at the next start.
    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        let Some(committed) = committed else { return Ok(()) };
        self.log.put_state(StateSlot::Committed, to_disk(&committed), |_| ()).map_err(io::Error::other)
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        self.slot(StateSlot::Committed)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<RaftTypes>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        // All other writes are awaited or follow from an append, so this bounds the queue.
        std::future::poll_fn(|cx| self.log.poll_room(cx)).await;

        let encode = |entry: Entry| {
            let blob = match (&self.external, &entry.payload) {
                (Some(external), EntryPayload::Normal(Command(command))) => external.blob_of(command),
                _ => None,
            };
            (encode_entry(&entry), blob)
        };
        let done = move |result: Result<(), tiebeam_storage::WriteError>| {
            callback.io_completed(result.map_err(io::Error::other));
        };
        self.log.append_split(entries.into_iter().map(encode), done).map_err(io::Error::other)
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> io::Result<()> {
        let keep = last_log_id.map_or(0, |id| storage_index(id.index()));
        tracing::debug!(group = %self.log.id(), entries = self.count(), keep, "removing entries that the leader lacks");

        let (tx, rx) = oneshot::channel();
        self.log.truncate_after(keep, move |r| drop(tx.send(r))).map_err(io::Error::other)?;
        Self::wait_for_write(rx).await
    }

    async fn purge(&mut self, log_id: LogId) -> io::Result<()> {
        let (tx, rx) = oneshot::channel();
        let done = move |r| drop(tx.send(r));
        self.log.purge(storage_index(log_id.index()), to_disk(&log_id), done).map_err(io::Error::other)?;
        Self::wait_for_write(rx).await
    }
}

/// Returns storage's index of the entry with this Raft index.
const fn storage_index(index: u64) -> u64 {
    index.saturating_add(1)
}

pub(crate) fn vote_to_disk(vote: &Vote, join_point: Option<LogId>) -> Bytes {
    join_point.map_or_else(|| to_disk(vote), |at| codec::encode(JOINED_VOTE_VERSION, &(vote, at)).into())
}

pub(crate) fn vote_from_disk(bytes: &[u8]) -> io::Result<(Vote, Option<LogId>)> {
    if bytes.first() != Some(&JOINED_VOTE_VERSION) {
        return Ok((from_disk(bytes)?, None));
    }
    let decoded = codec::decode(JOINED_VOTE_VERSION, bytes).map_err(|e| io::Error::new(io::ErrorKind::InvalidData, e));
    decoded.map(|(vote, join_point)| (vote, Some(join_point)))
}

pub(crate) fn to_disk<T: Serialize>(value: &T) -> Bytes {
    codec::encode(DISK_VERSION, value).into()
}

pub(crate) fn from_disk<T: DeserializeOwned>(bytes: &[u8]) -> io::Result<T> {
    // No size limit: this program wrote the record, its checksum is right, and refusing it would stop the group for
    // good.
    codec::decode_any_size(DISK_VERSION, bytes).map_err(|e| io::Error::new(io::ErrorKind::InvalidData, e))
}
