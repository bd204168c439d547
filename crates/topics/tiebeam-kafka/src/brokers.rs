//! The nodes that Kafka's clients can connect to. Each one announces itself as an instance of a service.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;
use std::sync::Mutex;
use std::time::Duration;

use kafka_protocol::messages::BrokerId;
use kafka_protocol::protocol::StrBytes;
use tiebeam_cluster::Cluster;
use tiebeam_cluster::services::{InstanceSpec, Registration};
use tiebeam_net::{DenyListEntry, Serial};
use tiebeam_wire::{ClusterVersion, Instant, NodeId};
use tiebeam_world::{lock, now};

/// The service that has each listener as an instance.
const SERVICE: &str = "kafka";
const ADVERTISED: &str = "advertised";

/// Where clients connect to a node: `HOST:PORT`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Advertised {
    /// A name, or an address without brackets.
    pub host: String,
    /// The TCP port; parsing refuses 0. Behind a proxy it may differ from the one that the listener binds.
    pub port: u16,
}

/// The text is not a valid [`Advertised`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not an address for clients, expected HOST:PORT")]
pub struct InvalidAdvertised(pub String);

impl FromStr for Advertised {
    type Err = InvalidAdvertised;

    fn from_str(text: &str) -> Result<Self, InvalidAdvertised> {
        let parts = text.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse().ok()?)));
        let (host, port) = parts.ok_or_else(|| InvalidAdvertised(text.to_owned()))?;
        let bare = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
        // An IPv6 address needs brackets, since its port would be ambiguous otherwise.
        let is_valid = port > 0 && !host.is_empty() && (bare.is_some() || !host.contains(':'));
        if is_valid && !host.contains(char::is_whitespace) {
            Ok(Self { host: bare.unwrap_or(host).to_owned(), port })
        } else {
            Err(InvalidAdvertised(text.to_owned()))
        }
    }
}

impl fmt::Display for Advertised {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

/// The list of brokers. Other nodes may be missing for a moment while they start.
pub(crate) struct Brokers {
    cluster: Cluster,
    me: Advertised,
    offer: Mutex<Offer>,
    /// The other brokers, also those that can't be reached now.
    known: Mutex<BTreeMap<NodeId, Advertised>>,
}

/// Whether this node offers itself as a broker.
enum Offer {
    Made { _registration: Option<Registration> },
    Withdrawn { since: Instant },
}

impl Brokers {
    /// Returns whether `node` is up, be it a broker or not.
    pub(crate) fn is_up(&self, node: NodeId) -> bool {
        self.cluster.is_up(node)
    }

    /// Returns whether this node's configuration refuses the certificate with this serial number.
    pub(crate) fn is_revoked(&self, serial: &Serial) -> bool {
        self.cluster.is_revoked(&DenyListEntry::Serial(serial.clone()))
    }

    pub(crate) fn new(cluster: Cluster, me: Advertised) -> Self {
        let offer = Mutex::new(Offer::Withdrawn { since: now() });
        let brokers = Self { cluster, me, offer, known: Mutex::default() };
        brokers.register();
        brokers
    }

    /// Offers this node as a broker, unless it is one.
    pub(crate) fn register(&self) {
        let mut offer = lock(&self.offer);
        if matches!(*offer, Offer::Withdrawn { .. }) {
            tracing::debug!(address = %self.me, "offering this node as a broker");
            let spec = InstanceSpec::new(SERVICE, self.me().to_string()).metadata(ADVERTISED, self.me.to_string());
            let registration = self.cluster.services().register_guarded(spec).inspect_err(|error| {
                tracing::warn!(%error, "broker can't be registered, so other nodes don't advertise it");
            });
            *offer = Offer::Made { _registration: registration.ok() };
        }
    }

    /// Stops offering this node, unless its clients have nowhere else to go.
    pub(crate) fn withdraw(&self) {
        if lock(&self.known).is_empty() {
            tracing::debug!("this broker doesn't withdraw: it knows no other one for its clients");
        } else {
            tracing::debug!("withdrawing this broker from the metadata of the others");
            *lock(&self.offer) = Offer::Withdrawn { since: now() };
        }
    }

    pub(crate) fn is_withdrawn(&self) -> bool {
        self.withdrawn_for().is_some()
    }

    /// Returns the time since this broker has withdrawn; none while it serves.
    pub(crate) fn withdrawn_for(&self) -> Option<Duration> {
        match *lock(&self.offer) {
            Offer::Made { .. } => None,
            Offer::Withdrawn { since } => Some(now().since(since)),
        }
    }

    /// Remembers the other brokers, since a node that is cut off sees none. Never returns.
    pub(crate) async fn remember_others(&self) {
        match self.cluster.services().events(SERVICE) {
            Ok(mut events) => {
                while events.next().await.is_some() {
                    let mut known = lock(&self.known);
                    known.retain(|node, _| self.cluster.address_of(*node).is_some());
                    known.extend(self.others());
                }
            }
            Err(error) => {
                tracing::warn!(%error, "brokers can't be watched, so this one keeps its clients in an outage")
            }
        }
        std::future::pending().await
    }

    /// Returns this node.
    pub(crate) fn me(&self) -> NodeId {
        self.cluster.node()
    }

    /// Returns the address at which clients connect to this node.
    pub(crate) const fn address(&self) -> &Advertised {
        &self.me
    }

    pub(crate) fn cluster_version(&self) -> ClusterVersion {
        self.cluster.version()
    }

    /// Returns the zones of the nodes that have one, which Kafka calls racks.
    pub(crate) fn racks(&self) -> BTreeMap<NodeId, StrBytes> {
        let zoned = self.cluster.members().into_iter().filter(|member| !member.info.zone.is_empty());
        zoned.map(|member| (member.node, member.info.zone.into())).collect()
    }

    /// Returns the reachable brokers by node. If this one has withdrawn and reaches none, returns those that it knew,
    /// because its clients may still reach them.
    pub(crate) fn all(&self) -> BTreeMap<NodeId, Advertised> {
        let mut brokers = self.others();
        if !self.is_withdrawn() {
            brokers.insert(self.me(), self.me.clone());
        } else if brokers.is_empty() {
            brokers.clone_from(&lock(&self.known));
        }
        brokers
    }

    /// Returns the broker for administrative requests. Each one can answer them, so it names itself while it serves.
    pub(crate) fn controller(&self) -> NodeId {
        if !self.is_withdrawn() {
            return self.me();
        }
        self.all().into_keys().next().unwrap_or_else(|| self.me())
    }

    /// Returns the other brokers that can be reached and haven't withdrawn.
    pub(crate) fn others(&self) -> BTreeMap<NodeId, Advertised> {
        let others = self.cluster.services().list(SERVICE).into_iter().filter(|instance| instance.node != self.me());
        others
            .filter_map(|instance| Some((instance.node, instance.details.metadata.get(ADVERTISED)?.parse().ok()?)))
            .collect()
    }
}

/// Returns the id of a node in Kafka's protocol.
pub(crate) fn broker_id(node: NodeId) -> i32 {
    // Administrators assign small numbers from 1 on, so they fit.
    i32::try_from(node.0).unwrap_or(i32::MAX)
}

/// Returns the ids of `nodes` in Kafka's protocol.
pub(crate) fn broker_ids<'a>(nodes: impl IntoIterator<Item = &'a NodeId>) -> Vec<BrokerId> {
    nodes.into_iter().map(|node| BrokerId(broker_id(*node))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advertised_address_round_trips() {
        for text in ["127.0.0.1:9092", "kafka.example.org:1", "[::1]:9092"] {
            assert_eq!(text.parse::<Advertised>().unwrap().to_string(), text);
        }
        for text in ["", "host", "host:", ":9092", "::1:9092", "host:0", "host:99999", "a b:1"] {
            assert_eq!(text.parse::<Advertised>(), Err(InvalidAdvertised(text.to_owned())), "{text:?}");
        }
    }
}
