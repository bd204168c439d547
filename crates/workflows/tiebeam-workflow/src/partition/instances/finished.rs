//! The finished ones among the instances.

use std::collections::BTreeSet;

use bytes::Bytes;
use tiebeam_wire::codec;

use super::{Active, Instances, write_tail};
use crate::event::Event;
use crate::limits::RESULT_KEPT_BYTES_MAX;
use crate::partition::finished::{Finished, Outcome};
use crate::partition::keys::{self, Key};
use crate::partition::listing::{Listing, ROW_VERSION};
use crate::partition::memory_limits::Excess;
use crate::partition::rows::{self, History};
use crate::query::Status;
use crate::search::{Attributes, JOURNAL_ATTRIBUTE};

/// The rows of a finished instance without attributes, and the approximate size of each beside the id and the history.
const ROWS_MIN: usize = 5;
const ROW_BYTES: usize = 48;

impl Instances {
    pub(in crate::partition) const fn finished_count(&self) -> u64 {
        self.finished_count
    }

    pub(in crate::partition) fn finished(&self, id: &str) -> Option<Finished> {
        rows::get(&self.store, &Key::of(keys::FINISHED, id))
    }

    /// Returns the ids of the finished instances in the order in which they finished; none from cluster version 3 on.
    pub(in crate::partition) fn finished_in_memory(&self) -> impl Iterator<Item = &str> {
        self.memory_limits.iter().flat_map(|limits| limits.ids())
    }

    /// Returns the input and the journal, or `None` if they were removed.
    pub(in crate::partition) fn finished_history(&self, id: &str, finished: &Finished) -> Option<History> {
        (finished.chunks > 0).then(|| rows::history(&self.store, id, finished.chunks))
    }

    /// Returns the result. It is empty if the instance failed, or if the result was removed with the history.
    pub(in crate::partition) fn result(&self, id: &str, Finished { outcome, chunks, bytes, .. }: &Finished) -> Bytes {
        // The row has the result unless that is large, which it can't be in a small history.
        let may_be_large = outcome.result.is_empty() && *bytes > RESULT_KEPT_BYTES_MAX as u64;
        let last = chunks.checked_sub(1).filter(|_| outcome.status == Status::Completed && may_be_large);
        match last.and_then(|last| rows::chunk(&self.store, id, last).journal.events.pop()) {
            Some(Event::Completed { result }) => result,
            _ => outcome.result.clone(),
        }
    }

    /// Finishes an active instance whose last event is its end.
    pub(in crate::partition) fn finish(&mut self, id: &str) {
        let Some(Active { mut instance, listed }) = self.active.remove(id) else { return };
        let outcome = Outcome::of(&instance);
        let bytes = (instance.input_bytes + instance.bytes) as u64;
        write_tail(&mut self.store, id, &mut instance);
        instance.attributes.remove(JOURNAL_ATTRIBUTE);
        if listed.is_some() {
            self.store.delete(Key::of(keys::UNFINISHED, id).0);
        }
        self.unfinished_count -= 1;
        let attributes = instance.attributes;
        let chunks = instance.chunks;
        self.add_finished(id, Finished { outcome, attributes, number: self.next_end, chunks, bytes }, listed.as_ref());
        self.in_use.remove(&instance.start.definition, instance.start.version);
    }

    /// Adds a finished instance of a snapshot of version 1 or 2.
    pub(in crate::partition) fn restore_finished(&mut self, id: &str, outcome: Outcome, history: Option<History>) {
        if let Some(history) = &history {
            rows::put(&mut self.store, rows::chunk_key(id, 0), history);
        }
        self.indexes.statistics.count_start(outcome.started_ms);
        let bytes = history.as_ref().map_or(0, |history| codec::encode(ROW_VERSION, history).len() as u64);
        let attributes = Attributes::new();
        let chunks = history.is_some().into();
        self.add_finished(id, Finished { outcome, attributes, number: self.next_end, chunks, bytes }, None);
    }

    /// Changes the row of a finished instance, and returns whether there is one.
    pub(in crate::partition) fn change_finished(&mut self, id: &str, change: impl FnOnce(&mut Finished)) -> bool {
        let Some(mut finished) = self.finished(id) else { return false };
        let listed = finished.listing();
        change(&mut finished);
        self.put_finished(id, &finished, Some(&listed));
        true
    }

    /// Removes those of `ids` that have finished and that `may_remove` selects. Returns their number.
    pub(in crate::partition) fn forget(&mut self, ids: &BTreeSet<&str>, may_remove: impl Fn(&Listing) -> bool) -> u32 {
        let mut removed = BTreeSet::new();
        let mut definitions = BTreeSet::new();
        for id in ids {
            if let Some(finished) = self.finished(id).filter(|finished| may_remove(&finished.listing())) {
                self.delete_finished(id, &finished);
                removed.insert(*id);
                definitions.insert(finished.outcome.definition);
            }
        }
        for definition in &definitions {
            self.indexes.skip_removed(&self.store, definition);
        }
        self.memory_limits.iter_mut().for_each(|limits| limits.remove(&removed));
        removed.len() as u32
    }

    fn add_finished(&mut self, id: &str, finished: Finished, listed: Option<&Listing>) {
        self.put_finished(id, &finished, listed);
        self.next_end += 1;
        self.finished_count += 1;
        let Outcome { definition, status, error, started_ms, finished_ms, .. } = &finished.outcome;
        self.indexes.statistics.count_end(definition, *status, error, *started_ms, *finished_ms);
        if self.is_stored() {
            return;
        }

        let history_bytes =
            self.finished_history(id, &finished).map_or(0, |history| codec::encode(ROW_VERSION, &history).len());
        if let Some(limits) = &mut self.memory_limits {
            limits.add(id.to_owned(), history_bytes);
        }

        while let Some(excess) = self.memory_limits.as_mut().and_then(|limits| limits.take_excess()) {
            let (Excess::History(id) | Excess::Instance(id)) = &excess;
            let Some(finished) = self.finished(id) else { continue };
            if matches!(excess, Excess::Instance(_)) {
                self.delete_finished(id, &finished);
            } else {
                rows::delete_history(&mut self.store, id, finished.chunks);
                self.change_finished(id, |finished| finished.chunks = 0);
            }
        }
    }

    fn put_finished(&mut self, id: &str, finished: &Finished, listed: Option<&Listing>) {
        self.indexes.update(&mut self.store, id, listed, Some(&finished.listing()));
        rows::put(&mut self.store, Key::of(keys::FINISHED, id), finished);
    }

    fn delete_finished(&mut self, id: &str, finished: &Finished) {
        self.indexes.update(&mut self.store, id, Some(&finished.listing()), None);
        rows::delete_history(&mut self.store, id, finished.chunks);
        self.store.delete(Key::of(keys::FINISHED, id).0);
        self.finished_count -= 1;
        let rows = ROWS_MIN + finished.attributes.len();
        self.store
            .count_garbage(finished.bytes + (finished.outcome.result.len() + rows * (id.len() + ROW_BYTES)) as u64);
    }
}
