use std::convert::Infallible;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use tiebeam_actor::ChildSpec;

use crate::direct_source::TakeItems;
use crate::dispatcher::Dispatcher;
use crate::outlet::Outlet;
use crate::rate::Rate;
use crate::stage::ConsumerProcessor;
use crate::stats::{Counters, StageKind, TurnDuration};
use crate::subscription::Subscription;
use crate::worker::{
    BatchConsumerWork, Collected, DeliveryCache, FailurePolicy, Pause, Ports, ProcessorWork, ProducerWork, child,
};
use crate::{BatchConsumer, Batching, Consumer, Processor, Producer};

/// Describes a stage: its code, how many workers run it, what it subscribes to, and which subscribers get its events.
///
/// `I` is the type of the events that it takes, `O` of those that it emits.
pub struct Stage<I, O> {
    pub(crate) name: String,
    pub(crate) kind: StageKind,
    pub(crate) workers: usize,
    pub(crate) dispatcher: Dispatcher<O>,
    pub(crate) subscriptions: Vec<(StageRef<I>, Subscription<I>)>,
    pub(crate) failure_policy: FailurePolicy<I>,
    pub(crate) rate: Option<Rate>,
    /// Set if the stage is an iterator.
    pub(crate) items: Option<TakeItems<O>>,
    pub(crate) child: CreateChild<I, O>,
}

/// Creates the description of a worker from its id, its process name and its ports.
type CreateChild<I, O> = Arc<dyn Fn(String, String, Arc<Ports<I, O>>) -> ChildSpec + Send + Sync>;

/// Refers to a stage that was added to a pipeline and emits events of type `T`.
pub struct StageRef<T> {
    pub(crate) name: String,
    pub(crate) dispatcher: crate::DispatcherKind,
    pub(crate) outlets: Vec<Arc<Outlet<T>>>,
}

impl<O: Send + Sync + 'static> Stage<Infallible, O> {
    /// Describes a stage that emits events. `create` makes its state at the start of each worker.
    pub fn producer<P: Producer<Event = O>>(
        name: impl Into<String>,
        create: impl Fn() -> P + Send + Sync + 'static,
    ) -> Self {
        let create = Arc::new(create);
        Self::new(name.into(), StageKind::Producer, move |id, name, ports| {
            let create = Arc::clone(&create);
            let of_worker = (Arc::clone(&ports.wake), Arc::clone(&ports.counters));
            child(id, name, of_worker, move || ProducerWork {
                producer: create(),
                ports: Arc::clone(&ports),
                keeps_producing: false,
                spare: Vec::new(),
                samples_next: true,
            })
        })
    }

    /// Lets all workers together emit at most `events` in each `period` on average, evenly spread. One call of
    /// [`produce`](Producer::produce) may exceed it, and the next one waits accordingly longer.
    ///
    /// # Panics
    /// If either argument is 0.
    #[must_use]
    pub fn rate(mut self, events: u64, period: Duration) -> Self {
        self.rate = Some(Rate::new(events, period));
        self
    }
}

impl<I: Send + Sync + 'static, O: Send + Sync + 'static> Stage<I, O> {
    /// Describes a stage that takes events and emits others. `create` makes its state at the start of each worker.
    pub fn processor<P: Processor<Input = I, Event = O>>(
        name: impl Into<String>,
        create: impl Fn() -> P + Send + Sync + 'static,
    ) -> Self {
        Self::processing(name.into(), StageKind::Processor, create)
    }

    fn processing<P: Processor<Input = I, Event = O>>(
        name: String,
        kind: StageKind,
        create: impl Fn() -> P + Send + Sync + 'static,
    ) -> Self {
        let create = Arc::new(create);
        Self::per_worker(name, kind, move |_| {
            let create = Arc::clone(&create);
            move || create()
        })
    }

    /// Calls `prepare` once for each worker, with its counters. The result creates the state at each start of this
    /// worker, and can hold data that survives a crash.
    pub(crate) fn per_worker<P: Processor<Input = I, Event = O>, F: Fn() -> P + Send + Sync + 'static>(
        name: String,
        kind: StageKind,
        prepare: impl Fn(&Arc<Counters>) -> F + Send + Sync + 'static,
    ) -> Self {
        Self::new(name, kind, move |id, name, ports| {
            let create = prepare(&ports.counters);
            let of_worker = (Arc::clone(&ports.wake), Arc::clone(&ports.counters));
            child(id, name, of_worker, move || {
                // The first events are reported one by one, until the duration of turns is known.
                ProcessorWork {
                    processor: create(),
                    ports: Arc::clone(&ports),
                    turn_duration: TurnDuration::Slow,
                    cache: DeliveryCache::default(),
                    pause: Pause::None,
                }
            })
        })
    }

    fn new(
        name: String,
        kind: StageKind,
        child: impl Fn(String, String, Arc<Ports<I, O>>) -> ChildSpec + Send + Sync + 'static,
    ) -> Self {
        let failure_policy = FailurePolicy { attempts_max: 3, pause: Duration::from_millis(10), on_failed: None };
        let dispatcher = Dispatcher::demand();
        let subscriptions = Vec::new();
        Self {
            name,
            kind,
            workers: 1,
            dispatcher,
            subscriptions,
            failure_policy,
            rate: None,
            items: None,
            child: Arc::new(child),
        }
    }

    /// Runs this many workers at once. Each has a state of its own. The default is 1, which keeps events in order.
    #[must_use]
    pub fn workers(self, workers: usize) -> Self {
        Self { workers, ..self }
    }

    /// Sets which subscribers get the events. The default is [`Dispatcher::demand`].
    #[must_use]
    pub fn dispatcher(self, dispatcher: Dispatcher<O>) -> Self {
        Self { dispatcher, ..self }
    }

    /// Subscribes to another stage. A stage may subscribe to several.
    ///
    /// Each worker subscribes to each worker of the other stage, unless that one has the dispatcher
    /// [`partition`](Dispatcher::partition).
    #[must_use]
    pub fn subscribe(mut self, to: &StageRef<I>, subscription: Subscription<I>) -> Self {
        self.subscriptions.push((to.clone(), subscription));
        self
    }

    /// Sets how often an event is tried before it counts as failed: after errors, panics and kills. The default is 3.
    #[must_use]
    pub fn attempts_max(mut self, attempts: u32) -> Self {
        self.failure_policy.attempts_max = attempts;
        self
    }

    /// Sets how long a worker waits before it tries an event again after an error. The pause doubles with each attempt.
    /// The default is 10 ms.
    #[must_use]
    pub fn retry_pause(mut self, pause: Duration) -> Self {
        self.failure_policy.pause = pause;
        self
    }

    /// Calls `notify` with each event that has failed permanently, and the last error. The pipeline continues with the
    /// next event.
    #[must_use]
    pub fn on_failed(mut self, notify: impl Fn(&I, &str) + Send + Sync + 'static) -> Self {
        self.failure_policy.on_failed = Some(Arc::new(notify));
        self
    }
}

impl<I: Send + Sync + 'static> Stage<I, Infallible> {
    /// Describes a stage that takes events. `create` makes its state at the start of each worker.
    pub fn consumer<C: Consumer<Event = I>>(
        name: impl Into<String>,
        create: impl Fn() -> C + Send + Sync + 'static,
    ) -> Self {
        Self::processing(name.into(), StageKind::Consumer, move || ConsumerProcessor(create()))
    }

    /// Describes a stage that takes events in batches. `create` makes its state at the start of each worker.
    ///
    /// Batches fill up only if the [`Subscription`] asks for more events than one of them holds.
    pub fn batch_consumer<C: BatchConsumer<Event = I>>(
        name: impl Into<String>,
        batching: Batching<I>,
        create: impl Fn() -> C + Send + Sync + 'static,
    ) -> Self {
        let create = Arc::new(create);
        Self::new(name.into(), StageKind::Consumer, move |id, name, ports| {
            let create = Arc::clone(&create);
            let collected = Arc::new(Collected::new(batching.clone()));
            let of_worker = (Arc::clone(&ports.wake), Arc::clone(&ports.counters));
            child(id, name, of_worker, move || BatchConsumerWork {
                consumer: create(),
                ports: Arc::clone(&ports),
                collected: Arc::clone(&collected),
            })
        })
    }
}

impl<T> StageRef<T> {
    /// Returns the name of the stage.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }
}

impl<T> Clone for StageRef<T> {
    fn clone(&self) -> Self {
        Self { name: self.name.clone(), dispatcher: self.dispatcher, outlets: self.outlets.clone() }
    }
}

impl<T> fmt::Debug for StageRef<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "StageRef({:?})", self.name)
    }
}

impl<I, O> fmt::Debug for Stage<I, O> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut debug = f.debug_struct("Stage");
        debug.field("name", &self.name).field("kind", &self.kind).field("workers", &self.workers);
        debug.field("dispatcher", &self.dispatcher).finish_non_exhaustive()
    }
}
