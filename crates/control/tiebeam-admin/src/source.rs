//! What the server needs from the node.

use std::sync::Arc;

use futures::future::BoxFuture;
use tiebeam_api::operation::Audit;
use tiebeam_api::problems::{ClusterProblem, ProblemList};
use tiebeam_api::{
    AuditEntry, ClusterHealth, ClusterView, CoreChange, ExpectedGroup, Health, NodeStatus, PipelineView,
    RecoveryRequest, RecoveryView, StateChecksum, StopCheck, UpgradeView,
};
use tiebeam_cluster::{Inspect, Services};
use tiebeam_kv_client::Kv;
use tiebeam_metrics::Scrape;
use tiebeam_rights::{RecentAudit, Rights};
use tiebeam_wire::NodeId;

use crate::access::{AccessControl, Caller};
use crate::availability::Availability;
use crate::client_gate::ClientGate;
use crate::problem::Problem;

const NO_VERSION: &str = "this node keeps no cluster version";

/// What the admin API needs from the node.
pub trait Source: Send + Sync + 'static {
    /// Returns whether the node is ready and live.
    fn health(&self) -> Health;
    /// As [`health`](Self::health), with the errors behind the reasons, which may be secret. Default: the same.
    fn health_with_causes(&self) -> Health {
        self.health()
    }
    /// Returns whether the node can serve. Default: it always can.
    fn availability(&self) -> Availability {
        Availability::default()
    }
    /// Returns whether the node serves clients. Default: it always does.
    fn client_gate(&self) -> ClientGate {
        ClientGate::default()
    }
    /// Returns the node's status.
    fn status(&self) -> NodeStatus;
    /// Returns the names by which browsers may address the node, beside those of its machine. Default: none.
    fn host_names(&self) -> Vec<String> {
        Vec::new()
    }
    /// Returns who may use the node's HTTP address from other machines. Default: nobody can sign in.
    fn access(&self) -> AccessControl {
        AccessControl::default()
    }
    /// Returns the users, ACLs and quotas that are stored in the cluster. Default: none.
    fn rights(&self) -> Option<Rights> {
        None
    }
    /// Returns the newest entries of the audit log, which other listeners may add to. Default: the server has its own.
    fn recent_audit(&self) -> RecentAudit {
        RecentAudit::default()
    }
    /// Fails if an audit entry couldn't be stored now. The change is refused then. Default: succeeds.
    fn check_audit(&self) -> BoxFuture<'_, Result<(), Problem>> {
        Box::pin(async { Ok(()) })
    }
    /// Stores the audit entry of an answered request. The caller gets the answer when this returns. Default: nothing.
    fn record_audit<'a>(&'a self, _caller: &'a Caller, _audit: Audit, _entry: AuditEntry) -> BoxFuture<'a, ()> {
        Box::pin(async {})
    }
    /// Stores the audit entry of a request that has ended without an answer. Default: nothing.
    fn record_abandoned(&self, _entry: &AuditEntry) {}
    /// Writes the metrics that aren't part of the node's status.
    fn measure(&self, scrape: &mut Scrape);
    /// Writes the metrics that subsystems derive from [`health_for_metrics`](Self::health_for_metrics). Default: none.
    fn measure_cluster(&self, _health: Option<&ClusterHealth>, _scrape: &mut Scrape) {}
    /// Returns the JSON report of an application on this node; none if it doesn't run here.
    fn app(&self, name: &str) -> Option<String>;
    /// Returns all of the cluster's keys, secrets too. Requests reach them through [`GuardedKeys`](crate::GuardedKeys).
    fn keys(&self) -> KeyAccess;
    /// Returns the actors of all nodes.
    fn actors(&self) -> Inspect;
    /// Returns the services of all nodes.
    fn services(&self) -> Services;
    /// Returns the pipelines that run on this node. Default: none.
    fn pipelines(&self) -> Vec<PipelineView> {
        Vec::new()
    }
    /// Finds a node by its name or id. With none, returns this node.
    ///
    /// # Errors
    /// Status 409 if the name is ambiguous.
    fn member(&self, of: Option<&str>) -> Result<Option<NodeId>, Problem>;
    /// Transfers the leadership of this node's groups to other nodes.
    fn transfer_leadership(&self) -> BoxFuture<'_, ()>;
    /// Adds, replaces or removes a core node. Returns the reason if that is refused.
    fn change_cores(&self, change: CoreChange) -> BoxFuture<'_, Result<(), String>>;
    /// Returns the cluster's version and what its nodes support. Default: an error that says that it has none.
    fn upgrade_status(&self) -> BoxFuture<'_, Result<UpgradeView, String>> {
        Box::pin(async { Err(NO_VERSION.to_owned()) })
    }
    /// Raises the cluster's version to the newest. Returns the reason if that is refused, as it is by default.
    fn finalize_upgrade(&self) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async { Err(NO_VERSION.to_owned()) })
    }
    /// Plans or carries out the recovery from a lost majority. Default: refused.
    fn recover(&self, _request: RecoveryRequest) -> BoxFuture<'_, Result<RecoveryView, Problem>> {
        Box::pin(async { Err(Problem::not_found("this node has no replicas to recover")) })
    }
    /// Computes the checksums of this node's replicas. Default: none.
    fn state_checksums(&self) -> BoxFuture<'_, Vec<StateChecksum>> {
        Box::pin(async { Vec::new() })
    }
    /// Returns the cluster as this node sees it. Asks the other members, and waits for them for a limited time.
    fn cluster(&self) -> BoxFuture<'_, ClusterView>;
    /// Returns the Raft groups that ought to exist. Wakes no replica of a partition. Default: none.
    fn expected_groups(&self) -> BoxFuture<'_, Vec<ExpectedGroup>> {
        Box::pin(async { Vec::new() })
    }
    /// Returns the health of the cluster for the metrics, which may be some seconds old; none if this node leaves them
    /// to others, as it does by default.
    fn health_for_metrics(&self) -> BoxFuture<'_, Option<Arc<ClusterHealth>>> {
        Box::pin(async { None })
    }
    /// Returns the health of the cluster. Asks the other members, as [`cluster`](Self::cluster) does.
    fn cluster_health(&self) -> BoxFuture<'_, ClusterHealth> {
        Box::pin(async move {
            let (view, expected) = futures::future::join(self.cluster(), self.expected_groups()).await;
            ClusterHealth::assess(&view, &expected)
        })
    }
    /// Runs all checks, and returns the problems with their causes. Default: those of the cluster's health.
    fn fresh_problems(&self) -> BoxFuture<'_, ProblemList> {
        Box::pin(async move {
            let mut list = ProblemList::default();
            list.problems = self.cluster_health().await.problems.iter().map(ClusterProblem::from).collect();
            list
        })
    }
    /// As [`fresh_problems`](Self::fresh_problems), but the list may be a second or two old. For pages.
    fn problems(&self) -> BoxFuture<'_, Arc<ProblemList>> {
        Box::pin(async move { Arc::new(self.fresh_problems().await) })
    }
    /// Ends the problem of an edge that is down, given its name or id. Default: refused.
    fn dismiss_node(&self, _node: String) -> BoxFuture<'_, Result<(), Problem>> {
        Box::pin(async { Err(Problem::not_found("this node remembers no edges")) })
    }
    /// Checks whether `node` can be stopped now. Default: by the Raft groups alone.
    fn can_stop(&self, node: NodeId) -> BoxFuture<'_, StopCheck> {
        Box::pin(async move { self.cluster_health().await.can_stop(node.0) })
    }
}

/// A client of the key store, and the prefixes that requests must not change.
#[derive(Clone, Debug)]
pub struct KeyAccess {
    /// The client of the key store. It checks no rights.
    pub kv: Kv,
    /// The prefixes of keys that only the cluster itself may change.
    pub reserved_prefixes: &'static [&'static str],
}
