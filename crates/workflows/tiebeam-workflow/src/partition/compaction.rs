//! Replaces the journal of a definition by a checkpoint. That needs cluster version 4.

use super::checks::check_size;
use super::instance::Instance;
use super::{Partition, rows};
use crate::command::Reply;
use crate::compaction::{COMPACTED_ATTRIBUTE, Compaction, DUE_BYTES};
use crate::event::{Event, RecordedEvent};
use crate::limits::COMPACTED_BYTES_MAX;
use crate::query::Status;

impl Partition {
    /// Replaces the journal of a running instance of a definition by its compacted form. It is a conflict if the
    /// journal isn't at the position for which the compaction was made.
    pub(super) fn compact(&mut self, compaction: &Compaction) -> Reply {
        let Compaction { ref id, position, term, node, at_ms, .. } = *compaction;
        if term < self.term {
            return Reply::Fenced { term: self.term };
        }
        self.term = term;

        let Some(instance) = self.instances.get(id) else { return Reply::Unknown };
        if position != instance.position() || instance.status != Status::Running || instance.start.is_code() {
            return Reply::Conflict { position: instance.position() };
        }

        let history = self.instances.history(id, &instance);
        let journal: Vec<RecordedEvent> = history.journal.recorded(0).collect();
        let events = compaction.events(&journal);
        let bytes: usize = events.iter().map(Event::approximate_bytes).sum();
        if let Err(refusal) = check_size("compacted journal", bytes, 1, COMPACTED_BYTES_MAX) {
            return Reply::Refused(refusal);
        }

        let old_chunks = instance.chunks;
        let old_bytes = instance.bytes;
        drop(instance);
        rows::delete_history(&mut self.instances.store, id, old_chunks);
        self.instances.store.count_garbage(old_bytes as u64);

        let instance = self.instances.get_mut(id).expect("the instance was read above");
        instance.clear_journal(history.input);
        // A reader of pages notices the compaction by the time of the first event.
        instance.stamp(at_ms.max(journal.first().map_or(0, |first| first.at_ms + 1)), node, term);
        instance.tail.events = events;
        instance.bytes = bytes;
        instance.attributes.insert(COMPACTED_ATTRIBUTE.to_owned(), bytes.to_string());
        Reply::Recorded { position: instance.position() }
    }

    /// Returns the size of the events that count towards the limit of a journal: those since its last compaction.
    pub(super) fn counted_bytes(&self, instance: &Instance) -> usize {
        let compacted = instance.attributes.get(COMPACTED_ATTRIBUTE).filter(|_| self.has_version_4);
        let compacted: usize = compacted.and_then(|bytes| bytes.parse().ok()).unwrap_or(0);
        instance.bytes.saturating_sub(compacted.min(COMPACTED_BYTES_MAX))
    }

    /// Returns whether the engine hasn't had a reason yet to compact a journal. Its next record is then accepted
    /// whatever its size, since only a recorded state can become a checkpoint.
    pub(super) fn is_before_compaction(&self, instance: &Instance) -> bool {
        self.has_version_4 && !instance.start.is_code() && self.counted_bytes(instance) <= DUE_BYTES
    }

    /// Returns whether the journal of `id` is more than half full with `events`, and no compaction is to be expected.
    pub(super) fn becomes_large(&self, id: &str, events: &[Event]) -> bool {
        let added: usize = events.iter().map(Event::approximate_bytes).sum();
        let instance = self.instances.get(id).filter(|instance| !self.is_before_compaction(instance));
        self.is_stored() && instance.is_some_and(|instance| self.counted_bytes(&instance) + added > DUE_BYTES)
    }
}
