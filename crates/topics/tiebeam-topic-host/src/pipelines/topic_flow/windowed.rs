use std::fmt;
use std::hash::Hash;
use std::sync::Arc;

use serde::Serialize;
use serde::de::DeserializeOwned;
use tiebeam_pipeline::flow::{Window, WindowResult, Windows};
use tiebeam_topics::batch::Record;

use super::TopicFlow;
use super::operators::{LateTopic, Windowed};

/// Returns the time of an event in milliseconds, and its key.
type TimeAndKey<T, K> = Arc<dyn Fn(&T) -> (u64, K) + Send + Sync>;

/// A flow whose events are grouped by key and time. Made by [`TopicFlow::window`].
#[must_use]
pub struct WindowedTopicFlow<T, K> {
    flow: TopicFlow<T>,
    window: Window,
    time_and_key: TimeAndKey<T, K>,
    late_topic: Option<LateTopic<T>>,
}

impl<T, K> WindowedTopicFlow<T, K>
where
    T: Clone + Serialize + DeserializeOwned + Send + 'static,
    K: Hash + Ord + Clone + Serialize + DeserializeOwned + Send + 'static,
{
    pub(super) fn new(
        flow: TopicFlow<T>,
        window: Window,
        time_and_key: impl Fn(&T) -> (u64, K) + Send + Sync + 'static,
    ) -> Self {
        Self { flow, window, time_and_key: Arc::new(time_and_key), late_topic: None }
    }

    /// Writes each event whose windows are closed already to `topic`, exactly once, instead of dropping it. `record`
    /// converts it. The topic must exist before the flow's first record.
    pub fn late_to(self, topic: impl Into<String>, record: impl Fn(T) -> Record + Send + Sync + 'static) -> Self {
        Self { late_topic: Some(LateTopic { name: topic.into().into(), record: Arc::new(record) }), ..self }
    }

    /// Reduces the events of each key and window to one value, and emits it when the window closes.
    ///
    /// Each window begins with the result of `init`; `f` adds an event to it.
    #[must_use]
    pub fn reduce<S: Serialize + DeserializeOwned + Send + 'static>(
        self,
        init: impl Fn() -> S + Send + Sync + 'static,
        f: impl Fn(&mut S, T) + Send + Sync + 'static,
    ) -> TopicFlow<WindowResult<K, S>> {
        let Self { mut flow, window, time_and_key, late_topic } = self;
        flow.plan.idle_time = flow.plan.idle_time.max(window.idle_time());
        flow.plan.late_topics.extend(late_topic.as_ref().map(|topic| Arc::clone(&topic.name)));
        let init = Arc::new(init);
        let f = Arc::new(f);
        flow.then(move |before| {
            let time_and_key = Arc::clone(&time_and_key);
            let init = Arc::clone(&init);
            let f = Arc::clone(&f);
            let windows = Windows::new(
                window,
                move |event: &T| time_and_key(event),
                move || init(),
                move |value: &mut S, event: T| f(value, event),
            );
            Box::new(Windowed { before, window, windows, late_topic: late_topic.clone() })
        })
    }

    /// Counts the events of each key and window, and emits the count when the window closes.
    #[must_use]
    pub fn count(self) -> TopicFlow<WindowResult<K, u64>> {
        self.reduce(|| 0, |count, _| *count += 1)
    }
}

impl<T, K> fmt::Debug for WindowedTopicFlow<T, K> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut debug = f.debug_struct("WindowedTopicFlow");
        debug.field("flow", &self.flow).field("window", &self.window).finish_non_exhaustive()
    }
}
