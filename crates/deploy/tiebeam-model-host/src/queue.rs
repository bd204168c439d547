//! The requests of a replica: which are admitted, and which form the next batch.
//!
//! Requests of the fast path run in the order of their deadlines. One is admitted only if it is expected to meet its
//! deadline, and to leave those of the others intact. The slow path runs while the fast one has nothing.

mod speed;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;

use tiebeam_wire::Instant;

use self::speed::Speed;

/// The number of requests that wait on each path. Further ones are refused.
pub(crate) const REQUESTS_MAX: usize = 4_096;

/// The time that a batch should take at most, since a request that arrives meanwhile must wait for it.
const BATCH_TIME_MAX: Duration = Duration::from_millis(50);

/// The cost that a batch may have whatever it takes. Smaller ones waste the engine.
const BATCH_COST_MIN: u64 = 272;

/// How often a request of the slow path may be interrupted. It would otherwise never end.
const PREEMPTIONS_MAX: u32 = 3;

/// After an idle engine has refused requests for this long, it takes one, since its estimate may be outdated.
const PROBE_AFTER: Duration = Duration::from_secs(5);

/// The number of answers from which on a server's own time counts against a deadline.
const SERVER_SAMPLES_MIN: u64 = 8;

/// How an engine works.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    /// The number of batches at a time.
    pub(crate) concurrency: usize,
    /// The number of inputs in a batch.
    pub(crate) batch_size_max: usize,
    /// How long a batch that isn't full waits.
    pub(crate) batch_wait: Duration,
    /// The cost of a batch beside that of its inputs.
    pub(crate) batch_cost: u64,
    /// Whether a batch can be interrupted and repeated. Then each request has one input, and is a batch.
    pub(crate) is_preemptible: bool,
}

/// A request.
#[derive(Clone, Debug)]
pub(crate) struct Entry<T> {
    payload: T,
    /// The cost of each input.
    costs: Vec<u32>,
    /// None on the slow path.
    deadline: Option<Instant>,
    /// Whether the deadline applies to the beginning of the answer.
    is_stream: bool,
    arrived: Instant,
    /// The first input that is in no batch yet, and the cost of all those.
    next: usize,
    cost_left: u64,
    preemptions: u32,
}

/// Why a request isn't admitted.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Refusal {
    Full,
    /// It would take this long.
    TooLate(Duration),
    /// It would make requests late that were admitted before.
    DelaysOthers,
}

/// What the engine is to do next.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Step<T> {
    /// Run the batch with this id: some inputs of each request, and how long it has waited.
    Run(u64, Vec<(T, Range<usize>, Duration)>),
    /// Interrupt the batch with this id, whose request waits again.
    Preempt(u64),
    /// Fail this request, which can't meet its deadline any longer.
    Expire(T),
    /// Nothing until this time, or until something changes.
    Wait(Option<Instant>),
}

#[derive(Debug)]
struct Batch<T> {
    id: u64,
    cost: u64,
    began: Instant,
    /// Its request, if it can be interrupted.
    preemptible: Option<Entry<T>>,
}

#[derive(Debug)]
pub(crate) struct Queue<T> {
    limits: Limits,
    speed: Speed,
    fast: VecDeque<Entry<T>>,
    slow: VecDeque<Entry<T>>,
    running: Vec<Batch<T>>,
    last_id: u64,
    /// Since when the engine has been idle, and has refused requests.
    refusing_since: Option<Instant>,
}

impl<T> Entry<T> {
    pub(crate) fn new(payload: T, costs: Vec<u32>, deadline: Option<Instant>, now: Instant) -> Self {
        let cost_left = costs.iter().copied().map(u64::from).sum();
        Self { payload, costs, deadline, is_stream: false, arrived: now, next: 0, cost_left, preemptions: 0 }
    }

    pub(crate) fn streamed(self) -> Self {
        Self { is_stream: true, ..self }
    }

    /// Returns the cost of what must be done by its deadline.
    const fn cost_due(&self) -> u64 {
        if self.is_stream { 0 } else { self.cost_left }
    }

    fn time_left(&self, now: Instant) -> Duration {
        self.deadline.map_or(Duration::MAX, |deadline| deadline.since(now))
    }
}

impl<T: Clone> Queue<T> {
    pub(crate) fn new(limits: Limits) -> Self {
        Self {
            limits,
            speed: Speed::default(),
            fast: VecDeque::new(),
            slow: VecDeque::new(),
            running: Vec::new(),
            last_id: 0,
            refusing_since: None,
        }
    }

    /// Notes that inputs with this cost, those of a batch, took `time`.
    pub(crate) fn record(&mut self, cost: u64, time: Duration) {
        self.speed.record(cost + self.limits.batch_cost, time);
    }

    /// Returns the number of requests that wait, on the fast path and on the slow one.
    pub(crate) fn lengths(&self) -> [usize; 2] {
        [self.fast.len(), self.slow.len()]
    }

    pub(crate) fn retain(&mut self, is_wanted: impl Fn(&T) -> bool) {
        self.fast.retain(|entry| is_wanted(&entry.payload));
        self.slow.retain(|entry| is_wanted(&entry.payload));
    }

    /// Drops the requests of the slow path that haven't begun.
    pub(crate) fn shed_slow(&mut self) {
        self.slow.retain(|entry| entry.next > 0);
    }

    pub(crate) fn admit(&mut self, entry: Entry<T>, now: Instant) -> Result<(), Refusal> {
        let line = if entry.deadline.is_some() { &self.fast } else { &self.slow };
        if line.len() >= REQUESTS_MAX {
            return Err(Refusal::Full);
        }
        if entry.deadline.is_none() {
            self.slow.push_back(entry);
            return Ok(());
        }

        let position = self.fast.partition_point(|other| other.deadline <= entry.deadline);
        if let Err(refusal) = self.check(&entry, position, now) {
            let is_idle = self.running.is_empty() && self.fast.is_empty();
            if !is_idle || now.since(*self.refusing_since.get_or_insert(now)) < PROBE_AFTER {
                return Err(refusal);
            }
            self.speed = Speed::default();
        }

        self.refusing_since = None;
        self.fast.insert(position, entry);
        Ok(())
    }

    /// Checks the deadlines, if `entry` took `position` among the requests of the fast path.
    fn check(&self, entry: &Entry<T>, position: usize, now: Instant) -> Result<(), Refusal> {
        let Limits { concurrency, batch_cost, is_preemptible, .. } = self.limits;
        let speed = &self.speed;
        // A request whose deadline is near runs in a batch of its own, so each counts as one.
        let alone = |entry: &Entry<T>| speed.cautious(entry.cost_left + batch_cost);

        let running = self.running.iter().filter(|batch| batch.preemptible.is_none());
        // A batch that is overdue is expected to take as much longer again.
        let left = |batch: &Batch<T>| speed.cautious(batch.cost).abs_diff(now.since(batch.began));
        let busy = running.clone().count();
        let mut ahead: Duration = running.map(left).sum();

        let finish = |entry: &Entry<T>, position: usize, ahead: Duration| {
            let wait = if busy + position < concurrency { Duration::ZERO } else { ahead / concurrency as u32 };
            let is_batched = !wait.is_zero() && !is_preemptible;
            wait + if is_batched { alone(entry) } else { self.least_time(entry) }
        };

        ahead += speed.cautious(self.fast.range(..position).map(|other| other.cost_left + batch_cost).sum());
        let needed = finish(entry, position, ahead);
        if needed > entry.time_left(now) {
            return Err(Refusal::TooLate(needed));
        }

        let added = alone(entry);
        for (position, later) in self.fast.iter().enumerate().skip(position) {
            if finish(later, position + 1, ahead + added) > later.time_left(now) {
                return Err(Refusal::DelaysOthers);
            }
            ahead += alone(later);
        }
        Ok(())
    }

    /// Returns a time that a request seldom beats. How long a server takes depends on the answer, which nobody knows,
    /// so a few long ones prove nothing.
    fn least_time(&self, entry: &Entry<T>) -> Duration {
        let is_known = !self.limits.is_preemptible || self.speed.samples >= SERVER_SAMPLES_MIN;
        if is_known { self.speed.best(entry.cost_due()) } else { Duration::ZERO }
    }

    /// Decides what the engine does next. Requests of the fast path come first, and a batch that isn't full waits for
    /// more only while its first request stays in time.
    pub(crate) fn step(&mut self, now: Instant) -> Step<T> {
        if self.running.len() >= self.limits.concurrency {
            return self.preempt();
        }

        let is_late = self.fast.front().is_some_and(|first| self.least_time(first) / 2 >= first.time_left(now));
        if let Some(late) = self.fast.pop_front_if(|_| is_late) {
            return Step::Expire(late.payload);
        }

        let line = if self.fast.is_empty() { &mut self.slow } else { &mut self.fast };
        let Some(first) = line.front() else { return Step::Wait(None) };
        let Limits { batch_size_max, batch_wait, batch_cost, is_preemptible, .. } = self.limits;
        let time_left = first.time_left(now);
        // Later requests join the first one only as far as that stays in time.
        let cost_in_time = self.speed.cost_within(time_left).max(batch_cost + first.cost_left);
        let cost_max = self.speed.cost_within(BATCH_TIME_MAX).max(BATCH_COST_MIN).min(cost_in_time);

        let (inputs, cost) = line
            .iter()
            .take(batch_size_max)
            .fold((0, 0), |(inputs, cost), entry| (inputs + entry.costs.len() - entry.next, cost + entry.cost_left));
        let due = first.arrived + batch_wait;
        if inputs < batch_size_max
            && cost < cost_max
            && now < due
            && due.since(now) + self.speed.cautious(cost_max) < time_left
        {
            return Step::Wait(Some(due));
        }

        self.last_id += 1;
        let mut batch = Batch { id: self.last_id, cost: batch_cost, began: now, preemptible: None };
        let may_preempt = is_preemptible && first.deadline.is_none() && first.preemptions < PREEMPTIONS_MAX;
        batch.preemptible = may_preempt.then(|| Entry { preemptions: first.preemptions + 1, ..first.clone() });
        let pieces = take(line, batch_size_max, cost_max, &mut batch.cost, now);
        self.running.push(batch);
        Step::Run(self.last_id, pieces)
    }

    /// Interrupts the batch that has begun last, if the fast path waits.
    fn preempt(&mut self) -> Step<T> {
        let last = self.running.iter().rposition(|batch| batch.preemptible.is_some());
        let Some(index) = last.filter(|_| !self.fast.is_empty()) else { return Step::Wait(None) };
        let batch = self.running.remove(index);
        if let Some(entry) = batch.preemptible {
            self.slow.push_front(entry);
        }
        Step::Preempt(batch.id)
    }

    /// Notes that a batch was completed.
    pub(crate) fn complete(&mut self, id: u64, now: Instant) {
        for batch in self.running.extract_if(.., |batch| batch.id == id) {
            self.speed.record(batch.cost, now.since(batch.began));
        }
    }

    /// Notes that a batch has failed or was given up. Its time only says how long it would have taken at least.
    pub(crate) fn abandon(&mut self, id: u64, now: Instant) {
        for batch in self.running.extract_if(.., |batch| batch.id == id) {
            if now.since(batch.began) > self.speed.cautious(batch.cost) {
                self.speed.record(batch.cost, now.since(batch.began));
            }
        }
    }
}

/// Takes inputs from the front of `line`, at least one, and adds their cost to `cost`.
fn take<T: Clone>(
    line: &mut VecDeque<Entry<T>>,
    size_max: usize,
    cost_max: u64,
    cost: &mut u64,
    now: Instant,
) -> Vec<(T, Range<usize>, Duration)> {
    let mut pieces = Vec::new();
    let mut size = 0;
    while let Some(entry) = line.front_mut() {
        let first = entry.next;
        for input in entry.costs[first..].iter().copied().map(u64::from) {
            if size > 0 && (size >= size_max || *cost + input > cost_max) {
                break;
            }
            size += 1;
            *cost += input;
            entry.next += 1;
            entry.cost_left -= input;
        }

        if entry.next > first {
            pieces.push((entry.payload.clone(), first..entry.next, now.since(entry.arrived)));
        }
        if line.pop_front_if(|entry| entry.next == entry.costs.len()).is_none() {
            break;
        }
    }
    pieces
}
