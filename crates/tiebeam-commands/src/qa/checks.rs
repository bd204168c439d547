//! Evaluates the reports of the parts of a cluster.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::Serialize;
use tiebeam_api::bridge::{BridgeState, BridgeView};
use tiebeam_api::model::{ModelList, ModelReplicaState};
use tiebeam_api::route::{RouteState, RouteView};
use tiebeam_api::schedule::ScheduleView;
use tiebeam_api::{
    AlertList, AlertView, BackupJobKind, BackupJobStatus, BackupJobView, ChaosView, ClusterHealth, ClusterView,
    GroupView, HealthProblem, PipelineView, ProblemKind, QueueView, ServiceView, TopicDetails, TopicTransactionState,
    TopicTransactionView, UpgradeView, WorkflowView,
};
use tiebeam_topics::internal::{InternalGroup, InternalTopic};

/// The load of a node at which a warning is reported.
const LOAD_PERCENT_MAX: u32 = 90;

/// The lag of a consumer group at which a warning is reported.
const LAG_MAX: u64 = 10_000;

/// The age from which a transaction is reported, in milliseconds; the default timeout of Kafka's producers.
const TRANSACTION_MS_MAX: u64 = 60_000;

/// The age of the oldest job at which a queue without busy workers is reported.
const UNATTENDED_MS_MAX: u64 = 60_000;

/// How long four changes and a read of a key may take, each of which waits for the disks of a majority.
const KEYS_TIME_MAX: Duration = Duration::from_secs(1);

/// The share of a certificate's lifetime below which there is a problem. Nodes renew theirs earlier, if they can.
const CERTIFICATE_LEFT_MIN: f64 = 0.2;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Severity {
    Good,
    /// The cluster works, but needs attention.
    Warning,
    /// Something doesn't work.
    Problem,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct Finding {
    pub(super) severity: Severity,
    pub(super) what: String,
    /// A hint how to solve the problem; empty if there is none.
    pub(super) hint: String,
}

impl Finding {
    fn new(severity: Severity, what: impl Into<String>, hint: impl Into<String>) -> Self {
        Self { severity, what: what.into(), hint: hint.into() }
    }

    fn good(what: impl Into<String>) -> Self {
        Self::new(Severity::Good, what, "")
    }

    pub(super) fn warning(what: impl Into<String>, hint: impl Into<String>) -> Self {
        Self::new(Severity::Warning, what, hint)
    }

    pub(super) fn problem(what: impl Into<String>, hint: impl Into<String>) -> Self {
        Self::new(Severity::Problem, what, hint)
    }

    pub(super) fn unchecked(error: &anyhow::Error) -> Self {
        Self::problem(format!("can't be checked: {error:#}"), "look at the node's log")
    }
}

impl From<&HealthProblem> for Finding {
    fn from(problem: &HealthProblem) -> Self {
        let severity = if problem.kind.is_critical() { Severity::Problem } else { Severity::Warning };
        Self::new(severity, &problem.what, &problem.hint)
    }
}

/// The parts of the cluster that have lost their majority. Each check that needs one would wait for its timeout.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Outage {
    pub(super) keys: bool,
    pub(super) workflows: bool,
}

impl Outage {
    pub(super) fn of(health: &ClusterHealth) -> Self {
        let lost = || health.groups.iter().filter(|group| group.topic.is_none() && group.has_lost_majority());
        Self {
            keys: lost().any(|group| group.name == "meta"),
            workflows: lost().any(|group| group.name.starts_with("workflow/")),
        }
    }
}

/// Adds a positive finding if there are no others.
pub(super) fn or_good(findings: Vec<Finding>, what: impl Into<String>) -> Vec<Finding> {
    if findings.is_empty() { vec![Finding::good(what)] } else { findings }
}

pub(super) fn versions_and_clocks(view: &UpgradeView) -> Vec<Finding> {
    let mut findings = Vec::new();
    for node in &view.nodes {
        // The members lack a core that the asked node hasn't seen since its start.
        if node.version.is_none() && node.name.is_empty() {
            findings.push(Finding::problem(format!("core {} is down, or can't be reached", node.id), "start it"));
        }
        if node.waits_for_time && node.role == "core" {
            let what =
                format!("{} knows no time on which a majority agrees, so its timers and retention wait", node.name);
            findings.push(Finding::problem(what, "synchronise the clocks, and start the cores that are down"));
        }
        let skew_ms = node.clock_skew_ms.unwrap_or(0);
        let skew = Duration::from_millis(skew_ms.unsigned_abs());
        if skew > tiebeam_world::CLOCK_SKEW_MAX {
            let direction = if skew_ms > 0 { "ahead of" } else { "behind" };
            let what = format!("the clock of {} is {} s {direction} the cluster's time", node.name, skew.as_secs());
            findings.push(Finding::warning(what, "synchronise it"));
        }
    }
    if view.version < view.newest && view.obstacles.is_empty() {
        let what = format!("all nodes support cluster version {}, but {} is in use", view.newest, view.version);
        findings.push(Finding::warning(what, "when no node has to go back: tiebeam upgrade finalize"));
    }
    findings
}

pub(super) fn nodes(view: &ClusterView) -> Vec<Finding> {
    let mut problems = ClusterHealth::assess(view, &[]).problems;
    problems.retain(|problem| match problem.node {
        // The asked node's own room is checked with its metrics.
        Some(node) if problem.kind == ProblemKind::StorageFull => node != view.seen_by,
        // A core that it hasn't seen is checked with the versions.
        Some(node) => view.members.iter().any(|member| member.id == node),
        None if matches!(problem.kind, ProblemKind::BackupFailed | ProblemKind::BackupOverdue) => false,
        None => !problem.kind.is_about_data(),
    });
    let mut findings: Vec<Finding> = problems.iter().map(Finding::from).collect();
    for member in view.members.iter().filter(|member| member.up && member.load_percent >= LOAD_PERCENT_MAX) {
        let (name, load) = (&member.name, member.load_percent);
        let hint = format!("tiebeam actor top --of {name} names the busiest actors");
        findings.push(Finding::warning(format!("{name} has a load of {load} %"), hint));
    }
    let versions: BTreeSet<&str> =
        view.members.iter().filter(|member| member.up).map(|member| &*member.version).collect();
    if versions.len() > 1 {
        let versions: Vec<&str> = versions.into_iter().collect();
        findings
            .push(Finding::warning(format!("nodes run the versions {}", versions.join(", ")), "upgrade the others"));
    }
    or_good(findings, format!("{} nodes are up and ready", view.members.len()))
}

/// Evaluates the metrics of the node.
pub(super) fn node_metrics(metrics: &str) -> Vec<Finding> {
    let value = |name: &str| -> Option<f64> {
        metrics.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.trim().parse().ok())
    };
    let mut findings = Vec::new();
    if value("tiebeam_storage_full").is_some_and(|full| full > 0.0) {
        findings.push(Finding::problem(
            "the node can't write to its disk",
            "free space in node.dir; it then continues by itself",
        ));
    }
    if value("tiebeam_topics_storage_full").is_some_and(|full| full > 0.0) {
        findings.push(Finding::problem(
            "the node has no room for records, so its topics refuse them",
            "free space, delete a topic, or lower its limits; records are then accepted again",
        ));
    }
    // A node with a resource monitor reports this as an alarm.
    if let (Some(open), Some(max)) = (value("process_open_fds"), value("process_max_fds"))
        && value("tiebeam_resources_overloaded").is_none()
        && open > max * 0.8
    {
        let hint = "raise the hard limit of open files (LimitNOFILE= in systemd) and restart the node";
        findings.push(Finding::warning(format!("{open} of {max} files are open"), hint));
    }
    if let Some(left) = value("tiebeam_net_certificate_left_ratio").filter(|left| *left < CERTIFICATE_LEFT_MIN) {
        let what = format!("the certificate has {:.0} % of its life left", left * 100.0);
        findings.push(Finding::problem(what, "issue another one: tiebeam ca issue; the node reads it within 10 s"));
    }
    or_good(findings, "disk, open files and certificate are fine")
}

pub(super) fn groups(health: &ClusterHealth) -> Vec<Finding> {
    let problems = health.problems.iter().filter(|of| of.kind.is_about_data() && of.kind != ProblemKind::Unread);
    let what = format!("{} groups have a leader and all their replicas", health.groups.len());
    or_good(problems.map(Finding::from).collect(), what)
}

/// Finds the topics whose records don't reach their readers. Their replicas are checked with the groups.
pub(super) fn partitions(health: &ClusterHealth) -> Vec<Finding> {
    let problems = health.problems.iter().filter(|problem| match problem.kind {
        ProblemKind::Offline => problem.topic.is_some(),
        kind => kind == ProblemKind::Unread,
    });
    problems.map(Finding::from).collect()
}

pub(super) fn keys(is_read: bool, took: Duration) -> Finding {
    match took.as_millis() {
        _ if !is_read => Finding::problem("a key was written, and read with another value", "report this as a bug"),
        ms if took > KEYS_TIME_MAX => Finding::warning(
            format!("writing, reading and deleting a key took {ms} ms"),
            "look at tiebeam_storage_sync_seconds: the disk is slow",
        ),
        ms => Finding::good(format!("a key was written, read and deleted in {ms} ms")),
    }
}

pub(super) fn halts(details: &TopicDetails) -> Option<Finding> {
    // A partition whose leader answers has no other error.
    let halted = details.partitions.iter().filter(|of| of.bytes.is_some() && !of.error.is_empty()).count();
    let TopicDetails { topic, partitions } = details;
    let what = format!(
        "{topic} refuses records in {halted} of {} partitions, which are at their size limit",
        partitions.len()
    );
    let hint =
        format!("raise the limit with tiebeam topic alter {topic} --max-bytes SIZE --keep-limits, or delete records");
    (halted > 0).then(|| Finding::problem(what, hint))
}

/// Leaves the groups and the dead letters of routes, bridges and queues to [`route`], [`bridge`] and [`queue`].
pub(super) fn topics(
    view: &ClusterView,
    groups: &[GroupView],
    (routes, bridges): (&[RouteView], &[BridgeView]),
    queues: &[QueueView],
) -> Vec<Finding> {
    let mut findings = Vec::new();
    let of_routes = routes.iter().map(|route| (&*route.group, &*route.dead_letter_topic));
    let of_bridges = bridges.iter().map(|bridge| (&*bridge.group, &*bridge.dead_letter_topic));
    let (own_groups, mut left_out): (BTreeSet<_>, BTreeSet<_>) = of_routes.chain(of_bridges).unzip();
    for group in groups.iter().filter(|group| !own_groups.contains(&*group.group)) {
        let (name, topic, lag) = (&group.group, &group.topic, group.lag);
        let internal = InternalGroup::of(name);
        // A redrive never has members, and its lag is reported as dead letters.
        if internal == Some(InternalGroup::Redrive) {
            continue;
        }
        if lag > 0 && group.members.is_empty() {
            let hint = match internal {
                Some(owner) => format!("if {owner} is gone, run tiebeam group delete {topic} {name}"),
                None => format!("start its consumers, or delete it: tiebeam group delete {topic} {name}"),
            };
            findings.push(Finding::warning(
                format!("group {name} of {topic} has {lag} records to read, and no members"),
                hint,
            ));
        } else if lag >= LAG_MAX {
            let hint = "start more consumers, up to one for each partition";
            findings.push(Finding::warning(format!("group {name} of {topic} is {lag} records behind"), hint));
        }
    }
    // A group with the name of a queue shares its dead-letter topic.
    let has_group =
        |queue: &QueueView| groups.iter().any(|group| group.topic == queue.topic && group.group == queue.queue);
    let of_queues = queues.iter().filter(|queue| !has_group(queue)).flat_map(|queue| {
        queue.partitions.iter().map(|partition| &*partition.topic).filter(|topic| *topic != queue.topic)
    });
    left_out.extend(of_queues);
    let partitions = view.partitions();
    let letters = partitions.iter().filter(|partition| {
        let redriven = partition.consumers.iter().filter(|consumer| consumer.name.ends_with(":redriven"));
        let handled = redriven.map(|consumer| consumer.offset).fold(partition.start_offset, u64::max);
        partition.topic.ends_with(".dead-letter")
            && !left_out.contains(&*partition.topic)
            && partition.end_offset > handled
    });
    for topic in letters.map(|partition| &partition.topic).collect::<BTreeSet<_>>() {
        findings.push(Finding::warning(
            format!("{topic} has records that no consumer could handle"),
            "mend the cause, then run tiebeam group redrive; delete the topic if its group or queue is gone",
        ));
    }
    findings
}

pub(super) fn queue(view: &QueueView) -> Vec<Finding> {
    let QueueView { topic, queue, jobs, .. } = view;
    let mut findings = Vec::new();
    if jobs.ready > 0 && jobs.leased == 0 && view.oldest_age_ms >= Some(UNATTENDED_MS_MAX) {
        let what = format!("queue {queue} of {topic} has {} jobs ready, and no worker holds one", jobs.ready);
        let hint = format!("start its workers, or delete it: tiebeam queue delete {topic} {queue}");
        findings.push(Finding::warning(what, hint));
    } else if jobs.ready >= LAG_MAX {
        let what = format!("queue {queue} of {topic} is {} jobs behind", jobs.ready);
        findings.push(Finding::warning(what, "start more workers"));
    }
    if jobs.dead_letters > 0 {
        let what = format!("queue {queue} of {topic} has dead letters: {}", jobs.dead_letters);
        findings
            .push(Finding::warning(what, format!("mend the cause, then run tiebeam queue redrive {topic} {queue}")));
    }
    if let Some(hint) = internal_queue_hint(topic, queue) {
        for finding in &mut findings {
            finding.hint.clone_from(&hint);
        }
    }
    findings
}

/// Points to the owner of one of the cluster's own queues, since users can't work on it, redrive it or delete it.
fn internal_queue_hint(topic: &str, queue: &str) -> Option<String> {
    match InternalTopic::of(topic)? {
        InternalTopic::ModelJobs if queue == InternalTopic::MODEL_QUEUE => {
            let model = topic.strip_prefix(InternalTopic::MODEL_JOBS_PREFIX)?;
            Some(format!("tiebeam model show {model}"))
        }
        _ => None,
    }
}

pub(super) fn transaction(view: &TopicTransactionView) -> Option<Finding> {
    let TopicTransactionView { id, state, age_ms, partitions, .. } = view;
    let (state, topics) = (state.as_str(), partitions.keys().map(String::as_str).collect::<Vec<_>>().join(", "));
    let what = format!("transaction {id:?} is {state} after {} s, and readers of {topics} wait for it", age_ms / 1_000);
    let hint = match view.state {
        TopicTransactionState::Open => "if its producer is gone, end it with tiebeam transaction abort",
        _ => "it ends when all its partitions are available",
    };
    (*age_ms >= TRANSACTION_MS_MAX && !partitions.is_empty()).then(|| Finding::warning(what, hint))
}

pub(super) fn route(route: &RouteView) -> Vec<Finding> {
    let (name, lag) = (&route.name, route.lag.unwrap_or(0));
    let (mut findings, show) = (Vec::new(), format!("tiebeam route show {name}"));
    if route.state == RouteState::Failing {
        let error = route.last_error.as_ref().map_or("", |failure| &failure.error);
        findings.push(Finding::problem(format!("route {name} is failing: {error}"), show));
    } else if lag >= LAG_MAX {
        findings
            .push(Finding::warning(format!("route {name} is {} and {lag} records behind", route.state.as_str()), show));
    }
    if let Some(letters @ 1..) = route.dead_letters {
        let hint = format!("mend the cause, then run tiebeam route redrive {name}");
        findings.push(Finding::warning(format!("route {name} has dead letters: {letters}"), hint));
    }
    findings
}

pub(super) fn models(list: &ModelList) -> Vec<Finding> {
    let mut findings = Vec::new();
    for model in &list.models {
        let (name, load) = (&model.name, format!("tiebeam model load {}", model.name));
        let ready = model.replicas.iter().filter(|replica| replica.state == ModelReplicaState::Ready).count();
        if list.nodes.iter().all(|node| node.budget_bytes < model.memory_bytes) {
            findings.push(Finding::problem(format!("no node has a budget for model {name}"), "tiebeam model nodes"));
        } else if let Some(failure) =
            model.failures.iter().find(|of| of.unresolved).filter(|_| ready < model.replicas_wanted as usize)
        {
            let what = format!("model {name} has failed on {}: {}", failure.node, failure.error);
            findings.push(if ready == 0 { Finding::problem(what, load) } else { Finding::warning(what, load) });
        } else if model.pinned && ready < model.replicas_wanted as usize {
            findings.push(Finding::warning(
                format!("pinned model {name} has {ready} of {} replicas", model.replicas_wanted),
                load,
            ));
        }
    }
    findings
}

pub(super) fn bridge(bridge: &BridgeView) -> Vec<Finding> {
    let (name, state, lag) = (&bridge.name, bridge.state.as_str(), bridge.lag.unwrap_or(0));
    let (error, status) =
        (bridge.last_error.as_ref().map_or("", |of| &of.error), format!("tiebeam bridge status {name}"));
    let mut findings = match bridge.state {
        BridgeState::Failing => vec![Finding::problem(format!("bridge {name} is failing: {error}"), status)],
        BridgeState::Retrying => vec![Finding::warning(format!("bridge {name} is retrying: {error}"), status)],
        BridgeState::Unplaced => {
            vec![Finding::problem(format!("no node runs bridge {name}"), "start a node that has its connector")]
        }
        _ if lag >= LAG_MAX => {
            vec![Finding::warning(format!("bridge {name} is {state} and {lag} records behind"), status)]
        }
        _ => Vec::new(),
    };
    if let Some(letters @ 1..) = bridge.dead_letters {
        let hint =
            format!("tiebeam topic consume {} shows why; then tiebeam bridge redrive {name}", bridge.dead_letter_topic);
        findings.push(Finding::warning(format!("bridge {name} has dead letters: {letters}"), hint));
    }
    findings
}

pub(super) fn schedule(schedule: &ScheduleView) -> Option<Finding> {
    let (name, problem) = (&schedule.spec.name, schedule.problem.as_ref().filter(|_| schedule.pause.is_none())?);
    Some(Finding::problem(format!("schedule {name} is failing: {problem}"), format!("tiebeam schedule show {name}")))
}

pub(super) fn workflows(dead_letters: &[WorkflowView]) -> Vec<Finding> {
    let Some(newest) = dead_letters.first() else { return vec![Finding::good("no workflow is stuck or has failed")] };
    let what = format!(
        "{} workflows are stuck or have failed, the newest is {}: {}",
        dead_letters.len(),
        newest.id,
        newest.error
    );
    vec![Finding::warning(what, "tiebeam dead-letter list; then retry or resolve them")]
}

/// Evaluates the cluster's `jobs`, the newest first. They are newer than the failures in its `health`.
pub(super) fn backups(jobs: &[BackupJobView], health: &ClusterHealth) -> Vec<Finding> {
    let overdue = health.problems.iter().filter(|problem| problem.kind == ProblemKind::BackupOverdue).cloned();
    let failed = BackupJobView::failures(jobs).into_iter().map(HealthProblem::of_backup);
    let findings = overdue.chain(failed).map(|problem| Finding::from(&problem)).collect();
    let newest = jobs.iter().find(|job| job.kind == BackupJobKind::Backup && job.status != BackupJobStatus::Running);
    or_good(
        findings,
        newest.map_or_else(|| "no backup has failed".to_owned(), |job| format!("backup {} has succeeded", job.backup)),
    )
}

pub(super) fn services(services: &[ServiceView]) -> Vec<Finding> {
    let finding = |service: &ServiceView| {
        let ServiceView { service: name, instances, passing } = service;
        let hint = format!("tiebeam service describe {name}");
        match *passing {
            0 => Some(Finding::problem(format!("no instance of {name} passes its check"), hint)),
            some if some < *instances => {
                Some(Finding::warning(format!("{some} of {instances} instances of {name} pass"), hint))
            }
            _ => None,
        }
    };
    or_good(services.iter().filter_map(finding).collect(), format!("{} services pass their checks", services.len()))
}

pub(super) fn pipelines(pipelines: &[PipelineView]) -> Vec<Finding> {
    let stages = pipelines.iter().flat_map(|pipeline| pipeline.stages.iter().map(move |stage| (&pipeline.name, stage)));
    let failed = stages.filter(|(_, stage)| stage.failed > 0).map(|(pipeline, stage)| {
        let what = format!("stage {} of {pipeline} has failed {} times", stage.name, stage.failed);
        Finding::warning(what, "look at the node's log")
    });
    or_good(failed.collect(), format!("{} pipelines run here, and none fails", pipelines.len()))
}

/// Reports each rule that fires by its first alert. These are warnings, since a rule doesn't say how serious it is.
pub(super) fn alerts(list: &AlertList) -> Vec<Finding> {
    let firing: Vec<_> = list.alerts.iter().filter(|alert| alert.firing).collect();
    let firing = firing.chunk_by(|a, b| a.rule == b.rule).map(|of_rule| {
        let AlertView { rule, node, summary, todo, .. } = of_rule[0];
        let more = if of_rule.len() > 1 { format!(" (and {} more)", of_rule.len() - 1) } else { String::new() };
        let hint = if todo.is_empty() { "tiebeam alerts lists all alerts" } else { todo };
        Finding::warning(format!("{rule} fires on {node}: {summary}{more}"), hint)
    });
    let incomplete = list.warnings.iter().map(|warning| Finding::warning(warning, "tiebeam alerts set changes a rule"));
    or_good(firing.chain(incomplete).collect(), "no alert fires on the nodes that answer")
}

pub(super) fn dashboard(page: &str, chaos: &ChaosView) -> Vec<Finding> {
    let mut findings = Vec::new();
    if !page.contains("</html>") {
        findings.push(Finding::problem("the first page isn't complete", "look for a reverse proxy that changes it"));
    }
    if let Some(run) = chaos.run.filter(|_| chaos.is_active) {
        findings.push(Finding::warning(format!("chaos mode is on: {}", run.level), "tiebeam chaos stop"));
    }
    or_good(findings, "the dashboard is served")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn view(members: serde_json::Value) -> ClusterView {
        serde_json::from_value(json!({ "cluster": "a", "seen_by": 1, "members": members })).unwrap()
    }

    fn member(id: u64, more: serde_json::Value) -> serde_json::Value {
        let status = json!({ "id": id, "name": "", "role": "core", "incarnation": 1, "uptime_ms": 1, "processes": 1,
            "groups": [], "partitions": [], "workflows": [] });
        let mut member = json!({ "id": id, "name": format!("core-{id}"), "role": "core",
            "address": "10.0.0.1:4400", "incarnation": 1,
                                 "up": true, "status": status, "version": "1", "ready": true, "duty": "votes" });
        member.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        member
    }

    #[test]
    fn transaction_is_reported_after_a_minute() {
        let of = |age_ms| {
            let view =
                json!({ "id": "t", "state": "open", "age_ms": age_ms, "timeout_ms": 1, "partitions": { "a": [0] } });
            transaction(&serde_json::from_value(view).unwrap()).map(|finding| finding.what)
        };
        assert_eq!(of(59_999), None);
        assert_eq!(of(61_000).unwrap(), r#"transaction "t" is open after 61 s, and readers of a wait for it"#);
    }

    fn found(findings: &[Finding]) -> Vec<(Severity, &str)> {
        findings.iter().map(|finding| (finding.severity, &*finding.what)).collect()
    }

    /// Returns the queue `resize` of `images`.
    fn resize(ready: u64, leased: u64, dead_letters: u64, oldest_age_ms: u64) -> QueueView {
        let mut queue = QueueView::default();
        (queue.topic, queue.queue, queue.oldest_age_ms) = ("images".into(), "resize".into(), Some(oldest_age_ms));
        (queue.jobs.ready, queue.jobs.leased, queue.jobs.dead_letters) = (ready, leased, dead_letters);
        queue.partitions.push(tiebeam_api::QueuePartitionView::default());
        queue.partitions[0].topic = "images.resize.dead-letter".into();
        queue
    }

    #[test]
    fn queue_is_reported_if_it_is_unattended_or_behind_or_has_dead_letters() {
        let whats = |view| queue(&view).into_iter().map(|finding| finding.what).collect::<Vec<_>>();
        assert_eq!(whats(resize(3, 0, 0, UNATTENDED_MS_MAX - 1)), [""; 0]);
        assert_eq!(whats(resize(3, 1, 0, UNATTENDED_MS_MAX)), [""; 0]);
        let unattended = "queue resize of images has 3 jobs ready, and no worker holds one";
        assert_eq!(whats(resize(3, 0, 0, UNATTENDED_MS_MAX)), [unattended]);
        assert_eq!(whats(resize(LAG_MAX, 1, 0, 0)), ["queue resize of images is 10000 jobs behind"]);
        assert!(queue(&resize(0, 0, 2, 0))[0].hint.ends_with("tiebeam queue redrive images resize"));
    }

    #[test]
    fn dead_letters_are_not_reported_once_their_queue_has_sent_them_again_or_they_are_deleted() {
        let with_letters = |start_offset: u64| {
            let mut core = member(1, json!({}));
            core["status"]["partitions"] = json!([{ "topic": "images.resize.dead-letter", "partition": 0,
                "start_offset": start_offset, "end_offset": 2, "duplicates": 0, "consumers": [] }]);
            view(json!([core]))
        };
        assert_eq!(topics(&with_letters(1), &[], (&[], &[]), &[]).len(), 1);
        assert_eq!(found(&topics(&with_letters(2), &[], (&[], &[]), &[])), []);
        assert_eq!(found(&topics(&with_letters(0), &[], (&[], &[]), &[resize(0, 0, 0, 0)])), []);
    }

    #[test]
    fn internal_groups_and_queues_get_no_hint_that_would_be_refused() {
        let groups = ["t:a:redrive", "t:a:redriven", "tiebeam.route.a"].map(|name| GroupView {
            topic: "t".into(),
            group: name.into(),
            members: Vec::new(),
            lag: LAG_MAX,
            partitions: Vec::new(),
        });
        let hints = |findings: Vec<Finding>| findings.into_iter().map(|finding| finding.hint).collect::<Vec<_>>();
        let findings = topics(&view(json!([])), &groups, (&[], &[]), &[]);
        assert_eq!(hints(findings), ["if route a is gone, run tiebeam group delete t tiebeam.route.a"]);

        let mut jobs = resize(3, 0, 1, UNATTENDED_MS_MAX);
        jobs.topic = "tiebeam.model-jobs.smol".into();
        jobs.queue = InternalTopic::MODEL_QUEUE.into();
        assert_eq!(hints(queue(&jobs)), ["tiebeam model show smol"; 2]);
    }

    #[test]
    fn each_firing_rule_is_one_warning() {
        let alert = |rule, node, firing| {
            json!({ "rule": rule, "node": node, "labels": {}, "firing": firing, "since_ms": 1,
                    "summary": "slow", "todo": "" })
        };
        let all = [alert("A", "core-1", true), alert("A", "core-2", true), alert("B", "core-1", false)];
        let list = json!({ "alerts": all, "warnings": ["rule C can't be evaluated"], "unanswered": [] });
        let expected = ["A fires on core-1: slow (and 1 more)", "rule C can't be evaluated"];
        assert_eq!(
            found(&alerts(&serde_json::from_value(list).unwrap())),
            expected.map(|what| (Severity::Warning, what))
        );
        assert_eq!(alerts(&AlertList::default())[0].severity, Severity::Good);
    }

    /// Fails if a node that is down isn't a problem, or if a healthy cluster has one.
    #[test]
    fn node_findings_follow_from_their_reports() {
        let all = |more: [serde_json::Value; 3]| view((1..).zip(more).map(|(id, more)| member(id, more)).collect());
        assert_eq!(
            found(&nodes(&all([json!({}), json!({}), json!({})]))),
            [(Severity::Good, "3 nodes are up and ready")]
        );
        let view = all([
            json!({ "up": false }),
            json!({ "ready": false, "unready_why": "disk is full" }),
            json!({ "version": "2", "status": { "id": 3, "name": "core-3", "role": "core",
                "incarnation": 1, "uptime_ms": 1, "processes": 1,
                    "groups": [], "partitions": [], "workflows": [], "disk_bytes": 100, "disk_free_bytes": 9 } }),
        ]);
        let findings = nodes(&view);
        assert_eq!(
            found(&findings),
            [
                (Severity::Problem, "core-1 is down, or can't be reached"),
                (Severity::Problem, "core-2 isn't ready: disk is full"),
                (Severity::Warning, "less than a tenth of the disk of core-3 is free"),
                (Severity::Warning, "nodes run the versions 1, 2"),
            ]
        );
        assert!(findings.iter().all(|finding| !finding.hint.is_empty()));
    }

    #[test]
    fn resource_alarm_is_a_warning_until_its_node_refuses_work() {
        let alarms = json!([{ "resource": "memory", "what": "9 of 10 MiB", "refuses_work": true },
            { "resource": "files", "what": "8 of 10 files", "refuses_work": false }]);
        let mut node = member(1, json!({}));
        node["status"]["alarms"] = alarms;
        assert_eq!(
            found(&nodes(&view(json!([node])))),
            [
                (Severity::Problem, "core-1 refuses new work: 9 of 10 MiB"),
                (Severity::Warning, "core-1 is low on resources: 8 of 10 files"),
            ]
        );
    }

    #[test]
    fn only_two_voters_are_too_few() {
        let severity = |count| nodes(&view((1..=count).map(|id| member(id, json!({}))).collect()))[0].severity;
        assert_eq!([2, 4, 6].map(severity), [Severity::Warning, Severity::Good, Severity::Good]);
    }

    #[test]
    fn failed_backup_or_verification_is_reported_until_a_backup_succeeds() {
        let judged = |jobs: &[(&str, &str)], is_overdue: bool| {
            let mut node = member(1, json!({}));
            node["status"]["is_backup_overdue"] = is_overdue.into();
            let health = ClusterHealth::assess(&view(json!([node])), &[]);
            let job = |(kind, status): &(&str, &str)| {
                serde_json::from_value(json!({ "kind": kind, "status": status })).unwrap()
            };
            backups(&jobs.iter().map(job).collect::<Vec<_>>(), &health)[0].severity
        };
        let (good, failed, damaged) = (("backup", "succeeded"), ("backup", "failed"), ("verify", "failed"));
        assert_eq!(judged(&[good, damaged, failed], false), Severity::Good);
        assert_eq!(judged(&[("backup", "running"), failed, good], false), Severity::Warning);
        assert_eq!(judged(&[damaged, good], false), Severity::Warning);
        assert_eq!(judged(&[], true), Severity::Warning);
    }

    #[test]
    fn full_and_damaged_storage_of_another_node_are_problems() {
        let status = json!({ "id": 2, "name": "core-2", "role": "core", "incarnation": 1, "uptime_ms": 1, "processes": 1,
            "groups": [], "partitions": [], "workflows": [], "refuses_records": true, "damaged_replicas": 2 });
        let expected = [
            (Severity::Problem, "core-2 has no room for records, so its topics refuse them"),
            (Severity::Problem, "core-2 has damaged or missing segments in 2 replicas"),
        ];
        assert_eq!(found(&nodes(&view(json!([member(2, json!({ "status": status }))])))), expected);
    }

    #[test]
    fn metrics_of_the_machine_are_read() {
        let metrics = "# HELP process_open_fds x\nprocess_open_fds 90\nprocess_max_fds 100\n\
                       tiebeam_net_certificate_left_ratio 0.1\ntiebeam_storage_full 0\n";
        let severities: Vec<_> = node_metrics(metrics).iter().map(|finding| finding.severity).collect();
        assert_eq!(severities, [Severity::Warning, Severity::Problem]);
        assert_eq!(node_metrics("tiebeam_topics_storage_full 1\n")[0].severity, Severity::Problem);
        assert_eq!(node_metrics("process_open_fds 9\nprocess_max_fds 100\n")[0].severity, Severity::Good);
    }

    #[test]
    fn group_without_a_leader_is_a_problem() {
        let status = |leader: Option<u64>| {
            let group = json!({ "group": 1, "name": "meta", "members": [1, 2], "term": 1, "leader": leader,
                "applied": 1, "stopped": null });
            json!({ "status": { "id": 1, "name": "core-1", "role": "core", "incarnation": 1, "uptime_ms": 1,
                "processes": 1, "groups": [group],
                                "partitions": [], "workflows": [] } })
        };
        let judged = |leader, up| {
            let second = member(2, json!({ "up": up, "status": null }));
            groups(&ClusterHealth::assess(&view(json!([member(1, status(leader)), second])), &[]))
        };
        assert_eq!(judged(Some(1), true)[0].severity, Severity::Good);
        assert_eq!(judged(None, true)[0].severity, Severity::Problem);
        let none = &judged(Some(1), false)[0];
        assert_eq!((none.severity, &*none.hint), (Severity::Problem, "start core-2"));
    }

    #[test]
    fn core_without_an_agreed_time_and_core_that_was_never_seen_are_problems() {
        let core = |id, name: &str, version, clock_skew_ms, waits_for_time| tiebeam_api::NodeVersionView {
            id,
            name: name.to_owned(),
            role: "core".to_owned(),
            version,
            supported: version,
            clock_skew_ms,
            waits_for_time,
        };
        let nodes = vec![
            core(1, "a", Some(3), Some(0), true),
            core(2, "", None, None, false),
            core(3, "c", Some(3), Some(-90_000), false),
        ];
        let findings = versions_and_clocks(&UpgradeView { version: 3, newest: 3, nodes, obstacles: Vec::new() });
        let findings: Vec<_> = findings.iter().map(|finding| (finding.severity, &*finding.what)).collect();
        let expected = [
            (Severity::Problem, "a knows no time on which a majority agrees, so its timers and retention wait"),
            (Severity::Problem, "core 2 is down, or can't be reached"),
            (Severity::Warning, "the clock of c is 90 s behind the cluster's time"),
        ];
        assert_eq!(findings, expected);
    }
}
