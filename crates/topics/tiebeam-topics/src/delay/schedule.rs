//! When a delayed record is due, and in which queues it waits until then. It has no clock and no I/O.

use bytes::{Buf, BufMut};

use crate::batch::Record;

/// The number of partitions of a topic in which delayed records wait.
pub const QUEUES: u32 = 11;

/// The queue to which publishers write.
pub(super) const INTAKE: u32 = 0;

/// The queue to which a record returns, from any queue, while its topic can't take it. It waits there for 64 s.
#[doc(hidden)]
pub const REFUSED_QUEUE: u32 = 4;

/// The last header of a waiting record. Its size is fixed, so a record that fits into one queue fits into all.
const HEADER: &str = "tiebeam-schedule";

/// The first byte of that header. The fields of [`Schedule`] follow in big-endian order, with -1 for no partition.
const VERSION: u8 = 1;
const HEADER_BYTES: usize = 21;

/// When and how a record enters its topic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Schedule {
    /// The delay while the record is in [`INTAKE`]; from then on, the time at which it is due.
    pub(super) time_ms: i64,
    /// The timestamp that the publisher gave it. That of a waiting record says when it entered its queue.
    pub(super) timestamp_ms: i64,
    /// The partition that the publisher chose.
    pub(super) partition: Option<u32>,
}

impl Schedule {
    /// Returns the record as it waits in a queue.
    pub(super) fn attach(self, record: Record) -> Record {
        let mut bytes = Vec::with_capacity(HEADER_BYTES);
        bytes.put_u8(VERSION);
        bytes.put_i64(self.time_ms);
        bytes.put_i64(self.timestamp_ms);
        bytes.put_i32(self.partition.map_or(-1, u32::cast_signed));
        Record { timestamp_ms: -1, ..record }.with_header(HEADER, bytes)
    }

    /// Removes the schedule from a waiting record. A record that somebody wrote to a queue without one is due at once.
    pub(super) fn detach(record: &mut Record) -> Self {
        let value = record.headers.pop_if(|header| header.key == HEADER).and_then(|header| header.value);
        match value.as_deref() {
            Some(bytes @ [VERSION, ..]) if bytes.len() == HEADER_BYTES => {
                let mut fields = &bytes[1..];
                let time_ms = fields.get_i64();
                let timestamp_ms = fields.get_i64();
                Self { time_ms, timestamp_ms, partition: fields.get_i32().try_into().ok() }
            }
            _ => Self::default(),
        }
    }

    /// Returns when the record leaves `queue`, which it entered at `entered_ms`.
    pub(super) fn leaves_at_ms(self, queue: u32, entered_ms: i64) -> i64 {
        if queue == INTAKE { i64::MIN } else { self.time_ms.min(entered_ms.saturating_add(wait_ms(queue))) }
    }

    /// Returns the queue in which the record waits after it has left `queue` at `now_ms`; `None` if it is due.
    pub(super) fn advance(&mut self, queue: u32, now_ms: i64) -> Option<u32> {
        if queue == INTAKE {
            self.time_ms = self.time_ms.saturating_add(now_ms);
        }
        let left_ms = self.time_ms.saturating_sub(now_ms);
        (left_ms > 0).then(|| (1..QUEUES).rfind(|queue| wait_ms(*queue) <= left_ms).unwrap_or(1))
    }
}

/// How long a queue other than [`INTAKE`] holds a record.
pub(super) fn wait_ms(queue: u32) -> i64 {
    1_000 << (2 * (queue.min(QUEUES - 1) - 1))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Stored in topics: a change of the format needs a new version.
    #[test]
    fn schedule_bytes_are_golden() {
        let record = Record::new("a").with_header(HEADER, "of the user");
        for (partition, last) in [(Some(3), [0, 0, 0, 3]), (None, [255; 4])] {
            let schedule = Schedule { time_ms: 258, timestamp_ms: 7, partition };
            let mut waiting = schedule.attach(record.clone());
            let golden = [&[1, 0, 0, 0, 0, 0, 0, 1, 2, 0, 0, 0, 0, 0, 0, 0, 7][..], &last].concat();
            assert_eq!(waiting.headers[1].value.as_deref(), Some(&golden[..]));
            assert_eq!((Schedule::detach(&mut waiting), waiting), (schedule, record.clone()));
        }
    }

    #[test]
    fn record_without_a_valid_schedule_is_due_at_once() {
        for mut record in [Record::new("a"), Record::new("a").with_header(HEADER, "\x01short")] {
            assert_eq!(Schedule::detach(&mut record).advance(INTAKE, 1_000), None);
        }
    }

    proptest! {
        /// The record ahead in a queue leaves at most the queue's time after this one entered. Fails if that could make
        /// a record more than a second late, if one could be early, or if it moved too often.
        #[test]
        fn record_is_on_time_whatever_waits_ahead_of_it(delay_ms in 0..86_400_000_i64, is_behind_others: bool) {
            let start_ms = 1_800_000_000_000;
            let mut schedule = Schedule { time_ms: delay_ms, ..Schedule::default() };
            let (mut queue, mut now_ms, mut moves) = (INTAKE, start_ms, 0);
            while let Some(next) = schedule.advance(queue, now_ms) {
                (queue, moves) = (next, moves + 1);
                now_ms = if is_behind_others { now_ms + wait_ms(queue) } else { schedule.leaves_at_ms(queue, now_ms) };
            }
            let late_ms_max = if is_behind_others { 999 } else { 0 };
            prop_assert!((0..=late_ms_max).contains(&(now_ms - start_ms - delay_ms)));
            prop_assert!(moves <= 26, "{moves} moves");
        }
    }
}
