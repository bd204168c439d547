//! Lists the subsystems that the feature `node` adds.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;

use tiebeam_acme::Acme;
use tiebeam_agent::{Agent, Clients, NodeDescription};
use tiebeam_backup::Backups;
use tiebeam_bindings::BindingHost;
use tiebeam_gateway::listener::ServiceListener;
use tiebeam_http::AllowedHosts;
use tiebeam_model_host::{ModelHost, Serving};
use tiebeam_orchestrator::Orchestrator;
use tiebeam_router::Router;
use tiebeam_sdk_host::{Engines, SdkHost};
use tiebeam_subsystem::Subsystem;
use tiebeam_topic_host::EventBackup;
use tiebeam_topics::internal::Owner;
use tiebeam_workflow::Registry;

use super::apps::Apps;
use super::bridges;
use super::cluster_events::AuditEvents;
use super::durable::DurableParts;
use super::gateway::GatewayRoutes;
use super::kafka::Kafka;
use super::listener::Listener;
use super::setup::Setup;
use crate::config::Config;
use crate::config::listener::acme_settings;
use crate::error::StartError;
use crate::handle::Handle;

/// The parts of these subsystems that the node uses.
pub(crate) struct WholeParts {
    /// `None` if the node runs no instances of deployments.
    pub(crate) agent: Option<Agent>,
    pub(crate) sdk_host: SdkHost,
    /// The address for Kafka's clients, if they can connect.
    pub(crate) kafka: Option<SocketAddr>,
    /// `None` if the node has no listener for services.
    pub(crate) listener: Option<ServiceListener>,
}

/// Adds the subsystems that come before the applications. A new one usually belongs here.
pub(super) fn add_before_apps(
    all: &mut Vec<Box<dyn Subsystem>>,
    setup: &Setup<'_>,
    apps: &Apps,
    durable: &DurableParts,
    bindings: BindingHost,
) -> Result<(), StartError> {
    let Setup { config, handle, .. } = setup;
    let workflow_code = durable.registry.names().map(str::to_owned).collect();
    all.push(Box::new(router(config, handle, workflow_code)?));
    all.push(Box::new(bridges::host(config, handle, apps.connectors())));
    #[cfg(feature = "graph")]
    all.push(Box::new(super::graphs::GraphPools::new(&handle.context, handle.whole.graphs.clone())));
    #[cfg(feature = "schemas")]
    all.push(Box::new(tiebeam_schema_registry::SchemaRegistry::new(&handle.context)));
    all.push(Box::new(models(config, handle)));
    all.push(Box::new(bindings));
    all.push(Box::new(GatewayRoutes(handle.deployments().clone())));

    let acme =
        acme_settings(&config.services).and_then(|acme| Acme::new(&handle.context, setup.replicas.clone(), acme));
    all.push(Box::new(acme.map_err(StartError::ServiceListener)?));
    Ok(())
}

/// Adds deployments, the listeners for services and for Kafka's clients, and last the subsystem that backs up all others.
pub(super) fn add_after_apps(
    all: &mut Vec<Box<dyn Subsystem>>,
    setup: Setup<'_>,
    durable: &DurableParts,
    audit: &Arc<AuditEvents>,
) -> WholeParts {
    let Setup { config, handle, replicas, is_simulated, listeners, running, .. } = setup;
    let engines = engines(handle);
    let mut parts = WholeParts { agent: None, sdk_host: SdkHost::new(engines.clone()), kafka: None, listener: None };

    all.push(Box::new(parts.sdk_host.clone()));
    all.push(Box::new(Orchestrator::new(&handle.context, replicas, handle.topics().clone())));
    if !is_simulated && config.runs_instances() {
        let agent = agent(config, handle, engines);
        agent.set_node_template(crate::hosted::template(running.clone(), handle.cluster().clone()));
        parts.agent = Some(agent.clone());
        all.push(Box::new(agent));
    }

    if let Some(bound) = listeners.services {
        let listener = Listener::new(*bound, handle, running);
        parts.listener = Some(listener.serving.clone());
        all.push(Box::new(listener));
    }

    tiebeam_kafka::add_setting_checks(&handle.context.settings);
    if let Some(listener) = listeners.kafka {
        let kafka = Kafka::new(listener, handle, Arc::clone(audit));
        kafka.set_replica_admin(Arc::clone(&durable.replica_admin));
        parts.kafka = Some(kafka.address());
        all.push(Box::new(kafka));
    }

    // These two cover the subsystems that are in the list by now.
    let inventory = tiebeam_subsystem::inventory(&handle.context, &handle.rights, all);
    all.push(Box::new(inventory));
    let backups = backups(config, handle, all);
    all.push(Box::new(backups));
    parts
}

pub(super) fn set_task_runners(registry: &mut Registry, handle: &Handle, bindings: &BindingHost) {
    registry.set_bound_runner(Arc::new(bindings.clone()));
    #[cfg(feature = "graph")]
    registry.set_graph_runner(Arc::new(handle.whole.graphs.clone()));
    registry.set_model_runner(Arc::new(handle.models().clone()));
}

pub(super) fn bindings(config: &Config, handle: &Handle) -> Result<BindingHost, StartError> {
    let hosts = AllowedHosts::new(&config.tasks.hosts)?;
    let topics = handle.topics().clone();
    let actors = handle.durable_actors().clone();
    let own_api = tiebeam_step_functions::SdkTasks::new(&config.tasks, &handle.context, handle.workflows().clone());
    Ok(BindingHost::new(
        &handle.context,
        topics,
        handle.deployments().clone(),
        actors,
        handle.workflows().clone(),
        Arc::new(own_api),
        hosts,
    )
    .with_node_buckets(&config.backup.binding_buckets))
}

fn models(config: &Config, handle: &Handle) -> ModelHost {
    let serving = Serving {
        section: &config.models,
        dir: &config.node.dir,
        allow_programs: &config.services.allow_programs,
        zone: &config.node.zone,
        labels: &config.node.labels,
    };
    let serving = config.runs_instances().then_some(serving);
    ModelHost::new(&handle.context, handle.models().clone(), serving)
}

fn router(config: &Config, handle: &Handle, workflow_code: BTreeSet<String>) -> Result<Router, StartError> {
    let topics = handle.topics().acting_for(Owner::Routes);
    let workflows = (handle.workflows().clone(), handle.durable_actors().clone());
    let hosts = AllowedHosts::new(&config.tasks.hosts)?;
    let services = (handle.deployments().clone(), handle.models().clone());
    Ok(Router::new(&handle.context, topics, workflows, workflow_code, services, hosts))
}

/// Makes the subsystem that backs up the others.
fn backups(config: &Config, handle: &Handle, others: &[Box<dyn Subsystem>]) -> Backups {
    // Sources are exported in the reverse order, so a backup has the events up to its end.
    let mut sources: Vec<_> = others.iter().filter_map(|subsystem| subsystem.backup()).collect();
    sources.insert(0, Arc::new(EventBackup::new(handle.durable.topics.clone())));
    Backups::new(&config.backup, &handle.context, sources)
}

fn engines(handle: &Handle) -> Engines {
    let system = handle.context.system.clone();
    Engines::new(system, handle.cluster().clone(), handle.workflows().clone(), handle.durable_actors().clone())
}

fn agent(config: &Config, handle: &Handle, engines: Engines) -> Agent {
    let node = &config.node;
    let node = NodeDescription { dir: node.dir.clone(), zone: node.zone.clone(), labels: node.labels.clone() };
    let gateway = handle.deployments().clone();
    let topics = handle.topics().clone();
    let clients = Clients { gateway, topics, durable_actors: handle.durable_actors().clone(), engines };
    Agent::new(&config.services, node, &handle.context, clients)
}
