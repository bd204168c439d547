//! Opens workflow partitions, each with the engine that runs its instances.

use std::sync::Arc;

use tiebeam_http::{AllowedHosts, HttpTasks};
use tiebeam_layout::Layout;
use tiebeam_log::GroupConfig;
use tiebeam_wire::GroupId;
use tiebeam_workflow::limits::PARTITIONS;
use tiebeam_workflow::{EngineArgs, Registry};

use super::Partitions;
use crate::app::Application;
use crate::config::Config;
use crate::error::StartError;
use crate::handle::Handle;
use crate::workflows_retention::RetentionSettings;

/// Returns the workflows of the node's applications, which can run on this node.
pub(crate) fn registry(
    config: &Config,
    apps: &[Arc<dyn Application>],
    handle: &Handle,
) -> Result<Registry, StartError> {
    let mut registry = Registry::new();
    registry.set_task_runner(Arc::new(HttpTasks::new(AllowedHosts::new(&config.tasks.hosts)?)));
    registry.set_workflows(handle.workflows.clone());
    registry.set_retention(Arc::new(RetentionSettings { kv: handle.kv.clone() }));
    apps.iter().for_each(|app| app.workflows(handle, &mut registry));
    Ok(registry)
}

impl Partitions {
    /// Opens the workflow partitions that the layout assigns to this node, as far as `filter` accepts their groups.
    pub(crate) async fn open_workflows(
        &mut self,
        layout: &Layout,
        filter: impl Fn(GroupId) -> bool,
    ) -> Result<(), StartError> {
        for partition in 0..PARTITIONS {
            let id = tiebeam_layout::workflow_group(partition);
            // Workflows pause while their partition has no leader, so elections are fast. Idle partitions quiesce
            // nevertheless.
            let timing = GroupConfig { rest_after: GroupConfig::default().rest_after, ..GroupConfig::fast() };
            let Some(config) = self.config(layout, id, &[], timing).filter(|_| filter(id)) else {
                continue;
            };
            let founders = layout.founders_of(id, &[]);
            let group = self.groups.open(id, &founders, config, tiebeam_workflow::Partition::default).await?;
            self.status.add_workflows(partition, group.clone());
            let (registry, config) = (Arc::clone(&self.registry), tiebeam_workflow::Config::default());
            let args = EngineArgs { group, registry, config };
            self.handle.supervise(args.child_spec(format!("workflow/{partition}"))).await?;
            self.open.insert(id);
        }
        Ok(())
    }
}
