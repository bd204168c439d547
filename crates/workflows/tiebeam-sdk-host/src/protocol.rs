//! The lines between a node and a program. Each is one JSON object.
//!
//! Users' values stay the text that was written, so that numbers and the order of fields reach the other side unchanged.
//! A program may not add fields, since the node would ignore them. It must ignore those that it doesn't know.

pub(crate) mod jobs;
pub(crate) mod manifest;
pub(crate) mod turns;

use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;
use serde_json::value::RawValue;

use self::jobs::Job;
use self::turns::Outcome;

/// The versions of the protocol that this node speaks.
pub(crate) const VERSIONS: [u32; 1] = [1];

pub(crate) type Json = Box<RawValue>;

/// A line of the node.
#[derive(Debug, Serialize)]
#[serde(untagged)]
pub(crate) enum NodeLine<'a> {
    Request { id: u64, request: &'a Request<'a> },
    Message { message: &'a NodeMessage<'a> },
}

/// The program answers each request exactly once, in any order.
#[derive(Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Request<'a> {
    Hello {
        versions: &'a [u32],
    },
    Ping {},
    Jobs(&'a [Job<'a>]),
    Begin {
        run: u64,
        workflow: &'a str,
        id: &'a str,
        run_number: u32,
        input: &'a RawValue,
        /// The patches that the journal has.
        patches: &'a [String],
        /// Whether this turn gets further patches.
        is_new: bool,
    },
    Resume {
        run: u64,
        operation: u64,
        outcome: &'a Outcome,
        is_new: bool,
    },
    /// Asks whether the code can read the payload of a signal.
    Check {
        run: u64,
        operation: u64,
        payload: &'a RawValue,
    },
    Attempt {
        run: u64,
        operation: u64,
        key: &'a str,
        attempt: u32,
    },
    Undo {
        run: u64,
        operation: u64,
        key: &'a str,
        #[serde(skip_serializing_if = "Option::is_none")]
        result: Option<&'a RawValue>,
    },
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum NodeMessage<'a> {
    /// The engines know of the program's code.
    Ready {},
    /// Nobody waits for the attempt or the compensation any more.
    Abort { request: u64 },
    /// No further request names the run.
    Evict { run: u64 },
    /// The result for a program that has connected to replay its workflows.
    Replayed(Value),
    /// The last line.
    End { reason: &'a str, is_failure: bool },
}

/// A line of the program: an `id` with a `reply` or an `error`, or only a `message`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ProgramLine {
    pub(crate) id: Option<u64>,
    #[serde(default, deserialize_with = "including_null")]
    pub(crate) reply: Option<Json>,
    pub(crate) error: Option<String>,
    pub(crate) message: Option<ProgramMessage>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub(crate) enum ProgramMessage {
    /// A notice for followers, from the attempt that `request` has asked for.
    Notice { request: u64, value: Json },
    /// The program wants to end, once its attempts are recorded.
    Stop {},
}

/// Keeps `null` as a value, where `Option` would treat it as a missing field.
pub(crate) fn including_null<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Json>, D::Error> {
    Deserialize::deserialize(deserializer).map(Some)
}

/// Returns bytes that anybody may have sent as a value for a program. No bytes mean `null`.
///
/// The value becomes part of a line, and a program that can't parse a line is lost. So this refuses what the parsers of
/// other languages do: very deep nesting, numbers out of range, and halves of surrogate pairs.
pub(crate) fn checked_json(bytes: &[u8]) -> serde_json::Result<&RawValue> {
    let bytes = bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(bytes).trim_ascii();
    if bytes.is_empty() {
        return Ok(RawValue::NULL);
    }

    serde_json::from_slice::<Value>(bytes)?;
    serde_json::from_slice(bytes)
}

impl NodeLine<'_> {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut line = serde_json::to_vec(self).expect("a line has only text as keys");
        // Users' values may span lines. Within JSON, these bytes can only be white space.
        for byte in line.iter_mut().filter(|byte| matches!(byte, b'\n' | b'\r')) {
            *byte = b' ';
        }
        line.push(b'\n');
        line
    }
}
