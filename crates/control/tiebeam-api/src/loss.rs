use std::fmt;
use std::ops::Range;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The records of one partition that were deleted before a reader had finished them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct LossView {
    /// The topic that had the records.
    pub topic: String,
    /// The partition's number.
    pub partition: u32,
    /// The kind of reader: `group`, `queue` or `redrive`. Routes, bridges and flows are groups.
    pub kind: String,
    /// The reader's name.
    pub reader: String,
    /// The number of lost records. The reader may still have handled some that it had fetched before.
    pub records: u64,
    /// Ascending ranges that contain all lost records.
    pub offsets: Vec<OffsetRange>,
    /// The change that has taken the reader away, such as `route ship was deleted`. The records are still in the topic
    /// then. Only events have it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<String>,
}

/// Consecutive offsets of a partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct OffsetRange {
    /// The lowest offset in the range.
    pub first: u64,
    /// The highest offset in the range.
    pub last: u64,
}

impl LossView {
    /// Records or their reader were deleted before it had finished them. The correlation id is the topic.
    ///
    /// This is the kind of the cluster events that have a loss as their data.
    ///
    /// Data: `topic`, `partition`, `kind`, `reader`, `records`; `offsets`: ranges with `first` and `last`; `cause`,
    /// if the reader was deleted or given another source.
    pub const EVENT: &'static str = "topic.records-lost";

    /// Returns the number of records in all `losses`.
    #[must_use]
    pub fn total(losses: &[Self]) -> u64 {
        losses.iter().map(|loss| loss.records).sum()
    }
}

impl fmt::Display for LossView {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { topic, partition, records, .. } = self;
        let offsets: Vec<_> = self.offsets.iter().map(OffsetRange::to_string).collect();
        write!(f, "{records} deleted unread in partition {partition} of {topic}, at offsets {}", offsets.join(", "))
    }
}

impl From<Range<u64>> for OffsetRange {
    fn from(offsets: Range<u64>) -> Self {
        Self { first: offsets.start, last: offsets.end.saturating_sub(1) }
    }
}

impl fmt::Display for OffsetRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { first, last } = self;
        if first == last { write!(f, "{first}") } else { write!(f, "{first} to {last}") }
    }
}
