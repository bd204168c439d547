//! Records the failed attempts of compensations in code, and the requests of operators about any compensation. Both
//! need cluster version 4.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::command::Message;
use crate::event::{Event, StepId};
use crate::limits::truncate_error;
use crate::retry::StepError;

/// The name of the signal that carries a [`Request`], and of the completed step that records it.
pub(crate) const REQUEST: &str = "tiebeam.compensation";

/// The attribute of an instance that has skipped a compensation. Its value is `true`.
pub(crate) const SKIPPED_ATTRIBUTE: &str = "tiebeam.skipped-compensations";

/// How the name of a failed step begins that stands for an attempt of a compensation.
const FAILURE_PREFIX: &str = "tiebeam.undo ";

/// An operator's decision on the compensation in progress. Its JSON is part of the journal's format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Request {
    /// The step that is being undone. A request that arrives late must not affect the next one.
    pub(crate) step: StepId,
    pub(crate) action: Action,
    pub(crate) note: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Action {
    /// Ends the pause before the next attempt.
    Retry,
    /// Gives the compensation up, and goes on with the next one.
    Skip,
}

impl Request {
    pub(crate) fn to_message(&self) -> Message {
        Message::Signal { name: REQUEST.to_owned(), payload: self.encode() }
    }

    pub(crate) fn from_message(message: &Message) -> Option<Self> {
        match message {
            Message::Signal { name, payload } if name == REQUEST => serde_json::from_slice(payload).ok(),
            _ => None,
        }
    }

    pub(crate) fn to_event(&self) -> Event {
        let step = StepId { name: REQUEST.to_owned(), occurrence: 1 };
        Event::StepCompleted { step, attempt: 0, result: self.encode() }
    }

    pub(crate) fn from_event(event: &Event) -> Option<Self> {
        match event {
            Event::StepCompleted { step, attempt: 0, result } if step.name == REQUEST => {
                serde_json::from_slice(result).ok()
            }
            _ => None,
        }
    }

    fn encode(&self) -> Bytes {
        serde_json::to_vec(self).expect("a request has only texts and numbers").into()
    }
}

/// Returns the event that records a failed attempt to undo `step`.
pub(crate) fn failure(step: &StepId, attempt: u32, error: &StepError, last: bool) -> Event {
    Event::StepFailed {
        step: StepId { name: format!("{FAILURE_PREFIX}{}", step.name), occurrence: step.occurrence },
        attempt,
        error: truncate_error(error.to_string()),
        transient: matches!(error, StepError::Transient(_)),
        last,
    }
}

/// Returns the step that was to be undone, if `failed` is the step of a [`failure`].
pub(crate) fn undone_step(failed: &StepId) -> Option<StepId> {
    let name = failed.name.strip_prefix(FAILURE_PREFIX)?;
    Some(StepId { name: name.to_owned(), occurrence: failed.occurrence })
}

/// Returns whether `event` records a [`failure`] or a [`Request`], and so no attempt of a step.
pub(crate) fn is_failure_or_request(event: &Event) -> bool {
    match event {
        Event::StepFailed { step, .. } => step.name.starts_with(FAILURE_PREFIX),
        Event::StepCompleted { step, attempt: 0, .. } => step.name == REQUEST,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use tiebeam_wire::codec;

    use super::*;

    #[test]
    fn bytes_are_golden() {
        let step = StepId { name: "hold".to_owned(), occurrence: 2 };
        let failed = failure(&step, 3, &StepError::Transient("no".to_owned()), false);
        assert_eq!(codec::encode(1, &failed), b"\x01\x01\x11tiebeam.undo hold\x02\x03\x02no\x01\0");

        let request = Request { step, action: Action::Skip, note: "n".to_owned() };
        assert_eq!(request.encode(), r#"{"step":{"name":"hold","occurrence":2},"action":"Skip","note":"n"}"#);
        assert!(codec::encode(1, &request.to_event()).starts_with(b"\x01\x02\x14tiebeam.compensation\x01\0"));
    }
}
