//! Copies the queues of a topic's delayed records, while the records move on.
//!
//! A record is written to its next queue, or to its topic, before it is deleted. So the copy finds it if it visits the
//! queues in the order in which a record can pass them, follows the end of a queue whose records have left unread, and
//! keeps all that it has read. The topics themselves come later.

use futures::FutureExt;
use tiebeam_subsystem::backup::BackupError;
use tiebeam_topics::catalog::TopicEntry;
use tiebeam_topics::delay::{QUEUES, REFUSED_QUEUE, target_of};
use tiebeam_topics::partition::Contents;
use tiebeam_world::lock;

use super::{Export, ExportedPartition, ROUNDS_MAX};
use crate::backup::records::{Missed, RecordCopy};

/// The copy of a queue, with the queue as it was when the copy began.
type QueueCopy<'a> = (RecordCopy<'a>, Contents);

/// Returns whether delayed records wait in `topic`. An earlier release didn't reserve such names.
pub(super) fn has_queues(topic: &TopicEntry) -> bool {
    target_of(&topic.meta.name).is_some() && topic.meta.partitions.len() == QUEUES as usize
}

impl<'a> Export<'a> {
    /// A record enters the first queue, and then moves from the longest one to the shortest. If its topic refuses it,
    /// it returns to one queue and stays there, so that one is visited again in the end.
    pub(super) async fn copy_queues(&self, topic: &TopicEntry) -> Result<(), BackupError> {
        self.to.report(format!("topic {}", topic.meta.name));
        let refused_at = ExportedPartition { topic, number: REFUSED_QUEUE as usize };
        let mut refused = None;
        for number in std::iter::once(0).chain((1..QUEUES as usize).rev()) {
            let exported = ExportedPartition { topic, number };
            if number == refused_at.number {
                self.unless_deleted(exported, self.visit(exported, &mut refused).boxed()).await?;
            } else {
                self.unless_deleted(exported, self.visit_last(exported, None).boxed()).await?;
            }
        }
        self.unless_deleted(refused_at, self.visit_last(refused_at, refused).boxed()).await
    }

    /// Begins or continues `copy`, until it has every record that was in the queue and hasn't moved to another one.
    async fn visit(
        &self,
        exported: ExportedPartition<'_>,
        copy: &mut Option<QueueCopy<'a>>,
    ) -> Result<(), BackupError> {
        for _ in 0..ROUNDS_MAX {
            let contents = self.node.topics().contents(exported.meta()).await.map_err(BackupError::Failed)?;
            let (copy, _) = match copy {
                Some(copy) => copy,
                None => {
                    let begun = RecordCopy::begin(self.node.topics(), exported.meta(), &contents, self.to).await;
                    copy.insert((begun, contents.clone()))
                }
            };

            copy.start = copy.start.max(contents.start);
            if copy.copy_to(&contents).await? == Missed::Nothing {
                return Ok(());
            }
        }

        // Only refused records return to their queue that often.
        if exported.number == REFUSED_QUEUE as usize {
            let reason = "delayed records move faster than they are read; hint: check that their topic takes records";
            return Err(BackupError::Failed(reason.to_owned()));
        }
        Ok(())
    }

    /// Completes the copy of a queue. Records that left before their turn are gaps in it.
    async fn visit_last(
        &self,
        exported: ExportedPartition<'_>,
        mut copy: Option<QueueCopy<'a>>,
    ) -> Result<(), BackupError> {
        self.visit(exported, &mut copy).await?;
        let Some((copy, mut contents)) = copy else { return Ok(()) };
        contents.end = copy.end();
        contents.producers = Vec::new();
        lock(&self.state).contents.insert(exported.meta().group, contents);
        self.to.count("records", copy.finish().await?);
        Ok(())
    }
}
