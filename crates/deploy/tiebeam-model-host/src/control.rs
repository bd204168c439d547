//! What the coordinator and the admin operations ask nodes, in the format of [`protocol`].

use std::collections::BTreeMap;
use std::time::Duration;

use futures::StreamExt as _;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tiebeam_api::UnansweredNode;
use tiebeam_api::model::{ModelReplica, ModelReplicaState, ModelSpec};
use tiebeam_cluster::ConfinedEdges as _;
use tiebeam_cluster::{Cluster, Member};
use tiebeam_deployments::keys;
use tiebeam_kv::Kv;
use tiebeam_models::ModelError;
use tiebeam_models::declaration::Declaration;
use tiebeam_models::protocol::{self, Priority};
use tiebeam_wire::NodeId;

/// How long a node may take for a request that only reads or changes its memory.
pub(crate) const REPLY_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Control {
    /// Asks the coordinator to load a declaration that need not be stored. The reply is a [`Trial`].
    Try { declaration: Declaration, is_first: bool },
    /// Asks for a [`Report`], or none if the node loads no models.
    Report,
    /// Asks for the snapshot of a model's repository.
    Resolve(ModelSpec),
    /// Starts a replica, or updates the one with this build.
    Load { declaration: Declaration, priority: Priority, is_trial: bool },
    /// Drains the replica of a model with this build, or all of them.
    Unload { model: String, build: Option<String> },
    /// Lets the node try again at once to load this model.
    Forget(String),
}

/// The models of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Report {
    pub(crate) node: String,
    pub(crate) budget_bytes: u64,
    pub(crate) reserved_bytes: u64,
    pub(crate) replicas: Vec<ReplicaReport>,
    pub(crate) failures: Vec<FailureReport>,
    /// `None` if the node's release knows neither `placement` nor `env`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) attributes: Option<NodeAttributes>,
    /// Whether an administrator has drained the node. The receiver fills this in.
    #[serde(skip)]
    pub(crate) is_drained: bool,
}

/// The settings by which a model's `placement` selects a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct NodeAttributes {
    pub(crate) zone: String,
    pub(crate) labels: BTreeMap<String, String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ReplicaReport {
    pub(crate) model: String,
    pub(crate) build: String,
    pub(crate) version: String,
    pub(crate) state: ModelReplicaState,
    pub(crate) memory_bytes: u64,
    pub(crate) is_pinned: bool,
    /// Whether its declaration isn't known to be stored.
    pub(crate) is_trial: bool,
    pub(crate) requests: u64,
    /// 0 while it is in use.
    pub(crate) idle_ms: u64,
    /// Whether it has had a request in the last moments.
    pub(crate) is_called: bool,
    pub(crate) downloaded_bytes: u64,
    pub(crate) load_ms: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct FailureReport {
    pub(crate) model: String,
    pub(crate) build: String,
    pub(crate) error: String,
    /// Whether it is too early for another attempt.
    pub(crate) is_paused: bool,
    /// Whether the last attempt to load has failed. Otherwise the error is of the past.
    pub(crate) is_unresolved: bool,
}

/// The replicas of a declaration with the names of their nodes, or why it has none.
pub(crate) type Trial = Result<Vec<(String, ReplicaReport)>, String>;

/// The reports of the nodes that load models.
#[derive(Clone, Debug, Default)]
pub(crate) struct Reports {
    pub(crate) by_node: Vec<(NodeId, Report)>,
    pub(crate) unanswered: Vec<(NodeId, UnansweredNode)>,
}

impl Reports {
    /// Marks the drained nodes. If the key store doesn't answer, their models stay for now.
    pub(crate) async fn with_drains(mut self, kv: &Kv) -> Self {
        if let Ok(Ok(drained)) = tiebeam_world::timeout(REPLY_TIMEOUT, kv.list(keys::DRAINED)).await {
            for (node, report) in &mut self.by_node {
                report.is_drained = drained.iter().any(|pair| keys::drained_node(&pair.key) == Some(*node));
            }
        }
        self
    }
}

impl ReplicaReport {
    pub(crate) fn view(&self, node: &str) -> ModelReplica {
        let mut view = ModelReplica::default();
        view.node = node.to_owned();
        view.version = self.version.clone();
        view.state = self.state;
        view.requests = self.requests;
        view
    }
}

pub(crate) async fn ask<A: DeserializeOwned>(
    cluster: &Cluster,
    node: NodeId,
    request: &Control,
    timeout: Duration,
) -> Result<A, ModelError> {
    Ok(protocol::ask(cluster, node, protocol::encode(request, b""), timeout).await??.0)
}

/// Asks all nodes that are up, each for as long as `timeout` says.
pub(crate) async fn reports(cluster: &Cluster, timeout: impl Fn(NodeId) -> Duration) -> Reports {
    let ask_member = |member: Member| {
        let cluster = cluster.clone();
        let timeout = timeout(member.node);
        async move { (ask::<Option<Report>>(&cluster, member.node, &Control::Report, timeout).await, member) }
    };
    let requests: Vec<_> = cluster.members().into_iter().filter(|member| member.live).map(ask_member).collect();

    let mut reports = Reports::default();
    for (report, Member { node, name, .. }) in futures::stream::iter(requests).buffered(128).collect::<Vec<_>>().await {
        match report {
            Ok(report) => reports.by_node.extend(report.map(|report| (node, report))),
            Err(_) if cluster.is_confined(node) => tracing::debug!(%node, "node is confined, and runs no models"),
            Err(error) => {
                tracing::debug!(%node, %error, "node gave no report about its models");
                reports.unanswered.push((node, UnansweredNode { node: name, reason: error.to_string() }));
            }
        }
    }
    reports
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_and_reports_match_golden_bytes() {
        let unload = Control::Unload { model: "m".into(), build: None };
        let requests = serde_json::to_string(&[Control::Report, unload, Control::Forget("m".into())]).unwrap();
        assert_eq!(requests, r#"["report",{"unload":{"model":"m","build":null}},{"forget":"m"}]"#);
        let golden = concat!(
            r#"{"node":"edge-1","budget_bytes":2,"reserved_bytes":1,"replicas":[{"model":"m","build":"0f","version":"1","#,
            r#""state":"ready","memory_bytes":1,"is_pinned":true,"is_trial":false,"requests":3,"idle_ms":4,"#,
            r#""is_called":true,"downloaded_bytes":5,"load_ms":6}],"failures":[{"model":"n","build":"1f","error":"no","is_paused":true,"#,
            r#""is_unresolved":true}]}"#
        );
        assert_eq!(serde_json::to_string(&serde_json::from_str::<Report>(golden).unwrap()).unwrap(), golden);
    }

    #[test]
    fn report_with_attributes_matches_golden_bytes() {
        let golden = concat!(
            r#"{"node":"edge-1","budget_bytes":2,"reserved_bytes":0,"replicas":[],"failures":[],"#,
            r#""attributes":{"zone":"a","labels":{"gpu":"yes"}}}"#
        );
        assert_eq!(serde_json::to_string(&serde_json::from_str::<Report>(golden).unwrap()).unwrap(), golden);
    }
}
