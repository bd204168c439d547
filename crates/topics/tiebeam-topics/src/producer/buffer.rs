//! The records for a partition that wait to be sent.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard};

use tiebeam_world::lock;
use tokio::sync::{Notify, Semaphore, SemaphorePermit, oneshot};

use super::rules::Rules;
use crate::Offset;
use crate::batch::{BATCH_HEADER_BYTES, BatchBuilder, PushError, Record};

/// Collects batches. Callers write their records into the next batch themselves. The partition's sender takes a whole
/// batch and then wakes all callers that wait for room, since waking them for each record would be expensive.
pub(super) struct Buffer {
    waiting: Mutex<Waiting>,
    is_filled: Notify,
    has_room: Notify,
    records_max: usize,
    batch_records_max: u32,
    rules: Arc<Rules>,
    /// The bytes that all partitions of the producer may hold.
    room: Arc<Semaphore>,
}

#[derive(Default)]
struct Waiting {
    /// The last one takes more records.
    batches: VecDeque<Unsent>,
    records: usize,
    /// How many records have ever been put in.
    total: u64,
    is_closed: bool,
    /// The records up to this total are sent without lingering.
    due_total: u64,
}

/// A batch that was not sent yet.
pub(super) struct Unsent {
    pub(super) builder: BatchBuilder,
    /// The numbers of records in the batch whose callers wait for the offset.
    pub(super) receipts: Vec<(u64, oneshot::Sender<Offset>)>,
    /// Keep it until the batch is acknowledged, because batches in flight count as buffered.
    pub(super) room: ReservedBytes,
}

/// Reserved bytes. Dropping this releases them.
pub(super) struct ReservedBytes {
    semaphore: Arc<Semaphore>,
    bytes: usize,
}

/// The buffer takes no more records.
pub(super) struct Closed;

impl Drop for ReservedBytes {
    fn drop(&mut self) {
        self.semaphore.add_permits(self.bytes);
    }
}

impl Buffer {
    pub(super) fn new(config: &super::ProducerConfig, rules: Arc<Rules>, room: Arc<Semaphore>) -> Self {
        Self {
            waiting: Mutex::default(),
            is_filled: Notify::new(),
            has_room: Notify::new(),
            records_max: config.buffer_records_max.max(1),
            batch_records_max: config.batch_records_max,
            rules,
            room,
        }
    }

    /// Puts in a record, whose size was checked and which takes `room`. Waits while the buffer is full.
    pub(super) async fn put(
        &self,
        record: Record,
        room: SemaphorePermit<'_>,
        receipt: Option<oneshot::Sender<Offset>>,
    ) -> Result<(), Closed> {
        loop {
            let mut has_room = std::pin::pin!(self.has_room.notified());
            {
                let mut waiting = self.lock();
                if waiting.is_closed {
                    return Err(Closed);
                }
                if waiting.records < self.records_max {
                    self.push(&mut waiting, &record, room, receipt);
                    return Ok(());
                }
                // Registers while the lock is held, so that the partition's sender can't notify before this waits.
                has_room.as_mut().enable();
            }
            has_room.await;
        }
    }

    fn push(
        &self,
        waiting: &mut Waiting,
        record: &Record,
        room: SemaphorePermit<'_>,
        receipt: Option<oneshot::Sender<Offset>>,
    ) {
        let is_new_batch = !waiting.batches.back_mut().is_some_and(|batch| batch.push(record));
        if is_new_batch {
            // The limit may have been lowered since the record was checked.
            let bytes_max = self.rules.bytes_max().max(BATCH_HEADER_BYTES + room.num_permits());
            let mut batch = Unsent {
                builder: BatchBuilder::large(bytes_max, self.batch_records_max),
                receipts: Vec::new(),
                room: ReservedBytes { semaphore: Arc::clone(&self.room), bytes: 0 },
            };
            // A batch that follows a full one is likely to become full, too.
            batch.builder.reserve(waiting.batches.back().map_or(0, |full| full.builder.size()));
            assert!(batch.push(record), "an empty batch has room for a record whose size was checked");
            waiting.batches.push_back(batch);
        }

        let batch = waiting.batches.back_mut().expect("one was just pushed to");
        batch.room.bytes += room.num_permits();
        room.forget();
        if let Some(receipt) = receipt {
            let number = u64::from(batch.builder.records_count() - 1);
            batch.receipts.push((number, receipt));
        }
        waiting.records += 1;
        waiting.total += 1;

        if is_new_batch || waiting.records == self.full_records() {
            self.is_filled.notify_one();
        }
    }

    /// Returns the number of records that fills a batch or the buffer.
    fn full_records(&self) -> usize {
        self.records_max.min(self.batch_records_max as usize)
    }

    /// Makes the records that wait now due. Returns how many records have ever been put in.
    pub(super) fn mark_due(&self) -> u64 {
        let mut waiting = self.lock();
        waiting.due_total = waiting.total;
        if waiting.records > 0 {
            self.is_filled.notify_one();
        }
        waiting.total
    }

    /// Waits until there is a record.
    pub(super) async fn until_record(&self) {
        self.until(|waiting| waiting.records > 0).await;
    }

    /// Waits until the first batch is full.
    pub(super) async fn until_full(&self) {
        self.until(|waiting| self.is_full(waiting)).await;
    }

    /// Waits until the first batch is full or has a record that is due.
    pub(super) async fn until_due(&self) {
        let is_due = |waiting: &Waiting| waiting.total - (waiting.records as u64) < waiting.due_total;
        self.until(|waiting| self.is_full(waiting) || is_due(waiting)).await;
    }

    fn is_full(&self, waiting: &Waiting) -> bool {
        waiting.batches.len() > 1 || waiting.records >= self.full_records()
    }

    async fn until(&self, is_reached: impl Fn(&Waiting) -> bool) {
        while !is_reached(&self.lock()) {
            self.is_filled.notified().await;
        }
    }

    /// Waits for a record, and takes the batch that it is in.
    pub(super) async fn take(&self) -> Unsent {
        loop {
            {
                let mut waiting = self.lock();
                if let Some(batch) = waiting.batches.pop_front() {
                    waiting.records -= batch.builder.records_count() as usize;
                    self.has_room.notify_waiters();
                    return batch;
                }
            }
            self.is_filled.notified().await;
        }
    }

    /// Drops all records, and refuses further ones.
    pub(super) fn close(&self) {
        let mut waiting = self.lock();
        waiting.is_closed = true;
        waiting.records = 0;
        let dropped = std::mem::take(&mut waiting.batches);
        drop(waiting);
        drop(dropped);
        self.has_room.notify_waiters();
    }

    fn lock(&self) -> MutexGuard<'_, Waiting> {
        lock(&self.waiting)
    }
}

impl Unsent {
    /// Returns `false` if the batch is full.
    fn push(&mut self, record: &Record) -> bool {
        match self.builder.push(record) {
            Ok(()) => true,
            // The limit may have been raised since the batch was begun.
            Err(PushError::Full | PushError::TooLarge { .. }) => false,
            Err(error) => unreachable!("a record is checked before it is put in: {error}"),
        }
    }
}
