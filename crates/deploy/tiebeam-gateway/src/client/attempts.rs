//! Selects the instances for one call, and decides whether it is repeated.

use std::time::Duration;

use tiebeam_cluster::services::{Instance, Outcome, SelectedInstance};
use tiebeam_wire::Instant;

use super::DeploymentClient;
use crate::endpoint::streams_http;
use crate::error::DeploymentCallError as Error;
use crate::message::Failure;

/// The maximum number of instances that may be lost during one idempotent call. The call itself may be what ends them.
/// After that the call fails.
const LOSSES_MAX: u32 = 3;

/// The shortest timeout that counts against a worker. Otherwise one impatient caller would open the breakers for all.
const FAILING_TIMEOUT_MIN: Duration = Duration::from_secs(5);

/// The attempts of one call.
pub(crate) struct Attempts<'a> {
    client: &'a DeploymentClient,
    pub(crate) deadline: Instant,
    pub(crate) is_idempotent: bool,
    /// When the wait for an instance ends, once it has begun.
    wait_deadline: Option<Instant>,
    tried: Vec<Instance>,
    /// Why the last instance didn't take the call.
    refusal: Option<String>,
    losses: Vec<Error>,
}

pub(crate) struct Attempt {
    pub(crate) instance: Instance,
    selected: SelectedInstance,
    begun: Instant,
}

impl<'a> Attempts<'a> {
    pub(crate) fn new(client: &'a DeploymentClient) -> Self {
        Self {
            client,
            deadline: tiebeam_world::now() + client.timeout,
            is_idempotent: client.is_idempotent,
            wait_deadline: None,
            tried: Vec::new(),
            refusal: None,
            losses: Vec::new(),
        }
    }

    /// Selects an instance, and waits for one if necessary.
    pub(crate) async fn begin(&mut self) -> Result<Attempt, Error> {
        tiebeam_world::consume_budget().await;
        loop {
            let begun = tiebeam_world::now();
            if begun < self.deadline
                && let Ok(selected) = self.client.route.balancer.choose_another(b"", &self.tried)
            {
                return Ok(Attempt { instance: selected.instance(), selected, begun });
            }
            self.tried.clear();
            let until = *self.wait_deadline.get_or_insert_with(|| begun + self.client.wait_timeout);
            let waited = Box::pin(self.client.wait(until.min(self.deadline), self.refusal.clone())).await;
            if let Err(error) = waited {
                tracing::debug!(deployment = self.client.route.service, %error, "call has found no instance");
                return Err(self.give_up(error));
            }
        }
    }

    /// Records a failure. Returns the error of the call unless another attempt may follow.
    pub(crate) fn fail(&mut self, attempt: Attempt, failure: Failure) -> Result<(), Error> {
        let Attempt { instance, selected, begun } = attempt;
        selected.report(outcome(&instance, &failure, tiebeam_world::now().since(begun)));

        let deployment = &self.client.route.service;
        match failure {
            Failure::Busy(why) | Failure::Unreachable(why) => {
                tracing::debug!(
                    deployment,
                    instance = %instance.id,
                    node = %instance.node,
                    why,
                    "instance doesn't take the call, trying another"
                );
                self.refusal = Some(format!("instance {} on node {}: {why}", instance.id, instance.node.0));
            }
            failure
                if failure.may_be_transient_loss()
                    && self.is_idempotent
                    && self.losses.len() + 1 < LOSSES_MAX as usize =>
            {
                tracing::debug!(
                    deployment,
                    instance = %instance.id,
                    node = %instance.node,
                    %failure,
                    "instance was lost during an idempotent call, repeating it"
                );
                self.losses.push(self.client.error(&instance, failure));
            }
            failure => {
                // Not the failure's text, which an instance may have made of the request.
                tracing::debug!(
                    deployment,
                    instance = %instance.id,
                    node = %instance.node,
                    is_timeout = failure == Failure::Timeout,
                    is_lost = matches!(failure, Failure::Lost(_)),
                    "call has failed, and isn't repeated"
                );
                return Err(self.give_up(self.client.error(&instance, failure)));
            }
        }
        self.tried.push(instance);
        Ok(())
    }

    /// After a loss, the caller must not be told that nothing was done.
    fn give_up(&mut self, error: Error) -> Error {
        self.losses.pop().filter(|_| !error.may_have_been_done()).unwrap_or(error)
    }
}

impl Attempt {
    pub(crate) fn succeed(self) -> Instance {
        self.selected.report(Outcome::Success);
        self.instance
    }
}

/// Returns what a failure after `took` says about the health of its instance.
fn outcome(instance: &Instance, failure: &Failure, took: Duration) -> Outcome {
    match failure {
        Failure::Worker(_) => Outcome::Success,
        Failure::Unreachable(_) => Outcome::Failure,
        // One path of a server may be slow or broken while the others work. Health checks find a server that hangs.
        Failure::Lost(_) | Failure::Timeout if streams_http(instance) => Outcome::Ignored,
        Failure::Lost(_) => Outcome::Failure,
        Failure::Timeout if took >= FAILING_TIMEOUT_MIN => Outcome::Failure,
        Failure::Timeout | Failure::Busy(_) | Failure::Invalid(_) => Outcome::Ignored,
    }
}
