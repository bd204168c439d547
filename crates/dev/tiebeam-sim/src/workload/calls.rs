//! Each node calls an actor on other nodes, or sends requests to them, with timeouts that are sometimes too short.
//!
//! Invariants: each call ends once, within its timeout, and with the reply to its own request. An actor receives each
//! request at most once, and a reply means that it did. At the end no call is pending beyond its timeout.
//!
//! This fails, for example, if a request is repeated on the next connection, if a reply completes another call, or if a
//! call outlives both its session and its timeout.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use tiebeam_actor::{Actor, Ctx, Deferred, ExitReason, MessageTable, ReplyTo};
use tiebeam_cluster::{RequestHandler, Service};
use tiebeam_wire::{Incarnation, NodeId};
use tiebeam_world::lock;

use super::{FinalState, Workload};
use crate::environment::Environment;
use crate::node_context::{NodeContext, random_in};

/// How late a call may end, in nanoseconds. Timers have a resolution of a millisecond.
pub(super) const SLACK_NANOS: u64 = 10_000_000;
/// How late a call may end because of a slow clock, in percent of the timeout.
pub(super) const SLACK_PERCENT: u64 = 3;
const NAME: &str = "oracle";
const SERVICE: Service = Service::APPLICATION;

/// Checks calls and requests.
#[derive(Debug, Default)]
pub struct Calls {
    records: Arc<Mutex<Records>>,
}

#[derive(Debug, Default)]
struct Records {
    next: u64,
    /// Pending calls: the caller, and when the call must have ended unless its node is paused.
    in_flight: BTreeMap<u64, (NodeId, Incarnation, u64)>,
    /// The ids of the calls that an actor has received.
    received: BTreeSet<u64>,
    answered: u64,
}

impl Workload for Calls {
    fn begin(&self, node_ctx: NodeContext) -> BoxFuture<'static, ()> {
        let records = Arc::clone(&self.records);
        async move {
            let args = (Arc::clone(&node_ctx.env), Arc::clone(&records));
            if let Err(error) = node_ctx.system.starter().named(NAME).spawn::<Callee>(args).await {
                node_ctx.env.fail(format!("callee failed to start: {error}"));
            }
            node_ctx.cluster.serve(SERVICE, handler(Arc::clone(&node_ctx.env), Arc::clone(&records)));
            drop(tiebeam_world::spawn("sim.calls", async move {
                loop {
                    tiebeam_world::sleep(Duration::from_millis(random_in(50..600))).await;
                    drop(tiebeam_world::spawn("sim.call", call(node_ctx.clone(), Arc::clone(&records))));
                }
            }));
        }
        .boxed()
    }

    fn check(&self, final_state: &FinalState) {
        let records = lock(&self.records);
        let now = final_state.env.now();
        let calls = records.next;
        let received = records.received.len();
        final_state
            .env
            .log(NodeId(0), format!("calls: {calls} made, {received} reached, {} answered", records.answered));
        for (call_id, (node, incarnation, until)) in &records.in_flight {
            if final_state.is_latest(*node, *incarnation) && *until < now {
                final_state.env.fail(format!("call {call_id} of {node} never ended"));
            }
        }
    }
}

async fn call(node_ctx: NodeContext, records: Arc<Mutex<Records>>) {
    let timeout = Duration::from_millis(random_in(20..2500));
    let target = node_ctx.other();
    let work_ms = if random_in(0..4) == 0 { random_in(0..3000) } else { random_in(0..20) };

    let began = node_ctx.env.now();
    let paused = node_ctx.env.paused_nanos(node_ctx.node());
    let nanos = u64::try_from(timeout.as_nanos()).unwrap_or(u64::MAX);
    let limit = nanos + nanos * SLACK_PERCENT / 100 + SLACK_NANOS;
    let call_id = {
        let mut records = lock(&records);
        records.next += 1;
        let call_id = records.next;
        records.in_flight.insert(call_id, (node_ctx.node(), node_ctx.incarnation(), began + limit));
        call_id
    };

    let answer = if random_in(0..3) == 0 {
        let body = [call_id.to_be_bytes(), work_ms.to_be_bytes()].concat().into();
        let answer = node_ctx.cluster.request(target, SERVICE, body, timeout).await;
        answer.map(|body| word(&body, 0)).map_err(|error| error.to_string())
    } else {
        let callee = node_ctx.system.named::<Callee>(target, NAME);
        callee.call(Request { call_id, work_ms }).timeout(timeout).await.map_err(|error| error.to_string())
    };

    let elapsed = node_ctx.env.now() - began;
    let took = elapsed.saturating_sub(node_ctx.env.paused_nanos(node_ctx.node()) - paused);
    let mut records = lock(&records);
    records.in_flight.remove(&call_id);
    records.answered += u64::from(answer.is_ok());

    if took > limit {
        node_ctx.env.fail(format!("call {call_id} of {} took {took} ns of {nanos}: {answer:?}", node_ctx.node()));
    }
    if let Ok(answer) = answer
        && (answer != !call_id || !records.received.contains(&call_id))
    {
        node_ctx.env.fail(format!("call {call_id} of {} got the wrong reply {answer}", node_ctx.node()));
    }
}

/// Reads one of the numbers in a body.
fn word(body: &[u8], index: usize) -> u64 {
    let (words, _) = body.as_chunks();
    words.get(index).copied().map_or(0, u64::from_be_bytes)
}

/// Handles requests in the way in which the actor handles calls.
fn handler(env: Arc<Environment>, records: Arc<Mutex<Records>>) -> RequestHandler {
    Arc::new(move |caller, body| {
        let call_id = word(&body, 0);
        let work_ms = word(&body, 1);
        if !lock(&records).received.insert(call_id) {
            env.fail(format!("request {call_id} of {} is served twice", caller.node));
        }
        async move {
            if work_ms > 0 {
                tiebeam_world::sleep(Duration::from_millis(work_ms)).await;
            }
            Ok(Bytes::copy_from_slice(&(!call_id).to_be_bytes()))
        }
        .boxed()
    })
}

#[derive(Debug, Serialize, Deserialize)]
struct Request {
    call_id: u64,
    work_ms: u64,
}

/// Replies when its work is done.
struct Callee {
    env: Arc<Environment>,
    records: Arc<Mutex<Records>>,
}

impl Actor for Callee {
    type Args = (Arc<Environment>, Arc<Mutex<Records>>);

    async fn init((env, records): Self::Args, _: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        Ok(Self { env, records })
    }

    fn table() -> MessageTable<Self> {
        MessageTable::new().call_deferred::<Request>(1)
    }
}

impl Deferred<Request> for Callee {
    type Reply = u64;

    async fn handle_call(&mut self, request: Request, reply_to: ReplyTo<u64>, ctx: &mut Ctx<Self>) {
        if !lock(&self.records).received.insert(request.call_id) {
            self.env.fail(format!("callee {} received call {} twice", ctx.pid(), request.call_id));
        }
        if request.work_ms == 0 {
            return reply_to.send(!request.call_id);
        }
        ctx.spawn_task(async move {
            tiebeam_world::sleep(Duration::from_millis(request.work_ms)).await;
            reply_to.send(!request.call_id);
        });
    }
}
