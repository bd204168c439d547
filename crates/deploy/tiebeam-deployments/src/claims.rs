//! The host names, path prefixes and TCP ports of a deployment, which no other deployment may have.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};
use tiebeam_api::deployment::{ExposeSpec, TimeSpan};

use crate::deployment::{Deployment, Version};
use crate::report::NodeProfile;

/// The ports that the cluster chooses from. They lie below the node ports of Kubernetes and the ephemeral ones of
/// Linux.
const CHOSEN_PORTS: RangeInclusive<u16> = 20_000..=29_999;

/// The addresses at which the listeners for services offer a deployment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claims {
    /// Its pairs of a host and a prefix, those of the target first.
    pub routes: Vec<RouteClaim>,
    /// Its TCP ports, that of the target first.
    pub tcp_ports: Vec<u16>,
    /// How long a request waits for its response to begin, if the deployment has chosen that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub answer_timeout: Option<TimeSpan>,
}

/// A path prefix at a host, and how requests for it are served.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RouteClaim {
    /// A host name in lower case, which may begin with `*.`; `None` for any host.
    pub host: Option<String>,
    /// `/`, or whole segments without a slash at the end.
    pub prefix: String,
    /// Whether callers need no right.
    pub public: bool,
    /// Whether the prefix is removed from the path.
    pub strip_prefix: bool,
    /// Whether the instances speak HTTP/2.
    pub http2: bool,
}

/// Says why a deployment can't have its addresses.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ClaimRefused {
    /// Another deployment has one of them.
    #[error("{address} belongs to deployment {owner}; hint: choose another address, or first remove it from {owner}")]
    Taken {
        /// One of the [`Claims::addresses`].
        address: String,
        /// The name of the other deployment.
        owner: String,
    },
    /// All ports that the cluster chooses from are taken.
    #[error("the cluster has no free port to choose; hint: set tcp.port")]
    NoFreePort,
}

impl Claims {
    /// Returns a text for each claim, such as `shop.example.org/api`, `*/lab` or `tcp :6379`. Equal ones conflict.
    #[must_use]
    pub fn addresses(&self) -> Vec<String> {
        self.routes.iter().map(RouteClaim::address).chain(self.tcp_ports.iter().copied().map(tcp_address)).collect()
    }

    /// Returns the [addresses](Self::addresses), those of HTTP with who may call them.
    pub(crate) fn describe(&self) -> Vec<String> {
        let access = |route: &RouteClaim| if route.public { "public" } else { "needs a token" };
        let routes = self.routes.iter().map(|route| format!("{} ({})", route.address(), access(route)));
        routes.chain(self.tcp_ports.iter().copied().map(tcp_address)).collect()
    }
}

impl RouteClaim {
    fn address(&self) -> String {
        format!("{}{}", self.host.as_deref().unwrap_or("*"), self.prefix)
    }
}

impl Deployment {
    /// Returns the claims of the target and of the fallback, so that a failed update finds its former ones free.
    #[must_use]
    pub fn claims(&self) -> Claims {
        let mut claims = Claims::default();
        if self.is_deleted {
            return claims;
        }
        // Each route leads to the instances of both versions, and only one of them may have a login of its own.
        let public = !self.stays_private && self.versions().all(Version::is_public);
        for version in self.versions() {
            claims.routes.extend(version.spec.expose.iter().flat_map(routes));
            claims.tcp_ports.extend(version.spec.tcp.and_then(|tcp| tcp.port.or(self.chosen_port)));
        }
        let mut seen = BTreeSet::new();
        claims.routes.retain(|route| seen.insert(route.address()));
        for route in &mut claims.routes {
            route.public = public;
        }
        claims.tcp_ports.dedup();
        // During an update, a request may reach either version.
        claims.answer_timeout = self.versions().filter_map(|version| version.spec.timeouts.answer).max();
        claims
    }

    /// Returns whether the deployment may run on the confined edge with this name. Only the labels from the edge's
    /// certificate count, since it could report any others.
    #[must_use]
    pub fn admits_confined(&self, edge: &str) -> bool {
        let proven = [(NodeProfile::NODE_LABEL, edge), (NodeProfile::CONFINED_LABEL, "true")];
        self.versions().any(|Version { spec, .. }| {
            let matches =
                |(label, value): &(&str, &str)| spec.placement.labels.get(*label).is_none_or(|wanted| wanted == value);
            proven.iter().all(matches) && !NodeProfile::needs_trust(spec)
        })
    }

    /// Returns the hosts whose certificates the confined edge with this name gets: those that have a public route, and
    /// no deployment that may not run there.
    #[must_use]
    pub fn hosts_for_confined(deployments: &[Self], edge: &str) -> BTreeSet<String> {
        let mut served = BTreeSet::new();
        let mut withheld = BTreeSet::new();
        for deployment in deployments {
            let routes = deployment.claims().routes.into_iter();
            if deployment.admits_confined(edge) {
                served.extend(routes.filter(|route| route.public).filter_map(|route| route.host));
            } else {
                withheld.extend(routes.filter_map(|route| route.host));
            }
        }
        &served - &withheld
    }

    /// Chooses a port if the target needs one, and checks the claims against those of the `stored` deployments.
    ///
    /// The caller stores the record only if no deployment has claimed anything since; see [`crate::keys::CLAIMS`].
    ///
    /// # Errors
    /// Names the first address that is taken.
    pub fn claim(&mut self, stored: &[Self]) -> Result<(), ClaimRefused> {
        let mut owners = BTreeMap::new();
        for other in stored.iter().filter(|other| other.name != self.name) {
            owners.extend(other.claims().addresses().into_iter().map(|address| (address, other.name.as_str())));
        }
        if self.target.spec.tcp.is_some_and(|tcp| tcp.port.is_none()) {
            let mut ports = self.chosen_port.into_iter().chain(CHOSEN_PORTS);
            let free = ports.find(|port| !owners.contains_key(&tcp_address(*port)));
            self.chosen_port = Some(free.ok_or(ClaimRefused::NoFreePort)?);
        }
        for address in self.claims().addresses() {
            if let Some(owner) = owners.remove(&address) {
                return Err(ClaimRefused::Taken { address, owner: owner.to_owned() });
            }
        }
        Ok(())
    }
}

fn routes(expose: &ExposeSpec) -> Vec<RouteClaim> {
    let ExposeSpec { public, strip_prefix, http2, .. } = *expose;
    let hosts = if expose.hosts.is_empty() { vec![None] } else { expose.hosts.iter().cloned().map(Some).collect() };
    let prefixes = if expose.paths.is_empty() { vec!["/".to_owned()] } else { expose.paths.clone() };
    let mut routes = Vec::new();
    for host in &hosts {
        for prefix in &prefixes {
            routes.push(RouteClaim { host: host.clone(), prefix: prefix.clone(), public, strip_prefix, http2 });
        }
    }
    routes
}

fn tcp_address(port: u16) -> String {
    format!("tcp :{port}")
}
