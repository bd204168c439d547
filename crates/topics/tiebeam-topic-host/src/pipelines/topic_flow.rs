//! Flows from topic to topic that process each record exactly once, even if nodes fail.
//!
//! A flow runs beside the leader of each partition of its source, as a `Processor`. It commits its state, its offset
//! and the number of records that it has written together. After a crash it reads some records again, computes the same
//! results, and skips those that the target already has. A pause that closes windows is committed before they are
//! written, so it is repeated between the same two records.

mod checkpoint;
mod identity;
mod letters;
mod operators;
mod output;
mod windowed;
mod writer;

use std::fmt;
use std::hash::Hash;
use std::sync::Arc;

use serde::Serialize;
use serde::de::DeserializeOwned;
use tiebeam_pipeline::flow::{Window, WindowResult};
use tiebeam_topics::batch::Record;
use tiebeam_topics::consumer::{BoxProcessor, ConsumerSpec};

pub(crate) use self::checkpoint::Checkpoint;
use self::operators::{BoxOperator, ByKey, Convert, CreateOperator, Source};
pub use self::windowed::WindowedTopicFlow;
use self::writer::{ExactlyOnce, Plan};
pub(crate) use self::writer::{flow_producer, with_groups_replaced};
use crate::node_topics::TopicAccess;

/// Computes the records of one topic from those of another one. Each record counts exactly once, even if nodes fail.
///
/// It runs beside the leaders of the source's partitions. Records with the same key are in the same partition, so a
/// flow sees them in order. To group records by something else, first write them to another topic with that as the key.
///
/// ```
/// use std::time::Duration;
/// # use tiebeam_pipeline::flow::Window;
/// # use tiebeam_topic_host::pipelines::TopicFlow;
/// # use tiebeam_topics::batch::Record;
/// # use tiebeam_topics::consumer::ConsumerSpec;
/// # type Handle = Box<dyn tiebeam_topic_host::TopicAccess>;
///
/// /// Counts the orders of each customer by the hour.
/// fn orders_per_hour(handle: &Handle) -> ConsumerSpec {
///     TopicFlow::read("orders", "orders-per-hour")
///         .filter_map(|order| Some((order.timestamp_ms as u64, order.key?)))
///         .window(Window::fixed(Duration::from_hours(1)), |(time, _)| *time, |(_, customer)| customer.clone())
///         .count()
///         .map(|hour| Record::new(format!("{} {}", hour.start_ms, hour.value)).with_key(hour.key))
///         .write_to(handle, "orders-per-hour")
/// }
/// ```
///
/// # Requirements for functions
///
/// Functions must return the same results for the same events, since records may be read again. So they can't use
/// clocks, random numbers or external services. If a function panics, its record changes no state and becomes a dead
/// letter. If it panics when a window closes, the partition waits until the code is corrected, since no single record
/// could replace that window.
///
/// The state of a flow for a partition is limited to 1 MiB. To change its
/// functions so that their state has another type, give the flow a new name; it then begins with the first record.
///
/// From cluster version 3 on, the state is stored in a self-describing format, so it may have
/// types such as `serde_json::Value` and tagged enums. Before that, a flow with such a type logs an error and waits.
pub struct TopicFlow<T> {
    topic: String,
    plan: Plan,
    create: CreateOperator<T>,
}

impl TopicFlow<Record> {
    /// Reads `topic` from its first record on. Offsets and states are stored under `name`, so each flow needs its own.
    pub fn read(topic: impl Into<String>, name: impl Into<String>) -> Self {
        let plan = Plan { name: name.into(), late_topics: Vec::new(), idle_time: None };
        Self { topic: topic.into(), plan, create: Arc::new(|| Box::new(Source)) }
    }

    /// Writes the records to `topic`, each to the partition of its key. Records without a key go to the partition with
    /// the same number as their source's. A record without a timestamp gets that of its source record, or the
    /// present time if an idle time has caused it.
    ///
    /// A record that the topic refuses becomes a dead letter of the group with the flow's name. Before cluster version
    /// 4, its partition waits instead.
    ///
    /// Return the result from `Application::consumers` on all core nodes, or pass it
    /// to `Handle::run_consumer` on each of them. The topic must exist before the first record.
    #[must_use]
    pub fn write_to(self, handle: &impl TopicAccess, topic: impl Into<String>) -> ConsumerSpec {
        let Self { topic: source, plan, create } = self;
        let name = plan.name.clone();
        let target = Arc::<str>::from(topic.into());
        let node = handle.node_topics().clone();
        let processor = move |source: &_| {
            BoxProcessor::new(ExactlyOnce::new(node.clone(), source, plan.clone(), Arc::clone(&target), &create))
        };
        ConsumerSpec { name, topic: source, processor: Arc::new(processor) }
    }
}

impl<T: Send + 'static> TopicFlow<T> {
    /// Replaces each event by the result of `f`.
    #[must_use]
    pub fn map<U: Send + 'static>(self, f: impl Fn(T) -> U + Send + Sync + 'static) -> TopicFlow<U> {
        self.convert(move |event, emit| emit(f(event)))
    }

    /// Keeps the events for which `f` returns `true`.
    #[must_use]
    pub fn filter(self, f: impl Fn(&T) -> bool + Send + Sync + 'static) -> Self {
        self.convert(move |event, emit| {
            if f(&event) {
                emit(event);
            }
        })
    }

    /// Replaces each event by the result of `f`, and drops it if that is `None`.
    #[must_use]
    pub fn filter_map<U: Send + 'static>(self, f: impl Fn(T) -> Option<U> + Send + Sync + 'static) -> TopicFlow<U> {
        self.convert(move |event, emit| f(event).into_iter().for_each(emit))
    }

    /// Replaces each event by the items that `f` returns for it.
    #[must_use]
    pub fn flat_map<U: IntoIterator<Item: Send + 'static>>(
        self,
        f: impl Fn(T) -> U + Send + Sync + 'static,
    ) -> TopicFlow<U::Item> {
        self.convert(move |event, emit| f(event).into_iter().for_each(emit))
    }

    fn convert<U: Send + 'static>(self, f: impl Fn(T, &mut dyn FnMut(U)) + Send + Sync + 'static) -> TopicFlow<U> {
        let f = Arc::new(f);
        self.then(move |before| Box::new(Convert { before, f: Arc::clone(&f) }))
    }

    fn then<U>(self, add: impl Fn(BoxOperator<T>) -> BoxOperator<U> + Send + Sync + 'static) -> TopicFlow<U> {
        let Self { topic, plan, create } = self;
        TopicFlow { topic, plan, create: Arc::new(move || add(create())) }
    }

    /// Keeps a value for each key. Emits the key and its new value after each event.
    #[must_use]
    pub fn reduce_by_key<K, S>(
        self,
        key: impl Fn(&T) -> K + Send + Sync + 'static,
        init: impl Fn() -> S + Send + Sync + 'static,
        f: impl Fn(&mut S, T) + Send + Sync + 'static,
    ) -> TopicFlow<(K, S)>
    where
        K: Ord + Clone + Serialize + DeserializeOwned + Send + 'static,
        S: Clone + Serialize + DeserializeOwned + Send + 'static,
    {
        let key = Arc::new(key);
        let init = Arc::new(init);
        let f = Arc::new(f);
        self.then(move |before| {
            let key = Arc::clone(&key);
            let init = Arc::clone(&init);
            let f = Arc::clone(&f);
            Box::new(ByKey::new(
                before,
                move |event: &T| key(event),
                move || init(),
                move |value: &mut S, event: T| f(value, event),
            ))
        })
    }

    /// Groups the events by key and by windows of time. `time` returns the time of an event in milliseconds. [`Window`]
    /// says how windows are formed, and when they close.
    ///
    /// Each partition closes its windows by its own events. Its [idle time](Window::close_after_idle) counts from its
    /// last record, or from the last change of its leader, and needs cluster version 3. If a flow has several idle
    /// times, the longest one counts for all.
    pub fn window<K>(
        self,
        window: Window,
        time: impl Fn(&T) -> u64 + Send + Sync + 'static,
        key: impl Fn(&T) -> K + Send + Sync + 'static,
    ) -> WindowedTopicFlow<T, K>
    where
        T: Clone + Serialize + DeserializeOwned,
        K: Hash + Ord + Clone + Serialize + DeserializeOwned + Send + 'static,
    {
        WindowedTopicFlow::new(self, window, move |event| (time(event), key(event)))
    }

    /// The former spelling of [`window`](Self::window).
    #[deprecated(note = "use `window(window, time, key).reduce(init, f)`")]
    #[doc(hidden)]
    #[must_use]
    pub fn reduce_by_window<K, S>(
        self,
        window: Window,
        time_and_key: impl Fn(&T) -> (u64, K) + Send + Sync + 'static,
        init: impl Fn() -> S + Send + Sync + 'static,
        f: impl Fn(&mut S, T) + Send + Sync + 'static,
    ) -> TopicFlow<WindowResult<K, S>>
    where
        T: Clone + Serialize + DeserializeOwned,
        K: Hash + Ord + Clone + Serialize + DeserializeOwned + Send + 'static,
        S: Serialize + DeserializeOwned + Send + 'static,
    {
        WindowedTopicFlow::new(self, window, time_and_key).reduce(init, f)
    }
}

impl<T> fmt::Debug for TopicFlow<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TopicFlow").field("topic", &self.topic).field("name", &self.plan.name).finish_non_exhaustive()
    }
}
