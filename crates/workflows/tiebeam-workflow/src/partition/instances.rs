//! All instances of a partition.
//!
//! An instance that runs is *active*: it is in memory, with the newest events of its journal. All others are rows of
//! the store. A journal grows by chunks, so an event costs the same however long the journal is.

mod finished;

use std::borrow::Cow;
use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tiebeam_state_store::Store;

use super::definitions::InUse;
use super::instance::Instance;
use super::keys::{self, Key};
use super::listing::{Indexes, Listing};
use super::memory_limits::MemoryLimits;
use super::rows::{self, History};
use crate::query::Status;

/// The number of active instances from which on further ones stay in rows, even if they are queued.
const ACTIVE_MAX: usize = 2_048;

/// The size from which on the input and the events of an active instance become a chunk. Each snapshot has the rest.
const TAIL_BYTES_MAX: usize = 16 * 1024;

/// The order of the fields is part of the format of snapshots.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Instances {
    #[serde(skip)]
    pub(super) store: Store,
    pub(super) indexes: Indexes,
    active: BTreeMap<String, Active>,
    unfinished_count: u64,
    finished_count: u64,
    /// The number of the next end.
    next_end: u64,
    in_use: InUse,
    /// `None` from cluster version 3 on.
    #[serde(skip)]
    memory_limits: Option<MemoryLimits>,
    /// The instances that the current command has changed, each with whether the command has made it active.
    #[serde(skip)]
    changed: Vec<(String, bool)>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Active {
    instance: Box<Instance>,
    /// The listing of its row, if it has one. Both are outdated until the instance is no longer active.
    listed: Option<Listing>,
}

impl Default for Instances {
    fn default() -> Self {
        Self { memory_limits: Some(MemoryLimits::default()), ..Self::stored() }
    }
}

impl Instances {
    /// Makes an empty set whose rows may go to files.
    pub(super) fn stored() -> Self {
        Self {
            store: Store::default(),
            indexes: Indexes::default(),
            active: BTreeMap::new(),
            unfinished_count: 0,
            finished_count: 0,
            next_end: 0,
            in_use: InUse::default(),
            memory_limits: None,
            changed: Vec::new(),
        }
    }

    pub(super) const fn is_stored(&self) -> bool {
        self.memory_limits.is_none()
    }

    pub(super) const fn unfinished_count(&self) -> u64 {
        self.unfinished_count
    }

    /// The definitions that unfinished instances run.
    pub(super) const fn in_use(&self) -> &InUse {
        &self.in_use
    }

    /// Adds an unfinished instance. There must be none with this id.
    pub(super) fn insert(&mut self, id: String, instance: Instance) {
        self.in_use.add(&instance.start.definition, instance.start.version);
        self.unfinished_count += 1;
        self.changed.push((id.clone(), true));
        self.active.insert(id, Active { instance: Box::new(instance), listed: None });
    }

    /// Returns an unfinished instance.
    pub(super) fn get(&self, id: &str) -> Option<Cow<'_, Instance>> {
        match self.active.get(id) {
            Some(active) => Some(Cow::Borrowed(&active.instance)),
            None => rows::get(&self.store, &Key::of(keys::UNFINISHED, id)).map(Cow::Owned),
        }
    }

    /// Returns an unfinished instance for changes. Call [`Instances::settle`] afterwards.
    pub(super) fn get_mut(&mut self, id: &str) -> Option<&mut Instance> {
        let is_loaded = !self.active.contains_key(id);
        if is_loaded {
            let instance: Box<Instance> = rows::get(&self.store, &Key::of(keys::UNFINISHED, id))?;
            self.active.insert(id.to_owned(), Active { listed: Some(instance.listing()), instance });
        }
        if self.changed.last().is_none_or(|(last, _)| last != id) {
            self.changed.push((id.to_owned(), is_loaded));
        }
        self.active.get_mut(id).map(|active| &mut *active.instance)
    }

    /// Returns the status of an instance, finished or not.
    pub(super) fn status(&self, id: &str) -> Option<Status> {
        self.get(id)
            .map(|instance| instance.status)
            .or_else(|| self.finished(id).map(|finished| finished.outcome.status))
    }

    /// Returns the input and the whole journal of the unfinished `instance`.
    pub(super) fn history(&self, id: &str, instance: &Instance) -> History {
        if instance.chunks == 0 {
            return History { input: instance.start.input.clone(), journal: instance.tail.clone() };
        }
        let mut history = rows::history(&self.store, id, instance.chunks);
        history.journal.append(instance.tail.clone());
        history
    }

    /// Returns the input of the unfinished `instance`.
    pub(super) fn input(&self, id: &str, instance: &Instance) -> Bytes {
        if instance.chunks == 0 { instance.start.input.clone() } else { rows::input(&self.store, id) }
    }

    /// Moves the changed instances to rows, unless they run.
    pub(super) fn settle(&mut self) {
        while let Some((id, is_new)) = self.changed.pop() {
            let is_crowded = is_new && self.active.len() > ACTIVE_MAX;
            let Some(Active { instance, .. }) = self.active.get_mut(&id) else { continue };
            let is_idle = instance.sleeps_until_ms.is_some() || instance.status == Status::Stuck;
            if is_idle || is_crowded || instance.tail_bytes() > TAIL_BYTES_MAX {
                write_tail(&mut self.store, &id, instance);
            }

            if (is_idle || is_crowded)
                && let Some(Active { instance, listed }) = self.active.remove(&id)
            {
                self.indexes.update(&mut self.store, &id, listed.as_ref(), Some(&instance.listing()));
                rows::put(&mut self.store, Key::of(keys::UNFINISHED, &id), &instance);
            }
        }

        if !self.is_stored() {
            // Without files there are no deleted rows, so this is cheap.
            self.indexes.timers.advance(&self.store, i64::MAX);
        }
    }

    /// Ends the sleep of an instance, and returns whether it slept.
    pub(super) fn wake(&mut self, id: &str) -> bool {
        if self.get_mut(id).and_then(|instance| instance.sleeps_until_ms.take()).is_none() {
            return false;
        }
        // Unlike the other indexes, that of timers is exact for active instances, too.
        let listed = self.active.get_mut(id).and_then(|active| active.listed.as_mut());
        if let Some(due_ms) = listed.and_then(|listed| listed.sleeps_until_ms.take()) {
            self.indexes.timers.remove(&mut self.store, due_ms, id);
        }
        true
    }

    /// Returns the active instances, each with the listing that the indexes still have of it.
    pub(super) fn active(&self) -> impl Iterator<Item = (&String, &Instance, Option<&Listing>)> {
        self.active.iter().map(|(id, active)| (id, &*active.instance, active.listed.as_ref()))
    }

    pub(super) fn is_active(&self, id: &str) -> bool {
        self.active.contains_key(id)
    }

    /// Returns the unfinished instances after `after`, in order of id.
    pub(super) fn after<'a>(&'a self, after: Option<&'a str>) -> impl Iterator<Item = (String, Cow<'a, Instance>)> {
        let first = Key::of(keys::UNFINISHED, after.unwrap_or_default()).next();
        let rows = self.store.scan_from(&[keys::UNFINISHED], &first.0).filter_map(|(key, value)| {
            let id = String::from_utf8(key[1..].to_vec()).ok().filter(|id| !self.is_active(id))?;
            Some((id, Cow::Owned(rows::decode(&self.store, &value)?)))
        });
        let active = self.active().filter(move |(id, ..)| after.is_none_or(|after| id.as_str() > after));
        let active = active.map(|(id, instance, _)| (id.clone(), Cow::Borrowed(instance)));
        let mut rows = rows.peekable();
        let mut active = active.peekable();
        std::iter::from_fn(move || {
            let row = rows.next_if(|(id, _)| active.peek().is_none_or(|(other, _)| id < other));
            row.or_else(|| active.next())
        })
    }
}

/// Moves the input and the newest events of an instance to a chunk.
fn write_tail(store: &mut Store, id: &str, instance: &mut Instance) {
    if let Some((number, input, journal)) = instance.take_tail() {
        rows::put(store, rows::chunk_key(id, number), &History { input, journal });
    }
}
