//! Writes the records of an outbox to a topic, and skips those that an earlier attempt has written.
//!
//! Each partition of actors has a named producer. The outbox stores how many of its records each partition of the topic
//! had before the outbox's first row. A partition that has more has got the next rows for it.
//!
//! A row that the topic refuses becomes a dead letter. That is committed before any later row is sent, since the next
//! attempt would otherwise take the later row's record for that of the refused one.

use tiebeam_topics::batch::Record;
use tiebeam_topics::item::ItemId;
use tiebeam_topics::partition_of;
use tiebeam_topics::producer::{OpenError, Producer};
use tiebeam_world::{error_chain, lock};

use super::Task;
use super::error::{MissingRow, OutboxError};
use crate::services::{MemoryRecords, OpenProducer};
use crate::tables::Outgoing;

/// How long a producer is used before it is opened again, which finds the partitions that were added to its topic.
const PRODUCER_LIFETIME: std::time::Duration = std::time::Duration::from_secs(60);

pub(super) struct TopicWriter {
    producer: Producer,
    opened: tiebeam_wire::Instant,
    /// For each partition in use, how many of the next rows it has already.
    surplus: Vec<u64>,
}

impl Task {
    /// Writes the first rows of the outbox, up to one that the topic refuses, and commits the progress.
    pub(super) async fn write_records(
        &mut self,
        open_producer: &OpenProducer,
        topic: &str,
        rows: Vec<Outgoing>,
    ) -> Result<(), OutboxError> {
        let is_fresh = |writer: &TopicWriter| tiebeam_world::now().since(writer.opened) < PRODUCER_LIFETIME;
        let mut writer = match self.writer.take().filter(is_fresh) {
            Some(writer) => writer,
            None => match open_producer(topic.to_owned(), self.producer_name()).await {
                Ok(producer) => self.take_over(producer).await?,
                Err(error @ OpenError::Internal(_)) => {
                    let first = self.outbox.first + rows.len() as u64;
                    let rejected = rows.into_iter().map(|row| (row, error.to_string())).collect();
                    self.report(first, Vec::new(), rejected).await;
                    return Ok(());
                }
                Err(error) => return Err(OutboxError::OpenProducer(error)),
            },
        };

        self.attempted_end = self.attempted_end.max(self.outbox.first + rows.len() as u64);
        let mut written = self.outbox.written.clone();
        let mut first = self.outbox.first;
        let mut rejected = Vec::new();
        for row in rows {
            first += 1;
            let to = partition(&row, written.len());
            let Some(record) = to_record(&row) else { continue };

            if writer.surplus[to] > 0 && !tiebeam_world::mutation("publish-twice") {
                writer.surplus[to] -= 1;
            } else if let Err(error) = writer.producer.send_or_restamp(to as u32, record).await {
                if !error.is_refusal() {
                    return Err(OutboxError::Send(error));
                }
                rejected.push((row, error_chain(&error)));
                break;
            }
            written[to] += 1;
        }

        writer.producer.flush().await.map_err(OutboxError::Flush)?;
        self.writer = Some(writer);
        self.report(first, written, rejected).await;
        Ok(())
    }

    /// Keeps the first rows of the outbox for a test.
    pub(super) fn store_records(&self, records: &MemoryRecords, rows: Vec<Outgoing>) {
        for (number, row) in (self.outbox.first..).zip(rows) {
            if let Outgoing::Record { at_ms, record, .. } | Outgoing::Item { at_ms, record, .. } = row {
                lock(records).insert((record.topic.clone(), at_ms, self.partition, number), record);
            }
        }
    }

    fn producer_name(&self) -> String {
        format!("tiebeam-durable-{}", self.partition)
    }

    /// Fences earlier producers, and finds the rows that they have written.
    async fn take_over(&mut self, producer: Producer) -> Result<TopicWriter, OutboxError> {
        let each = (0..producer.partitions()).map(|partition| producer.appended(partition));
        let appended = futures::future::try_join_all(each).await.map_err(OutboxError::Send)?;
        // Earlier producers are fenced now. If this node still leads, any later one will fence this one.
        self.group.linearize().await?;

        let mut surplus = self.surplus(&appended)?;
        if surplus.iter().all(|count| *count == 0) {
            // No row has a partition yet, so keys may be spread anew.
            surplus = vec![0; appended.len()];
        } else {
            tracing::debug!(
                partition = self.partition,
                to = %self.to,
                ?surplus,
                "skipping rows that the topic has already"
            );
        }

        // This differs if the topic was created again, has grown, or is from a later moment of a backup.
        let written: Vec<u64> = appended.iter().zip(&surplus).map(|(appended, surplus)| appended - surplus).collect();
        if written != self.outbox.written {
            self.report(self.outbox.first, written, Vec::new()).await;
        }
        Ok(TopicWriter { producer, opened: tiebeam_world::now(), surplus })
    }

    /// Returns how many rows of the outbox each partition in use has already.
    fn surplus(&self, appended: &[u64]) -> Result<Vec<u64>, MissingRow> {
        let written = self.outbox.written.iter();
        let most: Vec<u64> = appended.iter().zip(written).map(|(has, had)| has.saturating_sub(*had)).collect();
        let mut surplus = vec![0; most.len()];
        let mut next = self.outbox.first;
        while surplus != most && next < self.attempted_end {
            for row in self.read(next..self.attempted_end)? {
                let to = partition(&row, most.len());
                surplus[to] = most[to].min(surplus[to] + 1);
                next += 1;
            }
        }
        Ok(surplus)
    }
}

fn to_record(row: &Outgoing) -> Option<Record> {
    let (Outgoing::Record { kind, at_ms, record } | Outgoing::Item { kind, at_ms, record, .. }) = row else {
        return None;
    };
    let mut sent =
        Record::new(record.value.clone()).with_key(record.key.clone()).with_header("actor-kind", kind.clone());
    sent.timestamp_ms = *at_ms;
    if let Some(number) = record.event {
        sent = sent.with_header("event-number", number.to_string());
    }
    if let Outgoing::Item { id, .. } = row {
        ItemId::from_bytes(*id).attach(&mut sent);
    }
    Some(sent)
}

fn partition(row: &Outgoing, partitions: usize) -> usize {
    let (Outgoing::Record { record, .. } | Outgoing::Item { record, .. }) = row else { return 0 };
    partition_of(record.key.as_bytes(), partitions as u32) as usize
}
