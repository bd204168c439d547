//! Repeats an operation from concurrent callers, and records how long each request takes.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::time::Duration;

use anyhow::{Error, Result, bail};
use futures::future::join_all;
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use tiebeam_wire::Instant;
use tokio::sync::watch;

use super::latencies::Latencies;

/// How long a caller pauses after a failure, so that it doesn't flood a node in trouble.
const FAILURE_PAUSE: Duration = Duration::from_millis(100);

/// The shortest wait with which a request that didn't succeed counts in the latencies. Stalls must show there, but
/// quick refusals would make a node look fast.
const STALL_MIN: Duration = Duration::from_secs(1);

/// In how many groups the requests that weren't sent are added to the latencies.
const UNSENT_STEPS_MAX: u64 = 10_000;

const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);

/// Measures one operation after the other.
pub(super) struct Load {
    plan: Plan,
    /// Ends the current measurement, and prevents further ones.
    is_interrupted: watch::Receiver<bool>,
    results: Vec<Measured>,
}

/// How an operation is repeated.
#[derive(Clone, Copy)]
pub(super) struct Plan {
    pub(super) callers: u32,
    pub(super) duration: Duration,
    pub(super) rate: Option<NonZeroU32>,
}

/// What a request has moved.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Moved {
    /// Keys, records or workflows.
    pub(super) items: u64,
    /// The size of their values.
    pub(super) bytes: u64,
}

/// The results of one operation.
#[derive(Debug, Default)]
pub(super) struct Measured {
    pub(super) operation: &'static str,
    /// The time until the last answer, which can come after the planned duration.
    pub(super) took: Duration,
    pub(super) moved: Moved,
    /// Those of the requests that succeeded or stalled, and for those that weren't sent, how long they had been due at
    /// the end.
    pub(super) latencies: Latencies,
    pub(super) succeeded: u64,
    pub(super) failed: u64,
    /// The requests of a fixed rate for which no caller was free until the end.
    pub(super) unsent: u64,
    first_error: Option<Error>,
}

impl Measured {
    /// Counts the wait of a request that has failed or was cut off.
    fn add_if_stalled(&mut self, waited: Duration) {
        if waited >= STALL_MIN {
            self.latencies.add(waited, 1);
        }
    }
}

impl Moved {
    pub(super) const fn new(items: usize, bytes_each: usize) -> Self {
        Self { items: items as u64, bytes: (items * bytes_each) as u64 }
    }
}

impl Load {
    pub(super) const fn new(plan: Plan, is_interrupted: watch::Receiver<bool>) -> Self {
        Self { plan, is_interrupted, results: Vec::new() }
    }

    pub(super) const fn callers(&self) -> u32 {
        self.plan.callers
    }

    pub(super) const fn duration(&self) -> Duration {
        self.plan.duration
    }

    /// Measures an operation. `request` gets the number of its caller, and returns none if that caller has nothing more
    /// to do.
    pub(super) async fn measure(
        &mut self,
        operation: &'static str,
        request: impl AsyncFn(u32) -> Result<Option<Moved>>,
    ) {
        self.run(Run::new(operation, self.plan), request).await;
    }

    /// As [`Load::measure`], for an operation that can't have more than `callers_max` callers, and so has no fixed rate.
    pub(super) async fn measure_unpaced(
        &mut self,
        operation: &'static str,
        callers_max: u32,
        request: impl AsyncFn(u32) -> Result<Option<Moved>>,
    ) {
        let plan = Plan { callers: self.plan.callers.min(callers_max), rate: None, ..self.plan };
        self.run(Run::new(operation, plan), request).await;
    }

    async fn run(&mut self, run: Run, request: impl AsyncFn(u32) -> Result<Option<Moved>>) {
        if *self.is_interrupted.borrow() {
            return;
        }
        tokio::select! {
            () = run.call_all(&request) => {}
            () = run.show_progress() => {}
            _ = self.is_interrupted.changed() => {}
        }
        self.results.push(run.finish());
    }

    pub(super) fn results(&self) -> &[Measured] {
        &self.results
    }

    /// Returns an error if the results are incomplete.
    pub(super) fn finish(self) -> Result<()> {
        let failed: u64 = self.results.iter().map(|measured| measured.failed).sum();
        match self.results.into_iter().find_map(|measured| measured.first_error) {
            Some(first) => Err(first.context(format!("{failed} of the requests failed; the first"))),
            None if *self.is_interrupted.borrow() => bail!("the measurement was interrupted"),
            None => Ok(()),
        }
    }
}

/// The measurement of one operation.
struct Run {
    plan: Plan,
    began: Instant,
    /// The number of requests that were scheduled.
    scheduled: Cell<u64>,
    /// For each caller with a request in flight, the time at which that request was due.
    in_flight: RefCell<BTreeMap<u32, Instant>>,
    measured: RefCell<Measured>,
}

impl Run {
    fn new(operation: &'static str, plan: Plan) -> Self {
        let measured = RefCell::new(Measured { operation, ..Measured::default() });
        Self { plan, began: tiebeam_world::now(), scheduled: Cell::new(0), in_flight: RefCell::default(), measured }
    }

    fn finish(self) -> Measured {
        let mut measured = self.measured.into_inner();
        let now = tiebeam_world::now();
        let took = now.since(self.began);
        measured.took = took;
        self.in_flight.into_inner().into_values().for_each(|due| measured.add_if_stalled(now.since(due)));
        let Some(rate) = self.plan.rate else { return measured };
        let sent = self.scheduled.get();
        let due = (took.min(self.plan.duration) * rate.get()).as_secs();
        measured.unsent = due.saturating_sub(sent);
        let step = measured.unsent.div_ceil(UNSENT_STEPS_MAX).max(1);
        for number in (sent..due).step_by(step as usize) {
            measured
                .latencies
                .add(took.saturating_sub(Duration::from_secs(number) / rate.get()), step.min(due - number));
        }
        measured
    }

    async fn call_all(&self, request: &impl AsyncFn(u32) -> Result<Option<Moved>>) {
        join_all((0..self.plan.callers).map(|caller| self.call(caller, request))).await;
    }

    async fn call(&self, caller: u32, request: &impl AsyncFn(u32) -> Result<Option<Moved>>) {
        while let Some(due) = self.next_turn().await {
            self.in_flight.borrow_mut().insert(caller, due);
            let answer = request(caller).await;
            self.in_flight.borrow_mut().remove(&caller);

            let waited = tiebeam_world::now().since(due);
            match answer {
                Ok(None) => return,
                Ok(Some(Moved { items, bytes })) => {
                    let mut measured = self.measured.borrow_mut();
                    measured.latencies.add(waited, 1);
                    measured.succeeded += 1;
                    measured.moved.items += items;
                    measured.moved.bytes += bytes;
                }
                Err(error) => {
                    self.measured.borrow_mut().add_if_stalled(waited);
                    self.measured.borrow_mut().failed += 1;
                    self.measured.borrow_mut().first_error.get_or_insert(error);
                    tiebeam_world::sleep(FAILURE_PAUSE).await;
                }
            }
        }
    }

    /// Waits until the next request is due, and returns the time from which it counts; none after the end.
    ///
    /// A request that is late because all callers were waiting counts from when it was due. Otherwise a stall would
    /// show in a few requests only, although it delays all that users send meanwhile.
    async fn next_turn(&self) -> Option<Instant> {
        let now = tiebeam_world::now();
        let end = self.began + self.plan.duration;
        if now >= end {
            return None;
        }
        let Some(rate) = self.plan.rate else { return Some(now) };
        let number = self.scheduled.replace(self.scheduled.get() + 1);
        let due = self.began + Duration::from_secs(number) / rate.get();
        if due <= now {
            return Some(due);
        }
        tiebeam_world::sleep_until(due.min(end)).await;
        (due < end).then(tiebeam_world::now)
    }

    /// Draws a bar on standard error, if that is a terminal. Never ends.
    async fn show_progress(&self) {
        let style =
            ProgressStyle::with_template("{prefix:8} {bar:15} {elapsed:>4} {wide_msg}").expect("the template is valid");
        let bar = ProgressBar::new(self.plan.duration.as_millis() as u64).with_style(style);
        let bar = bar.with_prefix(self.measured.borrow().operation).with_finish(ProgressFinish::AndClear);
        loop {
            tiebeam_world::sleep(PROGRESS_INTERVAL).await;
            let took = tiebeam_world::now().since(self.began);
            let measured = self.measured.borrow();
            let per_second = measured.moved.items as f64 / took.as_secs_f64();
            bar.set_position(took.as_millis() as u64);
            bar.set_message(format!("{per_second:.0} a second, {} failed", measured.failed));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs one caller for ten seconds. Requests take 1 ms, except for the hundredth, which takes `stall_ms`.
    async fn with_a_stall(rate: u32, stall_ms: u64) -> Measured {
        let plan = Plan { callers: 1, duration: Duration::from_secs(10), rate: NonZeroU32::new(rate) };
        let run = Run::new("test", plan);
        let sent = Cell::new(0);
        let request = async |_| {
            let number = sent.replace(sent.get() + 1);
            tiebeam_world::sleep(Duration::from_millis(if number == 100 { stall_ms } else { 1 })).await;
            Ok(Some(Moved::new(2, 5)))
        };
        run.call_all(&request).await;
        run.finish()
    }

    #[tokio::test(start_paused = true)]
    async fn fixed_rate_is_kept_and_a_stall_counts_for_all_requests_that_it_delays() {
        let paced = with_a_stall(100, 1_000).await;
        assert_eq!((paced.succeeded, paced.unsent, paced.moved.items, paced.moved.bytes), (1_000, 0, 2_000, 10_000));
        assert_eq!(paced.took, Duration::from_secs(10));
        assert!(paced.latencies.within_ms(950).unwrap() > 400.0);
        let unpaced = with_a_stall(0, 1_000).await;
        assert_eq!([999, 1_000].map(|share| unpaced.latencies.within_ms(share)), [Some(1.0), Some(1_000.0)]);
    }

    /// Fails if a stall that lasts beyond the end hides the requests that it has kept from being sent.
    #[tokio::test(start_paused = true)]
    async fn requests_that_are_still_due_at_the_end_count_with_their_wait() {
        let stalled = with_a_stall(100, 11_000).await;
        assert_eq!((stalled.succeeded, stalled.unsent, stalled.took), (101, 899, Duration::from_secs(12)));
        assert!((5_900.0..6_100.0).contains(&stalled.latencies.within_ms(500).unwrap()));
    }

    /// Runs 16 callers for a second, and interrupts them after ten. Each request ends with `answer` after `wait_ms`.
    async fn with_requests(rate: u32, wait_ms: u64, answer: fn() -> Result<Option<Moved>>) -> Measured {
        let plan = Plan { callers: 16, duration: Duration::from_secs(1), rate: NonZeroU32::new(rate) };
        let run = Run::new("test", plan);
        let request = async |_| {
            tiebeam_world::sleep(Duration::from_millis(wait_ms)).await;
            answer()
        };
        let _ = tiebeam_world::timeout(Duration::from_secs(10), run.call_all(&request)).await;
        run.finish()
    }

    /// Fails if answers that come after the end are counted, but the wait for them isn't.
    #[tokio::test(start_paused = true)]
    async fn reported_rate_is_no_higher_than_the_callers_can_reach() {
        for rate in [0, 10, 100] {
            let Measured { succeeded, took, .. } = with_requests(rate, 4_000, || Ok(Some(Moved::new(1, 0)))).await;
            assert!((2.0..=4.0).contains(&(succeeded as f64 / took.as_secs_f64())), "{succeeded} in {took:?}");
        }
    }

    /// Fails if the percentiles look good while requests time out, hang or are refused.
    #[tokio::test(start_paused = true)]
    async fn requests_that_do_not_succeed_count_with_their_wait_if_they_have_stalled() {
        for (wait_ms, failed, median_ms) in [(4_000, 16, Some(4_000.0)), (60_000, 0, Some(10_000.0)), (100, 80, None)] {
            let measured = with_requests(0, wait_ms, || bail!("no answer")).await;
            assert_eq!((measured.succeeded, measured.failed), (0, failed));
            assert_eq!(measured.latencies.within_ms(500), median_ms);
        }
    }
}
