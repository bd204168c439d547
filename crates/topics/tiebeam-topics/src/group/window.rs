//! The records of a partition that are read and not finished yet: which may be handled now, and which wait. It has no
//! clock and no I/O: the caller passes what happened and when.
//!
//! If the records behind a waiting one of their key fill the window, they are *deferred*: the window drops them and all
//! further ones of that key, and has them read again when the waiting record is finished.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use tiebeam_wire::Instant;

use super::breaker::{FailureNumber, Suspicion, Verdict};
use super::forward::Batching;
use super::progress::Progress;
use crate::Offset;
use crate::batch::Record;
use crate::offset_ranges::OffsetRanges;

/// The number of unfinished records at which no more are read.
const RECORDS_MAX: usize = 10_000;

/// The size of unfinished keys and values, in bytes, at which no more records are read.
const BYTES_MAX: usize = 8 * 1024 * 1024;

/// So many records are read whatever their size, so that a large one that fails doesn't hold up all others.
const RECORDS_MIN: usize = 4;

/// How many parked records are tried after each success. With more than one, their rate grows after an outage.
const UNPARKED_PER_SUCCESS: usize = 2;

/// The shortest pause before a retry for which records are deferred. Reading them twice costs more than a shorter one.
const DEFERRING_PAUSE_MIN: Duration = Duration::from_secs(1);

/// How long a record is parked before its first [trial](super::trial), and between two of them. If its attempts take
/// longer than a second, these times are for each second of an attempt.
const TRIAL_DELAY: Duration = Duration::from_secs(25);
const TRIAL_INTERVAL: Duration = Duration::from_secs(60);

/// The most records that follow the waiting one in a trial. A handler may leave most of them out.
const TRIAL_RECORDS_MAX: usize = 100;

/// The most bytes of these records. They are never deferred, so they must leave room for other keys.
const TRIAL_BYTES_MAX: usize = BYTES_MAX / 4;

/// The unfinished records that are in memory.
#[derive(Debug)]
pub(super) struct Window {
    pub(super) progress: Progress,
    unfinished: BTreeMap<Offset, Unfinished>,
    /// Records that may be handled now.
    ready: BTreeSet<Offset>,
    /// Records that wait for their next attempt.
    delayed: BTreeSet<(Instant, Offset)>,
    /// Records that may have failed because of an outage, in the order of their next attempts.
    parked: VecDeque<Offset>,
    /// When the first of them is tried, if no record has succeeded and no other is ready.
    unpark_at: Instant,
    /// The time between two such attempts.
    unpark_pause: Duration,
    /// The highest offset that has reached the target.
    last_success: Offset,
    /// Until the first success after this time, the records beside `last_success` come before older ones.
    bypass_until: Option<Instant>,
    /// Until this time, records that have never failed come first.
    retries_wait_until: Instant,
    batching: Batching,
    by_key: HashMap<Option<Bytes>, KeyQueue>,
    /// Records that have had to wait for long, and whose keys aren't deferred yet.
    blocking: BTreeSet<Offset>,
    /// The size of the keys and values of unfinished records.
    bytes: usize,
    /// The records that were parked since the last attempt that was no probe.
    failed_probes: u32,
    /// The followers of the batch in progress.
    followers: Vec<Offset>,
    /// Records before this offset were in a batch that failed, so they are handled alone.
    alone_before: Offset,
}

/// The unfinished records of one key.
#[derive(Debug, Default)]
struct KeyQueue {
    /// The first of them, in order. Only the very first may be handled.
    held: VecDeque<Offset>,
    /// The offset from which on they are deferred.
    deferred_from: Option<Offset>,
}

#[derive(Debug)]
struct Unfinished {
    record: Record,
    /// Whether an attempt, or the publication of its dead letter, is under way.
    is_running: bool,
    /// Attempts that were begun.
    attempts: u32,
    first_failure: Option<FailureNumber>,
    /// Its first failure that closely followed a success, after a later record had overtaken it.
    isolated_failure: Option<FailureNumber>,
    /// How often it was parked.
    parks: u32,
    /// When it was first parked or had its last trial, and how long the next one must wait. `None` until it is parked.
    trial_wait: Option<(Instant, Duration)>,
}

/// The evidence that a record is the cause of its failures.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Evidence {
    /// No record has succeeded since it first failed.
    None,
    /// Another record has succeeded since.
    Weak,
    /// It has failed between the successes of others.
    Strong,
}

/// The consequence of a failed attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Failure {
    /// It is handled again after this time.
    Retried(Duration),
    /// It has used up no attempt, and waits for a sign that the target works.
    Parked,
    /// All attempts are used up. It stays unfinished until [`Window::finish`].
    Exhausted,
}

impl Window {
    pub(super) fn new(start: Offset, batching: Batching) -> Self {
        Self {
            progress: Progress::new(start),
            unfinished: BTreeMap::new(),
            ready: BTreeSet::new(),
            delayed: BTreeSet::new(),
            parked: VecDeque::new(),
            unpark_at: Instant::default(),
            unpark_pause: Duration::ZERO,
            last_success: start,
            bypass_until: None,
            retries_wait_until: Instant::default(),
            batching,
            by_key: HashMap::new(),
            blocking: BTreeSet::new(),
            bytes: 0,
            failed_probes: 0,
            followers: Vec::new(),
            alone_before: start,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.unfinished.is_empty()
    }

    /// Returns whether more records may be read.
    pub(super) fn has_room(&self) -> bool {
        !self.is_full() && self.progress.has_room()
    }

    fn is_full(&self) -> bool {
        let records = self.unfinished.len();
        records >= RECORDS_MAX || records >= RECORDS_MIN && self.bytes >= BYTES_MAX
    }

    /// Defers the records behind waiting ones, if the window is full and has none to handle. Returns their number.
    pub(super) fn make_room(&mut self) -> usize {
        if !self.is_full() || !self.ready.is_empty() || !self.followers.is_empty() {
            return 0;
        }

        let records = self.unfinished.len();
        for waiting in std::mem::take(&mut self.blocking) {
            let kept = 1 + self.trial_followers(waiting).len();
            let Some(queue) = self.by_key.get_mut(&self.unfinished[&waiting].record.key) else { continue };
            queue.deferred_from = Some(queue.held[kept - 1].advance(1));
            for offset in queue.held.split_off(kept) {
                self.bytes -= self.unfinished.remove(&offset).map_or(0, |deferred| size(&deferred.record));
            }
        }
        records - self.unfinished.len()
    }

    /// Adds the record that follows [`Progress::next_read`], unless it is done, present or deferred.
    pub(super) fn add(&mut self, record: Record) {
        let offset = record.offset;
        self.progress.pass(offset);
        if self.progress.is_done(offset) || self.unfinished.contains_key(&offset) {
            return;
        }

        let is_first = match &record.key {
            None if self.batching == Batching::Single => true,
            key => {
                let queue = self.by_key.entry(key.clone()).or_default();
                if queue.deferred_from.is_some() {
                    return;
                }
                queue.held.push_back(offset);
                queue.held.len() == 1
            }
        };
        if is_first {
            self.ready.insert(offset);
        }

        self.bytes += size(&record);
        let unfinished = Unfinished {
            record,
            is_running: false,
            attempts: 0,
            first_failure: None,
            isolated_failure: None,
            parks: 0,
            trial_wait: None,
        };
        self.unfinished.insert(offset, unfinished);
    }

    /// Drops the records that the partition knows to be done. One that is running stays until its attempt has ended.
    pub(super) fn add_committed(&mut self, done: &OffsetRanges) {
        if done.is_empty() {
            return;
        }
        self.progress.add_committed(done);

        let resting = self.unfinished.iter().filter(|(offset, record)| !record.is_running && done.contains(**offset));
        let dropped: BTreeSet<Offset> = resting.map(|(offset, _)| *offset).collect();
        self.delayed.retain(|(_, offset)| !dropped.contains(offset));
        self.parked.retain(|offset| !dropped.contains(offset));
        for offset in dropped {
            self.finish(offset);
        }
    }

    /// Returns whether a record may be handled at `now`.
    pub(super) fn has_ready(&mut self, now: Instant) -> bool {
        while let Some((due, offset)) = self.delayed.first().copied().filter(|(due, _)| *due <= now) {
            self.delayed.remove(&(due, offset));
            self.ready.insert(offset);
        }
        if self.ready.is_empty() && self.unpark_at <= now {
            self.unpark_at = now + self.unpark_pause;
            self.ready.extend(self.parked.pop_front());
        }
        !self.ready.is_empty()
    }

    /// Returns the next record to be handled at `now`, with the number of the attempt; none if all wait.
    pub(super) fn next(&mut self, now: Instant) -> Option<(Record, u32)> {
        if !self.has_ready(now) {
            return None;
        }
        self.failed_probes = 0;
        let retries_wait = now < self.retries_wait_until;
        let is_preferred = |offset: &&Offset| !retries_wait || self.unfinished[*offset].first_failure.is_none();
        let preferred = if self.bypass_until.is_some() {
            let newer = self.ready.range(self.last_success..).find(is_preferred);
            newer.or_else(|| self.ready.iter().rfind(is_preferred))
        } else {
            self.ready.iter().find(is_preferred)
        };
        let offset = *preferred.or_else(|| self.ready.first())?;
        Some(self.begin(offset))
    }

    /// As [`Window::next`], but each failure moves on to another part of the ready records: the newest, the middle, the
    /// quarters, and so on. So a run of bad records can't keep a circuit breaker open.
    pub(super) fn next_probe(&mut self, now: Instant) -> Option<(Record, u32)> {
        self.has_ready(now);
        let fraction = match self.failed_probes {
            0 => 0,
            1 => u32::MAX,
            failed => (failed - 1).reverse_bits(),
        };
        let index = (self.ready.len() as u64 * u64::from(fraction)) >> u32::BITS;
        let offset = *self.ready.iter().nth(index as usize)?;
        Some(self.begin(offset))
    }

    /// Begins an attempt of a ready record.
    fn begin(&mut self, offset: Offset) -> (Record, u32) {
        self.ready.remove(&offset);
        let next = self.unfinished.get_mut(&offset).expect("a ready record is unfinished");
        next.attempts += 1;
        next.is_running = true;
        (next.record.clone(), next.attempts)
    }

    /// Returns up to `count` records that may be handled in order behind `first`, whose attempt has just begun. No
    /// other attempt may begin until the batch has ended.
    pub(super) fn begin_batch(&mut self, first: Offset, count: usize) -> Vec<Record> {
        if count == 0 || first < self.alone_before || self.unfinished.keys().next() != Some(&first) {
            return Vec::new();
        }
        let followers =
            self.unfinished.values().skip(1).take(count).take_while(|next| next.attempts == 0 && next.parks == 0);
        let followers: Vec<_> = followers.map(|next| next.record.clone()).collect();
        self.followers = followers.iter().map(|follower| follower.offset).collect();
        followers
    }

    /// Marks `first` and this many of its followers as done.
    pub(super) fn finish_batch(&mut self, first: Offset, followers: usize) {
        self.finish(first);
        for follower in std::mem::take(&mut self.followers).into_iter().take(followers) {
            self.finish(follower);
        }
    }

    /// Lets the records of a failed batch be handled alone, since any of them may be the cause. Returns false if the
    /// attempt had no followers.
    pub(super) fn split_batch(&mut self, first: Offset) -> bool {
        let Some(last) = std::mem::take(&mut self.followers).pop() else { return false };
        self.alone_before = last.advance(1);
        let record = self.in_progress(first);
        record.attempts -= 1;
        record.is_running = false;
        self.ready.insert(first);
        true
    }

    /// Sets a record aside, as if its last attempt had not begun. Parked records are tried in turn: after each
    /// success, and one after each `pause`.
    pub(super) fn park(&mut self, offset: Offset, now: Instant, pause: Duration) -> Failure {
        let record = self.in_progress(offset);
        record.attempts -= 1;
        record.is_running = false;
        record.parks = record.parks.saturating_add(1);
        record.trial_wait.get_or_insert((now, TRIAL_DELAY));

        self.blocking.insert(offset);
        self.parked.push_back(offset);
        self.unpark_at = now + pause;
        self.unpark_pause = pause;
        self.failed_probes = self.failed_probes.wrapping_add(1);
        Failure::Parked
    }

    /// Returns the records to try behind the one at `offset`, if that is due for a trial in place of being parked.
    /// Its last attempt has failed after the time `took`.
    pub(super) fn begin_trial(&mut self, offset: Offset, now: Instant, took: Duration) -> Option<Vec<Record>> {
        // A trial errs if an outage has ended during that attempt. The longer wait keeps this as rare as for quick
        // failures.
        let (since, wait) = self.unfinished.get(&offset)?.trial_wait?;
        let is_due = now.since(since) >= wait.mul_f64(took.as_secs_f64().max(1.0));

        // A record that is ready can show as much, and its success costs no dead letter.
        if !is_due || !self.ready.is_empty() {
            return None;
        }

        self.in_progress(offset).trial_wait = Some((now, TRIAL_INTERVAL));
        let followers: Vec<Record> = self.trial_followers(offset).into_iter().cloned().collect();
        (!followers.is_empty()).then_some(followers)
    }

    /// Returns the next records with the key of the one at `offset`. Only the window's first record has trials.
    fn trial_followers(&self, offset: Offset) -> Vec<&Record> {
        let first = self.unfinished.first_key_value().filter(|(first, _)| **first == offset);
        let Some(queue) = first.and_then(|(_, first)| self.by_key.get(&first.record.key)) else { return Vec::new() };

        let mut followers = Vec::new();
        let mut bytes = 0;
        for follower in queue.held.iter().skip(1).take(TRIAL_RECORDS_MAX) {
            let record = &self.unfinished[follower].record;
            bytes += size(record);
            if bytes > TRIAL_BYTES_MAX {
                break;
            }
            followers.push(record);
        }
        followers
    }

    /// Notes that the target has taken the record at `offset`.
    pub(super) fn note_success(&mut self, offset: Offset, now: Instant) {
        self.bypass_until = self.bypass_until.filter(|until| now < *until);
        self.last_success = self.last_success.max(offset);
        let count = self.parked.len().min(UNPARKED_PER_SUCCESS);
        self.ready.extend(self.parked.drain(..count));
    }

    /// Notes a failure of a record. Until `bypass_until`, the records that are more likely to succeed come first: those
    /// that have never failed, and those beside the last success if that has overtaken the record.
    pub(super) fn note_failure(&mut self, offset: Offset, verdict: Verdict, bypass_until: Instant) -> Evidence {
        let is_isolated = offset < self.last_success && !verdict.is_in_outage;
        // A run of failures shows that the bypass finds no better records.
        self.bypass_until = is_isolated.then_some(bypass_until);
        self.retries_wait_until = self.retries_wait_until.max(bypass_until);
        let record = self.in_progress(offset);
        let first_failure = *record.first_failure.get_or_insert(verdict.failure);
        if is_isolated {
            record.isolated_failure.get_or_insert(verdict.failure);
        }
        if record.isolated_failure.is_some_and(|failure| failure <= verdict.has_worked_after) {
            Evidence::Strong
        } else if first_failure <= verdict.has_worked_after {
            Evidence::Weak
        } else {
            Evidence::None
        }
    }

    pub(super) fn suspicion(&self, offset: Offset) -> Suspicion {
        if offset < self.last_success {
            Suspicion::Overtaken
        } else if self.unfinished.get(&offset).is_some_and(|record| record.parks > 0) {
            Suspicion::Parked
        } else {
            Suspicion::None
        }
    }

    fn in_progress(&mut self, offset: Offset) -> &mut Unfinished {
        self.unfinished.get_mut(&offset).expect("a record in progress is unfinished")
    }

    /// When the next delayed or parked record is due.
    pub(super) fn next_due(&self) -> Option<Instant> {
        let parked = (self.ready.is_empty() && !self.parked.is_empty()).then_some(self.unpark_at);
        self.delayed.first().map(|(due, _)| *due).into_iter().chain(parked).min()
    }

    /// Marks a record as done, and makes the next one of its key ready, or has it read again.
    pub(super) fn finish(&mut self, offset: Offset) {
        self.progress.finish(offset..offset.advance(1));
        let Some(Unfinished { record, .. }) = self.unfinished.remove(&offset) else { return };
        self.bytes -= size(&record);
        self.ready.remove(&offset);
        self.blocking.remove(&offset);

        let Some(queue) = self.by_key.get_mut(&record.key) else { return };
        if queue.held.front() != Some(&offset) {
            queue.held.retain(|held| *held != offset);
            return;
        }

        queue.held.pop_front();
        if let Some(next) = queue.held.front() {
            self.ready.insert(*next);
            return;
        }
        if let Some(deferred_from) = queue.deferred_from {
            self.progress.rewind(deferred_from);
        }
        self.by_key.remove(&record.key);
    }

    /// Handles the failure of an attempt at `now`. `retries` are the pauses before each further attempt.
    pub(super) fn fail(&mut self, offset: Offset, now: Instant, retries: &[Duration]) -> Failure {
        let record = self.in_progress(offset);
        let Some(&pause) = retries.get(record.attempts.saturating_sub(1) as usize) else { return Failure::Exhausted };
        record.is_running = false;

        self.delayed.insert((now + pause, offset));
        if pause >= DEFERRING_PAUSE_MIN {
            self.blocking.insert(offset);
        }
        Failure::Retried(pause)
    }
}

fn size(record: &Record) -> usize {
    [&record.key, &record.value].into_iter().flatten().map(Bytes::len).sum()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const RETRIES: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(2)];

    fn record(offset: u64, key: &'static str) -> Record {
        let key = Some(Bytes::from(key)).filter(|key| !key.is_empty());
        Record { offset: at(offset), key, ..Record::default() }
    }

    fn at(offset: u64) -> Offset {
        Offset::ZERO.advance(offset)
    }

    fn second(n: u64) -> Instant {
        Instant { nanos: n * 1_000_000_000 }
    }

    fn next(window: &mut Window, now: u64) -> Option<(u64, u32)> {
        window.next(second(now)).map(|(record, attempt)| (record.offset.get(), attempt))
    }

    /// Fails if one bad record could hold up others, or if one of the same key could overtake it.
    #[test]
    fn failed_record_blocks_only_its_key() {
        let mut window = Window::new(at(5), Batching::Single);
        for (offset, key) in [(5, "a"), (6, ""), (7, "a"), (8, "b")] {
            window.add(record(offset, key));
        }
        assert_eq!(next(&mut window, 0), Some((5, 1)));
        assert_eq!(window.fail(at(5), second(0), &RETRIES), Failure::Retried(RETRIES[0]));
        assert_eq!(next(&mut window, 0), Some((6, 1)));
        assert_eq!(next(&mut window, 0), Some((8, 1)));
        assert_eq!(next(&mut window, 0), None);
        window.finish(at(6));
        window.finish(at(8));
        assert_eq!((window.progress.first_open(), window.progress.next_read()), (at(5), at(9)));
        assert_eq!(window.next_due(), Some(second(1)));
        assert_eq!(next(&mut window, 1), Some((5, 2)));
        assert_eq!(window.fail(at(5), second(1), &RETRIES), Failure::Retried(RETRIES[1]));
        assert_eq!(next(&mut window, 3), Some((5, 3)));
        assert_eq!(window.fail(at(5), second(3), &RETRIES), Failure::Exhausted);
        assert_eq!(next(&mut window, 99), None, "the record is being sent to the dead-letter topic");
        window.finish(at(5));
        assert_eq!(next(&mut window, 99), Some((7, 1)));
        window.finish(at(7));
        assert_eq!((window.progress.first_open(), window.progress.next_read(), window.bytes), (at(9), at(9), 0));
    }

    fn without_keys(count: u64, batching: Batching) -> Window {
        let mut window = Window::new(at(0), batching);
        (0..count).for_each(|offset| window.add(record(offset, "")));
        window
    }

    #[test]
    fn probes_spread_over_the_ready_records() {
        let mut window = without_keys(100, Batching::Single);
        let probes = [(); 5].map(|()| {
            let (record, _) = window.next_probe(second(0)).unwrap();
            window.park(record.offset, second(0), RETRIES[0]);
            record.offset.get()
        });
        assert_eq!(probes, [0, 99, 50, 25, 75]);
    }

    #[test]
    fn parked_records_use_up_no_attempt_and_return_in_turn_after_a_pause_or_a_success() {
        let mut window = without_keys(4, Batching::Single);
        for offset in 0..4 {
            next(&mut window, 0);
            window.park(at(offset), second(0), RETRIES[0]);
        }
        assert_eq!((next(&mut window, 0), window.next_due()), (None, Some(second(1))));
        assert_eq!([next(&mut window, 1), next(&mut window, 1)], [Some((0, 1)), None]);
        window.finish(at(0));
        window.note_success(at(0), second(1));
        assert_eq!([(); 3].map(|()| next(&mut window, 1)), [Some((1, 1)), Some((2, 1)), None]);
        assert_eq!(next(&mut window, 2), Some((3, 1)));
    }

    #[test]
    fn records_that_are_done_leave_room_behind_one_that_waits() {
        let mut window = without_keys(RECORDS_MAX as u64, Batching::Single);
        assert!(!window.has_room());
        assert_eq!([next(&mut window, 0), next(&mut window, 0)], [Some((0, 1)), Some((1, 1))]);
        window.finish(at(1));
        assert!(window.has_room());
    }

    /// Adds the `records` from the window's next offset on, while it has room.
    fn read(window: &mut Window, records: &[Record]) {
        window.make_room();
        while let Some(next) = records.get(window.progress.next_read().get() as usize).filter(|_| window.has_room()) {
            window.add(next.clone());
        }
    }

    #[test]
    fn waiting_record_holds_up_only_its_key_however_much_of_that_lies_behind_it() {
        let behind = 20 * RECORDS_MAX as u64;
        let key = |offset| if offset == behind { "b" } else { "a" };
        let records: Vec<_> = (0..behind + 2).map(|offset| record(offset, key(offset))).collect();
        let mut window = Window::new(at(0), Batching::Single);
        read(&mut window, &records);
        assert_eq!(next(&mut window, 0), Some((0, 1)));
        window.park(at(0), second(0), RETRIES[0]);

        read(&mut window, &records);
        assert_eq!([next(&mut window, 0), next(&mut window, 0)], [Some((behind, 1)), None]);
        window.finish(at(behind));

        let mut handled = Vec::new();
        while let Some((offset, _)) = next(&mut window, 1) {
            handled.push(offset);
            window.finish(at(offset));
            read(&mut window, &records);
            assert!(window.unfinished.len() <= RECORDS_MAX);
        }
        assert!(handled.into_iter().eq((0..behind).chain([behind + 1])));
    }

    /// Lets a record fail every five seconds, each time after `took`. Returns the seconds of its trials before `end`.
    fn trials(took: Duration, end: u64) -> Vec<u64> {
        let records: Vec<_> = (0..2 * RECORDS_MAX as u64).map(|offset| record(offset, "a")).collect();
        let mut window = Window::new(at(0), Batching::Single);
        let mut trials = Vec::new();
        for now in (0..end).step_by(5) {
            read(&mut window, &records);
            assert_eq!(next(&mut window, now), Some((0, 1)));
            if let Some(followers) = window.begin_trial(at(0), second(now), took) {
                assert_eq!((followers[0].offset, followers.len()), (at(1), TRIAL_RECORDS_MAX));
                trials.push(now);
            }
            window.park(at(0), second(now), RETRIES[0]);
        }
        trials
    }

    #[test]
    fn trials_are_rare_and_get_records_of_the_key_although_it_is_deferred() {
        assert_eq!(trials(Duration::from_millis(10), 100), [25, 85]);
    }

    /// Fails if a target that hangs for some minutes would often cost a dead letter.
    #[test]
    fn trials_are_as_much_rarer_as_failures_are_slower() {
        assert_eq!(trials(Duration::from_secs(30), 3_000), [750, 2_550]);
    }

    #[test]
    fn records_that_the_partition_knows_to_be_done_are_not_handled() {
        let mut window = Window::new(at(0), Batching::Single);
        window.add_committed(&(at(1)..at(2)).into());
        (0..5).for_each(|offset| window.add(record(offset, "a")));
        next(&mut window, 0);
        window.park(at(0), second(0), RETRIES[0]);

        window.add_committed(&vec![at(0)..at(1), at(3)..at(4)].into());
        for offset in [2, 4] {
            assert_eq!([next(&mut window, 9), next(&mut window, 9)], [Some((offset, 1)), None]);
            window.finish(at(offset));
        }
        assert_eq!(window.progress.first_open(), at(5));
    }

    /// Fails if slow bad records take all the time, or if they pass for an outage once the good ones are through.
    #[test]
    fn overtaken_record_that_fails_is_bypassed_and_then_known_to_be_bad() {
        let verdict = |failure, is_in_outage, worked| Verdict {
            failure: FailureNumber(failure),
            is_in_outage,
            has_worked_after: FailureNumber(worked),
        };
        let mut window = without_keys(9, Batching::Single);
        window.note_success(at(9), second(0));
        assert_eq!(next(&mut window, 0), Some((0, 1)));
        assert_eq!(window.note_failure(at(0), verdict(1, false, 0), second(8)), Evidence::None);
        for (offset, now) in [(8, 5), (7, 8)] {
            assert_eq!(next(&mut window, now), Some((offset, 1)));
            window.note_success(at(offset), second(now));
        }
        assert_eq!(next(&mut window, 8), Some((1, 1)));
        assert_eq!(window.note_failure(at(0), verdict(8, true, 1), second(9)), Evidence::Strong);
        // This one fails only in two outages.
        assert_eq!(window.note_failure(at(1), verdict(9, true, 1), second(9)), Evidence::None);
        assert_eq!(window.note_failure(at(1), verdict(20, true, 9), second(9)), Evidence::Weak);
    }

    #[test]
    fn retries_wait_for_fresh_records_as_long_as_the_last_failure_took() {
        let mut window = without_keys(5, Batching::Single);
        let verdict = Verdict { failure: FailureNumber(1), is_in_outage: false, has_worked_after: FailureNumber(0) };
        for (offset, began) in [(0, 0), (1, 5)] {
            assert_eq!(next(&mut window, began), Some((offset, 1)));
            window.note_failure(at(offset), verdict, second(began + 10));
            window.fail(at(offset), second(began + 5), &RETRIES);
        }
        assert_eq!([10, 14, 15].map(|now| next(&mut window, now)), [Some((2, 1)), Some((3, 1)), Some((0, 2))]);
    }

    #[test]
    fn ordered_records_without_a_key_wait_for_one_that_failed() {
        let mut window = without_keys(2, Batching::Ordered);
        next(&mut window, 0);
        window.fail(at(0), second(0), &RETRIES);
        assert_eq!([next(&mut window, 0), next(&mut window, 1)], [None, Some((0, 2))]);
        window.finish(at(0));
        assert_eq!(next(&mut window, 1), Some((1, 1)));
    }

    /// Fails if a record could overtake a failed one of its key in a batch, or if a failed batch were repeated whole.
    #[test]
    fn batches_keep_the_order_and_fall_apart_after_a_failure() {
        let mut window = Window::new(at(0), Batching::Ordered);
        for (offset, key) in (0..).zip(["a", "a", "b", "a", "", "a", "b", "a"]) {
            window.add(record(offset, key));
        }
        let batch = |window: &mut Window, now| {
            let first = next(window, now).unwrap().0;
            let followers = window.begin_batch(at(first), 2);
            [first].into_iter().chain(followers.iter().map(|record| record.offset.get())).collect::<Vec<_>>()
        };
        assert_eq!(batch(&mut window, 0), [0, 1, 2]);
        window.finish_batch(at(0), 1);
        assert_eq!(batch(&mut window, 0), [2, 3, 4]);
        assert!(window.split_batch(at(2)));
        assert_eq!(batch(&mut window, 0), [2]);
        assert!(!window.split_batch(at(2)));
        window.fail(at(2), second(0), &RETRIES);
        for offset in [3, 4, 5, 7] {
            assert_eq!(batch(&mut window, 0), [offset]);
            window.finish_batch(at(offset), 0);
        }
        assert_eq!(batch(&mut window, 1), [2]);
        window.finish_batch(at(2), 0);
        window.add(record(8, "b"));
        assert_eq!(batch(&mut window, 1), [6, 8]);
        window.finish_batch(at(6), 1);
        assert_eq!((window.progress.first_open(), window.bytes, next(&mut window, 9)), (at(9), 0, None));
    }

    proptest! {
        /// Checks with random failures that each record is finished, those of a key in order, and that no unfinished
        /// record is before the offset that may be committed. The records are so large that some are deferred.
        #[test]
        fn all_records_are_finished_in_order_of_their_key(
            keys in proptest::collection::vec(0..4_usize, 1..40),
            outcomes in proptest::collection::vec((any::<bool>(), 0..3_usize), 400),
        ) {
            const KEYS: [&str; 4] = ["", "a", "b", "c"];
            let mut window = Window::new(Offset::ZERO, Batching::Single);
            let value = Some(Bytes::from(vec![0; BYTES_MAX / 6]));
            let large = |(offset, key): (u64, &usize)| Record { value: value.clone(), ..record(offset, KEYS[*key]) };
            let records: Vec<_> = (0..).zip(&keys).map(large).collect();
            let (mut running, mut finished, mut now) = (Vec::new(), Vec::new(), 0);
            for (succeeds, which) in outcomes.into_iter().chain(std::iter::repeat((true, 0))) {
                read(&mut window, &records);
                while let Some((record, _)) = window.next(second(now)) {
                    prop_assert!(!finished.contains(&record.offset));
                    running.push(record.offset);
                }
                read(&mut window, &records);
                now += 1;
                if running.is_empty() {
                    if finished.len() == keys.len() {
                        break;
                    }
                    continue;
                }
                let offset = running.remove(which % running.len());
                if succeeds || window.fail(offset, second(now), &RETRIES) == Failure::Exhausted {
                    window.finish(offset);
                    finished.push(offset);
                }
                let unfinished = (0..keys.len() as u64).map(at).find(|offset| !finished.contains(offset));
                prop_assert_eq!(window.progress.first_open(), unfinished.unwrap_or_else(|| window.progress.next_read()));
            }
            for key in 1..4 {
                let of_key = finished.iter().filter(|offset| keys[offset.get() as usize] == key);
                prop_assert!(of_key.is_sorted());
            }
        }
    }
}
