//! Collects what the cluster knows about the readers of all topics.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use futures::future::{join_all, join3};
use tiebeam_api::{ClusterView, PartitionStatus};
use tiebeam_cluster::{Cluster, RequestError, Service};
use tiebeam_subsystem::{CheckError, ClusterState};
use tiebeam_wire::{ClusterVersion, NodeId};

use super::report::{LAGS_REQUEST, LagReport, PartitionReport, READERS_REQUEST, Report};
use crate::announced::{MEMBERS, is_announced};
use crate::coordinator::Declaration;
use crate::node_topics::NodeTopics;

/// How long a core may take for its report. One that is silent must not make the whole check time out.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub(super) struct Survey {
    pub(super) topics: BTreeMap<String, TopicSurvey>,
    /// The groups of all routes and bridges.
    pub(super) declared_groups: BTreeSet<String>,
    /// The names of the cores that lead partitions and gave no report, each with the reason.
    pub(super) unanswered: Vec<(String, String)>,
}

#[derive(Debug, Default)]
pub(super) struct TopicSurvey {
    /// The partitions that have a leader.
    pub(super) partitions: Vec<PartitionSurvey>,
    pub(super) groups_with_members: BTreeSet<String>,
    /// Those whose members are Kafka's clients, each with the ends of the partitions when it joined.
    pub(super) kafka_groups: BTreeMap<String, BTreeMap<u32, u64>>,
    /// The groups of the routes and bridges that have the topic as a source.
    pub(super) declared_groups: BTreeSet<String>,
}

#[derive(Debug)]
pub(super) struct PartitionSurvey {
    pub(super) status: PartitionStatus,
    /// Is missing if the leader gave none, or has just changed.
    pub(super) report: Option<PartitionReport>,
    /// The lags of the groups that have finished records beyond their offsets.
    pub(super) lags: BTreeMap<String, u64>,
}

impl Survey {
    pub(super) async fn take(node: &NodeTopics, state: &ClusterState) -> Result<Self, CheckError> {
        let mut survey = Self::default();
        let partitions = survey.add_partitions(&node.cluster, state);
        let ((), members, declarations) = join3(partitions, node.kv.list(MEMBERS), Declaration::list(&node.kv)).await;

        for member in members? {
            let mut parts = member.key[MEMBERS.len()..].split('/');
            if let Some(topic) = parts.next().and_then(|topic| survey.topics.get_mut(topic))
                && let Some(group) = parts.next()
            {
                topic.groups_with_members.insert(group.to_owned());
                if parts.next().is_some_and(is_announced) {
                    topic.kafka_groups.entry(group.to_owned()).or_default();
                }
            }
        }

        let names: Vec<String> = survey.topics.keys().cloned().collect();
        for declaration in declarations? {
            for source in declaration.sources(&names) {
                survey.topics.entry(source).or_default().declared_groups.insert(declaration.group.clone());
            }
            survey.declared_groups.insert(declaration.group);
        }
        Ok(survey)
    }

    async fn add_partitions(&mut self, cluster: &Cluster, state: &ClusterState) {
        let mut cores = Vec::new();
        let mut requests = Vec::new();
        for member in &state.view.members {
            if let Some(status) = member.status.as_ref().filter(|status| !status.groups.is_empty()) {
                cores.push(status);
                requests.push(ask(cluster, NodeId(member.id)));
            }
        }
        let (answers, LagReport(mut lags)) = futures::join!(join_all(requests), collect_lags(cluster, &state.view));

        let mut all = Report::default();
        for (core, answer) in cores.into_iter().zip(answers) {
            match answer {
                Ok(Report(topics)) => {
                    for (topic, partitions) in topics {
                        all.0.entry(topic).or_default().extend(partitions);
                    }
                }
                Err(_) if core.partitions.is_empty() => {}
                Err(error) => self.unanswered.push((core.name.clone(), error.to_string())),
            }
        }

        for status in state.view.partitions() {
            let report = all.0.get_mut(&status.topic).and_then(|topic| topic.remove(&status.partition));
            let topic = self.topics.entry(status.topic.clone()).or_default();
            let lags = lags.remove(&(status.topic.clone(), status.partition)).unwrap_or_default();
            topic.partitions.push(PartitionSurvey { status: status.clone(), report, lags });
        }
    }
}

async fn ask(cluster: &Cluster, core: NodeId) -> Result<Report, CheckError> {
    match cluster.request(core, Service::TOPICS, Bytes::from_static(READERS_REQUEST), REPORT_TIMEOUT).await {
        // Only an earlier release refuses the request, and the list says already that such a node isn't checked.
        Err(RequestError::Failed(_)) => Ok(Report::default()),
        answer => Ok(Report::decode(&answer?)?),
    }
}

/// Asks all cores of `view` that lead partitions for their lags.
pub(crate) async fn collect_lags(cluster: &Cluster, view: &ClusterView) -> LagReport {
    let statuses = view.members.iter().filter_map(|member| member.status.as_ref());
    let leaders = statuses.filter(|status| !status.partitions.is_empty());
    let requests: Vec<_> = leaders.map(|core| ask_for_lags(cluster, NodeId(core.id))).collect();
    LagReport(join_all(requests).await.into_iter().flat_map(|report| report.0).collect())
}

/// Without an answer, all records after a group's offset count as open.
async fn ask_for_lags(cluster: &Cluster, core: NodeId) -> LagReport {
    if cluster.version() < ClusterVersion::V5 {
        return LagReport::default();
    }
    let answer = cluster.request(core, Service::TOPICS, Bytes::from_static(LAGS_REQUEST), REPORT_TIMEOUT).await;
    let report = answer.inspect_err(|error| tracing::debug!(%core, %error, "lags may include done records")).ok();
    report.and_then(|report| LagReport::decode(&report).ok()).unwrap_or_default()
}

impl TopicSurvey {
    pub(super) fn reports(&self) -> impl Iterator<Item = &PartitionReport> {
        self.partitions.iter().filter_map(|partition| partition.report.as_ref())
    }

    /// Returns the names of all offsets in its partitions.
    pub(super) fn consumers(&self) -> impl Iterator<Item = &String> {
        self.partitions.iter().flat_map(|partition| &partition.status.consumers).map(|consumer| &consumer.name)
    }

    /// Returns all groups for which its records wait, also those that have never committed.
    pub(super) fn groups(&self) -> BTreeSet<&String> {
        let active = self.reports().flat_map(|report| &report.active_groups);
        self.consumers().chain(active).chain(&self.groups_with_members).chain(&self.declared_groups).collect()
    }

    /// Returns the names of the states of queues in its partitions.
    pub(super) fn queues(&self) -> BTreeSet<&String> {
        self.reports().flat_map(|report| report.queues.keys()).collect()
    }
}
