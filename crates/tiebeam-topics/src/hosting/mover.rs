//! Completes the segments of a replica before it writes or installs a snapshot.

use std::io;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use futures::future::BoxFuture;
use tiebeam_log::{ExternalData, LogReader, StateMachine};
use tiebeam_wire::{GroupId, NodeId};
use tiebeam_world::lock;

use super::{Copier, blocking};
use crate::Offset;
use crate::partition::{BatchLocation, Partition, Tail};
use crate::segments::Segments;

/// The most that is moved with one sync. The log shares the disk, and its next sync waits for these writes.
const STEP_BYTES_MAX: usize = 8 * 1024 * 1024;
const STEP_BATCHES_MAX: usize = 32 * 1024;

pub(super) struct Mover {
    pub(super) group: GroupId,
    pub(super) segments: Arc<Segments>,
    pub(super) tail: Arc<Mutex<Tail>>,
    pub(super) copier: Copier,
}

impl Mover {
    /// Moves the batches at the first of `locations` from the log to the segments. Blocks.
    fn step(&self, log: &LogReader, locations: &[BatchLocation]) -> io::Result<()> {
        let indexes = locations[0].index..locations[locations.len() - 1].index + 1;
        let (mut commands, mut batches) = (log.commands(indexes, STEP_BYTES_MAX)?.into_iter(), Vec::new());
        for location in locations {
            let Some((_, command)) = commands.find(|(index, _)| *index == location.index) else { break };
            if !location.unpack(&command, &mut batches) {
                return Err(io::Error::other(format!("entry {} is not the batch that is indexed", location.index)));
            }
        }
        let last = batches.last().ok_or_else(|| io::Error::other(format!("entry {} is gone", locations[0].index)))?;
        self.segments.append(&batches)?;
        lock(&self.tail).remove_before(last.end());
        Ok(())
    }
}

impl ExternalData for Mover {
    fn persist(self: Arc<Self>, log: LogReader) -> BoxFuture<'static, io::Result<()>> {
        Box::pin(async move {
            let end = lock(&self.tail).end();
            loop {
                let locations = lock(&self.tail).locations(Offset::ZERO, end, STEP_BATCHES_MAX);
                if locations.is_empty() {
                    return Ok(());
                }
                let (mover, log) = (Arc::clone(&self), log.clone());
                blocking(move || mover.step(&log, &locations)).await?;
            }
        })
    }

    fn fetch(self: Arc<Self>, snapshot: Bytes, leader: NodeId) -> BoxFuture<'static, io::Result<()>> {
        Box::pin(async move {
            let state = blocking(move || {
                let mut state = Partition::default();
                state.restore(&snapshot).map(|()| state).map_err(io::Error::other)
            });
            let state = state.await?;
            if !state.uses_segments() || tiebeam_world::mutation("snapshot-without-segments") {
                return Ok(());
            }
            self.copier.catch_up(self.group, &self.segments, state.start()..state.end(), leader).await
        })
    }
}
