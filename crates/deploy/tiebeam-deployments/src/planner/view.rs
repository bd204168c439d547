//! Describes deployments and nodes for administrators.

use std::collections::BTreeSet;

use tiebeam_api::deployment::{
    CommandRunState, DeployedInstanceView, DeploymentDetails, DeploymentState, DeploymentView, HostView, RollbackView,
    ScaleBy, UnplacedView,
};

use super::allocation::{Allocation, Health};
use super::host::{Host, Presence};
use super::hosts::Hosts;
use super::instances::Instances;
use super::tracked::Tracked;
use crate::assignment::{Assignment, Cause};
use crate::deployment::{Rollout, Scaling};
use crate::report::InstanceState;
use crate::workload::describe_workload;

/// The most instances in the details of a deployment. Healthy ones are left out first.
const INSTANCES_SHOWN_MAX: usize = 1_000;

pub(super) fn deployment(tracked: &Tracked, hosts: &Hosts) -> DeploymentView {
    let record = &tracked.record;
    let healthy = tracked.instances.all().filter(|allocation| allocation.health == Health::Healthy);
    let up_to_date = healthy.clone().filter(|allocation| allocation.assignment.version == record.target.number);

    let mut view = DeploymentView::default();
    view.name.clone_from(&record.name);
    view.runs = describe_workload(&record.target.spec);
    view.version = record.target.number;
    view.desired = tracked.desired.or_else(|| record.count()).unwrap_or(0);
    view.healthy = count_numbers(healthy);
    view.up_to_date = count_numbers(up_to_date);
    view.scaling = describe_scaling(&record.scaling);

    view.rolled_back = record.failed_update.as_ref().map(|failed| {
        let mut view = RollbackView::default();
        view.version = failed.version;
        view.reason = failed.reason.clone();
        view
    });
    view.addresses = record.claims().describe();
    view.awaited_nodes = awaited_nodes(tracked, hosts);
    view.preparing = tracked.instances.all().any(|allocation| {
        allocation.health != Health::Failing && allocation.preparing(&hosts[allocation.host]).is_some()
    });
    view.preparing |= record.runs.pre_deploy().is_some_and(|run| tracked.instances.commands.is_assigned(&run.id));

    let (state, waiting_for) = state(tracked, hosts, &view);
    view.state = state;
    view.waiting_for = waiting_for;
    view
}

pub(super) fn details(tracked: &Tracked, hosts: &Hosts) -> DeploymentDetails {
    let assigned = tracked.instances.all().map(|allocation| assigned(tracked, allocation, &hosts[allocation.host]));
    let stopping =
        hosts.stopping(&tracked.record.name).map(|(host, assignment)| instance(assignment, host, "stopping"));

    let mut details = DeploymentDetails::default();
    details.deployment = deployment(tracked, hosts);
    details.instances = assigned.chain(stopping).collect();
    details.instances.sort_by_key(|instance| instance.state == "healthy");
    details.instances.truncate(INSTANCES_SHOWN_MAX);
    details.instances.sort_by_key(|instance| (instance.instance, instance.version));

    for (reason, instances) in &tracked.unplaced {
        let mut view = UnplacedView::default();
        view.instances = *instances;
        view.reason = reason.clone();
        details.unplaced.push(view);
    }
    for (number, node) in tracked.data_nodes() {
        details.data.entry(hosts.name_of(node)).or_default().push(number);
    }
    details.runs = tracked.record.runs.all().rev().map(|run| tracked.instances.commands.view(run, hosts)).collect();
    details
}

pub(super) fn hosts<'a>(deployments: impl Iterator<Item = &'a Instances>, hosts: &Hosts) -> Vec<HostView> {
    let count = |view: &mut HostView, assignment: &Assignment| {
        *view.instances.entry(assignment.deployment.clone()).or_default() += 1;
    };
    let describe = |host: &Host| {
        let mut view = HostView::default();
        view.node = host.id.0;
        view.name = host.name();
        view.labels = host.report.profile.labels.clone();
        view.up = host.is_up();
        view.draining = host.is_draining();
        host.stopping.iter().filter(|_| !host.is_lost()).for_each(|stopping| count(&mut view, &stopping.assignment));
        view
    };

    let mut views: Vec<HostView> = hosts.iter().map(describe).collect();
    for instances in deployments {
        for allocation in instances.all() {
            count(&mut views[allocation.host], &allocation.assignment);
        }
        for assignment in instances.commands.assignments() {
            if let Some(host) = hosts.find(assignment.node) {
                count(&mut views[host], assignment);
            }
        }
    }

    let is_shown = |(view, host): &(HostView, &Host)| host.presence != Presence::Gone || !view.instances.is_empty();
    let mut views: Vec<HostView> = views.into_iter().zip(hosts.iter()).filter(is_shown).map(|(view, _)| view).collect();
    views.sort_by_key(|view| view.node);
    views
}

/// Returns the names of the nodes that are down and have the data of instances that should run.
fn awaited_nodes(tracked: &Tracked, hosts: &Hosts) -> Vec<String> {
    let count = tracked.record.count().filter(|_| !tracked.record.is_deleted).unwrap_or(0);
    let nodes: BTreeSet<_> = (0..count).filter_map(|number| tracked.awaited_node(number, hosts)).collect();
    nodes.into_iter().map(|node| hosts.name_of(node)).collect()
}

/// Describes a pull or a download that an instance waits for.
fn preparation(tracked: &Tracked, hosts: &Hosts) -> Option<String> {
    tracked.instances.all().find_map(|allocation| {
        let host = &hosts[allocation.host];
        let progress = allocation.preparing(host)?;
        Some(format!("instance {} on {} to start: {progress}", allocation.assignment.instance, host.name()))
    })
}

/// Returns the state of a deployment, and what it waits for.
fn state(tracked: &Tracked, hosts: &Hosts, view: &DeploymentView) -> (DeploymentState, String) {
    let record = &tracked.record;
    // A lost node keeps its instance of a deployment on each node, but that isn't missed.
    let counts = |allocation: &&Allocation| allocation.health != Health::Lost || record.scaling != Scaling::EachNode;
    let allocations = tracked.instances.all().filter(counts);
    let stopping = hosts.stopping(&record.name).count();
    if record.is_deleted {
        return (DeploymentState::Deleting, format!("{} to stop", instances(stopping + allocations.count())));
    }

    if record.awaits_pre_deploy() {
        return state_before_start(tracked, hosts);
    }

    if let Some(failing) = allocations.clone().find(|allocation| allocation.health == Health::Failing) {
        return (DeploymentState::Degraded, failing.describe_failure(&hosts[failing.host]));
    }
    if !view.awaited_nodes.is_empty() {
        return (DeploymentState::Degraded, format!("{} to return with the data", view.awaited_nodes.join(", ")));
    }
    if let Some((reason, count)) = tracked.unplaced.iter().next() {
        return (DeploymentState::Degraded, format!("a node for {}: {reason}", instances(*count as usize)));
    }

    let is_troubled = |allocation: &&Allocation| allocation.health == Health::Pending && !allocation.reason.is_empty();
    if let Some(troubled) = allocations.clone().find(is_troubled) {
        let number = troubled.assignment.instance;
        let node = hosts[troubled.host].name();
        return (DeploymentState::Degraded, format!("instance {number} on {node} to recover: {}", troubled.reason));
    }
    for allocation in allocations.clone() {
        let host = &hosts[allocation.host];
        if let Some(reason) = allocation.crash_loop(host) {
            let number = allocation.assignment.instance;
            return (
                DeploymentState::Degraded,
                format!("instance {number} on {} to stop crashing: {reason}", host.name()),
            );
        }
    }

    if let Scaling::ByLoad { scale, .. } = &record.scaling
        && let Some(topic) = scale.topic.as_ref().filter(|_| tracked.autoscaler.lacks_lag())
    {
        let reason = format!("the lag of topic {topic}, which is deleted or has a partition that doesn't answer");
        return (DeploymentState::Degraded, reason);
    }

    if let Some(preparation) = preparation(tracked, hosts) {
        return (DeploymentState::Updating, preparation);
    }
    let waiting_for = match view.desired.saturating_sub(view.up_to_date) as usize {
        missing @ 1.. => format!("{} of version {} to become healthy", instances(missing), view.version),
        0 => match allocations.count().saturating_sub(view.desired as usize) + stopping {
            surplus @ 1.. => format!("{} to be replaced or to stop", instances(surplus)),
            // Without instances, a version stays on trial until the count rises.
            0 if record.rollout != Rollout::Done && record.scaling != Scaling::Fixed(0)
                || tracked.desired.is_none() =>
            {
                "the orchestrator's next step".to_owned()
            }
            0 => return (DeploymentState::Running, String::new()),
        },
    };
    (DeploymentState::Updating, waiting_for)
}

/// Returns the state of a deployment whose target waits for its command in `[pre_deploy]`.
fn state_before_start(tracked: &Tracked, hosts: &Hosts) -> (DeploymentState, String) {
    let record = &tracked.record;
    if let Some(failed) = &record.failed_update {
        return (DeploymentState::Degraded, format!("tiebeam deploy restart {}, since {}", record.name, failed.reason));
    }
    let Some(run) = record.runs.pre_deploy() else {
        return (DeploymentState::Updating, "the orchestrator's next step".to_owned());
    };

    let command = format!("the pre-deploy command of version {}", run.pre_deploy_of.unwrap_or_default());
    let view = tracked.instances.commands.view(run, hosts);
    if view.state == CommandRunState::Waiting && !view.reason.is_empty() {
        return (DeploymentState::Degraded, format!("a node for {command}: {}", view.reason));
    }

    let place = view.node.map(|node| format!(" on {node}")).unwrap_or_default();
    let progress = if view.reason.is_empty() { view.reason } else { format!(": {}", view.reason) };
    (DeploymentState::Updating, format!("{command}{place}{progress}"))
}

fn assigned(tracked: &Tracked, allocation: &Allocation, host: &Host) -> DeployedInstanceView {
    let assignment = &allocation.assignment;
    let state = match allocation.reported(host).map(|reported| &reported.state) {
        _ if host.is_lost() => "lost",
        None => "assigned",
        Some(InstanceState::Starting) => "starting",
        Some(InstanceState::Healthy) => "healthy",
        Some(InstanceState::Unhealthy(_)) => "unhealthy",
        Some(InstanceState::Failed(_)) => "failed",
        Some(InstanceState::Stopping) => "stopping",
        Some(InstanceState::NotUpgraded(_)) => "not upgraded",
    };

    let mut view = instance(assignment, host, state);
    view.has_data = tracked.has_data(allocation);
    view.reason = match assignment.cause {
        _ if !assignment.is_waiting || allocation.is_fetching(host) => {
            allocation.preparing(host).unwrap_or(&allocation.reason).to_owned()
        }
        Cause::UpdateWithoutRoom => "it waits for its predecessor to stop, since no node has room for both".to_owned(),
        _ => "it waits for its turn, or for another instance to stop".to_owned(),
    };

    if let Some(reason) = allocation.crash_loop(host).filter(|_| view.reason.is_empty()) {
        view.reason = format!("it keeps crashing: {reason}");
    }
    if view.has_data && host.is_drained && view.reason.is_empty() {
        view.reason = "it stays with its data, although its node is drained".to_owned();
    }
    view
}

fn instance(assignment: &Assignment, host: &Host, state: &str) -> DeployedInstanceView {
    let mut view = DeployedInstanceView::default();
    view.instance = assignment.instance;
    view.version = assignment.version;
    view.node = host.name();
    view.state = state.to_owned();
    if let Some(reported) = host.reported(assignment.id) {
        view.restarts = reported.restarts;
        view.address.clone_from(&reported.details.address);
        view.unlimited_memory.clone_from(&reported.details.unlimited_memory);
        view.outdated_secrets.clone_from(&reported.details.outdated_secrets);
    }
    view
}

fn describe_scaling(scaling: &Scaling) -> String {
    match scaling {
        Scaling::Fixed(_) => "fixed".to_owned(),
        Scaling::EachNode => "each node".to_owned(),
        Scaling::ByLoad { scale, .. } => {
            let measure = match scale.by {
                ScaleBy::Lag => "lag",
                ScaleBy::Mailbox => "mailbox",
                ScaleBy::Busyness => "busyness",
                ScaleBy::Cpu => "cpu",
            };
            format!("{} to {} by {measure}", scale.min, scale.max)
        }
    }
}

fn count_numbers<'a>(allocations: impl Iterator<Item = &'a Allocation>) -> u32 {
    allocations.map(|allocation| allocation.assignment.instance).collect::<BTreeSet<_>>().len() as u32
}

fn instances(count: usize) -> String {
    format!("{count} instance{}", if count == 1 { "" } else { "s" })
}
