//! Follows problems from round to round.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::json;
use tiebeam_api::problems::{ClusterProblem, ProblemList, ProblemObject, Severity};
use tiebeam_events::Event;

use super::down_edges::DownEdges;
use super::findings::{Findings, Origin};

/// A problem has lasted for ten seconds.
///
/// Data: `kind`, `area`, `object`, `severity`, `since_ms`, `what`, `remedy`.
const PROBLEM_BEGAN_EVENT: &str = "cluster.problem.began";

/// A problem whose beginning was recorded has been gone for 15 seconds.
///
/// Data: as for `cluster.problem.began`.
const PROBLEM_ENDED_EVENT: &str = "cluster.problem.ended";

/// The number of problems of one kind that are listed. One more counts the rest.
const KIND_PROBLEMS_MAX: usize = 100;

/// How long a problem lasts before it gets an event. An election or a restart takes less time.
const BEGIN_DELAY_MS: u64 = 10_000;

/// How long a problem is gone before its end gets an event. If it returns earlier, it is still the same one.
const END_DELAY_MS: u64 = 15_000;

/// All that the reporter remembers between rounds. Its times are those of the cluster's clock.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Ledger {
    /// The number of rounds that reporters with a majority have run.
    pub(super) version: u64,
    /// The number of Raft groups, with which the cost of a round grows.
    pub(super) groups: u32,
    pub(super) down_edges: DownEdges,
    entries: Vec<Entry>,
}

#[derive(Clone, Serialize, Deserialize)]
struct Entry {
    problem: ClusterProblem,
    origin: Origin,
    /// The number of problems for which it stands.
    count: usize,
    /// When a round first found it.
    seen_ms: u64,
    /// Since when rounds no longer find it. It isn't listed then, and only waits for its last event.
    gone_ms: Option<u64>,
    /// Whether its beginning was recorded.
    has_event: bool,
}

/// The kind and the object of a problem.
type Key = (String, ProblemObject);

impl Ledger {
    /// Enters the results of a round.
    pub(super) fn update(&mut self, mut findings: Findings, now_ms: u64) {
        let mut found = merge(std::mem::take(&mut findings.problems), now_ms);
        self.bound(&mut found);
        for entry in &mut self.entries {
            match found.remove(&entry.key()) {
                Some(newer) => entry.continue_as(newer),
                None if findings.covers(&entry.origin) => entry.gone_ms = entry.gone_ms.or(Some(now_ms)),
                None => {}
            }
        }
        self.entries.retain(|entry| entry.gone_ms.is_none() || entry.has_event);
        self.entries.extend(found.into_values());
    }

    /// Returns the events that are due, each only once.
    pub(super) fn take_events(&mut self, now_ms: u64) -> Vec<Event> {
        // The clock may have been set back.
        let has_ended = |entry: &mut Entry| entry.gone_ms.is_some_and(|gone| now_ms.abs_diff(gone) >= END_DELAY_MS);
        let ended = self.entries.extract_if(.., has_ended);
        let mut events: Vec<_> = ended.map(|entry| entry.event(PROBLEM_ENDED_EVENT)).collect();
        for entry in &mut self.entries {
            if !entry.has_event && now_ms.abs_diff(entry.seen_ms) >= BEGIN_DELAY_MS {
                entry.has_event = true;
                events.push(entry.event(PROBLEM_BEGAN_EVENT));
            }
        }
        events
    }

    pub(super) fn list(&self) -> ProblemList {
        let mut list = ProblemList::default();
        list.problems = self.open().map(|entry| entry.problem.clone()).collect();
        list.problems.sort_by_cached_key(|ClusterProblem { severity, area, kind, object, .. }| {
            (*severity, *area, kind.clone(), object.name == ProblemObject::OMITTED, object.clone())
        });
        list
    }

    /// Counts the problems by kind and severity.
    pub(super) fn counts(&self) -> BTreeMap<(String, Severity), usize> {
        let mut counts = BTreeMap::new();
        for Entry { problem, count, .. } in self.open() {
            *counts.entry((problem.kind.clone(), problem.severity)).or_default() += count;
        }
        counts
    }

    fn open(&self) -> impl Iterator<Item = &Entry> {
        self.entries.iter().filter(|entry| entry.gone_ms.is_none())
    }

    /// Replaces the new problems for which their kind has no room by one that counts them. A listed problem is never
    /// displaced, since it would seem to have ended.
    fn bound(&self, found: &mut BTreeMap<Key, Entry>) {
        let mut listed: BTreeMap<String, Vec<ProblemObject>> = BTreeMap::new();
        for (kind, object) in self.open().map(Entry::key).filter(|(_, object)| object.name != ProblemObject::OMITTED) {
            listed.entry(kind).or_default().push(object);
        }

        let mut omitted: BTreeMap<String, Vec<Entry>> = BTreeMap::new();
        for ((kind, object), entry) in std::mem::take(found) {
            let objects = listed.entry(kind.clone()).or_default();
            if !objects.contains(&object) {
                if objects.len() >= KIND_PROBLEMS_MAX {
                    omitted.entry(kind).or_default().push(entry);
                    continue;
                }
                objects.push(object.clone());
            }
            found.insert((kind, object), entry);
        }

        for entries in omitted.into_values() {
            let summary = entries[0].summary(entries.len());
            found.insert(summary.key(), summary);
        }
    }
}

/// Keeps the oldest of the problems with the same key, and of equally old ones the first. Adds up their counts.
fn merge(problems: Vec<(Origin, ClusterProblem)>, now_ms: u64) -> BTreeMap<Key, Entry> {
    let mut merged: BTreeMap<Key, Entry> = BTreeMap::new();
    for (origin, mut problem) in problems {
        if !(1..=now_ms).contains(&problem.since_ms) {
            problem.since_ms = now_ms;
        }
        let mut entry = Entry { problem, origin, count: 1, seen_ms: now_ms, gone_ms: None, has_event: false };
        let key = entry.key();

        if let Some(other) = merged.get_mut(&key)
            && let Some((here, there)) = entry.problem.count.zip(other.problem.count)
        {
            let sum = here.saturating_add(there);
            entry.problem.set_count(sum);
            other.problem.set_count(sum);
        }

        if merged.get(&key).is_none_or(|other| entry.problem.since_ms < other.problem.since_ms) {
            merged.insert(key, entry);
        }
    }
    merged
}

impl Entry {
    fn key(&self) -> Key {
        (self.problem.kind.clone(), self.problem.object.clone())
    }

    /// Takes the words of `newer`, and keeps the times.
    fn continue_as(&mut self, mut newer: Self) {
        newer.problem.since_ms = self.problem.since_ms;
        *self = Self { seen_ms: self.seen_ms, has_event: self.has_event, ..newer };
    }

    /// Makes the entry that stands for `count` problems of this one's kind.
    fn summary(&self, count: usize) -> Self {
        let mut problem = self.problem.clone();
        problem.object.name = ProblemObject::OMITTED.to_owned();
        problem.what = format!("{count} more problems of this kind: {}", problem.kind);
        problem.cause = None;
        problem.count = None;
        problem.remedy = "fix the listed ones, and these take their place".to_owned();
        Self { problem, origin: Origin::reporter(), count, ..*self }
    }

    /// Leaves out the cause, since it may quote an application and routes send events elsewhere.
    fn event(&self, event_kind: &str) -> Event {
        let ClusterProblem { kind, area, object, severity, since_ms, what, remedy, .. } = &self.problem;
        let data = json!({
            "kind": kind, "area": area, "object": object, "severity": severity, "since_ms": since_ms,
            "what": what, "remedy": remedy,
        });
        Event::new(event_kind).correlation(format!("{kind}/{}", object.name)).data(&data)
    }
}
