use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tiebeam_views::EventView;

use crate::operation::choices;

/// Returns whether `kind` is `prefix`, or begins with it and a dot. So `node` selects `node.started`, but not `nodes`.
#[must_use]
pub fn is_kind_within(kind: &str, prefix: &str) -> bool {
    kind.strip_prefix(prefix).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
}

/// A page of events.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct EventPage {
    /// The events in the order of their times, the oldest first.
    pub events: Vec<EventView>,
    /// The cursor of the next page, if more events may match. A page may be short or empty and still have one.
    pub next: Option<String>,
    /// The cursor from which a stream continues: with the order `newest` after all events that were stored when the
    /// page was read, and with the order `oldest` after the events of this page.
    pub follow: String,
    /// The reason why the newest events may be missing: no leader has confirmed the replica that was read, or the
    /// cluster has no room for new events.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}

choices! {
    /// The end of the stored events at which paging begins.
    pub enum EventOrder {
        /// The first page has the newest events, and the following ones go back in time.
        Newest = "newest",
        /// The first page has the oldest events.
        Oldest = "oldest",
    }
}

/// An event that a program records.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct NewEvent {
    /// The kind: words of letters, digits, hyphens and underscores, separated by dots.
    pub kind: String,
    /// An id that related events share.
    #[serde(default)]
    pub correlation: Option<String>,
    /// The id of a traced request, in 32 hexadecimal digits. Default: that of this request, if it is traced.
    #[serde(default)]
    pub trace: Option<String>,
    /// The details, as any JSON value. The whole event may have 256 KiB. Default: none.
    #[serde(default)]
    pub data: Value,
}

impl NewEvent {
    /// Creates an event without details.
    #[must_use]
    pub fn new(kind: impl Into<String>) -> Self {
        Self { kind: kind.into(), ..Self::default() }
    }
}
