//! Collects the effects of a method.

mod envelope;
mod rows;

use std::cell::{Cell, RefCell};
use std::fmt;
use std::marker::PhantomData;
use std::time::Duration;

use serde::Serialize;

pub use self::envelope::Envelope;
use self::envelope::Receiver;
pub(crate) use self::rows::{Interruption, StoredRows};
use crate::actor::Durable;
use crate::effects::{ActorId, Effects, Publication, WorkflowSignal, WorkflowStart};
use crate::json;
use crate::limits::{EFFECTS_BYTES_MAX, NAME_BYTES_MAX, WORKFLOW_ID_BYTES_MAX, check_length, millis};

/// The transaction of one call of a method of the actor `A`.
///
/// It only collects effects. They are committed with the new state and the reply when the method returns, and dropped
/// if it returns an error or panics.
///
/// # Panics
/// Its methods panic if a value can't be written as JSON or exceeds one of the [limits](crate::limits).
pub struct Tx<A> {
    pub(crate) inner: Transaction,
    actor: PhantomData<fn() -> A>,
}

/// The part of a [`Tx`] that is the same for all actors, and so is compiled once.
pub(crate) struct Transaction {
    pub(crate) actor: ActorId,
    pub(crate) now_ms: i64,
    pub(crate) missed_ticks: u64,
    pub(crate) caller: Option<String>,
    pub(crate) effects: Effects,
    /// Apart from the effects, because a method that changes nothing has only a shared reference.
    notices: RefCell<Vec<String>>,
    /// An upper bound of what the effects add to a batch.
    pub(crate) bytes: Cell<usize>,
    pub(crate) rows: StoredRows,
}

/// Names a workflow whose input is an `I`: the constant of `#[workflow]`, a `Workflow`, or as text a deployed
/// definition.
pub trait WorkflowName<I> {
    /// Returns the name.
    fn name(&self) -> &str;

    /// Returns whether it is a deployed definition, and not code.
    fn is_deployed(&self) -> bool;
}

impl<I> WorkflowName<I> for str {
    fn name(&self) -> &str {
        self
    }

    fn is_deployed(&self) -> bool {
        true
    }
}

/// Names a signal whose payload is a `T`: a `Signal`, or text.
pub trait SignalName<T> {
    /// Returns the name by which a workflow waits for the signal.
    fn signal_name(&self) -> &str;
}

impl<T> SignalName<T> for str {
    fn signal_name(&self) -> &str {
        self
    }
}

impl<A: Durable> Tx<A> {
    /// Makes a transaction for a test, which calls a method directly and then looks at [`Tx::effects`]. Its time is 0.
    pub fn test(key: impl Into<String>) -> Self {
        Self::new(ActorId::new(A::KIND, key), 0, StoredRows::empty())
    }

    /// Sets the time of a transaction for a test, in milliseconds since 1970.
    #[must_use]
    pub const fn at_ms(mut self, now_ms: i64) -> Self {
        self.inner.now_ms = now_ms;
        self
    }

    /// Sets the [caller](Tx::caller) of a transaction for a test.
    #[must_use]
    pub fn called_by(mut self, caller: impl Into<String>) -> Self {
        self.inner.caller = Some(caller.into());
        self
    }

    /// Folds the events of a test into `actor`, as a commit does. Returns the effects, and begins anew with the rows
    /// that were written.
    pub fn commit_test(&mut self, actor: &mut A) -> Effects {
        let effects = self.inner.take_effects();
        for (event, fold) in effects.events.iter().zip(A::FOLD.into_iter().cycle()) {
            fold(actor, valid(json::decode(event)));
        }
        self.inner.rows.write(&effects.rows);
        effects
    }

    pub(crate) fn new(actor: ActorId, now_ms: i64, rows: StoredRows) -> Self {
        let inner = Transaction {
            actor,
            now_ms,
            missed_ticks: 0,
            caller: None,
            effects: Effects::default(),
            notices: RefCell::default(),
            bytes: Cell::new(0),
            rows,
        };
        Self { inner, actor: PhantomData }
    }

    /// Returns the key of this actor.
    #[must_use]
    pub fn key(&self) -> &str {
        &self.inner.actor.key
    }

    /// Returns the time on which the cores agree, in milliseconds since 1970.
    #[must_use]
    pub const fn now_ms(&self) -> i64 {
        self.inner.now_ms
    }

    /// Returns how many ticks were left out before this one, if a timer of [`Tx::every`] calls the method, and else 0.
    #[must_use]
    pub const fn missed_ticks(&self) -> u64 {
        self.inner.missed_ticks
    }

    /// Returns the caller that the token of this call names. The cluster has verified it. A call without a token for
    /// this actor has none: it comes from a program on a node, or from a user with the right to call the actor.
    #[must_use]
    pub fn caller(&self) -> Option<&str> {
        self.inner.caller.as_deref()
    }

    /// Returns the effects so far, without the notices. [`Tx::commit_test`] returns those too.
    #[must_use]
    pub const fn effects(&self) -> &Effects {
        &self.inner.effects
    }

    /// Begins a message to a durable actor: `tx.actor::<Account>("bob").credit(5)`.
    ///
    /// The receiver handles it exactly once, and after the earlier messages from this actor. It sends no reply.
    #[must_use = "call the method that is to handle the message"]
    pub fn actor<B: Durable>(&mut self, key: impl Into<String>) -> B::Sender<'_> {
        let to = ActorId::new(B::KIND, key);
        valid(to.check());
        Envelope::new(&mut self.inner, Receiver::Actor(to)).into()
    }

    /// Begins a timer that calls a method of this actor once: `tx.timer("expiry", HOUR).expire()`. It replaces the
    /// timer with the same name.
    #[must_use = "call the method that is to handle the timer"]
    pub fn timer(&mut self, name: impl Into<String>, delay: Duration) -> A::Sender<'_> {
        self.inner.timer(name.into(), millis(delay), None).into()
    }

    /// As [`Tx::timer`], for a timer that repeats. Ticks don't pile up; see [`Tx::missed_ticks`].
    #[must_use = "call the method that is to handle the timer"]
    pub fn every(&mut self, name: impl Into<String>, period: Duration) -> A::Sender<'_> {
        assert!(!period.is_zero(), "the period of a timer must not be zero");
        self.inner.timer(name.into(), millis(period), Some(millis(period))).into()
    }

    /// Cancels a timer, if there is one with this name. It won't call its method, even if it is due already.
    pub fn cancel_timer(&mut self, name: impl Into<String>) {
        let name = name.into();
        valid(check_length("the name of a timer", &name, NAME_BYTES_MAX));
        self.inner.count(&[&name], 0);
        self.inner.effects.timers.insert(name, None);
    }

    /// Publishes `value` as JSON, with the key of this actor. The topic gets it exactly once. If the topic doesn't
    /// exist, the record waits for it.
    pub fn publish<T: Serialize + ?Sized>(&mut self, topic: impl Into<String>, value: &T) {
        self.publish_with_key(topic, self.key().to_owned(), value);
    }

    /// As [`Tx::publish`], with another key.
    pub fn publish_with_key<T>(&mut self, topic: impl Into<String>, key: impl Into<String>, value: &T)
    where
        T: Serialize + ?Sized,
    {
        let value = valid(json::encode("the record", value));
        self.inner.publish(Publication { topic: topic.into(), key: key.into(), value, event: None });
    }

    /// Starts a workflow, unless there is an instance with this id.
    ///
    /// The reply of this method waits for the start, so that the caller can use the instance at once. It waits for at
    /// most five seconds, and not for a definition that isn't deployed.
    pub fn start_workflow<I, W>(&mut self, workflow: &W, id: impl Into<String>, input: &I)
    where
        I: Serialize,
        W: WorkflowName<I> + ?Sized,
    {
        let name = workflow.name().to_owned();
        let id = id.into();
        let input = valid(json::encode("the input", input));
        valid(check_length("the name of a workflow", &name, NAME_BYTES_MAX));
        valid(check_length("the id of a workflow", &id, WORKFLOW_ID_BYTES_MAX));
        self.inner.count(&[&name, &id], input.len());
        self.inner.effects.workflows.push(WorkflowStart { name, is_deployed: workflow.is_deployed(), id, input });
    }

    /// Sends a signal to the instance `id` of a workflow: `tx.signal_workflow(&ORDER, id, &PAID, &cents)`.
    ///
    /// The instance gets it exactly once, after the starts and the earlier signals of this actor. The signal becomes a
    /// dead letter if the instance has ended, runs another workflow, doesn't exist within ten seconds, or has no room
    /// for it for a minute. The method fails before cluster version 4.
    pub fn signal_workflow<W, S, T>(&mut self, workflow: &W, id: impl Into<String>, signal: &S, payload: &T)
    where
        W: AsRef<str> + ?Sized,
        S: SignalName<T> + ?Sized,
        T: Serialize,
    {
        let signal = WorkflowSignal {
            workflow: workflow.as_ref().to_owned(),
            id: id.into(),
            name: signal.signal_name().to_owned(),
            payload: valid(json::encode("the payload", payload)),
        };
        valid(signal.check());
        self.inner.count(&[&signal.workflow, &signal.id, &signal.name], signal.payload.len());
        self.inner.effects.signals.push(signal);
    }

    /// Adds an event to the history of this actor. Its followers get it after the commit. The method with `#[fold]`, if
    /// there is one, gets it when this method has returned.
    pub fn emit(&mut self, event: A::Event) {
        let (event, _) = valid(json::encode_checked("the event", &event));
        emit_json(self, event);
    }

    /// Sends `notice` as JSON to those who follow this actor at the moment, unless this method fails. It isn't stored.
    ///
    /// A method that takes `&self` and `&Tx<Self>` can notify without writing to any disk.
    pub fn notify<T: Serialize + ?Sized>(&self, notice: &T) {
        notify_json(self, valid(json::encode("the notice", notice)));
    }

    /// Deletes this actor when the method has returned, with its state, rows, events and timers. Its messages, records
    /// and workflows are still sent. A later call finds the default state.
    ///
    /// Changes of the state are deleted too, also later ones. Writing a row or setting a timer afterwards fails the
    /// method.
    pub const fn delete(&mut self) {
        self.inner.effects.deletes = true;
    }
}

/// As [`Tx::emit`], for an event that is JSON already. Its numbers stay as they are written.
#[doc(hidden)]
pub fn emit_json<A>(tx: &mut Tx<A>, event: String) {
    tx.inner.count(&[], event.len());
    tx.inner.effects.events.push(event);
}

/// As [`Tx::notify`], for a notice that is JSON already.
#[doc(hidden)]
pub fn notify_json<A>(tx: &Tx<A>, notice: String) {
    tx.inner.count(&[], notice.len());
    tx.inner.notices.borrow_mut().push(notice);
}

impl Transaction {
    pub(crate) fn take_effects(&mut self) -> Effects {
        self.bytes.set(0);
        self.rows.begin_method();
        Effects { notices: self.notices.take(), ..std::mem::take(&mut self.effects) }
    }

    pub(crate) fn publish(&mut self, record: Publication) {
        valid(record.check());
        self.count(&[&record.topic, &record.key], record.value.len());
        self.effects.records.push(record);
    }

    fn timer(&mut self, name: String, delay_ms: i64, period_ms: Option<i64>) -> Envelope<'_> {
        valid(check_length("the name of a timer", &name, NAME_BYTES_MAX));
        assert!(!self.effects.deletes, "the timer {name:?} is set after tx.delete(), and would be lost");
        let due_ms = self.now_ms.saturating_add(delay_ms);
        Envelope::new(self, Receiver::Timer { name, due_ms, period_ms })
    }

    fn count(&self, names: &[&str], value_bytes: usize) {
        self.bytes.set(self.bytes.get() + self.actor.effect_bytes(names, value_bytes));
        assert!(
            self.bytes.get() <= EFFECTS_BYTES_MAX,
            "the effects of one method exceed {EFFECTS_BYTES_MAX} bytes; \
             hint: continue in a message to the actor itself"
        );
    }
}

impl<A> fmt::Debug for Tx<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tx").field("actor", &self.inner.actor).field("effects", &self.inner.effects).finish()
    }
}

/// Fails the method if a value can't be stored. Methods could do nothing else with such an error.
#[track_caller]
fn valid<T>(checked: Result<T, String>) -> T {
    checked.unwrap_or_else(|reason| panic!("{reason}"))
}
