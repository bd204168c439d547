use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tiebeam_wire::Instant;

use crate::failures::FailureReporter;
use crate::latency::Latency;

/// The counters of a worker since the pipeline started.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    pub(crate) handled: AtomicU64,
    pub(crate) emitted: AtomicU64,
    /// Items that subscribers took from the iterator without this worker.
    pub(crate) emitted_directly: AtomicU64,
    pub(crate) failed: AtomicU64,
    /// Set before the worker starts.
    pub(crate) failure_reporter: OnceLock<FailureReporter>,
    pub(crate) late: AtomicU64,
    pub(crate) starts: AtomicU64,
    /// The time in which workers handled events, in nanoseconds.
    pub(crate) busy_ns: AtomicU64,
    /// 1 once the worker has ended after its last event.
    pub(crate) finished: AtomicU64,
    /// Shared by all workers of the stage.
    pub(crate) latency: Arc<Latency>,
}

impl Counters {
    /// Returns how many events were taken or emitted.
    fn moved(&self) -> u64 {
        self.handled.load(Ordering::Relaxed) + self.emitted.load(Ordering::Relaxed)
    }

    /// Adds the time of a measured turn, which stands for several.
    pub(crate) fn add_busy(&self, took: Duration, turns: u32) {
        let took_ns = u64::try_from(took.as_nanos()).unwrap_or(u64::MAX);
        self.busy_ns.fetch_add(took_ns.saturating_mul(turns.into()), Ordering::Relaxed);
    }

    /// Adds to a counter of the worker that calls this. Nobody else writes it, so this needs no atomic addition, which
    /// takes longer.
    pub(crate) fn add(counter: &AtomicU64, number: usize) {
        counter.store(counter.load(Ordering::Relaxed) + number as u64, Ordering::Relaxed);
    }
}

/// The kinds of stages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum StageKind {
    /// It has no input.
    Producer,
    /// It has input and output.
    Processor,
    /// It has no output.
    Consumer,
}

/// Describes a stage of a running pipeline.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StageInfo {
    /// The name of the stage.
    pub name: String,
    /// Whether it has input and output.
    pub kind: StageKind,
    /// The stages that it subscribes to.
    pub upstream: Vec<String>,
    /// How many workers it has.
    pub workers: usize,
    /// How many of its workers have ended after their last event.
    pub finished: u64,
    /// How many events it has handled. Always 0 for a producer.
    pub handled: u64,
    /// How many events it has emitted.
    pub emitted: u64,
    /// How many events it gave up after several attempts.
    pub failed: u64,
    /// How often its workers were restarted.
    pub restarts: u64,
    /// For how long its workers handled events, in milliseconds.
    pub busy_ms: u64,
    /// How many events wait for its workers.
    pub waiting: usize,
    /// How many emitted events wait for demand.
    pub buffered: usize,
    /// How many events other stages ask it for.
    pub demand: usize,
    /// How many events came after their window had closed.
    pub late: u64,
    /// The median time from when this producer emits events until they, and all events that are made from them, are
    /// handled. It covers the latest 1,000 samples. `None` before the first one, and for other stages.
    pub latency_p50: Option<Duration>,
    /// The 99th percentile of that time.
    pub latency_p99: Option<Duration>,
}

/// The queues of one worker, whatever its events are.
pub(crate) trait Queues: Send + Sync {
    /// Returns how many events wait for the worker.
    fn waiting(&self) -> usize;
    /// Returns how many emitted events wait for demand, and how many the worker should emit.
    fn buffered_and_wanted(&self) -> (usize, usize);
    /// Asks for more events on manual subscriptions.
    fn ask(&self, events: usize);
    /// Ends all subscriptions.
    fn cancel(&self);
    /// Ends the worker if it is a producer.
    fn drain(&self);
}

/// A stage of a running pipeline, with its counters and queues.
pub(crate) struct StageEntry {
    pub(crate) name: String,
    pub(crate) kind: StageKind,
    pub(crate) upstream: Vec<String>,
    /// One for each worker.
    pub(crate) counters: Vec<Arc<Counters>>,
    pub(crate) workers: Vec<Arc<dyn Queues>>,
    pub(crate) latency: Arc<Latency>,
}

impl StageEntry {
    pub(crate) fn is_finished(&self) -> bool {
        self.sum(|counters| &counters.finished) >= self.workers.len() as u64
    }

    fn sum(&self, counter: impl Fn(&Counters) -> &AtomicU64) -> u64 {
        self.counters.iter().map(|counters| counter(counters).load(Ordering::Relaxed)).sum()
    }

    pub(crate) fn info(&self) -> StageInfo {
        let queues: Vec<(usize, usize)> = self.workers.iter().map(|worker| worker.buffered_and_wanted()).collect();
        let [latency_p50, latency_p99] = self.latency.percentiles([50, 99]);

        StageInfo {
            name: self.name.clone(),
            kind: self.kind,
            upstream: self.upstream.clone(),
            workers: self.workers.len(),
            finished: self.sum(|worker| &worker.finished),
            handled: self.sum(|worker| &worker.handled),
            emitted: self.sum(|worker| &worker.emitted) + self.sum(|worker| &worker.emitted_directly),
            failed: self.sum(|worker| &worker.failed),
            restarts: self.sum(|worker| &worker.starts).saturating_sub(self.workers.len() as u64),
            busy_ms: self.sum(|worker| &worker.busy_ns) / 1_000_000,
            waiting: self.workers.iter().map(|worker| worker.waiting()).sum(),
            buffered: queues.iter().map(|(buffered, _)| buffered).sum(),
            demand: queues.iter().map(|(_, wanted)| wanted).sum(),
            late: self.sum(|worker| &worker.late),
            latency_p50,
            latency_p99,
        }
    }
}

/// How long a worker's turns take.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TurnDuration {
    /// Less than another core would need to take over the turn's events.
    Brief,
    /// Less than [`BusyTime::SHORT`].
    Quick,
    Slow,
}

impl TurnDuration {
    /// The cost of waking another core. Higher without optimisation, so that tests take the same paths as released
    /// programs.
    const WAKE_NS: u128 = if cfg!(debug_assertions) { 50_000 } else { 1_000 };
    /// The cost of moving an event to another core's cache.
    const MOVE_NS: u128 = 10;

    /// Classifies a turn that moved `moved` events.
    pub(crate) const fn of(took: Duration, moved: usize) -> Self {
        match took.as_nanos() {
            took_ns if took_ns < Self::WAKE_NS + Self::MOVE_NS * moved as u128 => Self::Brief,
            took_ns if took_ns < BusyTime::SHORT.as_nanos() => Self::Quick,
            _ => Self::Slow,
        }
    }
}

/// Measures how long a worker is busy. Short turns are measured one in many, since reading the clock would take longer
/// than they do.
#[derive(Debug, Default)]
pub(crate) struct BusyTime {
    /// How many turns the next measurement stands for, without itself.
    skips: u32,
    skipped: u32,
}

impl BusyTime {
    const SHORT: Duration = Duration::from_micros(20);
    const SKIPS: u32 = 31;

    /// Returns the time, and how many events were moved so far, if the turn is to be measured.
    pub(crate) fn begin(&mut self, counters: &Counters) -> Option<(Instant, u64)> {
        if self.skipped < self.skips {
            self.skipped += 1;
            return None;
        }
        Some((tiebeam_world::now(), counters.moved()))
    }

    /// Returns how long the turn took, if it was measured.
    pub(crate) fn end(&mut self, begun: Option<(Instant, u64)>, counters: &Counters) -> Option<TurnDuration> {
        let (begun, moved_before) = begun?;
        let took = tiebeam_world::now().since(begun);
        counters.add_busy(took, 1 + self.skipped);
        let moved = usize::try_from(counters.moved() - moved_before).unwrap_or(usize::MAX);
        let duration = TurnDuration::of(took, moved);
        self.skipped = 0;
        self.skips = if took < Self::SHORT { Self::SKIPS } else { 0 };
        Some(duration)
    }
}
