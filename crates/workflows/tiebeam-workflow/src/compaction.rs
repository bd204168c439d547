//! The events of a compacted journal.
//!
//! When the journal of a definition has grown long, its engine replaces it by a checkpoint of the execution. The
//! journal then begins with the archives of its history, one from each compaction, and with the newest checkpoint.
//! Both are stored in parts, as results of steps. The occurrence of a part is the number of parts after it.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::event::{Event, RecordedEvent, StepId, redrives};
use crate::limits::{JOURNAL_BYTES_MAX, STEP_BYTES_MAX};

/// The size of the events since the last checkpoint beyond which a journal is compacted.
pub(crate) const DUE_BYTES: usize = JOURNAL_BYTES_MAX / 2;

/// The attribute of an instance whose journal was compacted. It has the size of the journal after that, in bytes.
pub(crate) const COMPACTED_ATTRIBUTE: &str = "tiebeam.compacted-bytes";

pub(crate) const HISTORY: &str = "tiebeam.history";
pub(crate) const CHECKPOINT: &str = "tiebeam.checkpoint";
/// Has the time of a redrive before the checkpoint.
const REDRIVE: &str = "tiebeam.redrive";

/// Replaces a journal of `position` events. The order of the fields is part of the format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Compaction {
    pub(crate) id: String,
    pub(crate) position: u32,
    pub(crate) term: u64,
    pub(crate) node: u64,
    pub(crate) at_ms: i64,
    /// The archive of the history since the last compaction.
    pub(crate) history: Bytes,
    pub(crate) checkpoint: Bytes,
}

impl Compaction {
    /// Returns the events that replace `journal`.
    pub(crate) fn events(&self, journal: &[RecordedEvent]) -> Vec<Event> {
        let archives = journal.iter().filter(|recorded| part(HISTORY, &recorded.event).is_some());
        let mut events: Vec<Event> = archives.map(|recorded| recorded.event.clone()).collect();
        events.extend(split(HISTORY, &self.history));
        for at_ms in redrive_times(journal) {
            events.extend(split(REDRIVE, &at_ms.to_be_bytes()));
        }
        events.extend(split(CHECKPOINT, &self.checkpoint));
        events
    }
}

/// Returns the events that carry `bytes`, as results of steps called `name`.
pub(crate) fn split(name: &str, bytes: &[u8]) -> Vec<Event> {
    let parts = bytes.chunks(STEP_BYTES_MAX);
    let event = |(occurrence, part): (u32, &[u8])| Event::StepCompleted {
        step: StepId { name: name.to_owned(), occurrence },
        attempt: 1,
        result: Bytes::copy_from_slice(part),
    };
    (0..parts.len() as u32).rev().zip(parts).map(event).collect()
}

/// Returns the bytes of a part of `name`, and whether it is the last one.
pub(crate) fn part<'a>(name: &str, event: &'a Event) -> Option<(&'a [u8], bool)> {
    match event {
        Event::StepCompleted { step, result, .. } if step.name == name => Some((&result[..], step.occurrence == 0)),
        _ => None,
    }
}

/// Returns the size of the events since the last compaction.
pub(crate) fn uncompacted_bytes(events: &[Event]) -> usize {
    events.iter().rev().take_while(|event| part(CHECKPOINT, event).is_none()).map(Event::approximate_bytes).sum()
}

pub(crate) fn is_compacted(journal: &[RecordedEvent]) -> bool {
    journal.first().is_some_and(|first| part(HISTORY, &first.event).is_some())
}

/// Returns whether the beginning of a journal ends before its checkpoint does.
pub(crate) fn lacks_checkpoint(journal: &[RecordedEvent]) -> bool {
    is_compacted(journal)
        && !journal.iter().any(|recorded| matches!(part(CHECKPOINT, &recorded.event), Some((_, true))))
}

/// Returns when an instance was redriven, in milliseconds since 1970, the oldest time first.
pub(crate) fn redrive_times(journal: &[RecordedEvent]) -> Vec<i64> {
    let time = |recorded: &RecordedEvent| Some(i64::from_be_bytes(*part(REDRIVE, &recorded.event)?.0.first_chunk()?));
    journal.iter().filter_map(time).chain(redrives(journal).map(|redrive| redrive.at_ms)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::operation::Operation;

    fn compaction() -> Compaction {
        Compaction {
            id: "i".into(),
            position: 2,
            term: 3,
            node: 4,
            at_ms: 5,
            history: "h".into(),
            checkpoint: "c".into(),
        }
    }

    #[test]
    fn encoding_matches_golden_bytes() {
        let encoded = Operation::encode_all(&[Operation::Compact(compaction())]);
        assert_eq!(encoded[..], [7, 1, 10, 1, b'i', 2, 3, 4, 10, 1, b'h', 1, b'c']);
    }

    #[test]
    fn archives_and_redrives_outlast_further_compactions() {
        let record = |events: Vec<Event>, at_ms| -> Vec<RecordedEvent> {
            events.into_iter().map(|event| RecordedEvent { at_ms, node: 1, term: 1, event }).collect()
        };
        let redriven = record(vec![Event::Failed { error: String::new() }, Event::Retried { from: 1 }], 7);
        let once = record(compaction().events(&redriven), 8);
        let twice = record(compaction().events(&once), 9);
        let names = ["tiebeam.history", "tiebeam.history", "tiebeam.redrive", "tiebeam.checkpoint"];
        assert_eq!(twice.len(), names.len());
        assert!(twice.iter().zip(names).all(|(recorded, name)| part(name, &recorded.event).is_some()));
        assert_eq!(redrive_times(&twice), [7]);
        assert!(lacks_checkpoint(&twice[..3]) && !lacks_checkpoint(&twice));
    }
}
