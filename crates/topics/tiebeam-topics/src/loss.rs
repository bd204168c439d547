//! Records that were deleted before a reader had finished them.
//!
//! A partition holds the positions of its readers, so it notes their losses itself, in the command that deletes the
//! records. Readers take no part in that, and one that is paused or stopped is reported like one that runs.
//! [`Topics::losses`](crate::Topics::losses) returns the result. It needs cluster version 4.

use std::collections::BTreeSet;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::Offset;
use crate::partition::redriven_queue;

/// The records of one partition that were deleted before a reader had finished them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Loss {
    /// The partition's number.
    pub partition: u32,
    /// The reader that has missed the records.
    pub reader: Reader,
    /// The number of lost records. The reader may still have handled some that it had fetched before.
    pub records: u64,
    /// Ascending ranges that contain all lost records.
    pub offsets: Vec<Range<Offset>>,
}

/// A reader for which the records of a topic wait.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Reader {
    /// Tells a group from a queue with the same name.
    pub kind: ReaderKind,
    /// The name of the group or the queue; for a redrive, that of the topic, or of the reader that wrote the letters.
    pub name: String,
}

/// The kind of a [`Reader`].
// The order of the variants is part of the log's format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ReaderKind {
    /// A reader that commits offsets: a consumer group, a route, a bridge, a flow or a processor.
    Group,
    /// A queue.
    Queue,
    /// The first redrive of a dead-letter topic that has no other reader, or one that finds the value of a letter
    /// deleted.
    Redrive,
}

/// The readers of all partitions of a topic.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
#[doc(hidden)]
pub struct Readers {
    /// The readers that were found.
    pub known: BTreeSet<Reader>,
    /// Whether there may be more, since a partition or the key store didn't answer.
    pub is_partial: bool,
}

impl Reader {
    /// Names a reader that commits offsets.
    #[must_use]
    pub fn group(name: &str) -> Self {
        Self { kind: ReaderKind::Group, name: name.to_owned() }
    }

    /// Names a queue.
    #[must_use]
    pub fn queue(name: &str) -> Self {
        Self { kind: ReaderKind::Queue, name: name.to_owned() }
    }

    /// Names a redrive that has no offset, or that has skipped a letter.
    #[must_use]
    pub fn redrive(name: &str) -> Self {
        Self { kind: ReaderKind::Redrive, name: name.to_owned() }
    }

    /// Returns whether this reader of `dead_letter_topic` sends letters again to `owner`, which wrote them there.
    #[must_use]
    pub fn redrives_for(&self, owner: &Self, dead_letter_topic: &str) -> bool {
        match (self.kind, owner.kind) {
            (ReaderKind::Group, ReaderKind::Group) => self.name.ends_with(&format!(":{}:redriven", owner.name)),
            (ReaderKind::Queue, ReaderKind::Queue) => {
                redriven_queue(&self.name).is_some_and(|(_, queue)| queue == owner.name)
            }
            (ReaderKind::Redrive, _) if self.name == dead_letter_topic => true,
            (ReaderKind::Redrive, ReaderKind::Group) => self.name == owner.name,
            (ReaderKind::Redrive, ReaderKind::Queue) => self.name.strip_prefix("queue:") == Some(owner.name.as_str()),
            _ => false,
        }
    }
}

impl ReaderKind {
    /// Returns its name in events and metrics.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Group => "group",
            Self::Queue => "queue",
            Self::Redrive => "redrive",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lost_letters_belong_to_the_reader_that_wrote_them() {
        let topic = "orders.a.dead-letter";
        for (reader, expected) in [
            (Reader::redrive(topic), [true, true]),
            (Reader::redrive("a"), [true, false]),
            (Reader::redrive("queue:a"), [false, true]),
            (Reader::group("orders:a:redriven"), [true, false]),
            (Reader::group("*:a:redriven"), [true, false]),
            (Reader::queue("orders:a"), [false, true]),
            (Reader::group("orders:ba:redriven"), [false, false]),
            (Reader::group("a"), [false, false]),
            (Reader::queue("a"), [false, false]),
        ] {
            let owners = [Reader::group("a"), Reader::queue("a")];
            assert_eq!(owners.map(|owner| reader.redrives_for(&owner, topic)), expected, "{reader:?}");
        }
    }
}
