use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::loss::LossView;
use crate::topic::RecordView;

/// The options of a queue. One that is missing keeps its value, or has its default in a new queue.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct QueueChange {
    /// How long a worker holds a job, in milliseconds: 1 s to 12 h, by default 30 s.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lease_ms: Option<u64>,
    /// How often a job is delivered before it becomes a dead letter: 1 to 10,000, by default 5.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deliveries_max: Option<u32>,
    /// Whether a new queue leaves out the records that exist. An existing queue keeps its position.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub from_end: bool,
}

/// A queue with its options and its jobs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct QueueView {
    /// The name of the topic whose records are the queue's jobs.
    pub topic: String,
    /// The name of the queue within its topic.
    pub queue: String,
    /// How long a worker holds a job unless it asks for another time, in milliseconds.
    pub lease_ms: u64,
    /// How often a job is delivered before it becomes a dead letter.
    pub deliveries_max: u32,
    /// The sums over the partitions that have answered.
    pub jobs: JobCountsView,
    /// The records that were deleted before it had finished them, in the partitions that have answered.
    #[serde(default)]
    pub lost: Vec<LossView>,
    /// The age of the oldest job that isn't finished, in milliseconds.
    pub oldest_age_ms: Option<u64>,
    /// The partitions of the topic, and then those of the dead letters.
    pub partitions: Vec<QueuePartitionView>,
}

/// The jobs of a queue in one partition.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct QueuePartitionView {
    /// The queue's topic, or that of its dead letters.
    pub topic: String,
    /// The partition's number.
    pub partition: u32,
    /// The numbers of its jobs; none if its leader doesn't answer.
    pub jobs: Option<JobCountsView>,
    /// The age of its first job that isn't finished, in milliseconds.
    pub oldest_age_ms: Option<u64>,
    /// Why there is no answer; otherwise empty.
    pub error: String,
}

/// The numbers of a queue's jobs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct JobCountsView {
    /// Jobs that wait for a worker.
    pub ready: u64,
    /// Jobs that workers hold.
    pub leased: u64,
    /// Jobs that were released with a delay which hasn't passed.
    pub delayed: u64,
    /// Jobs that get no further delivery, and aren't in the dead-letter topic yet.
    pub failed: u64,
    /// Dead letters that weren't sent again.
    pub dead_letters: u64,
    /// Jobs that were acknowledged since the queue was created.
    pub acknowledged: u64,
    /// Records that retention or compaction removed before they were finished, since the queue was created.
    pub skipped: u64,
}

/// A record that a worker has leased.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct JobView {
    /// The proof of this delivery, with which the lease is extended or ended.
    pub receipt: String,
    /// How often the job was taken, including this time.
    pub deliveries: u32,
    /// The length of the lease in milliseconds.
    pub lease_ms: u64,
    /// Identifies the job in every delivery, also after a redrive and a restore.
    #[serde(default)]
    pub idempotency_key: String,
    /// The record. Its partition and offset are the same in every delivery.
    #[serde(flatten)]
    pub record: RecordView,
}

/// The receipts of jobs that get the same outcome.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Receipts {
    /// Up to 1,000 receipts.
    pub receipts: Vec<String>,
}

impl JobView {
    /// Makes the view of a job.
    #[must_use]
    #[doc(hidden)]
    pub const fn new(receipt: String, deliveries: u32, lease_ms: u64, record: RecordView) -> Self {
        Self { receipt, deliveries, lease_ms, idempotency_key: String::new(), record }
    }
}
