//! Finds the deployment that has claimed a host and a path, or a port.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use http::StatusCode;
use tiebeam_deployments::{Claims, RouteClaim};
use tiebeam_metrics::Scrape;

use crate::client::DeploymentClient;

const STATUS_CLASSES: [&str; 5] = ["1xx", "2xx", "3xx", "4xx", "5xx"];

/// The claims of the deployments that have any, by name.
pub(super) type AllClaims = BTreeMap<String, Claims>;

/// The claims at one moment, arranged for look-ups.
#[derive(Default)]
pub(super) struct Table {
    pub(super) claims: AllClaims,
    services: BTreeMap<String, Arc<Service>>,
    /// The routes of each host, the longest prefix first. The key of `*.example.org` is `.example.org`.
    by_host: BTreeMap<String, Vec<Route>>,
    /// The routes that name no host, in the same order.
    any_host: Vec<Route>,
    pub(super) ports: BTreeMap<u16, Arc<Service>>,
}

pub(super) struct Route {
    pub(super) claim: RouteClaim,
    pub(super) service: Arc<Service>,
    /// The client of the service, with the timeout that its deployment has now.
    pub(super) client: DeploymentClient,
}

/// A deployment with claims. It passes from each table to the next, with its counters.
pub(super) struct Service {
    pub(super) name: String,
    pub(super) client: DeploymentClient,
    pub(super) calls: Arc<AtomicUsize>,
    responses: [AtomicU64; STATUS_CLASSES.len()],
    pub(super) tcp_connected: AtomicU64,
    pub(super) tcp_failed: AtomicU64,
}

impl Table {
    pub(super) fn new(claims: AllClaims, before: Option<&Self>, client: impl Fn(&str) -> DeploymentClient) -> Self {
        let mut table = Self::default();
        for (name, claimed) in &claims {
            let known = before.and_then(|before| before.services.get(name)).cloned();
            let service = known.unwrap_or_else(|| Arc::new(Service::new(name, client(name))));
            let client = match claimed.answer_timeout {
                Some(timeout) => service.client.clone().answer_timeout(timeout.duration()),
                None => service.client.clone(),
            };
            for claim in &claimed.routes {
                let routes = match &claim.host {
                    Some(host) => table.by_host.entry(host.trim_start_matches('*').to_owned()).or_default(),
                    None => &mut table.any_host,
                };
                routes.push(Route { claim: claim.clone(), service: Arc::clone(&service), client: client.clone() });
            }
            table.ports.extend(claimed.tcp_ports.iter().map(|port| (*port, Arc::clone(&service))));
            table.services.insert(name.clone(), service);
        }

        for routes in table.by_host.values_mut().chain([&mut table.any_host]) {
            routes.sort_by_key(|route| Reverse(route.claim.prefix.len()));
        }
        Self { claims, ..table }
    }

    /// Returns the route for the header `Host` and a path. The name goes before a wildcard, and that before any host.
    pub(super) fn find(&self, host: &str, path: &str) -> Option<&Route> {
        let name = host.rsplit_once(':').map_or(host, |(name, _port)| name).trim_end_matches('.');
        let name = name.to_ascii_lowercase();
        let wildcard = name.find('.').and_then(|dot| self.by_host.get(&name[dot..]));
        self.by_host
            .get(&name)
            .into_iter()
            .chain(wildcard)
            .flatten()
            .chain(&self.any_host)
            .find(|route| is_below(path, &route.claim.prefix))
    }

    pub(super) fn measure(&self, scrape: &mut Scrape) {
        let mut responses = Vec::new();
        let mut connections = Vec::new();
        for ((name, service), claims) in self.services.iter().zip(self.claims.values()) {
            let row =
                |(label, count): (&'static str, &AtomicU64)| ([name.as_str(), label], count.load(Ordering::Relaxed));
            if !claims.routes.is_empty() {
                responses.extend(STATUS_CLASSES.into_iter().zip(&service.responses).map(row));
            }
            if !claims.tcp_ports.is_empty() {
                connections.extend([("connected", &service.tcp_connected), ("failed", &service.tcp_failed)].map(row));
            }
        }
        let help = "Responses of the ingress, `1xx` to `5xx`, including its own refusals.";
        scrape.counters("tiebeam_gateway_responses_total", help, ["deployment", "status"], responses);
        let help = "TCP connections that were `connected` to an instance, or `failed`.";
        scrape.counters("tiebeam_gateway_tcp_connections_total", help, ["deployment", "outcome"], connections);
    }
}

impl Service {
    fn new(name: &str, client: DeploymentClient) -> Self {
        Self {
            name: name.to_owned(),
            client,
            calls: Arc::default(),
            responses: Default::default(),
            tcp_connected: AtomicU64::new(0),
            tcp_failed: AtomicU64::new(0),
        }
    }

    pub(super) fn count_response(&self, status: StatusCode) {
        let class = usize::from(status.as_u16() / 100).min(STATUS_CLASSES.len());
        self.responses[class - 1].fetch_add(1, Ordering::Relaxed);
    }
}

/// Returns whether `path` begins with the whole segments of `prefix`.
fn is_below(path: &str, prefix: &str) -> bool {
    path.strip_prefix(prefix).is_some_and(|rest| prefix == "/" || rest.is_empty() || rest.starts_with('/'))
}

/// Returns whether any server could read a segment of `path` as `..`. Some decode a path before they split it, take a
/// backslash for a slash, or drop what follows a semicolon.
pub(super) fn has_parent_segment(path: &str) -> bool {
    let decoded = percent_encoding::percent_decode_str(path).decode_utf8_lossy();
    decoded.split(['/', '\\']).any(|segment| segment == ".." || segment.starts_with("..;"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefix_matches_whole_segments() {
        assert_eq!(
            ["/lab", "/lab/", "/lab/a", "/label", "/"].map(|path| is_below(path, "/lab")),
            [true, true, true, false, false]
        );
        assert_eq!(["/", "/a", "*", ""].map(|path| is_below(path, "/")), [true, true, false, false]);
    }

    #[test]
    fn parent_segment_is_found_in_each_spelling() {
        for path in ["/a/..", "/a/../b", "/a/%2e%2E/b", "/a/..%2fb", "/a/..%5Cb", "/a/..;x/b"] {
            assert!(has_parent_segment(path), "{path}");
        }
        for path in ["/a/main...next", "/a/..b", "/a/.well-known", "/a/b%2Fc"] {
            assert!(!has_parent_segment(path), "{path}");
        }
    }
}
