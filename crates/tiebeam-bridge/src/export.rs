//! Copies a topic to a sink.

use std::sync::Arc;
use std::time::Duration;

use futures::future::try_join_all;
use tiebeam_topics::catalog::{PartitionMeta, TopicMeta};
use tiebeam_topics::{Cursor, Offset, Page, ReadOptions};
use tokio::sync::{mpsc, watch};

use crate::context::{BridgeContext, group};
use crate::error::BridgeError;
use crate::sink::{Origin, Outbound, Rejection, Sink};

/// The records of one write.
const PAGE: ReadOptions = ReadOptions { records_max: 2_000, bytes_max: 4 * 1024 * 1024, wait: Duration::from_secs(1) };

/// How long a partition may take to store an offset.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(20);

/// Writes the committed records of `topic` to `sink` until the bridge is stopped, each at least once and in the order
/// of its partition. Rejected records become dead letters. The bridge's [`group`] holds the position.
///
/// # Errors
/// If the sink or the topic fails, or the topic was deleted.
pub async fn export(context: &BridgeContext, topic: &str, sink: &dyn Sink) -> Result<(), BridgeError> {
    let found = context.topics.find_latest(topic).await;
    let incarnation = incarnation(&found.map_err(|error| BridgeError::new("topic can't be read", &error))?);
    let export = Export { context, topic: topic.into(), group: group(&context.name), incarnation };
    let (pages, read) = mpsc::channel(1);
    let (written, to_commit) = mpsc::channel(1);
    let (end, ended) = watch::channel(());
    // Reading the next page and committing the last one don't hold up the sink. Each step ends after the one before,
    // so that the offsets of all written records are committed, also after an error.
    let write = async {
        let result = export.write_all(sink, read, written).await;
        drop(end);
        result
    };
    let (read, written, committed) = tokio::join!(export.read_all(pages, ended), write, export.commit_all(to_commit));
    written.and(committed).and(read)
}

/// Raft groups are never used again, so the first one identifies this incarnation of the topic.
fn incarnation(topic: &TopicMeta) -> u64 {
    topic.partitions.first().map_or(0, |partition| partition.group.0)
}

struct Export<'a> {
    context: &'a BridgeContext,
    topic: Arc<str>,
    group: String,
    incarnation: u64,
}

/// The offsets of a page: where it began and where it ended.
type Span = (Cursor, Cursor);

impl Export<'_> {
    async fn partitions(&self) -> Result<Vec<PartitionMeta>, BridgeError> {
        match self.context.topics.find(&self.topic).await {
            Ok(topic) if incarnation(&topic) == self.incarnation => Ok(topic.partitions),
            Ok(_) => Err(BridgeError(format!("topic {} was deleted and created again", self.topic))),
            Err(error) => Err(BridgeError::new("topic can't be read", &error)),
        }
    }

    async fn read_all(
        &self,
        pages: mpsc::Sender<(Cursor, Page)>,
        mut ended: watch::Receiver<()>,
    ) -> Result<(), BridgeError> {
        let mut cursor = Cursor::default();
        loop {
            let page = tokio::select! {
                _ = ended.changed() => return Ok(()),
                page = self.read(&mut cursor) => page?,
            };
            let from = std::mem::replace(&mut cursor, page.next.clone());
            if from != cursor && pages.send((from, page)).await.is_err() {
                return Ok(());
            }
        }
    }

    /// Adds the partitions that `cursor` lacks, and reads from there.
    async fn read(&self, cursor: &mut Cursor) -> Result<Page, BridgeError> {
        let (topics, partitions) = (&self.context.topics, self.partitions().await?);
        let new = (0..).zip(&partitions).skip(cursor.0.len()).map(async |(number, partition)| {
            let offset = topics.committed_offset(partition, &self.group).await;
            let failed = |reason| BridgeError(format!("partition {number} of {} doesn't answer: {reason}", self.topic));
            Ok::<_, BridgeError>((number, offset.map_err(failed)?.unwrap_or(Offset::ZERO)))
        });
        let new: Vec<_> = new.collect();
        cursor.0.extend(try_join_all(new).await?);
        topics.read(&self.topic, cursor, &PAGE).await.map_err(|error| BridgeError::new("topic can't be read", &error))
    }

    async fn write_all(
        &self,
        sink: &dyn Sink,
        mut pages: mpsc::Receiver<(Cursor, Page)>,
        written: mpsc::Sender<Span>,
    ) -> Result<(), BridgeError> {
        let mut broken = sink.broken();
        loop {
            let page = tokio::select! {
                biased;
                () = self.context.stopped() => None,
                error = &mut broken => return Err(error),
                page = pages.recv() => page,
            };
            let Some((from, Page { records, next })) = page else { return Ok(()) };
            let outbound = records.into_iter().map(|(partition, record)| {
                let origin = Origin { topic: Arc::clone(&self.topic), incarnation: self.incarnation, partition };
                Outbound { origin: Some(origin), record }
            });
            self.write(sink, &outbound.collect::<Vec<_>>()).await?;
            if written.send((from, next)).await.is_err() {
                return Ok(());
            }
        }
    }

    async fn write(&self, sink: &dyn Sink, records: &[Outbound]) -> Result<(), BridgeError> {
        if records.is_empty() {
            return Ok(());
        }
        let rejections = sink.write(records).await?;
        self.context.progress.copied(records.len().saturating_sub(rejections.len()) as u64);
        for Rejection { index, reason } in rejections {
            let Outbound { origin, record } = &records[index];
            let partition = origin.as_ref().map_or(0, |origin| origin.partition);
            self.context.dead_letter(&self.topic, partition, record.clone(), &reason).await;
        }
        Ok(())
    }

    async fn commit_all(&self, mut written: mpsc::Receiver<Span>) -> Result<(), BridgeError> {
        while let Some((from, to)) = written.recv().await {
            let partitions = self.partitions().await?;
            let mut commits = Vec::new();
            for ((number, offset), partition) in to.0.iter().zip(&partitions) {
                let before = from.0.get(number).copied();
                if before != Some(*offset) {
                    let expected = before.filter(|before| *before != Offset::ZERO);
                    let topics = &self.context.topics;
                    commits.push(topics.commit_offset(partition, &self.group, expected, *offset, COMMIT_TIMEOUT));
                }
            }
            try_join_all(commits).await.map_err(|error| BridgeError::new("position can't be stored", &error))?;
        }
        Ok(())
    }
}
