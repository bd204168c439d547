//! Carries out a recovery, in an order that is safe if it ends after any step:
//!
//! 1. All survivors refuse the lost cores. From then on no group without a majority changes any more.
//! 2. `meta` continues from its most advanced replica.
//! 3. A new epoch begins, and transactional producers are fenced.
//! 4. The layout removes the lost cores.
//! 5. The other groups continue from their most advanced replicas. Partitions of topics give their producers new ids,
//!    and those of workflows offer the tasks again that workers held.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use futures::{FutureExt, StreamExt, stream};
use serde::de::DeserializeOwned;
use tiebeam_admin::Problem;
use tiebeam_api::{RecoveryRequest, RecoveryView};
use tiebeam_cluster::{RequestError, workflow_partitions};
use tiebeam_kv::message::{Command, encode};
use tiebeam_kv::{BeginEpoch, EpochCause};
use tiebeam_log::{ForceVoter, ReplicaLogState};
use tiebeam_subsystem::Context;
use tiebeam_wire::{ClusterVersion, GroupId, NodeId};
use tiebeam_world::error_chain;

use super::message::{self, Forced, Report, Request};
use super::plan::{self, Plan, Refusal, Reports, StalledGroup};
use super::survivor::connected_cores;

/// How long one request works on a recovery. Its client waits longer.
const WORK_TIME_MAX: Duration = Duration::from_secs(30);

/// How long the cores may disagree about which of them are up. A connection ends 3 s after its last packet.
const SURVEY_TIME_MAX: Duration = Duration::from_secs(8);

/// The pause before the cores are asked again.
const PAUSE: Duration = Duration::from_millis(250);

/// How many groups are recovered at the same time.
const CONCURRENT_GROUPS_MAX: usize = 32;

pub(super) struct Coordinator<'a> {
    pub(super) context: &'a Context,
    #[cfg(feature = "durable")]
    pub(super) topics: &'a tiebeam_topics::Topics,
    pub(super) request: RecoveryRequest,
}

/// How far this request has got with the new epoch. A request that continues a recovery begins another one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum NewEpoch {
    NotBegun,
    Begun,
    ProducersFenced,
}

#[derive(Debug, thiserror::Error)]
enum StepError {
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// Another attempt may succeed.
    #[error("{0}")]
    NotYet(String),
}

impl Coordinator<'_> {
    pub(super) async fn run(self) -> Result<RecoveryView, Problem> {
        let me = self.context.cluster.node();
        if self.request.confirm && self.request.lost.contains(&me.0) {
            return Err(Problem::conflict(format!("core {} is named as lost; hint: ask a surviving core", me.0)));
        }
        let plan = self.first_plan().await?;
        let mut view = plan.view();
        if self.request.confirm {
            let mut waits_for = "the surviving cores are slow to answer".to_owned();
            let work = self.work(plan.lost, &mut waits_for).boxed();
            view.is_complete = tiebeam_world::timeout(WORK_TIME_MAX, work).await.is_ok();
            view.waits_for = (!view.is_complete).then_some(waits_for);
        }
        Ok(view)
    }

    async fn first_plan(&self) -> Result<Plan, Problem> {
        let deadline = tiebeam_world::now() + SURVEY_TIME_MAX;
        loop {
            match self.plan().await {
                Ok(plan) => return Ok(plan),
                Err(StepError::Refused(refusal)) => return Err(Problem::conflict(refusal)),
                Err(StepError::NotYet(reason)) if tiebeam_world::now() >= deadline => {
                    let hint = "try again when all surviving cores run this program and reach each other";
                    return Err(Problem::unavailable(format!("recovery can't be planned: {reason}; hint: {hint}")));
                }
                Err(StepError::NotYet(reason)) => {
                    tracing::debug!(reason, pause = ?PAUSE, "recovery: no plan can be made yet, retrying");
                    tiebeam_world::sleep(PAUSE).await;
                }
            }
        }
    }

    /// Takes steps until none is left, and keeps in `waits_for` why the last one failed.
    async fn work(&self, lost: BTreeSet<NodeId>, waits_for: &mut String) {
        // Otherwise a worker could get a lost record from its node's cache, and acknowledge the new job at that offset.
        #[cfg(feature = "durable")]
        tiebeam_world::sleep(tiebeam_topics::queue::JOBS_CACHED_FOR).await;
        let mut epoch = NewEpoch::NotBegun;
        loop {
            match self.step(&lost, &mut epoch).await {
                Ok(0) => return,
                Ok(left) => *waits_for = format!("{left} groups are left"),
                // The groups have got their majorities back, and no core had to be given up.
                Err(StepError::Refused(Refusal::NotNeeded | Refusal::OnlyEmpty)) if lost.is_empty() => return,
                Err(error) => {
                    tracing::debug!(%error, pause = ?PAUSE, "recovery: step has failed, retrying");
                    *waits_for = error.to_string();
                    tiebeam_world::sleep(PAUSE).await;
                }
            }
        }
    }

    /// Takes the next step. Returns 0 if there was none, and otherwise how many groups were left before it, at least 1.
    async fn step(&self, lost: &BTreeSet<NodeId>, epoch: &mut NewEpoch) -> Result<usize, StepError> {
        let has_epochs = self.context.cluster.version() >= ClusterVersion::V4;
        if has_epochs && *epoch == NewEpoch::Begun {
            #[cfg(feature = "durable")]
            tracing::debug!("recovery: fencing the transactional producers");
            #[cfg(feature = "durable")]
            self.fence_producers().await?;
            *epoch = NewEpoch::ProducersFenced;
        }

        let plan = self.plan().await?;
        let is_wanted = |group: &&StalledGroup| self.request.accept_empty || !group.replicas.is_empty();
        let groups: Vec<&StalledGroup> = plan.groups.iter().filter(is_wanted).collect();

        // The branches are the steps in this module's documentation. Each call takes the first one that is due.
        if plan.survivors.values().any(|report| !lost.is_subset(&report.refused)) {
            tracing::debug!(?lost, "recovery: making the survivors refuse the lost cores");
            let request = Request::Refuse(lost.clone());
            let answers = join_all(plan.survivors.keys().map(|core| self.send::<()>(*core, &request))).await;
            answers.into_iter().collect::<Result<(), _>>()?;
        } else if let Some(meta) = groups.first().filter(|group| group.id == GroupId::META) {
            tracing::debug!("recovery: continuing `meta`");
            self.continue_group(meta, &plan.survivors).await?;
            *epoch = NewEpoch::Begun;
        } else if has_epochs && *epoch == NewEpoch::NotBegun && !(plan.is_recorded && groups.is_empty()) {
            tracing::debug!("recovery: beginning a new epoch");
            let begun = self.context.kv.begin_epoch(EpochCause::Recovery, 0).await;
            begun.map_err(|error| StepError::NotYet(format!("no epoch can begin: {}", error_chain(&error))))?;
            *epoch = NewEpoch::Begun;
        } else if !plan.is_recorded {
            tracing::debug!(?lost, "recovery: removing the lost cores from the layout");
            let removed = self.context.layout.remove_lost(lost).await;
            removed
                .map_err(|error| StepError::NotYet(format!("lost cores can't be removed: {}", error_chain(&error))))?;
        } else if !lost.is_subset(&self.context.layout.layout().removed) {
            return Err(StepError::NotYet("this core hasn't read the new layout".to_owned()));
        } else if groups.is_empty() {
            tracing::debug!(?lost, "recovery: no step is left");
            return Ok(0);
        } else {
            tracing::debug!(groups = groups.len(), "recovery: continuing the other groups");
            let all: Vec<_> = groups.iter().map(|group| self.continue_group(group, &plan.survivors).boxed()).collect();
            let results: Vec<_> = stream::iter(all).buffer_unordered(CONCURRENT_GROUPS_MAX).collect().await;
            results.into_iter().collect::<Result<(), _>>()?;
        }
        Ok(groups.len().max(1))
    }

    /// Asks all cores that are up what they have.
    async fn plan(&self) -> Result<Plan, StepError> {
        let cluster = &self.context.cluster;
        let mut reports = Reports::new();
        let ask = |core| async move { (core, message::send::<Report>(cluster, core, &Request::Report).await) };
        for (core, answer) in join_all(connected_cores(self.context).into_iter().map(ask)).await {
            match answer {
                Ok(report) => {
                    reports.insert(core, report);
                }
                Err(RequestError::Unreachable(_)) => {
                    tracing::debug!(%core, "recovery: core is unreachable, and left out")
                }
                Err(error) => return Err(failed(core, &error)),
            }
        }

        for (core, report) in &reports {
            if let Some(other) = report.connected.iter().find(|other| !reports.contains_key(other)) {
                return Err(StepError::NotYet(format!(
                    "core {} reaches core {}, but this one doesn't",
                    core.0, other.0
                )));
            }
        }

        let source = plan::replicas(&reports, GroupId::META).first().ok_or(Refusal::NoMeta)?.0;
        let inventory = self.send(source, &Request::Inventory).await?;
        let plan = Plan::new(&self.request, &inventory, workflow_partitions(&self.context.cluster), reports)?;
        match plan.undecided() {
            Some((group, core)) => {
                Err(StepError::NotYet(format!("core {} doesn't know the voters of {} yet", core.0, group.name)))
            }
            None => Ok(plan),
        }
    }

    /// Makes the most advanced replica of `group` its only voter, or an empty one if none has survived.
    async fn continue_group(&self, group: &StalledGroup, survivors: &Reports) -> Result<(), StepError> {
        let Some((best, log)) = group.replicas.first() else { return self.begin_again(group, survivors).await };
        if log.voters.is_empty() {
            return Err(StepError::NotYet(format!("core {} hasn't opened its replica of {}", best.0, group.name)));
        }
        // A log with a later term may still lack an entry that was committed afterwards (Raft paper, figure 8).
        match (self.force(*best, group).await?, group.committed()) {
            (Forced::LacksCommitted, Some((_, other))) => self.force(other, group).await.map(drop),
            _ => Ok(()),
        }
    }

    async fn begin_again(&self, group: &StalledGroup, survivors: &Reports) -> Result<(), StepError> {
        let is_open = |report: &Report| report.log(group.id).is_some_and(|log| log.state == ReplicaLogState::Open);
        // The controller assigns such a group to other cores once the layout has removed all of its own.
        match survivors.iter().find(|(_, report)| is_open(report)) {
            Some((core, _)) => self.force(*core, group).await.map(drop),
            None => Err(StepError::NotYet(format!("no core has opened an empty replica of {}", group.name))),
        }
    }

    async fn force(&self, core: NodeId, group: &StalledGroup) -> Result<Forced, StepError> {
        let order = ForceVoter {
            group: group.id,
            learners: group.replicas.iter().map(|(other, _)| *other).filter(|other| *other != core).collect(),
            committed: group.committed().map(|(position, _)| position),
            command: self.first_command(group.id),
        };
        tracing::debug!(group = %group.id, %core, "recovery: making a replica the only voter");
        self.send(core, &Request::Force(order)).await
    }

    /// Returns the command by which `group` makes up for its lost entries, such as for the ids that they gave out.
    fn first_command(&self, group: GroupId) -> Option<Bytes> {
        let version = self.context.cluster.version();
        if version < ClusterVersion::V4 {
            return (group == GroupId::META && version == ClusterVersion::V3).then(|| encode(&Command::SkipRevisions));
        }
        let begin = BeginEpoch::now(EpochCause::Recovery, &self.context.cluster.clock());
        #[cfg(feature = "durable")]
        if group >= tiebeam_layout::FIRST_TOPIC_GROUP {
            let id_min = begin.number_min.cast_signed();
            return Some(tiebeam_topics::partition::RenumberProducers { id_min }.encode());
        }
        #[cfg(feature = "durable")]
        if version >= ClusterVersion::V5 && has_workflows(group) {
            return Some(tiebeam_workflow::Partition::recovery_command());
        }
        (group == GroupId::META).then(|| begin.encode())
    }

    #[cfg(feature = "durable")]
    async fn fence_producers(&self) -> Result<(), StepError> {
        let fenced = self.topics.transaction_coordinator(None).retire_producers().await;
        fenced.map_err(|error| StepError::NotYet(format!("transactional producers can't be fenced: {error}")))?;
        Ok(())
    }

    async fn send<T: DeserializeOwned>(&self, core: NodeId, request: &Request) -> Result<T, StepError> {
        message::send(&self.context.cluster, core, request).await.map_err(|error| failed(core, &error))
    }
}

#[cfg(feature = "durable")]
fn has_workflows(group: GroupId) -> bool {
    (0..tiebeam_net::PartitionCount::MAX.get()).any(|partition| tiebeam_layout::workflow_group(partition) == group)
}

fn failed(core: NodeId, error: &RequestError) -> StepError {
    StepError::NotYet(format!("core {}: {error}", core.0))
}
