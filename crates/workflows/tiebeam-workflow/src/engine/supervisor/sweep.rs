//! Looks after the instances that can't run yet: reports them, and ends those that were cancelled.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tiebeam_actor::{Ctx, Handler};
use tiebeam_world::lock;

use super::{InstanceSupervisor, SWEEP, Slot, queued_id};
use crate::command::{Append, Message, Reply};
use crate::dispatcher::{Backlogs, WaitReason};
use crate::event::Event;
use crate::operation::Operation;
use crate::partition::{Inbox, Partition};
use crate::permits::{InstancePermit, Turn};
use crate::replica::Replica;
use crate::waiting::{BacklogView, EngineView};

/// The pause between two sweeps, while any instance is queued.
const INTERVAL: Duration = Duration::from_millis(250);

/// The number of instances that one sweep looks at.
const PAGE_MAX: usize = 1_024;

pub(super) struct Sweep {
    is_scheduled: bool,
    /// The queue number at which the next sweep continues; 0 between two passes.
    from: u64,
    /// The count of the partition's messages when the last pass began.
    messages: u64,
    published: Arc<Mutex<Backlogs>>,
    view: Arc<EngineView>,
    /// The definitions whose lack of code is in the log.
    logged: BTreeSet<String>,
}

/// Signals that a late record of an earlier run has come before the one that was to end an instance.
struct NotCancelled {
    queue_number: u64,
}

/// How a queued instance that was cancelled comes to its end.
enum Cancellation {
    /// This record ends it.
    Record { run_number: u32, append: Append },
    /// It has to run, since it may have something to undo.
    Run,
}

impl Sweep {
    pub(super) const fn new(published: Arc<Mutex<Backlogs>>, view: Arc<EngineView>) -> Self {
        Self { is_scheduled: false, from: 0, messages: 0, published, view, logged: BTreeSet::new() }
    }

    /// Makes the next pass happen without a new message, for an instance that has returned to the backlog.
    pub(super) const fn repeat(&mut self) {
        self.messages = 0;
    }

    fn publish(&mut self, counts: Backlogs) {
        let without_code = counts.keys().filter(|(_, reason)| *reason == WaitReason::Code);
        let without_code: BTreeSet<String> = without_code.map(|(definition, _)| definition.clone()).collect();
        for workflow in without_code.difference(&self.logged) {
            tracing::warn!(workflow, "instances wait for a node with their code; start one, or cancel them");
        }
        self.logged = without_code;
        *lock(&self.published) = counts;
    }
}

impl<R: Replica> Handler<NotCancelled> for InstanceSupervisor<R> {
    type Reply = ();

    async fn handle(&mut self, NotCancelled { queue_number }: NotCancelled, ctx: &mut Ctx<Self>) {
        let describe = |partition: &Partition| partition.queued_instance(&queued_id(partition, queue_number)?);
        if let Some(instance) = self.shared.replica.read(describe) {
            self.enqueue(queue_number, instance);
            self.start_queued(ctx).await;
        }
    }
}

impl<R: Replica> InstanceSupervisor<R> {
    pub(super) fn schedule_sweep(&mut self, ctx: &mut Ctx<Self>) {
        if !std::mem::replace(&mut self.sweep.is_scheduled, true) {
            ctx.send_after(INTERVAL, SWEEP);
        }
    }

    /// Runs the cancelled instances that a sweep has found, without permits.
    pub(super) async fn start_cancelled(&mut self, ctx: &Ctx<Self>) {
        while let Some((key, queue_number)) = self.backlog.pop_cancelled() {
            self.launch(Slot::new(queue_number, key, Turn::Resume, InstancePermit::default()), ctx).await;
        }
    }

    pub(super) fn sweep(&mut self, ctx: &mut Ctx<Self>) {
        self.sweep.is_scheduled = false;
        self.sweep.publish(self.backlog.counts());
        let slots = self.running.values().map(|running| &running.slot).chain(self.reloading.values());
        self.sweep.view.publish(BacklogView {
            queues: self.backlog.views(),
            running: slots.map(|slot| slot.queue_number).collect(),
            next_queue_number: self.next_queue_number,
        });
        if self.backlog.trim() {
            self.schedule_sweep(ctx);
        }

        if self.sweep.from == 0 && std::mem::replace(&mut self.sweep.messages, self.messages) == self.messages {
            return;
        }
        let page = self.backlog.page(self.sweep.from, PAGE_MAX);
        self.sweep.from = page.get(PAGE_MAX - 1).map_or(0, |last| last + 1);

        let term = self.term;
        let node = ctx.pid().node.0;
        let at_ms = self.shared.replica.clock().now_ms();
        let cancelled: Vec<_> = self.shared.replica.read(|partition| {
            page.into_iter().filter_map(|number| Some((number, cancellation(partition, number)?))).collect()
        });

        let mut proposals = Vec::new();
        for (queue_number, cancellation) in cancelled {
            let Cancellation::Record { run_number, append } = cancellation else {
                self.backlog.mark_cancelled(queue_number);
                self.recheck.notify_one();
                continue;
            };
            self.backlog.remove(queue_number);
            let operation = Operation::append(run_number, Append { term, node, at_ms, ..append });
            let reply = self.proposer.propose_operation(operation);
            let addr = ctx.addr();
            proposals.push(async move {
                // An error means that the term is over.
                if let Ok(Reply::Conflict { .. }) = reply.await {
                    tracing::debug!(queue_number, "cancelled instance has changed meanwhile, queueing it again");
                    addr.cast(NotCancelled { queue_number }).await;
                }
            });
        }
        if !proposals.is_empty() {
            ctx.spawn_task(async move { drop(futures::future::join_all(proposals).await) });
        }
    }
}

/// Returns how to end a queued instance, if it was cancelled.
fn cancellation(partition: &Partition, queue_number: u64) -> Option<Cancellation> {
    let id = queued_id(partition, queue_number)?;
    let (number, reason) = cancel_request(&*partition.inbox(&id)?)?;
    let load = partition.load(&id)?;
    let position = load.journal.position();
    let is_compensable = |event: &Event| matches!(event, Event::StepStarted { compensable: true, .. });
    // Only the interpreter knows what a deployed definition has to undo.
    let must_run = if load.source.is_some() { position > 0 } else { load.journal.events().iter().any(is_compensable) };
    if must_run {
        return Some(Cancellation::Run);
    }
    let events = vec![Event::Cancelled { reason }];
    let received = vec![number];
    let append = Append { id, position, term: 0, node: 0, at_ms: 0, events, received, sleep: None };
    Some(Cancellation::Record { run_number: load.run_number, append })
}

pub(super) fn cancel_request(inbox: &Inbox) -> Option<(u64, String)> {
    inbox.messages().iter().find_map(|received| match &received.message {
        Message::Cancel { reason } => Some((received.number, reason.clone())),
        _ => None,
    })
}
