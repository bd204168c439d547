//! Lists the subsystems of a node.

mod apps;
mod gateway;
mod kafka;
mod keys;
mod layout;
mod recovery;
#[cfg(test)]
mod round_trips;
mod workflows;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tiebeam_agent::Agent;
use tiebeam_backup::Backups;
use tiebeam_orchestrator::Orchestrator;
use tiebeam_subsystem::{Replicas, Subsystem, Tree};
use tiebeam_topic_host::{Directories, TopicHost};
use tiebeam_workflow::Registry;

use self::apps::Apps;
use self::gateway::GatewayRoutes;
use self::kafka::Kafka;
pub(crate) use self::kafka::KafkaListener;
pub use self::kafka::KafkaSection;
use self::keys::KeyStore;
use self::layout::LayoutController;
use self::recovery::Recovery;
pub(crate) use self::workflows::WorkflowHost;
pub use self::workflows::{TasksSection, api_counts};
use crate::app::Application;
use crate::config::Config;
use crate::error::StartError;
use crate::handle::Handle;

/// The subsystems of a node, with their replicas and their tree.
pub(crate) struct Subsystems {
    all: Vec<Box<dyn Subsystem>>,
    pub(crate) tree: Arc<Tree>,
    /// `None` on an edge.
    pub(crate) replicas: Option<Replicas>,
    pub(crate) apps: Apps,
    /// `None` if the node runs no instances of deployments.
    pub(crate) agent: Option<Agent>,
    pub(crate) recovery: Recovery,
    /// The address for Kafka's clients, if they can connect.
    pub(crate) kafka: Option<SocketAddr>,
}

impl Subsystems {
    /// Makes all subsystems, opens their replicas, and adds their children to `tree`, which isn't started yet.
    pub(crate) async fn open(
        config: &Config,
        handle: &Handle,
        tree: Arc<Tree>,
        storage: Option<(Replicas, Directories)>,
        apps: Vec<Arc<dyn Application>>,
        kafka: Option<KafkaListener>,
        agent: Option<Agent>,
    ) -> Result<Self, StartError> {
        let replicas = storage.as_ref().map(|(replicas, _)| replicas.clone());
        let (context, apps) = (&handle.context, Apps::new(apps, &config.apps, handle));
        let register = |registry: &mut Registry| apps.register_workflows(registry);
        let replace_after = Duration::from_millis(config.cluster.replace_after_ms);
        let kafka = kafka.map(|listener| Kafka::new(listener, context, handle.topics().clone()));
        let address = kafka.as_ref().map(Kafka::address);
        let recovery = Recovery::new(context, replicas.clone(), &config.node.dir)?;

        // Replicas open in this order, and so do the children that share a branch.
        let mut all: Vec<Box<dyn Subsystem>> = vec![
            Box::new(KeyStore::new(context, replicas.clone())),
            Box::new(TopicHost::new(context, storage, handle.topics.clone())),
            Box::new(WorkflowHost::new(
                &config.tasks,
                context,
                replicas.clone(),
                handle.workflows().clone(),
                register,
            )?),
            Box::new(LayoutController::new(context, replicas.clone(), replace_after)),
            Box::new(recovery.clone()),
            Box::new(GatewayRoutes(handle.deployments().clone())),
            Box::new(apps.clone()),
            Box::new(Orchestrator::new(context, replicas.clone(), handle.topics().clone())),
        ];
        all.extend(agent.clone().map(|agent| Box::new(agent) as _));
        all.extend(kafka.map(|kafka| Box::new(kafka) as _));
        let sources = all.iter().filter_map(|subsystem| subsystem.backup()).collect();
        all.push(Box::new(Backups::new(&config.backup, context, sources)));

        for subsystem in &mut all {
            subsystem.open().await?;
            subsystem.supervise(&tree);
        }
        if replicas.is_some() {
            apps.run_consumers().await?;
        }
        Ok(Self { all, tree, replicas, apps, agent, recovery, kafka: address })
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &dyn Subsystem> {
        self.all.iter().map(AsRef::as_ref)
    }
}
