//! What all parts of a listener share.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use axum::extract::Request;
use axum::response::Response;
use futures::future::BoxFuture;
use tiebeam_admin::{Network, ServiceAccess};
use tiebeam_metrics::Scrape;
use tiebeam_subsystem::Context;
use tokio::sync::watch;

use super::access_log::AccessLog;
use super::challenges::Challenges;
use super::connections::{Connections, KEEP_ALIVE_TIMEOUT};
use super::table::{AllClaims, Table};
use crate::gateway::Gateway;

/// The settings of a listener for services.
#[derive(Clone, Debug)]
#[expect(clippy::exhaustive_structs, reason = "only the node builds it, and must set each field")]
pub struct ListenerConfig {
    /// The address at which it opens the ports of TCP services, if it does.
    pub tcp_host: Option<IpAddr>,
    /// The proxies whose forwarding headers it believes.
    pub trusted_proxies: Vec<Network>,
    /// The most open connections, and the most running requests.
    pub connections_max: usize,
    /// How long a request waits for the head of its answer.
    pub answer_timeout: Duration,
    /// How long a body, a WebSocket or a TCP connection may be silent.
    pub idle_timeout: Duration,
    /// How long open connections may continue once the ports are closed.
    pub stop_timeout: Duration,
    /// The directory in which it keeps a copy of the claims.
    pub dir: PathBuf,
}

/// Further settings of a listener for services.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ListenerOptions {
    /// How long a connection stays open without a request.
    pub keep_alive: Duration,
    /// Whether requests over plain HTTP get a redirect to HTTPS.
    pub redirects_to_https: bool,
    /// The log that gets a line for each request.
    pub access_log: Option<Arc<AccessLog>>,
}

impl Default for ListenerOptions {
    fn default() -> Self {
        Self { keep_alive: KEEP_ALIVE_TIMEOUT, redirects_to_https: false, access_log: None }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    Serving,
    /// The node is about to stop, and clients should go elsewhere.
    Leaving,
    /// The listener accepts no connection.
    Closed,
}

/// Answers a request for a durable actor. It also gets the part of the path that names the actor.
pub type ActorHandler = Box<dyn Fn(String, Request) -> BoxFuture<'static, Response> + Send + Sync>;

pub(super) struct State {
    pub(super) config: ListenerConfig,
    pub(super) options: ListenerOptions,
    /// The scheme and the address of each socket for HTTP.
    pub(super) origins: Vec<(&'static str, SocketAddr)>,
    pub(super) context: Context,
    gateway: Gateway,
    pub(super) access: ServiceAccess,
    pub(super) connections: Arc<Connections>,
    /// None until the claims are known.
    pub(super) table: watch::Sender<Option<Arc<Table>>>,
    /// Whether the table comes from the file. The node then knows neither users nor the instances of other edges.
    pub(super) is_restored: AtomicBool,
    pub(super) phase: watch::Sender<Phase>,
    /// The claimed ports that can't be opened, each with the reason.
    pub(super) closed_ports: Mutex<BTreeMap<u16, String>>,
    pub(super) challenges: Challenges,
    pub(super) failed_handshakes: AtomicU64,
    pub(super) unrouted: AtomicU64,
    pub(super) actors: OnceLock<ActorHandler>,
    /// The running calls and streams of actors. Each has the share of one service, so that followers leave room for calls.
    pub(super) actor_calls: Arc<AtomicUsize>,
    pub(super) actor_streams: Arc<AtomicUsize>,
}

impl State {
    pub(super) fn new(
        config: ListenerConfig,
        options: ListenerOptions,
        origins: Vec<(&'static str, SocketAddr)>,
        context: Context,
        gateway: Gateway,
        access: ServiceAccess,
    ) -> Self {
        let silence = config.idle_timeout.max(config.answer_timeout);
        Self {
            connections: Connections::new(config.connections_max, options.keep_alive, silence),
            config,
            options,
            origins,
            context,
            gateway,
            access,
            table: watch::Sender::new(None),
            phase: watch::Sender::new(Phase::Serving),
            is_restored: AtomicBool::new(false),
            closed_ports: Mutex::default(),
            challenges: Challenges::default(),
            failed_handshakes: AtomicU64::new(0),
            unrouted: AtomicU64::new(0),
            actors: OnceLock::new(),
            actor_calls: Arc::default(),
            actor_streams: Arc::default(),
        }
    }

    pub(super) fn phase(&self) -> Phase {
        *self.phase.borrow()
    }

    /// Returns the port at which the listener serves HTTPS, if it does.
    pub(super) fn https_port(&self) -> Option<u16> {
        self.origins.iter().find(|(scheme, _)| *scheme == "https").map(|(_, address)| address.port())
    }

    pub(super) fn table(&self) -> Option<Arc<Table>> {
        self.table.borrow().clone()
    }

    /// Returns whether the node has started without cores, and has no instance of `deployment`.
    pub(super) fn lacks_since_start(&self, deployment: &str) -> bool {
        self.is_restored.load(Ordering::Relaxed) && self.context.cluster.services().passing(deployment).is_empty()
    }

    /// Returns whether a start without cores has left the node unable to serve a route that other nodes may serve.
    pub(super) fn lacks_routes(&self, table: &Table) -> bool {
        self.is_restored.load(Ordering::Relaxed)
            && table
                .claims
                .iter()
                .any(|(name, claims)| claims.routes.iter().any(|route| !route.public || self.lacks_since_start(name)))
    }

    /// Routes all further requests by `claims`.
    pub(super) fn set_claims(&self, claims: AllClaims) {
        let ListenerConfig { answer_timeout, idle_timeout, .. } = self.config;
        let client = |name: &str| self.gateway.client(name).answer_timeout(answer_timeout).idle_timeout(idle_timeout);
        let longest = claims.values().filter_map(|claimed| claimed.answer_timeout).max();
        self.connections.set_longest_answer(longest.map_or(Duration::ZERO, |timeout| timeout.duration()));
        let table = Table::new(claims, self.table().as_deref(), client);
        self.table.send_replace(Some(Arc::new(table)));
    }

    pub(super) fn measure(&self, scrape: &mut Scrape) {
        self.connections.measure(scrape);
        let failed = self.failed_handshakes.load(Ordering::Relaxed);
        scrape.counter(
            "tiebeam_gateway_failed_handshakes_total",
            "TLS handshakes that failed or took too long.",
            failed,
        );
        let help = "Requests whose host and path lead to no deployment.";
        scrape.counter("tiebeam_gateway_unrouted_requests_total", help, self.unrouted.load(Ordering::Relaxed));
        let lost = self.options.access_log.as_ref().map_or(0, |log| log.lost_lines());
        let help = "Lines that the access log lacks, because its disk was slow or failed.";
        scrape.counter("tiebeam_gateway_access_log_lost_lines_total", help, lost);
        self.table().unwrap_or_default().measure(scrape);
    }
}
