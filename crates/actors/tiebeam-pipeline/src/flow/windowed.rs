//! The stage of a flow that groups events into windows.

use std::fmt;
use std::hash::Hash;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::fold::Fold;
use super::{Flow, Identity, Transform, Window, WindowResult, Windows, shared_key_fn};
use crate::stats::Counters;

type OnLate<T> = Arc<dyn Fn(T) + Send + Sync>;

/// A flow whose events are grouped by key and time. Made by [`Flow::window`].
#[must_use]
pub struct WindowedFlow<C: Transform, Time, Key> {
    flow: Flow<C>,
    window: Window,
    time: Time,
    key: Key,
    workers: usize,
    on_late: Option<OnLate<C::Event>>,
}

impl<C, K, Time, Key> WindowedFlow<C, Time, Key>
where
    C: Transform<Input: Clone, Event: Clone>,
    K: Hash + Ord + Clone + Send + Sync + 'static,
    Time: Fn(&C::Event) -> u64 + Send + Sync + 'static,
    Key: Fn(&C::Event) -> K + Send + Sync + 'static,
{
    pub(super) fn new(flow: Flow<C>, window: Window, time: Time, key: Key) -> Self {
        Self { flow, window, time, key, workers: 1, on_late: None }
    }

    /// Spreads the keys over `workers` workers. Each closes its windows by the events of its own keys. The default is
    /// 1.
    pub fn workers(self, workers: usize) -> Self {
        Self { workers, ..self }
    }

    /// Calls `f` with each event whose windows are closed already, instead of dropping it. Such events are
    /// [counted](crate::StageInfo::late) in both cases.
    pub fn on_late(self, f: impl Fn(C::Event) + Send + Sync + 'static) -> Self {
        Self { on_late: Some(Arc::new(f)), ..self }
    }

    /// Reduces the events of each key and window to one value, and emits it when the window closes.
    ///
    /// Each window begins with the result of `init`; `f` adds an event to it.
    #[must_use]
    pub fn reduce<S: Clone + Send + Sync + 'static>(
        self,
        init: impl Fn() -> S + Send + Sync + 'static,
        f: impl Fn(&mut S, C::Event) + Send + Sync + 'static,
    ) -> Flow<Identity<WindowResult<K, S>>> {
        let Self { flow, window, time, key, workers, on_late } = self;
        let time = Arc::new(time);
        let key = Arc::new(key);
        let init = Arc::new(init);
        let f = Arc::new(f);

        flow.partition_by(workers, shared_key_fn(&key)).fold("window", move |counters| {
            let time = Arc::clone(&time);
            let key = Arc::clone(&key);
            let init = Arc::clone(&init);
            let f = Arc::clone(&f);

            let windows = Windows::new(
                window,
                move |event: &C::Event| (time(event), key(event)),
                move || init(),
                move |state: &mut S, event: C::Event| f(state, event),
            );
            FoldByWindow {
                windows,
                idle_time: window.idle_time(),
                on_late: on_late.clone(),
                counters: Arc::clone(counters),
            }
        })
    }

    /// Counts the events of each key and window, and emits the count when the window closes.
    #[must_use]
    pub fn count(self) -> Flow<Identity<WindowResult<K, u64>>> {
        self.reduce(|| 0, |count, _| *count += 1)
    }
}

impl<C: Transform, Time, Key> fmt::Debug for WindowedFlow<C, Time, Key> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WindowedFlow").field("flow", &self.flow).field("window", &self.window).finish_non_exhaustive()
    }
}

/// The windows of one worker.
struct FoldByWindow<T, K, S, Of, Init, F> {
    windows: Windows<T, K, S, Of, Init, F>,
    idle_time: Option<Duration>,
    on_late: Option<OnLate<T>>,
    counters: Arc<Counters>,
}

impl<T, K, S, Of, Init, F> Fold<T> for FoldByWindow<T, K, S, Of, Init, F>
where
    T: Clone + Send + 'static,
    K: Hash + Ord + Clone + Send + Sync + 'static,
    S: Send + Sync + 'static,
    Of: Fn(&T) -> (u64, K) + Send + 'static,
    Init: Fn() -> S + Send + 'static,
    F: Fn(&mut S, T) + Send + 'static,
{
    type Event = WindowResult<K, S>;

    const EMITS_AGGREGATES: bool = true;

    fn add(&mut self, event: T, emit: &mut impl FnMut(Self::Event)) {
        match &self.on_late {
            Some(on_late) => self.windows.try_add(event, emit).unwrap_or_else(|late| on_late(late)),
            None => self.windows.add(event, emit),
        }
        self.counters.late.store(self.windows.late(), Ordering::Relaxed);
    }

    fn idle_time(&self) -> Option<Duration> {
        self.idle_time
    }

    fn finish(&mut self, emit: &mut impl FnMut(Self::Event)) {
        self.windows.finish(emit);
    }
}
