//! Asks the orchestrator, from any node.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use serde::de::DeserializeOwned;
use tiebeam_admin::Problem;
use tiebeam_api::deployment::{
    CommandRunView, DeploymentDetails, DeploymentVersionView, DeploymentView, HostView, NAME_BYTES_MAX,
};
use tiebeam_deployments::{Deployment, Outline, Question, Request, Supply, Version, describe_workload, keys};
use tiebeam_gateway::{Wake, WakeError};
use tiebeam_subsystem::{Context, OrchestratorClient};
use tiebeam_wire::ClusterVersion;
use tiebeam_world::{error_chain, now};

use crate::records::Records;
use crate::store::DEPLOYMENTS;

/// How long a question is repeated. That is enough for an election and the first reports to the new orchestrator.
const QUESTION_TIMEOUT: Duration = Duration::from_secs(12);
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// How long the orchestrator may take to accept a request to wake a deployment.
const WAKE_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns the function by which this node's gateway starts a deployment that was scaled to zero.
#[must_use]
pub fn wake(context: &Context) -> Wake {
    let client = Client::new(context);
    Arc::new(move |name| client.clone().wake(name).boxed())
}

/// Reads the state of deployments. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Client {
    pub(crate) context: Context,
    orchestrator: OrchestratorClient,
}

impl Client {
    pub(crate) fn new(context: &Context) -> Self {
        Self { context: context.clone(), orchestrator: OrchestratorClient::new(context.cluster.clone()) }
    }

    /// Returns the records, unless the cluster may have nodes that don't know deployments.
    pub(crate) fn records(&self) -> Result<Records<'_>, Problem> {
        if self.context.cluster.version() < ClusterVersion::V3 {
            return Err(Problem::conflict("deployments need cluster version 3; hint: tiebeam upgrade finalize"));
        }
        Ok(Records(&self.context))
    }

    pub(crate) async fn deployments(&self) -> Result<Vec<DeploymentView>, Problem> {
        self.ask(&Question::Deployments).await
    }

    pub(crate) async fn hosts(&self) -> Result<Vec<HostView>, Problem> {
        self.ask(&Question::Hosts).await
    }

    pub(crate) async fn details(&self, name: &str) -> Result<Option<DeploymentDetails>, Problem> {
        let details: Option<DeploymentDetails> = self.ask(&Question::Details(name.to_owned())).await?;
        let Some(mut details) = details else {
            // The orchestrator doesn't describe an unreadable deployment, which must not look like a deleted one.
            self.context.store(&DEPLOYMENTS).read(name).await?.decode::<Deployment>()?;
            return Ok(None);
        };
        details.versions = self.records()?.versions(name).await?.into_iter().rev().map(version_view).collect();
        let record: Option<Deployment> = self.context.store(&DEPLOYMENTS).read(name).await?.decode()?;
        let mut digests = record.map(|record| record.image_digests).unwrap_or_default();
        for version in &mut details.versions {
            version.image_digest = digests.remove(&version.version);
        }
        Ok(Some(details))
    }

    /// Returns the runs of a deployment's commands, the unfinished ones with their nodes.
    pub(crate) async fn runs_with_nodes(&self, name: &str) -> Result<Vec<CommandRunView>, Problem> {
        let details: Option<DeploymentDetails> = self.ask(&Question::Details(name.to_owned())).await?;
        Ok(details.map(|details| details.runs).unwrap_or_default())
    }

    async fn ask<T: DeserializeOwned>(&self, question: &Question) -> Result<T, Problem> {
        self.records()?;
        let body = bytes::Bytes::from(serde_json::to_vec(question).map_err(Problem::internal)?);
        let deadline = now() + QUESTION_TIMEOUT;
        loop {
            match self.orchestrator.send(body.clone(), deadline.since(now()).max(RETRY_PAUSE)).await {
                Ok(answer) => return serde_json::from_slice(&answer).map_err(Problem::internal),
                Err(reason) if now() + RETRY_PAUSE < deadline => {
                    tracing::debug!(%reason, "orchestrator can't be asked, retrying");
                    tiebeam_world::sleep(RETRY_PAUSE).await;
                }
                Err(reason) => return Err(Problem::unavailable(format!("the orchestrator can't be asked: {reason}"))),
            }
        }
    }

    async fn wake(self, name: String) -> Result<(), WakeError> {
        if name.len() > NAME_BYTES_MAX {
            return Err(WakeError::Unknown);
        }
        let unavailable = |error: &dyn std::error::Error| WakeError::Unavailable(error_chain(error));
        let record = self.context.kv.get(&keys::deployment(&name)).await.map_err(|error| unavailable(&error))?;
        let record = record.ok_or(WakeError::Unknown)?;
        // The error of serde may quote a variable of the deployment.
        let unreadable = |_| WakeError::Unavailable(format!("key {} can't be decoded", record.key));
        let outline = Outline::decode(&record.value).map_err(unreadable)?;
        match outline.supply {
            Supply::Deleted => Err(WakeError::Unknown),
            Supply::Stopped => Err(WakeError::Stopped),
            Supply::Constant => Ok(()),
            Supply::OnDemand => {
                let body = serde_json::to_vec(&Request::Wake(name)).map_err(|error| unavailable(&error))?;
                self.orchestrator.send(body.into(), WAKE_TIMEOUT).await.map(drop).map_err(WakeError::Unavailable)
            }
        }
    }
}

fn version_view(Version { number, spec, by, at_ms }: Version) -> DeploymentVersionView {
    let mut view = DeploymentVersionView::default();
    view.version = number;
    view.by = by;
    view.at_ms = at_ms;
    view.runs = describe_workload(&spec);
    view
}
