//! A watcher on each node has children on other nodes, links to them and monitors them. It requests some children from
//! an actor there. Others it starts itself, with a link from the beginning, and it abandons some of these starts.
//!
//! Children end by themselves in different ways, are killed by their watcher, or are lost with their node or the
//! connection to it. Some links and monitors are removed before.
//!
//! Invariants: each monitor reports one `Down`. Each link reports one exit, or none after it was removed. The reason is
//! that of the child's end, or `NoConnection` or `NoProc`. A child receives at most one exit of its watcher. At the
//! end, when all children have ended, no running watcher misses a notification, and no child runs whose start failed or
//! was abandoned.
//!
//! This fails, for example, if the end of a session is not reported to linked processes, if the end of a child is
//! reported both by the child and by the session, or if the reply to a start is lost with its connection and nobody
//! stops the child.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use tiebeam_actor::{Actor, Ctx, ExitReason, Handler, Info, MessageTable, Offer, Pid, Ref};
use tiebeam_wire::NodeId;
use tiebeam_world::lock;

use super::{FinalState, INTENDED_PANIC, Workload};
use crate::environment::Environment;
use crate::node_context::{NodeContext, random_in};

/// The longest lifetime of a child in milliseconds.
const LIFETIME_MS_MAX: u64 = 8_000;
/// How long a notification may be missing at the end, in nanoseconds: the lifetime of a child, and the time to detect a
/// lost connection.
const PENDING_NANOS_MAX: u64 = 15_000_000_000;
/// The largest number of children that a watcher has at once.
const CHILDREN_MAX: usize = 16;
const NAME: &str = "starter";
const CHILD: Offer<Child, StartChild> = Offer::checked("child");
/// The lifetime of a child that is to be stopped early, in milliseconds.
const LONG_LIFETIME_MS: u64 = 30_000;
/// How long a child may run whose watcher doesn't know of it, in nanoseconds: until the connection is considered lost.
const UNKNOWN_NANOS_MAX: u64 = 15_000_000_000;

/// Checks links, monitors and remote starts.
#[derive(Debug, Default)]
pub struct Links {
    records: Arc<Mutex<Records>>,
}

type SharedRecords = Arc<Mutex<Records>>;

#[derive(Debug, Default)]
struct Records {
    /// The exit reason of each child.
    ended: BTreeMap<Pid, ExitReason>,
    /// Pairs of watcher and child without a notification, and when they were linked.
    pending: BTreeMap<(Pid, Pid), u64>,
    notifications: u64,
    /// The number of children that watchers started, and those starts that failed or were abandoned.
    started: u64,
    failed_starts: BTreeSet<u64>,
}

impl Workload for Links {
    fn begin(&self, node_ctx: NodeContext) -> BoxFuture<'static, ()> {
        let records = Arc::clone(&self.records);
        async move {
            let starter = node_ctx
                .system
                .starter()
                .named(NAME)
                .spawn::<ChildStarter>((Arc::clone(&node_ctx.env), Arc::clone(&records)));
            let starter = starter.await.err();
            let env = Arc::clone(&node_ctx.env);
            let for_children = Arc::clone(&records);
            node_ctx.system.offer(&CHILD, move |start| (start, Arc::clone(&env), Arc::clone(&for_children)));
            let watcher = node_ctx.system.spawn::<Watcher>((node_ctx.clone(), records)).await.err();
            if let Some(error) = starter.or(watcher) {
                node_ctx.env.fail(format!("starter or watcher failed to start: {error}"));
            }
        }
        .boxed()
    }

    fn check(&self, final_state: &FinalState) {
        let records = lock(&self.records);
        let now = final_state.env.now();
        let ended = records.ended.len();
        let started = records.started;
        let failed_starts = records.failed_starts.len();
        let starts = format!("{started} remote starts, {failed_starts} of them failed");
        final_state.env.log(
            NodeId(0),
            format!("links: {ended} children ended, {starts}, {} notifications", records.notifications),
        );

        if records.notifications == 0 {
            final_state.env.fail("no link or monitor has ever reported the end of a child".to_owned());
        }
        for ((watcher, child), since) in &records.pending {
            if final_state.is_latest(watcher.node, watcher.incarnation) && since + PENDING_NANOS_MAX < now {
                let ended = records.ended.get(child);
                final_state
                    .env
                    .fail(format!("{watcher} was never notified that {child} ended: {ended:?}, linked at {since}"));
            }
        }
    }
}

/// How a child ends by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Ending {
    Normal,
    Shutdown,
    Other,
    Panic,
}

impl Ending {
    fn random() -> Self {
        [Self::Normal, Self::Shutdown, Self::Other, Self::Panic][usize::try_from(random_in(0..4)).unwrap_or(0)]
    }
}

/// Starts a child.
#[derive(Debug, Serialize, Deserialize)]
struct StartChild {
    lifetime_ms: u64,
    ending: Ending,
    /// Counts the children that watchers start; 0 for children that were requested.
    number: u64,
}

/// The result of a requested start.
struct Started(Result<Pid, ()>);

/// Starts children for watchers on other nodes.
struct ChildStarter {
    env: Arc<Environment>,
    records: SharedRecords,
}

impl Actor for ChildStarter {
    type Args = (Arc<Environment>, SharedRecords);

    async fn init((env, records): Self::Args, _: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        Ok(Self { env, records })
    }

    fn table() -> MessageTable<Self> {
        MessageTable::new().call::<StartChild>(1)
    }
}

impl Handler<StartChild> for ChildStarter {
    type Reply = Option<Pid>;

    async fn handle(&mut self, start: StartChild, ctx: &mut Ctx<Self>) -> Option<Pid> {
        let args = (start, Arc::clone(&self.env), Arc::clone(&self.records));
        ctx.system().spawn::<Child>(args).await.ok().map(|child| child.pid())
    }
}

/// Ends after a while.
struct Child {
    ending: Ending,
    number: u64,
    started_at: u64,
    /// How long its node had been paused before it started, in nanoseconds.
    paused_before: u64,
    me: Pid,
    env: Arc<Environment>,
    records: SharedRecords,
    exits: BTreeMap<Pid, u32>,
}

impl Actor for Child {
    type Args = (StartChild, Arc<Environment>, SharedRecords);

    async fn init((start, env, records): Self::Args, ctx: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        ctx.trap_exit();
        ctx.send_after(Duration::from_millis(start.lifetime_ms), 0);
        let me = ctx.pid();
        let StartChild { ending, number, .. } = start;
        let started_at = env.now();
        let paused_before = env.paused_nanos(me.node);
        Ok(Self { ending, number, started_at, paused_before, me, env, records, exits: BTreeMap::new() })
    }

    async fn info(&mut self, info: Info, ctx: &mut Ctx<Self>) {
        match info {
            Info::Exit { from, .. } => {
                let exits = self.exits.entry(from).or_default();
                *exits += 1;
                if *exits > 1 {
                    self.env.fail(format!("child {} is notified twice that {from} ended", self.me));
                }
            }
            Info::Timer(_) => {
                let reason = match self.ending {
                    Ending::Normal => ExitReason::Normal,
                    Ending::Shutdown => ExitReason::Shutdown,
                    Ending::Other => ExitReason::Other("its life is over".to_owned()),
                    Ending::Panic => ExitReason::Panic(INTENDED_PANIC.to_owned()),
                };

                let paused = self.env.paused_nanos(self.me.node) - self.paused_before;
                let lived = (self.env.now() - self.started_at).saturating_sub(paused);
                if lived > UNKNOWN_NANOS_MAX && lock(&self.records).failed_starts.contains(&self.number) {
                    self.env.fail(format!("child {} still runs, although its start failed or was abandoned", self.me));
                }

                lock(&self.records).ended.insert(self.me, reason.clone());
                assert!(self.ending != Ending::Panic, "{INTENDED_PANIC}");
                ctx.stop(reason);
            }
            _ => {}
        }
    }
}

/// Has children on other nodes, and checks the notifications about their ends.
struct Watcher {
    node_ctx: NodeContext,
    records: SharedRecords,
    children: BTreeMap<Pid, Expected>,
    /// The child whose link was removed last, and when.
    unlinked: Option<(Pid, u64)>,
}

/// The notifications that the end of a child must still cause.
struct Expected {
    down: Option<Ref>,
    exit: bool,
}

impl Watcher {
    /// Returns whether the link to `child` was removed at this moment. An exit that waited in the mailbox is then still
    /// delivered.
    fn was_just_unlinked(&self, child: Pid) -> bool {
        self.unlinked == Some((child, self.node_ctx.env.now()))
    }
}

/// The timer for the next action.
const NEXT_ACTION: u64 = 0;

impl Actor for Watcher {
    type Args = (NodeContext, SharedRecords);

    async fn init((node_ctx, records): Self::Args, ctx: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        ctx.trap_exit();
        ctx.send_after(Duration::from_millis(random_in(1..1000)), NEXT_ACTION);
        Ok(Self { node_ctx, records, children: BTreeMap::new(), unlinked: None })
    }

    async fn info(&mut self, info: Info, ctx: &mut Ctx<Self>) {
        let me = ctx.pid();

        match info {
            Info::Timer(NEXT_ACTION) if self.children.len() < CHILDREN_MAX && random_in(0..3) == 0 => {
                self.start(ctx).await;
                ctx.send_after(Duration::from_millis(random_in(100..900)), NEXT_ACTION);
            }
            Info::Timer(NEXT_ACTION) if self.children.len() < CHILDREN_MAX => self.request_child(ctx),
            Info::Timer(_) => {
                self.disturb(ctx);
                ctx.send_after(Duration::from_millis(random_in(100..900)), NEXT_ACTION);
            }
            Info::Down { monitor, pid, reason } => {
                let is_expected = self
                    .children
                    .get_mut(&pid)
                    .is_some_and(|expected| expected.down.take_if(|due| *due == monitor).is_some());
                self.check_notification(me, pid, &reason, is_expected, "down");
            }
            Info::Exit { from, reason } => {
                let is_expected =
                    self.children.get_mut(&from).is_some_and(|expected| std::mem::take(&mut expected.exit))
                        || self.was_just_unlinked(from);
                self.check_notification(me, from, &reason, is_expected, "exit");
            }
            Info::Timeout => {}
            _ => {}
        }
    }
}

impl Watcher {
    /// Requests a child from another node, and links to it when it has started.
    fn request_child(&mut self, ctx: &mut Ctx<Self>) {
        self.disturb(ctx);
        let start = StartChild { lifetime_ms: random_in(1..LIFETIME_MS_MAX), ending: Ending::random(), number: 0 };
        let named = self.node_ctx.system.named::<ChildStarter>(self.node_ctx.other(), NAME);
        let me = ctx.addr();
        ctx.spawn_task(async move {
            let started = named.call(start).timeout(Duration::from_secs(1)).await;
            let _ = me.try_cast(Started(started.ok().flatten().ok_or(())));
        });
    }

    /// Starts a child on another node, linked to this watcher. Half of the time the watcher abandons the start or kills
    /// the child.
    async fn start(&mut self, ctx: &mut Ctx<Self>) {
        let number = {
            let mut records = lock(&self.records);
            records.started += 1;
            records.started
        };

        let is_ended_early = random_in(0..2) == 0;
        let (lifetime_ms, timeout_ms) =
            if is_ended_early { (LONG_LIFETIME_MS, random_in(0..8)) } else { (random_in(1..LIFETIME_MS_MAX), 1000) };
        let start = ctx.spawn_link_on(
            self.node_ctx.other(),
            &CHILD,
            StartChild { lifetime_ms, ending: Ending::random(), number },
        );

        match tiebeam_world::timeout(Duration::from_millis(timeout_ms), start).await {
            Ok(Ok(child)) => {
                let child = child.pid();
                lock(&self.records).pending.insert((ctx.pid(), child), self.node_ctx.env.now());
                self.children.insert(child, Expected { down: None, exit: true });
                if is_ended_early {
                    ctx.exit(child, ExitReason::Kill);
                }
            }
            Ok(Err(_)) | Err(_) => {
                lock(&self.records).failed_starts.insert(number);
            }
        }
    }

    /// Sometimes kills a child, or removes a link or a monitor.
    fn disturb(&mut self, ctx: &mut Ctx<Self>) {
        let count = self.children.len() as u64;
        let index = usize::try_from(random_in(0..count.max(1))).unwrap_or(0);
        let Some((&child, expected)) = self.children.iter_mut().nth(index) else { return };

        match random_in(0..12) {
            0 => ctx.exit(child, ExitReason::Kill),
            1 if expected.exit => {
                expected.exit = false;
                self.unlinked = Some((child, self.node_ctx.env.now()));
                ctx.unlink(child);
            }
            2 => {
                if let Some(monitor) = expected.down.take() {
                    ctx.demonitor(monitor);
                }
            }
            _ => {}
        }

        self.remove_if_done(ctx.pid(), child);
    }

    /// Checks a notification about the end of a child.
    fn check_notification(&mut self, me: Pid, child: Pid, reason: &ExitReason, is_expected: bool, what: &str) {
        let mut records = lock(&self.records);
        records.notifications += 1;
        let expected = records.ended.get(&child).cloned().unwrap_or(ExitReason::Killed);
        let is_lost = matches!(reason, ExitReason::NoConnection | ExitReason::NoProc | ExitReason::Killed);
        drop(records);

        if !is_expected {
            self.node_ctx.env.fail(format!("{me} receives an unexpected {what} of {child}: {reason:?}"));
        }
        if !is_lost && *reason != expected {
            self.node_ctx.env.fail(format!("{me} receives {what} of {child} with {reason:?} instead of {expected:?}"));
        }
        self.remove_if_done(me, child);
    }

    /// Removes the child if no notification is expected any more.
    fn remove_if_done(&mut self, me: Pid, child: Pid) {
        if self.children.get(&child).is_some_and(|expected| expected.down.is_none() && !expected.exit) {
            self.children.remove(&child);
            lock(&self.records).pending.remove(&(me, child));
        }
    }
}

impl Handler<Started> for Watcher {
    type Reply = ();

    async fn handle(&mut self, Started(started): Started, ctx: &mut Ctx<Self>) {
        if let Ok(child) = started {
            let now = self.node_ctx.env.now();
            lock(&self.records).pending.insert((ctx.pid(), child), now);
            let down = Some(ctx.monitor(child));
            ctx.link(child);
            self.children.insert(child, Expected { down, exit: true });
        }
        ctx.send_after(Duration::from_millis(random_in(100..900)), NEXT_ACTION);
    }
}
