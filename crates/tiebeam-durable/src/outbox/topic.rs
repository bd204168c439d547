//! Writes the records of an outbox to a topic, and skips those that an earlier attempt has written.
//!
//! Each partition of actors has a named producer. The outbox stores how many of its records each partition of the topic
//! had before the outbox's first row. A partition that has more has got the next rows for it.

use tiebeam_topics::batch::Record;
use tiebeam_topics::partition_of;
use tiebeam_topics::producer::Producer;
use tiebeam_world::error_chain;

use super::Task;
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
    /// Writes the first rows of the outbox. Returns the new [`Outbox::written`](crate::tables::Outbox::written).
    pub(super) async fn write_records(&mut self, topic: &str, rows: Vec<Outgoing>) -> Result<Vec<u64>, String> {
        let is_fresh = |writer: &TopicWriter| tiebeam_world::now().since(writer.opened) < PRODUCER_LIFETIME;
        let mut writer = match self.writer.take().filter(is_fresh) {
            Some(writer) => writer,
            None => self.open(topic).await?,
        };
        self.attempted_end = self.attempted_end.max(self.outbox.first + rows.len() as u64);
        let mut written = self.outbox.written.clone();
        for row in rows {
            let to = partition(&row, written.len());
            let Outgoing::Record { kind, at_ms, record } = row else { continue };
            written[to] += 1;
            if writer.surplus[to] > 0 && !tiebeam_world::mutation("publish-twice") {
                writer.surplus[to] -= 1;
                continue;
            }
            let mut sent = Record::new(record.value).with_key(record.key).with_header("actor-kind", kind);
            sent.timestamp_ms = at_ms;
            if let Some(number) = record.event {
                sent = sent.with_header("event-number", number.to_string());
            }
            writer.producer.send_to(to as u32, sent).await.map_err(|error| error_chain(&error))?;
        }
        writer.producer.flush().await.map_err(|error| error_chain(&error))?;
        self.writer = Some(writer);
        Ok(written)
    }

    async fn open(&mut self, topic: &str) -> Result<TopicWriter, String> {
        let name = format!("tiebeam-durable-{}", self.partition);
        let producer =
            (self.shared.open_producer)(topic.to_owned(), name).await.map_err(|error| error_chain(&error))?;
        let each = (0..producer.partitions()).map(|partition| producer.appended(partition));
        let appended = futures::future::try_join_all(each).await.map_err(|error| error_chain(&error))?;
        // Earlier producers are fenced now. If this node still leads, any later one will fence this one.
        self.group.linearize().await.map_err(|error| error.to_string())?;

        let mut surplus = self.surplus(&appended)?;
        if surplus.iter().all(|count| *count == 0) {
            // No row has a partition yet, so keys may be spread anew.
            surplus = vec![0; appended.len()];
        }
        // This differs if the topic was created again, has grown, or is from a later moment of a backup.
        let written: Vec<u64> = appended.iter().zip(&surplus).map(|(appended, surplus)| appended - surplus).collect();
        if written != self.outbox.written {
            self.report(self.outbox.first, written, Vec::new()).await;
        }
        Ok(TopicWriter { producer, opened: tiebeam_world::now(), surplus })
    }

    /// Returns how many rows of the outbox each partition in use has already.
    fn surplus(&self, appended: &[u64]) -> Result<Vec<u64>, String> {
        let written = self.outbox.written.iter();
        let most: Vec<u64> = appended.iter().zip(written).map(|(has, had)| has.saturating_sub(*had)).collect();
        let (mut surplus, mut next) = (vec![0; most.len()], self.outbox.first);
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

fn partition(row: &Outgoing, partitions: usize) -> usize {
    let Outgoing::Record { record, .. } = row else { return 0 };
    partition_of(record.key.as_bytes(), partitions as u32) as usize
}
