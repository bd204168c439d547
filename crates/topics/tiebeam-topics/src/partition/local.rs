//! The local state of a partition's replica, which isn't replicated.

use std::fmt;
use std::ops::Range;
use std::path::Path;
use std::sync::{Arc, Mutex};

use tiebeam_log::ExternalData;
use tiebeam_world::lock;

use super::full::Room;
use super::tail::{Tail, Unmoved};
use super::{BatchLocation, Partition};
use crate::Offset;
use crate::segments::Segments;
use crate::settings::SharedSettings;

/// It is in no snapshot, and doesn't count in comparisons.
#[derive(Clone, Default)]
pub(crate) struct Local {
    pub(crate) settings: SharedSettings,
    /// `None`: the storage has no limit.
    pub(crate) room: Option<Arc<dyn Room>>,
    pub(crate) tail: Arc<Mutex<Tail>>,
    /// `None` in a state that no node hosts.
    pub(crate) segments: Option<Arc<Segments>>,
    /// The term of the command that is applied.
    pub(crate) term: u64,
    /// Fills the segments.
    pub(crate) external: Option<Arc<dyn ExternalData>>,
}

/// Where a replica has the batch with some offset.
pub(crate) enum Source {
    /// In the log, here and at the following locations. There are none at the end of the partition.
    Log(Vec<BatchLocation>),
    Segments(Arc<Segments>),
}

impl Partition {
    /// Makes the empty state of a replica that follows `settings`, and keeps all batches in its log.
    #[must_use]
    pub fn with_settings(settings: SharedSettings) -> Self {
        Self::with_local(Local { settings, ..Local::default() })
    }

    pub(crate) fn with_local(local: Local) -> Self {
        Self { local, ..Self::default() }
    }

    /// Returns the topic's settings as this replica knows them.
    #[must_use]
    pub const fn settings(&self) -> &SharedSettings {
        &self.local.settings
    }

    /// Returns the directory in which this replica has or will have its segments.
    #[must_use]
    pub fn directory(&self) -> Option<&Path> {
        self.local.segments.as_deref().map(Segments::dir)
    }

    /// Returns whether [`USE_SEGMENTS`](super::USE_SEGMENTS) was applied.
    #[must_use]
    pub const fn uses_segments(&self) -> bool {
        self.index.segmented_last().is_some()
    }

    /// Returns this replica's segments and the kept offsets that they should have, if the partition uses segments.
    #[must_use]
    pub fn segments(&self) -> Option<(Arc<Segments>, Range<Offset>)> {
        self.segments_and_unmoved_bytes().map(|(segments, moved, _)| (segments, moved))
    }

    /// As [`Self::segments`], with the size of the batches after those offsets. Both are read under one lock, so a
    /// batch that moves meanwhile is in exactly one of them.
    pub(super) fn segments_and_unmoved_bytes(&self) -> Option<(Arc<Segments>, Range<Offset>, u64)> {
        let segments = self.local.segments.clone().filter(|_| self.uses_segments())?;
        let tail = lock(&self.local.tail);
        let moved = self.start()..tail.start().clamp(self.start(), self.end());
        Some((segments, moved, tail.unmoved().map_or(0, |unmoved| unmoved.bytes)))
    }

    /// Returns the size of this replica's segments, also of those that a new replica has copied and doesn't use yet.
    #[must_use]
    pub fn segment_bytes(&self) -> u64 {
        self.local.segments.as_ref().map_or(0, |segments| segments.bytes())
    }

    /// Describes the batches that this replica's next snapshot moves from the log to segments, if there are any.
    #[must_use]
    pub fn unmoved(&self) -> Option<Unmoved> {
        lock(&self.local.tail).unmoved()
    }

    /// Where batches are in the log: the one that holds `from`, or the first one there, and those after it, at most
    /// `batches_max`. Batches that were appended at once count as one.
    #[must_use]
    pub fn locations(&self, from: Offset, batches_max: usize) -> Vec<BatchLocation> {
        if self.uses_segments() {
            lock(&self.local.tail).locations(from, self.end(), batches_max)
        } else {
            self.index.locations(from, batches_max)
        }
    }

    /// Returns where the batch that holds `from` is, or the first one that is kept.
    pub(crate) fn source(&self, from: Offset, batches_max: usize) -> Source {
        // The locations come first: batches may move meanwhile, but never back.
        let locations = self.locations(from, batches_max);
        match self.segments() {
            Some((segments, offsets)) if offsets.contains(&from.max(offsets.start)) => Source::Segments(segments),
            _ => Source::Log(locations),
        }
    }
}

impl fmt::Debug for Local {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Local").finish_non_exhaustive()
    }
}

impl PartialEq for Local {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Local {}
