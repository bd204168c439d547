//! Lists the subsystems that every node has. `durable` and `whole` list those of the features `durable` and `node`.

mod admission;
mod apps;
mod background;
#[cfg(feature = "node")]
mod bridges;
mod caches;
mod cluster_events;
mod disks;
#[cfg(feature = "durable")]
mod durable;
mod epoch;
mod event_forwarder;
mod exclusion;
mod founding;
#[cfg(feature = "node")]
mod gateway;
#[cfg(feature = "graph")]
mod graphs;
mod joining;
#[cfg(feature = "node")]
mod kafka;
mod keys;
mod layout;
mod links;
#[cfg(feature = "node")]
mod listener;
mod logs;
mod message_types;
mod missing_checks;
#[cfg(test)]
mod new_kind;
#[cfg(any(test, not(feature = "node")))]
mod no_models;
mod recovery;
mod rights;
#[cfg(test)]
mod round_trips;
mod services;
mod settings;
mod setup;
mod shared_data;
#[cfg(feature = "node")]
mod whole;

use std::sync::Arc;
use std::time::Duration;

use tiebeam_cluster::ConfinedEdges as _;
use tiebeam_http::otlp::{MetricsClient, Signal, SpanExport};
use tiebeam_subsystem::{Context, Replicas, Subsystem, Tree};
use tiebeam_telemetry::{Export, MetricService};

use self::admission::Admission;
use self::apps::Apps;
use self::background::Background;
use self::caches::CacheHost;
use self::cluster_events::ClusterEvents;
pub(crate) use self::cluster_events::{AuditEvents, LifeCycle, format_pid, name_of};
use self::disks::Disks;
pub(crate) use self::disks::{can_commit, serves_despite_hang};
use self::epoch::EpochFollower;
use self::event_forwarder::EventForwarder;
use self::exclusion::ExclusionWatch;
use self::founding::Founding;
pub(crate) use self::founding::FoundingRequest;
#[cfg(feature = "node")]
pub use self::kafka::KafkaSection;
use self::keys::KeyStore;
use self::layout::LayoutController;
pub(crate) use self::links::broken_link;
use self::logs::Logs;
use self::recovery::Recovery;
pub(crate) use self::recovery::whole_replicas;
use self::rights::RightsCopy;
pub(crate) use self::settings::SettingsCopy;
#[cfg(feature = "node")]
pub(crate) use self::setup::Listeners;
pub(crate) use self::setup::{OtherCores, Setup};
use crate::app::Application;
use crate::config::{Config, ConfigError};
use crate::error::StartError;
use crate::handle::Handle;
use crate::lost_cores::LostCores;
use crate::tier::TIER;

/// The subsystems of a node, with their replicas and their tree.
pub(crate) struct Subsystems {
    all: Vec<Box<dyn Subsystem>>,
    pub(crate) tree: Arc<Tree>,
    /// `None` on an edge.
    pub(crate) replicas: Option<Replicas>,
    pub(crate) apps: Apps,
    pub(crate) audit: Arc<AuditEvents>,
    /// Only on an edge without an event store.
    pub(crate) forwarder: Option<EventForwarder>,
    pub(crate) founding: Founding,
    pub(crate) recovery: Recovery,
    pub(crate) export: Export,
    #[cfg(feature = "durable")]
    pub(crate) durable: durable::DurableParts,
    #[cfg(feature = "node")]
    pub(crate) whole: whole::WholeParts,
}

impl Subsystems {
    /// Makes all subsystems, opens their replicas, and adds their children to `tree`, which isn't started yet.
    pub(crate) async fn open(
        setup: Setup<'_>,
        tree: Arc<Tree>,
        apps: Vec<Arc<dyn Application>>,
    ) -> Result<Self, StartError> {
        let Setup { config, handle, .. } = setup;
        let context = &handle.context;
        let replicas = setup.replicas.clone();

        tracing::debug!(node = %config.id(), "start: making the subsystems");
        let lost = Arc::new(LostCores::open(Arc::clone(&setup.disk), &config.node.dir, context.cluster.clone())?);
        let dir = (!setup.is_simulated).then(|| config.node.dir.clone());
        let recovery = Recovery::new(handle, replicas.clone(), Arc::clone(&lost), dir);
        let founding = Founding::new(&setup, Arc::clone(&lost));
        let apps = Apps::new(apps, &config.apps, handle);
        let audit = Arc::new(AuditEvents::new(context));

        #[cfg(feature = "node")]
        let bindings = whole::bindings(config, handle)?;
        #[cfg(feature = "node")]
        let workflows =
            durable::workflow_host(&setup, &apps, |registry| whole::set_task_runners(registry, handle, &bindings))?;
        #[cfg(all(feature = "durable", not(feature = "node")))]
        let workflows = durable::workflow_host(&setup, &apps, |registry| {
            crate::missing_bindings::set_task_runners(registry, handle.durable_actors().clone());
        })?;
        let export = export(config, handle);

        // Replicas open in the order of this list. It is also that of a branch's children and of the dashboard.
        let mut all: Vec<Box<dyn Subsystem>> = vec![
            Box::new(founding.clone()),
            Box::new(KeyStore::new(handle, replicas.clone())),
            Box::new(CacheHost::new(&context.cluster, &handle.caches)),
            Box::new(RightsCopy(handle.rights.clone())),
            Box::new(shared_data::SharedDataHost::open(&setup).await?),
        ];

        #[cfg(feature = "durable")]
        let durable = durable::add(&mut all, &setup, &apps, workflows)?;

        add_membership(&mut all, &setup, &recovery);
        all.push(Box::new(EpochFollower::new(handle, lost, founding.clone(), setup.running.clone())));
        all.push(Box::new(ExclusionWatch::open(&setup)?));
        all.push(Box::new(MetricService::new(&config.metrics, context, handle.telemetry().clone())));
        all.push(Box::new(handle.alerts().clone()));
        all.push(Box::new(export.clone()));

        #[cfg(feature = "node")]
        whole::add_before_apps(&mut all, &setup, &apps, &durable, bindings)?;
        let forwarder = replace_missing(&mut all, context);
        add_observers(&mut all, &setup);

        all.push(Box::new(apps.clone()));
        #[cfg(feature = "node")]
        let whole = whole::add_after_apps(&mut all, setup, &durable, &audit);

        tracing::debug!(node = %config.id(), subsystems = all.len(), "start: opening the replicas of the subsystems");
        open_all(&mut all, &tree, handle.is_confined()).await?;
        #[cfg(feature = "durable")]
        if replicas.is_some() {
            tracing::debug!(node = %config.id(), "start: adding the consumers of the applications");
            apps.run_consumers().await?;
        }

        Ok(Self {
            all,
            tree,
            replicas,
            apps,
            audit,
            forwarder,
            founding,
            recovery,
            export,
            #[cfg(feature = "durable")]
            durable,
            #[cfg(feature = "node")]
            whole,
        })
    }

    /// Returns the subsystems in the order in which they were opened.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &dyn Subsystem> {
        self.all.iter().map(AsRef::as_ref)
    }

    /// Hands the clients of services, and the instances of deployments and of workflows, over to other nodes.
    pub(crate) async fn hand_over(&self) {
        #[cfg(feature = "node")]
        if let Some(listener) = &self.whole.listener {
            listener.begin_stop();
        }

        #[cfg(feature = "node")]
        if let Some(agent) = &self.whole.agent {
            tracing::debug!("stop: waiting until other nodes run the instances of deployments");
            agent.hand_over().await;
        }
        #[cfg(feature = "node")]
        self.whole.sdk_host.hand_back().await;

        #[cfg(feature = "durable")]
        tracing::debug!("stop: handing back the running workflows");
        #[cfg(feature = "durable")]
        self.durable.dispatcher.hand_back().await;
    }
}

/// Adds the subsystems that follow the members and their disks, admit new ones, and place the replicas on them.
fn add_membership(all: &mut Vec<Box<dyn Subsystem>>, setup: &Setup<'_>, recovery: &Recovery) {
    let context = &setup.handle.context;
    let replicas = &setup.replicas;
    let replace_after = Duration::from_millis(setup.config.cluster.replace_after_ms);

    all.push(Box::new(ClusterEvents::new(context, replicas.clone())));
    all.push(Box::new(LayoutController::new(setup.handle, replicas.clone(), replace_after)));
    all.push(Box::new(joining::Joining::new(context, setup.config)));
    all.push(Box::new(recovery.clone()));
    all.push(Box::new(Admission::new(context, replicas.clone())));
    all.push(Box::new(Disks::new(context, replicas.clone())));
}

/// Adds the subsystems that show the node's links, unreadable messages, services, certificates, logs and tasks.
fn add_observers(all: &mut Vec<Box<dyn Subsystem>>, setup: &Setup<'_>) {
    let context = &setup.handle.context;
    all.push(Box::new(links::Links::new(&context.cluster)));
    all.push(Box::new(message_types::MessageTypes(context.clone())));
    all.push(Box::new(services::RegisteredServices(context.clone())));
    if !setup.is_simulated {
        all.push(Box::new(crate::certificates::Certificates::new(context, setup.https.clone(), setup.services_tls())));
    }
    all.push(Box::new(Logs::new(context)));
    all.push(Box::new(Background::new(&context.cluster, setup.handle.tasks())));
}

/// Adds what takes the place of the subsystems that this program lacks.
fn replace_missing(all: &mut Vec<Box<dyn Subsystem>>, context: &Context) -> Option<EventForwarder> {
    #[cfg(not(feature = "node"))]
    context.cluster.serve(tiebeam_cluster::Service::MODELS, Arc::new(|_, request| no_models::answer(request)));
    missing_checks::refuse_unchecked(TIER, &context.settings);
    if context.cluster.is_confined(context.cluster.node()) {
        return None;
    }

    let forwarder = EventForwarder::new(TIER, &context.cluster, &context.events)?;
    all.push(Box::new(forwarder.clone()));
    Some(forwarder)
}

/// Opens the replicas of each subsystem, and adds its children to `tree`. A confined edge keeps only those that it needs.
async fn open_all(all: &mut Vec<Box<dyn Subsystem>>, tree: &Tree, is_confined: bool) -> Result<(), StartError> {
    all.retain(|subsystem| !is_confined || subsystem.runs_confined());

    for subsystem in all {
        subsystem.open().await?;
        subsystem.supervise(tree);
    }
    Ok(())
}

fn export(config: &Config, handle: &Handle) -> Export {
    // Only a program that has changed the configuration after reading it gets an error here.
    let report = |error: &ConfigError| tracing::error!(%error, "collector can't be used, and gets nothing");
    let collector = |signal| config.collector(signal).inspect_err(report).ok().flatten();
    let cluster = &config.cluster.name;
    let node = &config.node.name;
    let now_ms = tiebeam_world::wall_clock_ms();
    let metrics = collector(Signal::Metrics).map(|to| MetricsClient::new(to, cluster, node, now_ms));
    let spans = collector(Signal::Traces).map(|to| SpanExport::install(to, config.traces.one_in, cluster, node));
    Export::new(&config.metrics, handle.telemetry(), metrics, spans)
}
