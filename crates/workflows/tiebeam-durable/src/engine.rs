//! Runs the actors of a partition while this node leads it.
//!
//! One task does all of it, in rounds: it takes requests and due work, runs jobs, and collects their changes. Several
//! batches may be in flight, and meanwhile the next one grows. On a saturated node it may also wait for a permit. Any
//! failure of a commit ends the run, and the next one begins with the committed rows, as after a change of the leader.
//! Callers then repeat their open requests, and the recorded replies tell which of them have run.

mod commit;
mod fingerprint;
mod followers;
mod jobs;
mod outcomes;
mod requests;
mod sessions;
mod starts;
mod status;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, OptionFuture};
use futures::stream::{FuturesOrdered, FuturesUnordered};
use futures::{FutureExt, StreamExt};
use tiebeam_actor::Pid;
use tiebeam_cluster::{Cluster, WatchError};
use tiebeam_log::{Group, Term};
use tiebeam_wire::codec;
use tiebeam_workflow::{Partition, ProposalWindow, WorkerLoad, Workflows};
use tiebeam_world::lock;
use tokio::sync::{mpsc, oneshot, watch};
use tracing::Instrument as _;

use self::commit::{Answers, CommitError, CommitStep, OpenBatch};
use self::jobs::{Activation, BusyHost, Returned};
use self::requests::{Command, OpenRequests};
use self::sessions::Sessions;
use crate::client::DurableActors;
use crate::commit_limit::Permit;
use crate::database::{Cleaner, Database, Stored};
use crate::effects::{ActorId, Destination};
use crate::host::{Codes, SCOPE};
use crate::outbox::{Progress, Sender};
use crate::overlay::Overlay;
use crate::protocol::{self, Response};
use crate::replica::Replica;
use crate::services::{OpenProducer, Shared, Topics};

/// The size of the next batch from which on nothing is added to it.
const BATCH_BYTES: usize = 1024 * 1024;

/// The same for timers, stored messages and cleaning, so that they leave room for calls.
const BACKGROUND_BYTES: usize = 128 * 1024;

/// The number of requests, and of jobs, in one round.
const ROUND_MAX: usize = 256;

/// The number of actors with queued work from which on due work stays on the disk.
const ACTIVE_MAX: usize = 512;

/// The pause before a run begins again, and before the engine looks again for what it lacks.
const PAUSE: Duration = Duration::from_millis(100);

/// The engines of a node. Cheap to clone.
#[derive(Clone)]
pub struct Engines(Arc<Shared>);

/// One run of the engine of a partition.
struct Engine {
    shared: Arc<Shared>,
    group: Replica,
    term: Term,
    /// The id of the last batch that this run has proposed or found.
    last_batch: u64,
    database: Database,
    cleaner: Cleaner,
    /// The actors with queued work.
    active: BTreeMap<ActorId, Activation>,
    /// Those of them that have no job at the moment, in turn.
    ready: VecDeque<ActorId>,
    remote: FuturesUnordered<BoxFuture<'static, Returned>>,
    busy_hosts: BTreeMap<Pid, BusyHost>,
    open_requests: OpenRequests,
    sessions: Sessions,
    /// The answers that wait for the next batch.
    waiting: Answers,
    /// The batches whose answers wait for their commit.
    window: ProposalWindow<OpenBatch>,
    /// The number of calls that the last batch answered.
    last_calls: usize,
    /// The permit for which the next batch has waited.
    permit: Option<Permit>,
    senders: BTreeMap<Destination, Sender>,
    /// For each outbox, the number of the first row for which a reply should wait.
    awaited_from: BTreeMap<Destination, watch::Sender<u64>>,
    /// The replies that wait for the start of a workflow.
    held_replies: FuturesUnordered<BoxFuture<'static, ()>>,
    progress: mpsc::UnboundedSender<Progress>,
}

/// Why a run of an engine has ended while this node may still lead.
#[derive(Debug, thiserror::Error)]
enum RunEnded {
    #[error("a restore runs")]
    RestoreRuns,
    #[error("a restore has begun")]
    RestoreBegan,
    /// The nodes that offer code can't be watched.
    #[error(transparent)]
    Hosts(WatchError),
    #[error(transparent)]
    Commit(CommitError),
}

impl Engines {
    /// Prepares the engines of a node that has `codes`. `overload` returns why it takes no new work, and must not
    /// block.
    ///
    /// # Panics
    /// Outside of a tokio runtime.
    pub fn new(
        cluster: Cluster,
        codes: Codes,
        (client, workflows, open_producer): (DurableActors, Workflows, OpenProducer),
        overload: impl Fn() -> Option<String> + Send + Sync + 'static,
    ) -> Self {
        let shared = Shared::new(codes, client, workflows, Topics::Cluster(open_producer));
        Self(Arc::new(Shared { cluster: Some(cluster), overload: Box::new(overload), ..shared }))
    }

    /// Runs the actors of a partition whenever this node leads its `group`. Never returns.
    pub fn run(&self, partition: u32, group: Group<Partition>) -> BoxFuture<'static, ()> {
        let shared = Arc::clone(&self.0);
        let replica = Replica::Raft(group.clone());
        let span = tracing::debug_span!("durable", partition);
        let lead = async move {
            loop {
                let term = group.wait_until_leader().await;
                tracing::debug!(partition, term = term.0, "this node leads a partition of durable actors");
                let _led = Led::new(&shared, partition, &group);
                tokio::select! {
                    () = group.deposed(term) => {
                        tracing::debug!(partition, "leadership is lost, stopping durable actors");
                    }
                    reason = Engine::run(&shared, partition, &replica, term) => {
                        tracing::debug!(partition, %reason, "engine of durable actors begins again");
                        tiebeam_world::sleep(PAUSE).await;
                    }
                }
            }
        };
        Box::pin(lead.instrument(span))
    }
}

impl fmt::Debug for Engines {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Engines").field("codes", &self.0.codes).finish_non_exhaustive()
    }
}

/// Runs the actors of a partition in a test kit, where no commit fails.
pub(crate) async fn run_in_memory(shared: Arc<Shared>, partition: u32, replica: Replica) {
    let reason = Box::pin(Engine::run(&shared, partition, &replica, Term(1))).await.to_string();
    tracing::error!(partition, reason, "engine of the test kit has ended");
}

/// Lists a partition among those that this node leads, until it is dropped.
struct Led<'a>(&'a Shared, u32);

impl<'a> Led<'a> {
    fn new(shared: &'a Shared, partition: u32, group: &Group<Partition>) -> Self {
        lock(&shared.led).insert(partition, group.clone());
        Self(shared, partition)
    }
}

impl Drop for Led<'_> {
    fn drop(&mut self) {
        lock(&self.0.led).remove(&self.1);
        lock(&self.0.problems).retain(|(partition, _), _| *partition != self.1);
    }
}

impl Engine {
    /// Runs until a commit fails, and returns why.
    async fn run(shared: &Arc<Shared>, partition: u32, group: &Replica, term: Term) -> RunEnded {
        let Some(last_batch) = group.read(Partition::last_actor_batch) else { return RunEnded::RestoreRuns };

        let (progress, reports) = mpsc::unbounded_channel();
        let mut engine = Self {
            shared: Arc::clone(shared),
            group: group.clone(),
            term,
            last_batch,
            database: Database::open(Overlay::new(group.clone()), partition, shared.client.partition_count()),
            cleaner: Cleaner::default(),
            active: BTreeMap::new(),
            ready: VecDeque::new(),
            remote: FuturesUnordered::new(),
            busy_hosts: BTreeMap::new(),
            open_requests: OpenRequests::new(),
            sessions: Sessions::default(),
            waiting: Answers::default(),
            window: ProposalWindow::new(WorkerLoad::of_runtime()),
            last_calls: 0,
            permit: None,
            senders: BTreeMap::new(),
            awaited_from: BTreeMap::new(),
            held_replies: FuturesUnordered::new(),
            progress,
        };

        engine.start_senders();
        engine.serve(reports).await
    }

    async fn serve(&mut self, mut reports: mpsc::UnboundedReceiver<Progress>) -> RunEnded {
        let group = &self.group.clone();
        let (_intercepting, mut requests) = intercept(group);
        let hosts = self.shared.cluster.as_ref().map(|cluster| cluster.groups().scope(SCOPE).events());
        let mut hosts = match hosts.transpose() {
            Ok(hosts) => hosts,
            Err(error) => return RunEnded::Hosts(error),
        };

        // One step runs at a time, which keeps the batches in order.
        let mut commit_step = None;
        let mut commits = FuturesOrdered::new();
        let mut woke = None;
        loop {
            let Some(now_ms) = group.clock().verified_now_ms() else {
                // No timer is set or fired by this node's clock alone.
                tiebeam_world::sleep(PAUSE).await;
                continue;
            };
            self.database.now_ms = now_ms;

            for _ in 0..ROUND_MAX {
                let next = woke.take().or_else(|| self.has_room(BATCH_BYTES).then(|| requests.try_recv().ok())?);
                let Some(request) = next else { break };
                self.accept(request);
            }

            let pause = self.round().min(self.sessions.handle_timeouts(tiebeam_world::now()));
            if commit_step.is_none() {
                commit_step = self.next_commit_step(group);
            }

            let has_room = self.has_room(BATCH_BYTES);
            tokio::select! {
                biased;
                Some(outcome) = commits.next() => {
                    if let Err(error) = self.finish_oldest_batch(outcome) {
                        return RunEnded::Commit(error);
                    }
                }
                Some(ended) = OptionFuture::from(commit_step.as_mut()) => {
                    commit_step = None;
                    match ended {
                        Ok(CommitStep::Admitted(permit)) => self.permit = Some(permit),
                        Ok(CommitStep::Begun(commit)) => commits.push_back(commit),
                        Err(error) => return RunEnded::Commit(error),
                    }
                }
                Some(()) = self.held_replies.next() => {}
                Some(progress) = reports.recv() => self.sent(progress),
                Some(returned) = self.remote.next(), if has_room => self.returned(returned),
                request = requests.recv(), if has_room => woke = request,
                Some(_) = async { hosts.as_mut()?.next().await } => {}
                () = group.restored(), if self.last_batch == 0 => return RunEnded::RestoreBegan,
                () = tiebeam_world::sleep(pause), if !pause.is_zero() => {}
                () = std::future::ready(()), if pause.is_zero() => {}
            }

            // Other tasks run first, so that the requests which arrive together share a batch.
            tokio::task::yield_now().await;
        }
    }

    /// Does a bounded amount of work. Returns the time until there is more, unless something arrives.
    fn round(&mut self) -> Duration {
        let mut due_ms = i64::MAX;
        self.queue_woken();
        if self.has_room(BACKGROUND_BYTES) {
            self.queue_due();
        }
        self.start_jobs();

        if self.has_room(BACKGROUND_BYTES) && self.last_batch != 0 {
            due_ms = self.cleaner.step(&mut self.database);
        }

        if !self.ready.is_empty() && self.has_room(BATCH_BYTES) || !self.database.woken.is_empty() {
            return Duration::ZERO;
        }

        // Without room, the end of a commit or of a job leads to the next round.
        if self.has_room(BACKGROUND_BYTES) && self.active.len() < ACTIVE_MAX {
            let kinds = self.database.kinds.iter().filter(|(name, kind)| kind.due_ms < i64::MAX && self.has_code(name));
            due_ms = kinds.map(|(_, kind)| kind.due_ms).fold(due_ms, i64::min);
        }
        Duration::from_millis(due_ms.saturating_sub(self.database.now_ms).try_into().unwrap_or(0))
            .min(self.group.sleep_max())
    }

    /// Queues the mailboxes that have just got a message, which saves a scan for them.
    fn queue_woken(&mut self) {
        for (actor, due) in std::mem::take(&mut self.database.woken) {
            if self.active.len() < ACTIVE_MAX && self.has_code(&actor.kind) {
                self.queue_stored(actor, Stored::Mailbox);
            } else {
                self.database.rescan(&actor.kind, due, 0);
            }
        }
    }

    /// Queues timers and mailboxes that are due.
    fn queue_due(&mut self) {
        let now_ms = self.database.now_ms;
        let due = self.database.kinds.iter().filter(|(name, kind)| kind.due_ms <= now_ms && self.has_code(name));
        let due: Vec<String> = due.map(|(name, _)| name.clone()).collect();
        // Each kind gets a share, so that a backlog of one delays no other.
        let share = ACTIVE_MAX.saturating_sub(self.active.len()).min(ROUND_MAX / 2).div_ceil(due.len().max(1));
        for kind in due.iter().filter(|_| share > 0) {
            for (actor, what) in self.database.take_due(kind, share) {
                self.queue_stored(actor, what);
            }
        }
    }

    fn has_room(&self, bytes: usize) -> bool {
        self.database.rows.pending_bytes() + self.waiting.bytes < bytes
    }
}

/// Makes the requests of clients come here, until the guard is dropped.
fn intercept(group: &Replica) -> (Option<tiebeam_log::BatchingGuard>, mpsc::Receiver<Command>) {
    let (sender, requests) = mpsc::channel(4 * ROUND_MAX);
    let guard = group.intercept_proposals(Box::new(move |command: Bytes| {
        if command.first() != Some(&protocol::VERSION) {
            return Err(command);
        }
        let sender = sender.clone();
        let (reply, response) = oneshot::channel::<Response>();
        let stopped = || "engine of durable actors has stopped".to_owned();
        let answer = async move {
            let request = codec::decode(protocol::VERSION, &command).map_err(|error| error.to_string())?;
            sender.send(Command { request, reply }).await.map_err(|_| stopped())?;
            response.await.map(|response| protocol::encode(&response)).map_err(|_| stopped())
        };
        Ok(answer.boxed())
    }));
    (guard, requests)
}
