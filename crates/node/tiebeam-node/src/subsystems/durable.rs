//! Lists the subsystems that the feature `durable` adds.

use std::sync::Arc;

use tiebeam_durable::OpenProducer;
use tiebeam_durable_host::DurableHost;
use tiebeam_event_store::EventStore;
use tiebeam_subsystem::{Replicas, Subsystem};
use tiebeam_topic_host::TopicHost;
use tiebeam_topics::producer::ProducerConfig;
use tiebeam_workflow::{Dispatcher, Registry};
use tiebeam_workflow_host::WorkflowHost;

use super::apps::Apps;
use super::setup::Setup;
use crate::error::StartError;
use crate::handle::Handle;

/// The parts of these subsystems that the node and later subsystems use.
pub(crate) struct DurableParts {
    pub(super) dispatcher: Dispatcher,
    pub(crate) events: EventStore,
    #[cfg(feature = "node")]
    pub(super) registry: Arc<Registry>,
    #[cfg(feature = "node")]
    pub(super) replica_admin: Arc<dyn tiebeam_kafka::ReplicaAdmin>,
}

/// Adds the subsystems to `all`. On a whole node, those that start workflows follow their host.
pub(super) fn add(
    all: &mut Vec<Box<dyn Subsystem>>,
    setup: &Setup<'_>,
    apps: &Apps,
    workflows: WorkflowHost,
) -> Result<DurableParts, StartError> {
    let handle = setup.handle;
    let storage = setup.replicas.clone().zip(setup.directories.clone());
    let topics = TopicHost::new(&handle.context, storage, handle.durable.topics.clone());
    let parts = DurableParts {
        dispatcher: workflows.dispatcher(),
        events: event_store(setup),
        #[cfg(feature = "node")]
        registry: workflows.registry(),
        #[cfg(feature = "node")]
        replica_admin: topics.replica_admin(),
    };

    #[cfg(feature = "node")]
    let starters: [Box<dyn Subsystem>; _] = [
        Box::new(tiebeam_step_functions::StepFunctions::new(&setup.config.tasks, &handle.context, &workflows)),
        Box::new(tiebeam_scheduler::Scheduler::new(handle.schedules().clone(), setup.replicas.clone())),
    ];

    all.push(Box::new(topics));
    all.push(Box::new(workflows));
    all.push(Box::new(durable_host(handle, setup.replicas.clone(), apps)?));
    #[cfg(feature = "node")]
    all.extend(starters);
    all.push(Box::new(parts.events.clone()));
    Ok(parts)
}

/// Makes the host of workflows, with the code of the applications.
pub(super) fn workflow_host(
    setup: &Setup<'_>,
    apps: &Apps,
    set_task_runners: impl FnOnce(&mut Registry),
) -> Result<WorkflowHost, StartError> {
    let Setup { config, handle, replicas, .. } = setup;
    let register = |registry: &mut Registry| {
        set_task_runners(registry);
        tiebeam_workflow::set_stream_sink(registry, tiebeam_durable::stream_sink(handle.durable_actors()));
        apps.register_workflows(registry);
    };
    let host =
        WorkflowHost::new(&config.tasks, &handle.context, replicas.clone(), handle.workflows().clone(), register)?;

    if let Some(name) = host.registry().duplicate() {
        return Err(StartError::DuplicateWorkflow(name.to_owned()));
    }
    Ok(host)
}

fn durable_host(handle: &Handle, replicas: Option<Replicas>, apps: &Apps) -> Result<DurableHost, StartError> {
    let codes = apps.durable_actors().map_err(StartError::DuplicateKind)?;
    let topics = handle.durable.topics.clone();
    let open: OpenProducer = Box::new(move |topic, name| {
        // The topic's limit is the only one.
        let topics = topics.clone();
        let config = ProducerConfig { batch_bytes_max: usize::MAX, ..Default::default() };
        Box::pin(async move { topics.producer(&topic, &name, config).await })
    });

    let clients = (handle.durable_actors().clone(), handle.workflows().clone(), open);
    Ok(DurableHost::new(&handle.context, replicas, codes, clients, handle.rights.clone()))
}

fn event_store(Setup { config, handle, disk, .. }: &Setup<'_>) -> EventStore {
    let topics = handle.durable.topics.clone();
    let replica = Box::new(move |topic: &str| topics.local_replica(topic));
    EventStore::new(&handle.context, handle.events().clone(), Arc::clone(disk), &config.node.dir, replica)
}
