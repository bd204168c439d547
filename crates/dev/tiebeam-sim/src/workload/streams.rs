//! On each node, a source for every other node casts numbered notes to the sink on that node.
//!
//! A source monitors its sink. It starts a new epoch when the monitor ends with `NoConnection`, so all notes of an
//! epoch use the same connection. A sink monitors each source.
//!
//! Invariants for each pair: within an epoch the numbers are consecutive, beginning with the first one of the epoch,
//! without gaps, duplicates or reordering. Between two epochs the sink receives a `Down` of the source. After it, no
//! note of that epoch arrives. After a note from a later incarnation of a node, none from an earlier one arrives. At
//! the end, notes arrive at all nodes.
//!
//! This fails, for example, if a frame is delivered after the end of its session was reported, if the end of a session
//! is not reported, if two signals of a lane are swapped, or if a frame is repeated on the next connection.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use tiebeam_actor::{Actor, Ctx, ExitReason, Handler, Info, MessageTable, Pid, Ref};
use tiebeam_wire::{Incarnation, NodeId};
use tiebeam_world::lock;

use super::{FinalState, Workload};
use crate::environment::Environment;
use crate::node_context::{NodeContext, random_in};

/// How long after its last note a pair counts as stalled at the end, in nanoseconds.
const STALLED_NANOS: u64 = 5_000_000_000;
const NAME: &str = "sink";

/// Checks the order and the completeness of casts.
#[derive(Debug, Default)]
pub struct Streams {
    records: Arc<Mutex<Records>>,
}

#[derive(Debug, Default)]
struct Records {
    /// The last number that each source has cast.
    cast: BTreeMap<Pid, u64>,
    /// When the last note of a source arrived at an incarnation of a node.
    arrived: BTreeMap<(NodeId, NodeId, Incarnation), u64>,
    received: u64,
}

impl Workload for Streams {
    fn begin(&self, node_ctx: NodeContext) -> BoxFuture<'static, ()> {
        let records = Arc::clone(&self.records);
        async move {
            let env = Arc::clone(&node_ctx.env);
            let sink = node_ctx.system.starter().named(NAME).spawn::<Sink>((Arc::clone(&env), Arc::clone(&records)));
            if let Err(error) = sink.await {
                env.fail(format!("sink failed to start: {error}"));
            }
            for target in node_ctx.nodes.iter().filter(|target| **target != node_ctx.node()) {
                let source = node_ctx.system.spawn::<Source>((node_ctx.clone(), Arc::clone(&records), *target));
                if let Err(error) = source.await {
                    env.fail(format!("source failed to start: {error}"));
                }
            }
        }
        .boxed()
    }

    fn check(&self, final_state: &FinalState) {
        let records = lock(&self.records);
        let now = final_state.env.now();
        let cast = records.cast.values().sum::<u64>();
        final_state.env.log(NodeId(0), format!("streams: {cast} notes cast, {} received", records.received));
        for from in final_state.latest.keys() {
            for (to, incarnation) in final_state.latest.iter().filter(|(to, _)| *to != from) {
                let arrived = records.arrived.get(&(*from, *to, *incarnation));
                if arrived.is_none_or(|at| at + STALLED_NANOS < now) {
                    final_state
                        .env
                        .fail(format!("notes of {from} no longer arrive at {to}: the last one did at {arrived:?}"));
                }
            }
        }
    }
}

#[derive(Debug, Serialize, Deserialize)]
struct Note {
    from: Pid,
    epoch: u64,
    /// The first number of the epoch.
    first: u64,
    number: u64,
    /// Its length follows from the number. Some bodies take many packets.
    body: Vec<u8>,
}

/// Returns the length of a note's body. It is usually 0 and sometimes many packets.
fn body_bytes(number: u64) -> usize {
    if number.is_multiple_of(23) { usize::try_from(number % 29 * 1500).unwrap_or(0) } else { 0 }
}

/// Asks a sink for its process id.
#[derive(Debug, Serialize, Deserialize)]
struct GetPid;

struct Found(Result<Pid, ()>);

/// Casts notes to one node.
struct Source {
    node_ctx: NodeContext,
    records: Arc<Mutex<Records>>,
    target: NodeId,
    sink: Option<(Pid, Ref)>,
    epoch: u64,
    first: u64,
    number: u64,
}

impl Actor for Source {
    type Args = (NodeContext, Arc<Mutex<Records>>, NodeId);

    async fn init((node_ctx, records, target): Self::Args, ctx: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        ctx.send_after(Duration::from_millis(random_in(1..500)), 0);
        Ok(Self { node_ctx, records, target, sink: None, epoch: 0, first: 1, number: 0 })
    }

    async fn info(&mut self, info: Info, ctx: &mut Ctx<Self>) {
        match info {
            Info::Timer(_) => {
                if let Some((sink, _)) = self.sink {
                    for _ in 0..random_in(1..4) {
                        self.cast(sink, ctx);
                    }
                    ctx.send_after(Duration::from_millis(random_in(100..900)), 0);
                } else {
                    self.find_sink(ctx);
                }
            }
            Info::Down { monitor, reason, .. } => {
                if self.sink.is_none_or(|(_, current)| current != monitor) {
                    return self.node_ctx.env.fail(format!("source {} receives an unexpected down", ctx.pid()));
                }

                self.sink = None;
                if reason == ExitReason::NoConnection {
                    self.epoch += 1;
                    self.first = self.number + 1;
                }
            }
            _ => {}
        }
    }
}

impl Source {
    fn cast(&mut self, sink: Pid, ctx: &Ctx<Self>) {
        let epoch = self.epoch;
        let first = self.first;
        let number = self.number + 1;
        let body = vec![number.to_be_bytes()[7]; body_bytes(number)];
        let note = Note { from: ctx.pid(), epoch, first, number, body };
        if self.node_ctx.system.addr::<Sink>(sink).try_cast(note).is_ok() {
            self.number += 1;
            lock(&self.records).cast.insert(ctx.pid(), self.number);
        }
    }

    fn find_sink(&self, ctx: &mut Ctx<Self>) {
        let named = self.node_ctx.system.named::<Sink>(self.target, NAME);
        let me = ctx.addr();
        ctx.spawn_task(async move {
            let found = named.call(GetPid).timeout(Duration::from_secs(1)).await;
            let _ = me.try_cast(Found(found.map_err(drop)));
        });
    }
}

impl Handler<Found> for Source {
    type Reply = ();

    async fn handle(&mut self, Found(found): Found, ctx: &mut Ctx<Self>) {
        if let Ok(sink) = found {
            self.sink = Some((sink, ctx.monitor(sink)));
            // The numbers of another sink start a new sequence.
            self.first = self.number + 1;
        }
        ctx.send_after(Duration::from_millis(random_in(50..500)), 0);
    }
}

/// Receives the notes of all sources.
struct Sink {
    env: Arc<Environment>,
    records: Arc<Mutex<Records>>,
    sources: BTreeMap<Pid, SourceState>,
    latest: BTreeMap<NodeId, Incarnation>,
}

/// What a sink knows of a source.
struct SourceState {
    epoch: u64,
    number: u64,
    /// `None` after the source has ended.
    monitor: Option<Ref>,
}

impl Actor for Sink {
    type Args = (Arc<Environment>, Arc<Mutex<Records>>);

    async fn init((env, records): Self::Args, _: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        Ok(Self { env, records, sources: BTreeMap::new(), latest: BTreeMap::new() })
    }

    async fn info(&mut self, info: Info, ctx: &mut Ctx<Self>) {
        let Info::Down { monitor, pid, .. } = info else { return };
        match self.sources.get_mut(&pid) {
            Some(state) if state.monitor == Some(monitor) => state.monitor = None,
            _ => self.env.fail(format!("sink {} receives an unexpected down of {pid}", ctx.pid())),
        }
    }

    fn table() -> MessageTable<Self> {
        MessageTable::new().cast::<Note>(1).call::<GetPid>(2)
    }
}

impl Handler<GetPid> for Sink {
    type Reply = Pid;

    async fn handle(&mut self, _: GetPid, ctx: &mut Ctx<Self>) -> Pid {
        ctx.pid()
    }
}

impl Handler<Note> for Sink {
    type Reply = ();

    async fn handle(&mut self, note: Note, ctx: &mut Ctx<Self>) {
        if let Err(broken) = self.check_note(&note) {
            let Note { from, epoch, first, number, .. } = note;
            let note = format!("note {number} of {from}, epoch {epoch} from {first} on");
            self.env.fail(format!("sink {} receives {note}: {broken}", ctx.pid()));
        }

        let state = self.sources.entry(note.from).or_insert(SourceState { epoch: 0, number: 0, monitor: None });
        state.epoch = note.epoch;
        state.number = note.number;
        state.monitor.get_or_insert_with(|| ctx.monitor(note.from));

        let now = self.env.now();
        let mut records = lock(&self.records);
        records.received += 1;
        records.arrived.insert((note.from.node, ctx.pid().node, ctx.pid().incarnation), now);
    }
}

/// Why a sink should not have received a note.
#[derive(Debug, thiserror::Error)]
enum NoteViolation {
    #[error("a note of the later incarnation {latest} was received before")]
    OldIncarnation { latest: Incarnation },
    #[error("it has the body of another note")]
    WrongBody,
    #[error("it was never cast")]
    NeverCast,
    #[error("it is not the first of its epoch")]
    NotFirst,
    #[error("epoch {latest} was received before")]
    OldEpoch { latest: u64 },
    #[error("the end of epoch {epoch} was not reported")]
    MissingDown { epoch: u64 },
    #[error("the end of its epoch was reported before")]
    AfterDown,
    #[error("the one before was {previous}")]
    NotConsecutive { previous: u64 },
}

impl Sink {
    /// Checks the order and the contents of a note.
    fn check_note(&mut self, note: &Note) -> Result<(), NoteViolation> {
        let latest = self.latest.entry(note.from.node).or_insert(note.from.incarnation);
        if note.from.incarnation < *latest {
            return Err(NoteViolation::OldIncarnation { latest: *latest });
        }
        *latest = note.from.incarnation;

        if note.body.len() != body_bytes(note.number)
            || note.body.iter().any(|byte| *byte != note.number.to_be_bytes()[7])
        {
            return Err(NoteViolation::WrongBody);
        }
        if lock(&self.records).cast.get(&note.from).is_none_or(|cast| *cast < note.number) {
            return Err(NoteViolation::NeverCast);
        }

        let Some(state) = self.sources.get(&note.from).filter(|state| state.epoch == note.epoch) else {
            let former = self.sources.get(&note.from);
            return match former {
                _ if note.number != note.first => Err(NoteViolation::NotFirst),
                Some(state) if state.epoch > note.epoch => Err(NoteViolation::OldEpoch { latest: state.epoch }),
                Some(state) if state.monitor.is_some() => Err(NoteViolation::MissingDown { epoch: state.epoch }),
                _ => Ok(()),
            };
        };

        if state.monitor.is_none() {
            return Err(NoteViolation::AfterDown);
        }
        if note.number != state.number + 1 {
            return Err(NoteViolation::NotConsecutive { previous: state.number });
        }
        Ok(())
    }
}
