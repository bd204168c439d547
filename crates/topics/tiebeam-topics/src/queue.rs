//! Queues: competing workers lease single records of a topic, whatever its partitions.
//!
//! ```text
//! ready ──take──▶ leased ──acknowledge──▶ finished
//!   ▲               │ release, or the lease expires     │ reject
//!   └── delayed ◀───┴─▶ no delivery is left ─▶ failed ◀─┘ ──▶ dead-letter topic ──redrive──▶ ready
//! ```
//!
//! # Contract
//!
//! - Each record is delivered until it is acknowledged or a dead letter, unless retention or compaction removes it
//!   first. Each queue of a topic gets every record.
//! - A job has one valid [`Receipt`] at a time. It stays valid after its lease has expired, until another worker takes
//!   the job or the job becomes a dead letter.
//! - Leases and the numbers of deliveries are in the log of the job's partition, so they survive failovers and
//!   restarts. Their times are those of the cluster's clock.
//! - Jobs have no order, not even those with equal keys. One that stays leased or delayed holds up no other.
//! - A dead letter is stored before its job is removed. A crash in between repeats the letter.

mod backlog;
mod dead_jobs;
mod error;
mod job;
mod manage;
mod options;
mod outage;
mod read;
mod search;
mod settle;
mod source;
mod status;
mod take;
mod take_state;
mod take_window;
mod typed;
mod worker;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use tiebeam_wire::ClusterVersion;

pub use self::error::QueueError;
pub use self::job::{InvalidReceipt, Job, Receipt};
pub use self::options::{DELIVERIES_MAX, LEASE_MAX, LEASE_MIN, QueueOptions, TakeOptions, WAIT_MAX, WorkOptions};
pub use self::settle::Outcome;
use self::source::Source;
pub use self::status::{QueuePartition, QueueStatus};
pub(crate) use self::take_state::Shared;
pub use self::typed::TypedQueue;
pub use self::worker::Worker;
use crate::Topics;
use crate::catalog::{TOPIC_NAME_BYTES_MAX, TopicError, TopicMeta};
use crate::client::GroupCounters;
#[doc(hidden)]
pub use crate::fetch::record_cache::JOBS_CACHED_FOR;
use crate::group::{GROUP_NAME_BYTES_MAX, check_name, dead_letter_topic};
use crate::partition::{Change, QueueCommand, QueueReply, decode_reply};
pub use crate::partition::{DELIVERIES_MAX_DEFAULT, JOBS_MAX, JobCounts, LEASE_MS_DEFAULT, OPEN_JOBS_MAX, QUEUES_MAX};

/// How long a partition may take to answer a command. Longer than a failover takes.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

/// The pause before a command is proposed again to a leader that doesn't know the cluster's time yet.
const CLOCK_PAUSE: Duration = Duration::from_millis(100);

/// A queue of a topic, from any node and from programs outside the cluster. Cheap to clone.
///
/// ```no_run
/// # mod tiebeam { pub use tiebeam_topics::queue as topics; }
/// # async fn example(topics: tiebeam_topics::Topics) -> Result<(), Box<dyn std::error::Error>> {
/// use tiebeam::topics::{QueueOptions, TakeOptions};
///
/// let queue = topics.queue("images", "resize");
/// queue.create(QueueOptions::default()).await?;
/// for job in queue.take(TakeOptions::default().jobs_max(10)).await? {
///     println!("delivery {} of {:?}", job.deliveries, job.value);
///     queue.acknowledge(job.receipt).await?;
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct Queue {
    topics: Topics,
    topic: Arc<str>,
    name: Arc<str>,
}

impl Topics {
    /// Returns the queue `name` of `topic`. This neither [creates](Queue::create) it nor checks that it exists.
    #[must_use]
    pub fn queue(&self, topic: &str, name: &str) -> Queue {
        Queue { topics: self.clone(), topic: topic.into(), name: name.into() }
    }
}

impl fmt::Debug for Queue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Queue").field("topic", &self.topic).field("name", &self.name).finish_non_exhaustive()
    }
}

impl Queue {
    /// Returns the name of the topic that gets the queue's dead letters: `TOPIC.QUEUE.dead-letter`.
    #[must_use]
    pub fn dead_letter_topic(&self) -> String {
        dead_letter_topic(&self.topic, &self.name)
    }

    /// Adds the queue's counters to the metrics of this client, before it has counted anything.
    #[doc(hidden)]
    pub fn register_counters(&self) {
        self.counters();
    }

    /// Returns the name under which the queue appears among groups: in dead letters and in metrics.
    fn group_name(&self) -> String {
        format!("queue:{}", self.name)
    }

    fn counters(&self) -> Arc<GroupCounters> {
        self.topics.inner.counters.group(&self.topic, &self.group_name())
    }

    /// Checks the name and `options` without a write. The topic needn't exist.
    #[doc(hidden)]
    pub async fn check_options(&self, options: QueueOptions) -> Result<(), QueueError> {
        options::lease_ms(options.lease)?;
        if let Some(max) = options.deliveries_max {
            options::within("limit of deliveries", max, 1..=DELIVERIES_MAX)?;
        }
        self.check().await
    }

    /// As [`Queue::check_readable`], and refuses a queue that belongs to the cluster.
    async fn check(&self) -> Result<(), QueueError> {
        self.topics.check_may_use_queue(&self.topic, &self.name)?;
        self.check_readable().await
    }

    /// Refuses a name that no queue can have, and a cluster that has no queues yet.
    async fn check_readable(&self) -> Result<(), QueueError> {
        tiebeam_world::consume_budget().await;
        check_name(&self.name).map_err(|_| {
            let allowed = format!("1 to {GROUP_NAME_BYTES_MAX} letters, digits, dots, hyphens or underscores");
            QueueError::Invalid(format!("queue name {:?} is not valid: {allowed}", self.name))
        })?;
        if self.dead_letter_topic().len() > TOPIC_NAME_BYTES_MAX {
            return Err(QueueError::Invalid(format!(
                "dead-letter topic {} has too long a name, the limit is {TOPIC_NAME_BYTES_MAX} bytes; \
                 hint: shorten the name of the queue",
                self.dead_letter_topic()
            )));
        }
        self.require(ClusterVersion::V3, "a queue").await
    }

    async fn require(&self, needed: ClusterVersion, feature: &'static str) -> Result<(), QueueError> {
        let version = self.topics.inner.client.cluster_version(ANSWER_TIMEOUT).await;
        Ok(version.map_err(|error| TopicError::Unavailable(error.into()))?.require(needed, feature)?)
    }

    /// Returns the partitions of the topic, and last that of the dead letters if their topic exists.
    async fn sources(&self) -> Result<Vec<Source>, QueueError> {
        let topic = self.topics.find(&self.topic).await?;
        self.sources_of(topic, self.topics.find(&self.dead_letter_topic()).await)
    }

    /// As [`Queue::sources`], with every change that was acknowledged before.
    async fn latest_sources(&self) -> Result<Vec<Source>, QueueError> {
        let topic = self.topics.find_latest(&self.topic).await?;
        self.sources_of(topic, self.topics.find_latest(&self.dead_letter_topic()).await)
    }

    fn sources_of(&self, topic: TopicMeta, letters: Result<TopicMeta, TopicError>) -> Result<Vec<Source>, QueueError> {
        let mut sources = Source::of_topic(topic, &self.name);
        match letters {
            Ok(letters) => sources.extend(Source::of_letters(letters, &self.topic, &self.name)),
            Err(TopicError::NotFound(_)) => {}
            Err(error) => return Err(error.into()),
        }
        Ok(sources)
    }

    /// Commits a change in one partition. Refusals become errors, except for [`QueueReply::NoQueue`].
    async fn propose(&self, source: &Source, change: Change) -> Result<QueueReply, QueueError> {
        let command = QueueCommand { queue: source.state_name.to_string(), now_ms: 0, change }.encode();
        let client = &self.topics.inner.client;
        let route = source.meta.route();
        let began = tiebeam_world::now();
        while let Some(left) = ANSWER_TIMEOUT.checked_sub(tiebeam_world::now().since(began)) {
            let answer = self.topics.unless_offline(&source.meta, client.propose(&route, command.clone(), left)).await;
            let answer = answer.ok_or_else(|| source.offline())?.map_err(|error| source.unavailable(error))?;
            match decode_reply(&answer).map_err(|error| source.undecodable(&error))? {
                QueueReply::NoTime => tiebeam_world::sleep(CLOCK_PAUSE).await,
                QueueReply::Refused(reason) => return Err(QueueError::Invalid(reason)),
                reply => return Ok(reply),
            }
        }
        Err(source.unavailable("the cores haven't agreed on the time"))
    }

    /// Returns the error for a reply that the caller didn't hope for.
    fn unexpected(&self, source: &Source, reply: &QueueReply) -> QueueError {
        match reply {
            QueueReply::NoQueue => self.not_found(),
            other => source.unavailable(format!("it answered {other:?}")),
        }
    }

    fn not_found(&self) -> QueueError {
        QueueError::NotFound { topic: self.topic.to_string(), queue: self.name.to_string() }
    }
}
