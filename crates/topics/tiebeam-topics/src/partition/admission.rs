//! Decides on the leader whether a client's command may enter the log.

use std::fmt::Display;

use bytes::Bytes;
use tiebeam_wire::ClusterVersion;
use tiebeam_world::ClusterClock;

use super::Partition;
use super::command::{self, AppendReply, Arrival, Command, IdleCommit, appended_batch};
use super::consumers::SetOffset;
use super::done_records::CommitDone;
use super::error::LimitExceeded;
use super::full;
use super::losses::LossCommand;
use super::produce::{OffsetCommand, Produce};
use super::queues::{Change, QueueCommand, QueueReply};
use super::transfer::RestoreProgress;
use crate::TimestampLimits;
use crate::batch::{Compression, EncodedBatch, RecordBatch};
use crate::settings::{TimestampType, TopicSettings};

/// Checks `command` in a cluster of `version`. The error is the reply for the client.
pub(super) fn check(partition: &Partition, command: &Bytes, version: ClusterVersion) -> Result<(), Bytes> {
    if version >= ClusterVersion::V3 && command.first() == Some(&command::RESTORE_BATCHES) {
        return full::check_storage(partition, command);
    }
    if let Some(produce) = Produce::decode(command).filter(|_| version >= ClusterVersion::V3) {
        return partition.admit_produce(produce, command);
    }

    let is_known = appended_batch(command).is_some()
        || command::decode::<Command>(command).is_ok()
        || (version >= ClusterVersion::V5 && CommitDone::decode(command).is_some())
        || (version >= ClusterVersion::V4 && LossCommand::decode(command).is_some())
        || (version >= ClusterVersion::V3
            && (command.first() == Some(&command::APPEND_ALL)
                || Arrival::decode(command).is_some()
                || SetOffset::decode(command).is_some()
                || RestoreProgress::decode(command).is_some()
                || QueueCommand::decode(command).is_some_and(|command| command.version() <= version)
                || OffsetCommand::decode(command).is_some()
                || IdleCommit::decode(command).is_some()));

    // The sender can't decode an empty reply, so it never mistakes it for a result.
    if is_known { full::check(partition, command) } else { Err(Bytes::new()) }
}

/// Checks `command` as [`check`] does, applies the topic's settings to an append, and gives the command of a queue
/// the time. Returns the command for the log.
pub(super) fn prepare(
    partition: &Partition,
    command: Bytes,
    version: ClusterVersion,
    clock: &ClusterClock,
) -> Result<Bytes, Bytes> {
    // Topics have no settings before.
    if version < ClusterVersion::V3 {
        return check(partition, &command, version).map(|()| command);
    }

    // A restore needs no time.
    if let Some(change) = QueueCommand::decode(&command).filter(|queued| !matches!(queued.change, Change::Restore(_))) {
        if change.version() > version {
            return Err(Bytes::new());
        }
        // A wrong clock would end all leases, or grant ones that last for days.
        let now_ms = clock.verified_now_ms().ok_or_else(|| command::encode(&QueueReply::NoTime))?;
        return Ok(QueueCommand { now_ms, ..change.upgraded(version) }.encode());
    }

    let checked = command::checked_append(&command);
    let is_checked = checked.is_some();
    let is_committed = is_checked && command.first() == Some(&command::COMMITTED);
    let command = checked.unwrap_or(command);
    if is_committed {
        full::check_storage(partition, &command)?
    } else {
        check(partition, &command, version)?
    }

    let settings = partition.settings().get();
    let timestamps = TimestampLimits::of(&settings, || clock.now_ms());
    let may_exceed_limits = !is_checked && (command.len() > 1 + settings.batch_bytes_max || timestamps.is_some());
    let needs_time = settings.timestamp_type == TimestampType::Broker;
    if !may_exceed_limits && !needs_time {
        return Ok(command);
    }

    let batches = match command::decode_append(&command) {
        Some(decoded) => decoded.map_err(|error| refusal(&error))?,
        None => return Ok(command),
    };
    if may_exceed_limits {
        for batch in &batches {
            check_limits(batch, &settings, timestamps).map_err(|error| refusal(&error))?;
        }
    }

    // A Kafka broker sets the time itself, because its answer names it.
    if !needs_time || batches.iter().all(|batch| batch.append_time_ms().is_some()) {
        return Ok(command);
    }
    let now_ms = clock.now_ms();
    Ok(command::append_all(&batches.into_iter().map(|batch| batch.with_append_time(now_ms)).collect::<Vec<_>>()))
}

/// Returns the encoded reply that refuses an append.
fn refusal(error: &dyn Display) -> Bytes {
    command::encode(&AppendReply::Invalid { reason: error.to_string() })
}

fn check_limits(
    batch: &EncodedBatch,
    settings: &TopicSettings,
    timestamps: Option<TimestampLimits>,
) -> Result<(), LimitExceeded> {
    let size = batch.bytes().len();
    let limit = settings.batch_bytes_max;
    if size > limit {
        return Err(LimitExceeded::Size { size, limit });
    }

    let Some(timestamps) = timestamps else { return Ok(()) };
    let check = |timestamp_ms| timestamps.check(timestamp_ms).map_err(LimitExceeded::Timestamp);
    if batch.compression() != Compression::None {
        // The leader doesn't decompress. The writer has checked all records by its own clock, and these two show
        // whether that clock is wrong.
        return check(batch.base_timestamp_ms()).and_then(|()| check(batch.max_timestamp_ms()));
    }

    let batch = RecordBatch::try_from(batch.clone()).map_err(LimitExceeded::Unreadable)?;
    batch.records().try_for_each(|record| check(record.timestamp_ms))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tiebeam_log::StateMachine;

    use super::*;
    use crate::batch::{BatchBuilder, HEADERS_MAX, PushError, Record};
    use crate::partition::{append, append_checked, append_committed, decode_reply};

    const HOUR_MS: i64 = 3_600_000;

    fn batch(timestamps_ms: &[i64]) -> RecordBatch {
        let mut builder = BatchBuilder::default();
        for &timestamp_ms in timestamps_ms {
            builder.push(&Record { timestamp_ms, ..Record::new("value") }).unwrap();
        }
        builder.build(None).unwrap()
    }

    fn zstd(batch: &RecordBatch) -> RecordBatch {
        batch.with_compression(Compression::Zstd, usize::MAX).unwrap()
    }

    /// Returns the command for the log, or the reason for refusing it.
    fn prepared(settings: &TopicSettings, command: Bytes) -> Result<Bytes, String> {
        let partition = Partition::default();
        partition.settings().set(settings.clone());
        prepare(&partition, command, ClusterVersion::V3, &ClusterClock::default()).map_err(|reply| {
            let Ok(AppendReply::Invalid { reason }) = decode_reply(&reply) else { panic!("reply {reply:?}") };
            reason
        })
    }

    /// Sent between nodes and stored in logs: a change of the format needs a new version.
    #[test]
    fn compressed_and_checked_appends_are_golden_and_need_cluster_version_3() {
        let plain = batch(&[1]);
        let compressed = zstd(&batch(&[1]));
        let command = |prefix: &[u8], batch: &RecordBatch| Bytes::from([prefix, batch.bytes()].concat());
        for (command, golden) in [
            (append(&compressed), command(&[4], &compressed)),
            (append_checked(&[&plain]), command(&[6, 2], &plain)),
            (append_checked(&[&compressed]), command(&[6, 4], &compressed)),
            (append_committed(&[&plain]), command(&[8, 2], &plain)),
        ] {
            assert_eq!(command, golden);
            let prepare = |version| Partition::default().prepare(command.clone(), version, &ClusterClock::default());
            assert_eq!(prepare(ClusterVersion::V2), Err(Bytes::new()));
            let reply = Partition::default().apply(1, &prepare(ClusterVersion::V3).unwrap());
            assert!(matches!(decode_reply(&reply), Ok(AppendReply::Appended { .. })));
        }
        // Replicas of earlier releases refuse this.
        let reply = Partition::default().apply(1, &command(&[2], &compressed));
        assert!(matches!(decode_reply(&reply), Ok(AppendReply::Invalid { .. })));
    }

    #[test]
    fn more_than_256_headers_need_the_command_of_cluster_version_3() {
        let with_headers = |count| {
            let mut builder = BatchBuilder::default();
            builder.push(&(0..count).fold(Record::new("value"), |record, _| record.with_header("a", "b")))?;
            Ok(builder.build(None).unwrap())
        };
        let is_appended = |command: &Bytes| {
            matches!(decode_reply(&Partition::default().apply(1, command)), Ok(AppendReply::Appended { .. }))
        };
        for (count, is_plain) in [(256, true), (257, false), (HEADERS_MAX, false)] {
            let built = with_headers(count).unwrap();
            for batch in [RecordBatch::decode(built.bytes().clone()).unwrap(), built] {
                assert_eq!(Partition::default().admit(&append(&batch), ClusterVersion::V2).is_ok(), is_plain);
                assert!(is_appended(&append(&batch)));
                assert_eq!(is_appended(&[&[2], &batch.bytes()[..]].concat().into()), is_plain);
            }
        }
        assert_eq!(with_headers(HEADERS_MAX + 1), Err(PushError::Headers(65_537)));
    }

    #[test]
    fn batch_beyond_the_limit_is_refused_unless_its_writer_has_checked_it() {
        let batch = batch(&[1]);
        let limit = |batch_bytes_max| TopicSettings { batch_bytes_max, ..TopicSettings::default() };
        assert_eq!(prepared(&limit(73), append(&batch)), Ok(append(&batch)));
        let refused = prepared(&limit(72), append(&batch));
        assert_eq!(refused.unwrap_err(), "batch has 73 bytes, more than the topic's limit of 72");
        assert_eq!(prepared(&limit(72), append_checked(&[&batch])), Ok(append(&batch)));
    }

    #[test]
    fn timestamps_beyond_the_limits_are_refused() {
        let hour = Some(Duration::from_hours(1));
        let settings = TopicSettings { timestamp_before_max: hour, timestamp_after_max: hour, ..Default::default() };
        let now = ClusterClock::default().now_ms();
        let old = now - 2 * HOUR_MS;
        let new = now + 2 * HOUR_MS;
        assert!(prepared(&settings, append(&batch(&[now, -1]))).is_ok());
        for refused in [batch(&[now, old]), batch(&[now, new]), zstd(&batch(&[old, now])), zstd(&batch(&[now, new]))] {
            assert!(prepared(&settings, append(&refused)).unwrap_err().contains("the topic accepts none"));
        }
    }

    #[test]
    fn leader_sets_the_time_of_a_batch_unless_it_is_damaged() {
        let settings = TopicSettings { timestamp_type: TimestampType::Broker, ..TopicSettings::default() };
        let before = ClusterClock::default().now_ms();
        let command = prepared(&settings, append(&batch(&[1, 2]))).unwrap();
        let stored = RecordBatch::decode(command.slice(1..)).unwrap();
        assert!(stored.records().all(|record| record.timestamp_ms >= before));

        let mut damaged = append(&batch(&[1])).to_vec();
        *damaged.last_mut().unwrap() ^= 1;
        assert!(prepared(&settings, damaged.into()).unwrap_err().contains("checksum"));
    }
}
