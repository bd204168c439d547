//! Stages that run the functions of a flow.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tiebeam_world::lock;

use super::Transform;
use crate::{BoxError, Consumer, Output, Processor};

/// Runs functions without a state.
pub(super) struct FusedTransform<C>(pub(super) Arc<C>);

impl<C: Transform<Input: Clone>> Processor for FusedTransform<C> {
    type Input = C::Input;
    type Event = C::Event;

    async fn handle(&mut self, event: &C::Input, output: &mut Output<C::Event>) -> Result<(), BoxError> {
        self.0.apply(event.clone(), &mut |event| output.emit(event));
        Ok(())
    }
}

/// Runs functions, and gives their events to the last one.
pub(super) struct ForEach<C, F>(pub(super) Arc<C>, pub(super) Arc<F>);

impl<C, F> Consumer for ForEach<C, F>
where
    C: Transform<Input: Clone>,
    F: Fn(C::Event) + Send + Sync + 'static,
{
    type Event = C::Input;

    async fn handle(&mut self, event: &C::Input) -> Result<(), BoxError> {
        let Self(transform, consume) = &*self;
        transform.apply(event.clone(), &mut |event| consume(event));
        Ok(())
    }
}

/// A state that accumulates events, and emits others.
pub(super) trait Fold<T>: Send + 'static {
    type Event: Send + Sync + 'static;

    /// Whether [`add`](Self::add) emits what it has made of earlier events.
    const EMITS_AGGREGATES: bool = false;

    fn add(&mut self, event: T, emit: &mut impl FnMut(Self::Event));

    /// Returns after how long without events [`finish`](Self::finish) is called, although more may follow.
    fn idle_time(&self) -> Option<Duration> {
        None
    }

    /// Emits what is left after the last event.
    fn finish(&mut self, emit: &mut impl FnMut(Self::Event));
}

/// Runs functions, and adds their events to a state that outlives the worker.
pub(super) struct Aggregate<C, A> {
    chain: Arc<C>,
    /// `None` only while this is dropped.
    state: Option<A>,
    slot: Arc<Mutex<Option<A>>>,
}

impl<C, A> Aggregate<C, A> {
    /// Returns a function that creates the processor at each start of one worker, always with the same state.
    pub(super) fn factory(chain: Arc<C>, state: A) -> impl Fn() -> Self {
        let slot = Arc::new(Mutex::new(Some(state)));
        move || {
            let state = lock(&slot).take();
            Self { chain: Arc::clone(&chain), state, slot: Arc::clone(&slot) }
        }
    }
}

impl<C, A> Drop for Aggregate<C, A> {
    fn drop(&mut self) {
        *lock(&self.slot) = self.state.take();
    }
}

impl<C, A> Processor for Aggregate<C, A>
where
    C: Transform<Input: Clone>,
    A: Fold<C::Event>,
{
    type Input = C::Input;
    type Event = A::Event;

    async fn handle(&mut self, event: &C::Input, output: &mut Output<A::Event>) -> Result<(), BoxError> {
        let state = self.state.as_mut().ok_or(STATE_IN_USE)?;
        output.has_aggregates = A::EMITS_AGGREGATES;
        self.chain.apply(event.clone(), &mut |event| state.add(event, &mut |event| output.emit(event)));
        Ok(())
    }

    fn idle_time(&self) -> Option<Duration> {
        self.state.as_ref()?.idle_time()
    }

    async fn idle(&mut self, output: &mut Output<A::Event>) -> Result<(), BoxError> {
        self.finish(output).await
    }

    async fn finish(&mut self, output: &mut Output<A::Event>) -> Result<(), BoxError> {
        self.state.as_mut().ok_or(STATE_IN_USE)?.finish(&mut |event| output.emit(event));
        Ok(())
    }
}

/// A worker is restarted only after the one before has dropped its state.
const STATE_IN_USE: &str = "state belongs to another worker";

/// Reduces all events to one value.
pub(super) struct Reduce<S, F> {
    pub(super) state: Option<S>,
    pub(super) f: Arc<F>,
}

impl<T, S, F> Fold<T> for Reduce<S, F>
where
    S: Send + Sync + 'static,
    F: Fn(&mut S, T) + Send + Sync + 'static,
{
    type Event = S;

    fn add(&mut self, event: T, _: &mut impl FnMut(S)) {
        if let Some(state) = &mut self.state {
            (self.f)(state, event);
        }
    }

    fn finish(&mut self, emit: &mut impl FnMut(S)) {
        if let Some(state) = self.state.take() {
            emit(state);
        }
    }
}
