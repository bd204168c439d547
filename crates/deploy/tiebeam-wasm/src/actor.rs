//! The process of an actor whose code is in a module.

mod process;

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tiebeam_actor::{Actor, Ctx, Deferred, Encoded, ExitReason, Handler, Info, MessageTable, Pid, ReplyTo, Starter};
use tiebeam_world::{lock, now};

use self::process::{Caller, Process, Requests};
use crate::abi::{self, Event, Returned};
use crate::error::{MigrationError, SandboxError, UpgradeFailure};
use crate::members::Members;
use crate::release::{Release, WithoutEffects};
use crate::sandbox::Sandbox;

/// The sandboxes that new actors leave to upgrades and to durable actors.
const SANDBOXES_SPARE: usize = 128;

pub(crate) struct ModuleActor {
    /// `None` after a crash, and for the first actor of a module that has only durable ones.
    sandbox: Option<Sandbox>,
    process: Process,
}

pub(crate) struct Start {
    pub(crate) members: Arc<Members>,
    pub(crate) release: Arc<Release>,
    /// The name of the actor in its module; `None` for an actor without code.
    pub(crate) name: Option<String>,
    /// The arguments in JSON.
    pub(crate) args: Vec<u8>,
}

/// A call in JSON, such as `{"add": 5}`.
pub(crate) struct JsonCall(pub(crate) Vec<u8>);

/// The reply to a call in JSON, or why the actor takes no such call.
pub type JsonReply = Result<Vec<u8>, String>;

/// Moves an actor's state into a sandbox of another release.
pub(crate) struct Swap {
    pub(crate) release: Arc<Release>,
    pub(crate) sandbox: Sandbox,
    pub(crate) upgrade: u64,
}

/// The time for which the actor has paused, and the sandbox that it no longer needs. Freeing that takes time too.
pub(crate) struct Swapped(pub(crate) Duration, #[expect(dead_code, reason = "it is only dropped")] Option<Sandbox>);

/// Starts an actor. Actors start others, so the type of this future must be named.
pub(crate) fn spawn(mut starter: Starter, start: Start) -> BoxFuture<'static, Result<Pid, ExitReason>> {
    if let Some(deadline) = start.members.deadline.clone() {
        starter = starter.until(deadline);
    }
    Box::pin(async move { Ok(starter.spawn::<ModuleActor>(start).await?.pid()) })
}

impl Actor for ModuleActor {
    type Args = Start;

    async fn init(Start { members, release, name, args }: Start, ctx: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        let membership = members.join(ctx.pid(), Arc::clone(&release)).ok_or(ExitReason::Shutdown)?;
        let mut process = Process::new(membership, Arc::clone(&release), name);
        let Some(name) = &process.name else { return Ok(Self { sandbox: None, process }) };

        let unknown = || ExitReason::Other(format!("the module has no actor {name}; hint: add it to tiebeam::export!"));
        let (index, _) = release.find(name).ok_or_else(unknown)?;
        let mut sandbox = Box::pin(release.sandbox(SANDBOXES_SPARE)).await.map_err(ExitReason::other)?;

        match sandbox.call(Event::Start(index), args, &mut Requests { process: &mut process, ctx }).await {
            Ok(Returned::Refused(reason)) => Err(serde_json::from_str(&reason).unwrap_or(ExitReason::Other(reason))),
            Ok(_) => {
                process.end_handler(ctx);
                Ok(Self { sandbox: Some(sandbox), process })
            }
            Err(error) => Err(process.crash(&error)),
        }
    }

    async fn info(&mut self, info: Info, ctx: &mut Ctx<Self>) {
        if let Some(info) = self.process.translate(info).as_ref().and_then(abi::info) {
            self.run(Event::Info, info.to_string().into_bytes(), ctx).await;
        }
    }

    async fn terminate(&mut self, reason: &ExitReason, ctx: &mut Ctx<Self>) {
        self.run(Event::Terminate, serde_json::json!(reason).to_string().into_bytes(), ctx).await;
    }

    fn format_status(&self) -> Option<String> {
        Some(self.process.to_string())
    }

    fn table() -> MessageTable<Self> {
        MessageTable::new().encoded()
    }
}

impl Deferred<Encoded> for ModuleActor {
    type Reply = Vec<u8>;

    async fn handle_call(&mut self, Encoded { tag, body }: Encoded, reply_to: ReplyTo<Vec<u8>>, ctx: &mut Ctx<Self>) {
        let call = self.process.begin_call(Caller::Encoded(reply_to));
        self.handle(Event::Message { tag, call }, body, ctx).await;
    }
}

impl Deferred<JsonCall> for ModuleActor {
    type Reply = JsonReply;

    async fn handle_call(&mut self, JsonCall(json): JsonCall, reply_to: ReplyTo<JsonReply>, ctx: &mut Ctx<Self>) {
        let call = self.process.begin_call(Caller::Json(reply_to));
        self.handle(Event::Json { call }, json, ctx).await;
    }
}

impl Handler<Swap> for ModuleActor {
    type Reply = Result<Swapped, UpgradeFailure>;

    async fn handle(&mut self, Swap { release, mut sandbox, upgrade }: Swap, _: &mut Ctx<Self>) -> Self::Reply {
        let began = now();
        let migrated = self.migrate(&release, &mut sandbox).await;
        migrated.map_err(|cause| UpgradeFailure::Migration { actor: self.process.to_string(), cause })?;

        let membership = &self.process.membership;
        let mut members = lock(&membership.members.state);
        if members.upgrade != upgrade {
            return Err(UpgradeFailure::Superseded);
        }
        members.releases.insert(membership.pid, Arc::clone(&release));
        drop(members);

        self.process.release = release;
        let old = self.sandbox.as_mut().map(|old| std::mem::replace(old, sandbox));
        Ok(Swapped(now().since(began), old))
    }
}

impl ModuleActor {
    async fn handle(&mut self, event: Event, input: Vec<u8>, ctx: &mut Ctx<Self>) {
        let returned = match self.process.name {
            Some(_) => self.run(event, input, ctx).await,
            None => {
                Some(Returned::Refused("its module has only durable actors; hint: tiebeam durable call".to_owned()))
            }
        };
        if let Some(Err(error)) = returned.map(|returned| self.process.end_call(returned)) {
            self.crash(&error, ctx);
        }
    }

    /// Calls the module, and stops the actor if that crashes.
    async fn run(&mut self, event: Event, input: Vec<u8>, ctx: &mut Ctx<Self>) -> Option<Returned> {
        let returned =
            self.sandbox.as_mut()?.call(event, input, &mut Requests { process: &mut self.process, ctx }).await;
        returned.inspect(|_| self.process.end_handler(ctx)).map_err(|error| self.crash(&error, ctx)).ok()
    }

    /// The caller stays in the process, and so gets the reason of the exit.
    fn crash(&mut self, error: &SandboxError, ctx: &mut Ctx<Self>) {
        self.sandbox = None;
        ctx.stop(self.process.crash(error));
    }

    /// An export only reads the state, so the old code can continue even if that traps.
    async fn migrate(&mut self, to: &Release, sandbox: &mut Sandbox) -> Result<(), MigrationError> {
        let (Some(old), Some(name)) = (&mut self.sandbox, &self.process.name) else {
            return if to.description.actors.is_empty() { Ok(()) } else { Err(MigrationError::NoFirstActor) };
        };
        let (index, version) = to.find(name).ok_or(MigrationError::UnknownActor)?;

        let done = |returned| match returned {
            Returned::Done(output) => Ok(output),
            Returned::Refused(reason) => Err(MigrationError::Refused { reason }),
            Returned::Deferred => Err(MigrationError::NoResult),
        };
        let state = done(old.export(version, &to.limits, &mut WithoutEffects(&self.process.release)).await?)?;
        done(sandbox.call(Event::Import(index), state, &mut WithoutEffects(to)).await?).map(drop)
    }
}
