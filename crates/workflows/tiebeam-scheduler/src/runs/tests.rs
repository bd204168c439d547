use tiebeam_api::deployment::TimeSpan;

use super::*;

const HOUR_MS: i64 = 3_600_000;

/// An hourly schedule that was created at the beginning of 1970.
struct Hourly {
    spec: ScheduleSpec,
    runs: Runs,
}

impl Hourly {
    fn new(overlap: Overlap, missed: MissedRuns) -> Self {
        let spec = ScheduleSpec::every("a", Duration::from_hours(1)).overlap(overlap).missed(missed);
        Self { spec, runs: Runs::default() }
    }

    /// Does the work of the scheduler, with starts that succeed.
    fn run_at(&mut self, now_ms: i64) {
        while !self.runs.decide(&self.spec, &Timetable::new(&self.spec).unwrap(), now_ms) {}
        self.runs.begin_start(&self.spec);
        while self.runs.starting.is_some() {
            self.runs.end_start(&self.spec, Ok(()), now_ms);
            self.runs.begin_start(&self.spec);
        }
    }

    /// Lets three runs become due while the first one is running, and then ends that.
    fn overlapped(overlap: Overlap) -> Self {
        let mut hourly = Self::new(overlap, MissedRuns::Latest);
        (1..=4).for_each(|hour| hourly.run_at(hour * HOUR_MS));
        hourly.runs.running = None;
        hourly.run_at(4 * HOUR_MS + 600_000);
        hourly
    }

    /// Returns the outcomes in their order, each with the hour of its last run.
    fn outcomes(&self) -> Vec<String> {
        let describe = |run: &ScheduleRun| match &run.reason {
            Some(reason) => format!("{} {} x{}: {reason}", run.due_ms / HOUR_MS, run.outcome, run.count),
            None => format!("{} {}", run.due_ms / HOUR_MS, run.outcome),
        };
        self.runs.recent.iter().rev().map(describe).collect()
    }
}

#[test]
fn each_overlap_policy_treats_runs_behind_a_long_one_in_its_way() {
    let outcomes = |overlap| Hourly::overlapped(overlap).outcomes();
    assert_eq!(outcomes(Overlap::Skip), ["1 started", "4 skipped x3: a-19700101T010000Z hasn't finished"]);
    let expected = ["1 started", "4 skipped x2: a-19700101T020000Z is waiting already", "2 started"];
    assert_eq!(outcomes(Overlap::QueueOne), expected);
    assert_eq!(outcomes(Overlap::QueueAll), ["1 started", "2 started"]);
    assert_eq!(Hourly::overlapped(Overlap::QueueAll).runs.waiting.len(), 2);
    assert_eq!(outcomes(Overlap::Cancel), ["1 started", "3 skipped x2: a later run has replaced it", "4 started"]);
    assert_eq!(outcomes(Overlap::Allow), ["1 started", "2 started", "3 started", "4 started"]);
}

#[test]
fn each_policy_for_missed_runs_treats_an_outage_in_its_way() {
    let outcomes = |missed, within_hours: Option<u64>, late_ms| {
        let mut hourly = Hourly::new(Overlap::Allow, missed);
        hourly.spec.missed_within = within_hours.map(|hours| TimeSpan::from_secs(hours * 3_600));
        hourly.run_at(3 * HOUR_MS + late_ms);
        hourly.outcomes()
    };
    assert_eq!(outcomes(MissedRuns::Skip, None, 60_001), ["3 skipped x3: it was missed"]);
    assert_eq!(outcomes(MissedRuns::Skip, None, 60_000), ["2 skipped x2: it was missed", "3 started"]);
    let expected = ["2 skipped x2: it was missed, and a later run is due", "3 started"];
    assert_eq!(outcomes(MissedRuns::Latest, None, 60_001), expected);
    assert_eq!(outcomes(MissedRuns::All, None, 60_001), ["1 started", "2 started", "3 started"]);
    let expected = ["1 skipped x1: it was missed by more than 2h", "2 started", "3 started"];
    assert_eq!(outcomes(MissedRuns::All, Some(2), 60_001), expected);
}

/// Fails if a schedule gives up after many missed times, or decides on them all in one call.
#[test]
fn schedule_continues_after_three_years_and_counts_each_missed_run() {
    let mut hourly = Hourly::new(Overlap::Skip, MissedRuns::Latest);
    let now_ms = 26_280 * HOUR_MS + 120_000;
    assert!(!hourly.runs.decide(&hourly.spec, &Timetable::new(&hourly.spec).unwrap(), now_ms));
    hourly.run_at(now_ms);
    assert_eq!(hourly.outcomes(), ["26279 skipped x26279: it was missed, and a later run is due", "26280 started"]);

    let mut hourly = Hourly::new(Overlap::QueueAll, MissedRuns::All);
    hourly.run_at(now_ms);
    assert_eq!(hourly.outcomes(), ["25280 skipped x25280: 1000 later runs are waiting", "25281 started"]);
    assert_eq!(hourly.runs.waiting.len(), WAITING_MAX - 1);
}

#[test]
fn clock_that_goes_back_makes_no_time_due_again() {
    let mut hourly = Hourly::new(Overlap::Allow, MissedRuns::Latest);
    [HOUR_MS, HOUR_MS - 2_000, HOUR_MS, 0, HOUR_MS].into_iter().for_each(|now_ms| hourly.run_at(now_ms));
    hourly.runs.continue_from(HOUR_MS - 2_000);
    hourly.run_at(HOUR_MS);
    assert_eq!(hourly.outcomes(), ["1 started"]);
    hourly.runs.continue_from(5_000);
    assert_eq!(hourly.runs.decided_ms, 5_000);
}

#[test]
fn run_that_is_starting_counts_as_unfinished_and_is_never_skipped() {
    let mut hourly = Hourly::new(Overlap::Skip, MissedRuns::Latest);
    let spec = &hourly.spec;
    let runs = &mut hourly.runs;
    let timetable = Timetable::new(&hourly.spec).unwrap();
    runs.decide(spec, &timetable, HOUR_MS);
    runs.begin_start(spec);
    runs.decide(spec, &timetable, 2 * HOUR_MS);
    runs.skip_waiting(spec, 0, "the schedule was paused", 2 * HOUR_MS);
    runs.end_start(spec, Err("refused"), 2 * HOUR_MS);
    hourly.run_at(3 * HOUR_MS);
    let expected = ["2 skipped x1: a-19700101T010000Z hasn't finished", "1 failed x1: refused", "3 started"];
    assert_eq!(hourly.outcomes(), expected);
}

#[test]
fn only_the_latest_outcomes_are_kept_and_all_are_reported() {
    let mut hourly = Hourly::new(Overlap::Allow, MissedRuns::All);
    hourly.run_at(50 * HOUR_MS);
    assert_eq!((hourly.outcomes()[0].as_str(), hourly.runs.unreported.len()), ("31 started", 50));
}

#[test]
fn schedule_with_a_short_interval_starts_its_newest_run_after_an_outage() {
    let started = |overlap, missed, now_seconds: i64| {
        let spec = ScheduleSpec::every("a", Duration::from_secs(10)).overlap(overlap).missed(missed);
        let mut runs = Runs::default();
        assert!(runs.decide(&spec, &Timetable::new(&spec).unwrap(), now_seconds * 1_000));
        runs.waiting.iter().map(|run| run.due_ms / 1_000).collect::<Vec<_>>()
    };
    for overlap in [Overlap::Skip, Overlap::QueueOne, Overlap::QueueAll, Overlap::Cancel, Overlap::Allow] {
        assert_eq!([MissedRuns::Skip, MissedRuns::Latest].map(|missed| started(overlap, missed, 95)), [[90], [90]]);
    }
    assert_eq!(started(Overlap::Allow, MissedRuns::All, 95).len(), 9);
    assert_eq!(started(Overlap::Allow, MissedRuns::Skip, 100_035), [100_030], "the outage is longer than one call");
    // A failover misses no run.
    assert_eq!(started(Overlap::Allow, MissedRuns::Skip, 35), [10, 20, 30]);
    assert_eq!(started(Overlap::Skip, MissedRuns::Skip, 35), [30]);
}

#[test]
fn policy_applies_again_once_a_delayed_run_takes_a_whole_interval() {
    let mut hourly = Hourly::new(Overlap::Skip, MissedRuns::Latest);
    hourly.runs.running =
        Some(Running { id: "late".into(), is_cancelled: false, is_backfill: false, is_delayed: true });
    (1..=2).for_each(|hour| hourly.run_at(hour * HOUR_MS));
    hourly.runs.running = None;
    (2..=3).for_each(|hour| hourly.run_at(hour * HOUR_MS));
    let expected =
        ["2 skipped x1: late hasn't finished", "1 started", "3 skipped x1: a-19700101T010000Z hasn't finished"];
    assert_eq!(hourly.outcomes(), expected);
}
