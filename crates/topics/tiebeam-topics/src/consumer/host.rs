use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use tiebeam_actor::{Actor, ChildSpec, Ctx, ExitReason, Handler, Info, Pid, SupervisorSpec};
use tiebeam_log::{Group, Term};
use tiebeam_resilience::Backoff;
use tiebeam_wire::Instant;
use tiebeam_world::error_chain;

use super::session::{Assignment, ConsumerSession};
use super::{BoxProcessor, ConsumerConfig, Processor, TopicPartition};
use crate::partition::Partition;

/// The most partitions of a host: as many groups as a node may hold.
const SLOTS_MAX: usize = tiebeam_log::GROUPS_MAX;

/// Restarts within the period that a consumer gets before its supervisor gives up and the host pauses.
const RESTARTS: (u32, Duration) = (3, Duration::from_secs(5));

/// How long the host pauses after a supervisor gave up. So a record that always fails costs only a few attempts a
/// minute.
const RESTART_BACKOFF: Backoff = Backoff { first: Duration::from_secs(1), max: Duration::from_secs(30) };

/// After this time without a failure, pauses start from the shortest again.
const BACKOFF_RESET_AFTER: Duration = Duration::from_mins(1);

/// Makes the processor of a partition, whenever its consumer begins.
type Factory<P> = Arc<dyn Fn(&TopicPartition) -> P + Send + Sync>;

/// The arguments of a [`ConsumerHost`].
pub struct ConsumerHostArgs<P> {
    /// The consumer's name, the same on every node: offsets and states are kept under it.
    pub consumer: String,
    /// The partitions of which this node holds a replica.
    pub partitions: Vec<(TopicPartition, Group<Partition>)>,
    /// Makes the processor of a partition, whenever its consumer begins.
    pub processor: Arc<dyn Fn(&TopicPartition) -> P + Send + Sync>,
    /// How the consumers read.
    pub config: ConsumerConfig,
}

impl<P> Clone for ConsumerHostArgs<P> {
    fn clone(&self) -> Self {
        Self {
            consumer: self.consumer.clone(),
            partitions: self.partitions.clone(),
            processor: Arc::clone(&self.processor),
            config: self.config.clone(),
        }
    }
}

impl<P> fmt::Debug for ConsumerHostArgs<P> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { consumer, partitions, .. } = self;
        let partitions: Vec<_> = partitions.iter().map(|(partition, _)| partition).collect();
        f.debug_struct("ConsumerHostArgs")
            .field("consumer", consumer)
            .field("partitions", &partitions)
            .finish_non_exhaustive()
    }
}

impl ConsumerHostArgs<BoxProcessor> {
    /// Describes the host as the child `id` of a supervisor.
    #[must_use]
    pub fn child_spec(self, id: String) -> ChildSpec {
        ChildSpec::actor::<ConsumerHost<BoxProcessor>>(id, self)
    }
}

/// Runs one consumer for each partition that this node leads, each under a supervisor of its own, and stops it when the
/// node loses the leadership. Put it into a supervision tree: `ChildSpec::actor::<ConsumerHost<P>>("..", args)`.
pub struct ConsumerHost<P> {
    consumer: String,
    processor: Factory<P>,
    config: ConsumerConfig,
    slots: Vec<Slot>,
}

/// A partition of which this node holds a replica.
struct Slot {
    assignment: Assignment,
    /// The term in which this node leads the partition, if it does.
    term: Option<Term>,
    state: SlotState,
    /// How many times in a row the supervisor gave up.
    failures: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SlotState {
    /// No consumer runs.
    Idle,
    /// The supervisor with this pid runs the consumer since this moment.
    Running(Pid, Instant),
    /// The supervisor gave up, and the host waits before the next start.
    Paused,
}

/// This node began to lead the partition of a slot, in this term.
struct BecameLeader(usize, Term);
/// This node no longer leads the partition of a slot.
struct LostLeadership(usize);

/// Asks a [`ConsumerHost`] to host one more partition, of which this node holds a replica. Adding a partition again has
/// no effect. Beyond [`tiebeam_log::GROUPS_MAX`] partitions, an error is logged instead.
#[derive(Debug)]
pub struct AddPartition {
    /// The partition whose records the consumer gets while this node leads it.
    pub partition: TopicPartition,
    /// This node's replica of it.
    pub group: Group<Partition>,
}

impl<P: Processor> ConsumerHost<P> {
    fn add(&mut self, partition: TopicPartition, group: Group<Partition>, ctx: &mut Ctx<Self>) {
        if self.slots.iter().any(|slot| slot.assignment.group.id() == group.id()) {
            return;
        }
        if self.slots.len() == SLOTS_MAX {
            tracing::error!(%partition, limit = SLOTS_MAX, "partition gets no consumer: host is full");
            return;
        }

        let number = self.slots.len();
        let addr = ctx.addr();
        let watched = group.clone();
        ctx.spawn_task(async move {
            loop {
                let term = watched.wait_until_leader().await;
                addr.cast(BecameLeader(number, term)).await;
                watched.deposed(term).await;
                addr.cast(LostLeadership(number)).await;
            }
        });

        let consumer = self.consumer.clone();
        let config = self.config.clone();
        let assignment = Assignment { group, partition, consumer, config };
        self.slots.push(Slot { assignment, term: None, state: SlotState::Idle, failures: 0 });
    }

    async fn start_consumer(&mut self, number: usize, term: Term, ctx: &mut Ctx<Self>) {
        let slot = &mut self.slots[number];
        let args = (slot.assignment.clone(), term, Arc::clone(&self.processor));
        let child = ChildSpec::actor::<Consumer<P>>(slot.assignment.partition.to_string(), args);
        let spec = SupervisorSpec::one_for_one().intensity(RESTARTS.0, RESTARTS.1).child(child);
        match spec.start(ctx.starter()).await {
            Ok(supervisor) => slot.state = SlotState::Running(supervisor.pid(), tiebeam_world::now()),
            Err(reason) => {
                tracing::error!(partition = %slot.assignment.partition, %reason, "consumer did not start");
                self.pause(number, ctx);
            }
        }
    }

    async fn stop_consumer(&mut self, number: usize, ctx: &Ctx<Self>) {
        let slot = &mut self.slots[number];
        let state = std::mem::replace(&mut slot.state, SlotState::Idle);
        if let SlotState::Running(supervisor, _) = state {
            ctx.exit(supervisor, ExitReason::Shutdown);
            ctx.system().wait(supervisor).await;
        }
    }

    fn pause(&mut self, number: usize, ctx: &mut Ctx<Self>) {
        let slot = &mut self.slots[number];
        slot.state = SlotState::Paused;
        let pause = RESTART_BACKOFF.delay(slot.failures, tiebeam_world::random());
        tracing::debug!(
            partition = %slot.assignment.partition, consumer = slot.assignment.consumer, ?pause,
            "consumer starts again after a pause"
        );
        ctx.send_after(pause, number as u64);
        slot.failures = slot.failures.saturating_add(1);
    }
}

impl<P: Processor> Actor for ConsumerHost<P> {
    type Args = ConsumerHostArgs<P>;

    async fn init(args: ConsumerHostArgs<P>, ctx: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        ctx.trap_exit();
        let ConsumerHostArgs { consumer, partitions, processor, config } = args;
        let mut host = Self { consumer, processor, config, slots: Vec::new() };
        for (partition, group) in partitions {
            host.add(partition, group, ctx);
        }
        Ok(host)
    }

    async fn info(&mut self, info: Info, ctx: &mut Ctx<Self>) {
        match info {
            Info::Exit { from, reason } => {
                let ended = |slot: &Slot| matches!(slot.state, SlotState::Running(pid, _) if pid == from);
                // The host has stopped all others on purpose.
                let Some(number) = self.slots.iter().position(ended) else { return };
                let slot = &mut self.slots[number];
                tracing::error!(partition = %slot.assignment.partition, %reason, "supervisor of a consumer gave up");

                if let SlotState::Running(_, since) = slot.state
                    && tiebeam_world::now().since(since) >= BACKOFF_RESET_AFTER
                {
                    slot.failures = 0;
                }
                self.pause(number, ctx);
            }
            Info::Timer(number) => {
                let number = number as usize;
                // The node may have lost the leadership since then, or won it again.
                if let Slot { term: Some(term), state: SlotState::Paused, .. } = self.slots[number] {
                    self.start_consumer(number, term, ctx).await;
                }
            }
            _ => {}
        }
    }

    async fn terminate(&mut self, _: &ExitReason, ctx: &mut Ctx<Self>) {
        for number in 0..self.slots.len() {
            self.stop_consumer(number, ctx).await;
        }
    }
}

impl<P: Processor> Handler<BecameLeader> for ConsumerHost<P> {
    type Reply = ();

    async fn handle(&mut self, BecameLeader(number, term): BecameLeader, ctx: &mut Ctx<Self>) {
        let slot = &mut self.slots[number];
        slot.term = Some(term);
        slot.failures = 0;
        tracing::info!(
            partition = %slot.assignment.partition, consumer = slot.assignment.consumer,
            "consumer started: this node leads the partition"
        );
        self.start_consumer(number, term, ctx).await;
    }
}

impl<P: Processor> Handler<LostLeadership> for ConsumerHost<P> {
    type Reply = ();

    async fn handle(&mut self, LostLeadership(number): LostLeadership, ctx: &mut Ctx<Self>) {
        let slot = &mut self.slots[number];
        slot.term = None;
        tracing::info!(
            partition = %slot.assignment.partition, consumer = slot.assignment.consumer,
            "consumer stopped: this node no longer leads the partition"
        );
        self.stop_consumer(number, ctx).await;
    }
}

impl<P: Processor> Handler<AddPartition> for ConsumerHost<P> {
    type Reply = ();

    async fn handle(&mut self, AddPartition { partition, group }: AddPartition, ctx: &mut Ctx<Self>) {
        self.add(partition, group, ctx);
    }
}

impl<P> fmt::Debug for ConsumerHost<P> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let slots = self.slots.iter().map(|slot| (&slot.assignment.partition, slot.state));
        f.debug_struct("ConsumerHost")
            .field("consumer", &self.consumer)
            .field("slots", &slots.collect::<Vec<_>>())
            .finish_non_exhaustive()
    }
}

/// The actor that consumes one partition. Every error ends it, and its supervisor restarts it.
enum Consumer<P> {
    /// It has not read its offset yet. `init` can't do that: it would block the supervisor until there is a quorum.
    Waiting(Assignment, Term, Factory<P>),
    Running(ConsumerSession<P>),
}

struct ProcessNext;

impl<P: Processor> Actor for Consumer<P> {
    type Args = (Assignment, Term, Factory<P>);

    async fn init((assignment, term, processor): Self::Args, ctx: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        ctx.addr().cast(ProcessNext).await;
        Ok(Self::Waiting(assignment, term, processor))
    }
}

impl<P: Processor> Handler<ProcessNext> for Consumer<P> {
    type Reply = ();

    async fn handle(&mut self, _: ProcessNext, ctx: &mut Ctx<Self>) {
        let result = match self {
            Self::Waiting(assignment, term, processor) => {
                let session = ConsumerSession::start(assignment.clone(), *term, processor(&assignment.partition)).await;
                session.map(|session| *self = Self::Running(session))
            }
            Self::Running(session) => session.process_next().await.map(|_| ()),
        };
        match result {
            Ok(()) => ctx.addr().cast(ProcessNext).await,
            Err(error) => ctx.stop(ExitReason::Other(error_chain(&error))),
        }
    }
}
