//! Applies a schedule's policies to the runs that are due. Pure logic; the time is an argument.

#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tiebeam_api::schedule::{MissedRuns, Overlap, RunOutcome, ScheduleRun, ScheduleSpec};

use crate::backfill::Backfill;
use crate::timetable::{Timetable, format_for_id};

/// A run is missed if it is noticed later than this. A failover takes less time.
pub(crate) const MISSED_AFTER: Duration = Duration::from_secs(60);

/// The number of runs of a schedule that wait. Beyond it the oldest one is skipped. A trigger is refused then.
const WAITING_MAX: usize = 1_000;

/// The number of outcomes that a schedule remembers. The oldest is forgotten.
const RECENT_MAX: usize = 20;

/// The length of a reason, in bytes. A longer one is cut. A longer note of a pause is refused.
pub(crate) const REASON_BYTES_MAX: usize = 1_024;

/// The number of due times that one call decides on. This bounds its work after a long outage.
const DECIDED_MAX: usize = 10_000;

/// The number of regular runs after which a backfill goes first. Runs of up to three quarters of an interval have made
/// up for their delay by then; longer ones might never leave a gap.
const REGULAR_RUNS_PER_TURN: u32 = 3;

/// The runs of one schedule, from the moment at which they are due.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Runs {
    /// Each time of the schedule up to this one is waiting, is starting, or has an outcome.
    pub(crate) decided_ms: i64,
    pub(crate) waiting: VecDeque<DueRun>,
    /// Its instance may exist already, so nothing but the outcome of its start removes it.
    pub(crate) starting: Option<DueRun>,
    /// The error of the last attempt to start that run.
    pub(crate) start_error: Option<String>,
    /// The run that started last, or an earlier one that was retried, until it is known to be finished or stuck.
    pub(crate) running: Option<Running>,
    /// The latest outcome first.
    pub(crate) recent: VecDeque<ScheduleRun>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) backfill: Option<Backfill>,
    /// The number of regular runs that have started while the next run of the backfill was waiting.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) backfill_overtaken: Option<u32>,
    /// Whether all runs before `running` are known to have completed. Then none can be retried, which saves a search.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) are_all_completed: bool,
    /// The outcomes since the schedule was read. They are reported once they are stored.
    #[serde(skip)]
    pub(crate) unreported: VecDeque<ScheduleRun>,
}

/// A run that has no outcome yet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DueRun {
    pub(crate) due_ms: i64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) trigger: Option<Trigger>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_backfill: bool,
    /// Whether it is late because of a backfill.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_delayed: bool,
}

/// The origin of a run that a user has added.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Trigger {
    pub(crate) by: String,
    /// A random number that distinguishes the run from others of the same second.
    pub(crate) nonce: u32,
}

/// An instance that may not have finished.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Running {
    pub(crate) id: String,
    pub(crate) is_cancelled: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_backfill: bool,
    /// Whether it is late because of a backfill.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_delayed: bool,
}

impl DueRun {
    pub(crate) const fn at(due_ms: i64) -> Self {
        Self { due_ms, trigger: None, is_backfill: false, is_delayed: false }
    }

    /// Returns the id of the run's instance. It must never change, or an upgrade could start a run twice.
    pub(crate) fn id(&self, spec: &ScheduleSpec) -> String {
        let suffix = self.trigger.as_ref().map(|trigger| format!("-{:08x}", trigger.nonce)).unwrap_or_default();
        format!("{}-{}{suffix}", spec.name, format_for_id(self.due_ms))
    }

    pub(crate) fn view(
        &self,
        spec: &ScheduleSpec,
        outcome: RunOutcome,
        reason: Option<&str>,
        at_ms: i64,
    ) -> ScheduleRun {
        let mut run = ScheduleRun::default();
        run.due_ms = self.due_ms;
        run.at_ms = at_ms;
        run.outcome = outcome;
        run.count = 1;
        run.id = self.id(spec);
        run.triggered_by = self.trigger.as_ref().map(|trigger| trigger.by.clone());
        run.reason = reason.map(shortened);
        run
    }
}

impl Runs {
    /// Decides on the times that are due at `now_ms`. Returns false if some are left for another call.
    pub(crate) fn decide(&mut self, spec: &ScheduleSpec, timetable: &Timetable, now_ms: i64) -> bool {
        let mut due = timetable.times_after(self.decided_ms).take_while(|due_ms| *due_ms <= now_ms).peekable();
        let lateness = |due_ms: i64| Duration::from_millis(now_ms.abs_diff(due_ms));
        let mut count = 0;
        let mut is_outage = false;

        // The next call must begin with a missed run, to know of the outage.
        while let Some(due_ms) = due.next_if(|due_ms| count < DECIDED_MAX || lateness(*due_ms) <= MISSED_AFTER) {
            self.decided_ms = due_ms;
            count += 1;

            let run = DueRun::at(due_ms);
            let late = lateness(due_ms);
            let is_last = due.peek().is_none();
            is_outage |= late > MISSED_AFTER;
            // With a short interval, the last minute of an outage has many runs. Only the newest one is on time.
            let is_missed = late > MISSED_AFTER || (is_outage && !is_last);
            let would_displace_later = !is_last && spec.overlap == Overlap::Skip && self.overlap(spec).is_none();

            let missed = match (spec.missed, spec.missed_within) {
                _ if !is_missed => would_displace_later.then(|| "a later run is due".to_owned()),
                (MissedRuns::Skip, _) => Some("it was missed".to_owned()),
                (_, Some(within)) if late > within.duration() => Some(format!("it was missed by more than {within}")),
                (MissedRuns::Latest, _) if !is_last => Some("it was missed, and a later run is due".into()),
                _ => None,
            };
            match missed {
                Some(reason) => self.record(run.view(spec, RunOutcome::Skipped, Some(&reason), now_ms)),
                None => self.admit(spec, run, now_ms),
            }
        }

        due.peek().is_none()
    }

    /// Returns the reason why the overlap policy would skip a run that is due now. A backfill only delays it.
    pub(crate) fn overlap(&self, spec: &ScheduleSpec) -> Option<String> {
        let running = self.running.iter().filter(|running| !running.is_backfill).map(|running| running.id.clone());
        let starting = self.starting.iter().filter(|run| !run.is_backfill);
        let mut unfinished = running.chain(starting.chain(&self.waiting).map(|run| run.id(spec)));
        match spec.overlap {
            Overlap::Skip => unfinished.next().map(|id| format!("{id} hasn't finished")),
            Overlap::QueueOne => unfinished.nth(1).map(|id| format!("{id} is waiting already")),
            _ => None,
        }
    }

    /// Returns the reason why a further waiting run would displace another one.
    pub(crate) fn overflow(&self) -> Option<String> {
        (self.waiting.len() >= WAITING_MAX).then(|| format!("{WAITING_MAX} runs are waiting, the limit"))
    }

    /// Returns the reason why runs wait although the present one was cancelled for them.
    pub(crate) fn unfinished_cancellation(&self) -> Option<String> {
        let cancelled = self.running.as_ref().filter(|running| running.is_cancelled && !self.waiting.is_empty())?;
        Some(format!("{} was cancelled and hasn't finished", cancelled.id))
    }

    /// Returns whether a run that is due now would wait until another one has ended by itself.
    pub(crate) fn would_queue(&self, spec: &ScheduleSpec) -> bool {
        let has_unfinished = self.running.is_some() || self.starting.is_some() || !self.waiting.is_empty();
        has_unfinished && matches!(spec.overlap, Overlap::QueueOne | Overlap::QueueAll)
    }

    /// Applies a changed overlap policy to the runs that are waiting.
    pub(crate) fn fit_waiting(&mut self, spec: &ScheduleSpec, now_ms: i64) {
        for run in std::mem::take(&mut self.waiting) {
            self.admit(spec, run, now_ms);
        }
    }

    fn admit(&mut self, spec: &ScheduleSpec, run: DueRun, now_ms: i64) {
        let is_behind_backfill = spec.overlap != Overlap::Allow && self.is_behind_backfill();
        match self.waiting.front_mut() {
            // The present run has taken a whole interval, so there would be an overlap without a backfill too.
            Some(waiting) => waiting.is_delayed = false,
            None if is_behind_backfill => return self.waiting.push_back(DueRun { is_delayed: true, ..run }),
            None => {}
        }
        match self.overlap(spec) {
            Some(reason) => self.record(run.view(spec, RunOutcome::Skipped, Some(&reason), now_ms)),
            None => self.enqueue(spec, run, now_ms),
        }
    }

    /// Returns whether the present run belongs to a backfill, or is late because of one.
    fn is_behind_backfill(&self) -> bool {
        self.running.as_ref().is_some_and(|run| run.is_backfill || run.is_delayed)
            || self.starting.as_ref().is_some_and(|run| run.is_backfill || run.is_delayed)
    }

    /// Lets a run wait for its start.
    pub(crate) fn enqueue(&mut self, spec: &ScheduleSpec, run: DueRun, now_ms: i64) {
        if spec.overlap == Overlap::Cancel {
            self.skip_waiting(spec, 0, "a later run has replaced it", now_ms);
        } else if self.waiting.len() >= WAITING_MAX {
            self.skip_waiting(spec, WAITING_MAX - 1, &format!("{WAITING_MAX} later runs are waiting"), now_ms);
        }
        self.waiting.push_back(run);
    }

    /// Skips the oldest waiting runs, so that at most `kept` are left.
    pub(crate) fn skip_waiting(&mut self, spec: &ScheduleSpec, kept: usize, reason: &str, now_ms: i64) {
        let skipped: Vec<_> = self.waiting.drain(..self.waiting.len().saturating_sub(kept)).collect();
        for run in skipped {
            self.record(run.view(spec, RunOutcome::Skipped, Some(reason), now_ms));
        }
    }

    /// Lets the oldest waiting run start, unless it has to wait for another one.
    pub(crate) fn begin_start(&mut self, spec: &ScheduleSpec) {
        if self.may_start(spec) {
            self.starting = self.waiting.pop_front();
        }
    }

    fn may_start(&self, spec: &ScheduleSpec) -> bool {
        self.starting.is_none() && (self.running.is_none() || spec.overlap == Overlap::Allow)
    }

    /// Returns whether a run is waiting, or the backfill has one left.
    pub(crate) fn has_queued(&self) -> bool {
        !self.waiting.is_empty() || self.backfill.is_some()
    }

    /// Returns whether the next run of the backfill goes before the waiting runs.
    fn is_turn_of_backfill(&self) -> bool {
        self.waiting.is_empty() || self.backfill_overtaken.is_some_and(|runs| runs >= REGULAR_RUNS_PER_TURN)
    }

    /// Lets a run of the backfill start, which delays the oldest waiting run.
    pub(crate) fn begin_backfilled(&mut self, run: DueRun) {
        self.starting = Some(run);
        if let Some(waiting) = self.waiting.front_mut() {
            waiting.is_delayed = true;
        }
    }

    /// Takes the next run from the backfill, unless it has to wait for another one.
    pub(crate) fn take_backfilled(&mut self, spec: &ScheduleSpec, timetable: &Timetable) -> Option<DueRun> {
        let backfill = self.backfill.filter(|_| self.may_start(spec) && self.is_turn_of_backfill())?;
        self.backfill = backfill.rest(timetable);
        Some(DueRun { is_backfill: true, ..DueRun::at(backfill.next_ms) })
    }

    /// Skips the runs that the backfill has left. The outcome has the earliest of them, from which a user can continue.
    pub(crate) fn end_backfill(&mut self, spec: &ScheduleSpec, cause: &str, now_ms: i64) {
        let Some(backfill) = self.backfill.take() else { return };
        let reason = format!("the backfill has ended before this run, since {cause}");
        let mut outcome = DueRun::at(backfill.next_ms).view(spec, RunOutcome::Skipped, Some(&reason), now_ms);
        outcome.count = backfill.runs;
        self.record(outcome);
    }

    /// Records the outcome of the run that is starting. The error is the reason why its start was refused.
    pub(crate) fn end_start(&mut self, spec: &ScheduleSpec, result: Result<(), &str>, now_ms: i64) {
        let Some(run) = self.starting.take() else { return };
        self.start_error = None;
        let has_overtaken = self.backfill.is_some() && !run.is_backfill;
        self.backfill_overtaken = has_overtaken.then_some(self.backfill_overtaken.unwrap_or(0) + 1);
        if result.is_ok() {
            self.are_all_completed &= self.running.is_none();
            self.running = Some(Running {
                id: run.id(spec),
                is_cancelled: false,
                is_backfill: run.is_backfill,
                is_delayed: run.is_delayed,
            });
        }
        let outcome = if result.is_ok() { RunOutcome::Started } else { RunOutcome::Failed };
        self.record(run.view(spec, outcome, result.err(), now_ms));
    }

    /// Leaves out the times up to `now_ms`, for a schedule that is resumed or gets other times.
    ///
    /// The clocks of nodes differ a little, which must not make a time due again. A large step back is taken, since it
    /// is the remedy after a majority of the clocks was set ahead.
    pub(crate) fn continue_from(&mut self, now_ms: i64) {
        if now_ms > self.decided_ms || Duration::from_millis(now_ms.abs_diff(self.decided_ms)) > MISSED_AFTER {
            self.decided_ms = now_ms;
        }
    }

    pub(crate) fn record(&mut self, run: ScheduleRun) {
        push_merged(&mut self.unreported, run.clone());
        push_merged(&mut self.recent, run);
        self.recent.truncate(RECENT_MAX);
    }
}

/// Merges runs that have the same reason, so that a long series of them doesn't displace the runs that have started.
fn push_merged(runs: &mut VecDeque<ScheduleRun>, mut run: ScheduleRun) {
    let is_like = |last: &mut ScheduleRun| {
        let are_scheduled = last.triggered_by.is_none() && run.triggered_by.is_none();
        are_scheduled && run.reason.is_some() && (last.outcome, &last.reason) == (run.outcome, &run.reason)
    };
    run.count += runs.pop_front_if(is_like).map_or(0, |last| last.count);
    runs.push_front(run);
}

pub(crate) fn shortened(reason: &str) -> String {
    reason[..reason.floor_char_boundary(REASON_BYTES_MAX)].to_owned()
}
