//! The permits that one node holds and waits for.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures::FutureExt;
use tiebeam_wire::Instant;
use tiebeam_world::lock;
use tokio::sync::{Notify, oneshot};

use super::ledger::{Demand, Turns};
use super::limit::{Limits, Subject, Turn};
use crate::limits::ENDPOINT_REQUESTS_MAX;

/// The most permits of one kind that a report asks for. This bounds the limiter's work for one report.
const WANTED_MAX: usize = 1_024;

/// How long a definition is stalled before a warning, and between two warnings.
const STALL_WARNING_INTERVAL: Duration = Duration::from_secs(100);

/// The permits of a node. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct Permits(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    table: Mutex<Table>,
    report_due: Notify,
}

#[derive(Debug, Default)]
struct Table {
    limits: Limits,
    /// The subjects with permits that are held or wanted.
    entries: BTreeMap<Subject, Entry>,
    last_ticket: u64,
    unsent_requests: u64,
}

#[derive(Debug, Default)]
struct Entry {
    held: usize,
    /// For each of [`Turn::ALL`].
    waiting: [BTreeMap<Position, Waiter>; 2],
    /// The round of the last permit that was granted, and of the last one that each definition has asked for. A
    /// definition gets one permit in each round, so its backlog doesn't delay the others.
    round: u64,
    last_rounds: BTreeMap<String, u64>,
    /// The permits of instances that only wait for their children.
    waiting_parents: BTreeSet<Position>,
    /// The permits that were taken from such instances, and no longer count as held.
    freed: BTreeSet<Position>,
    /// When the stall began.
    stalled_since: Option<Instant>,
    /// When a stall was last logged.
    warned_at: Option<Instant>,
}

#[derive(Debug)]
struct Waiter {
    grant: oneshot::Sender<()>,
    /// The instance whose request waits for an endpoint.
    instance: Option<Arc<str>>,
}

/// A round and a ticket.
type Position = (u64, u64);

/// A place in the queue for a permit, and then the permit. Dropping it gives up either.
#[derive(Debug)]
pub(crate) struct Permit {
    permits: Permits,
    subject: Subject,
    turn: Turn,
    position: Position,
    granted: Option<oneshot::Receiver<()>>,
}

/// The requests of one node to one endpoint.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EndpointLoad {
    /// Requests that were sent and have no response yet.
    pub running: usize,
    /// Requests that wait for a limit.
    pub waiting: usize,
}

impl Permits {
    /// Asks for a permit on behalf of `definition`.
    pub(crate) fn request(&self, subject: Subject, turn: Turn, definition: &str) -> Permit {
        self.enqueue(subject, turn, definition, None)
    }

    /// Asks for a permit to send a request of `instance`.
    pub(super) fn request_to_send(&self, subject: Subject, definition: &str, instance: &Arc<str>) -> Permit {
        self.enqueue(subject, Turn::Begin, definition, Some(Arc::clone(instance)))
    }

    fn enqueue(&self, subject: Subject, turn: Turn, definition: &str, instance: Option<Arc<str>>) -> Permit {
        let mut table = lock(&self.0.table);
        table.last_ticket += 1;
        let ticket = table.last_ticket;
        let entry = table.entries.entry(subject.clone()).or_default();
        let round = entry.last_rounds.entry(definition.to_owned()).or_default();
        *round = entry.round.max(*round) + 1;
        let position = (*round, ticket);
        let (grant, granted) = oneshot::channel();
        entry.waiting[turn as usize].insert(position, Waiter { grant, instance });
        self.update(&mut table, &subject);
        Permit { permits: self.clone(), subject, turn, position, granted: Some(granted) }
    }

    pub(crate) fn set_limits(&self, limits: Limits) {
        let mut table = lock(&self.0.table);
        if table.limits != limits {
            table.limits = limits;
            let subjects: Vec<Subject> = table.entries.keys().cloned().collect();
            for subject in &subjects {
                self.update(&mut table, subject);
            }
            self.0.report_due.notify_one();
        }
    }

    pub(crate) fn endpoints(&self) -> BTreeMap<String, EndpointLoad> {
        let mut loads = BTreeMap::<String, EndpointLoad>::new();
        for (subject, entry) in &lock(&self.0.table).entries {
            let (endpoint, running) = match subject {
                Subject::Definition(_) => continue,
                Subject::Endpoint(endpoint) => (endpoint, entry.held),
                Subject::Requests { endpoint, .. } => (endpoint, 0),
            };
            let load = loads.entry(endpoint.clone()).or_default();
            load.running += running;
            load.waiting += entry.waiting[Turn::Begin as usize].len();
        }
        loads
    }

    /// Returns an endpoint for which a request of the instance `id` waits.
    pub(crate) fn awaited_endpoint(&self, id: &str) -> Option<String> {
        lock(&self.0.table).entries.iter().find_map(|(subject, entry)| {
            let (Subject::Endpoint(endpoint) | Subject::Requests { endpoint, .. }) = subject else { return None };
            let mut waiters = entry.waiting[Turn::Begin as usize].values();
            waiters.any(|waiter| waiter.instance.as_deref() == Some(id)).then(|| endpoint.clone())
        })
    }

    /// Returns how many requests were given up while they waited.
    pub(crate) fn unsent_requests(&self) -> u64 {
        lock(&self.0.table).unsent_requests
    }

    pub(super) fn has_limits(&self) -> bool {
        !lock(&self.0.table).limits.is_empty()
    }

    /// Wakes the agent.
    pub(super) fn report_due(&self) -> &Notify {
        &self.0.report_due
    }

    pub(super) fn demands(&self) -> Vec<Demand> {
        let table = lock(&self.0.table);
        let demand = |(subject, entry): (&Subject, &Entry)| {
            let limit = Some(table.limits.of(subject)).filter(|limit| limit.applies_to(Turn::Begin))?;
            let wanted = entry.waiting.each_ref().map(|waiting| waiting.len().min(WANTED_MAX) as u32);
            Some(Demand { subject: subject.clone(), limit, held: entry.held.try_into().unwrap_or(u32::MAX), wanted })
        };
        table.entries.iter().filter_map(demand).collect()
    }

    /// Returns the definitions with a `concurrency` of which parents that only wait have places.
    pub(super) fn limited_by_waiting_parents(&self) -> Vec<String> {
        let table = lock(&self.0.table);
        let mut definitions = Vec::new();
        for (subject, entry) in &table.entries {
            if let Subject::Definition(definition) = subject
                && !entry.waiting_parents.is_empty()
                && table.limits.of(subject).concurrency().is_some()
            {
                definitions.push(definition.clone());
            }
        }
        definitions
    }

    /// Takes the permits from the instances of `definition` that only wait for their children.
    pub(super) fn free_waiting_parents(&self, definition: &str) {
        let mut table = lock(&self.0.table);
        let Some(entry) = table.entries.get_mut(&Subject::definition(definition)) else { return };

        let is_granted = |position: &&Position| entry.waiting.iter().all(|waiting| !waiting.contains_key(*position));
        let granted: Vec<Position> = entry.waiting_parents.iter().filter(is_granted).copied().collect();
        for position in granted {
            entry.waiting_parents.remove(&position);
            entry.freed.insert(position);
            entry.held -= 1;
        }
    }

    /// Returns the definitions whose instances have waited for `concurrency` during another
    /// [`STALL_WARNING_INTERVAL`], while only waiting parents had places here. A node doesn't know what the instances
    /// on other nodes do, so this is no proof of a deadlock.
    pub(super) fn take_stalled(&self, now: Instant) -> Vec<String> {
        let mut table = lock(&self.0.table);
        let Table { limits, entries, .. } = &mut *table;
        let is_long_ago = |time: Instant| now.since(time) >= STALL_WARNING_INTERVAL;
        let mut stalled = Vec::new();
        for (subject, entry) in entries {
            let Subject::Definition(definition) = subject else { continue };
            let is_stalled = limits.of(subject).concurrency().is_some()
                && entry.held <= entry.waiting_parents.len()
                && entry.waiting.iter().any(|waiting| !waiting.is_empty());
            if !is_stalled {
                entry.stalled_since = None;
            } else if is_long_ago(*entry.stalled_since.get_or_insert(now)) && entry.warned_at.is_none_or(is_long_ago) {
                entry.warned_at = Some(now);
                stalled.push(definition.clone());
            }
        }
        stalled
    }

    /// Returns the definitions whose stall has lasted for [`STALL_WARNING_INTERVAL`], except those that a user has
    /// paused.
    pub(crate) fn stalled(&self, now: Instant) -> Vec<String> {
        let table = lock(&self.0.table);
        let mut stalled = Vec::new();
        for (subject, entry) in &table.entries {
            if let Subject::Definition(definition) = subject
                && entry.stalled_since.is_some_and(|since| now.since(since) >= STALL_WARNING_INTERVAL)
                && table.limits.of(subject).concurrency().is_some_and(|places| places > 0)
            {
                stalled.push(definition.clone());
            }
        }
        stalled
    }

    /// Hands out the permits that the limiter has granted.
    pub(super) fn grant(&self, granted: Vec<(Subject, Turns)>) {
        let mut table = lock(&self.0.table);
        for (subject, counts) in granted {
            let Some(entry) = table.entries.get_mut(&subject) else { continue };
            for turn in Turn::ALL {
                entry.grant(turn, counts[turn as usize] as usize);
            }
            // The last report may not have asked for all.
            if entry.waiting.iter().any(|waiting| !waiting.is_empty()) {
                self.0.report_due.notify_one();
            }
        }
    }

    /// Grants the permits that don't need the limiter, and has the others reported.
    fn update(&self, table: &mut Table, subject: &Subject) {
        let limit = table.limits.of(subject);
        let held_max = match subject {
            // The user's own limit replaces the default one.
            Subject::Requests { endpoint, .. }
                if table.limits.of(&Subject::Endpoint(endpoint.clone())).concurrency().is_none() =>
            {
                ENDPOINT_REQUESTS_MAX
            }
            _ => usize::MAX,
        };

        let Some(entry) = table.entries.get_mut(subject) else { return };
        for turn in Turn::ALL.into_iter().filter(|turn| !limit.applies_to(*turn)) {
            entry.grant(turn, held_max.saturating_sub(entry.held));
        }
        if entry.held == 0 && entry.freed.is_empty() && entry.waiting.iter().all(BTreeMap::is_empty) {
            table.entries.remove(subject);
        }

        if limit.applies_to(Turn::Begin) {
            self.0.report_due.notify_one();
        }
    }
}

impl Entry {
    fn grant(&mut self, turn: Turn, count: usize) {
        for _ in 0..count {
            let Some(((round, _), waiter)) = self.waiting[turn as usize].pop_first() else { return };
            self.round = self.round.max(round);
            self.held += 1;
            self.stalled_since = None;
            // A permit that is being dropped finds itself granted, and releases it.
            let _ = waiter.grant.send(());
        }
    }
}

impl Permit {
    pub(crate) fn is_granted(&mut self) -> bool {
        self.granted.take_if(|granted| granted.try_recv().is_ok());
        self.granted.is_none()
    }

    /// Waits until the permit is granted.
    pub(crate) async fn granted(mut self) -> Self {
        std::future::poll_fn(|cx| self.poll_granted(cx)).await;
        self
    }

    pub(super) fn poll_granted(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if let Some(granted) = &mut self.granted {
            // The sender is dropped only after it has sent, or with this permit.
            let _ = ready!(granted.poll_unpin(cx));
            self.granted = None;
        }
        Poll::Ready(())
    }

    /// Notes that the instance only waits for its children.
    pub(super) fn mark_waiting(&self) {
        let mut table = lock(&self.permits.0.table);
        if let Some(entry) = table.entries.get_mut(&self.subject)
            && !entry.freed.contains(&self.position)
        {
            entry.waiting_parents.insert(self.position);
            // The agent looks whether the definition is in a cycle.
            self.permits.update(&mut table, &self.subject);
        }
    }

    /// Returns whether the permit was taken from its instance while that waited for its children.
    pub(super) fn is_freed(&self) -> bool {
        lock(&self.permits.0.table).entries.get(&self.subject).is_some_and(|entry| entry.freed.contains(&self.position))
    }

    /// Notes that the instance works again.
    pub(super) fn mark_working(&self) {
        if let Some(entry) = lock(&self.permits.0.table).entries.get_mut(&self.subject) {
            entry.waiting_parents.remove(&self.position);
            entry.stalled_since = None;
        }
    }

    /// Returns where to ask for another permit like this one, and for what.
    pub(super) fn origin(&self) -> (Permits, Subject) {
        (self.permits.clone(), self.subject.clone())
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut table = lock(&self.permits.0.table);
        let Some(entry) = table.entries.get_mut(&self.subject) else { return };
        entry.waiting_parents.remove(&self.position);
        let was_freed = entry.freed.remove(&self.position);
        let was_waiting = entry.waiting[self.turn as usize].remove(&self.position).is_some();
        if !was_waiting && !was_freed {
            entry.held -= 1;
        } else if !matches!(self.subject, Subject::Definition(_)) {
            table.unsent_requests += 1;
        }
        self.permits.update(&mut table, &self.subject);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::permits::Limit;

    #[tokio::test]
    async fn definition_is_reported_once_per_interval_while_waiting_parents_hold_its_places() {
        let permits = Permits::default();
        let request = || permits.request(Subject::Definition("a".to_owned()), Turn::Begin, "");
        let parent = request();
        let mut limits = Limits::default();
        limits.definitions.others = Limit::new(Some(1), None);
        permits.set_limits(limits);
        let start = tiebeam_world::now();
        let reported = |intervals: u32| permits.take_stalled(start + STALL_WARNING_INTERVAL * intervals).len();
        parent.mark_waiting();
        assert_eq!([0, 1].map(reported), [0, 0]);
        let _queued = request();
        assert_eq!([2, 3, 3, 4].map(reported), [0, 1, 0, 1]);
        assert_eq!(permits.stalled(start + STALL_WARNING_INTERVAL * 4), ["a"]);
        parent.mark_working();
        assert_eq!([5, 6].map(reported), [0, 0]);
        assert!(permits.stalled(start + STALL_WARNING_INTERVAL * 6).is_empty());
    }

    #[test]
    fn definitions_take_turns_at_an_endpoint_and_a_new_limit_counts_earlier_permits() {
        let permits = Permits::default();
        let subject = Subject::Endpoint("h".to_owned());
        let request = |definition| permits.request(subject.clone(), Turn::Begin, definition);
        let mut earlier = request("mail");
        assert!(earlier.is_granted());
        let mut limits = Limits::default();
        limits.endpoints.others = Limit::new(Some(3), None);
        permits.set_limits(limits);
        let mut waiting = ["mail", "mail", "mail", "login"].map(request);
        assert_eq!(permits.demands().iter().map(|of| (of.held, of.wanted)).collect::<Vec<_>>(), [(1, [0, 4])]);
        permits.grant(vec![(subject.clone(), [0, 2])]);
        assert_eq!(waiting.each_mut().map(Permit::is_granted), [true, false, false, true]);
        drop(request("given up"));
        assert_eq!(permits.unsent_requests(), 1);
        permits.set_limits(Limits::default());
        assert_eq!(waiting.each_mut().map(Permit::is_granted), [true; 4]);
        drop((earlier, waiting));
        assert_eq!(permits.endpoints(), BTreeMap::new());
    }
}
