//! Derives from the history of an instance when each attempt of each step ran, and how it ended.

use std::collections::HashMap;

use tiebeam_states::value::Value;
use tiebeam_workflow::HistoryEntry;

use super::trace::{Effect, Mark, Progress};

/// An attempt of a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Attempt {
    pub(super) start_ms: i64,
    /// None while it runs.
    pub(super) end_ms: Option<i64>,
    pub(super) mark: Mark,
}

/// Returns the attempts of each step, in the order in which the steps began.
pub(super) fn attempts<'a>(events: &'a [HistoryEntry], effects: &[Effect<'_>]) -> Vec<(&'a str, Vec<Attempt>)> {
    let mut steps: Vec<(&str, Vec<Attempt>)> = Vec::new();
    let mut indexes: HashMap<&str, usize> = HashMap::new();
    for (event, effect) in events.iter().zip(effects) {
        let Some(mark) = Mark::of(event) else {
            for (name, mark) in effect.marks.iter().filter(|(_, mark)| *mark != Mark::Running) {
                let Some(index) = indexes.get(name) else { continue };
                let running = steps[*index].1.iter_mut().filter(|attempt| attempt.end_ms.is_none());
                for attempt in running {
                    attempt.end_ms = Some(event.at_ms);
                    attempt.mark = *mark;
                }
            }
            continue;
        };

        let index = *indexes.entry(&event.name).or_insert_with(|| {
            steps.push((&event.name, Vec::new()));
            steps.len() - 1
        });
        let attempts = &mut steps[index].1;
        let open = attempts.iter_mut().find(|attempt| attempt.end_ms.is_none());

        // Items of a map run the same step at once, so entering it again begins another attempt.
        let begins = event.event.ends_with("Entered") || event.event.ends_with("StepStarted");
        match (mark, open) {
            (Mark::Running, Some(_)) if !begins => {}
            (Mark::Running, _) => attempts.push(Attempt { start_ms: event.at_ms, end_ms: None, mark }),
            (_, Some(open)) => {
                open.end_ms = Some(event.at_ms);
                open.mark = mark;
            }
            // Workflows in code record only the outcome of a repeated attempt. It began when the attempt before it had
            // failed.
            (_, None) if event.event.starts_with("Step") => {
                let start_ms = attempts.last().and_then(|last| last.end_ms).unwrap_or(event.at_ms);
                attempts.push(Attempt { start_ms, end_ms: Some(event.at_ms), mark });
            }
            // A state is left after its task has failed for good.
            (..) => {}
        }
    }
    steps
}

/// A step with all of its attempts.
#[derive(Debug)]
pub(super) struct Step<'a> {
    pub(super) name: &'a str,
    pub(super) mark: Mark,
    pub(super) attempts: Vec<Attempt>,
    /// What its task calls, such as an address or `signal:approve`; none for other steps.
    pub(super) resource: Option<&'a str>,
    /// Why its last failed attempt failed.
    pub(super) error: Option<String>,
}

impl Step<'_> {
    /// The signal for which the step waits.
    pub(super) fn signal(&self) -> Option<&str> {
        self.resource.filter(|_| self.mark == Mark::Running)?.strip_prefix("signal:")
    }
}

/// Returns a summary of each step, in the order in which the steps began.
pub(super) fn steps<'a>(events: &'a [HistoryEntry], effects: &[Effect<'_>]) -> Vec<Step<'a>> {
    let marks = Progress::after(effects).marks;

    let mut resources = HashMap::new();
    let mut errors = HashMap::new();
    for event in events {
        let text = |field| event.details.get(field).and_then(Value::as_str).filter(|text| !text.is_empty());
        resources.extend(text("resource").map(|resource| (event.name.as_str(), resource)));
        if Mark::of(event) == Some(Mark::Failed) {
            let reason: Vec<&str> = ["error", "cause"].into_iter().filter_map(text).collect();
            // A state that fails with its task repeats the event without the reason.
            if !reason.is_empty() {
                errors.insert(event.name.as_str(), reason.join(": "));
            }
        }
    }

    let step = |(name, attempts)| {
        let mark = marks.get(name).copied().unwrap_or(Mark::Running);
        Step { name, mark, attempts, resource: resources.get(name).copied(), error: errors.remove(name) }
    };
    attempts(events, effects).into_iter().map(step).collect()
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::pages::trace::effects;

    fn attempts(events: &[HistoryEntry]) -> Vec<(&str, Vec<Attempt>)> {
        super::attempts(events, &effects(None, events))
    }

    fn steps(events: &[HistoryEntry]) -> Vec<Step<'_>> {
        super::steps(events, &effects(None, events))
    }

    fn marks(events: &[HistoryEntry]) -> HashMap<&str, Mark> {
        Progress::after(&effects(None, events)).marks
    }

    pub(in crate::pages) fn entry(at_ms: i64, event: &str, name: &str) -> HistoryEntry {
        let details = Value::empty_object();
        HistoryEntry { at_ms, node: 1, term: 1, event: event.to_owned(), name: name.to_owned(), details }
    }

    /// Fails if a retried task counts as one attempt, or if a caught failure looks like a success or a running step.
    #[test]
    fn each_attempt_of_a_task_has_its_times() {
        let events = [
            entry(0, "ExecutionStarted", ""),
            entry(1, "TaskStateEntered", "Pay"),
            entry(1, "TaskScheduled", "Pay"),
            entry(5, "TaskFailed", "Pay"),
            entry(9, "TaskScheduled", "Pay"),
            entry(12, "TaskFailed", "Pay"),
            entry(12, "TaskStateExited", "Pay"),
            entry(12, "FailStateEntered", "Sorry"),
            entry(13, "ExecutionFailed", ""),
        ];
        let failed = |start_ms, end_ms| Attempt { start_ms, end_ms: Some(end_ms), mark: Mark::Failed };
        assert_eq!(attempts(&events), [("Pay", vec![failed(1, 5), failed(9, 12)]), ("Sorry", vec![failed(12, 13)])]);
        assert_eq!(marks(&events[..4])["Pay"], Mark::Failed);
        assert_eq!(marks(&events)["Pay"], Mark::Caught);
        assert_eq!(marks(&events)["Sorry"], Mark::Failed);
    }

    /// Fails if people can't see why a step waits, and for what.
    #[test]
    fn steps_report_their_awaited_signal_and_last_error() {
        let details =
            |fields: &[(&str, &str)]| Value::object(fields.iter().map(|(key, text)| (*key, Value::from(*text))));
        let mut events = [
            entry(1, "TaskScheduled", "Pay"),
            entry(5, "TaskFailed", "Pay"),
            entry(6, "TaskScheduled", "Approve"),
            entry(7, "TaskStateExited", "Approve"),
        ];
        events[1].details = details(&[("error", "Busy"), ("cause", "try later")]);
        events[2].details = details(&[("resource", "signal:approve")]);
        let before = steps(&events[..3]);
        assert_eq!((before[0].mark, before[0].error.as_deref()), (Mark::Failed, Some("Busy: try later")));
        assert_eq!((before[1].signal(), before[0].signal()), (Some("approve"), None));
        assert_eq!(steps(&events)[1].signal(), None, "the signal has come");
    }

    #[test]
    fn steps_of_code_and_retries_of_instances_are_marked() {
        let events = [
            entry(1, "StepStarted", "hold"),
            entry(4, "StepFailed", "hold"),
            entry(9, "StepCompleted", "hold"),
            entry(9, "StepStarted", "sell"),
            entry(10, "Stuck", ""),
            entry(20, "Resumed", ""),
        ];
        let steps = attempts(&events);
        assert_eq!(steps[0].1[1], Attempt { start_ms: 4, end_ms: Some(9), mark: Mark::Done });
        assert_eq!(marks(&events[..5])["sell"], Mark::Stopped);
        assert_eq!((marks(&events)["sell"], marks(&events)["hold"]), (Mark::Running, Mark::Done));
    }
}
