//! A model of one instance, which says what outcomes are allowed.

use std::collections::{BTreeMap, BTreeSet};

use tiebeam_states::value::Value;
use tiebeam_wire::{Incarnation, NodeId};
use tiebeam_workflow::Status;

/// The source of the values that signals carry.
pub(super) const SIGNAL: &str = "signal";

/// The workflow that an instance runs, and its expected outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// Code that completes after two signals.
    Order,
    /// The same code, whose last step fails.
    DeclinedOrder,
    /// The same code, cancelled in place of its second signal. It may complete if the first one was sent twice.
    CancelledOrder,
    /// A definition that works through a list of this length while a worker has a task.
    Batch(u64),
    /// A definition with a timer, a task that may time out, and a call of a service.
    Delivery,
}

/// An incarnation of a node.
pub(super) type Process = (NodeId, Incarnation);

/// Something that an instance must not do.
#[derive(Debug, thiserror::Error)]
pub(super) enum Violation {
    #[error("step {step} runs again after it was recorded")]
    StepRepeated { step: String },
    #[error("the result of step {step} changed from {first} to {value}")]
    StepResultChanged { step: &'static str, first: u64, value: u64 },
    #[error("the task accepts report {value} after report {first}")]
    SecondReport { first: u64, value: u64 },
    #[error("result {text} is no list of numbers")]
    UnreadableResult { text: String },
    #[error("result {text} is wrong: {reason}")]
    WrongResult { text: String, reason: Mismatch },
    #[error("{kind:?} is {status:?}; reserved: {is_reserved}, released: {is_released}")]
    WrongStatus { kind: Kind, status: Status, is_reserved: bool, is_released: bool },
}

/// How the result of an instance contradicts what was observed.
#[derive(Debug, thiserror::Error)]
pub(super) enum Mismatch {
    #[error("it doesn't fit {kind:?}")]
    WrongShape { kind: Kind },
    #[error("report {accepted} was accepted")]
    OtherReport { accepted: u64 },
    #[error("{origin} never gave {value}")]
    UnknownValue { origin: &'static str, value: u64 },
    #[error("{recorded} was recorded for {origin}")]
    OtherValueRecorded { origin: &'static str, recorded: u64 },
    #[error("signal {signal} arrived twice")]
    SignalRepeated { signal: u64 },
    #[error("signal {signal} was lost or overtaken")]
    SignalOvertaken { signal: u64 },
}

/// What happened to an instance, as seen from outside of the cluster.
#[derive(Debug)]
pub(super) struct Instance {
    pub(super) kind: Kind,
    /// The process whose client is responsible for the instance.
    pub(super) owner: Process,
    /// Whether a start was acknowledged.
    pub(super) is_started: bool,
    pub(super) has_ended: bool,
    /// The step, activity or signal that gave each value.
    pub(super) sources: BTreeMap<u64, &'static str>,
    /// For each acknowledged signal, the largest value that existed at its acknowledgement. Later signals follow it.
    pub(super) signals: BTreeMap<u64, u64>,
    /// The value of the accepted report of each task, by its token.
    pub(super) accepted: BTreeMap<String, u64>,
    /// The result of each step that is known to be recorded, and the processes that know it.
    recorded: BTreeMap<&'static str, (u64, BTreeSet<Process>)>,
    pub(super) is_released: bool,
    /// Its status and its last events when it was last read.
    pub(super) last_seen: String,
}

impl Instance {
    pub(super) const fn new(kind: Kind, owner: Process) -> Self {
        Self {
            kind,
            owner,
            is_started: false,
            has_ended: false,
            sources: BTreeMap::new(),
            signals: BTreeMap::new(),
            accepted: BTreeMap::new(),
            recorded: BTreeMap::new(),
            is_released: false,
            last_seen: String::new(),
        }
    }

    /// Describes how far the instance has come.
    pub(super) fn progress(&self) -> String {
        if !self.is_started {
            return "its start isn't acknowledged".to_owned();
        }
        let signals = self.signals.len();
        let reports = self.accepted.len();
        format!("{:?} has accepted {signals} signals and {reports} reports, and is {}", self.kind, self.last_seen)
    }

    /// Checks that `process` may run `step`. A deposed leader may run a step that it doesn't know to be recorded.
    pub(super) fn check_unrecorded(&self, step: &str, process: Process) -> Result<(), Violation> {
        if self.recorded.get(step).is_some_and(|(_, known_to)| known_to.contains(&process)) {
            Err(Violation::StepRepeated { step: step.to_owned() })
        } else {
            Ok(())
        }
    }

    /// Records that `process` knows `value` as the recorded result of `step`.
    pub(super) fn set_recorded(&mut self, step: &'static str, value: u64, process: Process) -> Result<(), Violation> {
        let (first, known_to) = self.recorded.entry(step).or_insert_with(|| (value, BTreeSet::new()));
        known_to.insert(process);
        if *first == value { Ok(()) } else { Err(Violation::StepResultChanged { step, first: *first, value }) }
    }

    /// Records that a signal was acknowledged.
    pub(super) fn acknowledge_signal(&mut self, value: u64) {
        let latest = self.sources.last_key_value().map_or(value, |(latest, _)| *latest);
        self.signals.insert(value, latest);
    }

    /// Records that a report was accepted.
    pub(super) fn accept(&mut self, token: &str, value: u64) -> Result<(), Violation> {
        match self.accepted.insert(token.to_owned(), value) {
            Some(first) => Err(Violation::SecondReport { first, value }),
            None => Ok(()),
        }
    }

    /// Records the end of the instance. Returns an error if that outcome isn't allowed.
    pub(super) fn end(&mut self, status: Status, result: &[u8]) -> Result<(), Violation> {
        self.has_ended = true;
        let is_reserved = self.sources.values().any(|source| *source == "reserve");
        match (self.kind, status) {
            (Kind::DeclinedOrder | Kind::CancelledOrder, Status::Compensated) if self.is_released => Ok(()),
            (Kind::CancelledOrder, Status::Cancelled) if !is_reserved => Ok(()),
            (kind, Status::Completed) if kind != Kind::DeclinedOrder && !self.is_released => {
                let text = String::from_utf8_lossy(result).into_owned();
                let Some(values) = parse_numbers(&text) else { return Err(Violation::UnreadableResult { text }) };
                self.check_result(&values).map_err(|reason| Violation::WrongResult { text, reason })
            }
            (kind, _) => Err(Violation::WrongStatus { kind, status, is_reserved, is_released: self.is_released }),
        }
    }

    fn check_result(&self, values: &[u64]) -> Result<(), Mismatch> {
        match (self.kind, values) {
            (Kind::Order | Kind::CancelledOrder, &[reserve, first, second, quote, charge]) => {
                let steps = [("reserve", reserve), ("quote", quote), ("charge", charge)];
                for (step, value) in steps {
                    self.check_value(step, value)?;
                }
                self.check_signals(first, second)
            }
            (Kind::Batch(items), &[counted, packed]) if counted == items => {
                match self.accepted.values().find(|accepted| **accepted != packed) {
                    Some(&accepted) => Err(Mismatch::OtherReport { accepted }),
                    None => self.check_value("pack", packed),
                }
            }
            (Kind::Delivery, &[shipped, notified]) => {
                self.check_value("ship", shipped)?;
                self.check_value("notify", notified)
            }
            (kind, _) => Err(Mismatch::WrongShape { kind }),
        }
    }

    fn check_value(&self, source: &'static str, value: u64) -> Result<(), Mismatch> {
        if self.sources.get(&value) != Some(&source) {
            return Err(Mismatch::UnknownValue { origin: source, value });
        }
        match self.recorded.get(source).filter(|(recorded, _)| *recorded != value) {
            Some(&(recorded, _)) => Err(Mismatch::OtherValueRecorded { origin: source, recorded }),
            None => Ok(()),
        }
    }

    /// Checks that the two signals are the first ones. A signal without an acknowledgement may arrive at any time.
    fn check_signals(&self, first: u64, second: u64) -> Result<(), Mismatch> {
        self.check_value(SIGNAL, first)?;
        self.check_value(SIGNAL, second)?;
        if first == second {
            return Err(Mismatch::SignalRepeated { signal: first });
        }
        let is_overtaken = |(signal, latest): &(&u64, &u64)| {
            **signal != first && (**latest < first || **signal != second && **latest < second)
        };
        match self.signals.iter().find(is_overtaken) {
            Some((&signal, _)) => Err(Mismatch::SignalOvertaken { signal }),
            None => Ok(()),
        }
    }
}

fn parse_numbers(text: &str) -> Option<Vec<u64>> {
    Value::parse(text).ok()?.as_array()?.iter().map(|value| u64::try_from(value.as_i64()?).ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const PROCESS: Process = (NodeId(1), Incarnation(1));

    /// Signal 3 had no acknowledgement, and step `reserve` ran twice.
    fn order() -> Instance {
        let mut order = Instance::new(Kind::Order, PROCESS);
        order.sources = (1..).zip(["reserve", "reserve", SIGNAL, SIGNAL, SIGNAL, "quote", "charge"]).collect();
        order.signals = [(4, 4), (5, 5)].into();
        order.set_recorded("reserve", 2, PROCESS).unwrap();
        order
    }

    #[test]
    fn only_results_that_explain_the_observations_are_allowed() {
        let end = |result: &str| order().end(Status::Completed, result.as_bytes()).map_err(|error| error.to_string());
        for allowed in ["[2,4,5,6,7]", "[2,3,4,6,7]", "[2,4,3,6,7]"] {
            assert_eq!(end(allowed), Ok(()));
        }
        for (result, reason) in [
            ("[1,4,5,6,7]", "2 was recorded for reserve"),
            ("[2,5,4,6,7]", "signal 4 was lost or overtaken"),
            ("[2,3,5,6,7]", "signal 4 was lost or overtaken"),
            ("[2,4,4,6,7]", "signal 4 arrived twice"),
            ("[2,4,5,6,8]", "charge never gave 8"),
        ] {
            assert_eq!(end(result), Err(format!("result {result} is wrong: {reason}")));
        }
        assert!(order().end(Status::Failed, b"").is_err());
    }

    #[test]
    fn recorded_step_keeps_its_result_and_does_not_run_again() {
        assert!(order().set_recorded("reserve", 1, PROCESS).is_err());
        assert!(order().check_unrecorded("reserve", PROCESS).is_err());
        order().check_unrecorded("reserve", (NodeId(2), Incarnation(1))).unwrap();
    }
}
