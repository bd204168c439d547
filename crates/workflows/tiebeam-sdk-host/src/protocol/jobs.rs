//! The request `jobs`, which runs methods of durable actors, and its reply.

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use tiebeam_durable_code::described::DescribedEffects;
use tiebeam_durable_code::job::RowRange;

use super::{Json, including_null};

/// The work for one actor. A job without calls folds `events` into the state.
#[derive(Debug, Serialize)]
pub(crate) struct Job<'a> {
    pub(crate) kind: &'a str,
    pub(crate) key: &'a str,
    pub(crate) now_ms: i64,
    /// `None` for the default state.
    pub(crate) state: Option<State<'a>>,
    pub(crate) events: Vec<&'a RawValue>,
    pub(crate) calls: Vec<Call<'a>>,
    pub(crate) pages: Vec<Page<'a>>,
}

#[derive(Debug, Serialize)]
pub(crate) struct State<'a> {
    pub(crate) version: u32,
    pub(crate) value: &'a RawValue,
}

#[derive(Debug, Serialize)]
pub(crate) struct Call<'a> {
    pub(crate) method: &'a str,
    pub(crate) arguments: &'a RawValue,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) caller: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) missed_ticks: Option<u64>,
}

/// All rows with `prefix`, from the key `from` up to the last of `rows`.
#[derive(Debug, Serialize)]
pub(crate) struct Page<'a> {
    pub(crate) prefix: &'a str,
    pub(crate) from: &'a str,
    pub(crate) rows: Vec<(&'a str, &'a RawValue)>,
    pub(crate) is_last: bool,
}

/// The reply has one of these for each of the first jobs.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct JobReply {
    /// The results of the first calls.
    pub(crate) results: Vec<CallResult>,
    /// The state after them, if one has changed it, or after the events.
    #[serde(default, deserialize_with = "including_null")]
    pub(crate) state: Option<Json>,
    /// Why the next call has no result.
    pub(crate) obstacle: Option<Obstacle>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub(crate) enum CallResult {
    Done {
        reply: Json,
        #[serde(default)]
        effects: Box<DescribedEffects>,
    },
    Refused(Json),
    Failed(String),
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub(crate) enum Obstacle {
    NeedsRows(RowRange),
    /// The code can't read the arguments, though other code may.
    Arguments(String),
    /// The same for the state, a row or an event.
    Data(String),
}
