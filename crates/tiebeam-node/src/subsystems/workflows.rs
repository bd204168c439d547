//! Opens workflow partitions, each with the engine that runs its instances.

mod backup;
mod limits;
mod retention;

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use tiebeam_actor::{ChildError, Strategy};
use tiebeam_admin::{Operations, operations};
use tiebeam_api::{ExpectedGroup, NodeStatus, WorkflowCounts, WorkflowPartition};
use tiebeam_dashboard::Pages;
use tiebeam_http::{AllowedHosts, HttpTasks, InvalidHost};
use tiebeam_kv::KvState;
use tiebeam_layout::{GroupSource, GroupSpec, Layout, LayoutManager, workflow_group};
use tiebeam_log::{Group, GroupConfig};
use tiebeam_metrics::Scrape;
use tiebeam_states::service_models::ServiceModels;
use tiebeam_subsystem::backup::BackupSource;
use tiebeam_subsystem::{
    Branch, Context, InvalidValue, ReplicaError, Replicas, Section, Subsystem, Subtree, Tree, try_task,
};
use tiebeam_wire::GroupId;
use tiebeam_workflow::limits::PARTITIONS;
use tiebeam_workflow::{Dispatcher, EngineArgs, Partition, Registry, Workflows};

pub(super) use self::backup::WorkflowBackup;
use self::retention::RetentionSettings;

/// The pause before the latest layout is read again, while `meta` has no leader.
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// The HTTP requests that tasks of workflows send from this node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TasksSection {
    /// Hosts that tasks may call: names, `*.DOMAIN` or addresses, each with an optional `:PORT`. Default none: all
    /// except link-local addresses.
    pub hosts: Vec<String>,
    /// The folder `botocore/data` of an SDK of AWS, against whose models `TestState` checks mocked results. Default
    /// none: they aren't checked.
    pub aws_models: String,
}

impl TasksSection {
    pub(crate) fn aws_models_folder(&self) -> Option<&str> {
        Some(&*self.aws_models).filter(|folder| !folder.is_empty())
    }
}

impl Section for TasksSection {
    fn check(&self) -> Result<(), InvalidValue> {
        if let Some(Err(error)) = self.aws_models_folder().map(|folder| ServiceModels::new(folder).check()) {
            let reason = format!("expected the folder botocore/data of an SDK of AWS: {error}");
            return Err(InvalidValue::new("tasks.aws_models", &self.aws_models, reason));
        }
        let expected = "expected a name, *.DOMAIN or an address, each with an optional :PORT";
        AllowedHosts::new(&self.hosts)
            .map(drop)
            .map_err(|error| InvalidValue::new("tasks.hosts", error.entry, expected))
    }
}

/// The subsystem of workflows. Every node serves their operations and pages, and runs the code that it has. A core also
/// stores them, and runs deployed definitions.
pub(crate) struct WorkflowHost {
    layout: LayoutManager,
    workflows: Workflows,
    registry: Arc<Registry>,
    dispatcher: Dispatcher,
    /// `None` on an edge.
    partitions: Option<Partitions>,
}

#[derive(Clone)]
struct Partitions {
    context: Context,
    replicas: Replicas,
    registry: Arc<Registry>,
    engines: Subtree,
    /// The controller knows the partitions for as long as this lives.
    _source: Arc<dyn GroupSource>,
}

struct WorkflowGroups;

impl GroupSource for WorkflowGroups {
    fn groups(&self, _: &KvState) -> Vec<GroupSpec> {
        (0..PARTITIONS).map(GroupSpec::of_workflows).collect()
    }
}

/// Why a partition doesn't run.
#[derive(Debug, thiserror::Error)]
enum RunError {
    #[error(transparent)]
    Replica(#[from] ReplicaError),
    #[error("engine of workflow partition {0} can't be started")]
    Engine(u32, #[source] ChildError),
}

impl WorkflowHost {
    /// The path of the supervisor of the engines.
    pub(crate) const ENGINES: &str = "workflows/engines";

    /// Makes the subsystem. `register` adds the workflows of the applications.
    pub(crate) fn new(
        section: &TasksSection,
        context: &Context,
        replicas: Option<Replicas>,
        workflows: Workflows,
        register: impl FnOnce(&mut Registry),
    ) -> Result<Self, InvalidHost> {
        let (layout, dispatcher) = (context.layout.clone(), Dispatcher::new(context.cluster.clone()));
        limits::add_checks(&context.settings);
        retention::add_check(&context.settings);
        let mut registry = Registry::new();
        let http = Arc::new(HttpTasks::new(AllowedHosts::new(&section.hosts)?));
        registry.set_task_runner(dispatcher.limit_endpoints(http));
        registry.set_dispatcher(dispatcher.clone());
        registry.set_workflows(workflows.clone());
        registry.set_retention(Arc::new(RetentionSettings { kv: context.kv.clone() }));
        registry.set_published_versions(Arc::new(tiebeam_admin::StoredVersions(context.kv.clone())));
        register(&mut registry);
        let registry = Arc::new(registry);
        let host = Self { layout, workflows, registry: Arc::clone(&registry), dispatcher, partitions: None };
        let Some(replicas) = replicas else { return Ok(host) };
        let source: Arc<dyn GroupSource> = Arc::new(WorkflowGroups);
        context.layout.add_source(&source);
        let engines = Subtree::new("engines", Strategy::OneForOne);
        let partitions = Partitions { context: context.clone(), replicas, registry, engines, _source: source };
        Ok(Self { partitions: Some(partitions), ..host })
    }

    pub(crate) fn registry(&self) -> Arc<Registry> {
        Arc::clone(&self.registry)
    }

    pub(crate) fn dispatcher(&self) -> Dispatcher {
        self.dispatcher.clone()
    }

    /// Returns the partitions that this node leads, with their numbers.
    fn led_partitions(&self) -> impl Iterator<Item = (u32, Group<Partition>)> {
        (0..PARTITIONS).filter_map(|number| {
            let Partitions { context, replicas, .. } = self.partitions.as_ref()?;
            let group: Group<Partition> = replicas.get(workflow_group(number))?;
            (group.leader() == Some(context.cluster.node())).then_some((number, group))
        })
    }
}

impl Subsystem for WorkflowHost {
    fn open(&self) -> BoxFuture<'_, Result<(), ReplicaError>> {
        async move {
            let Some(partitions) = self.partitions.as_ref().filter(|of| !of.context.layout.may_found_over_zones())
            else {
                return Ok(());
            };
            // Until the stored layout is known, this node opens only the groups that it already has or founds.
            let (found, is_founder) = (partitions.replicas.found_at_start(), partitions.replicas.is_founder());
            let is_held = |group: &GroupId| if found.is_empty() { is_founder } else { found.contains(group) };
            let layout = partitions.context.layout.layout();
            for number in (0..PARTITIONS).filter(|number| is_held(&workflow_group(*number))) {
                partitions.open(&layout, number).await?;
            }
            Ok(())
        }
        .boxed()
    }

    fn supervise(&mut self, tree: &Tree) {
        if let Some(host) = tiebeam_workflow::code_host("code", Arc::clone(&self.registry)) {
            tree.branch(Branch::Workflows).child(host);
        }
        let Some(partitions) = self.partitions.clone() else { return };
        limits::supervise(tree, &partitions.context.settings, &self.dispatcher);
        for number in 0..PARTITIONS {
            if let Some(group) = partitions.replicas.get(workflow_group(number)) {
                partitions.engines.child(partitions.engine(number, group));
            }
        }
        let branch = tree.branch(Branch::Workflows).subtree(&partitions.engines);
        branch.child(try_task("partitions", move || partitions.clone().follow()));
    }

    fn measure(&self, scrape: &mut Scrape) {
        limits::measure(&self.dispatcher, scrape);
        let unread: Vec<_> = self.led_partitions().map(|(_, group)| group.read(Partition::unread_counts)).collect();
        let finished: u64 = unread.iter().map(|counts| counts.finished).sum();
        let dropped: u64 = unread.iter().map(|counts| counts.dropped).sum();
        let help = "Signals that were accepted and never read, in the groups that this node leads.";
        let reasons = [(["finished"], finished), (["dropped"], dropped)];
        scrape.gauges("tiebeam_workflow_unread_signals", help, ["reason"], reasons);
    }

    fn describe(&self, status: &mut NodeStatus) {
        let led = self.led_partitions();
        status.workflows =
            led.map(|(partition, group)| WorkflowPartition { partition, counts: group.read(counts_of) }).collect();
    }

    fn expected_groups(&self) -> BoxFuture<'_, Vec<ExpectedGroup>> {
        let layout = self.layout.layout();
        let expected = |number| {
            let (group, name) = (workflow_group(number), format!("workflow/{number}"));
            ExpectedGroup::new(group.0, name, layout.locate(group, &[]).0.into_iter().map(|node| node.0))
        };
        let all = (0..PARTITIONS).map(expected).collect();
        std::future::ready(all).boxed()
    }

    fn operations(&self) -> Operations {
        operations::workflows()
    }

    fn backup(&self) -> Option<Arc<dyn BackupSource>> {
        Some(Arc::new(WorkflowBackup(self.workflows.clone())))
    }

    fn pages(&self) -> Pages {
        tiebeam_dashboard::pages::workflows()
    }
}

impl Partitions {
    /// Runs the partitions that the layout assigns to this node. Returns only with an error.
    async fn follow(self) -> Result<(), RunError> {
        // A spare core has no replicas until it has one of the key store.
        self.replicas.wait_for::<KvState>(GroupId::META).await;
        drop(self.context.layout.changed_from(None).await);
        loop {
            let (manager, first) = (&self.context.layout, workflow_group(0));
            let may_found = |layout: &Layout, number| self.replicas.may_found(layout, workflow_group(number), &[]);
            let (mut layout, mut is_outdated) = (manager.layout(), false);
            if (0..PARTITIONS).any(|number| may_found(&layout, number)) {
                match self.replicas.latest_layout(manager).await {
                    Some(latest) => layout = latest,
                    None => is_outdated = true,
                }
            }
            for number in 0..PARTITIONS {
                if is_outdated && may_found(&layout, number) {
                    continue;
                }
                let Some(group) = self.open(&layout, number).await? else { continue };
                match self.engines.add(self.engine(number, group)).await {
                    Ok(()) | Err(ChildError::Exists { .. }) => {}
                    Err(error) => return Err(RunError::Engine(number, error)),
                }
            }
            let is_own = |group: GroupId| (first..workflow_group(PARTITIONS)).contains(&group);
            let release = |group: GroupId| self.engines.remove(&(group.0 - first.0).to_string());
            let moved = self.replicas.remove_moved(manager, is_own, release).await?;
            let changed = manager.changed_from(Some(&layout));
            match is_outdated || moved.is_pending {
                true => drop(tiebeam_world::timeout(RETRY_PAUSE, changed).await),
                false => drop(changed.await),
            }
        }
    }

    /// Returns this node's replica of a partition; `None` if the layout assigns it to others.
    async fn open(&self, layout: &Layout, number: u32) -> Result<Option<Group<Partition>>, ReplicaError> {
        let id = workflow_group(number);
        // Workflows pause while their partition has no leader, so elections are fast. Idle partitions quiesce
        // nevertheless.
        let timing = GroupConfig { rest_after: GroupConfig::default().rest_after, ..GroupConfig::fast() };
        let Some(config) = self.replicas.assigned(layout, id, &[], timing) else { return Ok(None) };
        let (resources, node) = (self.context.resources.clone(), self.context.cluster.node().0);
        let check = move || resources.admit().err().map(|error| format!("node {node} is overloaded: {}", error.alarm));
        let (name, members) = (format!("workflow/{number}"), Replicas::members(layout, id, &[]));
        let state = move || Partition::new().with_overload_check(check.clone());
        self.replicas.open_with(name, id, members, config, state).await.map(Some)
    }

    fn engine(&self, number: u32, group: Group<Partition>) -> tiebeam_actor::ChildSpec {
        let (registry, config) = (Arc::clone(&self.registry), tiebeam_workflow::Config::default());
        EngineArgs { group, registry, config }.child_spec(number.to_string())
    }
}

fn counts_of(partition: &Partition) -> WorkflowCounts {
    let (counts, cancelled) = (api_counts(partition.counts()), partition.cancelled());
    let (failed, large_journals) = (counts.failed.saturating_sub(cancelled), partition.large_journals());
    WorkflowCounts { failed, cancelled, large_journals, ..counts }
}

/// Converts workflow counts to those of the admin API. Cancelled instances are among the failed ones, as in `c`.
#[must_use]
pub const fn api_counts(c: tiebeam_workflow::Counts) -> WorkflowCounts {
    WorkflowCounts {
        started: c.started,
        running: c.running,
        completed: c.completed,
        compensated: c.compensated,
        failed: c.failed,
        cancelled: 0,
        large_journals: 0,
        stuck: c.stuck,
        retries: c.retries,
        duplicates: c.duplicate_starts,
    }
}
