//! Serves [`StartRequest`]s beside the leader of the instance's partition.
//!
//! The leader starts the instance as any client does, so it reads the definition through a quorum, and sees each
//! deployment and deletion that was acknowledged before. Only those round trips are between cores.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tiebeam_log::{BatchedReply, StateMachine};
use tiebeam_world::error_chain;
use tokio::sync::Semaphore;

use crate::client::{StartDeployedError, StartError, Started, Workflows};
use crate::query::{Answer, CODE_VERSION, InstanceDetails, Query};
use crate::replica::Replica;
use crate::start_request::{self, StartOutcome, StartRequest, StartResponse, Target};

/// How long after its arrival a request waits for the end of its instance. A client repeats a request that takes 2 s.
const WAIT_MAX: Duration = Duration::from_secs(1);

/// The maximum number of requests that wait in one partition, since each entry wakes all of them. Further ones are
/// answered after their start, and their clients wait by a query.
const WAITERS_MAX: usize = 64;

/// Cheap to clone.
#[derive(Clone)]
pub(super) struct StartServer<R> {
    replica: R,
    term: u64,
    /// `None` if the registry has no client.
    workflows: Option<Workflows>,
    waiters: Arc<Semaphore>,
}

/// Why a start has no instance to wait for.
#[derive(Debug, thiserror::Error)]
enum StartFailure {
    #[error(transparent)]
    Code(#[from] StartError),
    #[error(transparent)]
    Deployed(#[from] StartDeployedError),
}

impl<R: Replica> StartServer<R> {
    pub(super) fn new(replica: R, term: u64, workflows: Option<Workflows>) -> Self {
        Self { replica, term, workflows, waiters: Arc::new(Semaphore::new(WAITERS_MAX)) }
    }

    /// Answers a [`StartRequest`], or gives back a command that isn't one.
    pub(super) fn serve(&self, command: Bytes) -> Result<BatchedReply, Bytes> {
        if command.first() != Some(&start_request::VERSION) {
            return Err(command);
        }

        let server = self.clone();
        let answer = async move {
            // After an error the client repeats its request, and knows that the instance may exist.
            let response = server.answer(&command).await.map_err(|failure| error_chain(&failure))?;
            Ok(response.encode())
        };
        // A start parses its input, which may be large.
        Ok(Box::pin(tiebeam_world::shards::on_workers("workflow.start", Box::pin(answer))))
    }

    /// Fails only if the instance may have been started.
    async fn answer(&self, command: &[u8]) -> Result<StartResponse, StartFailure> {
        let arrived_at = tiebeam_world::now();
        let (Some(workflows), Ok(request)) = (&self.workflows, StartRequest::decode(command)) else {
            tracing::debug!("start is left to its client: this engine has no client, or can't decode the request");
            return Ok(StartResponse::Declined);
        };

        let (started, version) = match start(workflows, &request).await {
            Ok(started) => started,
            Err(failure) => return failure.into_response(&request.id),
        };

        let wait = Duration::from_millis(request.wait_ms).min(WAIT_MAX);
        let left = wait.saturating_sub(tiebeam_world::now().since(arrived_at));
        let finished = tokio::select! {
            biased;
            // Another leader may have made the start, and this replica may still have an earlier instance with that id.
            () = self.replica.wait_until_deposed(self.term) => None,
            finished = tiebeam_world::timeout(left, self.wait_until_finished(request.id)) => finished.ok().flatten(),
        };
        Ok(StartResponse::Started(Box::new(StartOutcome { finished, ..StartOutcome::of(started, version) })))
    }

    /// Returns `None` if too many requests wait, or if the instance is stuck: this replica may not know that it runs
    /// again.
    async fn wait_until_finished(&self, id: String) -> Option<InstanceDetails> {
        let _permit = self.waiters.try_acquire().ok()?;
        let query = Query::Outcome { id }.encode();

        let mut applied = 0;
        let answer = loop {
            applied = self.replica.applied_past(applied).await;
            if let Some(answer) = self.replica.read(|partition| partition.peek(&query)) {
                break answer;
            }
        };

        match Answer::decode(&answer) {
            Ok(Answer::Details(Some(details))) if details.view.status.is_finished() => Some(*details),
            _ => None,
        }
    }
}

impl StartFailure {
    /// Returns itself if the instance may have been started.
    fn into_response(self, id: &str) -> Result<StartResponse, Self> {
        match self {
            Self::Code(StartError::Refused { refusal, .. })
            | Self::Deployed(StartDeployedError::Refused { refusal, .. }) => Ok(StartResponse::Refused(refusal)),
            Self::Code(ref error) if error.may_have_been_done() => Err(self),
            Self::Deployed(ref error) if error.may_have_been_done() => Err(self),
            Self::Code(_) | Self::Deployed(_) => {
                // The error may quote the input.
                tracing::debug!(instance = id, "start is left to its client: its definition or input isn't usable");
                Ok(StartResponse::Declined)
            }
        }
    }
}

async fn start(workflows: &Workflows, request: &StartRequest) -> Result<(Started, u32), StartFailure> {
    let StartRequest { id, name, target, input, .. } = request;
    match *target {
        Target::Code => Ok((workflows.start(id.as_str(), name, input.clone()).await?, CODE_VERSION)),
        Target::Deployed { version } => Ok(workflows.start_deployed(id, name, version, input.clone()).await?),
    }
}
