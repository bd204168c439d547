//! The addresses at which listeners offer a deployment. Each is a key of presence, and so disappears with its node.

use std::net::SocketAddr;

use tiebeam_admin::{Call, Operations, Problem};
use tiebeam_api::operations::ListDeploymentAddresses;
use tiebeam_cluster::Cluster;
use tiebeam_deployments::RouteClaim;

use crate::gateway::Gateway;

impl Gateway {
    /// Returns where the running nodes offer a deployment: URLs for its `[expose]`, and `ADDRESS:PORT` for its `[tcp]`.
    /// It reads this node's memory, and returns nothing for an unknown name.
    #[must_use]
    pub fn addresses(&self, deployment: &str) -> Vec<String> {
        addresses(self.cluster(), deployment)
    }
}

/// Returns the operation that lists addresses. Every node serves it, also one without a listener.
#[must_use]
pub fn operations(gateway: &Gateway) -> Operations {
    Operations::default().with_state(gateway, list)
}

async fn list(gateway: Gateway, _: Call, request: ListDeploymentAddresses) -> Result<Vec<String>, Problem> {
    Ok(gateway.addresses(&request.name))
}

/// As [`Gateway::addresses`].
#[must_use]
pub fn addresses(cluster: &Cluster, deployment: &str) -> Vec<String> {
    cluster.presence().topic(topic(deployment)).by_key().into_keys().collect()
}

/// Begins the name of the topic of presence that has the addresses of a deployment.
pub const ADDRESSES_PREFIX: &str = "tiebeam/addresses/";

pub(super) fn topic(deployment: &str) -> String {
    format!("{ADDRESSES_PREFIX}{deployment}")
}

/// Returns where clients reach a bound address. For all interfaces, that is where other nodes reach this one.
pub(super) fn advertised(cluster: &Cluster, bound: SocketAddr) -> SocketAddr {
    match cluster.address_of(cluster.node()) {
        Some(own) if bound.ip().is_unspecified() => SocketAddr::new(own.ip(), bound.port()),
        _ => bound,
    }
}

pub(super) fn url(scheme: &str, address: SocketAddr, claim: &RouteClaim) -> String {
    let prefix = &claim.prefix;
    match (&claim.host, scheme, address.port()) {
        (Some(host), "http", 80) | (Some(host), "https", 443) => format!("{scheme}://{host}{prefix}"),
        (Some(host), _, port) => format!("{scheme}://{host}:{port}{prefix}"),
        (None, ..) => format!("{scheme}://{address}{prefix}"),
    }
}
