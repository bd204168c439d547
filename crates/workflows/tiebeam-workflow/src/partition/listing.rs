//! The indexes of instances.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tiebeam_state_store::Store;
use tiebeam_wire::codec;

use super::keys::{Key, State};
use super::timers::Timers;
use crate::query::Status;
use crate::search::Attributes;
use crate::statistics::Statistics;

/// The version of the values of all rows.
pub(super) const ROW_VERSION: u8 = 1;

/// Everything about an instance that the indexes have.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Listing {
    pub(super) definition: String,
    pub(super) status: Status,
    pub(super) is_resolved: bool,
    pub(super) started_ms: i64,
    pub(super) attributes: Attributes,
    pub(super) sleeps_until_ms: Option<i64>,
    /// If it has finished: the number of its end, and the time.
    pub(super) end: Option<(u64, i64)>,
}

/// The part of the indexes that is in memory.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Indexes {
    /// Counts the listed instances.
    pub(super) statistics: Statistics,
    pub(super) timers: Timers,
    /// By definition.
    pub(super) removable: BTreeMap<String, Removable>,
}

/// The instances of a definition that retention may remove.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Removable {
    pub(super) count: u64,
    /// None of their ends has a lower number. Scans begin here, because they are slow at the deleted rows before it.
    pub(super) first: u64,
}

impl Listing {
    pub(super) const fn state(&self) -> State {
        match self.status {
            Status::Failed if self.is_resolved => State::Resolved,
            status => State::Plain(status),
        }
    }

    /// Returns the number and the time of its end, unless the instance must be kept.
    fn removable(&self) -> Option<(u64, i64)> {
        self.end.filter(|_| !self.state().is_dead_letter())
    }

    fn rows(&self, id: &str) -> Vec<(Vec<u8>, Vec<u8>)> {
        let by_state = [None, Some(&*self.definition)].map(|definition| Key::by_state(definition, self.state()));
        let by_attribute = self.attributes.iter().map(|(name, value)| Key::by_attribute(name, value));
        let ranked = by_state.into_iter().chain(by_attribute).map(|key| key.rank(self.started_ms, id));
        let removable = self.removable().map(|(number, finished_ms)| {
            (Key::removable(&self.definition).number(number).0, codec::encode(ROW_VERSION, &(finished_ms, id)))
        });
        ranked.map(|key| (key.0, Vec::new())).chain(removable).collect()
    }
}

impl Indexes {
    /// Changes the rows and the counts of the instance `id` from those of `old` to those of `new`.
    pub(super) fn update(&mut self, store: &mut Store, id: &str, old: Option<&Listing>, new: Option<&Listing>) {
        if old == new {
            return;
        }

        let [mut old_rows, new_rows] =
            [old, new].map(|listing| listing.map(|listing| listing.rows(id)).unwrap_or_default());
        for (key, value) in new_rows {
            match old_rows.iter().position(|(old, _)| *old == key) {
                Some(index) => drop(old_rows.swap_remove(index)),
                None => store.put(key, value),
            }
        }
        for (key, _) in old_rows {
            store.delete(key);
        }

        let [old_ms, new_ms] = [old, new].map(|listing| listing?.sleeps_until_ms);
        if old_ms != new_ms {
            if let Some(due_ms) = old_ms {
                self.timers.remove(store, due_ms, id);
            }
            if let Some(due_ms) = new_ms {
                self.timers.add(store, due_ms, id);
            }
        }

        // The new one first, because a definition without instances loses its statistics.
        if let Some(listing) = new {
            self.count(listing);
        }
        if let Some(listing) = old {
            self.discount(listing);
        }
    }

    /// Returns the instances of `definition` that may be removed, in the order in which they finished: the number of
    /// each end, its time, and the id.
    pub(super) fn removable<'a>(
        &self,
        store: &'a Store,
        definition: &str,
    ) -> impl Iterator<Item = (u64, i64, String)> + use<'a> {
        let prefix = Key::removable(definition);
        let rows = self
            .removable
            .get(definition)
            .map(|removable| store.scan_from(&prefix.0, &prefix.clone().number(removable.first).0));
        rows.into_iter().flatten().filter_map(|(key, value)| {
            let (finished_ms, id) = codec::decode(ROW_VERSION, &value).ok()?;
            Some((u64::from_be_bytes(*key.last_chunk()?), finished_ms, id))
        })
    }

    /// Makes [`Removable::first`] exact.
    pub(super) fn skip_removed(&mut self, store: &Store, definition: &str) {
        let first = self.removable(store, definition).next();
        if let Some((removable, (number, ..))) = self.removable.get_mut(definition).zip(first) {
            removable.first = number;
        }
    }

    fn count(&mut self, listing: &Listing) {
        self.statistics.add(&listing.definition, listing.status);
        let Some((number, _)) = listing.removable() else { return };
        match self.removable.get_mut(&listing.definition) {
            Some(removable) => {
                *removable = Removable { count: removable.count + 1, first: removable.first.min(number) }
            }
            None => {
                self.removable.insert(listing.definition.clone(), Removable { count: 1, first: number });
            }
        }
    }

    fn discount(&mut self, listing: &Listing) {
        self.statistics.remove(&listing.definition, listing.status);
        if let Some(removable) = listing.removable().and_then(|_| self.removable.get_mut(&listing.definition)) {
            removable.count -= 1;
            if removable.count == 0 {
                self.removable.remove(&listing.definition);
            }
        }
    }
}
