//! The loop around the planner, on the core that leads `meta`.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use tiebeam_api::deployment::{DeploymentState, DeploymentView};
use tiebeam_cluster::Tier;
use tiebeam_deployments::{Change, FailedUpdate, Planner, Question, Request, STEP_INTERVAL, keys};
use tiebeam_kv::{KvState, Pair, Revision};
use tiebeam_log::Group;
use tiebeam_rights::INSTANCE_GRANTS_PREFIX;
use tiebeam_subsystem::{Context, Replicas, drill};
use tiebeam_wire::{ClusterVersion, GroupId, Instant};
use tiebeam_world::{error_chain, now};
use tokio::sync::{mpsc, oneshot};

use crate::decision_log::{DecisionLog, log_change};
use crate::events::{StateChanges, record_failed_update, record_placement};
use crate::inbox::{EVENTS_MAX, Event, Inbox, Summary};
use crate::store::{RoundError, decode, decode_deployment, store};
use crate::tokens::Grants;

/// The pause before a core that leads `meta` tries again to run the orchestrator.
const STANDBY_PAUSE: Duration = Duration::from_millis(500);

/// How often the orchestrator confirms its leadership while requests arrive. Agents would go on reporting to a leader
/// that is cut off from the other cores, and its successor would take them for lost.
const CONFIRM_INTERVAL: Duration = Duration::from_secs(1);
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(2);

/// How often the figures for metrics and health are computed.
const SUMMARY_INTERVAL: Duration = Duration::from_secs(1);

/// The pause after a round that has failed.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// What deployments wait for in a cluster that was restored for a drill.
const END_OF_DRILL: &str = "the end of the drill: tiebeam backup resume";

/// Runs the orchestrator whenever this core leads `meta`, from cluster version 3 on. Never returns.
pub(crate) async fn run(context: Context, replicas: Replicas, inbox: Inbox) {
    let meta: Group<KvState> = replicas.wait_for(GroupId::META).await;
    loop {
        meta.wait_until_leader().await;
        if context.cluster.version() >= ClusterVersion::V3 {
            let error = lead(&context, meta.clone(), &inbox).await;
            tracing::debug!(error = error_chain(&error), "orchestrator has ended on this core");
        }
        tiebeam_world::sleep(STANDBY_PAUSE).await;
    }
}

/// Runs rounds until this core no longer leads.
async fn lead(context: &Context, meta: Group<KvState>, inbox: &Inbox) -> RoundError {
    if let Err(error) = confirm(&meta).await {
        return error;
    }

    tracing::debug!("this core leads meta, so it runs the orchestrator");
    let mut leader = Leader::new(context, meta.clone(), inbox);
    let mut logged = String::new();
    loop {
        // A write of a deposed leader waits for a long time, and its inbox must not stay open meanwhile.
        let result = tokio::select! {
            biased;
            result = leader.round() => result,
            error = until_deposed(&meta) => Err(error),
        };

        match result {
            Ok(()) => {
                logged.clear();
                tiebeam_world::tick(STEP_INTERVAL).await;
            }
            Err(error @ RoundError::Deposed(_)) => return error,
            Err(error) => {
                let error = error_chain(&error);
                if error != logged {
                    tracing::warn!(error, "instances of deployments can't be placed; trying again");
                }
                leader.fence = None;
                logged = error;
                leader.questions.clear();
                leader.grants = Grants::default();
                tiebeam_world::sleep(RETRY_PAUSE).await;
            }
        }
    }
}

/// Makes sure that this core leads `meta`, and that its replica has everything that was acknowledged.
async fn confirm(meta: &Group<KvState>) -> Result<(), RoundError> {
    let confirmed = tiebeam_world::timeout(CONFIRM_TIMEOUT, meta.linearize()).await;
    confirmed.map_err(|_| RoundError::Deposed(None))?.map_err(|error| RoundError::Deposed(Some(error)))
}

async fn until_deposed(meta: &Group<KvState>) -> RoundError {
    loop {
        tiebeam_world::sleep(CONFIRM_INTERVAL).await;
        if let Err(error) = confirm(meta).await {
            return error;
        }
    }
}

/// The orchestrator during one leadership.
struct Leader<'a> {
    context: &'a Context,
    meta: Group<KvState>,
    inbox: &'a Inbox,
    events: mpsc::Receiver<Event>,
    planner: Planner,
    grants: Grants,
    /// None until there is a deployment, and after an error.
    fence: Option<Revision>,
    /// The revision of each deployment that the planner has, by key.
    known: BTreeMap<String, Revision>,
    questions: Vec<(Question, oneshot::Sender<Bytes>)>,
    /// The failed version of each deployment that was logged last.
    logged_failures: BTreeMap<String, u64>,
    state_changes: StateChanges,
    decisions: DecisionLog,
    confirmed_at: Instant,
    summary_due: Instant,
}

impl<'a> Leader<'a> {
    fn new(context: &'a Context, meta: Group<KvState>, inbox: &'a Inbox) -> Self {
        Self {
            context,
            meta,
            inbox,
            events: inbox.open(),
            planner: Planner::new(0, Vec::new(), now()),
            grants: Grants::default(),
            fence: None,
            known: BTreeMap::new(),
            questions: Vec::new(),
            logged_failures: BTreeMap::new(),
            state_changes: StateChanges::default(),
            decisions: DecisionLog::default(),
            confirmed_at: now(),
            summary_due: now(),
        }
    }

    /// Gives the waiting events to the planner, stores its changes, and only then answers questions. It first confirms
    /// that this node still leads if somebody asks.
    async fn round(&mut self) -> Result<(), RoundError> {
        if self.meta.leader() != Some(self.context.cluster.node()) {
            return Err(RoundError::Deposed(None));
        }

        let events: Vec<_> = std::iter::from_fn(|| self.events.try_recv().ok()).take(EVENTS_MAX).collect();
        let is_asked = events.iter().any(|event| matches!(event, Event::Question(..)));
        if is_asked || (!events.is_empty() && now() >= self.confirmed_at + CONFIRM_INTERVAL) {
            confirm(&self.meta).await?;
            self.confirmed_at = now();
        }

        self.read().await?;
        for event in events {
            self.receive(event);
        }

        let cluster = &self.context.cluster;
        self.planner.retire_hosts(|node| cluster.tier_of(node).is_some_and(|tier| tier < Tier::Node));
        let mut changes = self.planner.step(now());
        if cluster.version() < ClusterVersion::V4 {
            changes.iter_mut().for_each(Change::omit_probation);
        }
        if let Some(fence) = self.fence.filter(|_| !changes.is_empty()) {
            store(&self.context.kv, fence, &changes).await?;
            self.log(&changes);
            self.read().await?;
        }

        if let Some(fence) = self.fence {
            self.grants.update(&self.planner, &self.meta, &self.context.kv, fence).await?;
        }

        self.grants.answer_checks();
        self.answer_questions()?;
        if now() >= self.summary_due {
            self.summary_due = now() + SUMMARY_INTERVAL;
            let summary = self.summary();
            if !self.planner.is_warming_up(now()) {
                self.decisions.log_states(&self.planner);
                self.state_changes.record(self.context, summary.deployments.iter().map(|(view, _)| view));
            }
            self.inbox.publish(summary);
        }
        Ok(())
    }

    /// Gives the planner the records that have changed, and takes the fence when it is first needed.
    async fn read(&mut self) -> Result<(), RoundError> {
        let list = |prefix| self.meta.read(|state| state.list(prefix).collect::<Vec<Pair>>());
        // The last tokens may outlast the last deployment.
        let has_records = || {
            !self.known.is_empty() || !list(keys::DEPLOYMENTS).is_empty() || !list(INSTANCE_GRANTS_PREFIX).is_empty()
        };
        if self.fence.is_none() && has_records() {
            let fence = self.context.kv.put(keys::FENCE, self.context.cluster.node().0.to_string()).await?;
            // A core that was deposed can write the key too, through the new leader.
            confirm(&self.meta).await?;
            let assignments = list(keys::ASSIGNMENTS).iter().map(decode).collect::<Result<_, _>>()?;
            self.planner.reload(fence.0, assignments, now());
            self.grants = Grants::load(&list(INSTANCE_GRANTS_PREFIX));
            tracing::debug!(fence = fence.0, "orchestrator has taken the fence, and has read the assignments");
            self.known.values_mut().for_each(|revision| *revision = Revision(0));
            self.fence = Some(fence);
        }

        let records = if self.fence.is_some() { list(keys::DEPLOYMENTS) } else { Vec::new() };
        for record in records.iter().filter(|record| self.known.get(&record.key) != Some(&record.revision)) {
            match decode_deployment(record) {
                Ok(deployment) => self.planner.set_deployment(deployment, record.revision.0),
                Err(error) => {
                    tracing::warn!(%error, "instances of a deployment stay as they are");
                    self.planner.freeze_deployment(&record.key[keys::DEPLOYMENTS.len()..]);
                }
            }
        }

        let found: BTreeMap<_, _> = records.into_iter().map(|record| (record.key, record.revision)).collect();
        for key in self.known.keys().filter(|key| !found.contains_key(*key)) {
            self.planner.remove_deployment(&key[keys::DEPLOYMENTS.len()..]);
        }
        self.known = found;

        self.planner.set_pause(self.meta.read(|state| state.get(drill::KEY)).map(|_| END_OF_DRILL));
        self.planner.set_drained(list(keys::DRAINED).iter().filter_map(|pair| keys::drained_node(&pair.key)).collect());
        Ok(())
    }

    fn receive(&mut self, event: Event) {
        match event {
            Event::Request(Request::Report(report)) => self.planner.report(*report, now()),
            Event::Request(Request::Wake(name)) => {
                let scales_by_load = self.planner.wake(&name, now());
                tracing::debug!(deployment = %name, scales_by_load, "a call waits for an instance");
            }
            Event::Lag(name, lag) => self.planner.set_lag(&name, lag, now()),
            Event::Question(question, reply) => self.questions.push((question, reply)),
            Event::TokenCheck(check) => self.grants.add_check(check),
        }
    }

    /// Answers the questions, except those that need reports which may still be on their way.
    fn answer_questions(&mut self) -> Result<(), RoundError> {
        let is_warming_up = self.planner.is_warming_up(now());
        for (question, reply) in std::mem::take(&mut self.questions) {
            if is_warming_up && (question == Question::Hosts || !self.known.is_empty()) {
                let has_room = self.questions.len() < EVENTS_MAX;
                if has_room && !reply.is_closed() {
                    self.questions.push((question, reply));
                }
                continue;
            }

            let answer = match question {
                Question::Deployments => serde_json::to_vec(&self.planner.views()),
                Question::Details(name) => serde_json::to_vec(&self.planner.details(&name)),
                Question::Hosts => {
                    let is_reached = |node| self.context.cluster.is_up(node);
                    serde_json::to_vec(&self.planner.hosts_within_reach(&is_reached))
                }
            };
            // The asker may have given up.
            let _ = reply.send(answer?.into());
        }
        Ok(())
    }

    fn summary(&self) -> Summary {
        let with_unplaced = |view: DeploymentView| {
            let details = (view.state == DeploymentState::Degraded).then(|| self.planner.details(&view.name)).flatten();
            let unplaced = details.iter().flat_map(|details| &details.unplaced).map(|group| group.instances).sum();
            (view, unplaced)
        };
        let views = if self.planner.is_warming_up(now()) { Vec::new() } else { self.planner.views() };
        Summary { deployments: views.into_iter().map(with_unplaced).collect(), lag_sources: self.planner.lag_sources() }
    }

    fn log(&mut self, changes: &[Change]) {
        let mut placed = BTreeMap::<_, u32>::new();
        for change in changes {
            log_change(change);
            record_placement(self.context, change);
            match change {
                Change::Assign(new) if !new.is_waiting && new.run().is_none() => {
                    *placed.entry((&new.deployment, new.version, new.cause.to_string())).or_default() += 1;
                }
                Change::Update { deployment, .. } => {
                    let Some(failed @ FailedUpdate { version, reason }) = &deployment.failed_update else { continue };
                    if self.logged_failures.insert(deployment.name.clone(), *version) != Some(*version) {
                        tracing::warn!(deployment = deployment.name, version, reason, "version has failed");
                        record_failed_update(self.context, &deployment.name, failed);
                    }
                }
                Change::Remove { name, .. } => _ = self.logged_failures.remove(name),
                _ => {}
            }
        }

        for ((deployment, version, cause), instances) in placed {
            tracing::info!(deployment, version, instances, cause, "instances are assigned");
        }
    }
}
