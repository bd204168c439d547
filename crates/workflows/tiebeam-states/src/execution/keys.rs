//! Gives each entry into a state its idempotency key.
//!
//! After a restore or a recovery, an execution runs again. It may take another path or run a newer definition, and its
//! branches may advance in another order. The same work must then get the same key, and other work must not. So from
//! [`Revision::Fourth`] on, a key follows from a [`EntryLocation`]. Earlier revisions count all entries.

use std::sync::Arc;

use super::branch::{Branch, BranchId};
use super::entry_location::{EntryLocation, hash};
use super::request::{Purpose, RequestKey, fnv1a, starts_workflow};
use super::{Execution, Revision};
use crate::definition::{Resource, StateKind};
use crate::random::Random;

impl Execution {
    /// Returns the idempotency key of the newest request of the task with this [`entry`](super::TaskRequest::entry).
    #[doc(hidden)]
    #[must_use]
    pub fn key(&self, entry: u64) -> String {
        let label = self.places.get(&entry).map_or_else(|| entry.to_string(), EntryLocation::label);
        // Bindings take all before the last slash for the id.
        let own = format!("{}/{label}", self.identity.id);
        match self.request_keys.get(&entry) {
            Some(RequestKey { renewals: renewals @ 1.., .. }) => format!("{own}.r{}", renewals + 1),
            Some(RequestKey { inherited: Some(key), .. }) => key.clone(),
            _ => own,
        }
    }

    /// Gives the first request of a task the key that it had in the execution that this one replaces.
    #[doc(hidden)]
    pub fn inherit_key(&mut self, entry: u64, key: String) {
        self.request_keys.entry(entry).or_default().inherited = Some(key);
    }

    /// Returns the number from which the tokens and the random values of an entry follow.
    pub(super) fn key_number(&self, entry: u64) -> u64 {
        self.places.get(&entry).map_or(entry, EntryLocation::number)
    }

    /// Finds the place of `entry`, with which a branch is about to enter its next state.
    pub(super) fn place_entry(&mut self, id: BranchId, entry: u64) {
        let Some(branch) = self.branches.get(&id).filter(|_| self.revision >= Revision::Fourth) else { return };
        let mut previous =
            self.places.remove(&branch.entry).unwrap_or_else(|| EntryLocation::start(self.origin(branch)));
        let place = previous.advance(Arc::clone(&branch.state_name), self.namesakes(branch));

        self.places.insert(entry, place);
        if self.compensable_tasks.contains_key(&branch.entry) {
            self.places.insert(branch.entry, previous);
        }
    }

    /// Returns the origin of a new branch. The branches of a `Parallel` state share one, so their order doesn't count.
    fn origin(&self, branch: &Branch) -> u64 {
        let Some((parent, index)) = branch.parent else { return 0 };
        let (entry, attempt) = self.entry_and_attempt(parent);
        let is_item = self.branches.get(&parent).is_some_and(|parent| matches!(parent.state().kind, StateKind::Map(_)));
        let item = if is_item { index as u64 } else { 0 };

        // A redrive resets the count of attempts, and each retry of a `Parallel` or `Map` state is new work.
        let redrives = if attempt > 1 { self.redrives() } else { 0 };
        hash(&[self.key_number(entry), attempt, redrives, item])
    }

    /// Counts the earlier branches of the same `Parallel` state that have a state named as the next one of `branch`.
    fn namesakes(&self, branch: &Branch) -> u64 {
        let Some((parent, index)) = branch.parent else { return 0 };
        let Some(state) = self.branches.get(&parent).map(Branch::state) else { return 0 };
        let StateKind::Parallel { branches: flows } = &state.kind else { return 0 };
        flows.iter().take(index).filter(|flow| flow.states.contains_key(&branch.state_name)).count() as u64
    }

    /// Drops the places of the branches that have ended.
    pub(super) fn forget_places(&mut self) {
        let open = self.open_entries();
        let is_needed = |entry: &u64| open.contains(entry) || self.compensable_tasks.contains_key(entry);
        self.places.retain(|entry, _| is_needed(entry));
        self.request_keys.retain(|entry, _| is_needed(entry));
        self.environments.retain_claims(is_needed);
    }

    /// Returns the token of an attempt that shares its token with no other.
    ///
    /// A child without a `Name` is named after the token, and its keys contain that name. So that name depends neither
    /// on the time nor on the seed. The token of a callback must be secret, and has a further part after a dot.
    pub(super) fn token_of_attempt(
        &mut self,
        resource: &Resource,
        entry: u64,
        attempt: u64,
        work: Purpose,
    ) -> Arc<str> {
        if self.revision < Revision::Fourth || !starts_workflow(resource) {
            return self.next_token();
        }

        let id = &self.identity.id;
        let place = hash(&[self.key_number(entry), attempt, self.redrives(), work as u64]);
        let uuid = Random::new([fnv1a(id), place]).uuid();
        if !resource.waits_for_token() {
            return format!("{id}/{uuid}").into();
        }

        // A child that a restore has kept reports with its first token, so the secret doesn't depend on the time either.
        let [state, salt] = self.identity.seed;
        let mut seeds = Random::new([state, salt ^ place]);
        let mut secret = Random::new([seeds.next(), seeds.next()]);
        format!("{id}/{uuid}.{:012x}{:012x}", secret.next() >> 16, secret.next() >> 16).into()
    }

    fn redrives(&self) -> u64 {
        self.identity.redrive_count.unwrap_or(0)
    }
}
