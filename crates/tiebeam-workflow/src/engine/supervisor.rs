//! Runs the instances of a partition during one term of leadership.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use tiebeam_actor::{Actor, Ctx, ExitReason, Handler, Info, Pid, TimerId};
use tokio::sync::watch;

use super::Shared;
use super::instance::{InstanceActor, InstanceArgs};
use super::stuck::resume_overdue;
use crate::command::Command;
use crate::limits::BATCH_COMMANDS_MAX;
use crate::partition::{Inbox, Partition};
use crate::proposer::Proposer;
use crate::replica::Replica;
use crate::timer::{UNVERIFIED_PAUSE, time_between};
use crate::waiting_parents::WaitingParents;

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
    /// The first number in the run queue whose instance hasn't been started.
    next_queue_number: u64,
    running: BTreeMap<Pid, Running>,
    waiting: WaitingParents,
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

/// How often finished instances are removed.
const RETENTION_INTERVAL: Duration = Duration::from_secs(5 * 60);

/// The maximum time between reads of the wall clock, which may be set in the meantime.
const ALARM_PAUSE_MAX: Duration = Duration::from_secs(60 * 60);

/// An instance that runs or will be loaded again.
#[derive(Clone, Debug)]
struct Slot {
    queue_number: u64,
    id: String,
    /// How often the instance was loaded again in succession.
    reloads: u32,
}

/// A running instance, and the channel on which it receives its inbox.
struct Running {
    slot: Slot,
    inbox: watch::Sender<Inbox>,
}

/// Signals that more entries were applied, which may have started instances.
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
        let batching = shared.replica.batch_proposals(proposer.clone());
        ctx.spawn_task(async move {
            let _batching = batching;
            work.await;
        });
        ctx.spawn_task(resume_overdue(shared.replica.clone(), proposer.clone()));
        let (replica, addr) = (shared.replica.clone(), ctx.addr());
        ctx.spawn_task(async move {
            let mut seen = 0;
            loop {
                seen = replica.applied_past(seen).await;
                // This is a call and not a cast, so that all entries that are applied while this actor is busy lead to
                // a single message.
                if addr.call(EntriesApplied).await.is_err() {
                    tracing::debug!(term, "instance supervisor was too busy to be woken, trying again");
                }
            }
        });
        tracing::info!(term, "this node leads a partition of workflows and runs its instances");
        let (running, reloading) = (BTreeMap::new(), BTreeMap::new());
        let mut supervisor = Self {
            shared,
            term,
            proposer,
            next_queue_number: 0,
            running,
            waiting: WaitingParents::default(),
            reloading,
            alarm_ms: None,
            alarm: None,
            messages: 0,
        };
        supervisor.start_queued(ctx).await;
        supervisor.remove_expired(ctx);
        Ok(supervisor)
    }

    async fn info(&mut self, info: Info, ctx: &mut Ctx<Self>) {
        match info {
            Info::Exit { from, reason } => {
                let Some(Running { slot, .. }) = self.running.remove(&from) else { return };
                if reason == ExitReason::Normal {
                    self.start_queued(ctx).await;
                } else {
                    self.reload_later(slot, &reason, ctx);
                }
            }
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
    /// Starts waiting instances up to the limit.
    async fn start_queued(&mut self, ctx: &mut Ctx<Self>) {
        self.set_alarm(ctx);
        loop {
            let occupied = self.running.len() + self.reloading.len();
            let running_max = self.shared.config.running_max.max(1) + self.waiting.extra_instances();
            let free = running_max.saturating_sub(occupied);
            if free == 0 {
                return;
            }
            let due = self.shared.replica.read(|partition| partition.queued(self.next_queue_number, free));
            let Some((last, _)) = due.last() else { return };
            self.next_queue_number = last + 1;
            for (queue_number, id) in due {
                self.launch(Slot { queue_number, id, reloads: 0 }, ctx).await;
            }
        }
    }

    /// Passes new messages to the running instances.
    fn deliver_messages(&mut self) {
        let (known, running) = (self.messages, &self.running);
        self.messages = self.shared.replica.read(|partition| {
            let changed = running.values().filter(|_| partition.messages_received() != known);
            for Running { slot, inbox } in changed {
                let Some(now) = partition.inbox(&slot.id) else { continue };
                inbox.send_if_modified(|before| {
                    let is_new = now.last_number() > before.last_number();
                    if is_new {
                        before.clone_from(&now);
                    }
                    is_new
                });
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
                self.alarm = Some(ctx.send_after(UNVERIFIED_PAUSE, ALARM));
            }
            return;
        };
        let pause = time_between(now_ms, next_ms).min(ALARM_PAUSE_MAX);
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
        let (woken, addr) = (self.proposer.propose(Command::Wake { until_ms }), ctx.addr());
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
        let (replica, proposer) = (self.shared.replica.clone(), self.proposer.clone());
        ctx.spawn_task(async move {
            let Some(rules) = retention.rules().await.filter(|rules| !rules.keeps_everything()) else { return };
            while let Some(now_ms) = clock.verified_now_ms() {
                let ids = replica.read(|partition| partition.expired(&rules, now_ms, BATCH_COMMANDS_MAX));
                // An error means that the term is over.
                if ids.is_empty() || proposer.propose(Command::Forget { ids }).await.is_err() {
                    return;
                }
            }
        });
    }

    async fn launch(&mut self, slot: Slot, ctx: &Ctx<Self>) {
        // The instance may be asleep by now, or have another queue number.
        let load = |partition: &Partition| partition.load(&slot.id).filter(|_| partition.is_queued(slot.queue_number));
        let Some(load) = self.shared.replica.read(load) else { return };
        let (sender, inbox) = watch::channel(load.inbox.clone());
        let replica = self.shared.replica.clone();
        let args = InstanceArgs {
            id: slot.id.clone(),
            term: self.term,
            node: ctx.pid().node.0,
            load,
            inbox,
            registry: self.shared.registry.clone(),
            proposer: self.proposer.clone(),
            waiting: self.waiting.clone(),
            clock: replica.clock(),
            version: Arc::new(move || replica.cluster_version()),
            is_reload: slot.reloads > 0,
        };
        match ctx.spawn_link::<InstanceActor>(args).await {
            Ok(addr) => drop(self.running.insert(addr.pid(), Running { slot, inbox: sender })),
            // The actor's init never fails, so an error means that this node is stopping.
            Err(reason) => tracing::debug!(instance = slot.id, %reason, "instance not started"),
        }
    }

    fn reload_later(&mut self, mut slot: Slot, reason: &ExitReason, ctx: &mut Ctx<Self>) {
        let delay = self.shared.config.reload.delay(slot.reloads, tiebeam_world::random());
        tracing::debug!(instance = slot.id, %reason, ?delay, "instance stopped, loading it again");
        slot.reloads = slot.reloads.saturating_add(1);
        // The timer's tag is the queue number: no two instances have the same one.
        ctx.send_after(delay, slot.queue_number);
        self.reloading.insert(slot.queue_number, slot);
    }
}
