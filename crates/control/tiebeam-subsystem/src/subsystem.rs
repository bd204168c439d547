use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;
use tiebeam_admin::Operations;
use tiebeam_api::{ClusterHealth, ExpectedGroup, NodeStatus};
#[cfg(feature = "dashboard")]
use tiebeam_dashboard::Pages;
use tiebeam_declared::{Kind, Providers};
use tiebeam_metrics::Scrape;
use tiebeam_wire::NodeId;

use crate::backup::BackupSource;
use crate::check::{Check, CheckError};
use crate::replicas::ReplicaError;
use crate::tree::Tree;
use crate::unready::Unready;

/// A part of a node, such as topics or the listener for Kafka's clients.
///
/// Its constructor takes its [`Section`](crate::Section) of the configuration, the [`Context`](crate::Context), and on a
/// core the [`Replicas`](crate::Replicas). The node then calls [`open`](Self::open) and [`supervise`](Self::supervise)
/// once, and starts the tree.
pub trait Subsystem: Send + Sync + 'static {
    /// Opens the replicas without which the node must not start. Replicas that come and go are opened by a child.
    /// Default: none.
    fn open(&self) -> BoxFuture<'_, Result<(), ReplicaError>> {
        async { Ok(()) }.boxed()
    }

    /// Adds everything that runs in the background to `tree`.
    fn supervise(&mut self, tree: &Tree);

    /// Returns whether the subsystem runs on a confined edge. There it can read only the keys of the node's own
    /// instances, and use only the [services](tiebeam_cluster::Service::admits_confined) that are open to such edges.
    /// Default: it doesn't.
    fn runs_confined(&self) -> bool {
        false
    }

    /// Makes the subsystem begin no further request, neither of its own listener nor to others, and waits a limited time
    /// for the answers. The node calls this before it stops the tree. Default: it has no such requests.
    fn finish_answers(&self) -> BoxFuture<'_, ()> {
        async {}.boxed()
    }

    /// Returns the reasons why the subsystem isn't ready. The node adds those of failing children and of replicas.
    /// Default: none.
    fn health(&self) -> Vec<Unready> {
        Vec::new()
    }

    /// Returns the checks by which the subsystem finds its problems. The node calls this once, after
    /// [`supervise`](Self::supervise). Default: none.
    fn checks(&self) -> Vec<Check> {
        Vec::new()
    }

    /// Says what would stop working if `node` stopped now, apart from Raft groups. Each sentence forbids the stop, and
    /// so does an error. Any node may be asked. Default: nothing.
    fn stop_obstacles(&self, node: NodeId) -> BoxFuture<'_, Result<Vec<String>, CheckError>> {
        let _ = node;
        async { Ok(Vec::new()) }.boxed()
    }

    /// Writes the subsystem's metrics, when `/metrics` is read. Default: none.
    fn measure(&self, scrape: &mut Scrape) {
        let _ = scrape;
    }

    /// Writes the subsystem's metrics of the whole cluster. A node that leaves their values to others has no `health`.
    /// Default: none.
    fn measure_cluster(&self, _health: Option<&ClusterHealth>, _scrape: &mut Scrape) {}

    /// Fills in the subsystem's part of the status that other nodes ask for. Default: none.
    fn describe(&self, status: &mut NodeStatus) {
        let _ = status;
    }

    /// Returns the subsystem's Raft groups in the whole cluster, so that one is missed if no node reports it. Default:
    /// none.
    fn expected_groups(&self) -> BoxFuture<'_, Vec<ExpectedGroup>> {
        async { Vec::new() }.boxed()
    }

    /// Returns the kinds of resources that users declare for the subsystem, so that the node lists them. Default: none.
    fn declared_kinds(&self) -> Vec<&'static Kind> {
        Vec::new()
    }

    /// Returns a provider for each of its kinds that the files of an application can declare.
    fn providers(&self) -> Providers {
        Providers::new()
    }

    /// Returns the subsystem's admin operations. Every node serves them, also one that holds none of its data. Default:
    /// none.
    fn operations(&self) -> Operations {
        Operations::default()
    }

    /// Returns the subsystem's pages of the dashboard. Default: none.
    #[cfg(feature = "dashboard")]
    fn pages(&self) -> Pages {
        Pages::default()
    }

    /// Returns how the subsystem's data gets into backups and out of them. Default: it stores nothing.
    fn backup(&self) -> Option<Arc<dyn BackupSource>> {
        None
    }
}
