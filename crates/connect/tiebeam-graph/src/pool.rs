//! The connections to one database, and the attempts of a call.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::BoxFuture;
use tiebeam_guard::{Backoff, BreakerConfig, BulkheadConfig, Guard, GuardError, Outcome};
use tiebeam_world::lock;

use crate::config::Config;
use crate::connection::Connection;
use crate::error::GraphError;
use crate::limits::{ATTEMPTS_MAX, WAITING_MAX};
use crate::transaction::Transaction;

const BACKOFF: Backoff = Backoff { first: Duration::from_millis(20), max: Duration::from_secs(2) };

/// How long the reset of a connection after a refusal may take. Then it is closed.
const RESET_TIMEOUT: Duration = Duration::from_secs(1);

/// The code of a transaction.
pub(crate) type Work<'a> = dyn Fn(Transaction) -> BoxFuture<'a, Result<(), GraphError>> + Sync + 'a;

/// What follows a commit that wasn't confirmed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum UnknownCommit {
    Report,
    Repeat,
}

pub(crate) struct Pool {
    pub(crate) config: Arc<Config>,
    /// Has no retries: it would repeat only what also opens the breaker, and a deadlock must not.
    guard: Guard,
    /// The last one was used most recently.
    idle: Mutex<Vec<Connection>>,
    /// The fewest idle connections since the last trim.
    unused: Mutex<usize>,
    /// Why the last attempt didn't reach the database.
    failure: Mutex<Option<GraphError>>,
}

impl Pool {
    pub(crate) fn new(name: &str, config: Config) -> Self {
        let running_max = config.setting.connections();
        let wait_max = config.setting.timeout();
        let guard = Guard::new(format!("graph.{name}"))
            .bulkhead(BulkheadConfig { running_max, waiting_max: WAITING_MAX, wait_max })
            .breaker(BreakerConfig { successes_to_close: 1, ..BreakerConfig::default() });
        Self {
            config: Arc::new(config),
            guard,
            idle: Mutex::default(),
            unused: Mutex::default(),
            failure: Mutex::default(),
        }
    }

    /// Runs `work` in a transaction, and repeats it while that is safe and may help.
    pub(crate) async fn call(&self, work: &Work<'_>, unknown: UnknownCommit) -> Result<(), GraphError> {
        let deadline = tiebeam_world::now() + self.config.setting.timeout();
        let left = || deadline.since(tiebeam_world::now());
        let mut attempts = 0;
        let mut unconfirmed = None;

        loop {
            let is_committing = AtomicBool::new(false);
            let guard = self.guard.clone().timeout(left());
            let Err(error) = guard.call_classified(outcome, || Box::pin(self.attempt(work, &is_committing))).await
            else {
                self.set_failure(None);
                return Ok(());
            };

            let may_repeat = match &error {
                GuardError::Call(GraphError::UnknownCommit(_)) => unknown == UnknownCommit::Repeat,
                GuardError::Call(GraphError::Transient { .. } | GraphError::Unavailable(_)) => true,
                _ => false,
            };
            let error = self.explain(error, &is_committing);
            if matches!(error, GraphError::UnknownCommit(_)) {
                unconfirmed = Some(error.clone());
            }

            let pause = BACKOFF.delay(attempts, tiebeam_world::random());
            attempts += 1;
            let url = &self.config.setting.url;
            if !may_repeat || attempts == ATTEMPTS_MAX || pause >= left() {
                tracing::debug!(url, reason = error.summary(), attempts, may_repeat, "giving up the transaction");
                // Any other error would promise that the call has had no effect.
                return Err(unconfirmed.unwrap_or(error));
            }

            tracing::debug!(url, reason = error.summary(), attempts, ?pause, "transaction failed, retrying");
            tiebeam_world::sleep(pause).await;
        }
    }

    /// A connection returns to the pool only from the end of this, so never with an open transaction or answer.
    async fn attempt(&self, work: &Work<'_>, is_committing: &AtomicBool) -> Result<(), GraphError> {
        let connection = match self.take_idle() {
            Some(connection) => connection,
            None => Connection::new(Arc::clone(&self.config)).await?,
        };

        let transaction = Transaction::new(connection.begin().await?);
        let result = match (work(transaction.clone()).await, transaction.end().await) {
            (Ok(()), Ok(open)) => {
                is_committing.store(true, Ordering::Relaxed);
                open.commit().await.map_err(GraphError::of_commit)
            }
            (Err(error), _) | (_, Err(error)) => Err(error),
        };

        let is_reusable = match &result {
            Ok(()) => true,
            Err(error) if outcome(error) == Outcome::Failure => false,
            Err(_) => {
                is_committing.store(false, Ordering::Relaxed);
                tiebeam_world::timeout(RESET_TIMEOUT, connection.reset()).await.unwrap_or(false)
            }
        };
        if is_reusable {
            lock(&self.idle).push(connection);
        } else {
            tracing::debug!(url = self.config.setting.url, "connection can't be used after its failure, closing it");
        }
        result
    }

    fn explain(&self, error: GuardError<GraphError>, is_committing: &AtomicBool) -> GraphError {
        let timeout = self.config.setting.timeout();
        let error = match error {
            GuardError::Call(error) => error,
            GuardError::Timeout(_) if is_committing.load(Ordering::Relaxed) => {
                GraphError::UnknownCommit(format!("no answer within {timeout:?}"))
            }
            GuardError::Timeout(_) => GraphError::Timeout(timeout),
            GuardError::Open(open) => {
                return GraphError::Unavailable(match self.failure() {
                    Some(GraphError::Unavailable(reason)) => format!("{reason}; {open}"),
                    Some(other) => format!("{other}; {open}"),
                    None => open.to_string(),
                });
            }
            _ => return GraphError::Unavailable("all connections are busy".to_owned()),
        };

        if outcome(&error) != Outcome::Ignored {
            self.set_failure(Some(&error).filter(|error| outcome(error) == Outcome::Failure).cloned());
        }
        error
    }

    fn set_failure(&self, failure: Option<GraphError>) {
        let url = &self.config.setting.url;
        let mut last = lock(&self.failure);
        match (&*last, &failure) {
            (None, Some(error)) => tracing::warn!(url, %error, "graph database fails"),
            (Some(_), None) => tracing::info!(url, "graph database answers again"),
            _ => {}
        }
        *last = failure;
    }

    pub(crate) fn failure(&self) -> Option<GraphError> {
        lock(&self.failure).clone()
    }

    fn take_idle(&self) -> Option<Connection> {
        let mut idle = lock(&self.idle);
        let mut unused = lock(&self.unused);
        *unused = idle.len().saturating_sub(1).min(*unused);
        idle.pop()
    }

    /// Closes the connections that no call has needed since the last time.
    pub(crate) fn trim(&self) {
        let mut idle = lock(&self.idle);
        let mut unused = lock(&self.unused);
        idle.drain(..*unused);
        *unused = idle.len();
    }

    pub(crate) fn idle_connections(&self) -> usize {
        lock(&self.idle).len()
    }
}

/// Returns what an error says about the health of the database.
fn outcome(error: &GraphError) -> Outcome {
    match error {
        GraphError::Unavailable(_) | GraphError::Login(_) | GraphError::Timeout(_) | GraphError::UnknownCommit(_) => {
            Outcome::Failure
        }
        GraphError::Transient { code, .. } if code.ends_with(".DatabaseUnavailable") => Outcome::Failure,
        GraphError::Invalid(_) => Outcome::Ignored,
        _ => Outcome::Success,
    }
}
