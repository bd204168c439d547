//! Runs the listener for services, and gives it new certificates and tokens while it runs.

mod certificates;

use std::future::ready;
use std::net::SocketAddr;
use std::sync::Arc;

use futures::future::BoxFuture;
use tiebeam_actor::Strategy;
use tiebeam_admin::{AccessControl, ServiceAccess, Tls};
use tiebeam_agent::ServicesSection;
use tiebeam_durable_host::ActorIngress;
use tiebeam_gateway::listener::{AccessLog, HttpSocket, ListenerConfig, ListenerOptions, ServiceListener};
use tiebeam_metrics::Scrape;
use tiebeam_resources::process::open_files_max;
use tiebeam_subsystem::{Branch, Check, InvalidValue, Subsystem, Subtree, Tree, task};
use tokio::sync::watch;

use self::certificates::{Certificates, UNUSABLE};
use crate::config::Config;
use crate::config::listener::ListenerSettings;
use crate::error::StartError;
use crate::handle::Handle;

/// The bound addresses of a listener that doesn't serve yet.
pub(crate) struct BoundListener {
    config: ListenerConfig,
    options: ListenerOptions,
    sockets: Vec<HttpSocket>,
    certificates: Option<Arc<Certificates>>,
}

/// The subsystem of the listener for services.
pub(super) struct Listener {
    pub(super) serving: ServiceListener,
    node: Arc<str>,
    certificates: Option<Arc<Certificates>>,
    access: AccessControl,
    running: watch::Receiver<Config>,
}

impl BoundListener {
    /// Returns none if the configuration asks for no listener.
    pub(crate) fn bind(config: &Config) -> Result<Option<Self>, StartError> {
        let settings = ListenerSettings::read(&config.services, &config.node.dir, open_files_max());
        let Some(settings) = settings.map_err(StartError::ServiceListener)? else { return Ok(None) };
        let mut options = settings.options;
        options.access_log = open_access_log(&config.services)?;

        let mut bound = Self { config: settings.config, options, sockets: Vec::new(), certificates: None };
        if let Some(address) = settings.http {
            bound.sockets.push(bind("services.listen", address, None)?);
        }
        if let Some(address) = settings.https {
            bound.certificates = Some(Arc::new(Certificates::load(&config.services)?));
            bound.sockets.push(bind("services.listen_https", address, bound.tls())?);
        }
        Ok(Some(bound))
    }

    pub(super) fn tls(&self) -> Option<Tls> {
        self.certificates.as_ref().map(|certificates| certificates.tls.clone())
    }
}

impl Listener {
    pub(super) fn new(bound: BoundListener, handle: &Handle, running: watch::Receiver<Config>) -> Self {
        let BoundListener { config, options, sockets, certificates } = bound;
        let access = AccessControl::new(running.borrow().access_rules().unwrap_or_default());
        let tokens = ServiceAccess::new(access.clone(), handle.rights.clone());
        let gateway = handle.deployments().clone();
        let serving = ServiceListener::with_options(config, options, sockets, &handle.context, gateway, tokens);
        let actors = ActorIngress::new(handle.context.clone(), handle.durable_actors().clone(), handle.rights.clone());
        serving.serve_actors(Box::new(move |path, request| actors.clone().answer(path, request)));
        Self { serving, node: Arc::clone(&handle.context.name), certificates, access, running }
    }
}

impl Subsystem for Listener {
    fn runs_confined(&self) -> bool {
        true
    }

    fn supervise(&mut self, tree: &Tree) {
        let children = Subtree::new("service-listener", Strategy::OneForOne);
        self.serving.supervise(&children);
        let access = self.access.clone();
        let running = self.running.clone();
        children.child(task("tokens", move || follow_tokens(access.clone(), running.clone())));
        if let Some(certificates) = self.certificates.clone() {
            let running = self.running.clone();
            children.child(task("certificates", move || Arc::clone(&certificates).follow(running.clone())));
        }
        tree.branch(Branch::Orchestration).subtree(&children);
    }

    fn finish_answers(&self) -> BoxFuture<'_, ()> {
        self.serving.finish_answers()
    }

    fn checks(&self) -> Vec<Check> {
        let mut checks = vec![self.serving.check()];
        if let Some(certificates) = self.certificates.clone() {
            let node = Arc::clone(&self.node);
            checks.push(Check::of_node("certificates for services", &[UNUSABLE], move || {
                ready(Ok(certificates.problems(&node)))
            }));
        }
        checks
    }

    fn measure(&self, scrape: &mut Scrape) {
        self.serving.measure(scrape);
    }
}

fn bind(key: &'static str, address: SocketAddr, tls: Option<Tls>) -> Result<HttpSocket, StartError> {
    HttpSocket::bind(address, tls).map_err(|source| StartError::ServiceAddress { key, address, source })
}

fn open_access_log(section: &ServicesSection) -> Result<Option<Arc<AccessLog>>, StartError> {
    let path = &section.access_log;
    if path.as_os_str().is_empty() {
        return Ok(None);
    }
    let log = AccessLog::open(path, section.access_log_bytes_max).map_err(|error| {
        let reason = format!("it can't be opened: {error}; hint: its directory must exist and be writable");
        StartError::ServiceListener(InvalidValue::new("services.access_log", path.display().to_string(), reason))
    })?;
    Ok(Some(Arc::new(log)))
}

async fn follow_tokens(access: AccessControl, mut running: watch::Receiver<Config>) {
    while running.changed().await.is_ok() {
        access.set(running.borrow().access_rules().unwrap_or_default());
    }
}
