//! The workers, the recorder of starts and ends, and the parent of the root.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use tiebeam_actor::{
    Actor, Addr, CallError, Ctx, DynamicSpec, DynamicSupervisor, ExitReason, Handler, Info, Pid, Starter, Supervisor,
    SupervisorSpec,
};

use crate::processes::text;

/// The state of the recorder.
#[derive(Default)]
pub(super) struct RecorderState {
    pub(super) log: Vec<String>,
    /// The exit reasons of the root that its parent received.
    pub(super) root_exits: Vec<ExitReason>,
    /// How many starts of a label will fail, and how.
    pub(super) failing: BTreeMap<String, (u32, String)>,
    pub(super) current: BTreeMap<String, Pid>,
    /// The last process of each label, whether it still runs or not.
    pub(super) last: BTreeMap<String, Pid>,
    start_counts: BTreeMap<String, u32>,
    names: BTreeMap<Pid, String>,
}

impl RecorderState {
    pub(super) fn name(&self, pid: Pid) -> String {
        self.names.get(&pid).map_or("unknown", String::as_str).to_owned()
    }
}

/// One process records all starts and ends, so that their order is known.
pub(super) struct Recorder(Arc<Mutex<RecorderState>>);

struct Starting(String);

struct Up(String, Pid);

struct Terminating(Pid, ExitReason);

impl Actor for Recorder {
    type Args = Arc<Mutex<RecorderState>>;

    async fn init(recorded: Self::Args, _: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        Ok(Self(recorded))
    }

    async fn info(&mut self, info: Info, _: &mut Ctx<Self>) {
        let Info::Down { pid, reason, .. } = info else { return };
        let mut recorded = self.0.lock().unwrap();
        let line = format!("down {} {}", recorded.name(pid), text(&reason));
        recorded.log.push(line);
        recorded.current.retain(|_, other| *other != pid);
    }
}

impl Handler<Starting> for Recorder {
    type Reply = ();

    async fn handle(&mut self, Starting(id): Starting, _: &mut Ctx<Self>) {
        self.0.lock().unwrap().log.push(format!("starting {id}"));
    }
}

impl Handler<Up> for Recorder {
    /// How the start must fail.
    type Reply = Option<String>;

    async fn handle(&mut self, Up(id, pid): Up, ctx: &mut Ctx<Self>) -> Option<String> {
        let mut recorded = self.0.lock().unwrap();
        if let Some((times, how)) = recorded.failing.get_mut(&id).filter(|(times, _)| *times > 0) {
            *times -= 1;
            let how = how.clone();
            recorded.log.push(format!("fails {id}"));
            return Some(how);
        }
        let start_count = recorded.start_counts.entry(id.clone()).or_default();
        *start_count += 1;
        let name = format!("{id}.{start_count}");
        recorded.log.push(format!("up {name}"));
        recorded.names.insert(pid, name);
        recorded.last.insert(id.clone(), pid);
        recorded.current.insert(id, pid);
        ctx.monitor(pid);
        None
    }
}

impl Handler<Terminating> for Recorder {
    type Reply = ();

    async fn handle(&mut self, Terminating(pid, why): Terminating, _: &mut Ctx<Self>) {
        let mut recorded = self.0.lock().unwrap();
        let line = format!("terminate {} {}", recorded.name(pid), text(&why));
        recorded.log.push(line);
    }
}

pub(super) async fn start_supervisor<S: Actor>(
    starter: Starter,
    id: String,
    spec: S::Args,
    recorder: Addr<Recorder>,
) -> Result<Pid, ExitReason> {
    recorder.call(Starting(id.clone())).await.unwrap();
    let supervisor = starter.spawn::<S>(spec).await?.pid();
    let fails = recorder.call(Up(id, supervisor)).await.unwrap();
    assert_eq!(fails, None, "only workers are made to fail");
    Ok(supervisor)
}

#[derive(Clone)]
pub(super) enum Root {
    Tree(SupervisorSpec),
    Dynamic(DynamicSpec),
}

/// The root's parent.
pub(super) struct RootParent {
    recorded: Arc<Mutex<RecorderState>>,
    recorder: Addr<Recorder>,
    root: Option<Pid>,
}

pub(super) struct Start(pub(super) Root);

pub(super) struct Leave(pub(super) ExitReason);

impl Actor for RootParent {
    type Args = (Arc<Mutex<RecorderState>>, Addr<Recorder>);

    async fn init((recorded, recorder): Self::Args, ctx: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        ctx.trap_exit();
        Ok(Self { recorded, recorder, root: None })
    }

    async fn info(&mut self, info: Info, _: &mut Ctx<Self>) {
        if let Info::Exit { reason, .. } = info {
            self.recorded.lock().unwrap().root_exits.push(reason);
        }
    }
}

impl Handler<Start> for RootParent {
    type Reply = Result<(), ExitReason>;

    async fn handle(&mut self, Start(root): Start, ctx: &mut Ctx<Self>) -> Self::Reply {
        let id = "s0".to_owned();
        let recorder = self.recorder.clone();
        let root = match root {
            Root::Tree(spec) => start_supervisor::<Supervisor>(ctx.starter(), id, spec, recorder).await?,
            Root::Dynamic(spec) => {
                start_supervisor::<DynamicSupervisor<Worker>>(ctx.starter(), id, spec, recorder).await?
            }
        };
        self.root = Some(root);
        Ok(())
    }
}

impl Handler<Leave> for RootParent {
    type Reply = ();

    async fn handle(&mut self, Leave(why): Leave, ctx: &mut Ctx<Self>) {
        ctx.exit(self.root.unwrap(), why);
    }
}

pub(super) struct Worker {
    is_stuck: bool,
    recorder: Addr<Recorder>,
}

pub(super) struct End(pub(super) ExitReason);

pub(super) struct Crash;

/// Panics without printing to stderr.
fn crash() -> ! {
    std::panic::resume_unwind(Box::new("boom"))
}

impl Actor for Worker {
    type Args = (String, bool, bool, Addr<Recorder>);

    async fn init((id, traps, is_stuck, recorder): Self::Args, ctx: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        if traps {
            ctx.trap_exit();
        }
        match recorder.call(Up(id, ctx.pid())).await.unwrap().as_deref() {
            None => Ok(Self { is_stuck, recorder }),
            Some("crash") => crash(),
            Some("ignore") => Err(ExitReason::Ignore),
            Some(_) => Err(ExitReason::Other("not yet".to_owned())),
        }
    }

    async fn terminate(&mut self, why: &ExitReason, ctx: &mut Ctx<Self>) {
        let result: Result<(), CallError> = self.recorder.call(Terminating(ctx.pid(), why.clone())).await;
        result.unwrap();
        if self.is_stuck {
            std::future::pending::<()>().await;
        }
    }
}

impl Handler<End> for Worker {
    type Reply = ();

    async fn handle(&mut self, End(why): End, ctx: &mut Ctx<Self>) {
        // A child is stuck only when its supervisor stops it. Otherwise nobody could end it.
        self.is_stuck = false;
        ctx.stop(why);
    }
}

impl Handler<Crash> for Worker {
    type Reply = ();

    async fn handle(&mut self, _: Crash, _: &mut Ctx<Self>) {
        crash();
    }
}
