//! The request by which a client lets the leader of a partition start an instance and wait for its end.
//!
//! It travels as a command, and needs cluster version 5. The leader's engine takes it before the log does. While the
//! leader has no engine, it becomes an entry without an effect, whose reply is [`StartResponse::Declined`].
//! The order of variants and fields is part of the format.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tiebeam_wire::codec::{self, DecodeError};

use crate::command::Refusal;
use crate::query::{InstanceDetails, Status};

/// First byte of a request and of its response.
pub(crate) const VERSION: u8 = 8;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StartRequest {
    pub(crate) id: String,
    pub(crate) name: String,
    pub(crate) target: Target,
    pub(crate) input: Bytes,
    /// How long the caller wants to wait for the end. The leader may answer sooner.
    pub(crate) wait_ms: u64,
}

/// What the name of a [`StartRequest`] stands for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Target {
    Code,
    /// Without a version, the newest one.
    Deployed {
        version: Option<u32>,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum StartResponse {
    /// Nothing was started. The client starts the instance by itself, and so learns the reason if there is one.
    Declined,
    Refused(Refusal),
    Started(Box<StartOutcome>),
}

/// An instance that exists.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StartOutcome {
    /// The status that it had, if it was started before.
    pub(crate) earlier_status: Option<Status>,
    /// The version of its definition; 0 for code.
    pub(crate) version: u32,
    /// The instance, if it has finished in time.
    pub(crate) finished: Option<InstanceDetails>,
}

impl StartRequest {
    pub(crate) fn encode(&self) -> Bytes {
        codec::encode(VERSION, self).into()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        codec::decode(VERSION, bytes)
    }
}

impl StartResponse {
    pub(crate) fn encode(&self) -> Bytes {
        codec::encode(VERSION, self).into()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        codec::decode(VERSION, bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_and_responses_match_golden_bytes() {
        let target = Target::Deployed { version: Some(2) };
        let request = StartRequest { id: "i".to_owned(), name: "n".to_owned(), target, input: "1".into(), wait_ms: 9 };
        assert_eq!(request.encode(), [8, 1, b'i', 1, b'n', 1, 1, 2, 1, b'1', 9][..]);

        let outcome = StartOutcome { earlier_status: Some(Status::Running), version: 2, finished: None };
        assert_eq!(StartResponse::Declined.encode(), [8, 0][..]);
        assert_eq!(StartResponse::Refused(Refusal::Overloaded(String::new())).encode(), [8, 1, 11, 0][..]);
        assert_eq!(StartResponse::Started(Box::new(outcome)).encode(), [8, 2, 1, 0, 2, 0][..]);
    }
}
