//! Decides which queued instances run next, and on which node.

use std::sync::Arc;

use tiebeam_actor::{Addr, Ctx, ExitReason, Handler, Pid};
use tokio::sync::watch;

use super::{InstanceSupervisor, Running, Slot};
use crate::engine::instance::{InstanceActor, InstanceArgs};
use crate::engine::parked::{Parked, ParkedRun};
use crate::engine::recorder::Mismatch;
use crate::engine::remote::{CodeHost, Relay};
use crate::partition::{JournalSize, LoadedInstance, QueuedInstance};
use crate::permits::{InstancePermit, Permit, Subject, Turn};
use crate::replica::Replica;
use crate::waiting::QueueKey;

/// The number of new entries of the run queue that are read at once. The partition applies nothing meanwhile.
const READ_MAX: usize = 256;

/// Signals that a node has begun or ceased to offer workflow code.
pub(super) struct HostsChanged;

/// Brings a permit that the limiter has granted.
struct Granted {
    key: QueueKey,
    turn: Turn,
    permit: Permit,
}

/// An instance that is about to run.
struct Loaded {
    id: String,
    load: LoadedInstance,
    parked: Option<ParkedRun>,
    size: JournalSize,
}

/// The node that runs an instance.
enum Placement {
    Here,
    Host(Addr<CodeHost>),
}

impl<R: Replica> Handler<HostsChanged> for InstanceSupervisor<R> {
    type Reply = ();

    async fn handle(&mut self, _: HostsChanged, ctx: &mut Ctx<Self>) {
        tracing::debug!(term = self.term, "nodes with workflow code have changed, placing queued instances again");
        self.backlog.hosts_changed();
        self.start_queued(ctx).await;
    }
}

impl<R: Replica> Handler<Granted> for InstanceSupervisor<R> {
    type Reply = ();

    async fn handle(&mut self, Granted { key, turn, permit }: Granted, ctx: &mut Ctx<Self>) {
        self.backlog.queue(&key).requests[turn as usize] = None;
        self.start_next(key, turn, permit, ctx).await;
        self.start_queued(ctx).await;
    }
}

impl<R: Replica> InstanceSupervisor<R> {
    /// Starts queued instances as far as the limits allow, one of each definition in turn.
    pub(super) async fn start_queued(&mut self, ctx: &mut Ctx<Self>) {
        self.set_alarm(ctx);
        self.read_run_queue();
        self.start_cancelled(ctx).await;
        while let startable @ [_, ..] = &self.backlog.startable()[..] {
            for (key, turn) in startable.iter().cloned() {
                self.request_permit(key, turn, ctx).await;
            }
        }
        if self.backlog.trim() {
            self.schedule_sweep(ctx);
        }
    }

    /// Sorts the new entries of the partition's run queue into the queues of their definitions.
    fn read_run_queue(&mut self) {
        let new: Vec<(u64, Option<QueuedInstance>)> = self.shared.replica.read(|partition| {
            let queued = partition.queued(self.next_queue_number, READ_MAX).into_iter();
            queued.map(|(queue_number, id)| (queue_number, partition.queued_instance(&id))).collect()
        });
        if new.len() == READ_MAX {
            self.recheck.notify_one();
        }
        for (queue_number, instance) in new {
            self.next_queue_number = queue_number + 1;
            if let Some(instance) = instance {
                self.enqueue(queue_number, instance);
            }
        }
    }

    pub(super) fn enqueue(&mut self, queue_number: u64, instance: QueuedInstance) {
        let QueuedInstance { definition, is_code, has_begun, has_messages } = instance;
        let turn = if has_begun { Turn::Resume } else { Turn::Begin };
        self.backlog.push(&QueueKey { definition: definition.into(), is_code }, turn, queue_number);
        if has_messages {
            // It may have been cancelled before it got here.
            self.sweep.repeat();
        }
    }

    async fn request_permit(&mut self, key: QueueKey, turn: Turn, ctx: &Ctx<Self>) {
        if self.shared.registry.find(&key.definition).is_none() && self.placements(&key).is_empty() {
            tracing::debug!(workflow = &*key.definition, "no node has the code, so its instances stay queued");
            self.backlog.queue(&key).lacks_code = true;
            return;
        }
        let permits = self.shared.registry.dispatcher().permits();
        let mut permit = permits.request(Subject::definition(&key.definition), turn, "");
        if permit.is_granted() {
            return self.start_next(key, turn, permit, ctx).await;
        }
        tracing::debug!(workflow = &*key.definition, ?turn, "instances wait for a permit of their limit");
        let addr = ctx.addr();
        let request = &mut self.backlog.queue(&key).requests[turn as usize];
        let wait = async move { addr.cast(Granted { key, turn, permit: permit.granted().await }).await };
        *request = Some(tiebeam_world::spawn("workflow.permit", wait).into_guard());
    }

    async fn start_next(&mut self, key: QueueKey, turn: Turn, permit: Permit, ctx: &Ctx<Self>) {
        if let Some(queue_number) = self.backlog.pop(&key, turn) {
            self.launch(Slot::new(queue_number, key, turn, InstancePermit::new(permit)), ctx).await;
        }
    }

    /// Returns the places that have the code of a definition, this node's own code first.
    fn placements(&self, key: &QueueKey) -> Vec<Placement> {
        if !key.is_code {
            return vec![Placement::Here];
        }
        let registry = &self.shared.registry;
        let hosts = registry.dispatcher().hosts().map(|scope| scope.group::<CodeHost>(&*key.definition).members());
        let own_code = registry.find(&key.definition).map(|_| Placement::Here);

        // A local host either has this node's own code, or stands for a program beside the node.
        let has_own_code = own_code.is_some();
        let others = hosts.into_iter().flatten().filter(|host| !(has_own_code && host.is_local()));
        own_code.into_iter().chain(others.map(Placement::Host)).collect()
    }

    /// Returns a function that tells whether a workflow has other code than that at `placement`.
    fn watch_other_hosts(&self, key: &QueueKey, placement: &Placement) -> Box<dyn Fn() -> bool + Send + Sync> {
        let dispatcher = self.shared.registry.dispatcher().clone();
        let name = Arc::clone(&key.definition);
        let own_host = match placement {
            Placement::Here => None,
            Placement::Host(host) => Some(host.pid()),
        };

        Box::new(move || {
            let hosts = dispatcher.hosts().map(|scope| scope.group::<CodeHost>(&*name).members());
            hosts
                .into_iter()
                .flatten()
                .any(|other| own_host.map_or_else(|| !other.is_local(), |own| other.pid() != own))
        })
    }

    /// Runs an instance, or returns it to the backlog if no node can.
    pub(super) async fn launch(&mut self, slot: Slot, ctx: &Ctx<Self>) {
        let mut placements = self.placements(&slot.key);
        placements.retain(|placement| !slot.unfit.contains(&placement.id(ctx.pid())));
        let has_alternative = placements.len() > 1;
        let unreadable = |placement: &Placement| slot.unreadable.count(placement.id(ctx.pid()));
        let fewest = placements.iter().map(unreadable).min();
        placements.retain(|placement| Some(unreadable(placement)) == fewest);

        let Some(Loaded { id, load, parked, size }) = self.load(slot.queue_number, &placements).await else {
            return self.backlog.release(&slot.key, slot.queue_number);
        };
        let Some(placement) = choose(placements, parked.as_ref()) else { return self.wait_for_code(&slot, &id) };

        let host = placement.id(ctx.pid());
        if load.journal.position() > 0 {
            tracing::debug!(
                instance = id,
                term = self.term,
                node = %host.node,
                events = size.events,
                "instance continues from its journal"
            );
        }
        let has_other_hosts = self.watch_other_hosts(&slot.key, &placement);
        let mismatch = Arc::new(Mismatch::new(has_alternative, host, slot.unreadable.clone(), has_other_hosts));
        let (sender, inbox) = watch::channel(load.inbox.clone());
        let replica = self.shared.replica.clone();
        let args = Box::new(InstanceArgs {
            id: id.clone(),
            term: self.term,
            node: ctx.pid().node.0,
            load,
            journal_size: size,
            parked,
            parking: self.parked.reserve(&id, slot.queue_number, size),
            inbox,
            registry: self.shared.registry.clone(),
            proposer: self.proposer.clone(),
            waiting: self.backlog.queue(&slot.key).parents.for_instance(&slot.permit),
            clock: replica.clock(),
            version: Arc::new(move || replica.cluster_version()),
            is_reload: slot.reloads > 0,
            mismatch: Arc::clone(&mismatch),
        });

        let started: Result<Pid, ExitReason> = match placement {
            Placement::Here => ctx.spawn_link::<InstanceActor>(args).await.map(|addr| addr.pid()),
            Placement::Host(host) => ctx.spawn_link::<Relay>((args, host)).await.map(|addr| addr.pid()),
        };
        match started {
            Ok(pid) => drop(self.running.insert(pid, Running { slot, id, inbox: sender, host, mismatch })),
            // The actor's init never fails, so an error means that this node is stopping.
            Err(reason) => tracing::debug!(instance = id, %reason, "instance not started"),
        }
    }

    /// Reads the instance with this queue number. Returns `None` if it is asleep by now, or has another number.
    async fn load(&mut self, queue_number: u64, placements: &[Placement]) -> Option<Loaded> {
        let replica = &self.shared.replica;
        let id = replica.read(|partition| super::queued_id(partition, queue_number))?;
        let parked = self.parked.take(&id, &replica.clock()).await;
        let parked = parked.filter(|parked| placements.iter().any(|placement| placement.has(parked)));
        replica.read(|partition| {
            let size = partition.journal_size(&id).filter(|_| partition.is_queued(queue_number))?;
            let parked = parked.filter(|parked| parked.position == size.events);
            let load = if parked.is_some() { partition.load_without_history(&id) } else { partition.load(&id) }?;
            Some(Loaded { id, load, parked, size })
        })
    }

    fn wait_for_code(&mut self, slot: &Slot, id: &str) {
        self.backlog.release(&slot.key, slot.queue_number);
        self.sweep.repeat();
        if slot.unfit.is_empty() {
            tracing::debug!(instance = id, workflow = &*slot.key.definition, "no node has the code any more");
            self.backlog.queue(&slot.key).lacks_code = true;
            self.backlog.push(&slot.key, slot.turn, slot.queue_number);
        } else {
            tracing::debug!(instance = id, "no node has code that fits the instance's journal");
            self.backlog.push_ahead_of_code(&slot.key, slot.queue_number);
        }
    }
}

impl Placement {
    /// Identifies the code: a node that starts again has another host.
    fn id(&self, supervisor: Pid) -> Pid {
        match self {
            Self::Here => supervisor,
            Self::Host(host) => host.pid(),
        }
    }

    /// Returns whether the run is parked on this node.
    fn has(&self, parked: &ParkedRun) -> bool {
        match (self, &parked.run) {
            (Self::Host(host), Parked::Host(pid)) => host.pid() == *pid,
            (Self::Here, Parked::Execution(..) | Parked::Code(_)) => true,
            _ => false,
        }
    }
}

/// Chooses the node of a parked run, else this node if it has the code, and else any other.
fn choose(mut placements: Vec<Placement>, parked: Option<&ParkedRun>) -> Option<Placement> {
    placements.retain(|placement| parked.is_none_or(|parked| placement.has(parked)));
    let index = match placements.first()? {
        Placement::Here => 0,
        Placement::Host(_) => (tiebeam_world::random() % placements.len() as u64) as usize,
    };
    Some(placements.swap_remove(index))
}
