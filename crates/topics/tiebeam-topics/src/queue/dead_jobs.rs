//! Moves jobs that get no further delivery to the dead-letter topic.

use std::sync::atomic::Ordering;

use futures::future::{BoxFuture, join_all};
use tiebeam_wire::GroupId;

use super::Queue;
use super::error::QueueError;
use super::read::Found;
use super::source::Source;
use crate::Topics;
use crate::fetch::record_cache::bytes_of;
use crate::group::{DeadLetters, Delivery};
use crate::partition::{Change, QueueReply, Taken, redriven_queue};

/// About how many bytes of letters are published at a time.
const LETTERS_BYTES: usize = 4 * 1024 * 1024;

impl Topics {
    /// Moves the failed jobs of the partition with `group` until none is left. `queue` is the name of their state in
    /// that partition of `topic`. Waits for as long as the dead-letter topic takes no records.
    ///
    /// # Errors
    /// [`QueueError`]. No job is lost then.
    #[doc(hidden)]
    pub fn move_failed_jobs<'a>(
        &'a self,
        topic: &'a str,
        group: GroupId,
        queue: &'a str,
    ) -> BoxFuture<'a, Result<(), QueueError>> {
        Box::pin(async move {
            let mut sources = Source::of_topic(self.find(topic).await?, &queue.into());
            sources.retain(|source| source.meta.group == group);
            let (topic, queue) = redriven_queue(queue).unwrap_or((topic, queue));
            let queue = self.queue(topic, queue);
            for source in &sources {
                loop {
                    match queue.propose(source, Change::CollectDead).await? {
                        QueueReply::Dead(jobs) if !jobs.is_empty() => queue.move_first(source, jobs).await?,
                        _ => break,
                    }
                }
            }
            Ok(())
        })
    }
}

impl Queue {
    pub(super) fn dead_letters(&self) -> DeadLetters {
        self.topics.dead_letters(&self.dead_letter_topic(), &self.group_name()).of_source(&self.topic)
    }

    async fn move_first(&self, source: &Source, jobs: Vec<(Taken, String)>) -> Result<(), QueueError> {
        let mut offsets = Vec::new();
        let mut failed = Vec::new();
        let mut bytes = 0;
        for (Taken { offset, deliveries }, error) in jobs {
            let Found::Record(record) = self.read_or_skip(source, offset).await? else { continue };
            bytes += bytes_of(&record);
            let (partition, record) = source.original(record);
            failed.push((Delivery { record, partition, attempt: deliveries }, error));
            offsets.push(offset);
            if bytes >= LETTERS_BYTES {
                break;
            }
        }
        let letters = self.dead_letters();
        join_all(failed.iter().map(|(job, error)| letters.publish(&self.topic, job, error))).await;
        self.counters().dead_letters.fetch_add(failed.len() as u64, Ordering::Relaxed);
        self.propose(source, Change::RemoveDead(offsets)).await.map(drop)
    }
}
