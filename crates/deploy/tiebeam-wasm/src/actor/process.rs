//! What an actor keeps outside its module, and so through upgrades, and the requests by which the module changes that.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use serde_json::json;
use tiebeam_actor::{CallError, Ctx, Encoded, ExitReason, Info, Pid, Ref, ReplyTo, TimerId};
use tiebeam_wire::codec::VALUE_BYTES_MAX;

use super::{JsonReply, ModuleActor, Start, spawn};
use crate::abi::{Answer, ClusterRequest, Request, Returned, answer};
use crate::error::{Denied, SandboxError};
use crate::members::Membership;
use crate::release::Release;
use crate::sandbox::Serve;

/// The most timers, monitors and deferred calls of an actor, each. An actor with more crashes.
const OPEN_MAX: usize = 65_000;

/// A node that is short of memory takes no larger messages from a module. They would wait outside of its limits.
const OVERLOADED_BYTES_MAX: usize = 4096;
const OVERLOADED_PAUSE: Duration = Duration::from_millis(50);

pub(super) struct Process {
    pub(super) membership: Membership,
    pub(super) release: Arc<Release>,
    pub(super) name: Option<String>,
    /// The number of the last call or timer.
    last_id: u64,
    /// The call that is being handled, with its number.
    caller: Option<(u64, Caller)>,
    deferred: BTreeMap<u64, Caller>,
    /// The timers by number, each with the module's tag.
    timers: BTreeMap<u64, (TimerId, u64)>,
    monitors: BTreeSet<Ref>,
    /// Why the module wants to stop. It takes effect when the handler returns, since a crash before counts instead.
    stop: Option<Box<ExitReason>>,
}

pub(super) enum Caller {
    Encoded(ReplyTo<Vec<u8>>),
    Json(ReplyTo<JsonReply>),
}

/// Serves the requests of a handler.
pub(super) struct Requests<'a> {
    pub(super) process: &'a mut Process,
    pub(super) ctx: &'a mut Ctx<ModuleActor>,
}

impl Caller {
    fn reply(self, reply: Vec<u8>) {
        match self {
            Self::Encoded(caller) => caller.send(reply),
            Self::Json(caller) => caller.send(Ok(reply)),
        }
    }

    fn is_waiting(&self) -> bool {
        match self {
            Self::Encoded(caller) => caller.is_awaited(),
            Self::Json(caller) => caller.is_awaited(),
        }
    }
}

impl Process {
    pub(super) fn new(membership: Membership, release: Arc<Release>, name: Option<String>) -> Self {
        Self {
            membership,
            release,
            name,
            last_id: 0,
            caller: None,
            deferred: BTreeMap::new(),
            timers: BTreeMap::new(),
            monitors: BTreeSet::new(),
            stop: None,
        }
    }

    /// Returns the number by which the module knows the call.
    pub(super) fn begin_call(&mut self, caller: Caller) -> u64 {
        self.last_id += 1;
        self.caller = Some((self.last_id, caller));
        self.last_id
    }

    pub(super) fn end_call(&mut self, returned: Returned) -> Result<(), SandboxError> {
        let Some((id, caller)) = self.caller.take() else { return Ok(()) };
        match (returned, caller) {
            (Returned::Done(reply), caller) => caller.reply(reply),
            (Returned::Refused(reason), Caller::Json(caller)) => caller.send(Err(reason)),
            (Returned::Refused(reason), Caller::Encoded(caller)) => {
                self.release.environment.log(&format!("tiebeam: {self} has refused a message: {reason}"));
                caller.refuse(CallError::Incompatible);
            }
            (Returned::Deferred, caller) => {
                self.deferred.insert(id, caller);
                if self.deferred.len() > OPEN_MAX {
                    self.deferred.retain(|_, caller| caller.is_waiting());
                }
                return check_open(self.deferred.len(), "calls without a reply");
            }
        }
        Ok(())
    }

    /// Returns a notification as the module knows it.
    pub(super) fn translate(&mut self, info: Info) -> Option<Info> {
        match &info {
            Info::Timer(id) => return self.timers.remove(id).map(|(_, tag)| Info::Timer(tag)),
            Info::Down { monitor, .. } => _ = self.monitors.remove(monitor),
            _ => {}
        }
        Some(info)
    }

    /// Stops the actor if the handler that has returned asked for that.
    pub(super) fn end_handler(&mut self, ctx: &mut Ctx<ModuleActor>) {
        let Some(reason) = self.stop.take() else { return };
        if reason.is_abnormal() {
            self.release.record_crash(self, &reason.to_string());
        }
        ctx.stop(*reason);
    }

    pub(super) fn crash(&self, error: &SandboxError) -> ExitReason {
        let reason = error.to_string();
        self.release.record_crash(self, &reason);
        ExitReason::Panic(reason)
    }

    fn take_caller(&mut self, id: u64) -> Option<Caller> {
        self.caller
            .take_if(|(current, _)| *current == id)
            .map(|(_, caller)| caller)
            .or_else(|| self.deferred.remove(&id))
    }
}

/// Writes such as `Counter <n4.i1.87>`.
impl fmt::Display for Process {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.name.as_deref().unwrap_or("the instance"), self.membership.pid)
    }
}

fn check_open(count: usize, what: &'static str) -> Result<(), SandboxError> {
    if count <= OPEN_MAX { Ok(()) } else { Err(SandboxError::TooManyOpen { limit: OPEN_MAX, what }) }
}

impl Serve for Requests<'_> {
    fn serve(&mut self, request: Request, body: Vec<u8>) -> BoxFuture<'_, Result<Answer, SandboxError>> {
        Box::pin(async move {
            match request {
                Request::Sleep(ms) => tiebeam_world::sleep(Duration::from_millis(ms)).await,
                Request::Spawn { actor, link } => return Ok(self.spawn(actor, link, body).await),
                Request::Call { to, tag, timeout_ms } => {
                    return Ok(self.call(to, Encoded { tag, body }, timeout_ms).await);
                }
                Request::Cast { to, tag, wait } => return self.cast(to, Encoded { tag, body }, wait).await,
                Request::Cluster(request) => return Ok(self.ask_cluster(request, body).await),
                request => return self.serve_at_once(request, body),
            }
            Ok(answer(()))
        })
    }
}

impl Requests<'_> {
    fn serve_at_once(&mut self, request: Request, body: Vec<u8>) -> Result<Answer, SandboxError> {
        match request {
            Request::Pid => return Ok(answer(self.ctx.pid())),
            Request::Stop(reason) => _ = self.process.stop.get_or_insert_with(|| Box::new(reason)),
            Request::TrapExit(true) => self.ctx.trap_exit(),
            Request::TrapExit(false) => self.ctx.untrap_exit(),
            Request::Link(pid) => self.permit_signal(pid).map(|()| self.ctx.link(pid))?,
            Request::Unlink(pid) => self.ctx.unlink(pid),
            Request::Exit { pid, reason } => self.permit_signal(pid).map(|()| self.ctx.exit(pid, reason))?,
            Request::Monitor(pid) => {
                self.permit_signal(pid).and_then(|()| check_open(self.process.monitors.len() + 1, "monitors"))?;

                let monitor = self.ctx.monitor(pid);
                self.process.monitors.insert(monitor);
                return Ok(answer(monitor));
            }
            Request::Demonitor(monitor) => {
                self.process.monitors.remove(&monitor);
                self.ctx.demonitor(monitor);
            }
            Request::SendAfter { ms, tag } => {
                let Process { timers, last_id, .. } = self.process;
                check_open(timers.len() + 1, "timers")?;

                *last_id += 1;
                timers.insert(*last_id, (self.ctx.send_after(Duration::from_millis(ms), *last_id), tag));
                return Ok(answer(*last_id));
            }
            Request::CancelTimer(id) => {
                return Ok(answer(
                    self.process.timers.remove(&id).is_some_and(|(timer, _)| self.ctx.cancel_timer(timer)),
                ));
            }
            Request::SetTimeout(ms) => self.ctx.set_timeout(Duration::from_millis(ms)),
            Request::Reply(id) => {
                if let Some(caller) = self.process.take_caller(id) {
                    caller.reply(body);
                }
            }
            Request::DropReply(id) => drop(self.process.take_caller(id)),
            Request::Instances(service) => {
                let Process { membership, release, .. } = &*self.process;
                if !release.grants.services.contains(&service) {
                    return Ok(Err(self.refuse(Denied::new("reach the service", &service, "services")).into()));
                }

                return Ok(answer(membership.members.instances(release, &service)));
            }
            request => return self.process.release.serve_plain(&request, &body),
        }

        Ok(answer(()))
    }

    async fn spawn(&mut self, name: String, link: bool, args: Vec<u8>) -> Answer {
        if self.ctx.system().is_overloaded() {
            return Err(json!(ExitReason::other("the node is short of memory or file handles")));
        }
        let starter = if link { self.ctx.starter() } else { self.ctx.system().starter() };
        // The arguments have the types of the starter's code, so the new actor begins with that too.
        let members = Arc::clone(&self.process.membership.members);
        let release = Arc::clone(&self.process.release);
        let started = spawn(starter, Start { members, release, name: Some(name), args }).await;
        started.map_or_else(|reason| Err(json!(reason)), answer)
    }

    async fn call(&mut self, to: Pid, message: Encoded, timeout_ms: u32) -> Answer {
        self.permit_message(to, &message).map_err(|error| json!(error))?;
        let reply = self.ctx.system().call_encoded(to, message, Duration::from_millis(timeout_ms.into()));
        reply.await.map_err(|error| json!(error))
    }

    async fn cast(&mut self, to: Pid, message: Encoded, wait: bool) -> Result<Answer, SandboxError> {
        let is_own = to == self.ctx.pid();
        while wait && message.body.len() > OVERLOADED_BYTES_MAX && self.ctx.system().is_overloaded() {
            tiebeam_world::sleep(OVERLOADED_PAUSE).await;
        }

        let sent = match self.permit_message(to, &message) {
            Ok(()) if wait && !is_own => {
                self.ctx.system().cast_encoded(to, message).await;
                Ok(())
            }
            permitted => permitted.and_then(|()| self.ctx.system().try_cast_encoded(to, message)),
        };

        match sent {
            // Waiting would never end, and the sender takes the message for sent.
            Err(CallError::Overloaded) if wait => Err(SandboxError::OwnMailboxFull),
            Err(CallError::TooLarge) if wait => Err(SandboxError::CastTooLarge),
            sent => Ok(sent.map_or_else(|error| Err(json!(error)), answer)),
        }
    }

    async fn ask_cluster(&mut self, request: ClusterRequest, body: Vec<u8>) -> Answer {
        self.process.release.permit(&request).map_err(|reason| self.refuse(reason))?;
        self.process.release.environment.request(request, body).await
    }

    /// An actor that the module may not reach doesn't exist for it.
    fn permit_message(&self, to: Pid, message: &Encoded) -> Result<(), CallError> {
        match message.body.len() {
            _ if !self.process.membership.members.may_reach(&self.process.release, to) => {
                _ = self.permit_signal(to).map_err(|reason| self.refuse(reason));
                Err(CallError::NoProc)
            }
            bytes if bytes > VALUE_BYTES_MAX => Err(CallError::TooLarge),
            bytes if bytes > OVERLOADED_BYTES_MAX && self.ctx.system().is_overloaded() => Err(CallError::Overloaded),
            _ => Ok(()),
        }
    }

    /// A member that has ended can't be told from other actors that have, and a signal harms none of them.
    fn permit_signal(&self, to: Pid) -> Result<(), SandboxError> {
        let own = self.ctx.pid();
        let has_ended = || (to.node, to.incarnation) == (own.node, own.incarnation) && !self.ctx.system().is_alive(to);
        if self.process.membership.members.may_reach(&self.process.release, to) || has_ended() {
            return Ok(());
        }
        Err(SandboxError::Unreachable(to))
    }

    /// Logs a refusal, since the module may ignore it.
    fn refuse(&self, reason: impl fmt::Display) -> String {
        self.process.release.environment.log(&format!("tiebeam: {reason}"));
        reason.to_string()
    }
}
