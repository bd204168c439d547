use std::sync::{Arc, Mutex, MutexGuard};

use tiebeam_resilience::{BreakerConfig, BreakerOpen, BreakerState, Outcome, Permit};
use tiebeam_world::lock;

use crate::GuardError;

/// A circuit breaker: stops calls to a service that has failed recently, until probes succeed. Clones share their
/// state.
#[derive(Clone, Debug)]
pub struct Breaker(Arc<Mutex<tiebeam_resilience::Breaker>>);

/// A call in progress. If it is dropped without an outcome, it doesn't count.
pub(crate) struct BreakerCall<'a> {
    breaker: &'a Breaker,
    permit: Option<Permit>,
}

impl Breaker {
    /// Creates a closed breaker.
    ///
    /// # Panics
    /// If `probes_max`, `successes_to_close` or `slots` is 0, or if the window is shorter than a nanosecond per slot.
    #[must_use]
    pub fn new(config: BreakerConfig) -> Self {
        Self(Arc::new(Mutex::new(tiebeam_resilience::Breaker::new(config))))
    }

    /// Runs `work` unless the breaker is open. An error counts as a failure; dropping the future doesn't.
    ///
    /// # Errors
    /// [`GuardError::Open`] and [`GuardError::Call`].
    pub async fn call<T, E, F>(&self, work: impl FnOnce() -> F) -> Result<T, GuardError<E>>
    where
        F: IntoFuture<Output = Result<T, E>>,
    {
        tiebeam_world::consume_budget().await;
        let call = self.begin()?;
        let result = work().await;
        call.finish(if result.is_ok() { Outcome::Success } else { Outcome::Failure });
        result.map_err(GuardError::Call)
    }

    /// Returns the current state.
    #[must_use]
    pub fn state(&self) -> BreakerState {
        self.lock().state(tiebeam_world::now())
    }

    pub(crate) fn begin(&self) -> Result<BreakerCall<'_>, BreakerOpen> {
        let permit = self.lock().try_call(tiebeam_world::now())?;
        Ok(BreakerCall { breaker: self, permit: Some(permit) })
    }

    fn lock(&self) -> MutexGuard<'_, tiebeam_resilience::Breaker> {
        lock(&self.0)
    }
}

impl BreakerCall<'_> {
    pub(crate) fn finish(mut self, outcome: Outcome) {
        self.end(outcome);
    }

    fn end(&mut self, outcome: Outcome) {
        if let Some(permit) = self.permit.take() {
            self.breaker.lock().record(tiebeam_world::now(), permit, outcome);
        }
    }
}

impl Drop for BreakerCall<'_> {
    fn drop(&mut self) {
        self.end(Outcome::Ignored);
    }
}
