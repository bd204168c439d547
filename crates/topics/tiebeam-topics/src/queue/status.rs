//! Reports the options and the depth of queues.

use std::ops::Range;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use tiebeam_wire::ClusterVersion;
use tiebeam_world::error_chain;

use super::error::QueueError;
use super::source::{QUERY_TIMEOUT, Source, ask_each};
use super::{JobCounts, Queue};
use crate::Offset;
use crate::Topics;
use crate::catalog::TopicError;
use crate::partition::{Definition, Summaries, redriven_queue};

/// The error of a partition that a change of the options hasn't reached.
const OTHER_OPTIONS: &str = "a change of the options is incomplete; hint: run tiebeam queue create again";

/// A queue with its options and its jobs.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct QueueStatus {
    /// How long a worker holds a job unless it asks for another time.
    pub lease: Duration,
    /// How often a job is delivered before it becomes a dead letter.
    pub deliveries_max: u32,
    /// The sums over all partitions that have answered, including dead letters that were sent again.
    pub counts: JobCounts,
    /// The highest [`QueuePartition::oldest_age`].
    pub oldest_age: Option<Duration>,
    /// The partitions of the topic in order of number, and then those of the dead letters.
    pub partitions: Vec<QueuePartition>,
    /// The time at which the queue was created, in milliseconds since 1970.
    pub created_ms: i64,
}

/// The jobs of a queue in one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct QueuePartition {
    /// The queue's topic, or that of its dead letters.
    pub topic: String,
    /// The partition's number.
    pub partition: u32,
    /// The numbers of its jobs, or why they aren't reported.
    pub counts: Result<JobCounts, String>,
    /// The time since the timestamp of its first job that isn't finished.
    pub oldest_age: Option<Duration>,
    /// The offsets from that job to the end of the partition.
    #[doc(hidden)]
    pub unfinished: Option<Range<Offset>>,
}

impl Topics {
    /// Returns the names of a topic's queues, in order.
    ///
    /// # Errors
    /// [`QueueError`].
    pub fn queues<'a>(&'a self, topic: &'a str) -> BoxFuture<'a, Result<Vec<String>, QueueError>> {
        Box::pin(async move {
            let sources = Source::of_topic(self.find(topic).await?, &"".into());
            let version = self.inner.client.cluster_version(QUERY_TIMEOUT).await;
            let has_queues = version.map_err(|error| TopicError::Unavailable(error.into()))? >= ClusterVersion::V3;
            let mut found = Ok(Vec::new());
            // Each partition has all names, so an offline one doesn't hide them.
            for source in sources.iter().filter(|_| has_queues) {
                match self.unless_offline(&source.meta, source.summaries(&self.inner.client)).await {
                    Some(answer) => return Ok(names(answer?)),
                    None => found = Err(source.offline()),
                }
            }
            found
        })
    }
}

fn names(found: Summaries) -> Vec<String> {
    let complete = found.queues.into_iter().filter(|(_, queue)| !queue.definition.is_pending);
    complete.map(|(name, _)| name).filter(|name| redriven_queue(name).is_none()).collect()
}

impl Queue {
    /// Asks the leader of each partition for the queue's jobs.
    ///
    /// # Errors
    /// [`QueueError`]. A partition that doesn't answer is part of the answer, unless none that has the queue answers.
    pub fn status(&self) -> BoxFuture<'_, Result<QueueStatus, QueueError>> {
        Box::pin(async move {
            self.check_readable().await?;
            let sources = self.sources().await?;
            let found = ask_each(&sources, |source| self.partition_status(source).boxed()).await;

            let definition = match found.first() {
                Some((None | Some(Definition { is_pending: true, .. }), QueuePartition { counts: Ok(_), .. }))
                | None => Err(self.not_found()),
                Some((_, first)) => found
                    .iter()
                    .find_map(|(definition, _)| *definition)
                    .ok_or_else(|| sources[0].unavailable(first.counts.clone().err().unwrap_or_default())),
            }?;

            let mut partitions = Vec::new();
            for (copy, mut partition) in found {
                if *partition.topic == *self.topic && copy.is_some_and(|copy| copy != definition) {
                    partition.counts = Err(OTHER_OPTIONS.to_owned());
                }
                partitions.push(partition);
            }

            let mut counts = JobCounts::default();
            partitions.iter().flat_map(|partition| &partition.counts).for_each(|more| counts += *more);
            Ok(QueueStatus {
                lease: Duration::from_millis(definition.lease_ms),
                deliveries_max: definition.deliveries_max,
                created_ms: definition.created_ms,
                counts,
                oldest_age: partitions.iter().filter_map(|partition| partition.oldest_age).max(),
                partitions,
            })
        })
    }

    /// Returns the queue's definition in one partition, if that answers and has one, and the partition's counts.
    async fn partition_status(&self, source: &Source) -> (Option<Definition>, QueuePartition) {
        let client = &self.topics.inner.client;
        let found = self.topics.unless_offline(&source.meta, source.summaries(client)).await;
        let found = found.unwrap_or_else(|| Err(source.offline()));
        let end = found.as_ref().map_or(Offset::ZERO, |found| found.kept.end);
        let (definition, counts, oldest) = match found {
            Ok(Summaries { kept, queues }) => match (queues.first(), kept.end.since(kept.start)) {
                (Some((_, queue)), _) => (Some(queue.definition), Ok(queue.counts), queue.oldest),
                // The partition is newer than the queue.
                (None, dead_letters) if source.has_letters() => {
                    (None, Ok(JobCounts { dead_letters, ..JobCounts::default() }), None)
                }
                (None, ready) => {
                    (None, Ok(JobCounts { ready, ..JobCounts::default() }), (ready > 0).then_some(kept.start))
                }
            },
            Err(QueueError::Unavailable { reason, .. }) => (None, Err(reason), None),
            Err(error) => (None, Err(error_chain(&error)), None),
        };

        let timestamp_ms = match oldest {
            Some(offset) => self.first_timestamp_ms(source, offset).await,
            None => None,
        };
        let age = |at_ms: i64| Duration::from_millis(client.clock().now_ms().saturating_sub(at_ms).max(0) as u64);
        let topic = source.topic.to_string();
        let partition = source.partition;
        let unfinished = oldest.map(|oldest| oldest..end);
        (definition, QueuePartition { topic, partition, counts, oldest_age: timestamp_ms.map(age), unfinished })
    }
}
