//! Runs the instances of a partition during one term of leadership.

mod launch;
mod sweep;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use tiebeam_actor::{Actor, Ctx, ExitReason, Handler, Info, Pid, TimerId};
use tiebeam_resilience::Backoff;
use tokio::sync::{Notify, watch};

use self::launch::HostsChanged;
use self::sweep::{Sweep, cancel_request};
use super::Shared;
use super::backlog::Backlog;
use super::dropped_signals::offer_to_new_hosts;
use super::failures::send_failures;
use super::needed;
use super::parked::{PARTITION_BYTES_MAX, ParkedRuns};
use super::recorder::Mismatch;
use super::start_server::StartServer;
use super::stuck::resume_overdue;
use super::unreadable::UnreadableValues;
use crate::command::Command;
use crate::limits::BATCH_COMMANDS_MAX;
use crate::partition::{Inbox, Partition};
use crate::permits::{InstancePermit, Turn};
use crate::proposer::Proposer;
use crate::replica::Replica;
use crate::timer::{UNVERIFIED_PAUSE, time_between};
use crate::waiting::QueueKey;

pub(super) struct InstanceSupervisorArgs<R> {
    pub(super) shared: Shared<R>,
    pub(super) term: u64,
}

/// The dynamic supervisor of the running instances. Unlike a general supervisor it has a limit with a queue, and no
/// restart intensity: when the quorum is lost, all instances fail at once without a fault of their own.
pub(super) struct InstanceSupervisor<R: Replica> {
    shared: Shared<R>,
    term: u64,
    proposer: Proposer,
    /// The first number in the run queue that isn't in the backlog yet.
    next_queue_number: u64,
    running: BTreeMap<Pid, Running>,
    backlog: Backlog,
    parked: ParkedRuns,
    sweep: Sweep,
    /// Makes this actor look for instances to start, as a change of [`Partition::agenda`] does.
    recheck: Arc<Notify>,
    /// Instances that wait to be loaded again, by the tag of their timer, which is their queue
    /// number. They count towards the limit of running instances.
    reloading: BTreeMap<u64, Slot>,
    /// When sleeping instances are woken next, in milliseconds since 1970.
    alarm_ms: Option<i64>,
    alarm: Option<TimerId>,
    /// The number of messages of the partition that were passed to the running instances.
    messages: u64,
}

/// The tag of the timer that wakes instances. No instance has this queue number.
const ALARM: u64 = u64::MAX;

/// The tag of the timer that removes finished instances. No instance has this queue number either.
const RETENTION: u64 = u64::MAX - 1;

/// The tag of the timer that looks after the backlog.
const SWEEP: u64 = u64::MAX - 2;

/// How often finished instances are removed.
const RETENTION_INTERVAL: Duration = Duration::from_secs(5 * 60);

/// The pauses between attempts to wake a supervisor that is too busy.
const WAKE_RETRY: Backoff = Backoff { first: Duration::from_millis(20), max: Duration::from_secs(1) };

/// An instance that runs or will be loaded again.
struct Slot {
    queue_number: u64,
    key: QueueKey,
    turn: Turn,
    permit: Arc<InstancePermit>,
    /// How often the instance was loaded again in succession.
    reloads: u32,
    /// The hosts whose code doesn't fit its journal.
    unfit: Vec<Pid>,
    unreadable: UnreadableValues,
}

impl Slot {
    fn new(queue_number: u64, key: QueueKey, turn: Turn, permit: InstancePermit) -> Self {
        let permit = Arc::new(permit);
        Self { queue_number, key, turn, permit, reloads: 0, unfit: Vec::new(), unreadable: UnreadableValues::default() }
    }
}

/// A running instance, and the channel on which it receives its inbox.
struct Running {
    slot: Slot,
    id: String,
    inbox: watch::Sender<Inbox>,
    /// The host of its code, or this supervisor.
    host: Pid,
    mismatch: Arc<Mismatch>,
}

/// Signals that entries were applied which may have started instances, sent messages or changed timers.
struct EntriesApplied;

/// Signals that the partition has woken the instances whose sleep ended with the alarm.
struct InstancesWoken;

impl<R: Replica> fmt::Debug for InstanceSupervisor<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("InstanceSupervisor")
            .field("term", &self.term)
            .field("running", &self.running.len())
            .finish_non_exhaustive()
    }
}

impl<R: Replica> Actor for InstanceSupervisor<R> {
    type Args = InstanceSupervisorArgs<R>;

    async fn init(
        InstanceSupervisorArgs { shared, term }: InstanceSupervisorArgs<R>,
        ctx: &mut Ctx<Self>,
    ) -> Result<Self, ExitReason> {
        ctx.trap_exit();

        let (proposer, work) = Proposer::new(shared.replica.clone(), term);
        let starts = StartServer::new(shared.replica.clone(), term, shared.registry.workflows().cloned());
        let batcher = proposer.clone();
        let serve = move |command| starts.serve(command).or_else(|command| batcher.propose_encoded(command));
        let batching = shared.replica.batch_proposals(Box::new(serve));
        ctx.spawn_task(async move {
            let _batching = batching;
            work.await;
        });

        ctx.spawn_task(resume_overdue(shared.replica.clone(), proposer.clone()));
        if let Some(sink) = shared.registry.failure_sink() {
            ctx.spawn_task(send_failures(shared.replica.clone(), proposer.clone(), Arc::clone(sink)));
        }

        let group = shared.replica.group().map(tracing::field::display);
        tracing::info!(group, term, "this node leads a partition of workflows and runs its instances");
        let dispatcher = shared.registry.dispatcher();
        if let Some(hosts) = dispatcher.hosts() {
            let changes = hosts.events().map_err(ExitReason::other)?;
            ctx.spawn_task(offer_to_new_hosts(shared.replica.clone(), proposer.clone(), changes));
        }

        let recheck = Arc::new(Notify::new());
        let view = shared.replica.read(|partition| partition.engine.attach(dispatcher.permits().clone()));
        let mut supervisor = Self {
            backlog: Backlog::new(shared.config.running_max, Arc::clone(&recheck)),
            sweep: Sweep::new(dispatcher.add_partition(), view),
            recheck,
            parked: ParkedRuns::new(PARTITION_BYTES_MAX),
            shared,
            term,
            proposer,
            next_queue_number: 0,
            running: BTreeMap::new(),
            reloading: BTreeMap::new(),
            alarm_ms: None,
            alarm: None,
            messages: 0,
        };

        supervisor.watch(ctx);
        supervisor.start_queued(ctx).await;
        supervisor.remove_expired(ctx);
        Ok(supervisor)
    }

    async fn info(&mut self, info: Info, ctx: &mut Ctx<Self>) {
        match info {
            Info::Exit { from, reason } => {
                if let Some(running) = self.running.remove(&from) {
                    self.instance_stopped(running, &reason, ctx).await;
                }
            }
            Info::Timer(SWEEP) => self.sweep(ctx),
            Info::Timer(ALARM) => self.wake_sleeping(ctx),
            Info::Timer(RETENTION) => self.remove_expired(ctx),
            Info::Timer(queue_number) => {
                if let Some(slot) = self.reloading.remove(&queue_number) {
                    self.launch(slot, ctx).await;
                    self.start_queued(ctx).await;
                }
            }
            _ => {}
        }
    }
}

impl<R: Replica> Handler<EntriesApplied> for InstanceSupervisor<R> {
    type Reply = ();

    async fn handle(&mut self, _: EntriesApplied, ctx: &mut Ctx<Self>) {
        self.deliver_messages();
        self.start_queued(ctx).await;
    }
}

impl<R: Replica> Handler<InstancesWoken> for InstanceSupervisor<R> {
    type Reply = ();

    async fn handle(&mut self, _: InstancesWoken, ctx: &mut Ctx<Self>) {
        self.alarm_ms = None;
        self.start_queued(ctx).await;
    }
}

impl<R: Replica> InstanceSupervisor<R> {
    /// Passes new messages to the running instances.
    fn deliver_messages(&mut self) {
        let known = self.messages;
        let running = &self.running;
        self.messages = self.shared.replica.read(|partition| {
            let changed = running.values().filter(|_| partition.messages_received() != known);
            for Running { id, inbox, slot, .. } in changed {
                let Some(now) = partition.inbox(id) else { continue };
                inbox.send_if_modified(|before| {
                    let is_new = now.last_number() > before.last_number();
                    if is_new {
                        before.clone_from(&now);
                    }
                    is_new
                });

                if cancel_request(&now).is_some() {
                    slot.permit.waive();
                }
            }
            partition.messages_received()
        });
    }

    /// Sets a timer for the sleeping instance that is to wake first, unless there is an earlier one.
    fn set_alarm(&mut self, ctx: &mut Ctx<Self>) {
        let next_ms = self.shared.replica.read(Partition::next_wake_ms);
        // Instances that only wait for a message sleep until `i64::MAX`.
        let Some(next_ms) = next_ms.filter(|next_ms| *next_ms < i64::MAX) else { return };
        if self.alarm_ms.is_some_and(|alarm_ms| alarm_ms <= next_ms) {
            return;
        }

        let Some(now_ms) = self.shared.replica.clock().verified_now_ms() else {
            // No instance is woken by this node's clock alone. The timer only leads here again.
            if self.alarm.is_none() {
                tracing::debug!(term = self.term, "cluster time isn't verified, so sleeping instances aren't woken");
                self.alarm = Some(ctx.send_after(UNVERIFIED_PAUSE, ALARM));
            }
            return;
        };

        let pause = time_between(now_ms, next_ms).min(R::ALARM_PAUSE_MAX);
        let pause_ms = i64::try_from(pause.as_millis()).unwrap_or(i64::MAX);
        self.alarm_ms = Some(next_ms.min(now_ms.saturating_add(pause_ms)));
        if let Some(timer) = self.alarm.take() {
            ctx.cancel_timer(timer);
        }
        self.alarm = Some(ctx.send_after(pause, ALARM));
    }

    /// Makes the partition wake all instances whose time has come.
    fn wake_sleeping(&mut self, ctx: &mut Ctx<Self>) {
        self.alarm = None;
        // The time of the alarm was verified when it was set.
        let until_ms = self.alarm_ms.max(self.shared.replica.clock().verified_now_ms()).unwrap_or(i64::MIN);
        if self.shared.replica.read(Partition::next_wake_ms).is_none_or(|next_ms| next_ms > until_ms) {
            self.alarm_ms = None;
            return self.set_alarm(ctx);
        }
        // No earlier alarm is needed until the partition has answered.
        self.alarm_ms = Some(i64::MIN);
        let woken = self.proposer.propose(Command::Wake { until_ms });
        let addr = ctx.addr();
        ctx.spawn_task(async move {
            // An error means that the term is over, which also ends this actor.
            if woken.await.is_ok() {
                addr.cast(InstancesWoken).await;
            }
        });
    }

    /// Makes the partition remove finished instances that the rules don't keep, now and periodically.
    fn remove_expired(&self, ctx: &mut Ctx<Self>) {
        let Some(retention) = self.shared.registry.retention().cloned() else { return };
        let clock = self.shared.replica.clock();
        if clock.verified_now_ms().is_none() {
            ctx.send_after(UNVERIFIED_PAUSE, RETENTION);
            return;
        }

        ctx.send_after(RETENTION_INTERVAL, RETENTION);
        if !self.shared.replica.read(Partition::has_finished) {
            // The rules are read only if there are finished instances, because reading them would wake an idle cluster.
            return;
        }

        let replica = self.shared.replica.clone();
        let proposer = self.proposer.clone();
        let workflows = self.shared.registry.workflows().cloned();
        let partitions = workflows.as_ref().map_or(crate::limits::PARTITIONS, crate::Workflows::partition_count);
        ctx.spawn_task(async move {
            let Some(rules) = retention.rules().await.filter(|rules| !rules.keeps_everything()) else { return };
            let mut needed = BTreeSet::new();
            while let Some(now_ms) = clock.verified_now_ms() {
                let limit = needed.len() + BATCH_COMMANDS_MAX;
                let mut ids = replica.read(|partition| partition.expired(&rules, partitions, now_ms, limit));
                ids.retain(|id| !needed.contains(id));
                ids.truncate(BATCH_COMMANDS_MAX);
                if ids.is_empty() {
                    return;
                }

                if let Some(workflows) = &workflows {
                    needed.extend(needed::among(&replica, workflows, &ids).await);
                    ids.retain(|id| !needed.contains(id));
                }
                if ids.is_empty() {
                    continue;
                }

                tracing::debug!(count = ids.len(), "removing finished instances that retention doesn't keep");
                // An error means that the term is over.
                if proposer.propose(Command::Forget { ids }).await.is_err() {
                    return;
                }
            }
        });
    }

    /// Frees the place of an instance whose actor has ended, or loads the instance again.
    async fn instance_stopped(&mut self, running: Running, reason: &ExitReason, ctx: &mut Ctx<Self>) {
        let Running { mut slot, id, host, mismatch, .. } = running;
        if mismatch.is_unreadable() {
            tracing::info!(
                instance = id,
                node = %host.node,
                "code of a node can't read an input or a signal, trying others"
            );
            // Each node gets a turn, so growing pauses would add up.
            slot.reloads = 0;
        } else if mismatch.is_declined() {
            tracing::info!(instance = id, node = %host.node, "code of a node doesn't fit the journal, trying others");
            slot.unfit.push(host);
        } else if *reason == ExitReason::Normal {
            self.backlog.release(&slot.key, slot.queue_number);
            drop(slot);
            return self.start_queued(ctx).await;
        }

        let delay = self.shared.config.reload.delay(slot.reloads, tiebeam_world::random());
        tracing::debug!(instance = id, %reason, ?delay, "instance stopped, loading it again");
        slot.reloads = slot.reloads.saturating_add(1);
        // The timer's tag is the queue number: no two instances have the same one.
        ctx.send_after(delay, slot.queue_number);
        self.reloading.insert(slot.queue_number, slot);
    }

    /// Makes the supervisor look for instances to start whenever more may have become possible.
    fn watch(&self, ctx: &mut Ctx<Self>) {
        let replica = self.shared.replica.clone();
        let recheck = Arc::clone(&self.recheck);
        let addr = ctx.addr();
        ctx.spawn_task(async move {
            let mut seen = 0;
            let mut agenda = None;
            let mut failures = 0;
            loop {
                tokio::select! {
                    biased;
                    () = recheck.notified() => agenda = None,
                    applied = replica.applied_past(seen) => seen = applied,
                }

                let current = Some(replica.read(Partition::agenda));
                if agenda == current {
                    continue;
                }
                agenda = current;

                // This is a call and not a cast, so that all entries that are applied while this actor is busy lead to
                // a single message.
                match addr.call(EntriesApplied).await {
                    Ok(()) => failures = 0,
                    Err(error) if error.is_retryable() => {
                        tracing::debug!(%error, "instance supervisor was too busy to be woken, trying again");
                        tiebeam_world::sleep(WAKE_RETRY.delay(failures, tiebeam_world::random())).await;
                        failures = failures.saturating_add(1);
                        recheck.notify_one();
                    }
                    // The supervisor has ended.
                    Err(_) => return,
                }
            }
        });

        let hosts = self.shared.registry.dispatcher().hosts();
        let addr = ctx.addr();
        match hosts.map(|scope| scope.events()) {
            Some(Ok(mut events)) => ctx.spawn_task(async move {
                while events.next().await.is_some() {
                    addr.cast(HostsChanged).await;
                }
            }),
            Some(Err(error)) => ctx.stop(ExitReason::other(error)),
            None => {}
        }
    }
}

/// Returns the id of the instance with this number in the run queue.
fn queued_id(partition: &Partition, queue_number: u64) -> Option<String> {
    if !partition.is_queued(queue_number) {
        return None;
    }
    let (_, id) = partition.queued(queue_number, 1).pop()?;
    Some(id)
}
