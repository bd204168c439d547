//! Each node hosts virtual actors and a singleton, calls them continuously, and moves them to other nodes from time to
//! time.
//!
//! Invariants, by the true time: the fencing tokens under which an actor with a certain key acts never decrease, and
//! under one token the activations don't overlap. So no activation acts after a later one has begun. Fencing tokens may
//! be forgotten only if most voters have restarted and have not yet heard from the others. A message is handled at most
//! once, and not at all if its caller got an error that says so. At the end every key replies, and so does the
//! singleton.
//!
//! This fails, for example, if a paused node continues a handler after its lease has expired, if a restarted voter
//! grants a lease that is held, or if a message that was accepted is sent again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use tiebeam_actor::{Actor, Ctx, ExitReason, Handler, Info, MessageTable};
use tiebeam_cluster::leases::Fence;
use tiebeam_cluster::singletons::Singleton;
use tiebeam_cluster::virtual_actors::{Activation, HostingConfig, Kind};
use tiebeam_wire::{Incarnation, NodeId, Role};
use tiebeam_world::lock;

use super::{FinalState, Workload};
use crate::node_context::{NodeContext, random_in};
use crate::simulation::SECOND;

const KIND: Kind<FencedActor> = Kind::new("vaults");
const SINGLETON: Singleton<FencedActor> = Singleton::new("clerk");

/// The duration in nanoseconds from which a run must contain handovers.
const WHOLE_RUN: u64 = 120_000_000_000;
const KEYS: u64 = 12;
/// The longest time that a restarted voter waits for what the others remember, in nanoseconds.
const VOTER_RECOVERY_MAX: u64 = 10 * SECOND;
/// Short limits, so that activations start and end often.
const HOSTING: HostingConfig =
    HostingConfig { role: None, idle: Duration::from_secs(3), activations_max: 1000, waiting_max: 1000 };
/// How often an actor acts by itself, in milliseconds.
const TICK_MS: u64 = 300;

/// Checks virtual actors and singletons.
#[derive(Debug, Default)]
pub struct VirtualActors {
    records: Arc<Mutex<Records>>,
}

#[derive(Debug, Default)]
struct Records {
    /// The last action for each key.
    steps: BTreeMap<String, Step>,
    next: u64,
    handled: BTreeSet<u64>,
    /// Messages whose caller got an error that says that they were not handled.
    rejected: BTreeSet<u64>,
    answered: u64,
    /// When each key last replied.
    answered_at: BTreeMap<String, u64>,
    activations: u64,
    leases: u64,
    /// How many times a key moved to another node.
    moves: u64,
    /// How many times a node moved all of its actors to other nodes.
    withdrawals: u64,
    /// When each voter last started.
    started_at: BTreeMap<NodeId, u64>,
}

/// An action: the activation and the time.
#[derive(Clone, Copy, Debug)]
struct Step {
    at: u64,
    fence: Fence,
    node: NodeId,
    incarnation: Incarnation,
    serial: u64,
}

/// An action for a key that must not follow the last one.
#[derive(Debug, thiserror::Error)]
enum StepViolation {
    /// An activation acts after a later one under the same lease has begun.
    #[error("{step:?} follows {last:?}")]
    Overlap { step: Step, last: Step },
    #[error("{step:?} follows {last:?}, and its fence is no higher")]
    StaleFence { step: Step, last: Step },
}

impl Workload for VirtualActors {
    fn begin(&self, node_ctx: NodeContext) -> BoxFuture<'static, ()> {
        let records = Arc::clone(&self.records);
        if node_ctx.cluster.role() == Role::Core {
            lock(&records).started_at.insert(node_ctx.node(), node_ctx.env.now());
        }
        async move {
            host_virtual_actors(&node_ctx, &records).await;
            host_singleton(&node_ctx, &records).await;
            drop(tiebeam_world::spawn("sim.virtual", withdraw_and_host(node_ctx.clone(), Arc::clone(&records))));
            drop(tiebeam_world::spawn("sim.virtual", async move {
                loop {
                    tiebeam_world::sleep(Duration::from_millis(random_in(50..900))).await;
                    drop(tiebeam_world::spawn("sim.virtual", call(node_ctx.clone(), Arc::clone(&records))));
                }
            }));
        }
        .boxed()
    }

    fn check(&self, final_state: &FinalState) {
        let records = lock(&self.records);
        let Records { next, answered, activations, leases, moves, withdrawals, .. } = *records;
        let summary = format!(
            "virtual actors: {next} calls, {} handled, {answered} answered, {activations} activations, \
             {leases} leases, {moves} moves, {withdrawals} withdrawals",
            records.handled.len()
        );
        final_state.env.log(NodeId(0), summary);

        // A run without any moves proves nothing, but a short run has no time for them.
        let is_whole = final_state.quiet_from >= WHOLE_RUN;
        let is_inactive =
            answered * 8 < next || activations < 4 * KEYS || leases < 2 * KEYS || moves < 4 || withdrawals < 1;
        if answered == 0 || (is_whole && is_inactive) {
            final_state.env.fail(format!(
                "too little has happened: {answered} of {next} calls answered, {activations} activations, \
                {leases} leases, {moves} moves, {withdrawals} withdrawals"
            ));
        }

        for key in (0..KEYS).map(name).chain(["clerk".to_owned()]) {
            if records.answered_at.get(&key).is_none_or(|at| *at < final_state.quiet_from) {
                final_state.env.fail(format!("in the end {key} doesn't reply"));
            }
        }
    }
}

fn name(key: u64) -> String {
    format!("key {key}")
}

impl Records {
    /// Records an action for a key. Returns an error if it violates an invariant.
    fn step(&mut self, key: &str, step: Step) -> Result<(), StepViolation> {
        let Some(last) = self.steps.insert(key.to_owned(), step) else {
            self.leases += 1;
            return Ok(());
        };
        self.leases += u64::from(step.fence != last.fence);
        self.moves += u64::from(step.node != last.node);

        let node = step.node;
        let incarnation = step.incarnation;
        let is_same_holder = (node, incarnation) == (last.node, last.incarnation);
        let is_same_lease = is_same_holder && step.fence == last.fence;
        if is_same_lease && step.serial < last.serial {
            return Err(StepViolation::Overlap { step, last });
        }

        // So many voters have restarted that the others are no majority. Fencing tokens may then start below the last
        // one. A restarted voter knows nothing until it has heard from the others.
        let started = self.started_at.values().filter(|at| **at + VOTER_RECOVERY_MAX >= last.at).count();
        let can_forget = 2 * started >= self.started_at.len();
        if !is_same_lease && step.fence <= last.fence && !can_forget {
            return Err(StepViolation::StaleFence { step, last });
        }
        Ok(())
    }
}

async fn host_virtual_actors(node_ctx: &NodeContext, records: &Arc<Mutex<Records>>) {
    let context = node_ctx.clone();
    let records = Arc::clone(records);
    let actor = move |activation| (context.clone(), Arc::clone(&records), activation);
    if let Err(error) = node_ctx.cluster.virtual_actors().host(&KIND, HOSTING, actor).await {
        node_ctx.env.fail(format!("{} failed to host the virtual actors: {error}", node_ctx.node()));
    }
}

async fn host_singleton(node_ctx: &NodeContext, records: &Arc<Mutex<Records>>) {
    let context = node_ctx.clone();
    let records = Arc::clone(records);
    let actor = move |fence| (context.clone(), Arc::clone(&records), Activation { key: "clerk".to_owned(), fence });
    if let Err(error) = node_ctx.cluster.singletons().host(&SINGLETON, None, actor).await {
        node_ctx.env.fail(format!("{} failed to host the singleton: {error}", node_ctx.node()));
    }
}

/// Moves all actors to other nodes now and then, and hosts them again, until the network is healed.
async fn withdraw_and_host(node_ctx: NodeContext, records: Arc<Mutex<Records>>) {
    loop {
        tiebeam_world::sleep(Duration::from_millis(random_in(5_000..90_000))).await;
        if node_ctx.env.is_healed() {
            return;
        }
        let hosted = node_ctx.cluster.virtual_actors().withdraw(&KIND).await;
        let ran = node_ctx.cluster.singletons().withdraw(&SINGLETON).await;
        if !hosted || !ran {
            node_ctx
                .env
                .fail(format!("{} had nothing to withdraw: virtual actors {hosted}, singleton {ran}", node_ctx.node()));
        }
        lock(&records).withdrawals += 1;
        tiebeam_world::sleep(Duration::from_millis(random_in(0..5_000))).await;
        host_virtual_actors(&node_ctx, &records).await;
        host_singleton(&node_ctx, &records).await;
    }
}

async fn call(node_ctx: NodeContext, records: Arc<Mutex<Records>>) {
    let is_quiet = node_ctx.env.is_healed();
    let timeout = Duration::from_millis(if is_quiet { 5_000 } else { random_in(100..6_000) });
    let wait_ms = if random_in(0..3) == 0 { random_in(1..400) } else { 0 };
    let number = {
        let mut records = lock(&records);
        records.next += 1;
        records.next
    };

    // At the end each key must reply, so all keys are called in turn.
    let drawn = random_in(0..KEYS + 1);
    let (key, to) = match if is_quiet { number % (KEYS + 1) } else { drawn } {
        KEYS => ("clerk".to_owned(), node_ctx.cluster.singletons().actor_ref(&SINGLETON)),
        key => (name(key), node_ctx.cluster.virtual_actors().actor_ref(&KIND, name(key))),
    };

    let answer = if random_in(0..4) == 0 && !is_quiet {
        to.cast(Request { number, wait_ms }).timeout(timeout).await.map(|()| None)
    } else {
        to.call(Request { number, wait_ms }).timeout(timeout).await.map(Some)
    };

    let mut records = lock(&records);
    match answer {
        Ok(None) => {}
        Ok(Some(answer)) => {
            records.answered += 1;
            records.answered_at.insert(key, node_ctx.env.now());
            if answer != !number || !records.handled.contains(&number) {
                node_ctx.env.fail(format!("call {number} of {} got the wrong reply {answer}", node_ctx.node()));
            }
        }
        Err(error) if !error.may_have_been_done() => {
            records.rejected.insert(number);
            if records.handled.contains(&number) {
                node_ctx.env.fail(format!(
                    "call {number} of {} was handled, but its error says that it wasn't: {error}",
                    node_ctx.node()
                ));
            }
        }
        Err(_) => {}
    }
}

#[derive(Debug, Serialize, Deserialize)]
struct Request {
    number: u64,
    wait_ms: u64,
}

/// Records what it does, and under which fencing token.
struct FencedActor {
    node_ctx: NodeContext,
    records: Arc<Mutex<Records>>,
    activation: Activation,
}

impl FencedActor {
    fn step(&self, ctx: &Ctx<Self>) {
        let node = self.node_ctx.node();
        let incarnation = self.node_ctx.incarnation();
        let at = self.node_ctx.env.now();
        let serial = ctx.pid().serial;
        let step = Step { at, fence: self.activation.fence, node, incarnation, serial };
        if let Err(broken) = lock(&self.records).step(&self.activation.key, step) {
            self.node_ctx.env.fail(format!("{}: {broken}", self.activation.key));
        }
    }
}

impl Actor for FencedActor {
    type Args = (NodeContext, Arc<Mutex<Records>>, Activation);

    async fn init((node_ctx, records, activation): Self::Args, ctx: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        lock(&records).activations += 1;
        let actor = Self { node_ctx, records, activation };
        actor.step(ctx);
        ctx.send_after(Duration::from_millis(TICK_MS), 0);
        Ok(actor)
    }

    async fn info(&mut self, _: Info, ctx: &mut Ctx<Self>) {
        self.step(ctx);
        ctx.send_after(Duration::from_millis(TICK_MS), 0);
    }

    async fn terminate(&mut self, _: &ExitReason, ctx: &mut Ctx<Self>) {
        self.step(ctx);
    }

    fn table() -> MessageTable<Self> {
        MessageTable::new().call::<Request>(1)
    }
}

impl Handler<Request> for FencedActor {
    type Reply = u64;

    async fn handle(&mut self, Request { number, wait_ms }: Request, ctx: &mut Ctx<Self>) -> u64 {
        self.step(ctx);
        let is_first = lock(&self.records).handled.insert(number);
        let is_rejected = lock(&self.records).rejected.contains(&number);
        if !is_first || is_rejected {
            self.node_ctx
                .env
                .fail(format!("call {number} must not be handled: first delivery {is_first}, rejected {is_rejected}"));
        }
        if wait_ms > 0 {
            tiebeam_world::sleep(Duration::from_millis(wait_ms)).await;
            // Never runs after a pause that outlasted the lease.
            self.step(ctx);
        }
        !number
    }
}
