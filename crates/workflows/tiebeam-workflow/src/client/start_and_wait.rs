//! Starts an instance and waits for its end with one request, which the leader of its partition serves.

use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use tiebeam_wire::{ClusterVersion, Instant};
use tiebeam_world::error_chain;

use super::{StartDeployedError, StartError, Started, Workflows, WorkflowsError};
use crate::limits::BATCH_BYTES_MAX;
use crate::query::{CODE_VERSION, InstanceDetails};
use crate::start_request::{StartOutcome, StartRequest, StartResponse, Target};

/// The maximum number of open [`StartRequest`]s of one client. Further starts take a request for each of their steps.
/// Leaders ask other cores for definitions, and could not if these requests took all that a connection allows.
pub(super) const REQUESTS_MAX: usize = 256;

/// The answer of a leader to a [`StartRequest`].
struct LeaderAnswer {
    response: StartResponse,
    /// Whether an earlier attempt had no outcome, and so may have started the instance.
    was_tried_before: bool,
}

impl Workflows {
    /// As [`Workflows::start_deployed`] and then [`Workflows::wait_existing`], and returns the results of both. From
    /// cluster version 5 on, that takes one round trip to the cores if the instance ends within a second.
    ///
    /// # Errors
    /// [`StartDeployedError`]; only [`StartDeployedError::Workflows`] is worth another try.
    pub async fn start_deployed_and_wait(
        &self,
        id: &str,
        name: &str,
        version: Option<u32>,
        input: Bytes,
        timeout: Duration,
    ) -> Result<(Started, u32, Option<InstanceDetails>), StartDeployedError> {
        let began = tiebeam_world::now();
        let outcome = self.start_deployed_at_leader(id, name, version, input, timeout).await?;

        let started = outcome.started();
        let details = self.wait_for_rest(id, outcome.finished, began, timeout).await?;
        Ok((started, outcome.version, details))
    }

    /// As [`Workflows::start_deployed_and_wait`], for the registered code `name`.
    ///
    /// # Errors
    /// [`StartError`]; [`StartError::is_retryable`] says whether another try can help.
    pub async fn start_code_and_wait(
        &self,
        id: &str,
        name: &str,
        input: Bytes,
        timeout: Duration,
    ) -> Result<(Started, Option<InstanceDetails>), StartError> {
        let began = tiebeam_world::now();
        let outcome = self.start_code_at_leader(id, name, input, timeout).await?;

        let started = outcome.started();
        let details = self.wait_for_rest(id, outcome.finished, began, timeout).await;
        Ok((started, details.map_err(|error| unknown(id, &error))?))
    }

    /// Starts an instance of a definition. The leader waits for its end for a part of `wait`.
    pub(crate) fn start_deployed_at_leader<'a>(
        &'a self,
        id: &'a str,
        name: &'a str,
        version: Option<u32>,
        input: Bytes,
        wait: Duration,
    ) -> BoxFuture<'a, Result<StartOutcome, StartDeployedError>> {
        Box::pin(async move {
            let answer = self.ask_leader(id, name, Target::Deployed { version }, &input, wait).await?;
            match answer.response {
                StartResponse::Started(outcome) => return Ok(*outcome),
                StartResponse::Refused(refusal) => {
                    return Err(StartDeployedError::Refused { id: id.to_owned(), refusal });
                }
                StartResponse::Declined => {}
            }

            // The definition may have been deleted or replaced since an attempt that has started the instance.
            if answer.was_tried_before
                && let Some(existing) = self.details(id).await?
                && existing.view.definition == name
                && !existing.is_code()
            {
                return Ok(StartOutcome::of(Started::Before(existing.view.status), existing.version));
            }

            let (started, version) = self.start_deployed(id, name, version, input).await?;
            Ok(StartOutcome::of(started, version))
        })
    }

    /// Starts an instance of code. The leader waits for its end for a part of `wait`.
    pub(crate) fn start_code_at_leader<'a>(
        &'a self,
        id: &'a str,
        name: &'a str,
        input: Bytes,
        wait: Duration,
    ) -> BoxFuture<'a, Result<StartOutcome, StartError>> {
        Box::pin(async move {
            self.log_missing_code(name);

            let answer = self.ask_leader(id, name, Target::Code, &input, wait).await;
            match answer.map_err(|error| unknown(id, &error))?.response {
                StartResponse::Started(outcome) => Ok(*outcome),
                StartResponse::Refused(refusal) => Err(StartError::Refused { id: id.to_owned(), refusal }),
                StartResponse::Declined => Ok(StartOutcome::of(self.start(id, name, input).await?, CODE_VERSION)),
            }
        })
    }

    /// Sends a [`StartRequest`]. One that the leader couldn't take counts as declined.
    async fn ask_leader(
        &self,
        id: &str,
        name: &str,
        target: Target,
        input: &Bytes,
        wait: Duration,
    ) -> Result<LeaderAnswer, WorkflowsError> {
        let partition = self.partition_of(id);
        let declined = || LeaderAnswer { response: StartResponse::Declined, was_tried_before: false };
        let is_too_large = id.len() + name.len() + input.len() > BATCH_BYTES_MAX;
        if is_too_large || self.cluster_version(partition).await? < ClusterVersion::V5 {
            return Ok(declined());
        }
        let Ok(_permit) = self.start_requests.try_acquire() else {
            tracing::debug!(instance = id, "too many requests to start and wait are open, starting without one");
            return Ok(declined());
        };

        let wait_ms = u64::try_from(wait.as_millis()).unwrap_or(u64::MAX);
        let request = StartRequest { id: id.to_owned(), name: name.to_owned(), target, input: input.clone(), wait_ms };
        let route = &self.routes[partition as usize];
        let answer = self.client.propose_reporting_retries(route, request.encode(), self.timeout).await;
        let answer = answer.map_err(|source| WorkflowsError::from_client(partition, source))?;

        let response = StartResponse::decode(&answer.reply);
        let response = response.map_err(|source| WorkflowsError::Decode { partition, source })?;
        Ok(LeaderAnswer { response, was_tried_before: answer.was_tried_before })
    }

    /// Waits for what is left of `timeout` since `began`, unless the instance has `finished`.
    async fn wait_for_rest(
        &self,
        id: &str,
        finished: Option<InstanceDetails>,
        began: Instant,
        timeout: Duration,
    ) -> Result<Option<InstanceDetails>, WorkflowsError> {
        if finished.is_some() {
            return Ok(finished);
        }
        let left = timeout.saturating_sub(tiebeam_world::now().since(began));
        if left.is_zero() { self.details(id).await } else { self.wait_existing(id, left).await }
    }
}

impl StartOutcome {
    pub(crate) const fn of(started: Started, version: u32) -> Self {
        let earlier_status = match started {
            Started::Now => None,
            Started::Before(status) => Some(status),
        };
        Self { earlier_status, version, finished: None }
    }

    fn started(&self) -> Started {
        self.earlier_status.map_or(Started::Now, Started::Before)
    }
}

fn unknown(id: &str, error: &WorkflowsError) -> StartError {
    StartError::Unknown { id: id.to_owned(), reason: error_chain(error) }
}
