//! Records that code continues as new: its instance begins another *run*, with a new input and a new journal.
//!
//! The event is a completion of attempt 0, which no step has. It ends the last record of a run, with the next input. It
//! also begins the next journal, without that input.

use bytes::Bytes;

use crate::event::{Event, StepId};

/// The attribute with the number of an instance's run, from the second one on. Only its partition changes it.
pub(crate) const RUN_ATTRIBUTE: &str = "tiebeam.run";

/// The number of the run with which each instance starts.
pub(crate) const FIRST_RUN: u32 = 1;

/// How the name of a step begins that sets the result of a query. The next run inherits these results.
pub(crate) const QUERY_PREFIX: &str = "answer ";

const STEP: &str = "tiebeam.continue";

/// Returns the event that begins the run `run_number`.
pub(crate) fn event(run_number: u32, input: Bytes) -> Event {
    Event::StepCompleted { step: StepId { name: STEP.to_owned(), occurrence: run_number }, attempt: 0, result: input }
}

/// Returns the number and the input of the run that `event` begins, if it begins one.
pub(crate) fn run_begun_by(event: &Event) -> Option<(u32, &Bytes)> {
    match event {
        Event::StepCompleted { step, attempt: 0, result } if step.name == STEP => Some((step.occurrence, result)),
        _ => None,
    }
}

/// Returns the number of the run whose journal begins with `first`.
pub(crate) fn run_number(first: Option<&Event>) -> u32 {
    first.and_then(run_begun_by).map_or(FIRST_RUN, |(number, _)| number)
}

/// Returns the idempotency key of a step in a run of instance `id`.
pub(crate) fn step_key(id: &str, run_number: u32, step: &StepId) -> String {
    match run_number {
        FIRST_RUN => format!("{id}/{}/{}", step.name, step.occurrence),
        number => format!("{id}/{}/{number}.{}", step.name, step.occurrence),
    }
}
