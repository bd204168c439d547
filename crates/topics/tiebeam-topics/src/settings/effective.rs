//! The values that are in force for a topic.

use std::sync::{Arc, RwLock};
use std::time::Duration;

use tiebeam_world::{read_lock, write_lock};

pub use crate::batch::Compression;
use crate::item::Lineage;
use crate::partition::Retention;

/// The values that are in force for a topic: those that were set, and the defaults of the others.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct TopicSettings {
    /// Which records each partition keeps.
    pub retention: Retention,
    /// The groups and queues whose unfinished records outlast [`Retention::max_age_ms`]; `*` stands for all readers.
    pub retention_readers: Vec<String>,
    /// The behaviour of a partition that has reached [`Retention::max_bytes`].
    pub when_full: WhenFull,
    /// Where the records are kept.
    pub storage: Storage,
    /// The name of the nodes' directory for the segments; `None`: the data directory.
    pub directory: Option<String>,
    /// The largest batch of records that is accepted, in bytes as it is stored. Default 1 MiB, at most
    /// 16,312 KiB.
    pub batch_bytes_max: usize,
    /// How batches are compressed when they are stored; `None`: as the producer sent them.
    pub compression: Option<Compression>,
    /// The least number of replicas that have a record before it is acknowledged. A majority always has it.
    pub in_sync_replicas_min: usize,
    /// Whose time the records have.
    pub timestamp_type: TimestampType,
    /// How far a record's timestamp may lie in the past; `None`: no limit.
    pub timestamp_before_max: Option<Duration>,
    /// How far a record's timestamp may lie in the future; `None`: no limit.
    pub timestamp_after_max: Option<Duration>,
    /// Whether writers refuse a key that matches no schema of the subject `TOPIC-key`.
    pub validates_keys: bool,
    /// Whether writers refuse a value that matches no schema of the subject `TOPIC-value`.
    pub validates_values: bool,
    /// The size in bytes that a segment exceeds only if it has a single batch. Default 128 MiB.
    pub segment_bytes_max: u64,
    /// The age at which a segment gets no further records. Default 7 days.
    pub segment_age_max: Duration,
    /// The most by which that age is shortened, by a different time for each segment. Default 0.
    pub segment_jitter_max: Duration,
    /// The size of its index in bytes at which a segment gets no further records. Default 10 MiB.
    pub index_bytes_max: u64,
    /// The bytes of batches after which the index gets an entry. Default 64 KiB.
    pub index_interval_bytes: u64,
    /// How long a segment stays on the disk after all its records were deleted. Default 0.
    pub file_delete_delay: Duration,
    /// How long a record without a value stays after its first compaction. Default 1 day.
    pub tombstone_retention: Duration,
    /// How old a record must be before it is compacted. Default 0.
    pub compaction_lag_min: Duration,
    /// How long a record may wait for its compaction; `None`: no limit.
    pub compaction_lag_max: Option<Duration>,
    /// The share of a partition's bytes that must be new before it is compacted, from 0 to 1. Default 0.5.
    pub dirty_ratio_min: f64,
    /// The id of the restore that is filling the topic. Nothing reads, writes or deletes its records meanwhile.
    #[doc(hidden)]
    pub restore: Option<u64>,
    /// The earlier incarnations from which restores have copied its records.
    #[doc(hidden)]
    pub lineage: Lineage,
}

/// The behaviour of a partition that has reached its size limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum WhenFull {
    /// Deletes its oldest records.
    #[default]
    Wrap,
    /// Refuses new records.
    Halt,
}

/// Where a topic keeps its records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Storage {
    /// On the disks of its replicas.
    #[default]
    Durable,
    /// In the memory of its replicas, up to its size limit.
    Memory,
}

/// Whose time the records of a topic have.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum TimestampType {
    /// The time that the producer gave them.
    #[default]
    Producer,
    /// The cluster's time when they were appended.
    Broker,
}

const DAY: Duration = Duration::from_hours(24);

impl TopicSettings {
    /// Returns whether records are checked against schemas.
    #[must_use]
    pub const fn validates(&self) -> bool {
        self.validates_keys || self.validates_values
    }
}

impl Default for TopicSettings {
    fn default() -> Self {
        Self {
            retention: Retention::default(),
            retention_readers: Vec::new(),
            when_full: WhenFull::default(),
            storage: Storage::default(),
            directory: None,
            batch_bytes_max: 1024 * 1024,
            compression: None,
            in_sync_replicas_min: 1,
            timestamp_type: TimestampType::default(),
            timestamp_before_max: None,
            timestamp_after_max: None,
            validates_keys: false,
            validates_values: false,
            segment_bytes_max: 128 * 1024 * 1024,
            segment_age_max: 7 * DAY,
            segment_jitter_max: Duration::ZERO,
            index_bytes_max: 10 * 1024 * 1024,
            index_interval_bytes: 64 * 1024,
            file_delete_delay: Duration::ZERO,
            tombstone_retention: DAY,
            compaction_lag_min: Duration::ZERO,
            compaction_lag_max: None,
            dirty_ratio_min: 0.5,
            restore: None,
            lineage: Lineage::default(),
        }
    }
}

/// A topic's settings as this node knows them. Cheap to clone; clones see the same changes.
///
/// They may be outdated. So no replicated state depends on them, and a decision that deletes records reads the catalog
/// again.
#[derive(Clone, Debug, Default)]
pub struct SharedSettings(Arc<RwLock<Arc<TopicSettings>>>);

impl SharedSettings {
    /// Returns the settings as they are now.
    #[must_use]
    pub fn get(&self) -> Arc<TopicSettings> {
        Arc::clone(&read_lock(&self.0))
    }

    /// Replaces the settings.
    pub fn set(&self, settings: TopicSettings) {
        *write_lock(&self.0) = Arc::new(settings);
    }
}
