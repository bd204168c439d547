//! Opens workflow partitions, each with the engine that runs its instances.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use tiebeam_actor::{ChildError, Strategy};
use tiebeam_admin::Operations;
use tiebeam_api::{ExpectedGroup, NodeStatus, WorkflowCounts, WorkflowPartition};
use tiebeam_declared::Providers;
use tiebeam_http::{AllowedHosts, InvalidHost};
use tiebeam_http_tasks::HttpTasks;
use tiebeam_kv::KvState;
use tiebeam_layout::{GroupSource, GroupSpec, Layout, workflow_group};
use tiebeam_log::{Group, GroupConfig};
use tiebeam_metrics::Scrape;
#[cfg(feature = "backup")]
use tiebeam_subsystem::backup::BackupSource;
use tiebeam_subsystem::{
    Branch, Check, CheckError, Context, ReplicaError, Replicas, Subsystem, Subtree, Tree, try_task,
};
use tiebeam_wire::{GroupId, NodeId};
use tiebeam_workflow::{CodeHosts, Dispatcher, EngineArgs, Partition, Registry, Workflows};

#[cfg(feature = "backup")]
use crate::backup::WorkflowBackup;
use crate::failure_events::FailureEvents;
use crate::published::StoredVersions;
use crate::retention::{self, RetentionSettings};
use crate::tasks_section::TasksSection;
use crate::workflow_admin::WorkflowAdmin;
use crate::{health, limits};

/// The pause before the latest layout is read again, while `meta` has no leader.
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// The subsystem of workflows. Every node serves their operations and pages, and runs the code that it has. A core also
/// stores them, and runs deployed definitions.
pub struct WorkflowHost {
    context: Context,
    admin: WorkflowAdmin,
    workflows: Workflows,
    registry: Arc<Registry>,
    dispatcher: Dispatcher,
    code_hosts: CodeHosts,
    /// `None` on an edge.
    partitions: Option<Partitions>,
}

#[derive(Clone)]
struct Partitions {
    context: Context,
    count: u32,
    replicas: Replicas,
    registry: Arc<Registry>,
    engines: Subtree,
    /// The controller knows the partitions for as long as this lives.
    _source: Arc<dyn GroupSource>,
}

/// Has the number of partitions.
struct WorkflowGroups(u32);

impl GroupSource for WorkflowGroups {
    fn groups(&self, _: &KvState) -> Vec<GroupSpec> {
        (0..self.0).map(GroupSpec::of_workflows).collect()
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
    pub const ENGINES: &str = "workflows/engines";

    /// Makes the subsystem. A core passes its `replicas`. `register` adds the workflows of the applications.
    ///
    /// # Errors
    /// Returns [`InvalidHost`] if an entry of `tasks.hosts` isn't valid.
    pub fn new(
        section: &TasksSection,
        context: &Context,
        replicas: Option<Replicas>,
        workflows: Workflows,
        register: impl FnOnce(&mut Registry),
    ) -> Result<Self, InvalidHost> {
        let dispatcher = Dispatcher::new(context.cluster.clone());
        limits::add_checks(&context.settings);
        retention::add_check(&context.settings);

        let mut registry = Registry::new();
        let http = Arc::new(HttpTasks::new(AllowedHosts::new(&section.hosts)?));
        registry.set_task_runner(dispatcher.limit_endpoints(http));
        registry.set_dispatcher(dispatcher.clone());
        registry.set_workflows(workflows.clone());
        registry.set_retention(Arc::new(RetentionSettings { kv: context.kv.clone() }));
        registry.set_published_versions(Arc::new(StoredVersions(context.kv.clone())));
        registry.set_failure_sink(Arc::new(FailureEvents(context.events.clone())));
        register(&mut registry);

        let registry = Arc::new(registry);
        let count = workflows.partition_count();
        Ok(Self {
            context: context.clone(),
            admin: WorkflowAdmin::new(workflows.clone()),
            workflows,
            partitions: replicas.map(|replicas| Partitions::new(context, count, replicas, Arc::clone(&registry))),
            registry,
            dispatcher,
            code_hosts: CodeHosts::of_workflows(context.cluster.clone()),
        })
    }

    /// Returns the client of the cluster's workflows.
    #[must_use]
    pub const fn workflows(&self) -> &Workflows {
        &self.workflows
    }

    /// Returns the workflows and the runners of tasks that this node has.
    #[must_use]
    pub fn registry(&self) -> Arc<Registry> {
        Arc::clone(&self.registry)
    }

    /// Returns the dispatcher that this node's engines share.
    #[must_use]
    pub fn dispatcher(&self) -> Dispatcher {
        self.dispatcher.clone()
    }

    /// Returns whether this node may store partitions and run their engines.
    #[must_use]
    pub const fn is_core(&self) -> bool {
        self.partitions.is_some()
    }

    /// Returns the partitions that this node leads, with their numbers.
    fn led_partitions(&self) -> impl Iterator<Item = (u32, Group<Partition>)> {
        self.partitions.iter().flat_map(Partitions::led)
    }
}

impl Subsystem for WorkflowHost {
    fn open(&self) -> BoxFuture<'_, Result<(), ReplicaError>> {
        async move {
            let Some(partitions) = &self.partitions else { return Ok(()) };
            if self.context.layout.may_found_over_zones() {
                return Ok(());
            }
            // Until the stored layout is known, this node opens only the groups that it already has or founds.
            let found = partitions.replicas.found_at_start();
            let is_founder = partitions.replicas.is_founder();
            let is_held = |group: &GroupId| if found.is_empty() { is_founder } else { found.contains(group) };
            let layout = partitions.context.layout.layout();
            for number in (0..partitions.count).filter(|number| is_held(&workflow_group(*number))) {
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
        let hosts = self.code_hosts.clone();
        tree.branch(Branch::Workflows).child(try_task("hosts", move || hosts.clone().follow()));
        let Some(partitions) = self.partitions.clone() else { return };
        limits::supervise(tree, &partitions.context.settings, &self.dispatcher);
        for number in 0..partitions.count {
            if let Some(group) = partitions.replicas.get(workflow_group(number)) {
                partitions.engines.child(partitions.engine(number, group));
            }
        }
        let branch = tree.branch(Branch::Workflows).subtree(&partitions.engines);
        branch.child(try_task("partitions", move || partitions.clone().follow()));
    }

    fn checks(&self) -> Vec<Check> {
        let Some(partitions) = self.partitions.clone() else { return Vec::new() };
        let dispatcher = self.dispatcher.clone();
        let hosts = self.code_hosts.clone();
        vec![Check::of_node("workflows", health::TYPES, move || {
            let led: Vec<_> = partitions.led().map(|(_, group)| group).collect();
            let mut problems = health::of_partitions(&led, partitions.context.cluster.clock().now_ms());
            problems.extend(health::of_backlogs(&dispatcher, &hosts));
            std::future::ready(Ok(problems))
        })]
    }

    fn stop_obstacles(&self, node: NodeId) -> BoxFuture<'_, Result<Vec<String>, CheckError>> {
        health::stop_obstacles(&self.workflows, &self.code_hosts, node).boxed()
    }

    fn measure(&self, scrape: &mut Scrape) {
        limits::measure(&self.dispatcher, scrape);

        let led: Vec<_> = self.led_partitions().map(|(_, group)| group).collect();
        health::measure(&led, scrape);
        measure_instances(&led, scrape);

        let unread: Vec<_> = led.iter().map(|group| group.read(Partition::unread_counts)).collect();
        let finished: u64 = unread.iter().map(|counts| counts.finished).sum();
        let dropped: u64 = unread.iter().map(|counts| counts.dropped).sum();
        let help = "Signals never read: their instance has `finished`, or its code has `dropped` them.";
        let reasons = [(["finished"], finished), (["dropped"], dropped)];
        scrape.gauges("tiebeam_workflow_unread_signals", help, ["reason"], reasons);
    }

    fn describe(&self, status: &mut NodeStatus) {
        let led = self.led_partitions();
        status.workflows =
            led.map(|(partition, group)| WorkflowPartition { partition, counts: group.read(counts_of) }).collect();
    }

    fn expected_groups(&self) -> BoxFuture<'_, Vec<ExpectedGroup>> {
        let layout = self.context.layout.layout();
        let expected = |number| {
            let group = workflow_group(number);
            let name = format!("workflow/{number}");
            ExpectedGroup::new(group.0, name, layout.locate(group, &[]).0.into_iter().map(|node| node.0))
        };
        let all = (0..self.workflows.partition_count()).map(expected).collect();
        std::future::ready(all).boxed()
    }

    fn providers(&self) -> Providers {
        vec![Arc::new(crate::provider::DefinitionProvider(self.workflows.clone()))]
    }

    fn operations(&self) -> Operations {
        self.admin.operations()
    }

    #[cfg(feature = "backup")]
    fn backup(&self) -> Option<Arc<dyn BackupSource>> {
        Some(Arc::new(WorkflowBackup(self.workflows.clone())))
    }

    #[cfg(feature = "dashboard")]
    fn pages(&self) -> tiebeam_dashboard::Pages {
        self.admin.pages(&self.context.system)
    }
}

impl fmt::Debug for WorkflowHost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WorkflowHost").field("is_core", &self.is_core()).finish_non_exhaustive()
    }
}

impl Partitions {
    fn new(context: &Context, count: u32, replicas: Replicas, registry: Arc<Registry>) -> Self {
        let source: Arc<dyn GroupSource> = Arc::new(WorkflowGroups(count));
        context.layout.add_source(&source);
        let engines = Subtree::new("engines", Strategy::OneForOne);
        Self { context: context.clone(), count, replicas, registry, engines, _source: source }
    }

    fn led(&self) -> impl Iterator<Item = (u32, Group<Partition>)> {
        (0..self.count).filter_map(|number| {
            let group: Group<Partition> = self.replicas.get(workflow_group(number))?;
            (group.leader() == Some(self.context.cluster.node())).then_some((number, group))
        })
    }

    /// Runs the partitions that the layout assigns to this node. Returns only with an error.
    async fn follow(self) -> Result<(), RunError> {
        // A spare core has no replicas until it has one of the key store.
        self.replicas.wait_for::<KvState>(GroupId::META).await;
        drop(self.context.layout.changed_from(None).await);

        loop {
            let manager = &self.context.layout;
            let first = workflow_group(0);
            let may_found = |layout: &Layout, number| self.replicas.may_found(layout, workflow_group(number), &[]);
            let mut layout = manager.layout();
            let mut is_outdated = false;
            if (0..self.count).any(|number| may_found(&layout, number)) {
                match self.replicas.latest_layout(manager).await {
                    Some(latest) => layout = latest,
                    None => {
                        tracing::debug!("latest layout can't be read, so no partition of workflows is founded yet");
                        is_outdated = true;
                    }
                }
            }

            for number in 0..self.count {
                if is_outdated && may_found(&layout, number) {
                    continue;
                }
                let Some(group) = self.open(&layout, number).await? else { continue };
                match self.engines.add(self.engine(number, group)).await {
                    Ok(()) | Err(ChildError::Exists { .. }) => {}
                    Err(error) => return Err(RunError::Engine(number, error)),
                }
            }

            let is_own = |group: GroupId| (first..workflow_group(self.count)).contains(&group);
            let release = |group: GroupId| self.engines.remove(&(group.0 - first.0).to_string());
            let moved = self.replicas.remove_moved(manager, is_own, release).await?;

            let changed = manager.changed_from(Some(&layout));
            if is_outdated || moved.is_pending {
                drop(tiebeam_world::timeout(RETRY_PAUSE, changed).await)
            } else {
                drop(changed.await)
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
        let resources = self.context.resources.clone();
        let node = self.context.cluster.node().0;
        let check = move || resources.admit().err().map(|error| format!("node {node} is overloaded: {}", error.alarm));
        let name = format!("workflow/{number}");
        let members = Replicas::members(layout, id, &[]);
        let state = move || Partition::new().with_overload_check(check.clone());
        self.replicas.open_with(name, id, members, config, state).await.map(Some)
    }

    fn engine(&self, number: u32, group: Group<Partition>) -> tiebeam_actor::ChildSpec {
        let registry = Arc::clone(&self.registry);
        let config = tiebeam_workflow::Config::default();
        EngineArgs { group, registry, config }.child_spec(number.to_string())
    }
}

fn measure_instances(led: &[Group<Partition>], scrape: &mut Scrape) {
    let counts = led.iter().map(|group| group.read(counts_of)).fold(WorkflowCounts::default(), WorkflowCounts::plus);

    let rows = [
        (["running"], counts.running),
        (["completed"], counts.completed),
        (["compensated"], counts.compensated),
        (["failed"], counts.failed),
        (["cancelled"], counts.cancelled),
        (["stuck"], counts.stuck),
    ];
    scrape.gauges(
        "tiebeam_workflow_instances",
        "Instances that are `running`, `completed`, `compensated`, `failed`, `cancelled` or `stuck`.",
        ["state"],
        rows,
    );

    let help = "Retried attempts of workflow steps.";
    scrape.gauge("tiebeam_workflow_retries", help, counts.retries);

    let help = "Unfinished workflow instances whose journal is more than half full.";
    scrape.gauge("tiebeam_workflow_large_journals", help, counts.large_journals);
}

fn counts_of(partition: &Partition) -> WorkflowCounts {
    let counts = api_counts(partition.counts());
    let cancelled = partition.cancelled();
    let failed = counts.failed.saturating_sub(cancelled);
    let large_journals = partition.large_journals();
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
