//! Completes the segments of a replica before it writes or installs a snapshot.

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

pub(super) struct Mover {
    pub(super) group: GroupId,
    pub(super) segments: Arc<Segments>,
    pub(super) tail: Arc<Mutex<Tail>>,
    pub(super) copier: Copier,
    /// Locked during each step, so that own batches never count as copied ones.
    pub(super) catch_up: Arc<Mutex<CatchUp>>,
    pub(super) settings: SharedSettings,
    pub(super) blobs: Mutex<Blobs>,
    pub(super) lacks_links: Arc<AtomicBool>,
}

#[derive(Debug, Default)]
pub(super) struct Blobs {
    policy: BlobPolicy,
    /// The last blob file whose batches had to be copied.
    abandoned: Option<PathBuf>,
}

/// Batches with consecutive offsets that are all in the log's records, or follow each other in a blob file.
struct Run {
    first: Option<BlobPosition>,
    bytes: u64,
    batches: Vec<StoredBatch>,
}

impl Run {
    fn is_continued_by(&self, next: Option<&BlobPosition>) -> bool {
        match (&self.first, next) {
            (Some(first), Some(next)) => first.path == next.path && first.offset + self.bytes == next.offset,
            (first, next) => first.is_none() && next.is_none(),
        }
    }
}

impl Mover {
    /// Moves the batches at the first of `locations` from the log to the segments. Blocks.
    fn step(&self, log: &LogReader, locations: &[BatchLocation]) -> io::Result<()> {
        let mut catch_up = lock(&self.catch_up);
        catch_up.stop_replacing();
        let indexes = locations[0].index..locations[locations.len() - 1].index + 1;
        let mut commands = log.commands(indexes, STEP_BYTES_MAX)?.into_iter();
        let mut runs = Vec::<Run>::new();
        for location in locations {
            let Some((_, command)) = commands.find(|(index, _)| *index == location.index) else { break };
            let blob = log.blob(location.index);
            if !runs.last().is_some_and(|run| run.is_continued_by(blob.as_ref())) {
                runs.push(Run { first: blob, bytes: 0, batches: Vec::new() });
            }
            let run = runs.last_mut().expect("one was added if there was none");
            run.bytes += only_batch(&command).map_or(0, |batch| batch.len() as u64);
            if !location.unpack(&command, &mut run.batches) {
                return Err(io::Error::other(format!("entry {} is not the batch that is indexed", location.index)));
            }
        }
        if runs.is_empty() {
            return Err(io::Error::other(format!("entry {} is gone", locations[0].index)));
        }
        for Run { first, batches, .. } in runs {
            if !first.map_or(Ok(false), |first| self.adopt(first, &batches))? {
                self.segments.append(&batches)?;
            }
            batches.last().iter().for_each(|last| lock(&self.tail).remove_before(last.end()));
        }
        Ok(())
    }

    /// Lets the segments take over the blobs from `first` on; returns whether they did. Blocks.
    fn adopt(&self, first: BlobPosition, batches: &[StoredBatch]) -> io::Result<bool> {
        let Err(reason) = self.segments.adopt(&first, batches)? else { return Ok(true) };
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
        policy.next(batch.len(), (self.segments.bytes_max(&settings), segment_age_max(&settings)), tiebeam_world::now())
    }

    fn persist(self: Arc<Self>, log: LogReader) -> BoxFuture<'static, io::Result<()>> {
        Box::pin(async move {
            let end = lock(&self.tail).end();
            loop {
                let locations = lock(&self.tail).locations(Offset::ZERO, end, STEP_BATCHES_MAX);
                if locations.is_empty() {
                    return Ok(());
                }
                let mover = Arc::clone(&self);
                let log = log.clone();
                blocking_io(move || mover.step(&log, &locations)).await?;
            }
        })
    }

    fn fetch(self: Arc<Self>, snapshot: Bytes, leader: NodeId) -> BoxFuture<'static, io::Result<()>> {
        Box::pin(async move {
            let state = blocking_io(move || {
                let mut state = Partition::default();
                state.restore(&snapshot).map(|()| state).map_err(io::Error::other)
            });
            let state = state.await?;
            if !state.uses_segments() || tiebeam_world::mutation("snapshot-without-segments") {
                return Ok(());
            }
            self.copier
                .catch_up(self.group, &self.catch_up, state.start()..state.end(), state.compaction_point(), leader)
                .await
        })
    }
}
