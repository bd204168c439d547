use std::collections::BTreeMap;
use std::net::SocketAddr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A service, as one node sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ServiceView {
    /// The name under which its instances have registered.
    pub service: String,
    /// The number of its instances, healthy or not.
    pub instances: usize,
    /// The number of instances that pass their checks.
    pub passing: usize,
}

/// An instance of a service, as one node sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct InstanceView {
    /// Its id, which is unique only within its node.
    pub id: String,
    /// The node at which it is registered.
    pub node: u64,
    /// Its pid, if it is an actor.
    pub actor: Option<String>,
    /// Its network address, if it has one.
    pub address: Option<String>,
    /// Its version; the format is its own.
    pub version: String,
    /// The zone of the instance, by default that of its node; empty if neither has one.
    pub zone: String,
    /// Its share of the calls, relative to other instances.
    pub weight: u32,
    /// Further properties of the instance.
    pub metadata: BTreeMap<String, String>,
    /// `passing`, `warning` or `critical`.
    pub condition: String,
    /// The result of its worst check.
    pub reason: String,
    /// When its condition last changed, in milliseconds since 1970.
    pub since_ms: i64,
}

/// An instance of a service that runs outside the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewInstance {
    /// The IP address and the port at which it serves.
    pub address: SocketAddr,
    /// Its version; the format is its own.
    #[serde(default)]
    pub version: String,
    /// Its zone; default: that of the node.
    pub zone: Option<String>,
    /// Its share of the calls, relative to other instances; default 1.
    pub weight: Option<u32>,
    /// Further properties of the instance.
    #[serde(default)]
    pub metadata: BTreeMap<String, String>,
    /// `tcp` checks that it accepts connections. A path checks that it answers with 200.
    pub check: Option<String>,
}
