//! The controller of replicas: it runs on the leader of `meta`, and decides where the other groups are.
//!
//! Each round reads the layout and the groups from the keys, asks the cores which groups they lead, and stores the next
//! layout if nobody has changed it since. So a controller that was deposed can't overwrite its successor, and the
//! successor needs nothing but the keys. The leaders of the groups carry out the moves.

mod decision;
mod leaders;
mod reporter;
mod stalls;
mod survey;
#[cfg(test)]
mod tests;
mod view;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, join_all};
use tiebeam_cluster::{PeerIdentity, Service};
use tiebeam_kv::{KvState, Revision};
use tiebeam_log::{Group, Groups};
use tiebeam_wire::{GroupId, Instant, NodeId, Role};
use tokio::sync::{Mutex, mpsc, oneshot};

use self::decision::Decision;
use self::leaders::LeaderBalancer;
use self::stalls::Stalls;
use self::survey::{Presence, Survey};
use crate::error::ChangeError;
use crate::layout::Layout;
use crate::manager::LayoutManager;
use crate::planner::Transfer;
use crate::protocol::{PROBE_TIMEOUT, Refusal, Report, Request};

/// The shortest pause between two rounds, and how often the controller checks whether one is due.
const BUSY_PAUSE: Duration = Duration::from_millis(200);

/// The pause between two rounds while nothing changes.
const IDLE_PAUSE: Duration = Duration::from_secs(3);

/// How much each group adds to these pauses.
const BUSY_PAUSE_PER_GROUP: Duration = Duration::from_micros(50);
const IDLE_PAUSE_PER_GROUP: Duration = Duration::from_millis(1);

/// How often the other cores check whether they lead `meta`.
const STANDBY_PAUSE: Duration = Duration::from_secs(1);

/// How long a core may take for its report, or to transfer leaderships.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);

/// The most questions that wait for the next round.
const QUESTIONS_MAX: usize = 64;

/// What a round has seen and decided.
struct Round {
    survey: Survey,
    decision: Decision,
}

/// Places the replicas and leaders of all groups while this core leads `meta`, and reports to the core that does. Cheap
/// to clone.
#[derive(Clone)]
pub struct Controller {
    inner: Arc<Inner>,
}

struct Inner {
    manager: LayoutManager,
    groups: Groups,
    /// How long a core must be down until it counts as lost; `None` for ever.
    lost_after: Option<Duration>,
    ask: mpsc::Sender<oneshot::Sender<Arc<Round>>>,
    questions: Mutex<mpsc::Receiver<oneshot::Sender<Arc<Round>>>>,
}

/// What a controller remembers between rounds. Its loss only delays decisions.
#[derive(Default)]
struct Memory {
    presence: Presence,
    leaders: LeaderBalancer,
    stalls: Stalls,
    /// The revision of the layout at the last round, and when the next one is due.
    last_round: (Revision, Instant),
}

impl fmt::Debug for Controller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Controller").field("lost_after", &self.inner.lost_after).finish_non_exhaustive()
    }
}

impl Controller {
    /// Makes the controller of a core, and begins to answer other nodes. The replicas of a core that has been down for
    /// `lost_after` are replaced.
    #[must_use]
    pub fn new(manager: LayoutManager, groups: Groups, lost_after: Option<Duration>) -> Self {
        let (ask, questions) = mpsc::channel(QUESTIONS_MAX);
        let inner = Arc::new(Inner { manager, groups, lost_after, ask, questions: Mutex::new(questions) });
        let weak = Arc::downgrade(&inner);
        let handler = move |from: PeerIdentity, body: bytes::Bytes| {
            let inner = weak.upgrade();
            async move {
                let request = serde_json::from_slice(&body).map_err(|error| error.to_string())?;
                let answer = inner.ok_or("node is stopping")?.answer(from.role, request).await;
                answer.map(bytes::Bytes::from).map_err(|refusal| refusal.to_string())
            }
            .boxed()
        };
        inner.manager.cluster().serve(Service::LAYOUT, Arc::new(handler));
        Self { inner }
    }

    /// Controls the replicas whenever this node leads `meta`, from cluster version 3 on. Never returns.
    pub fn run(self, meta: Group<KvState>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let Inner { manager, groups, questions, .. } = &*self.inner;
            let mut questions = questions.lock().await;
            let mut memory = Memory::default();

            loop {
                let mut waiting: Vec<_> = std::iter::from_fn(|| questions.try_recv().ok()).collect();
                if manager.has_controller() {
                    groups.leave_leaders_to_caller();
                }

                if !manager.has_controller() || meta.leader() != Some(manager.cluster().node()) {
                    memory = Memory::default();
                    waiting.clear();
                    tiebeam_world::tick(STANDBY_PAUSE).await;
                    continue;
                }

                let now = tiebeam_world::now();
                let has_changed = memory.presence.observe(&manager.layout(), &manager.cores_up(), now);
                let (revision, due) = memory.last_round;
                if has_changed {
                    tracing::debug!(up = ?memory.presence.up(), "controller sees another set of cores");
                }
                if has_changed || !waiting.is_empty() || revision != manager.revision() || now >= due {
                    match self.inner.round(&meta, &mut memory).await {
                        Ok(round) => waiting.into_iter().for_each(|asker| drop(asker.send(Arc::clone(&round)))),
                        Err(error) => tracing::debug!(%error, "replicas can't be placed yet"),
                    }
                }

                tiebeam_world::tick(BUSY_PAUSE).await;
            }
        })
    }
}

impl Inner {
    /// Surveys the cores, decides on the next layout, stores it if it differs, and asks for the leadership transfers
    /// that are due. Fails unless this node leads `meta`.
    async fn round(&self, meta: &Group<KvState>, memory: &mut Memory) -> Result<Arc<Round>, ChangeError> {
        let (layout, revision) = self.manager.read_latest().await?;
        if revision == Revision(0) {
            return Err(ChangeError::Young);
        }

        // Only the leader gets past this, and then has all topics that the layout knows.
        meta.linearize().await.map_err(|error| ChangeError::Controller(error.to_string()))?;

        let sources = self.manager.sources();
        let assigned: Vec<GroupId> = layout.placement.assignments.iter().map(|(group, _)| group).collect();
        let (specs, deleted) = meta.read(|keys| {
            let specs: Vec<_> = sources.iter().flat_map(|source| source.groups(keys)).collect();
            (specs, sources.iter().flat_map(|source| source.deleted(keys, &assigned)).collect::<Vec<_>>())
        });

        memory.presence.observe(&layout, &self.manager.cores_up(), tiebeam_world::now());
        let reports = self.reports(&layout, memory.presence.up()).await;

        let presence = memory.presence.clone();
        let lost_after = self.lost_after;
        let mut leaders = memory.leaders.clone();
        let stalls = memory.stalls.clone();
        let now = tiebeam_world::now();
        let decide = move || {
            let survey = Survey::new(layout, specs, reports, &presence, now);
            let decision = Decision::new(&survey, &deleted, lost_after, &mut leaders, stalls);
            (Arc::new(Round { survey, decision }), leaders)
        };

        let decided = tiebeam_world::blocking(decide).await;
        let (round, leaders) = decided.map_err(|error| ChangeError::Controller(error.to_string()))?;
        let Round { survey, decision } = &*round;
        memory.leaders = leaders;

        if decision.next != *survey.layout {
            if !self.manager.store(&survey.layout, &decision.next, revision).await? {
                tracing::debug!(revision = revision.0, "round is discarded, because the layout has changed meanwhile");
                return Err(ChangeError::Overtaken);
            }
            decision.log(survey);
            self.manager.read_latest().await?;
        }

        memory.stalls.clone_from(&decision.stalls);
        self.transfer(decision.due_transfers()).await;

        let count = survey.groups.len() as u32;
        let pause =
            if decision.is_busy() { BUSY_PAUSE_PER_GROUP * count } else { IDLE_PAUSE + IDLE_PAUSE_PER_GROUP * count };
        memory.last_round = (self.manager.revision(), tiebeam_world::now() + pause);
        Ok(round)
    }

    /// Returns the reports of those of `nodes` that answer.
    async fn reports(&self, layout: &Layout, nodes: BTreeSet<NodeId>) -> BTreeMap<NodeId, Report> {
        let moving = layout.placement.assignments.iter().filter(|(_, assignment)| assignment.is_moving());
        let request = &Request::Report(moving.map(|(group, assignment)| (group, assignment.nodes.clone())).collect());
        let ask = |node: NodeId| async move {
            let report = request.send::<Report>(self.manager.cluster(), node, ANSWER_TIMEOUT).await;
            Some((node, report.inspect_err(|error| tracing::debug!(%node, %error, "core gave no report")).ok()?))
        };
        join_all(nodes.into_iter().map(ask)).await.into_iter().flatten().collect()
    }

    async fn transfer(&self, transfers: &[Transfer]) {
        let ask = |(node, transfers): (NodeId, Vec<(GroupId, NodeId)>)| async move {
            tracing::debug!(%node, ?transfers, "asking a core to transfer leaderships");
            let request = Request::Transfer(transfers);
            if let Err(error) = request.send::<()>(self.manager.cluster(), node, ANSWER_TIMEOUT).await {
                tracing::debug!(%node, %error, "core hasn't transferred leaderships");
            }
        };
        join_all(leaders::next_batch(transfers).into_iter().map(ask)).await;
    }

    async fn answer(&self, from: Role, request: Request) -> Result<Vec<u8>, Refusal> {
        let answer = match request {
            Request::Report(_) | Request::Transfer(_) if from != Role::Core => {
                return Err(Refusal::NotFromCore);
            }
            Request::Report(moving) => serde_json::to_vec(&reporter::report(&self.manager, &self.groups, moving).await),
            Request::Transfer(transfers) => {
                join_all(transfers.into_iter().map(|(group, to)| self.groups.transfer_leadership_of(group, to))).await;
                serde_json::to_vec(&())
            }
            Request::Elect(_) if from == Role::Admin => return Err(Refusal::NotFromNode),
            Request::Elect(wanted) => {
                let survey = &self.next_round().await?.survey;
                self.transfer(&leaders::requested(survey, &wanted)).await;
                serde_json::to_vec(&wanted.iter().map(|(group, _)| survey.leader_of(*group)).collect::<Vec<_>>())
            }
            // None of its replicas counts as in sync, so the majorities of the groups decide who may stop.
            Request::ProbeDisk if self.groups.blocked().is_some() => serde_json::to_vec(&true),
            Request::ProbeDisk => serde_json::to_vec(&self.groups.probe_disk(PROBE_TIMEOUT).await),
            Request::Status(topic) => {
                let round = self.next_round().await?;
                serde_json::to_vec(&view::describe(&round.survey, &round.decision, topic.as_deref()))
            }
            Request::CheckRemoval(node) => {
                serde_json::to_vec(&view::needs_return(&self.next_round().await?.survey, node))
            }
            Request::CheckDrain(node) => {
                let survey = &self.next_round().await?.survey;
                serde_json::to_vec(&view::lacks_cores(survey, node).or_else(|| view::needs_return(survey, node)))
            }
        };

        Ok(answer?)
    }

    /// Returns a round that begins after this call.
    async fn next_round(&self) -> Result<Arc<Round>, Refusal> {
        if self.groups.status_of(GroupId::META).and_then(|meta| meta.leader) != Some(self.manager.cluster().node()) {
            return Err(Refusal::NotController);
        }
        let (asker, round) = oneshot::channel();
        self.ask.try_send(asker).map_err(|_| Refusal::Busy)?;
        round.await.map_err(|_| Refusal::Interrupted)
    }
}
