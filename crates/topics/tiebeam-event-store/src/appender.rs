//! Appends numbered events to a topic, each once.
//!
//! The events of one start of a node form a *stream*, which is written by a producer of its own. Its partition counts
//! the records of each producer, so after any failure the count tells which events are stored already.

use std::time::Duration;

use bytes::Bytes;
use tiebeam_resilience::Backoff;
use tiebeam_topics::batch::{
    BatchBuilder, EncodedBatch, ProducerStamp, PushError, Record, RecordBatch, SEQUENCE_MODULUS,
};
use tiebeam_topics::catalog::PartitionMeta;
use tiebeam_topics::partition::{AppendReply, Full, OpenReply, Opened, TEMPORARY_PREFIX};

use crate::topics::{EventTopics, LookUpError, Source};

/// The most bytes of events in one proposal.
pub(crate) const PROPOSAL_BYTES_MAX: usize = 1024 * 1024;

/// The size at which a batch gets no further events. A query reads a whole batch for one event.
const BATCH_BYTES: usize = 32 * 1024;

/// How long one attempt looks for the leader and waits for its answer.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) const RETRY_PAUSE: Backoff = Backoff { first: Duration::from_millis(50), max: Duration::from_secs(2) };

/// The number of failed attempts in a row after which a warning is logged.
const ATTEMPTS_UNTIL_WARNING: u32 = 10;

/// Why events aren't stored, or possibly not.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AppendError {
    #[error(transparent)]
    LookUp(#[from] LookUpError),
    #[error(transparent)]
    Batch(#[from] PushError),
    /// The partition hasn't answered, and may have stored them.
    #[error("{reason}")]
    NoAnswer { reason: String },
    /// The partition has no room for them, or for their producer.
    #[error("{reason}")]
    Refused { reason: String },
    #[error("partition answered {0:?}")]
    Unexpected(AppendReply),
}

/// Writes to the topic of one source.
#[derive(Debug)]
pub(crate) struct Appender {
    topics: EventTopics,
    source: Source,
    stream: u64,
    /// The stream's producer. Its `appended` is kept current.
    producer: Option<Opened>,
    /// The events of the stream that are stored, but that the partition doesn't count: it has forgotten an idle
    /// producer, or a recovery has lost records.
    uncounted: u64,
}

impl Appender {
    pub(crate) const fn new(topics: EventTopics, source: Source) -> Self {
        Self { topics, source, stream: 0, producer: None, uncounted: 0 }
    }

    /// Stores `events`, which have the numbers from `first` on in `stream`, and retries until it succeeds. Returns the
    /// offset of the first one, unless an earlier attempt has stored it. If the future is dropped, the next call must
    /// begin with the same events.
    pub(crate) async fn append(&mut self, stream: u64, first: u64, events: &[Bytes]) -> Option<u64> {
        if self.stream != stream {
            self.stream = stream;
            self.producer = None;
            self.uncounted = 0;
        }

        let mut failures = 0_u32;
        loop {
            let error = match self.attempt(first, events).await {
                Ok(offset) => return offset,
                Err(error) => error,
            };

            let pause = RETRY_PAUSE.delay(failures, tiebeam_world::random());
            tracing::debug!(topic = self.source.topic(), failures, ?pause, %error, "events aren't stored, retrying");
            tiebeam_world::sleep(pause).await;
            failures = failures.saturating_add(1);
            if failures == ATTEMPTS_UNTIL_WARNING {
                tracing::warn!(
                    topic = self.source.topic(),
                    error = error.to_string(),
                    "events can't be stored yet, they wait on this node"
                );
            }
            if failures.is_multiple_of(ATTEMPTS_UNTIL_WARNING) {
                // After an error the next attempt uses the known partition.
                if let Err(error) = self.topics.look_up(self.source).await {
                    tracing::debug!(topic = self.source.topic(), %error, "topic of events can't be looked up again");
                }
            }
        }
    }

    /// Appends those of `events` that aren't stored yet. Returns the offset of the first event, if this attempt has
    /// sent all of them and the partition names it.
    async fn attempt(&mut self, first: u64, events: &[Bytes]) -> Result<Option<u64>, AppendError> {
        let partition = self.topics.partition(self.source).await?;
        let mut producer = match self.producer {
            Some(producer) => producer,
            None => self.open(&partition).await?,
        };
        self.producer = Some(producer);

        self.uncounted = self.uncounted.max(first.saturating_sub(producer.appended));
        let stored = usize::try_from(producer.appended + self.uncounted - first).unwrap_or(usize::MAX);
        let Some(missing) = events.get(stored..).filter(|missing| !missing.is_empty()) else { return Ok(None) };

        let batches = batches(&producer, producer.appended, missing)?;
        let reply = self.topics.client().append_all(&partition, &batches, ATTEMPT_TIMEOUT).await;
        let offset = match reply.map_err(|reason| AppendError::NoAnswer { reason })? {
            AppendReply::Appended { base_offset } => Some(base_offset),
            AppendReply::Duplicate { base_offset } => base_offset,
            AppendReply::Invalid { reason } if Full::of(&reason).is_some() => {
                return Err(AppendError::Refused { reason });
            }
            refusal => {
                self.producer = None;
                return Err(AppendError::Unexpected(refusal));
            }
        };

        producer.appended += missing.len() as u64;
        self.producer = Some(producer);
        Ok(offset.filter(|_| stored == 0).map(tiebeam_topics::Offset::get))
    }

    /// Opens the producer. This fences all attempts that are still under way, so its count is final.
    async fn open(&self, partition: &PartitionMeta) -> Result<Opened, AppendError> {
        let name = format!("{TEMPORARY_PREFIX}events/{:016x}", self.stream);
        let reply = self.topics.client().open_producer(partition, name, tiebeam_world::random(), ATTEMPT_TIMEOUT).await;
        match reply.map_err(|reason| AppendError::NoAnswer { reason })? {
            OpenReply::Opened(producer) => {
                tracing::debug!(topic = self.source.topic(), stored = producer.appended, "producer of events is open");
                Ok(producer)
            }
            OpenReply::Refused { reason } => Err(AppendError::Refused { reason }),
        }
    }
}

/// Packs `events` into the batches of `producer`, which has appended `sequence` records before them.
pub(crate) fn batches(producer: &Opened, mut sequence: u64, events: &[Bytes]) -> Result<Vec<EncodedBatch>, PushError> {
    let mut batches = Vec::new();
    let mut builder = BatchBuilder::default();
    for (number, event) in (1..).zip(events) {
        builder.push(&Record::new(event.clone()))?;
        if builder.size() >= BATCH_BYTES || number == events.len() {
            let base_sequence = (sequence % SEQUENCE_MODULUS) as i32;
            sequence += u64::from(builder.records_count());
            let stamp = ProducerStamp { id: producer.producer_id, epoch: producer.epoch, base_sequence };
            batches.extend(std::mem::take(&mut builder).build(Some(stamp)).map(RecordBatch::compress_if_large));
        }
    }
    Ok(batches)
}

#[cfg(test)]
mod tests {
    use tiebeam_topics::batch::Compression;

    use super::*;

    #[test]
    fn many_events_are_compressed_and_keep_their_sequence() {
        let producer = Opened { producer_id: 7, epoch: 1, appended: 0 };
        let event = |number| Bytes::from(format!(r#"{{"kind":"order.paid","at_ms":{number},"node":"edge-1"}}"#));
        let events: Vec<Bytes> = (0..2_000).map(event).collect();
        let decode = |batch| RecordBatch::try_from(batch).unwrap();
        let many: Vec<RecordBatch> = batches(&producer, 5, &events).unwrap().into_iter().map(decode).collect();
        assert!(many.iter().flat_map(RecordBatch::records).map(|record| record.value.unwrap()).eq(events.clone()));
        assert_eq!(many[0].compression(), Compression::Lz4);
        assert_eq!(many[1].producer().unwrap().base_sequence, 5 + many[0].records_count() as i32);
        assert_eq!(decode(batches(&producer, 0, &events[..10]).unwrap().remove(0)).compression(), Compression::None);
    }
}
