//! An instance of a service: what its owner registers, and how other nodes see it.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tiebeam_actor::Pid;
use tiebeam_registry::replicated::ClusterRegistryError;
use tiebeam_wire::{Incarnation, NodeId};

use crate::balancer::InstanceName;
use crate::check::Check;
use crate::health::{Condition, Health};

/// The maximum number of instances that one node registers. Further ones are refused.
pub const INSTANCES_MAX: usize = 1_000;
/// The maximum number of checks of an instance.
pub const CHECKS_MAX: usize = 8;
/// The maximum size of an instance's metadata: the bytes of all names and values together.
pub const METADATA_BYTES_MAX: usize = 1_024;

/// Describes an instance to register.
#[derive(Clone, Debug)]
pub struct InstanceSpec {
    pub(crate) service: String,
    pub(crate) id: String,
    pub(crate) details: Details,
    /// `None` selects the zone of the node.
    pub(crate) zone: Option<String>,
    pub(crate) checks: Vec<Check>,
    /// `None` selects the setting of the node.
    pub(crate) when_cut_off: Option<WhenCutOff>,
}

/// Describes an instance and its health.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Details {
    /// The instance's version, in any format. Empty if it has none.
    pub version: String,
    /// An address at which the instance can be reached without actors.
    pub address: Option<SocketAddr>,
    /// The instance's zone. Empty if neither the instance nor its node has one.
    pub zone: String,
    /// The instance's share of the calls, relative to other weights. With 0 it gets none.
    pub weight: u32,
    /// Additional names and values.
    pub metadata: BTreeMap<String, String>,
    /// The result of its checks.
    pub health: Health,
}

/// Describes an instance as this node sees it. Cloning is cheap.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Instance {
    /// The name of the service that the instance provides.
    pub service: Arc<str>,
    /// The instance's id. Instances with the same id on different nodes are distinct.
    pub id: String,
    /// The node that registered it.
    pub node: NodeId,
    /// The incarnation of that node.
    pub incarnation: Incarnation,
    /// The instance's actor, if it is one.
    pub actor: Option<Pid>,
    /// The instance's description and health.
    pub details: Arc<Details>,
}

/// Describes why an instance could not be registered.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RegisterError {
    /// The id is already registered on this node by another living owner.
    #[error("instance {id:?} of service {service:?} is registered on this node already")]
    Taken {
        /// The name of the service that was to get the instance.
        service: String,
        /// The instance id that is in use.
        id: String,
    },
    /// A part of the description is invalid.
    #[error("instance {id:?} of service {service:?} can't be registered: {why}")]
    Unusable {
        /// The name of the service that was to get the instance.
        service: String,
        /// The id of the refused instance.
        id: String,
        /// The problem, and the permitted values.
        why: &'static str,
    },
    /// This node has its maximum number of instances.
    #[error("this node already has {limit} instances, the limit")]
    TooMany {
        /// How many instances a node may register, of all services together.
        limit: usize,
    },
    /// The registry refused the instance.
    #[error(transparent)]
    Share(#[from] ClusterRegistryError),
}

impl RegisterError {
    /// Returns whether the same request can succeed later.
    #[must_use]
    pub const fn is_retryable(&self) -> bool {
        match self {
            Self::Share(error) => error.is_retryable(),
            Self::Taken { .. } | Self::TooMany { .. } => true,
            _ => false,
        }
    }
}

impl InstanceSpec {
    /// Describes an instance of weight 1 in the zone of its node, without version, address, metadata and checks.
    #[must_use]
    pub fn new(service: impl Into<String>, id: impl Into<String>) -> Self {
        let health = Health { condition: Condition::Passing, reason: String::new(), since_ms: 0 };
        let version = String::new();
        let zone = String::new();
        let metadata = BTreeMap::new();
        let details = Details { version, address: None, zone, weight: 1, metadata, health };
        let zone = None;
        let checks = Vec::new();
        let when_cut_off = None;
        Self { service: service.into(), id: id.into(), details, zone, checks, when_cut_off }
    }

    /// Sets the version; at most 64 bytes.
    #[must_use]
    pub fn version(mut self, version: impl Into<String>) -> Self {
        self.details.version = version.into();
        self
    }

    /// Sets an address at which the instance can be reached without actors.
    #[must_use]
    pub const fn address(mut self, address: SocketAddr) -> Self {
        self.details.address = Some(address);
        self
    }

    /// Sets a zone that differs from the node's; at most 64 bytes.
    #[must_use]
    pub fn zone(mut self, zone: impl Into<String>) -> Self {
        self.zone = Some(zone.into());
        self
    }

    /// Sets the weight, up to 1,000. An instance of weight 0 gets no calls.
    #[must_use]
    pub const fn weight(mut self, weight: u32) -> Self {
        self.details.weight = weight;
        self
    }

    /// Adds metadata, and replaces an earlier value of the same name.
    #[must_use]
    pub fn metadata(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.details.metadata.insert(name.into(), value.into());
        self
    }

    /// Adds a check. The worst result of all checks determines the condition of the instance.
    #[must_use]
    pub fn check(mut self, check: Check) -> Self {
        self.checks.push(check);
        self
    }

    /// Sets what happens when the node is cut off from the majority. Default:
    /// `when_cut_off` of the node's configuration. [`WhenCutOff::Stop`] requires an actor that was started
    /// by a [`Supervisor`](tiebeam_actor::Supervisor); otherwise the registration fails.
    #[must_use]
    pub fn when_cut_off(self, when_cut_off: WhenCutOff) -> Self {
        Self { when_cut_off: Some(when_cut_off), ..self }
    }
}

/// Selects what happens to an instance while its node is cut off from the majority of the voters, or hasn't reached one
/// yet.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum WhenCutOff {
    /// The instance continues to serve. Its data may be stale, and the other side of the split may be the one that
    /// continues.
    #[default]
    ServeStale,
    /// The instance's supervisor stops it, and restarts it when the node reaches a majority. This also applies to
    /// a node that has just started: an instance that registers earlier is stopped until then, unless it first waits
    /// for `Cluster::wait_for_majority`.
    Stop,
}

/// The serial in the pid of a holder that is a node, and not an actor.
pub(crate) const NO_ACTOR_SERIAL: u64 = 0;

/// Identifies an instance. The order of fields is part of the wire format. `holder` is the instance's actor, or has
/// serial 0 and names its node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct InstanceKey {
    /// The name of the service, which is the entry's topic in the registry.
    pub service: String,
    /// The instance's id.
    pub id: String,
    /// The actor or node that holds the registration.
    pub holder: Pid,
}

/// The replicated description of an instance. Cloning is cheap, because every list and every client contains it.
#[derive(Clone, Debug, PartialEq)]
pub struct SharedDetails(pub Arc<Details>);

impl Serialize for SharedDetails {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for SharedDetails {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Details::deserialize(deserializer).map(|details| Self(Arc::new(details)))
    }
}

pub(crate) fn instance(service: &Arc<str>, (id, holder): &InstanceName, details: &SharedDetails) -> Instance {
    Instance {
        service: Arc::clone(service),
        id: id.clone(),
        node: holder.node,
        incarnation: holder.incarnation,
        actor: Some(*holder).filter(|holder| holder.serial != NO_ACTOR_SERIAL),
        details: Arc::clone(&details.0),
    }
}

#[cfg(test)]
mod tests {
    use tiebeam_wire::codec;

    use super::*;

    // These bytes are the wire format: a change breaks communication between nodes of different versions.

    #[test]
    fn key_is_golden() {
        let holder = Pid { node: NodeId(2), incarnation: Incarnation(3), serial: 4 };
        let key = InstanceKey { service: "s".into(), id: "i".into(), holder };
        assert_eq!(codec::encode(1, &key), [1, 1, b's', 1, b'i', 2, 3, 4]);
    }

    #[test]
    fn details_of_an_instance_are_golden() {
        let health = Health { condition: Condition::Warning, reason: "r".into(), since_ms: 3 };
        let address = "1.2.3.4:5".parse().ok();
        let metadata = [("m".to_owned(), "x".to_owned())].into();
        let details = Details { version: "v".into(), address, zone: "z".into(), weight: 7, metadata, health };
        let bytes = codec::encode(1, &details);
        let expected = [1, 1, b'v', 1, 0, 1, 2, 3, 4, 5, 1, b'z', 7, 1, 1, b'm', 1, b'x', 1, 1, b'r', 6];
        assert_eq!(bytes, expected);
        assert_eq!(codec::decode(1, &bytes).ok(), Some(details));
    }
}
