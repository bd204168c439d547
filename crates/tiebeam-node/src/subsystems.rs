//! Lists the subsystems of a node.

mod apps;
mod background;
mod bridges;
mod caches;
mod cluster_events;
mod epoch;
mod gateway;
#[cfg(feature = "graph")]
mod graphs;
mod kafka;
mod keys;
mod layout;
mod logs;
mod recovery;
mod rights;
#[cfg(test)]
mod round_trips;
mod settings;
mod workflows;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tiebeam_agent::Agent;
use tiebeam_backup::Backups;
use tiebeam_bindings::BindingHost;
use tiebeam_durable::OpenProducer;
use tiebeam_durable_host::DurableHost;
use tiebeam_event_store::EventStore;
use tiebeam_http::AllowedHosts;
use tiebeam_http::otlp::{MetricsClient, Signal, SpanExport};
use tiebeam_model_host::{ModelHost, Serving};
use tiebeam_orchestrator::Orchestrator;
use tiebeam_router::Router;
use tiebeam_scheduler::Scheduler;
use tiebeam_subsystem::{Replicas, Subsystem, Tree};
use tiebeam_telemetry::{Export, MetricService};
use tiebeam_topic_host::{Directories, EventBackup, TopicHost};
use tiebeam_topics::internal::Owner;
use tiebeam_topics::producer::ProducerConfig;
use tiebeam_workflow::{Dispatcher, Registry};

use self::apps::Apps;
use self::background::Background;
use self::caches::CacheHost;
use self::cluster_events::ClusterEvents;
pub(crate) use self::cluster_events::{AuditEvents, LifeCycle, format_pid};
pub(crate) use self::epoch::EpochFollower;
use self::gateway::GatewayRoutes;
use self::kafka::Kafka;
pub(crate) use self::kafka::KafkaListener;
pub use self::kafka::KafkaSection;
use self::keys::KeyStore;
use self::layout::LayoutController;
use self::logs::Logs;
pub(crate) use self::recovery::{Recovery, only_founder};
use self::rights::RightsCopy;
pub(crate) use self::settings::SettingsCopy;
pub(crate) use self::workflows::WorkflowHost;
pub use self::workflows::{TasksSection, api_counts};
use crate::app::Application;
use crate::config::{Config, ConfigError};
use crate::error::StartError;
use crate::handle::Handle;

/// The subsystems of a node, with their replicas and their tree.
pub(crate) struct Subsystems {
    all: Vec<Box<dyn Subsystem>>,
    pub(crate) tree: Arc<Tree>,
    /// `None` on an edge.
    pub(crate) replicas: Option<Replicas>,
    pub(crate) apps: Apps,
    pub(crate) dispatcher: Dispatcher,
    /// `None` if the node runs no instances of deployments.
    pub(crate) agent: Option<Agent>,
    pub(crate) events: EventStore,
    pub(crate) audit: Arc<AuditEvents>,
    pub(crate) recovery: Recovery,
    pub(crate) export: Export,
    /// The runners of tasks, for tests of states.
    pub(crate) registry: Arc<Registry>,
    /// The address for Kafka's clients, if they can connect.
    pub(crate) kafka: Option<SocketAddr>,
}

/// The parts that the node makes before the other subsystems, because they need its sockets or its disk.
pub(crate) struct Prepared {
    pub(crate) kafka: Option<KafkaListener>,
    pub(crate) agent: Option<Agent>,
    pub(crate) events: EventStore,
    pub(crate) recovery: Recovery,
    pub(crate) epoch: EpochFollower,
}

/// Makes the subsystem that backs up the others.
fn backups(config: &Config, handle: &Handle, others: &[Box<dyn Subsystem>]) -> Backups {
    // Sources are exported in the reverse order, so a backup has the events up to its end.
    let mut sources: Vec<_> = others.iter().filter_map(|subsystem| subsystem.backup()).collect();
    sources.insert(0, Arc::new(EventBackup::new(handle.topics.clone())));
    Backups::new(&config.backup, &handle.context, sources)
}

/// Opens the replicas of each subsystem, and adds its children to `tree`.
async fn open_all(all: &mut [Box<dyn Subsystem>], tree: &Tree) -> Result<(), StartError> {
    for subsystem in all {
        subsystem.open().await?;
        subsystem.supervise(tree);
    }
    Ok(())
}

impl Subsystems {
    /// Makes all subsystems, opens their replicas, and adds their children to `tree`, which isn't started yet.
    pub(crate) async fn open(
        config: &Config,
        handle: &Handle,
        tree: Arc<Tree>,
        storage: Option<(Replicas, Directories)>,
        apps: Vec<Arc<dyn Application>>,
        Prepared { kafka, agent, events, recovery, epoch }: Prepared,
    ) -> Result<Self, StartError> {
        let replicas = storage.as_ref().map(|(replicas, _)| replicas.clone());
        let (context, apps) = (&handle.context, Apps::new(apps, &config.apps, handle));
        let (mut workflow_code, bindings) = (BTreeSet::new(), bindings(config, handle)?);
        let register = |registry: &mut Registry| {
            set_task_runners(registry, handle, &bindings);
            apps.register_workflows(registry);
            workflow_code.extend(registry.names().map(str::to_owned));
        };
        let workflows =
            WorkflowHost::new(&config.tasks, context, replicas.clone(), handle.workflows().clone(), register)?;
        let (dispatcher, registry) = (workflows.dispatcher(), checked_registry(&workflows)?);
        let replace_after = Duration::from_millis(config.cluster.replace_after_ms);
        let topics = TopicHost::new(context, storage, handle.topics.clone());
        tiebeam_kafka::add_setting_checks(&context.settings);
        let audit = Arc::new(AuditEvents::new(context));
        let kafka = kafka.map(|listener| Kafka::new(listener, handle, Arc::clone(&audit)));
        kafka.iter().for_each(|kafka| kafka.set_replica_admin(topics.replica_admin()));
        let (kafka, listener) = (kafka.as_ref().map(Kafka::address), kafka);
        let export = export(config, handle);

        // Replicas open in this order, and so do the children that share a branch.
        let mut all: Vec<Box<dyn Subsystem>> = vec![
            Box::new(KeyStore::new(context, replicas.clone(), handle.events().clone())),
            Box::new(CacheHost::new(&context.cluster, &handle.caches)),
            Box::new(RightsCopy(handle.rights.clone())),
            Box::new(topics),
            Box::new(workflows),
            Box::new(durable_host(handle, replicas.clone(), &apps)?),
            Box::new(Scheduler::new(handle.schedules().clone(), replicas.clone())),
            Box::new(events.clone()),
            Box::new(ClusterEvents::new(context, replicas.clone())),
            Box::new(LayoutController::new(context, replicas.clone(), replace_after)),
            Box::new(recovery.clone()),
            Box::new(epoch),
            Box::new(MetricService::new(&config.metrics, context, handle.telemetry().clone())),
            Box::new(handle.alerts().clone()),
            Box::new(export.clone()),
            Box::new(router(config, handle, workflow_code)?),
            Box::new(bridges::host(config, handle, apps.connectors())),
            #[cfg(feature = "graph")]
            Box::new(graphs::GraphPools::new(context, handle.graphs.clone())),
            #[cfg(feature = "schemas")]
            Box::new(tiebeam_schema_registry::SchemaRegistry::new(context)),
            Box::new(models(config, handle)),
            Box::new(bindings),
            Box::new(GatewayRoutes(handle.deployments().clone())),
            Box::new(Logs::new(context)),
            Box::new(Background::new(&context.cluster, handle.tasks())),
            Box::new(apps.clone()),
            Box::new(Orchestrator::new(context, replicas.clone(), handle.topics().clone())),
        ];
        all.extend(agent.clone().map(|agent| Box::new(agent) as _));
        all.extend(listener.map(|listener| Box::new(listener) as _));
        all.push(Box::new(backups(config, handle, &all)));
        open_all(&mut all, &tree).await?;
        if replicas.is_some() {
            apps.run_consumers().await?;
        }
        Ok(Self { all, tree, replicas, apps, dispatcher, agent, events, audit, recovery, export, registry, kafka })
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &dyn Subsystem> {
        self.all.iter().map(AsRef::as_ref)
    }
}

fn export(config: &Config, handle: &Handle) -> Export {
    // Only a program that has changed the configuration after reading it gets an error here.
    let report = |error: &ConfigError| tracing::error!(%error, "collector can't be used, and gets nothing");
    let collector = |signal| config.collector(signal).inspect_err(report).ok().flatten();
    let (cluster, node, now_ms) = (&config.cluster.name, &config.node.name, tiebeam_world::wall_clock_ms());
    let metrics = collector(Signal::Metrics).map(|to| MetricsClient::new(to, cluster, node, now_ms));
    let spans = collector(Signal::Traces).map(|to| SpanExport::install(to, config.traces.one_in, cluster, node));
    Export::new(&config.metrics, handle.telemetry(), metrics, spans)
}

fn checked_registry(workflows: &WorkflowHost) -> Result<Arc<Registry>, StartError> {
    let registry = workflows.registry();
    if let Some(name) = registry.duplicate() {
        return Err(StartError::DuplicateWorkflow(name.to_owned()));
    }
    Ok(registry)
}

fn durable_host(handle: &Handle, replicas: Option<Replicas>, apps: &Apps) -> Result<DurableHost, StartError> {
    let (codes, topics) = (apps.durable_actors().map_err(StartError::DuplicateKind)?, handle.topics.clone());
    let open: OpenProducer = Box::new(move |topic, name| {
        // The topic's limit is the only one.
        let (topics, config) = (topics.clone(), ProducerConfig { batch_bytes_max: usize::MAX, ..Default::default() });
        Box::pin(async move { topics.producer(&topic, &name, config).await })
    });
    let clients = (handle.durable_actors().clone(), handle.workflows().clone(), open);
    Ok(DurableHost::new(&handle.context, replicas, codes, clients))
}

fn set_task_runners(registry: &mut Registry, handle: &Handle, bindings: &BindingHost) {
    registry.set_bound_runner(Arc::new(bindings.clone()));
    #[cfg(feature = "graph")]
    registry.set_graph_runner(Arc::new(handle.graphs.clone()));
    registry.set_model_runner(Arc::new(handle.models().clone()));
}

fn models(config: &Config, handle: &Handle) -> ModelHost {
    let serving =
        Serving { section: &config.models, dir: &config.node.dir, allow_programs: &config.services.allow_programs };
    let serving = config.runs_instances().then_some(serving);
    ModelHost::new(&handle.context, handle.models().clone(), serving)
}

fn bindings(config: &Config, handle: &Handle) -> Result<BindingHost, StartError> {
    let hosts = AllowedHosts::new(&config.tasks.hosts)?;
    let (topics, actors) = (handle.topics().clone(), handle.durable_actors().clone());
    Ok(BindingHost::new(&handle.context, topics, handle.deployments().clone(), actors, hosts))
}

fn router(config: &Config, handle: &Handle, workflow_code: BTreeSet<String>) -> Result<Router, StartError> {
    let topics = handle.topics().acting_for(Owner::Routes);
    let workflows = (handle.workflows().clone(), handle.durable_actors().clone());
    let hosts = AllowedHosts::new(&config.tasks.hosts)?;
    let services = (handle.deployments().clone(), handle.models().clone());
    Ok(Router::new(&handle.context, topics, workflows, workflow_code, services, hosts))
}
