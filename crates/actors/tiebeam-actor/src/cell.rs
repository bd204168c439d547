//! What other threads do with the process of an actor: push messages and signals into its mailbox, and inspect it.

use std::any::Any;
use std::mem::ManuallyDrop;
use std::sync::atomic::{Ordering, fence};
use std::sync::{Arc, MutexGuard};

use crate::credits::Admission;
use crate::message::{EncodedMessage, table_of};
use crate::message_types::note_mismatch;
use crate::process::{
    Delivered, EncodedInbox, InboundMessage, MailboxLimit, MessageCounts, Process, ProcessFlags, ProcessStatus,
    Rejected,
};
use crate::raw::actor_cell::ActorCell;
use crate::raw::body::Body;
use crate::raw::envelope::{Contents, Envelope};
use crate::raw::mailbox::Pushed;
use crate::raw::runnable::Runnable;
use crate::relations::Relations;
use crate::remote::runtime_calls::RESERVED_TAGS_MIN;
use crate::scheduler::Scheduler;
use crate::signal::Signal;
use crate::{Actor, CallError, ExitKind, ExitReason, Pid, ReplyTo, System};

impl<A: Actor> ActorCell<A> {
    pub(crate) fn pid(&self) -> Pid {
        Pid { serial: self.serial, ..self.system.root() }
    }

    pub(crate) fn parent(&self) -> Option<Pid> {
        if self.parent != 0 {
            return Some(Pid { serial: self.parent, ..self.system.root() });
        }
        if !self.flags.has_remote_relations.load(Ordering::Relaxed) {
            return None;
        }
        self.with_existing_relations(|relations| {
            relations.remote_spawner.as_ref().map(|remote_spawner| remote_spawner.pid)
        })?
    }

    /// Pushes an envelope into the mailbox. A message must have a credit. Returns the envelope if the process has
    /// ended.
    pub(crate) fn push(&self, envelope: Envelope<A>) -> Result<(), Envelope<A>> {
        if self.mailbox.push(envelope)? == Pushed::ConsumerParked {
            self.schedule_turn();
        }
        Ok(())
    }

    /// As [`ActorCell::push`], but leaves it to the caller to schedule the turn that the process may need.
    pub(crate) fn push_unscheduled(&self, envelope: Envelope<A>) -> Result<Option<Runnable>, Envelope<A>> {
        Ok(match self.mailbox.push(envelope)? {
            Pushed::ConsumerParked => self.request_turn(),
            _ => None,
        })
    }

    /// Pushes a message into the mailbox if the overflow policy accepts it without waiting.
    ///
    /// # Errors
    /// [`CallError::NoProc`], [`CallError::Overloaded`].
    pub(crate) fn admit_now(&self, message: impl FnOnce() -> Envelope<A>) -> Result<(), CallError> {
        match self.admit()? {
            Admission::Granted => self.push(message().in_current_span()).map_err(|_| CallError::NoProc),
            Admission::Dropped => Ok(()),
            Admission::Wait => {
                self.credits.count_refused();
                self.warn_of_loss();
                Err(CallError::Overloaded)
            }
            Admission::Refused | Admission::Stop => Err(CallError::Overloaded),
        }
    }

    /// Takes a credit for one message, or applies the overflow policy.
    ///
    /// # Errors
    /// [`CallError::NoProc`].
    #[inline]
    pub(crate) fn admit(&self) -> Result<Admission, CallError> {
        let admission = self.credits.admit()?;
        if admission != Admission::Granted {
            self.handle_full_mailbox(admission);
        }
        Ok(admission)
    }

    #[cold]
    fn handle_full_mailbox(&self, admission: Admission) {
        match admission {
            Admission::Granted | Admission::Wait => {}
            Admission::Dropped | Admission::Refused => self.warn_of_loss(),
            Admission::Stop => kill_because_full(self),
        }
    }

    /// Warns that the actor loses messages, unless it or too many others were reported already.
    #[cold]
    pub(crate) fn warn_of_loss(&self) {
        if self.credits.should_report_loss() {
            warn_of_loss(self, &self.system);
        }
    }

    pub(crate) fn with_relations<T>(&self, change: impl FnOnce(&mut Relations) -> T) -> T {
        change(self.lock_relations().get_or_insert_default())
    }

    /// Updates the relations if there are any.
    pub(crate) fn with_existing_relations<T>(&self, change: impl FnOnce(&mut Relations) -> T) -> Option<T> {
        self.lock_relations().as_deref_mut().map(change)
    }

    /// Records why the process ends. From now on the process can't get a name.
    pub(crate) fn set_exit(&self, reason: &ExitReason) {
        self.exit_reason.set(Box::new(reason.clone())).expect("a process ends once");
        // `System::register` sets `has_name` first and reads the exit reason second. The reverse order here ensures
        // that one of the two sees the other.
        fence(Ordering::SeqCst);
        if self.flags.has_name.load(Ordering::Relaxed) {
            self.system.release_names(self.pid());
        }
    }

    /// Records that a signal ends the process, before the work in progress is dropped.
    pub(crate) fn set_exiting(&self) {
        self.flags.is_exiting.store(true, Ordering::Relaxed);
    }
}

fn kill_because_full(process: &dyn Process) {
    let pid = process.pid();
    let kind = process.kind();
    tracing::error!(%pid, kind, "mailbox is full: killed the actor, as its overflow policy requires");
    // Fails only if the process has ended.
    let _ = process.signal(Signal::Exit { from: pid, reason: ExitReason::Kill, kind: ExitKind::Sent });
}

fn warn_of_loss(process: &dyn Process, system: &System) {
    if let Some(suppressed) = system.loss_log().admit(tiebeam_world::now()) {
        let MessageCounts { refused, dropped, .. } = process.counts();
        let pid = process.pid();
        let kind = process.kind();
        tracing::warn!(%pid, kind, refused, dropped, suppressed, "mailbox is full, messages to the actor are lost");
    }
}

impl<A: Actor> Process for ActorCell<A> {
    fn pid(&self) -> Pid {
        self.pid()
    }

    fn serial(&self) -> u64 {
        self.serial
    }

    fn kind(&self) -> &'static str {
        std::any::type_name::<A>()
    }

    fn parent(&self) -> Option<Pid> {
        self.parent()
    }

    fn scheduler(&self) -> &Scheduler {
        self.system.scheduler()
    }

    fn run_turn(self: Arc<Self>) {
        ManuallyDrop::new(self).take_turn(|turn, cx| turn.run(cx));
    }

    fn signal(&self, signal: Signal) -> Result<(), Signal> {
        match self.mailbox.push(Envelope::signal(signal)) {
            Ok(Pushed::ConsumerParked) => {
                self.schedule_turn();
                Ok(())
            }
            Ok(Pushed::ConsumerAwake) => Ok(()),
            Err(unsent) => match unsent.open() {
                Contents::Signal(signal) => Err(signal),
                Contents::Message(_) | Contents::InSpan(_) | Contents::Encoded(_) => unreachable!("a signal was sent"),
            },
        }
    }

    fn try_deliver(&self, mut inbound: InboundMessage, limit: MailboxLimit) -> Result<Delivered, Box<Rejected>> {
        if self.exit_reason.get().is_some() {
            return Err(Rejected::boxed(inbound.caller, CallError::NoProc));
        }

        let table = table_of::<A>();
        let Some(entry) = table.entry(inbound.tag).or_else(|| table.entry_of_others(&mut inbound)) else {
            if inbound.tag < RESERVED_TAGS_MIN {
                note_mismatch(&self.system, std::any::type_name::<A>(), inbound.from);
            }
            return self.system.handle_unknown_tag(self, inbound);
        };

        let mut delivered = Delivered::WithinLimit;
        // A slow actor must not block the lane, so a message without a credit is refused at once.
        match self.admit() {
            Ok(Admission::Granted) => {}
            Ok(Admission::Wait) if limit == MailboxLimit::Extended && self.credits.take_for_in_flight().is_ok() => {
                delivered = Delivered::AboveLimit;
            }
            Ok(admission) => {
                if admission == Admission::Wait {
                    self.credits.count_refused();
                    self.warn_of_loss();
                }
                return Err(Rejected::boxed(inbound.caller, CallError::Overloaded));
            }
            Err(error) => return Err(Rejected::boxed(inbound.caller, error)),
        }

        let reply_to = ReplyTo::remote(&self.system, inbound.caller);
        let body = Body::detach(inbound.body);
        let encoded = EncodedMessage { entry, from: inbound.from, body, reply_to, trace: inbound.trace };
        if let Err(unsent) = self.push(Envelope::encoded(encoded))
            && let Contents::Encoded(encoded) = unsent.open()
        {
            return Err(Rejected::boxed(encoded.reply_to.into_remote(), CallError::NoProc));
        }
        Ok(delivered)
    }

    fn mark_reported_full(&self) -> bool {
        self.credits.set_reported_full();
        self.credits.take_room_report()
    }

    fn lock_relations(&self) -> MutexGuard<'_, Option<Box<Relations>>> {
        self.relations.lock().expect("no code panics while it holds the relations lock")
    }

    fn flags(&self) -> &ProcessFlags {
        &self.flags
    }

    fn exit_reason(&self) -> Option<&ExitReason> {
        self.exit_reason.get().map(|reason| &**reason)
    }

    fn handling(&self) -> Option<&'static str> {
        self.current_message.name()
    }

    fn status(&self) -> ProcessStatus {
        match self.is_running() {
            _ if self.flags.is_suspended.load(Ordering::Relaxed) => ProcessStatus::Suspended,
            Some(true) => ProcessStatus::Running,
            Some(false) => ProcessStatus::Ready,
            None => ProcessStatus::Waiting,
        }
    }

    fn queue_len(&self) -> usize {
        self.credits.waiting().saturating_sub(self.unreturned_credits.load(Ordering::Relaxed)) as usize
    }

    fn counts(&self) -> MessageCounts {
        let (refused, dropped) = self.credits.refused_and_dropped();
        MessageCounts { handled: self.handled.load(Ordering::Relaxed), refused, dropped }
    }

    fn abandon(self: Arc<Self>) {
        self.drop_contents();
    }

    fn as_any(self: Arc<Self>) -> Arc<dyn Any + Send + Sync> {
        self
    }

    fn encoded_inbox(&self) -> Option<&'static EncodedInbox> {
        table_of::<A>().encoded_inbox()
    }
}
