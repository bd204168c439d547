//! Builds pipelines from functions, like chains of iterator adapters.

mod builder;
mod by_key;
mod fold;
mod join;
mod transform;
mod window;
mod windowed;

use std::convert::Infallible;
use std::fmt;
use std::hash::Hash;
use std::sync::{Arc, Mutex};

use tiebeam_actor::System;
use tiebeam_world::lock;

use crate::stats::Counters;
use crate::{BoxError, Dispatcher, Pipeline, Stage, StageRef};
use builder::FlowBuilder;
use by_key::{FoldByKey, Unique};
use fold::{Aggregate, Fold, ForEach, FusedTransform, Reduce};
use join::Sides;

pub use join::{Join, Pair, Side};
pub use transform::{Filter, FilterMap, FlatMap, Identity, Map, Transform};
pub use window::{OpenWindows, Window, WindowResult, Windows};
pub use windowed::WindowedFlow;

/// A stream of events that functions transform, spread over workers.
///
/// Neighbouring functions run together, without a queue between them. A new stage begins only where events may change
/// the worker, as in [`Flow::partition_by`].
///
/// ```
/// # mod tiebeam { pub use tiebeam_pipeline as pipeline; }
/// use tiebeam::pipeline::{BoxError, Flow, source};
/// # use tiebeam_actor::System;
///
/// # async fn example(system: System) -> Result<(), BoxError> {
/// let lines = ["to be or", "not to be"];
/// let counts = Flow::from_stage("words", source::iter("lines", lines))
///     .flat_map(|line| line.split(' '))
///     .count_by_key(2, |word| *word)
///     .collect(&system)
///     .await?;
/// assert!(counts.contains(&("be", 2)));
/// # Ok(())
/// # }
/// ```
///
/// Events are cloned where a stage begins, because the original waits in the queue until it is handled. The state of a
/// stage, such as counts, survives a crash of its worker. If a function panics, its event is tried again, as in every
/// [`Processor`](crate::Processor).
pub struct Flow<C: Transform> {
    builder: FlowBuilder<C::Input>,
    chain: C,
}

impl<T: Clone + Send + Sync + 'static> Flow<Identity<T>> {
    /// Begins a flow with the events of a producer, for example of [`source::iter`](crate::source::iter). `pipeline` is
    /// the name of the pipeline.
    pub fn from_stage(pipeline: impl Into<String>, producer: Stage<Infallible, T>) -> Self {
        let mut pipeline = Pipeline::new(pipeline);
        let label = producer.name.clone();
        let from = pipeline.add(producer);
        Self::at(FlowBuilder::new(pipeline, label, from))
    }

    fn at(builder: FlowBuilder<T>) -> Self {
        Self { builder, chain: Identity::new() }
    }
}

impl<C: Transform> Flow<C> {
    fn then<D: Transform<Input = C::Input>>(self, chain: impl FnOnce(C) -> D) -> Flow<D> {
        Flow { builder: self.builder, chain: chain(self.chain) }
    }

    /// Replaces each event by the result of `f`.
    #[must_use]
    pub fn map<U, F>(self, f: F) -> Flow<Map<C, F>>
    where
        F: Fn(C::Event) -> U + Send + Sync + 'static,
        U: Send + Sync + 'static,
    {
        self.then(|chain| Map::new(chain, f))
    }

    /// Keeps the events for which `f` returns `true`.
    #[must_use]
    pub fn filter<F>(self, f: F) -> Flow<Filter<C, F>>
    where
        F: Fn(&C::Event) -> bool + Send + Sync + 'static,
    {
        self.then(|chain| Filter::new(chain, f))
    }

    /// Replaces each event by the result of `f`, and drops it if that is `None`.
    #[must_use]
    pub fn filter_map<U, F>(self, f: F) -> Flow<FilterMap<C, F>>
    where
        F: Fn(C::Event) -> Option<U> + Send + Sync + 'static,
        U: Send + Sync + 'static,
    {
        self.then(|chain| FilterMap::new(chain, f))
    }

    /// Replaces each event by the items that `f` returns for it.
    #[must_use]
    pub fn flat_map<U, F>(self, f: F) -> Flow<FlatMap<C, F>>
    where
        F: Fn(C::Event) -> U + Send + Sync + 'static,
        U: IntoIterator<Item: Send + Sync + 'static>,
    {
        self.then(|chain| FlatMap::new(chain, f))
    }

    /// Runs the functions of this stage on `workers` workers. With more than one, events change their order.
    ///
    /// Call it before the stage ends. Has no effect after [`partition_by`](Self::partition_by), which sets the number
    /// itself.
    #[must_use]
    pub fn workers(self, workers: usize) -> Self {
        Self { builder: self.builder.workers(workers), ..self }
    }

    /// Sets how many events each worker of this stage asks for at once. The default is 1,000. A smaller number spreads
    /// slow work more evenly.
    #[must_use]
    pub fn demand(self, max: usize) -> Self {
        Self { builder: self.builder.demand_max(max), ..self }
    }
}

/// Methods that end a stage.
impl<C: Transform<Input: Clone>> Flow<C> {
    fn end_stage(self, dispatcher: Dispatcher<C::Event>) -> FlowBuilder<C::Event> {
        let chain = Arc::new(self.chain);
        self.builder.add("map", |name| {
            Stage::processor(name, move || FusedTransform(Arc::clone(&chain))).dispatcher(dispatcher)
        })
    }

    fn fold<A: Fold<C::Event>>(
        self,
        what: &str,
        create: impl Fn(&Arc<Counters>) -> A + Send + Sync + 'static,
    ) -> Flow<Identity<A::Event>>
    where
        A::Event: Clone,
    {
        let chain = Arc::new(self.chain);
        Flow::at(self.builder.add(what, |name| {
            Stage::per_worker(name, crate::StageKind::Processor, move |counters| {
                Aggregate::factory(Arc::clone(&chain), create(counters))
            })
        }))
    }

    /// Returns the pipeline and its last stage, to subscribe other stages to it.
    pub fn into_stage(self, dispatcher: Dispatcher<C::Event>) -> (Pipeline, StageRef<C::Event>) {
        self.end_stage(dispatcher).into_parts()
    }

    /// Calls `f` with each event. Start the returned pipeline to run the flow.
    pub fn for_each(self, f: impl Fn(C::Event) + Send + Sync + 'static) -> Pipeline {
        let chain = Arc::new(self.chain);
        let f = Arc::new(f);
        self.builder.finish(|name| Stage::consumer(name, move || ForEach(Arc::clone(&chain), Arc::clone(&f))))
    }

    /// Runs the flow, and returns all events. Their order is that of the flow only if each stage has one worker.
    ///
    /// # Errors
    /// A mistake in the flow, or a pipeline that ended early.
    pub async fn collect(self, system: &System) -> Result<Vec<C::Event>, BoxError> {
        let events = Arc::<Mutex<Vec<C::Event>>>::default();
        let pipeline = self.for_each({
            let events = Arc::clone(&events);
            move |event| lock(&events).push(event)
        });
        pipeline.start(system).await?.wait().await?;
        let events = std::mem::take(&mut *lock(&events));
        Ok(events)
    }

    /// Reduces the events of each worker to one value. Emits the values when there are no more events.
    ///
    /// Each worker begins with the result of `init`; `f` adds an event to it. For a single value overall, run it on one
    /// worker.
    #[must_use]
    pub fn reduce<S: Clone + Send + Sync + 'static>(
        self,
        init: impl Fn() -> S + Send + Sync + 'static,
        f: impl Fn(&mut S, C::Event) + Send + Sync + 'static,
    ) -> Flow<Identity<S>> {
        let f = Arc::new(f);
        self.fold("reduce", move |_| Reduce { state: Some(init()), f: Arc::clone(&f) })
    }
}

/// Methods that group events by key.
impl<C: Transform<Input: Clone, Event: Clone>> Flow<C> {
    /// Spreads the events over `workers` workers. All events with the same key go to the same one, in their order.
    #[must_use]
    pub fn partition_by<K: Hash>(
        self,
        workers: usize,
        key: impl Fn(&C::Event) -> K + Send + Sync + 'static,
    ) -> Flow<Identity<C::Event>> {
        Flow::at(self.end_stage(Dispatcher::partition(key)).partitioned(workers))
    }

    /// Keeps the first event of each key. Remembers all keys.
    #[must_use]
    pub fn unique_by_key<K: Hash + Eq + Send + Sync + 'static>(
        self,
        workers: usize,
        key: impl Fn(&C::Event) -> K + Send + Sync + 'static,
    ) -> Flow<Identity<C::Event>> {
        let key = Arc::new(key);
        let partitioned = self.partition_by(workers, shared_key_fn(&key));
        partitioned.fold("unique", move |_| Unique::new(Arc::clone(&key)))
    }

    /// Reduces all events with the same key to one value. Emits keys and values when there are no more events.
    #[must_use]
    pub fn reduce_by_key<K, S>(
        self,
        workers: usize,
        key: impl Fn(&C::Event) -> K + Send + Sync + 'static,
        init: impl Fn() -> S + Send + Sync + 'static,
        f: impl Fn(&mut S, C::Event) + Send + Sync + 'static,
    ) -> Flow<Identity<(K, S)>>
    where
        K: Hash + Eq + Clone + Send + Sync + 'static,
        S: Clone + Send + Sync + 'static,
    {
        let key = Arc::new(key);
        let init = Arc::new(init);
        let f = Arc::new(f);
        let partitioned = self.partition_by(workers, shared_key_fn(&key));
        partitioned.fold("reduce", move |_| FoldByKey::new(Arc::clone(&key), Arc::clone(&init), Arc::clone(&f)))
    }

    /// Counts the events of each key. Emits keys and counts when there are no more events.
    #[must_use]
    pub fn count_by_key<K: Hash + Eq + Clone + Send + Sync + 'static>(
        self,
        workers: usize,
        key: impl Fn(&C::Event) -> K + Send + Sync + 'static,
    ) -> Flow<Identity<(K, u64)>> {
        self.reduce_by_key(workers, key, || 0, |count, _| *count += 1)
    }

    /// Groups the events by key and by windows of time. `time` returns the time of an event in milliseconds. [`Window`]
    /// says how windows are formed, and when they close.
    ///
    /// ```
    /// # mod tiebeam { pub use tiebeam_pipeline as pipeline; }
    /// use std::time::Duration;
    /// use tiebeam::pipeline::flow::Window;
    /// use tiebeam::pipeline::{Flow, source};
    ///
    /// let clicks = source::iter("clicks", [(1_000, "home"), (2_000, "home"), (61_000, "cart")]);
    /// let minutes = Window::fixed(Duration::from_mins(1)).close_after_idle(Duration::from_mins(2));
    /// let pipeline = Flow::from_stage("clicks", clicks)
    ///     .window(minutes, |(time, _)| *time, |(_, page)| *page)
    ///     .on_late(|(_, page)| println!("a click on {page} is late"))
    ///     .count()
    ///     .for_each(|minute| println!("{} clicks on {}", minute.value, minute.key));
    /// ```
    pub fn window<K, Time, Key>(self, window: Window, time: Time, key: Key) -> WindowedFlow<C, Time, Key>
    where
        K: Hash + Ord + Clone + Send + Sync + 'static,
        Time: Fn(&C::Event) -> u64 + Send + Sync + 'static,
        Key: Fn(&C::Event) -> K + Send + Sync + 'static,
    {
        WindowedFlow::new(self, window, time, key)
    }

    /// The former spelling of [`window`](Self::window).
    #[deprecated(note = "use `window(window, time, key).workers(workers).reduce(init, f)`")]
    #[doc(hidden)]
    #[must_use]
    pub fn reduce_by_window<K, S>(
        self,
        workers: usize,
        window: Window,
        (time, key): (
            impl Fn(&C::Event) -> u64 + Send + Sync + 'static,
            impl Fn(&C::Event) -> K + Send + Sync + 'static,
        ),
        init: impl Fn() -> S + Send + Sync + 'static,
        f: impl Fn(&mut S, C::Event) + Send + Sync + 'static,
    ) -> Flow<Identity<WindowResult<K, S>>>
    where
        K: Hash + Ord + Clone + Send + Sync + 'static,
        S: Clone + Send + Sync + 'static,
    {
        self.window(window, time, key).workers(workers).reduce(init, f)
    }

    /// Adds the events of another flow.
    #[must_use]
    pub fn merge<D>(self, other: Flow<D>) -> Flow<Identity<C::Event>>
    where
        D: Transform<Input: Clone, Event = C::Event>,
    {
        let other = other.end_stage(Dispatcher::demand());
        Flow::at(self.end_stage(Dispatcher::demand()).merge(other))
    }

    /// Brings events of two flows together that have the same key. Remembers all events until both flows have ended.
    #[must_use]
    pub fn join<D, K>(
        self,
        workers: usize,
        join: Join,
        other: Flow<D>,
        (left_key, right_key): (
            impl Fn(&C::Event) -> K + Send + Sync + 'static,
            impl Fn(&D::Event) -> K + Send + Sync + 'static,
        ),
    ) -> Flow<Identity<Pair<C::Event, D::Event>>>
    where
        D: Transform<Input: Clone, Event: Clone>,
        K: Hash + Eq + Clone + Send + Sync + 'static,
    {
        let left = self.map(move |event| (left_key(&event), Side::Left(event)));
        let right = other.map(move |event| (right_key(&event), Side::Right(event)));
        let right = right.end_stage(Dispatcher::partition(|(key, _): &(K, _)| key.clone()));
        let left = left.end_stage(Dispatcher::partition(|(key, _): &(K, _)| key.clone()));
        Flow::at(left.merge(right).partitioned(workers)).fold("join", move |_| Sides::new(join))
    }
}

/// Returns a function that calls the shared one.
fn shared_key_fn<T, K>(
    key: &Arc<impl Fn(&T) -> K + Send + Sync + 'static>,
) -> impl Fn(&T) -> K + Send + Sync + 'static {
    let key = Arc::clone(key);
    move |event| key(event)
}

impl<C: Transform> fmt::Debug for Flow<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Flow").field("builder", &self.builder).finish_non_exhaustive()
    }
}
