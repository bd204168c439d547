//! The field `MaxEvents` of a state machine, which sets the size of its executions' histories.

use super::fields::{Fields, Problems};
use super::problem::Location;
use crate::limits::{DECLARED_EVENTS_MAX, EVENTS_MAX};
use crate::value::Value;

/// The name of the field.
pub const MAX_EVENTS: &str = "MaxEvents";

/// The smallest limit that a definition may declare.
const EVENTS_MIN: u64 = 100;

/// Returns the limit of a valid `definition`, for
/// [`Execution::with_events_max`](crate::execution::Execution::with_events_max).
#[must_use]
pub fn events_max(definition: &Value) -> u64 {
    let mut problems = Problems::default();
    let fields = Fields::new(definition, &Location::default(), &mut problems);
    fields.and_then(|fields| parse(&fields, &mut problems)).unwrap_or(EVENTS_MAX)
}

pub(super) fn parse(machine: &Fields<'_>, problems: &mut Problems) -> Option<u64> {
    machine.integer(MAX_EVENTS, EVENTS_MIN, DECLARED_EVENTS_MAX, problems)
}
