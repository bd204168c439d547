//! Calls a healthy instance of a service.

use std::collections::BTreeSet;
use std::fmt;
use std::marker::PhantomData;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tiebeam_actor::{Actor, CallError, Dispatch, Pid};
use tiebeam_resilience::{BreakerState, Outcome, Permit, RetryBudget, RetryBudgetSnapshot};
use tiebeam_wire::NodeId;
use tiebeam_world::lock;

use crate::balancer::{
    Balancer, Candidate, InstanceName, InstanceSnapshot, NoneAvailable, PickRequest, Policy, Proximity, RetryOn,
};
use crate::call_metrics::CallMetrics;
use crate::context::ServicesContext;
use crate::health::Condition;
use crate::instance::{Instance, NO_ACTOR_SERIAL, SharedDetails, instance};

/// Calls a service whose instances are actors of type `A`. Clones share their state: running calls, breakers and the
/// retry budget.
///
/// The type isn't checked in advance: calls to an instance of another type fail with [`CallError::Incompatible`].
pub struct ServiceClient<A: Actor> {
    inner: Arc<Inner>,
    actor: PhantomData<fn() -> A>,
}

pub(crate) struct Inner {
    node: Arc<dyn ServicesContext>,
    service: Arc<str>,
    policy: Policy,
    metrics: Arc<CallMetrics>,
    state: Mutex<State>,
}

struct State {
    balancer: Balancer,
    budget: RetryBudget,
    cached: CachedInstances,
}

/// The instances as of this version of the registry.
#[derive(Default)]
struct CachedInstances {
    version: Option<u64>,
    candidates: Arc<[Candidate]>,
    details: Arc<[SharedDetails]>,
}

/// An instance that was selected for a request. Report the result with [`SelectedInstance::report`]; dropping this
/// without a report counts as neither success nor failure.
#[must_use = "report the outcome, because later selections depend on it"]
pub struct SelectedInstance {
    inner: Arc<Inner>,
    name: InstanceName,
    details: SharedDetails,
    permit: Option<Permit>,
}

/// Counts the calls of a client since it was created. Counters of removed instances disappear after a while.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ServiceClientSnapshot {
    /// First attempts, retries, and retries that the budget refused.
    pub budget: RetryBudgetSnapshot,
    /// One entry for each instance, in order of ids and nodes.
    pub instances: Vec<InstanceSnapshot>,
}

/// Describes why a call to a service failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ServiceError {
    /// No instance can be called: there is none, or none passes its checks and has a weight. Nothing was done.
    #[error("service {service:?} has no instance that can be called, {known} are known")]
    NoInstance {
        /// The name of the service that was called.
        service: String,
        /// How many instances are known, healthy or not.
        known: usize,
    },
    /// The breakers of all healthy instances are open after recent failures. Nothing was done.
    #[error("all instances of service {service:?} failed recently")]
    Broken {
        /// The name of the service that was called.
        service: String,
        /// When a retry may succeed.
        retry_in: Duration,
    },
    /// The last instance that was called failed.
    #[error("instance {id:?} of service {service:?} on node {node}: {error}")]
    Call {
        /// The name of the service that was called.
        service: String,
        /// The instance's id.
        id: String,
        /// The instance's node.
        node: NodeId,
        /// The error of that call.
        error: CallError,
        /// Whether any of the called instances may have handled the call, completely or in part, so that a retry could
        /// repeat its work.
        may_have_run: bool,
    },
}

impl ServiceError {
    /// Returns whether the same call can succeed later, perhaps at another instance.
    #[must_use]
    pub const fn is_retryable(&self) -> bool {
        match self {
            Self::Call { error, .. } => error.is_retryable() || matches!(error, CallError::NoProc | CallError::Exit(_)),
            Self::NoInstance { .. } | Self::Broken { .. } => true,
        }
    }

    /// Returns whether the call may have been handled, completely or in part.
    #[must_use]
    pub const fn may_have_been_done(&self) -> bool {
        match self {
            Self::NoInstance { .. } | Self::Broken { .. } => false,
            Self::Call { may_have_run, .. } => *may_have_run,
        }
    }
}

impl<A: Actor> ServiceClient<A> {
    pub(crate) fn new(node: Arc<dyn ServicesContext>, service: String, policy: Policy) -> Self {
        let balancer = Balancer::new(policy);
        let budget = RetryBudget::new(policy.budget);
        let state = Mutex::new(State { balancer, budget, cached: CachedInstances::default() });
        let service = service.into();
        let metrics = node.call_metrics().of(&service);
        let inner = Arc::new(Inner { node, service, policy, metrics, state });
        inner.metrics.add_client(&inner);
        Self { inner, actor: PhantomData }
    }

    /// Calls an instance and waits for its response, for at most `timeout` in total.
    ///
    /// A failed call is repeated with another instance as [`Policy::again`] permits. Dropping the future stops
    /// waiting; the call may still be handled.
    ///
    /// # Errors
    /// [`ServiceError`], which indicates whether the call may have been handled.
    pub async fn call<M, Mode>(&self, message: M, timeout: Duration) -> Result<A::Answer, ServiceError>
    where
        A: Dispatch<M, Mode>,
        M: Clone + Send + 'static,
        Mode: 'static,
    {
        self.call_for(b"", message, timeout).await
    }

    /// Calls an instance for a key: with [`Balance::ByKey`](crate::Balance::ByKey), all calls for a key go to the same
    /// instance while it can be called. Otherwise as [`ServiceClient::call`].
    ///
    /// # Errors
    /// [`ServiceError`], which indicates whether the call may have been handled.
    pub async fn call_for<M, Mode>(&self, key: &[u8], message: M, timeout: Duration) -> Result<A::Answer, ServiceError>
    where
        A: Dispatch<M, Mode>,
        M: Clone + Send + 'static,
        Mode: 'static,
    {
        tiebeam_world::consume_budget().await;
        let begun = tiebeam_world::now();
        let metrics = &self.inner.metrics;
        let answer = self.try_instances(key, message, timeout).await;
        match answer {
            Ok(_) => metrics.latency.record(tiebeam_world::now().since(begun).as_secs_f64()),
            Err(_) => CallMetrics::add(&metrics.unanswered),
        }
        answer
    }

    /// Calls one instance after another, each at most once, until one answers or the policy, the retry budget or the
    /// `timeout` ends the attempts. The error is that of the last instance called, if there was one.
    async fn try_instances<M, Mode>(&self, key: &[u8], message: M, timeout: Duration) -> Result<A::Answer, ServiceError>
    where
        A: Dispatch<M, Mode>,
        M: Clone + Send + 'static,
        Mode: 'static,
    {
        let Inner { node, policy, .. } = &*self.inner;
        let deadline = tiebeam_world::now() + timeout;
        lock(&self.inner.state).budget.request(tiebeam_world::now());

        let mut tried = BTreeSet::new();
        let mut failed = None;
        let mut may_have_run = false;
        loop {
            let chosen = match Inner::choose(&self.inner, key, &tried, CandidateFilter::Actors) {
                Ok(chosen) => chosen,
                // The error of the last instance is more useful than the fact that none is left.
                Err(none) => return Err(failed.unwrap_or(none)),
            };

            let name = chosen.name.clone();
            let (_, pid) = name;
            let actor = node.system().addr::<A>(pid);
            let left = deadline.since(tiebeam_world::now());
            let is_last = tried.len() + 1 >= policy.attempts_max.max(1) as usize;
            let error = match actor.call(message.clone()).timeout(policy.attempt_time(left, is_last)).await {
                Ok(answer) => {
                    chosen.report(Outcome::Success);
                    return Ok(answer);
                }
                Err(error) => error,
            };

            chosen.report(outcome_of(&error));
            let is_over = is_last || deadline <= tiebeam_world::now() || !policy.retries_after(&error);
            may_have_run |= error.may_have_been_done();
            let service = self.inner.service.to_string();
            let (id, _) = name.clone();
            failed = Some(ServiceError::Call { service, id, node: pid.node, error, may_have_run });
            tried.insert(name);

            if is_over || !self.inner.may_retry() {
                tracing::debug!(
                    service = %self.inner.service,
                    attempts = tried.len(),
                    is_over_budget = !is_over,
                    "giving up a call"
                );

                return Err(failed.expect("the error was just stored"));
            }
            tracing::debug!(
                service = %self.inner.service,
                node = %pid.node,
                attempts = tried.len(),
                "call failed, trying another instance"
            );
        }
    }

    /// Selects an instance for something other than a call to an actor, for example a request to its address or a
    /// stream. `key` is used only with [`Balance::ByKey`](crate::Balance::ByKey). Instances that are not actors can be
    /// selected, too.
    ///
    /// # Errors
    /// [`ServiceError::NoInstance`] or [`ServiceError::Broken`].
    pub fn choose(&self, key: &[u8]) -> Result<SelectedInstance, ServiceError> {
        Inner::choose(&self.inner, key, &BTreeSet::new(), CandidateFilter::All)
    }

    /// Selects like [`ServiceClient::choose`], but none of the instances that were `tried` for the same request.
    ///
    /// # Errors
    /// [`ServiceError::NoInstance`] or [`ServiceError::Broken`].
    pub fn choose_another(&self, key: &[u8], tried: &[Instance]) -> Result<SelectedInstance, ServiceError> {
        let name = |instance: &Instance| {
            let node_as_holder =
                Pid { node: instance.node, incarnation: instance.incarnation, serial: NO_ACTOR_SERIAL };
            (instance.id.clone(), instance.actor.unwrap_or(node_as_holder))
        };
        Inner::choose(&self.inner, key, &tried.iter().map(name).collect(), CandidateFilter::All)
    }

    /// Returns the counters of this client.
    #[must_use]
    pub fn snapshot(&self) -> ServiceClientSnapshot {
        let mut state = lock(&self.inner.state);
        ServiceClientSnapshot {
            budget: state.budget.snapshot(),
            instances: state.balancer.snapshot(tiebeam_world::now()),
        }
    }
}

/// Selects which instances are candidates.
#[derive(Clone, Copy, PartialEq, Eq)]
enum CandidateFilter {
    Actors,
    All,
}

impl Inner {
    /// Asks the retry budget whether the call may be repeated with another instance.
    fn may_retry(&self) -> bool {
        let is_allowed = lock(&self.state).budget.try_retry(tiebeam_world::now());
        CallMetrics::add(if is_allowed { &self.metrics.retries } else { &self.metrics.retries_refused });
        is_allowed
    }

    /// Returns how many instances aren't called at present because they failed.
    pub(crate) fn breakers_open(&self) -> u64 {
        let instances = lock(&self.state).balancer.snapshot(tiebeam_world::now());
        instances.iter().filter(|instance| instance.breaker != BreakerState::Closed).count() as u64
    }

    fn choose(
        inner: &Arc<Self>,
        key: &[u8],
        tried: &BTreeSet<InstanceName>,
        filter: CandidateFilter,
    ) -> Result<SelectedInstance, ServiceError> {
        let load = |node| inner.node.load_of(node);
        let request =
            PickRequest { now: tiebeam_world::now(), key, tried, load: &load, random: tiebeam_world::random() };

        let mut state = lock(&inner.state);
        inner.refresh_cache(&mut state.cached);
        let State { balancer, cached, .. } = &mut *state;

        let actors: Option<Vec<Candidate>> = (filter == CandidateFilter::Actors && cached.has_non_actors())
            .then(|| cached.candidates.iter().filter(|candidate| is_actor(candidate)).cloned().collect());
        let candidates = actors.as_deref().unwrap_or(&cached.candidates);

        match balancer.pick(candidates, &request) {
            Ok((index, permit)) => {
                let name = candidates[index].name.clone();
                let position = match actors {
                    None => index,
                    Some(_) => {
                        let among_all = cached.candidates.iter().position(|candidate| candidate.name == name);
                        among_all.expect("the instance was chosen among these candidates")
                    }
                };
                let details = cached.details[position].clone();
                Ok(SelectedInstance { inner: Arc::clone(inner), name, details, permit: Some(permit) })
            }
            Err(NoneAvailable { retry_in: Some(retry_in) }) => {
                tracing::debug!(service = %inner.service, ?retry_in, "no instance is called: all breakers are open");

                Err(ServiceError::Broken { service: inner.service.to_string(), retry_in })
            }
            Err(NoneAvailable { retry_in: None }) => {
                tracing::debug!(
                    service = %inner.service,
                    known = candidates.len(),
                    "no healthy instance is left to call"
                );

                Err(ServiceError::NoInstance { service: inner.service.to_string(), known: candidates.len() })
            }
        }
    }

    /// Updates the candidates if the registry has changed.
    fn refresh_cache(&self, cached: &mut CachedInstances) {
        let me = self.node.me().node;
        let zone = self.node.zone();
        let update = self.node.services().read(|registry| {
            let version = registry.entries.version();
            (cached.version != Some(version)).then(|| {
                let service = self.service.to_string();
                let entries =
                    registry.entries.of_topic(&service).map(|(name, details)| (name.clone(), details.clone()));
                (version, entries.collect::<Vec<_>>())
            })
        });
        let Some((version, entries)) = update else { return };

        let candidate = |(name, SharedDetails(details)): &(InstanceName, SharedDetails)| {
            let (_, holder) = name;
            Candidate {
                name: name.clone(),
                proximity: match &details.zone {
                    _ if holder.node == me => Proximity::Node,
                    other if !other.is_empty() && other == zone => Proximity::Zone,
                    _ => Proximity::Cluster,
                },
                weight: details.weight,
                is_passing: details.health.condition == Condition::Passing,
            }
        };

        let candidates = entries.iter().map(candidate).collect();
        let details = entries.into_iter().map(|(_, details)| details).collect();
        *cached = CachedInstances { version: Some(version), candidates, details };
    }
}

impl CachedInstances {
    fn has_non_actors(&self) -> bool {
        self.candidates.iter().any(|candidate| !is_actor(candidate))
    }
}

const fn is_actor(candidate: &Candidate) -> bool {
    let (_, holder) = &candidate.name;
    holder.serial != NO_ACTOR_SERIAL
}

impl SelectedInstance {
    /// Returns the instance as it was when it was selected.
    #[must_use]
    pub fn instance(&self) -> Instance {
        instance(&self.inner.service, &self.name, &self.details)
    }

    /// Reports the result of the request, on which later selections depend.
    pub fn report(mut self, outcome: Outcome) {
        self.end(outcome);
    }

    fn end(&mut self, outcome: Outcome) {
        if let Some(permit) = self.permit.take() {
            let metrics = &self.inner.metrics;
            CallMetrics::add(&metrics.attempts);
            if outcome == Outcome::Failure {
                CallMetrics::add(&metrics.failures);
            }
            lock(&self.inner.state).balancer.ended(tiebeam_world::now(), &self.name, permit, outcome);
        }
    }
}

impl Drop for SelectedInstance {
    fn drop(&mut self) {
        self.end(Outcome::Ignored);
    }
}

impl Policy {
    /// Returns whether the call is repeated with another instance after this error.
    fn retries_after(&self, error: &CallError) -> bool {
        match self.again {
            RetryOn::NotHandled => was_not_handled(error),
            // If one instance doesn't know the message, the others don't either, because they have the same type.
            RetryOn::AnyFailure => !matches!(error, CallError::Incompatible | CallError::TooLarge),
        }
    }

    /// Returns how much of the remaining time one instance may use.
    fn attempt_time(&self, left: Duration, is_last: bool) -> Duration {
        match self.attempt_timeout {
            Some(timeout) if !is_last && self.again == RetryOn::AnyFailure => timeout.min(left),
            _ => left,
        }
    }
}

/// Returns whether the call was certainly not handled.
const fn was_not_handled(error: &CallError) -> bool {
    matches!(error, CallError::NoProc | CallError::Overloaded)
}

/// Converts an error to the result for the breaker. An unknown or oversized message says nothing about the
/// instance's health.
const fn outcome_of(error: &CallError) -> Outcome {
    if matches!(error, CallError::Incompatible | CallError::TooLarge) { Outcome::Ignored } else { Outcome::Failure }
}

impl<A: Actor> Clone for ServiceClient<A> {
    fn clone(&self) -> Self {
        Self { inner: Arc::clone(&self.inner), actor: PhantomData }
    }
}

impl<A: Actor> fmt::Debug for ServiceClient<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ServiceClient({:?})", self.inner.service)
    }
}

impl fmt::Debug for SelectedInstance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (id, holder) = &self.name;
        write!(f, "SelectedInstance({id:?} of {:?} on {})", self.inner.service, holder.node)
    }
}
