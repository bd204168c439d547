//! Makes the attempts of a task send the same request, from [`Revision::Fourth`] on.
//!
//! All attempts have one idempotency key, and a service that remembers keys acts on the first request that it gets. So
//! the token, the random values and the time in a request depend on the entry into the state, not on the attempt.

use std::sync::Arc;

use super::branch::{Branch, BranchId};
use super::request::{Purpose, Sequence, fnv1a, has_idempotency_key};
use super::{Execution, Revision, TaskRequest};
use crate::definition::{Resource, State};
use crate::failure::Failure;
use crate::random::Random;
use crate::value::{Value, canonical};

impl Execution {
    /// Returns the token and the input of an attempt of a branch's task.
    pub(super) fn attempt_request(
        &mut self,
        id: BranchId,
        state: &State,
        resource: &Resource,
    ) -> Result<(Arc<str>, Value), Failure> {
        let (entry, _) = self.entry_and_attempt(id);
        self.renew_ended_request(entry);
        let (token, input) = self.evaluate_request(id, state, resource)?;

        let token = self.environments.token(entry).map_or(token, Arc::from);
        if !has_idempotency_key(resource) {
            self.environments.release(entry);
        }
        Ok((token, input))
    }

    fn evaluate_request(
        &mut self,
        id: BranchId,
        state: &State,
        resource: &Resource,
    ) -> Result<(Arc<str>, Value), Failure> {
        let shows_token = resource.waits_for_token() || resource.waits_for_job();
        let is_repeated = self.revision >= Revision::Fourth && has_idempotency_key(resource);
        let Some(branch) = self.branches.get(&id).filter(|_| is_repeated) else {
            let (entry, attempt) = self.entry_and_attempt(id);
            let token = self.token_of_attempt(resource, entry, attempt, Purpose::Task);
            let input = self.effective_input(id, state, shows_token.then_some(&*token))?;
            return Ok((token, input));
        };

        let random = self.random_of_entry(branch.entry, Sequence::Request);
        let entered_ms = branch.entered_ms;
        // A binding can pass any other task to workers, which get no key and must not share a token.
        let token = if shows_token { self.token_of_entry(branch) } else { self.next_token() };

        let own_random = std::mem::replace(&mut self.random, random);
        let now_ms = std::mem::replace(&mut self.now_ms, entered_ms);
        let input = self.effective_input(id, state, shows_token.then_some(&*token));
        self.random = own_random;
        self.now_ms = now_ms;

        Ok((token, input?))
    }

    /// Returns random numbers that are the same for all attempts that have one idempotency key.
    pub(super) fn random_of_entry(&self, entry: u64, sequence: Sequence) -> Random {
        let [state, salt] = self.identity.seed;
        let renewals = self.request_keys.get(&entry).map_or(0, |key| key.renewals);
        let mut seeds = Random::new([state ^ renewals, salt ^ ((self.key_number(entry) << 2) | sequence as u64)]);
        Random::new([seeds.next(), seeds.next()])
    }

    /// After a restore, the execution may take another course, and reach other work with the same entry. A report from
    /// the lost course must not end that work, so the token also depends on the state and its input.
    fn token_of_entry(&self, branch: &Branch) -> Arc<str> {
        let work = fnv1a(&format!("{}/{}", branch.state_name, branch.input));
        let mut random = self.random_of_entry(branch.entry, Sequence::Token);
        let uuid = Random::new([random.next(), random.next() ^ work]).uuid();
        format!("{}/{uuid}", self.identity.id).into()
    }
}

impl TaskRequest {
    /// Returns the name of the child without a `Name` that the attempt with `token` starts.
    #[must_use]
    #[doc(hidden)]
    pub fn child_name(token: &str) -> &str {
        let own = token.rsplit_once('/').map_or(token, |(_, own)| own);
        own.split_once('.').map_or(own, |(name, _)| name)
    }

    /// Returns a hash of the resource and of the input without the token, by which another execution can recognise the
    /// same request.
    #[must_use]
    pub fn work_hash(&self) -> u64 {
        let input = canonical(&self.input).replace(&*self.token, "");
        fnv1a(&format!("{}/{input}", self.resource.name()))
    }
}
