//! Completes the segments of a replica before it writes or installs a snapshot.
//!
//! A published batch is at first only in the Raft log. A snapshot lets the log be purged, so the log calls the
//! [`Mover`] before each one:
//!
//! - Before the replica writes a snapshot, `persist` moves its batches from the log to its segments.
//! - Before it installs the leader's snapshot, `fetch` copies the batches that it lacks from the leader.
//!
//! Small batches are copied out of the log. Large ones are written only once: `blob_of` lets the log keep them in a
//! separate *blob file*, and the segments later *adopt* that file by a hard link.

use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use futures::future::BoxFuture;
use tiebeam_log::{ExternalData, LogReader, StateMachine};
use tiebeam_storage::{Blob, BlobPosition};
use tiebeam_wire::{GroupId, NodeId};
use tiebeam_world::{blocking_io, lock};

use super::Copier;
use super::blob_policy::BlobPolicy;
use super::catch_up::CatchUp;
use crate::Offset;
use crate::batch::StoredBatch;
use crate::partition::{BatchLocation, Partition, Tail, is_append, only_batch};
use crate::segments::{NotAdopted, Segments, segment_age_max};
use crate::settings::SharedSettings;

/// The most bytes that are moved with one sync. The log shares the disk, and its next sync waits for these writes.
const STEP_BYTES_MAX: usize = 8 * 1024 * 1024;
/// The most batches that are moved with one sync.
const STEP_BATCHES_MAX: usize = 32 * 1024;

/// Fills the segments of one replica.
pub(super) struct Mover {
    pub(super) group: GroupId,
    pub(super) segments: Arc<Segments>,
    /// Where the batches that haven't moved yet are in the log. The state machine adds to it, and the mover removes.
    pub(super) tail: Arc<Mutex<Tail>>,
    /// Fetches batches from other nodes.
    pub(super) copier: Copier,
    /// The progress of the copy from the leader. Locked during each step, so that own batches never count as copied
    /// ones.
    pub(super) catch_up: Arc<Mutex<CatchUp>>,
    pub(super) settings: SharedSettings,
    pub(super) blobs: Mutex<Blobs>,
    /// Whether a hard link from the log to this directory has failed. Blobs are useless then, for all its replicas.
    pub(super) lacks_links: Arc<AtomicBool>,
}

/// Decides which batches the log writes to blob files.
#[derive(Debug, Default)]
pub(super) struct Blobs {
    policy: BlobPolicy,
    /// The last blob file whose batches had to be copied.
    abandoned: Option<PathBuf>,
}

/// Batches with consecutive offsets that move together: they are all in the log's records, or follow each other in a
/// blob file.
struct Run {
    /// Where the first batch is in its blob file; `None` if the batches are in the log's records.
    blob: Option<BlobPosition>,
    /// How much of the blob file the batches take.
    bytes: u64,
    batches: Vec<StoredBatch>,
}

impl Run {
    /// Returns whether the next entry belongs to this run. `next` is the position of its blob, if it has one.
    fn is_continued_by(&self, next: Option<&BlobPosition>) -> bool {
        match (&self.blob, next) {
            (Some(first), Some(next)) => first.path == next.path && first.offset + self.bytes == next.offset,
            (None, None) => true,
            (Some(_), None) | (None, Some(_)) => false,
        }
    }
}

/// Reads the batches at the first of `locations`, up to about [`STEP_BYTES_MAX`]. Returns at least one run. Blocks.
fn read_runs(log: &LogReader, locations: &[BatchLocation]) -> io::Result<Vec<Run>> {
    let first_index = locations[0].index;
    let last_index = locations[locations.len() - 1].index;
    let mut commands = log.commands(first_index..last_index + 1, STEP_BYTES_MAX)?.into_iter();

    let mut runs = Vec::<Run>::new();
    for location in locations {
        // Other commands lie between the appends. The commands end early if they have reached the size limit.
        let Some((_, command)) = commands.find(|(index, _)| *index == location.index) else { break };

        let blob = log.blob(location.index);
        if !runs.last().is_some_and(|run| run.is_continued_by(blob.as_ref())) {
            runs.push(Run { blob, bytes: 0, batches: Vec::new() });
        }

        let run = runs.last_mut().expect("one was added if there was none");
        run.bytes += only_batch(&command).map_or(0, |batch| batch.len() as u64);
        if !location.unpack(&command, &mut run.batches) {
            return Err(io::Error::other(format!("entry {} is not the batch that is indexed", location.index)));
        }
    }

    if runs.is_empty() {
        return Err(io::Error::other(format!("entry {first_index} is gone")));
    }
    Ok(runs)
}

impl Mover {
    /// Moves the batches at the first of `locations`, which isn't empty, from the log to the segments. Blocks.
    fn step(&self, log: &LogReader, locations: &[BatchLocation]) -> io::Result<()> {
        // The replica proceeds from its own log, so it drops what it has copied of an unfinished segment.
        let mut catch_up = lock(&self.catch_up);
        catch_up.stop_replacing();

        for Run { blob, batches, .. } in read_runs(log, locations)? {
            let is_adopted = match blob {
                Some(first) => self.adopt(first, &batches)?,
                None => false,
            };
            if !is_adopted {
                self.segments.append(&batches)?;
            }

            // The batches are durable in the segments now, so readers look for them there.
            if let Some(last) = batches.last() {
                lock(&self.tail).remove_before(last.end());
            }
        }
        Ok(())
    }

    /// Lets the segments take over the blobs from `first` on; returns whether they did. Blocks.
    fn adopt(&self, first: BlobPosition, batches: &[StoredBatch]) -> io::Result<bool> {
        let Err(reason) = self.segments.adopt(&first, batches)? else { return Ok(true) };
        tracing::debug!(group = %self.group, ?reason, "blobs can't become a segment, copying their batches");
        self.lacks_links.fetch_or(reason == NotAdopted::NoLinks, Ordering::Relaxed);

        // The rest of this file would be copied too, and would still take space in the segment that has its start.
        let mut blobs = lock(&self.blobs);
        if blobs.abandoned.as_ref() != Some(&first.path) {
            blobs.abandoned = Some(first.path);
            blobs.policy.end_file();
        }
        Ok(false)
    }
}

impl ExternalData for Mover {
    /// Returns the batch in `command` as a blob, if it is one of a series of large batches.
    fn blob_of(&self, command: &Bytes) -> Option<Blob> {
        // The tail stays unused until the partition uses segments, and earlier releases can't read blobs.
        if !is_append(command) || self.lacks_links.load(Ordering::Relaxed) || lock(&self.tail).end() == Offset::ZERO {
            return None;
        }

        let policy = &mut lock(&self.blobs).policy;
        let Some(batch) = only_batch(command) else {
            policy.end_run();
            return None;
        };

        let settings = self.settings.get();
        let segment_limits = (self.segments.bytes_max(&settings), segment_age_max(&settings));
        policy.next(batch.len(), segment_limits, tiebeam_world::now())
    }

    /// Moves all batches that are applied now, step by step.
    fn persist(self: Arc<Self>, log: LogReader) -> BoxFuture<'static, io::Result<()>> {
        Box::pin(async move {
            // Later batches wait for the next snapshot, or this would never end in a busy partition.
            let end = lock(&self.tail).end();
            loop {
                let locations = lock(&self.tail).locations(Offset::ZERO, end, STEP_BATCHES_MAX);
                if locations.is_empty() {
                    return Ok(());
                }

                let mover = Arc::clone(&self);
                let log = log.clone();
                blocking_io(move || mover.step(&log, &locations)).await.inspect_err(|error| {
                    tracing::debug!(group = %self.group, %end, %error, "batches can't move from the log to segments");
                })?;
            }
        })
    }

    /// Copies the batches that the leader's `snapshot` covers and that the segments lack.
    fn fetch(self: Arc<Self>, snapshot: Bytes, leader: NodeId) -> BoxFuture<'static, io::Result<()>> {
        Box::pin(async move {
            let decode = move || {
                let mut state = Partition::default();
                state.restore(&snapshot).map_err(io::Error::other)?;
                Ok(state)
            };
            let state = blocking_io(decode).await?;

            // Without segments, a snapshot covers only deleted records. The others arrive with the log.
            if !state.uses_segments() || tiebeam_world::mutation("snapshot-without-segments") {
                return Ok(());
            }

            let wanted = state.start()..state.end();
            tracing::debug!(group = %self.group, %leader, ?wanted, "copying the records of a snapshot from the leader");
            self.copier.catch_up(self.group, &self.catch_up, wanted, state.compaction_point(), leader).await
        })
    }
}
