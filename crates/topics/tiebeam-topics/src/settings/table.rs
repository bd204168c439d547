//! The list of settings, from which all interfaces follow. Names, meanings and most ranges are Kafka's (`LogConfig`).

use std::time::Duration;

use super::effective::{Compression, Storage, TimestampType, TopicSettings, WhenFull};
use super::error::{SettingError, excerpt};
use super::values::Values::{self, FormatVersion, Integer, Limit, ListOf, Name, Names, OneOf, Only, Ratio};
use super::values::items;
use crate::batch::LARGE_BATCH_BYTES_MAX;

pub(super) const CLEANUP_POLICY: &str = "cleanup.policy";
pub(super) const DIRECTORY: &str = "directory";
pub(super) const RETENTION_BYTES: &str = "retention.bytes";
pub(super) const RETENTION_MS: &str = "retention.ms";
pub(super) const RETENTION_READERS: &str = "retention.readers";
pub(super) const SEGMENT_BYTES: &str = "segment.bytes";
pub(super) const STORAGE: &str = "storage";
pub(super) const WHEN_FULL: &str = "when.full";

const MIB: u64 = 1024 * 1024;
/// The largest value of Kafka's type `int`.
const INT_MAX: u64 = i32::MAX as u64;
/// The largest value of Kafka's type `long`.
pub(super) const LONG_MAX: u64 = i64::MAX as u64;

/// A setting of topics.
#[derive(Debug)]
pub struct Setting {
    /// The key by which it is set, such as `retention.bytes`.
    pub name: &'static str,
    /// The values that it takes.
    pub values: Values,
    /// Its value unless one is set.
    pub default: &'static str,
    /// The effect of the setting.
    pub doc: &'static str,
    /// Puts a valid value into force.
    pub(super) apply: fn(&mut TopicSettings, &str),
}

impl Setting {
    /// Looks a setting up.
    ///
    /// # Errors
    /// [`SettingError::Unknown`].
    pub fn named(name: &str) -> Result<&'static Self, SettingError> {
        SETTINGS.iter().find(|setting| setting.name == name).ok_or_else(|| SettingError::Unknown(excerpt(name)))
    }

    /// Returns whether it can be chosen only when a topic is created.
    #[must_use]
    pub fn is_fixed(&self) -> bool {
        [DIRECTORY, STORAGE].contains(&self.name)
    }

    /// Checks a value, and returns it as it is stored.
    pub(super) fn parse(&self, value: &str) -> Result<String, SettingError> {
        let refusal = || SettingError::Value { name: self.name, value: excerpt(value), expected: self.values };
        self.values.parse(value).ok_or_else(refusal)
    }
}

/// All settings, in the order of their names.
pub static SETTINGS: &[Setting] = &[
    Setting {
        name: CLEANUP_POLICY,
        values: ListOf(&["compact", "delete"]),
        default: "delete",
        doc: "`compact` keeps only the last record of each key; `retention.bytes` and `retention.ms` apply only with \
              `delete`",
        apply: |to, value| to.retention.compact = value.contains("compact"),
    },
    Setting {
        name: "compression.type",
        values: OneOf(&["producer", "uncompressed", "gzip", "snappy", "lz4", "zstd"]),
        default: "producer",
        doc: "how batches are compressed on the disk; `producer` stores them as they were sent",
        apply: |to, value| {
            to.compression = match value {
                "uncompressed" => Some(Compression::None),
                "gzip" => Some(Compression::Gzip),
                "snappy" => Some(Compression::Snappy),
                "lz4" => Some(Compression::Lz4),
                "zstd" => Some(Compression::Zstd),
                _ => None,
            };
        },
    },
    Setting {
        name: "confluent.key.schema.validation",
        values: OneOf(&["false", "true"]),
        default: "false",
        doc: "whether a record is refused if its key matches no schema of the subject `TOPIC-key`",
        apply: |to, value| to.validates_keys = value == "true",
    },
    Setting {
        name: "confluent.value.schema.validation",
        values: OneOf(&["false", "true"]),
        default: "false",
        doc: "whether a record is refused if its value matches no schema of the subject `TOPIC-value`",
        apply: |to, value| to.validates_values = value == "true",
    },
    Setting {
        name: "delete.retention.ms",
        values: Integer(0, LONG_MAX),
        default: "86400000",
        doc: "how long a record without a value stays after its first compaction",
        apply: |to, value| to.tombstone_retention = duration(value),
    },
    Setting {
        name: DIRECTORY,
        values: Name,
        default: "",
        doc: "the entry of `[topics.directories]` under which the cores keep the segments, instead of the data \
              directory; chosen when the topic is created, and each core with a replica must have it",
        apply: |to, value| to.directory = (!value.is_empty()).then(|| value.to_owned()),
    },
    Setting {
        name: "file.delete.delay.ms",
        values: Integer(0, LONG_MAX),
        default: "0",
        doc: "how long a segment stays on the disk after all its records were deleted",
        apply: |to, value| to.file_delete_delay = duration(value),
    },
    Setting {
        name: "flush.messages",
        values: Integer(1, LONG_MAX),
        default: "1",
        doc: "the most records between two syncs; always met, since each record is synced before it is acknowledged",
        apply: always_holds,
    },
    Setting {
        name: "flush.ms",
        values: Integer(0, LONG_MAX),
        default: "0",
        doc: "the longest time until an acknowledged record is synced; always met",
        apply: always_holds,
    },
    Setting {
        name: "index.interval.bytes",
        values: Integer(0, INT_MAX),
        default: "65536",
        doc: "the bytes of batches after which a segment's index gets an entry",
        apply: |to, value| to.index_interval_bytes = number(value),
    },
    Setting {
        name: "max.compaction.lag.ms",
        values: Integer(1, LONG_MAX),
        default: "9223372036854775807",
        doc: "how long a record may wait for its compaction, which begins up to 20 s after this time",
        apply: |to, value| to.compaction_lag_max = finite(value),
    },
    Setting {
        name: "max.message.bytes",
        values: Integer(128, 16 * MIB),
        default: "1048576",
        doc: "the largest batch of records, as it is stored; never more than 16703488 bytes",
        apply: |to, value| to.batch_bytes_max = LARGE_BATCH_BYTES_MAX.min(number(value) as usize),
    },
    Setting {
        name: "message.format.version",
        values: FormatVersion,
        default: "3.0-IV1",
        doc: "a release of Kafka whose format the records have; they always have format 2",
        apply: always_holds,
    },
    Setting {
        name: "message.timestamp.after.max.ms",
        values: Integer(0, LONG_MAX),
        default: "9223372036854775807",
        doc: "how far a producer's timestamp may lie in the future",
        apply: |to, value| to.timestamp_after_max = finite(value),
    },
    Setting {
        name: "message.timestamp.before.max.ms",
        values: Integer(0, LONG_MAX),
        default: "9223372036854775807",
        doc: "how far a producer's timestamp may lie in the past",
        apply: |to, value| to.timestamp_before_max = finite(value),
    },
    Setting {
        name: "message.timestamp.difference.max.ms",
        values: Integer(0, LONG_MAX),
        default: "9223372036854775807",
        doc: "how far a producer's timestamp may lie in the past or future, if that side has no limit of its own",
        // The two settings for each side come earlier in this list.
        apply: |to, value| {
            to.timestamp_after_max = to.timestamp_after_max.or_else(|| finite(value));
            to.timestamp_before_max = to.timestamp_before_max.or_else(|| finite(value));
        },
    },
    Setting {
        name: "message.timestamp.type",
        values: OneOf(&["CreateTime", "LogAppendTime"]),
        default: "CreateTime",
        doc: "whether records have the producer's time, or the cluster's when they were appended",
        apply: |to, value| {
            to.timestamp_type = if value == "LogAppendTime" { TimestampType::Broker } else { TimestampType::Producer };
        },
    },
    Setting {
        name: "min.cleanable.dirty.ratio",
        values: Ratio,
        default: "0.5",
        doc: "the share of a partition's bytes that must be new before it is compacted",
        apply: |to, value| to.dirty_ratio_min = value.parse().unwrap_or_default(),
    },
    Setting {
        name: "min.compaction.lag.ms",
        values: Integer(0, LONG_MAX),
        default: "0",
        doc: "how old a record must be before it is compacted; a timestamp in the future delays its compaction by at \
              most twice this time",
        apply: |to, value| to.compaction_lag_min = duration(value),
    },
    Setting {
        name: "min.insync.replicas",
        values: Integer(1, INT_MAX),
        default: "1",
        doc: "the least number of replicas that have a record before it is acknowledged; at most a majority, which \
              always has it",
        apply: |to, value| to.in_sync_replicas_min = number(value) as usize,
    },
    Setting {
        name: "preallocate",
        values: Only("false", "segments grow as they are written"),
        default: "false",
        doc: "whether a new segment takes its full size at once",
        apply: always_holds,
    },
    Setting {
        name: RETENTION_BYTES,
        values: Limit(MIB),
        default: "-1",
        doc: "the size limit of each partition; 64 MiB by default for topics in memory",
        apply: |to, value| to.retention.max_bytes = value.parse().ok(),
    },
    Setting {
        name: RETENTION_MS,
        values: Limit(0),
        default: "-1",
        doc: "the age beyond which records are deleted",
        apply: |to, value| to.retention.max_age_ms = value.parse().ok(),
    },
    Setting {
        name: RETENTION_READERS,
        values: Names,
        default: "",
        doc: "the groups and queues whose unfinished records outlast `retention.ms`, up to `retention.bytes`; `*` \
              means all",
        apply: |to, value| to.retention_readers = items(value).map(str::to_owned).collect(),
    },
    Setting {
        name: SEGMENT_BYTES,
        values: Integer(1024, 2048 * MIB),
        default: "134217728",
        doc: "the size at which a segment gets no further records; whatever the value, a segment takes at most half of \
              its disk's reserve, and never more than 512 MiB",
        apply: |to, value| to.segment_bytes_max = number(value),
    },
    Setting {
        name: "segment.index.bytes",
        values: Integer(4, INT_MAX),
        default: "10485760",
        doc: "the size of its index at which a segment gets no further records",
        apply: |to, value| to.index_bytes_max = number(value),
    },
    Setting {
        name: "segment.jitter.ms",
        values: Integer(0, LONG_MAX),
        default: "0",
        doc: "the most by which `segment.ms` is shortened, by a different time for each segment",
        apply: |to, value| to.segment_jitter_max = duration(value),
    },
    Setting {
        name: "segment.ms",
        values: Integer(1, LONG_MAX),
        default: "604800000",
        doc: "the age at which a segment gets no further records",
        apply: |to, value| to.segment_age_max = duration(value),
    },
    Setting {
        name: STORAGE,
        values: OneOf(&["durable", "memory"]),
        default: "durable",
        doc: "whether the replicas keep the records on their disks, or only in memory; chosen when the topic is \
              created; `memory` needs `retention.bytes`, and `delete` in `cleanup.policy`",
        apply: |to, value| to.storage = if value == "memory" { Storage::Memory } else { Storage::Durable },
    },
    Setting {
        name: "unclean.leader.election.enable",
        values: Only("false", "a leader always has all acknowledged records"),
        default: "false",
        doc: "whether a replica that lacks acknowledged records may lead",
        apply: always_holds,
    },
    Setting {
        name: WHEN_FULL,
        values: OneOf(&["wrap", "halt"]),
        default: "wrap",
        doc: "whether a partition at `retention.bytes` deletes its oldest records, or refuses new ones; `halt` \
              needs `retention.bytes`, and `delete` in `cleanup.policy`",
        apply: |to, value| to.when_full = if value == "halt" { WhenFull::Halt } else { WhenFull::Wrap },
    },
];

/// For settings of which each valid value describes what the cluster does anyway.
const fn always_holds(_: &mut TopicSettings, _: &str) {}

fn number(value: &str) -> u64 {
    value.parse().unwrap_or_default()
}

fn duration(value: &str) -> Duration {
    Duration::from_millis(number(value))
}

/// Kafka writes the largest number for a time without a limit.
fn finite(value: &str) -> Option<Duration> {
    (number(value) < LONG_MAX).then(|| duration(value))
}
