use std::error::Error;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use metrics::{counter, gauge};
use tiebeam_resilience::{
    Backoff, BreakerConfig, BreakerOpen, BreakerState, Outcome, RetryBudget, RetryBudgetConfig, TokenBucketConfig,
};
use tiebeam_world::{Elapsed, lock};

use crate::{Breaker, Bulkhead, BulkheadConfig, BulkheadFull, RateLimiter};

/// Protects calls with several mechanisms at once: a bulkhead, a rate limiter, a circuit breaker and retries, in this
/// order. Each is optional. Clones share their state.
///
/// The node's `/metrics` shows the calls under the guard's name.
#[derive(Clone, Debug)]
pub struct Guard {
    name: Arc<str>,
    timeout: Duration,
    bulkhead: Option<Bulkhead>,
    rate: Option<RateLimiter>,
    breaker: Option<Breaker>,
    retries: Option<Arc<Retries>>,
}

/// Configures retries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retry {
    /// The largest number of attempts. Default 3.
    pub attempts_max: u32,
    /// The delay before each retry. Default 100 ms, doubled for each further retry, at most 5 s.
    pub backoff: Backoff,
    /// Limits retries to a share of all calls, so that they can't overload a service that is already failing.
    pub budget: RetryBudgetConfig,
}

#[derive(Debug)]
struct Retries {
    retry: Retry,
    budget: Mutex<RetryBudget>,
}

/// Explains why a guarded call has no result.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum GuardError<E> {
    /// The breaker is open, because the service failed recently. The call was not started.
    Open(BreakerOpen),
    /// The bulkhead is full, or the call had to wait for too long. The call was not started.
    Crowded(BulkheadFull),
    /// The call did not complete in time. It may have taken effect.
    Timeout(Duration),
    /// The error of the last attempt. `E` needn't be an [`Error`], so it isn't the source: match this variant to pass
    /// on the error with its causes and its advice on retries.
    Call(E),
}

impl<E: fmt::Display> fmt::Display for GuardError<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Open(error) => fmt::Display::fmt(error, f),
            Self::Crowded(error) => fmt::Display::fmt(error, f),
            Self::Timeout(timeout) => write!(f, "no answer within {timeout:?}"),
            Self::Call(error) => write!(f, "{error}"),
        }
    }
}

// Code that has erased the error's type can't name `E`, but learns from the source that a retry can help.
impl<E> Error for GuardError<E>
where
    Self: fmt::Debug + fmt::Display,
{
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        match self {
            Self::Open(error) => Some(error),
            Self::Crowded(error) => Some(error),
            Self::Timeout(_) => Some(&Elapsed),
            Self::Call(_) => None,
        }
    }
}

impl<E> From<BreakerOpen> for GuardError<E> {
    fn from(error: BreakerOpen) -> Self {
        Self::Open(error)
    }
}

impl<E> From<BulkheadFull> for GuardError<E> {
    fn from(error: BulkheadFull) -> Self {
        Self::Crowded(error)
    }
}

impl Guard {
    /// Creates a guard that only limits each call to 5 s. `name` labels its metrics, so use a fixed set of names.
    #[must_use]
    pub fn new(name: impl Into<Arc<str>>) -> Self {
        let timeout = Duration::from_secs(5);
        Self { name: name.into(), timeout, bulkhead: None, rate: None, breaker: None, retries: None }
    }

    /// Limits the duration of each call, including waiting and all attempts.
    #[must_use]
    pub fn timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// Limits how many calls run at once and how many wait.
    ///
    /// # Panics
    /// As [`Bulkhead::new`].
    #[must_use]
    pub fn bulkhead(self, config: BulkheadConfig) -> Self {
        Self { bulkhead: Some(Bulkhead::new(config)), ..self }
    }

    /// Limits how many calls start per period. Further calls wait.
    ///
    /// # Panics
    /// As [`RateLimiter::new`].
    #[must_use]
    pub fn rate(self, config: TokenBucketConfig) -> Self {
        Self { rate: Some(RateLimiter::new(config)), ..self }
    }

    /// Stops calls for a while after the service has failed.
    ///
    /// # Panics
    /// As [`Breaker::new`].
    #[must_use]
    pub fn breaker(self, config: BreakerConfig) -> Self {
        Self { breaker: Some(Breaker::new(config)), ..self }
    }

    /// Repeats failed calls. Only for calls that may safely be repeated.
    ///
    /// # Panics
    /// If the budget's window is shorter than ten nanoseconds.
    #[must_use]
    pub fn retry(self, retry: Retry) -> Self {
        let budget = Mutex::new(RetryBudget::new(retry.budget));
        Self { retries: Some(Arc::new(Retries { retry, budget })), ..self }
    }

    /// Runs `work` if the guard permits it. Errors and timeouts count as failures of the service.
    ///
    /// Dropping the future abandons the call, which may still take effect.
    ///
    /// # Errors
    /// [`GuardError`].
    pub async fn call<T, E, F>(&self, work: impl FnMut() -> F) -> Result<T, GuardError<E>>
    where
        F: IntoFuture<Output = Result<T, E>>,
    {
        self.call_classified(|_| Outcome::Failure, work).await
    }

    /// Runs `work` as [`Guard::call`] does, but lets `classify` decide what an error says about the service. For
    /// example, "customer not found" is not a failure: it should neither be retried nor open the breaker.
    ///
    /// # Errors
    /// [`GuardError`].
    pub async fn call_classified<T, E, F>(
        &self,
        classify: impl Fn(&E) -> Outcome,
        mut work: impl FnMut() -> F,
    ) -> Result<T, GuardError<E>>
    where
        F: IntoFuture<Output = Result<T, E>>,
    {
        tiebeam_world::consume_budget().await;
        let deadline = tiebeam_world::now() + self.timeout;
        let left = || deadline.since(tiebeam_world::now());
        if let Some(retries) = &self.retries {
            retries.budget().request(tiebeam_world::now());
        }

        let mut attempt = 0;
        let result = loop {
            let result = self.attempt(left, &classify, &mut work).await;
            let has_failed = matches!(&result, Err(GuardError::Call(error)) if classify(error) == Outcome::Failure);
            let retries = match &self.retries {
                Some(retries) if has_failed => retries,
                _ => break result,
            };

            let Some(pause) = retries.pause(attempt) else {
                tracing::debug!(
                    guard = &*self.name,
                    attempt,
                    "call failed, and its attempts or the retry budget are used up"
                );
                break result;
            };
            if pause >= left() {
                tracing::debug!(guard = &*self.name, attempt, ?pause, "call failed, and no time is left for a retry");
                break result;
            }

            tracing::debug!(guard = &*self.name, attempt, ?pause, "call failed, retrying");
            tiebeam_world::sleep(pause).await;
            attempt += 1;
        };

        self.log_failure(&result);
        self.record_metrics(&result);
        result
    }

    /// Runs `work` once, after the bulkhead, the rate limiter and the breaker have admitted it, in this order. All
    /// waits share the time that is `left`. The breaker learns only the outcome of the work itself.
    async fn attempt<T, E, F>(
        &self,
        left: impl Fn() -> Duration,
        classify: impl Fn(&E) -> Outcome,
        work: &mut impl FnMut() -> F,
    ) -> Result<T, GuardError<E>>
    where
        F: IntoFuture<Output = Result<T, E>>,
    {
        let timed_out = |Elapsed| BulkheadFull { waited_max: self.timeout };
        let _permit = match &self.bulkhead {
            Some(bulkhead) => Some(tiebeam_world::timeout(left(), bulkhead.enter()).await.map_err(timed_out)??),
            None => None,
        };
        if let Some(rate) = &self.rate {
            // A single token always becomes available, because the limiter's capacity is at least 1.
            let _ = tiebeam_world::timeout(left(), rate.take(1)).await.map_err(timed_out)?;
        }

        let call = self.breaker.as_ref().map(Breaker::begin).transpose()?;
        let result = match tiebeam_world::timeout(left(), work().into_future()).await {
            Ok(result) => result.map_err(GuardError::Call),
            Err(Elapsed) => Err(GuardError::Timeout(self.timeout)),
        };

        if let Some(call) = call {
            call.finish(match &result {
                Ok(_) => Outcome::Success,
                Err(GuardError::Call(error)) => classify(error),
                Err(_) => Outcome::Failure,
            });
        }
        result
    }

    /// Logs the failures that the guard itself has caused. The error of a call may hold its caller's data.
    fn log_failure<T, E>(&self, result: &Result<T, GuardError<E>>) {
        let guard = &*self.name;
        match result {
            Ok(_) | Err(GuardError::Call(_)) => {}
            Err(GuardError::Open(error)) => tracing::debug!(guard, %error, "call refused by the breaker"),
            Err(GuardError::Crowded(error)) => {
                tracing::debug!(guard, %error, "call refused by the bulkhead or the rate")
            }
            Err(GuardError::Timeout(timeout)) => tracing::debug!(guard, ?timeout, "call timed out"),
        }
    }

    fn record_metrics<T, E>(&self, result: &Result<T, GuardError<E>>) {
        let outcome = match result {
            Ok(_) => "done",
            Err(GuardError::Call(_) | GuardError::Timeout(_)) => "failed",
            Err(GuardError::Open(_) | GuardError::Crowded(_)) => "refused",
        };
        counter!("tiebeam_guard_calls_total", "guard" => Arc::clone(&self.name), "outcome" => outcome).increment(1);
        if let Some(breaker) = &self.breaker {
            let is_open = u8::from(breaker.state() != BreakerState::Closed);
            gauge!("tiebeam_guard_open", "guard" => Arc::clone(&self.name)).set(is_open);
        }
    }
}

impl Retries {
    fn budget(&self) -> MutexGuard<'_, RetryBudget> {
        lock(&self.budget)
    }

    /// Returns the delay before the next attempt after `attempt` (counted from 0) has failed; `None` if there is no
    /// further attempt.
    fn pause(&self, attempt: u32) -> Option<Duration> {
        let may_retry = attempt + 1 < self.retry.attempts_max && self.budget().try_retry(tiebeam_world::now());
        may_retry.then(|| self.retry.backoff.delay(attempt, tiebeam_world::random()))
    }
}

impl Default for Retry {
    fn default() -> Self {
        let backoff = Backoff { first: Duration::from_millis(100), max: Duration::from_secs(5) };
        Self { attempts_max: 3, backoff, budget: RetryBudgetConfig::default() }
    }
}
