//! The listener for services: HTTP, HTTPS and TCP ports that lead to deployments, and to nothing else of the node.
//!
//! ```text
//! records of deployments ─▶ claims ─▶ table ─┬─▶ requests ◀─ server    HTTP and HTTPS
//!                             ▲▼             └─▶ ports                 TCP, and the announced addresses
//!                            file
//! ```
//!
//! A request reads only the node's memory, so the listener serves without cores. The `certificates` that the
//! cluster obtains have a file too. Only the answers to their `challenges` are read from the cores.

mod access_log;
mod addresses;
mod certificates;
mod challenges;
mod claims;
mod connections;
mod credentials;
mod forwarded;
mod ports;
mod raw_targets;
mod redirect;
mod requests;
mod saved_file;
mod server;
mod sockets;
mod state;
mod table;

use std::fmt;
use std::future::ready;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use tiebeam_actor::ChildSpec;
use tiebeam_admin::ServiceAccess;
use tiebeam_api::problems::{Area, ClusterProblem, ProblemType};
use tiebeam_metrics::Scrape;
use tiebeam_subsystem::{Check, Context, Subtree, task};
use tiebeam_world::lock;

pub use self::access_log::AccessLog;
pub use self::addresses::{ADDRESSES_PREFIX, addresses, operations};
pub use self::certificates::CERTIFICATES_FILE;
use self::certificates::Certificates;
pub use self::claims::CLAIMS_FILE;
use self::ports::Ports;
pub use self::sockets::HttpSocket;
pub use self::state::{ActorHandler, ListenerConfig, ListenerOptions};
use self::state::{Phase, State};
use crate::gateway::Gateway;

/// The protocols to offer by ALPN, the preferred one first.
pub const PROTOCOLS: &[&str] = &["h2", "http/1.1", "http/1.0"];

/// A node can't open the port of a TCP service.
const PORT_CLOSED: ProblemType = ProblemType::critical("service_port_closed", "port", Area::Services);
/// The ingress has refused a client at its connection limit within the last minute.
const FULL: ProblemType = ProblemType::warning("service_listener_full", "node", Area::Services);
/// The ingress has an address for HTTPS and a deployment to offer, but no certificate at all.
const NO_CERTIFICATE: ProblemType = ProblemType::warning("ingress_without_certificate", "node", Area::Services);
/// The access log has lost lines within the last minute.
const LOG_INCOMPLETE: ProblemType = ProblemType::warning("access_log_incomplete", "node", Area::Services);

/// How long a stopping listener waits for the last write of its access log.
const LAST_WRITE_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a stopping listener waits for requests and downloads, before `stop_timeout` begins. After that timeout they
/// are cut.
const ANSWER_WAIT_MAX: Duration = Duration::from_secs(120);

/// How often a stopping listener looks whether its connections have ended.
const STOP_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The listener for services of one node. Cheap to clone.
#[derive(Clone)]
pub struct ServiceListener {
    state: Arc<State>,
    /// They stay bound while a child restarts, so clients only wait.
    sockets: Arc<Mutex<Vec<HttpSocket>>>,
    /// `None` without an address for HTTPS.
    certificates: Option<Arc<Certificates>>,
}

impl ServiceListener {
    /// Makes a listener, which serves once its children run.
    #[must_use]
    pub fn new(
        config: ListenerConfig,
        sockets: Vec<HttpSocket>,
        context: &Context,
        gateway: Gateway,
        access: ServiceAccess,
    ) -> Self {
        Self::with_options(config, ListenerOptions::default(), sockets, context, gateway, access)
    }

    /// As [`ServiceListener::new`], with further settings. Blocks while it reads the certificates of its last run.
    #[must_use]
    pub fn with_options(
        config: ListenerConfig,
        options: ListenerOptions,
        sockets: Vec<HttpSocket>,
        context: &Context,
        gateway: Gateway,
        access: ServiceAccess,
    ) -> Self {
        let origins: Vec<(&str, SocketAddr)> = sockets.iter().map(|socket| (socket.scheme(), socket.address)).collect();
        for (scheme, address) in &origins {
            tracing::info!(url = %format_args!("{scheme}://{address}/"), "listening for the clients of services");
        }

        let tls = sockets.iter().find_map(|socket| socket.tls.clone());
        let certificates = tls.map(|tls| Arc::new(Certificates::load(tls, config.dir.clone())));
        let state = State::new(config, options, origins, context.clone(), gateway, access);
        Self { state: Arc::new(state), sockets: Arc::new(Mutex::new(sockets)), certificates }
    }

    /// Lets `handler` answer the requests below `/.tiebeam/actors/`. Only the first call counts.
    pub fn serve_actors(&self, handler: ActorHandler) {
        self.state.actors.get_or_init(|| handler);
    }

    /// Adds the listener's children to `tree`.
    pub fn supervise(&self, tree: &Subtree) {
        let state = Arc::clone(&self.state);
        tree.child(task("claims", move || claims::follow(Arc::clone(&state))));
        let connections = Arc::clone(&self.state.connections);
        tree.child(task("timeouts", move || Arc::clone(&connections).enforce_timeouts()));
        let listener = self.clone();
        tree.child(task("http", move || listener.clone().serve_http()));
        tree.child(ChildSpec::actor::<Ports>("ports", Arc::clone(&self.state)));

        if let Some(certificates) = self.certificates.clone() {
            let kv = self.state.context.kv.clone();
            tree.child(task("host-certificates", move || Arc::clone(&certificates).follow(kv.clone())));
        }
        if let Some(log) = self.state.options.access_log.clone() {
            tree.child(task("access-log", move || Arc::clone(&log).run()));
        }
    }

    async fn serve_http(self) {
        let sockets = lock(&self.sockets).clone();
        join_all(sockets.into_iter().map(|socket| server::serve(Arc::clone(&self.state), socket))).await;
        // With only TCP ports there is no socket, and the child would be missing from the tree.
        std::future::pending::<()>().await;
    }

    /// Sends clients to other nodes, but still serves them: its health fails, and its addresses are withdrawn.
    pub fn begin_stop(&self) {
        tracing::debug!("node is about to stop, so the ingress sends its clients elsewhere");
        self.state.phase.send_replace(Phase::Leaving);
    }

    /// Closes the ports, and waits for running requests. Streams without an end then get the stop's timeout.
    pub fn finish_answers(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.finish_connections().await;
            if let Some(log) = &self.state.options.access_log
                && tiebeam_world::timeout(LAST_WRITE_TIMEOUT, log.flush()).await.is_err()
            {
                tracing::warn!("last lines of the access log may be lost, because its disk is slow");
            }
        })
    }

    async fn finish_connections(&self) {
        let connections = &self.state.connections;
        tracing::debug!(
            open = connections.count(),
            "closing the ports for services, and waiting for their connections"
        );
        lock(&self.sockets).clear();
        self.state.phase.send_replace(Phase::Closed);
        connections.end_keep_alive();

        let began = tiebeam_world::now();
        // The end of an answer may still be in a buffer when its call ends.
        let mut last_call = began;
        loop {
            tiebeam_world::sleep(STOP_POLL_INTERVAL).await;
            let now = tiebeam_world::now();
            let open = connections.count();
            if open == 0 {
                return;
            }

            if connections.has_finite_calls() && now.since(began) < ANSWER_WAIT_MAX {
                last_call = now;
            } else if now.since(last_call) >= self.state.config.stop_timeout {
                tracing::warn!(open, "connections to services are cut after services.stop_timeout_ms");
                return connections.cut_all();
            }
        }
    }

    /// Returns the check that finds the listener's problems.
    #[must_use]
    pub fn check(&self) -> Check {
        let state = Arc::clone(&self.state);
        let certificates = self.certificates.clone();
        let types = &[PORT_CLOSED, FULL, NO_CERTIFICATE, LOG_INCOMPLETE];
        Check::of_node("ingress", types, move || ready(Ok(problems(&state, certificates.as_deref()))))
    }

    /// Writes the listener's metrics.
    pub fn measure(&self, scrape: &mut Scrape) {
        self.state.measure(scrape);
    }
}

impl fmt::Debug for ServiceListener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ServiceListener").field("config", &self.state.config).finish_non_exhaustive()
    }
}

fn problems(state: &State, certificates: Option<&Certificates>) -> Vec<ClusterProblem> {
    let node = &state.context.name;
    let mut problems = Vec::new();
    for (port, reason) in lock(&state.closed_ports).iter() {
        let remedy = "end the program that has the port, or set another tcp.port in the deployment";
        problems.push(PORT_CLOSED.of(format!("{node}/{port}"), format!("on {node}, {reason}"), remedy));
    }
    if state.connections.has_refused_recently() {
        let what = format!("{node} refuses clients of services at its limit of {}", state.config.connections_max);
        let remedy = "raise services.connections_max and the limit of open files, or let more nodes listen";
        problems.push(FULL.of(node.to_string(), what, remedy));
    }

    let has_routes = state.table().is_some_and(|table| table.claims.values().any(|claims| !claims.routes.is_empty()));
    if has_routes && certificates.is_some_and(|certificates| certificates.tls.is_empty()) {
        let remedy =
            "set services.acme_directory on the cores and expose.hosts in a deployment, or services.https_certs";
        problems.push(NO_CERTIFICATE.of(node.to_string(), format!("{node} has no certificate for HTTPS"), remedy));
    }
    if let Some(reason) = state.options.access_log.as_ref().and_then(|log| log.recent_loss()) {
        let what = format!("the access log of {node} loses lines: {reason}");
        problems.push(LOG_INCOMPLETE.of(node.to_string(), what, "check the disk of services.access_log"));
    }
    problems
}
