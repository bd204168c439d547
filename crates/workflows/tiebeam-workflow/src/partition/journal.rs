//! The events of an instance, or a part of them.

use serde::{Deserialize, Serialize};

use crate::continuation::QUERY_PREFIX;
use crate::event::{self, Event, RecordedEvent, StepId};
use crate::signal::SIGNAL_PREFIX;

/// Events in order, with the time and the node of each record.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Journal {
    pub(super) events: Vec<Event>,
    /// In order of position. Events before the first stamp have no time.
    pub(super) stamps: Vec<Stamp>,
}

/// The time and the node of all events from `position` up to the next stamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Stamp {
    pub(super) position: u32,
    pub(super) at_ms: i64,
    pub(super) node: u64,
    pub(super) term: u64,
}

/// How much the journal of an unfinished instance holds.
#[derive(Clone, Copy, Debug)]
pub(crate) struct JournalSize {
    /// The number of events, which is also the position of the next one.
    pub(crate) events: u32,
    pub(crate) bytes: usize,
}

impl Journal {
    /// A journal of version 0.1.0, which has no times.
    pub(super) const fn without_times(events: Vec<Event>) -> Self {
        Self { events, stamps: Vec::new() }
    }

    /// Makes a journal from the events of another instance.
    pub(super) fn new(recorded: Vec<RecordedEvent>) -> Self {
        let mut journal = Self::default();
        for RecordedEvent { at_ms, node, term, event } in recorded {
            let is_known = |stamp: &Stamp| (stamp.at_ms, stamp.node, stamp.term) == (at_ms, node, term);
            if !journal.stamps.last().is_some_and(is_known) {
                journal.stamp(at_ms, node, term);
            }
            journal.events.push(event);
        }
        journal
    }

    pub(crate) fn position(&self) -> u32 {
        u32::try_from(self.events.len()).expect("its limit in bytes keeps a journal far below four billion events")
    }

    /// Adds the events and the times of the journal that follows this one.
    pub(super) fn append(&mut self, next: Self) {
        let first = self.position();
        self.stamps.extend(next.stamps.into_iter().map(|stamp| Stamp { position: first + stamp.position, ..stamp }));
        self.events.extend(next.events);
    }

    /// Returns whether the journal has exactly `events` at `position`.
    pub(super) fn has(&self, position: u32, events: &[Event]) -> bool {
        self.events.get(position as usize..).is_some_and(|rest| rest.starts_with(events))
    }

    /// The events, without times.
    pub(crate) fn events(&self) -> &[Event] {
        &self.events
    }

    /// Returns the effective events with their times, without those that a retry has undone.
    pub(crate) fn effective(&self) -> Vec<RecordedEvent> {
        let recorded: Vec<RecordedEvent> = self.recorded(0).collect();
        if !self.events.iter().any(|event| matches!(event, Event::Retried { .. })) {
            return recorded;
        }
        event::effective(&recorded).into_iter().cloned().collect()
    }

    /// Returns the position of the first event that a retry of the failed instance undoes: the event that made it fail.
    pub(super) fn retry_point(&self) -> u32 {
        let end = self.position().saturating_sub(1);
        let is_cause = |event: &&Event| {
            matches!(
                event,
                Event::ExecutionStarted { .. }
                    | Event::TaskSucceeded { .. }
                    | Event::TaskFailed { .. }
                    | Event::TimerFired { .. }
                    | Event::StepFailed { last: true, .. }
            )
        };
        let cause = end.checked_sub(1).filter(|at| self.events.get(*at as usize).as_ref().is_some_and(is_cause));
        cause.unwrap_or(end)
    }

    /// As [`Journal::retry_point`], for code that runs steps concurrently. The step that the error names may have failed
    /// before others ended, and others may have failed just before it.
    pub(super) fn failure_point(&self) -> u32 {
        let point = self.retry_point();
        let Some(Event::Failed { error }) = self.events.last() else { return point };

        let events = self.effective_events();
        let named = events.iter().rev().find_map(|(position, event)| match event {
            Event::StepFailed { step, last: true, .. } if error.contains(&format!("step {step} failed")) => {
                Some((*position, step))
            }
            _ => None,
        });
        let Some((cause, failed)) = named else { return point };

        let mut first = point;
        for (position, event) in events.into_iter().rev() {
            // The code has handled a failure if it started this step after it.
            let is_cause_started = matches!(event, Event::StepStarted { step, .. } if step == failed);
            if is_cause_started || is_irreversible(event, failed) {
                break;
            }
            if matches!(event, Event::StepFailed { last: true, .. }) {
                first = position;
            }
        }
        if first <= cause { first } else { point }
    }

    /// Returns the position of the event with which the cancellation of the cancelled instance began.
    pub(super) fn cancellation_point(&self) -> u32 {
        let mut events = self.effective_events().into_iter();
        let request = events.find(|(_, event)| matches!(event, Event::CancelRequested { .. }));
        request.map_or_else(|| self.position().saturating_sub(1), |(position, _)| position)
    }

    /// Returns the events that no retry has undone, with their positions.
    fn effective_events(&self) -> Vec<(u32, &Event)> {
        let recorded: Vec<RecordedEvent> = self.recorded(0).collect();
        let positions = event::effective_positions(&recorded).into_iter();
        positions.map(|position| (position as u32, &self.events[position])).collect()
    }

    /// Sets the time and the node of the events that follow.
    pub(super) fn stamp(&mut self, at_ms: i64, node: u64, term: u64) {
        self.stamps.push(Stamp { position: self.position(), at_ms, node, term });
    }

    /// The events from `from` on, with their times.
    pub(crate) fn recorded(&self, from: u32) -> impl Iterator<Item = RecordedEvent> + '_ {
        let mut next = self.stamps.partition_point(|stamp| stamp.position <= from);
        (from..self.position()).zip(self.events.iter().skip(from as usize)).map(move |(position, event)| {
            next += usize::from(self.stamps.get(next).is_some_and(|stamp| stamp.position <= position));
            let stamp = next.checked_sub(1).and_then(|at| self.stamps.get(at));
            let (at_ms, node, term) = stamp.map_or((0, 0, 0), |stamp| (stamp.at_ms, stamp.node, stamp.term));
            RecordedEvent { at_ms, node, term, event: event.clone() }
        })
    }

    /// When the last event was recorded; 0 if unknown.
    pub(crate) fn last_ms(&self) -> i64 {
        self.stamps.last().map_or(0, |stamp| stamp.at_ms)
    }
}

/// Returns whether a retry of the step `failed` must keep `event`. A signal would not come again, and a step of another
/// name may have cleaned up after the failure.
fn is_irreversible(event: &Event, failed: &StepId) -> bool {
    match event {
        Event::StepCompleted { step, .. } => step.name.starts_with(SIGNAL_PREFIX),
        Event::StepStarted { step, .. } => step.name != failed.name && !step.name.starts_with(QUERY_PREFIX),
        _ => false,
    }
}
