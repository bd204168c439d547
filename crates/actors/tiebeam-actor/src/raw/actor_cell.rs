//! The process of an actor: mailbox, relations and flags, which all threads access, and the part that only its own
//! turns access: the actor, its context, and the future of the current handler.
//!
//! Invariants: the run state ensures that at most one [`Turn`] of a process exists. While a future is pending, it has
//! exclusive access to the actor and the context, from which it borrows. It is dropped before either of them is
//! accessed again. Neither is ever moved, because a process lives in an `Arc`. The fields on which this depends are
//! private to this module.

use std::cell::UnsafeCell;
use std::future::Future;
use std::mem::ManuallyDrop;
use std::sync::atomic::{AtomicU32, AtomicU64};
use std::sync::{Arc, Mutex, OnceLock};
use std::task::{Context, Poll, Wake, Waker};

use super::block_pool::SpareBlock;
use super::current;
use super::envelope::{CurrentMessage, Envelope, Message};
use super::handler_future::{HandlerFuture, HandlerPoll};
use super::mailbox::Mailbox;
use super::run_state::RunState;
use super::runnable::Runnable;
use crate::credits::Credits;
use crate::panic::contain_panic;
use crate::process::{Process, ProcessFlags};
use crate::relations::Relations;
use crate::turn::ProcessState;
use crate::{Actor, Ctx, ExitReason, Overflow, Pid, System, scheduler};

/// The process of one actor.
pub(crate) struct ActorCell<A: Actor> {
    pub(crate) mailbox: Mailbox<Envelope<A>>,
    pub(crate) credits: Credits,
    run_state: RunState,
    pub(crate) flags: ProcessFlags,
    /// Number of handled messages. Only the process's own turns write it.
    pub(crate) handled: AtomicU64,
    /// Credits of messages that were taken from the mailbox and not yet returned. Only the process's own turns write
    /// it.
    pub(crate) unreturned_credits: AtomicU32,
    pub(crate) system: System,
    pub(crate) serial: u64,
    /// The serial of the parent; 0 if the process has none on this node.
    pub(crate) parent: u64,
    pub(crate) relations: Mutex<Option<Box<Relations>>>,
    pub(crate) exit_reason: OnceLock<Box<ExitReason>>,
    pub(crate) current_message: CurrentMessage<A>,
    turn_cell: TurnCell<A>,
}

/// `None` before the process has begun and after it has ended.
struct TurnCell<A: Actor>(UnsafeCell<Option<TurnData<A>>>);

struct TurnData<A: Actor> {
    /// Borrows from the actor and the context. Declared first, so that it is dropped first.
    future: Option<HandlerFuture>,
    actor: Option<A>,
    ctx: Ctx<A>,
    /// Why `init` failed.
    init_error: Option<Box<ExitReason>>,
    state: ProcessState<Envelope<A>>,
    timer: current::TimerSlot,
}

// SAFETY: all contents are `Send`, and only a turn accesses them, of which there is at most one at a time.
unsafe impl<A: Actor> Sync for TurnCell<A> {}

/// What to do with the process after a turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TurnOutcome {
    /// Let it sleep until it is woken.
    Sleep,
    /// Schedule it again.
    Reschedule,
    /// Nothing; it has ended.
    Ended,
}

/// Exclusive access to the part of a process that only its turns access, for the duration of one turn.
pub(crate) struct Turn<'a, A: Actor> {
    pub(crate) cell: &'a Arc<ActorCell<A>>,
    data: *mut TurnData<A>,
    /// Memory for the futures of handlers, which run one after the other.
    spare_block: SpareBlock,
}

impl<A: Actor> ActorCell<A> {
    /// Creates a process that has not run yet. Its first turn runs `initializer`.
    pub(crate) fn new(
        system: System,
        parent: Option<Pid>,
        (mailbox_messages_max, overflow): (u32, Overflow),
        initializer: impl Initialize<A>,
        state: ProcessState<Envelope<A>>,
    ) -> Arc<Self> {
        let serial = system.next_pid().serial;
        let cell = Arc::new(Self {
            mailbox: Mailbox::new(),
            credits: Credits::new(mailbox_messages_max, overflow),
            run_state: RunState::new(),
            flags: ProcessFlags::default(),
            handled: AtomicU64::new(0),
            unreturned_credits: AtomicU32::new(0),
            system,
            serial,
            parent: parent.map_or(0, |parent| parent.serial),
            relations: Mutex::default(),
            exit_reason: OnceLock::new(),
            current_message: CurrentMessage::none(),
            turn_cell: TurnCell(UnsafeCell::new(None)),
        });

        let data = TurnData {
            future: None,
            actor: None,
            ctx: Ctx::new(Arc::clone(&cell)),
            init_error: None,
            state,
            timer: current::TimerSlot::default(),
        };

        let slot = cell.turn_cell.0.get();
        // SAFETY: no other thread knows of the process yet.
        let data: *mut TurnData<A> = unsafe { (*slot).insert(data) };

        // SAFETY: the future that borrows these fields is dropped before them, and has exclusive access until then.
        let (ctx, actor, init_error) = unsafe { (&mut (*data).ctx, &mut (*data).actor, &mut (*data).init_error) };
        let init = async move {
            match initializer.initialize(ctx).await {
                Ok(created) => *actor = Some(created),
                Err(reason) => *init_error = Some(Box::new(reason)),
            }
        };
        // SAFETY: the borrowed fields are not moved, and nobody else accesses them before the future is dropped.
        unsafe { (*data).future = Some(HandlerFuture::new(init)) };
        cell
    }

    /// Runs a turn of the process, as part of its actor.
    pub(crate) fn take_turn(self: &Arc<Self>, run: fn(&mut Turn<'_, A>, &mut Context<'_>) -> TurnOutcome) {
        if !self.run_state.begin_turn() {
            return;
        }

        // SAFETY: the waker borrows the caller's reference count. `ManuallyDrop` keeps it from being released.
        let waker = ManuallyDrop::new(Waker::from(unsafe { Arc::from_raw(Arc::as_ptr(self)) }));
        let slot = self.turn_cell.0.get();
        // SAFETY: this is the only turn of the process, and turns run only between `new` and the end of the process.
        let data: *mut TurnData<A> = unsafe { (*slot).as_mut() }.expect("a process has its data until it ends");
        // SAFETY: as above; there is no other reference to the timer.
        let timer = unsafe { &mut (*data).timer };

        let outcome = current::enter(&**self, timer, || {
            let mut turn = Turn { cell: self, data, spare_block: SpareBlock::default() };
            run(&mut turn, &mut Context::from_waker(&waker))
        });

        match outcome {
            // SAFETY: the process was notified during its turn, which has ended.
            TurnOutcome::Sleep if self.run_state.end_turn() => scheduler::reschedule(unsafe { Runnable::new(&**self) }),
            TurnOutcome::Sleep => {}
            TurnOutcome::Reschedule => {
                self.run_state.end_turn_and_notify();
                // SAFETY: as above.
                scheduler::reschedule(unsafe { Runnable::new(&**self) });
            }
            TurnOutcome::Ended => {
                // SAFETY: the last turn has ended.
                let data = unsafe { (*slot).take() };
                self.run_state.finish();
                // This drops the process's reference to itself, which may be the last one.
                contain_panic(|| drop(data));
            }
        }
    }

    /// Schedules a turn, unless one is already scheduled.
    #[inline]
    pub(crate) fn schedule_turn(&self) {
        if let Some(process) = self.request_turn() {
            scheduler::schedule(process);
        }
    }

    /// Requests a turn. Returns the process if the caller must schedule it.
    #[inline]
    pub(crate) fn request_turn(&self) -> Option<Runnable> {
        // SAFETY: the state has just changed to notified.
        self.run_state.notify().then(|| unsafe { Runnable::new(self) })
    }

    /// Schedules the first turn of a new process.
    pub(crate) fn schedule_first_turn(&self) {
        // SAFETY: a new process is notified, and it is in no queue yet.
        scheduler::schedule(unsafe { Runnable::new(self) });
    }

    /// Returns `true` while the process runs, `false` while it waits for its turn, and `None` otherwise. Only for
    /// display, because the state may change at any time.
    pub(crate) fn is_running(&self) -> Option<bool> {
        self.run_state.is_running()
    }

    /// Drops the contents of a process that will never run again.
    pub(crate) fn drop_contents(self: &Arc<Self>) {
        if self.run_state.abandon() {
            // SAFETY: the process is not running, and never will be.
            let data = unsafe { (*self.turn_cell.0.get()).take() };
            current::enter(&**self, &mut current::TimerSlot::default(), || contain_panic(|| drop(data)));
            // Queued messages may refer to other processes, which may refer to this one.
            contain_panic(|| drop(self.mailbox.close()));
            contain_panic(|| drop(self.lock_relations().take()));
        }
    }
}

/// Wakers of a process refer to it without an allocation of their own.
impl<A: Actor> Wake for ActorCell<A> {
    fn wake(self: Arc<Self>) {
        self.schedule_turn();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.schedule_turn();
    }
}

impl<A: Actor> Turn<'_, A> {
    /// Returns the state of the process.
    pub(crate) const fn state(&mut self) -> &mut ProcessState<Envelope<A>> {
        // SAFETY: only the turn accesses the state, and futures don't borrow it.
        unsafe { &mut (*self.data).state }
    }

    /// Returns whether a future is pending.
    pub(crate) const fn is_running(&self) -> bool {
        // SAFETY: as above.
        unsafe { (*self.data).future.is_some() }
    }

    /// Polls the pending future.
    pub(crate) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), ExitReason>> {
        // SAFETY: only the turn accesses the future.
        let future = unsafe { (*self.data).future.take() };
        self.store_pending(future.expect("a future is pending").poll(cx))
    }

    /// Handles a message until its handler awaits.
    #[inline]
    pub(crate) fn handle(&mut self, message: Message<A>, cx: &mut Context<'_>) -> Poll<Result<(), ExitReason>> {
        let (actor, ctx) = self.actor_and_ctx();
        // SAFETY: no future is pending, and nobody accesses the borrowed fields until the new one is dropped.
        let polled = unsafe { message.handle(actor, ctx, cx, &mut self.spare_block) };
        self.store_pending(polled)
    }

    #[inline]
    fn store_pending(&mut self, polled: HandlerPoll) -> Poll<Result<(), ExitReason>> {
        match polled {
            HandlerPoll::Done => Poll::Ready(Ok(())),
            HandlerPoll::Panicked(panic) => Poll::Ready(Err(ExitReason::panicked(panic))),
            HandlerPoll::Pending(future) => {
                // SAFETY: only the turn accesses the future.
                unsafe { (*self.data).future = Some(future) };
                Poll::Pending
            }
        }
    }

    /// Drops the pending future.
    pub(crate) fn cancel(&mut self) {
        // SAFETY: only the turn accesses the future.
        let future = unsafe { (*self.data).future.take() };
        contain_panic(|| drop(future));
    }

    /// Starts other work of the actor than handling a message.
    pub(crate) fn begin<T: NonMessageWork<A> + Send>(&mut self, work: T) {
        let (actor, ctx) = self.actor_and_ctx();
        // SAFETY: as above.
        let (actor, ctx) = unsafe { (&mut *actor, &mut *ctx) };
        // The work starts with the first poll, where a panic counts as one of the actor. SAFETY: as above.
        unsafe { (*self.data).future = Some(HandlerFuture::new(async move { work.run(actor, ctx).await })) };
    }

    /// Starts work that borrows nothing from the process.
    pub(crate) fn start_detached_work(&mut self, work: impl Future<Output = ()> + Send + 'static) {
        assert!(!self.is_running(), "another future is pending");
        // SAFETY: the future borrows nothing.
        unsafe { (*self.data).future = Some(HandlerFuture::new(work)) };
    }

    /// Returns the context. Call it only while no future is pending.
    pub(crate) fn ctx(&mut self) -> &mut Ctx<A> {
        assert!(!self.is_running(), "a pending future borrows the context");
        // SAFETY: no future is pending, and only the turn accesses the context.
        unsafe { &mut (*self.data).ctx }
    }

    /// Returns the actor; `None` before `init` has returned and after the actor was dropped. Call it only while no
    /// future is pending.
    pub(crate) fn actor(&mut self) -> &mut Option<A> {
        assert!(!self.is_running(), "a pending future borrows the actor");
        // SAFETY: as above.
        unsafe { &mut (*self.data).actor }
    }

    /// Returns the reason why `init` failed.
    pub(crate) fn take_init_error(&mut self) -> Option<ExitReason> {
        assert!(!self.is_running(), "`init` has not finished");
        // SAFETY: as above.
        unsafe { (*self.data).init_error.take() }.map(|reason| *reason)
    }

    fn actor_and_ctx(&mut self) -> (*mut A, *mut Ctx<A>) {
        let ctx: *mut Ctx<A> = self.ctx();
        let actor: *mut A = self.actor().as_mut().expect("`init` has returned the actor");
        (actor, ctx)
    }
}

/// Creates an actor in the first turn of its process.
pub(crate) trait Initialize<A: Actor>: Send + 'static {
    fn initialize(self, ctx: &mut Ctx<A>) -> impl Future<Output = Result<A, ExitReason>> + Send;
}

/// Work of an actor other than handling a message.
pub(crate) trait NonMessageWork<A: Actor> {
    fn run<'a>(self, actor: &'a mut A, ctx: &'a mut Ctx<A>) -> impl Future<Output = ()> + Send + 'a;
}
