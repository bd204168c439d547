//! Each node runs an instance of a service, which ends now and then and is replaced, and calls the service.
//!
//! Invariants: no call is handled twice, although calls are retried on other instances. A reply means that the call was
//! handled. A call ends within its timeout, however many instances it tries. At the end, when instances no longer end,
//! all nodes see the same running instances, and all calls succeed.
//!
//! This fails, for example, if a call is retried although it may have been handled, if each attempt gets the timeout of
//! the whole call, or if a breaker never closes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use tiebeam_actor::{Actor, CallError, Ctx, ExitReason, Handler, MessageTable, Pid};
use tiebeam_cluster::services::{Balance, InstanceSpec, Policy, ServiceClient, ServiceError};
use tiebeam_wire::NodeId;
use tiebeam_world::lock;

use super::calls::{SLACK_NANOS, SLACK_PERCENT};
use super::{FinalState, Workload};
use crate::environment::Environment;
use crate::node_context::{NodeContext, random_in};

const SERVICE: &str = "clerks";
const BALANCES: [Balance; 4] =
    [Balance::RoundRobin, Balance::PowerOfTwoChoices, Balance::LeastInFlight, Balance::ByKey];

/// Checks services.
#[derive(Debug, Default)]
pub struct Services {
    records: Arc<Mutex<Records>>,
}

#[derive(Debug, Default)]
struct Records {
    next: u64,
    /// The latest incarnation of each node.
    nodes: BTreeMap<NodeId, NodeContext>,
    handled: BTreeSet<u64>,
    answered: u64,
    /// Calls that failed although they were certainly not handled.
    unhandled: u64,
    /// The last call that failed: when it began, and why.
    last_failure: Option<(u64, String)>,
}

impl Workload for Services {
    fn begin(&self, node_ctx: NodeContext) -> BoxFuture<'static, ()> {
        let records = Arc::clone(&self.records);
        lock(&records).nodes.insert(node_ctx.node(), node_ctx.clone());
        async move {
            drop(tiebeam_world::spawn("sim.clerks", run_instances(node_ctx.clone(), Arc::clone(&records))));
            drop(tiebeam_world::spawn("sim.customers", call_repeatedly(node_ctx, records)));
        }
        .boxed()
    }

    fn check(&self, final_state: &FinalState) {
        let records = lock(&self.records);
        let calls = records.next;
        let handled = records.handled.len();
        let answered = records.answered;
        let unhandled = records.unhandled;
        final_state.env.log(
            NodeId(0),
            format!(
                "services: {calls} calls, {handled} handled, {answered} answered, \
            {unhandled} failed without being handled"
            ),
        );

        if let Some((began, error)) = records.last_failure.as_ref().filter(|(began, _)| *began > final_state.quiet_from)
        {
            final_state.env.fail(format!("a call that began at {began}, in a network without faults, failed: {error}"));
        }

        let running: BTreeSet<Pid> = records.nodes.values().flat_map(instances).collect();
        for (node, node_ctx) in &records.nodes {
            let seen: BTreeSet<Pid> = instances(node_ctx).collect();
            if seen != running || seen.len() != records.nodes.len() {
                final_state.env.fail(format!("in the end {node} sees the instances {seen:?} instead of {running:?}"));
            }
        }

        let is_alive =
            |pid: &&Pid| records.nodes.get(&pid.node).is_some_and(|node_ctx| node_ctx.system.is_alive(**pid));
        if let Some(ended) = running.iter().find(|pid| !is_alive(pid)) {
            final_state.env.fail(format!("in the end instance {ended} is registered, but has ended"));
        }
    }
}

fn instances(node_ctx: &NodeContext) -> impl Iterator<Item = Pid> + use<> {
    node_ctx.cluster.services().list(SERVICE).into_iter().filter_map(|instance| instance.actor)
}

/// Runs one instance after the other. The last one keeps running.
async fn run_instances(node_ctx: NodeContext, records: Arc<Mutex<Records>>) {
    loop {
        let args = (Arc::clone(&node_ctx.env), Arc::clone(&records));
        let Ok(instance) = node_ctx.system.spawn::<Instance>(args).await else { continue };
        let spec = InstanceSpec::new(SERVICE, "clerk").weight(u32::try_from(random_in(1..4)).unwrap_or(1));
        // The previous instance may still be registered, which doesn't matter.
        if let Err(error) = node_ctx.cluster.services().register(spec, &instance) {
            node_ctx.env.fail(format!("instance of {} is not registered: {error}", node_ctx.node()));
        }
        tiebeam_world::sleep(Duration::from_millis(random_in(200..20_000))).await;
        if node_ctx.env.is_healed() {
            return;
        }
        node_ctx
            .system
            .exit(instance.pid(), if random_in(0..2) == 0 { ExitReason::Kill } else { ExitReason::Shutdown });
        node_ctx.system.wait(instance.pid()).await;
    }
}

async fn call_repeatedly(node_ctx: NodeContext, records: Arc<Mutex<Records>>) {
    let balance = BALANCES[usize::try_from(random_in(0..BALANCES.len() as u64)).unwrap_or(0)];
    let near_percent_min = (random_in(0..2) == 0).then_some(50);
    let policy = Policy { balance, near_percent_min, ..Policy::default() };
    let caller: ServiceClient<Instance> = node_ctx.cluster.services().client(SERVICE, policy);
    loop {
        tiebeam_world::sleep(Duration::from_millis(random_in(50..600))).await;
        drop(tiebeam_world::spawn("sim.customer", call(node_ctx.clone(), caller.clone(), Arc::clone(&records))));
    }
}

async fn call(node_ctx: NodeContext, caller: ServiceClient<Instance>, records: Arc<Mutex<Records>>) {
    let is_healed = node_ctx.env.is_healed();
    let timeout = Duration::from_millis(if is_healed { 2_500 } else { random_in(20..2_500) });
    let work_ms = if !is_healed && random_in(0..4) == 0 { random_in(0..3_000) } else { random_in(0..20) };

    let began = node_ctx.env.now();
    let paused = node_ctx.env.paused_nanos(node_ctx.node());
    let call_id = {
        let mut records = lock(&records);
        records.next += 1;
        records.next
    };
    let answer = caller.call_for(&call_id.to_be_bytes(), Request { call_id, work_ms }, timeout).await;

    let nanos = u64::try_from(timeout.as_nanos()).unwrap_or(u64::MAX);
    let limit = nanos + nanos * SLACK_PERCENT / 100 + SLACK_NANOS;
    let took = (node_ctx.env.now() - began).saturating_sub(node_ctx.env.paused_nanos(node_ctx.node()) - paused);

    let mut records = lock(&records);
    let was_handled = records.handled.contains(&call_id);
    match answer {
        Ok(answer) if answer == !call_id && was_handled => records.answered += 1,
        Ok(answer) => node_ctx.env.fail(format!("call {call_id} of {} got the wrong reply {answer}", node_ctx.node())),
        Err(error) => {
            let is_unhandled =
                matches!(error, ServiceError::Call { error: CallError::NoProc | CallError::Overloaded, .. });
            records.unhandled += u64::from(is_unhandled);
            if was_handled && !error.may_have_been_done() {
                node_ctx.env.fail(format!("call {call_id} was handled, but its error says that it wasn't: {error}"));
            }
            let failure = format!("{error}, asked by {}, handled: {was_handled}", node_ctx.node());
            records.last_failure = records.last_failure.take().max(Some((began, failure)));
        }
    }

    if took > limit {
        node_ctx.env.fail(format!("call {call_id} of {} took {took} ns of {nanos}", node_ctx.node()));
    }
}

/// An instance of the service. Each request specifies how long it takes.
#[derive(Debug)]
struct Instance {
    env: Arc<Environment>,
    records: Arc<Mutex<Records>>,
}

#[derive(Clone, Serialize, Deserialize)]
struct Request {
    call_id: u64,
    work_ms: u64,
}

impl Actor for Instance {
    type Args = (Arc<Environment>, Arc<Mutex<Records>>);

    async fn init((env, records): Self::Args, _: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        Ok(Self { env, records })
    }

    fn table() -> MessageTable<Self> {
        MessageTable::new().call::<Request>(1)
    }
}

impl Handler<Request> for Instance {
    type Reply = u64;

    async fn handle(&mut self, Request { call_id, work_ms }: Request, _: &mut Ctx<Self>) -> u64 {
        if !lock(&self.records).handled.insert(call_id) {
            self.env.fail(format!("call {call_id} is handled twice"));
        }
        tiebeam_world::sleep(Duration::from_millis(work_ms)).await;
        !call_id
    }
}
