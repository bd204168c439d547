use std::cell::Cell as ThreadCell;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::caller_span::CallerSpan;
use crate::process::Process;
use crate::raw::actor_cell::{ActorCell, Initialize};
use crate::raw::oneshot::channel;
use crate::relations::RemoteSpawner;
use crate::signal::Signal;
use crate::turn::ProcessState;
use crate::{Actor, Addr, Ctx, Deadline, ExitKind, ExitReason, Overflow, Pid, System};

/// Configures and starts actors. Actors started through [`Ctx::starter`](crate::Ctx::starter) or by a supervisor are
/// linked to that parent.
///
/// ```
/// # use tiebeam_actor::{Agent, ExitReason, System};
/// # async fn example(system: System) -> Result<(), ExitReason> {
/// let hits = system.starter().named("hits").mailbox_messages_max(100).spawn::<Agent<u64>>(0).await?;
/// assert_eq!(system.whereis("hits"), Some(hits.pid()));
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct Starter {
    system: System,
    parent: Option<Arc<dyn Process>>,
    name: Option<String>,
    mailbox_messages_max: u32,
    overflow: Overflow,
    deadline: Option<Deadline>,
    remote_spawner: Option<Box<RemoteSpawner>>,
}

impl Starter {
    pub(crate) fn new(system: System, parent: Option<Arc<dyn Process>>) -> Self {
        let mailbox_messages_max = system.config().mailbox_messages_max;
        let overflow = Overflow::default();
        Self { system, parent, name: None, mailbox_messages_max, overflow, deadline: None, remote_spawner: None }
    }

    /// Registers the actor under this name before its `init` runs. The start fails if the name is taken.
    #[must_use]
    pub fn named(self, name: impl Into<String>) -> Self {
        Self { name: Some(name.into()), ..self }
    }

    /// Limits the number of messages that wait for the actor. The minimum is 1.
    #[must_use]
    pub fn mailbox_messages_max(self, limit: u32) -> Self {
        Self { mailbox_messages_max: limit.max(1), ..self }
    }

    /// Selects what happens to messages when the actor's mailbox is full. Default [`Overflow::Block`].
    #[must_use]
    pub fn overflow(self, overflow: Overflow) -> Self {
        Self { overflow, ..self }
    }

    /// Ends the actor when `deadline` has passed; see [`Deadline`].
    #[must_use]
    pub fn until(self, deadline: Deadline) -> Self {
        Self { deadline: Some(deadline), ..self }
    }

    pub(crate) fn parent(&self) -> Option<Pid> {
        self.parent.as_ref().map(|parent| parent.pid())
    }

    /// Attaches the actor to the process on another node that requested it.
    pub(crate) fn requested_by(self, remote_spawner: Option<Box<RemoteSpawner>>) -> Self {
        Self { remote_spawner, ..self }
    }

    /// Returns the system in which the actors are started.
    #[must_use]
    pub const fn system(&self) -> &System {
        &self.system
    }

    /// Starts an actor and waits until its `init` returns. The link to the parent exists before `init` runs. Dropping
    /// the future before `init` returns stops the actor.
    ///
    /// # Errors
    /// The reason why `init` failed. It is reported only here. The process has ended and its name is free.
    pub async fn spawn<A: Actor>(self, args: A::Args) -> Result<Addr<A>, ExitReason> {
        self.spawn_with(Init(args)).await
    }

    pub(crate) async fn spawn_with<A: Actor>(self, initializer: impl Initialize<A>) -> Result<Addr<A>, ExitReason> {
        tiebeam_world::consume_budget().await;

        let (started, start) = channel();
        let parent = self.parent();
        let mailbox = (self.mailbox_messages_max, self.overflow);
        let state = ProcessState::new(started, self.deadline.clone());
        let cell = ActorCell::<A>::new(self.system.clone(), parent, mailbox, initializer, state);
        if let Err(reason) = self.admit(Arc::<ActorCell<A>>::clone(&cell)) {
            cell.abandon();
            return Err(reason);
        }

        let parent_link = ParentLink::new(self.parent, Arc::<ActorCell<A>>::clone(&cell));
        if let Some(remote_spawner) = self.remote_spawner {
            attach_to_spawner(&*cell, remote_spawner);
        }

        run_first_turn(&cell);
        let result = start.await.unwrap_or(Err(ExitReason::NoProc));
        parent_link.conclude(result.is_ok());
        result.map(|()| Addr::of(cell))
    }

    /// Adds a process to the process table and registers its name.
    fn admit(&self, process: Arc<dyn Process>) -> Result<(), ExitReason> {
        let pid = process.pid();
        self.system.insert_process(process)?;
        let Some(name) = &self.name else { return Ok(()) };
        self.system.register(name.as_str(), pid).map_err(|error| {
            self.system.remove_process(pid);
            ExitReason::Other(error.to_string())
        })?;

        // If only its name were taken back, each further attempt would leave one more actor behind.
        tiebeam_world::undo::record("named actor", || {
            let system = self.system.clone();
            async move {
                system.exit(pid, ExitReason::Kill);
                system.wait(pid).await;
            }
        });
        Ok(())
    }
}

impl System {
    /// Starts an actor and waits until its `init` returns. Dropping the future before that stops the actor.
    ///
    /// # Errors
    /// The reason why `init` failed. The process has ended and its name is free.
    pub fn spawn<A: Actor>(&self, args: A::Args) -> impl Future<Output = Result<Addr<A>, ExitReason>> + Send + use<A> {
        self.starter().spawn(args)
    }

    /// Returns a [`Starter`], to set a name or a mailbox limit.
    #[must_use]
    pub fn starter(&self) -> Starter {
        Starter::new(self.clone(), None)
    }
}

impl<A: Actor> Ctx<A> {
    /// Starts an actor that is linked to this one, and waits until its `init` returns.
    ///
    /// # Errors
    /// The reason why `init` failed. No exit signal reports it again.
    pub fn spawn_link<B: Actor>(
        &self,
        args: B::Args,
    ) -> impl Future<Output = Result<Addr<B>, ExitReason>> + Send + use<A, B> {
        self.starter().spawn(args)
    }

    /// Returns a [`Starter`] for actors that are linked to this one, to set a name or a mailbox limit.
    #[must_use]
    pub fn starter(&self) -> Starter {
        Starter::new(self.system().clone(), Some(self.process()))
    }
}

struct Init<A: Actor>(A::Args);

impl<A: Actor> Initialize<A> for Init<A> {
    fn initialize(self, ctx: &mut Ctx<A>) -> impl Future<Output = Result<A, ExitReason>> + Send {
        A::init(self.0, ctx)
    }
}

/// Creates the child's end of its relations to the process on another node that requested it, before the child runs.
fn attach_to_spawner(child: &dyn Process, spawner: Box<RemoteSpawner>) {
    child.flags().has_remote_relations.store(true, Ordering::SeqCst);
    child.with_relations(|relations| {
        // Link even if none was requested: the process must not outlive the connection before the spawner knows of it.
        relations.links.linked(spawner.pid);
        if spawner.is_monitored {
            relations.watchers.insert(spawner.call, spawner.pid);
        }
        relations.remote_spawner = Some(spawner);
    });
}

/// How deeply first turns may be nested on one stack.
const NESTED_STARTS_MAX: u32 = 8;

/// Runs the first turn of a process on this thread, because the starter waits for it anyway. Schedules it instead if
/// the stack would grow too deep, or if the starter runs within a span, which the new actor might never leave.
fn run_first_turn<A: Actor>(cell: &Arc<ActorCell<A>>) {
    thread_local! {
        static NESTED: ThreadCell<u32> = const { ThreadCell::new(0) };
    }
    cell.system.start_workers();
    let nested = NESTED.get();
    if nested >= NESTED_STARTS_MAX || CallerSpan::may_exist() && CallerSpan::current().is_some() {
        return cell.schedule_first_turn();
    }
    NESTED.set(nested + 1);
    cell.take_turn(|turn, cx| turn.run_first(cx));
    NESTED.set(nested);
}

impl fmt::Debug for Starter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parent = self.parent();
        f.debug_struct("Starter").field("parent", &parent).field("name", &self.name).finish_non_exhaustive()
    }
}

/// The link between parent and child during a start. It is created before the child runs, and removed if the start
/// fails or is abandoned: the starter learns that from the result, so no exit signal must report it again.
struct ParentLink {
    parent: Option<Arc<dyn Process>>,
    /// `Some` until the start has succeeded or failed.
    child: Option<Arc<dyn Process>>,
}

impl ParentLink {
    fn new(parent: Option<Arc<dyn Process>>, child: Arc<dyn Process>) -> Self {
        if let Some(parent) = &parent {
            parent.with_relations(|relations| relations.links.link(child.pid()));
            child.with_relations(|relations| relations.links.link(parent.pid()));
            // A starter may outlive its parent. The parent has then already notified its links and won't do so again.
            if parent.exit_reason().is_some() {
                let from = parent.pid();
                let _ = child.signal(Signal::Exit { from, reason: ExitReason::NoProc, kind: ExitKind::Broken });
            }
        }
        Self { parent, child: Some(child) }
    }

    fn conclude(mut self, has_started: bool) {
        let child = self.child.take();
        if let (Some(parent), Some(child), false) = (&self.parent, child, has_started) {
            parent.with_relations(|relations| relations.links.forget(child.pid()));
        }
    }
}

impl Drop for ParentLink {
    /// The starter no longer waits.
    fn drop(&mut self) {
        let Some(child) = self.child.take() else { return };
        if let Some(parent) = &self.parent {
            // The parent is ending. The link reports its true exit reason to the child.
            if parent.flags().is_exiting.load(Ordering::Relaxed) {
                return;
            }
            let unlinked = parent.with_relations(|relations| relations.links.unlink(child.pid()));
            if let Some(id) = unlinked {
                let _ = child.signal(Signal::Unlink { from: parent.pid(), id });
            }
        }
        let _ = child.signal(Signal::Stop { reason: ExitReason::Shutdown });
    }
}
