//! Numbers the entries into states for their idempotency keys, from [`Revision::Fourth`] on.
//!
//! After a restore or a recovery, an execution runs again, and its parallel branches may advance in another order. The
//! same work must then get the same key, and other work must not. So each branch counts its own states. The execution's
//! own branch counts from 1, and any other from a hash of its place.

use std::sync::Arc;

use super::branch::{Branch, BranchId};
use super::request::{Purpose, RequestKey, fnv1a, starts_workflow};
use super::{Execution, Revision};
use crate::definition::Resource;
use crate::random::Random;

impl Execution {
    /// Returns the idempotency key of the newest request of the task with this [`entry`](super::TaskRequest::entry).
    #[doc(hidden)]
    #[must_use]
    pub fn key(&self, entry: u64) -> String {
        let own = format!("{}/{}", self.identity.id, self.key_number(entry));
        match self.request_keys.get(&entry) {
            Some(RequestKey { renewals: renewals @ 1.., .. }) => format!("{own}/{}", renewals + 1),
            Some(RequestKey { inherited: Some(key), .. }) => key.clone(),
            _ => own,
        }
    }

    /// Gives the first request of a task the key that it had in the execution that this one replaces.
    #[doc(hidden)]
    pub fn inherit_key(&mut self, entry: u64, key: String) {
        self.request_keys.entry(entry).or_default().inherited = Some(key);
    }

    /// Returns the number in the idempotency key of a task with this [`entry`](super::TaskRequest::entry).
    #[must_use]
    pub fn key_number(&self, entry: u64) -> u64 {
        self.key_numbers.get(&entry).copied().unwrap_or(entry)
    }

    /// Numbers `entry`, with which a branch is about to enter its next state.
    pub(super) fn number_entry(&mut self, id: BranchId, entry: u64) {
        let Some(branch) = self.branches.get(&id).filter(|_| self.revision >= Revision::Fourth) else { return };
        let previous = branch.entry;
        let last_number = if previous == 0 { self.origin(branch) } else { self.key_number(previous) };

        if !self.compensable_tasks.contains_key(&previous) {
            self.key_numbers.remove(&previous);
        }
        self.key_numbers.insert(entry, last_number + 1);
    }

    /// Returns the number from which a new branch counts. It has 63 bits, so that counting never overflows.
    fn origin(&self, branch: &Branch) -> u64 {
        let Some((parent, index)) = branch.parent else { return 0 };
        let (entry, attempt) = self.entry_and_attempt(parent);

        // A redrive resets the count of attempts, and each retry of a `Parallel` or `Map` state is new work.
        let redrives = if attempt > 1 { self.redrives() } else { 0 };
        hash(&[self.key_number(entry), attempt, redrives, index as u64]) >> 1
    }

    /// Drops the numbers of the branches that have ended.
    pub(super) fn forget_key_numbers(&mut self) {
        let open = self.open_entries();
        let is_needed = |entry: &u64| open.contains(entry) || self.compensable_tasks.contains_key(entry);
        self.key_numbers.retain(|entry, _| is_needed(entry));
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

fn hash(words: &[u64]) -> u64 {
    words.iter().fold(0, |hash, word| Random::new([hash, *word]).next())
}
