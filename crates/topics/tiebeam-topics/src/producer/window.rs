//! The batches of a partition that have left the buffer and aren't acknowledged yet.

use std::collections::VecDeque;
use std::time::Duration;

use tiebeam_wire::Instant;
use tokio::sync::oneshot;

use super::buffer::{ReservedBytes, Unsent};
use crate::Offset;
use crate::batch::{ProducerStamp, RecordBatch, SEQUENCE_MODULUS};
use crate::partition::{Opened, RECENT_BATCHES};

/// A window with this many bytes takes no further batch. The producer waits.
const WINDOW_BYTES_MAX: usize = 4 * 1024 * 1024;

/// How many batches that aren't full are sent in one round trip. Sent as they come, they would fill the window with
/// one record each, and all later records would wait for a whole round trip.
const PARTIAL_BATCHES_PER_ROUND_TRIP: u32 = 4;

/// The least time between such batches while one is in flight. A shorter wait isn't worth smaller batches.
const PARTIAL_BATCH_INTERVAL_MIN: Duration = Duration::from_millis(2);

/// How long batches go one at a time after one has overtaken another. On a slow link a small batch arrives so long
/// before a large one that the leader can't hold it, and all batches behind it would be sent twice, again and again.
const PAUSE: Duration = Duration::from_secs(10);

/// The open batches, oldest first, with consecutive sequences.
pub(super) struct Window {
    /// The producer's id and epoch, and the number of its records before the first open batch.
    opened: Opened,
    batches: VecDeque<OpenBatch>,
    /// When the newest batch left the buffer.
    last_pushed: Option<Instant>,
    /// How long the last acknowledgement took.
    round_trip: Duration,
    paused_until: Option<Instant>,
}

/// A batch that isn't acknowledged yet.
pub(super) struct OpenBatch {
    pub(super) batch: RecordBatch,
    /// The numbers of records in the batch whose callers wait for the offset.
    pub(super) receipts: Vec<(u64, oneshot::Sender<Offset>)>,
    pub(super) room: ReservedBytes,
}

impl Window {
    pub(super) const fn new(opened: Opened) -> Self {
        Self { opened, batches: VecDeque::new(), last_pushed: None, round_trip: Duration::ZERO, paused_until: None }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.batches.is_empty()
    }

    /// Returns whether another batch may be sent. The partition must still know the offset of each open batch when that
    /// is repeated, so acknowledgements of later batches make no room.
    pub(super) fn has_room(&self) -> bool {
        let bytes: usize = self.batches().map(|batch| batch.bytes().len()).sum();
        self.batches.len() < RECENT_BATCHES && bytes < WINDOW_BYTES_MAX
    }

    /// Makes the batches go one at a time for a while.
    pub(super) fn pause(&mut self, now: Instant) {
        self.paused_until = Some(now + PAUSE);
    }

    pub(super) fn is_paused(&self, now: Instant) -> bool {
        self.paused_until.is_some_and(|until| now < until)
    }

    pub(super) fn batches(&self) -> impl Iterator<Item = &RecordBatch> {
        self.batches.iter().map(|open| &open.batch)
    }

    /// Returns the stamp of the oldest batch.
    pub(super) const fn first_stamp(&self) -> ProducerStamp {
        stamp(self.opened, 0)
    }

    /// Returns how much is left of `interval`, counted from when the newest batch left the buffer.
    pub(super) fn time_left(&self, interval: Duration, now: Instant) -> Duration {
        self.last_pushed.map_or(Duration::ZERO, |pushed| interval.saturating_sub(now.since(pushed)))
    }

    /// Returns the time between the newest batch and one that isn't full.
    pub(super) fn partial_batch_interval(&self) -> Duration {
        if self.is_empty() {
            return Duration::ZERO;
        }
        (self.round_trip / PARTIAL_BATCHES_PER_ROUND_TRIP).max(PARTIAL_BATCH_INTERVAL_MIN)
    }

    /// Adds a batch, and gives it the next sequence.
    pub(super) fn push(&mut self, Unsent { builder, receipts, room }: Unsent, now: Instant) {
        let records_before = self.batches().map(records_count).sum();
        let batch = builder.build(Some(stamp(self.opened, records_before))).expect("a batch begins with a record");

        self.batches.push_back(OpenBatch { batch, receipts, room });
        self.last_pushed = Some(now);
    }

    /// Removes the oldest batch, whose acknowledgement has taken `round_trip`.
    pub(super) fn pop(&mut self, round_trip: Duration) -> OpenBatch {
        let stored = self.batches.pop_front().expect("only an open batch is acknowledged");
        self.opened.appended += records_count(&stored.batch);
        self.round_trip = round_trip;
        stored
    }

    /// Continues under the id of `reopened`. Returns whether the partition holds some of the open batches.
    pub(super) fn reopen(&mut self, mut reopened: Opened) -> bool {
        let mut end = self.opened.appended;
        let ends_with_open_batch = self.batches().any(|batch| {
            end += records_count(batch);
            end == reopened.appended
        });

        let has_survived = ends_with_open_batch && reopened.epoch == self.opened.epoch;
        if has_survived {
            // With their former sequences these batches count as repetitions, and get their offsets.
            reopened.appended = self.opened.appended;
        }

        self.opened = reopened;
        self.restamp();
        has_survived
    }

    /// Makes the deliberate mistakes that tests must notice when batches are repeated.
    pub(super) fn apply_mutations(&mut self) {
        if tiebeam_world::mutation("drop-open-batch") && self.batches.len() > 1 {
            self.batches.pop_front();
            self.restamp();
        }
        if tiebeam_world::mutation("reorder-open-batches") {
            self.batches.make_contiguous().reverse();
            self.restamp();
        }
    }

    fn restamp(&mut self) {
        let mut records_before = 0;
        for open in &mut self.batches {
            open.batch = open.batch.clone().with_producer(Some(stamp(self.opened, records_before)));
            records_before += records_count(&open.batch);
        }
    }
}

fn records_count(batch: &RecordBatch) -> u64 {
    u64::from(batch.records_count())
}

/// Returns the stamp of a batch that follows `open_records` in the window. Its sequence counts all records before it.
const fn stamp(Opened { producer_id, epoch, appended }: Opened, open_records: u64) -> ProducerStamp {
    ProducerStamp { id: producer_id, epoch, base_sequence: ((appended + open_records) % SEQUENCE_MODULUS) as i32 }
}
