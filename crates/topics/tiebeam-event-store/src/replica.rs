//! Indexes and searches this node's replicas of the topics of events.

use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tiebeam_api::EventOrder;
use tiebeam_log::Group;
use tiebeam_storage::disk::Disk;
use tiebeam_topics::Offset;
use tiebeam_topics::batch::RecordBatch;
use tiebeam_topics::fetch::{FETCH_WAIT_MAX, FetchError, read_batches, wait_past};
use tiebeam_topics::partition::Partition;
use tiebeam_world::{TaskError, error_chain};
use tokio::sync::Semaphore;

use crate::filter::{Fields, Filter};
use crate::index::{Candidates, Fingerprint, Index};
use crate::search::{Found, Search};
use crate::topics::Source;

/// The most searches that read at a time. Others wait.
const SEARCHES_MAX: usize = 4;

/// An answer gets no further events when it has this many bytes.
const FOUND_BYTES_MAX: usize = 2 * 1024 * 1024;

/// A search answers with what it has after this time, and the asking node sends another.
const SEARCH_TIME: Duration = Duration::from_secs(1);

/// The number of bytes that a search and the indexer read at a time. Compressed batches hold several times as many.
const SEARCH_READ_BYTES: usize = 64 * 1024;
const INDEX_READ_BYTES: usize = 256 * 1024;

/// The pause of an indexer that has caught up, so that it indexes many events at once.
const INDEX_PAUSE: Duration = Duration::from_millis(50);

/// The pause of an indexer after an error, or without a replica.
const ABSENT_PAUSE: Duration = Duration::from_secs(2);

/// The number of such pauses after which the index of an absent replica is removed. Replicas open after the start.
const ABSENCES_MAX: u32 = 60;

/// Returns this node's replica of a topic, if it holds one.
pub type LocalReplica = Box<dyn Fn(&str) -> Option<Group<Partition>> + Send + Sync>;

pub(crate) struct Replicas {
    find: LocalReplica,
    indexes: [Arc<Index>; 2],
    searches: Semaphore,
}

/// Why this node can't search or index a topic of events.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReplicaError {
    #[error("node holds no replica")]
    Absent,
    #[error("replica has no record {0}")]
    MissingRecord(Offset),
    #[error("{}", error_chain(.0))]
    Fetch(#[from] FetchError),
    #[error("index can't be read: {0}")]
    ReadIndex(io::Error),
    #[error(transparent)]
    WriteIndex(io::Error),
    #[error(transparent)]
    Task(#[from] TaskError),
}

/// The matches of a search so far.
struct Matches<'a> {
    filter: &'a Filter,
    order: EventOrder,
    events: Vec<(u64, Bytes)>,
    /// How many more events fit into the answer.
    events_left: usize,
    /// How many more bytes fit into the answer. One event may exceed them.
    bytes_left: usize,
}

impl Replicas {
    pub(crate) fn new(find: LocalReplica, disk: &Arc<dyn Disk>, dir: &Path) -> Self {
        let index =
            |source: Source| Arc::new(Index::new(Arc::clone(disk), dir.join(format!("index-{}", source.name()))));
        Self { find, indexes: Source::ALL.map(index), searches: Semaphore::new(SEARCHES_MAX) }
    }

    /// Keeps the index of `source` current. Never returns.
    pub(crate) async fn index(&self, source: Source) {
        let index = &self.indexes[source as usize];
        let mut absences = 0_u32;
        let mut is_failing = false;
        loop {
            let Some(group) = (self.find)(source.topic()) else {
                absences = absences.saturating_add(1);
                if absences == ABSENCES_MAX {
                    tracing::debug!(topic = source.topic(), "removing the index of events: this node holds no replica");
                    let index = Arc::clone(index);
                    let _ = tiebeam_world::blocking(move || index.retain(0..0)).await;
                }
                tiebeam_world::tick(ABSENT_PAUSE).await;
                continue;
            };
            absences = 0;

            let result = index_next(&group, index).await;
            if let Err(error) = &result {
                if !is_failing {
                    tracing::warn!(
                        topic = source.topic(),
                        error = error.to_string(),
                        "events can't be indexed now, so queries are slower"
                    );
                }
                tiebeam_world::sleep(ABSENT_PAUSE).await;
            }
            is_failing = result.is_err();
        }
    }

    pub(crate) async fn search(&self, search: Search) -> Result<Found, ReplicaError> {
        let Search { source, filter, offsets, order, limit, awaited_end, wait_ms } = search;
        let group = (self.find)(source.topic()).ok_or(ReplicaError::Absent)?;
        if let Some(last) = awaited_end.checked_sub(1).and_then(Offset::new) {
            wait_past(&group, last, Duration::from_millis(wait_ms)).await;
        }
        let extent = readable(&group).await;

        let _permit = self.searches.acquire().await;
        let index = &self.indexes[source as usize];
        let filter = Arc::new(filter);
        let is_verified = verify(&group, index).await?;

        let began = tiebeam_world::now();
        let mut matches =
            Matches { filter: &filter, order, events: Vec::new(), events_left: limit, bytes_left: FOUND_BYTES_MAX };
        let mut rest = offsets.start.max(extent.start)..offsets.end.min(extent.end);
        'search: while !rest.is_empty() {
            let index = Arc::clone(index);
            let filter = Arc::clone(&filter);
            let offsets = rest.clone();
            let found = if is_verified {
                tiebeam_world::blocking_io(move || index.candidates(&filter, offsets, order)).await
            } else {
                Ok(Candidates::unindexed(offsets, order))
            };
            let Candidates { ranges, rest: later } = found.map_err(ReplicaError::ReadIndex)?;

            for range in ranges {
                let scanned = matches.scan(&group, range).await?;
                match order {
                    EventOrder::Newest => rest.end = scanned.start,
                    EventOrder::Oldest => rest.start = scanned.end,
                }
                if matches.is_full() || tiebeam_world::now().since(began) >= SEARCH_TIME {
                    break 'search;
                }
            }
            rest = later;
        }

        Ok(Found { events: matches.events, rest, extent, refusal: group.read(Partition::lack_of_room) })
    }
}

impl Matches<'_> {
    const fn is_full(&self) -> bool {
        self.events_left == 0 || self.bytes_left == 0
    }

    /// Adds the matching events of `range` while there is room. Returns the part of it that needs no further search.
    async fn scan(&mut self, group: &Group<Partition>, mut range: Range<u64>) -> Result<Range<u64>, ReplicaError> {
        let mut found = VecDeque::<(u64, Bytes)>::new();
        let mut bytes = 0;
        let mut next = range.start;
        while next < range.end {
            let batches = read(group, next, SEARCH_READ_BYTES).await?;
            let Some(last) = batches.last() else { break };

            let wanted = next..range.end;
            for record in batches.iter().flat_map(RecordBatch::records) {
                let offset = record.offset.get();
                let json = record.value.unwrap_or_default();
                if !wanted.contains(&offset) || !Fields::parse(&json).is_some_and(|event| self.filter.matches(&event)) {
                    continue;
                }
                if self.order == EventOrder::Oldest && (found.len() >= self.events_left || bytes >= self.bytes_left) {
                    range.end = offset;
                    break;
                }

                bytes += json.len();
                // The copy doesn't keep its batch in memory.
                found.push_back((offset, Bytes::copy_from_slice(&json)));

                // Records are read forwards, so the newest ones displace those that were found before.
                while let Some((oldest, json)) = found.front()
                    && (found.len() > self.events_left || bytes - json.len() >= self.bytes_left)
                    && self.order == EventOrder::Newest
                {
                    range.start = oldest + 1;
                    bytes -= json.len();
                    found.pop_front();
                }
            }
            next = last.end_offset().get();
        }

        self.events_left -= found.len();
        self.bytes_left = self.bytes_left.saturating_sub(bytes);
        match self.order {
            EventOrder::Newest => self.events.extend(found.into_iter().rev()),
            EventOrder::Oldest => self.events.extend(found),
        }
        Ok(range)
    }
}

/// Adds the next events of `group` to its index, or waits for some.
async fn index_next(group: &Group<Partition>, index: &Arc<Index>) -> Result<(), ReplicaError> {
    // A replica that still applies its log has a lower end than its index.
    let is_complete = group.has_caught_up();
    let extent = readable(group).await;
    let retained = extent.start..if is_complete { extent.end } else { u64::MAX };
    let shared = Arc::clone(index);
    let next = tiebeam_world::blocking(move || shared.retain(retained)).await?;

    if next >= extent.end {
        wait_past(group, Offset::ZERO.advance(extent.end), FETCH_WAIT_MAX).await;
        tiebeam_world::sleep(INDEX_PAUSE).await;
        return Ok(());
    }
    if !verify(group, index).await? {
        return Ok(());
    }

    let batches = read(group, next, INDEX_READ_BYTES).await?;
    let index = Arc::clone(index);
    let add = move || index.add(next, batches.iter().flat_map(RecordBatch::records));
    tiebeam_world::blocking_io(add).await.map_err(ReplicaError::WriteIndex)
}

/// Returns whether `index` is known to describe the events of `group`, and clears it if it describes other ones.
///
/// A topic that is recovered or created again has other events at the same offsets.
async fn verify(group: &Group<Partition>, index: &Arc<Index>) -> Result<bool, ReplicaError> {
    let shared = Arc::clone(index);
    let newest = tiebeam_world::blocking(move || shared.newest()).await?;
    let Some(newest) = newest else { return Ok(true) };
    if newest.offset >= readable(group).await.end {
        return Ok(false);
    }

    let batches = read(group, newest.offset, 1).await?;
    let stored = batches.iter().flat_map(RecordBatch::records).find(|record| record.offset.get() == newest.offset);
    // If retention has deleted the event, the index covers none of those that are left.
    if stored.is_none_or(|record| Fingerprint::of(&record) == newest) {
        return Ok(true);
    }

    tracing::info!(offset = newest.offset, "index of events describes other events than its topic, building it again");
    let shared = Arc::clone(index);
    tiebeam_world::blocking(move || shared.retain(0..0)).await?;
    Ok(false)
}

/// Returns the offsets of a replica, once all of them can be read.
async fn readable(group: &Group<Partition>) -> Range<u64> {
    let extent = group.read(|partition| partition.start().get()..partition.end().get());
    if !extent.is_empty() {
        wait_past(group, Offset::ZERO.advance(extent.end - 1), SEARCH_TIME).await;
    }
    extent
}

/// Reads batches from `offset` on. Skips records that retention deletes meanwhile, and returns none only then.
async fn read(group: &Group<Partition>, offset: u64, bytes_max: usize) -> Result<Vec<RecordBatch>, ReplicaError> {
    loop {
        let from = group.read(Partition::start).max(Offset::ZERO.advance(offset));
        match read_batches(group, from, bytes_max).await {
            Ok(batches) if !batches.is_empty() || from.get() > offset => return Ok(batches),
            _ if group.read(Partition::start) > from => {}
            Ok(_) => return Err(ReplicaError::MissingRecord(from)),
            Err(error) => return Err(error.into()),
        }
    }
}
