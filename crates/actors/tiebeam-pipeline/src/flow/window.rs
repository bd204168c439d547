//! Groups events by time. The time comes from the events, so results don't depend on when or how fast they are handled,
//! unless windows close after an idle time.

use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::hash::Hash;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// Determines how events are grouped by their time, and how late they may come.
///
/// A window is complete when an event arrives whose time is after its end by more than the
/// [lateness](Window::lateness). It also closes after an [idle time](Window::close_after_idle), if it has one. Events
/// that arrive after that for the same window are late.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Window {
    kind: Kind,
    lateness_ms: u64,
    idle_time: Option<Duration>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    /// Windows of `size` that begin every `step`.
    Sliding {
        size: u64,
        step: u64,
    },
    Session {
        gap: u64,
    },
    Count {
        events: u64,
    },
}

/// The value of one key in one window.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct WindowResult<K, S> {
    /// The key that all events of this result share.
    pub key: K,
    /// The first moment of the window, in milliseconds. For windows of a number of events, the time of the first one.
    pub start_ms: u64,
    /// The first moment after the window. For windows of a number of events, the time of the last one.
    pub end_ms: u64,
    /// The value that the events were reduced to.
    pub value: S,
}

impl Window {
    /// One window after the other, each of the length `size`. The first one begins at time 0.
    ///
    /// # Panics
    /// If `size` is below 1 ms.
    #[must_use]
    pub fn fixed(size: Duration) -> Self {
        Self::sliding(size, size)
    }

    /// Windows of the length `size`, of which one begins every `step`. An event belongs to several of them if `step` is
    /// the shorter one.
    ///
    /// # Panics
    /// If either argument is below 1 ms.
    #[must_use]
    pub fn sliding(size: Duration, step: Duration) -> Self {
        Self::new(Kind::Sliding { size: at_least_1_ms(size), step: at_least_1_ms(step) })
    }

    /// Windows of any length, which end when a key has no event for `gap`.
    ///
    /// # Panics
    /// If `gap` is below 1 ms.
    #[must_use]
    pub fn session(gap: Duration) -> Self {
        Self::new(Kind::Session { gap: at_least_1_ms(gap) })
    }

    /// Windows of `events` events of a key, whatever their time. The last one may have fewer.
    ///
    /// # Panics
    /// If `events` is 0.
    #[must_use]
    pub fn count(events: u64) -> Self {
        assert!(events > 0, "a window of 0 events never ends");
        Self::new(Kind::Count { events })
    }

    const fn new(kind: Kind) -> Self {
        Self { kind, lateness_ms: 0, idle_time: None }
    }

    /// Sets by how much events may arrive after others with a later time. The default is 0: events come in order.
    #[must_use]
    pub fn lateness(self, lateness: Duration) -> Self {
        Self { lateness_ms: millis(lateness), ..self }
    }

    /// Closes all open windows when no event has come for `idle_time`. By default they stay open until a later event
    /// comes, or the input ends.
    ///
    /// This also closes a window whose end lies in the future, and its remaining events are late. So for live events
    /// that may pause, choose at least the length of the window plus the lateness.
    ///
    /// # Panics
    /// If `idle_time` is below 1 ms.
    #[must_use]
    pub fn close_after_idle(self, idle_time: Duration) -> Self {
        Self { idle_time: Some(Duration::from_millis(at_least_1_ms(idle_time))), ..self }
    }

    /// Returns the time that [`close_after_idle`](Self::close_after_idle) has set.
    #[must_use]
    pub const fn idle_time(&self) -> Option<Duration> {
        self.idle_time
    }

    /// Returns whether the windows end after a [number of events](Self::count).
    #[doc(hidden)]
    #[must_use]
    pub const fn is_counted(&self) -> bool {
        matches!(self.kind, Kind::Count { .. })
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

fn at_least_1_ms(duration: Duration) -> u64 {
    let ms = millis(duration);
    assert!(ms > 0, "a window needs at least 1 ms, not {duration:?}");
    ms
}

/// Forms windows of events, as each worker of [`Flow::window`](crate::Flow::window) does.
///
/// On its own it lets a program save the [state](Self::open) and continue with it later. It has no clock, so the
/// program calls [`finish`](Self::finish) after the idle time.
pub struct Windows<T, K, S, Of, Init, F> {
    window: Window,
    /// Returns the time and the key of an event.
    time_and_key: Of,
    init: Init,
    f: F,
    state: OpenWindows<T, K, S>,
}

/// The windows that aren't complete.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(bound(deserialize = "T: Deserialize<'de>, K: Deserialize<'de> + Ord + Hash, S: Deserialize<'de>"))]
pub struct OpenWindows<T, K, S> {
    /// The latest time of any event.
    latest_ms: u64,
    late: u64,
    /// By their end and key, with their start.
    open: BTreeMap<(u64, K), (u64, Contents<T, S>)>,
    /// Start and end of each key's windows, if they may grow.
    sessions: HashMap<K, Vec<(u64, u64)>>,
    /// Windows of a number of events: start, end, number and value.
    counted: HashMap<K, (u64, u64, u64, S)>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
enum Contents<T, S> {
    Value(S),
    /// Events with their time. Two sessions may merge, but their values can't be merged.
    Events(Vec<(u64, T)>),
}

impl<T, K, S> Default for OpenWindows<T, K, S> {
    fn default() -> Self {
        Self { latest_ms: 0, late: 0, open: BTreeMap::new(), sessions: HashMap::new(), counted: HashMap::new() }
    }
}

impl<T, K, S, Of, Init, F> Windows<T, K, S, Of, Init, F>
where
    T: Clone,
    K: Hash + Ord + Clone,
    Of: Fn(&T) -> (u64, K),
    Init: Fn() -> S,
    F: Fn(&mut S, T),
{
    /// Starts without windows. `time_and_key` returns the time of an event in milliseconds and its key, `init` the
    /// first value of a window, and `f` adds an event to it.
    pub fn new(window: Window, time_and_key: Of, init: Init, f: F) -> Self {
        Self { window, time_and_key, init, f, state: OpenWindows::default() }
    }

    /// Returns the windows that aren't complete.
    pub const fn open(&self) -> &OpenWindows<T, K, S> {
        &self.state
    }

    /// Continues with windows that [`open`](Self::open) returned.
    pub fn restore(&mut self, open: OpenWindows<T, K, S>) {
        self.state = open;
    }

    /// Returns how many events were late.
    pub const fn late(&self) -> u64 {
        self.state.late
    }

    /// Adds an event, and emits the windows that are complete by now. Drops the event if it is late.
    pub fn add(&mut self, event: T, emit: &mut impl FnMut(WindowResult<K, S>)) {
        if self.try_add(event, emit).is_err() && self.state.late.is_power_of_two() {
            tracing::warn!(late = self.state.late, "events came too late for their window and are dropped");
        }
    }

    /// Adds an event, and emits the windows that are complete by now.
    ///
    /// # Errors
    /// Returns the event if it is late: all of its windows are closed.
    pub fn try_add(&mut self, event: T, emit: &mut impl FnMut(WindowResult<K, S>)) -> Result<(), T> {
        let (time, key) = (self.time_and_key)(&event);
        let added = match self.window.kind {
            Kind::Sliding { size, step } => self.add_to_sliding((size, step), time, &key, event),
            Kind::Session { gap } => self.add_to_session(gap, time, key, event),
            Kind::Count { events } => {
                if let Some(result) = self.add_to_count(events, time, key, event) {
                    emit(result);
                }
                return Ok(());
            }
        };

        if added.is_err() {
            self.state.late += 1;
        }

        if time > self.state.latest_ms {
            self.state.latest_ms = time;
            self.close_until(self.watermark(), emit);
        }
        added
    }

    /// Emits all windows, complete or not, always in the same order. Further events for them are late.
    pub fn finish(&mut self, emit: &mut impl FnMut(WindowResult<K, S>)) {
        if let Some(((end, _), _)) = self.state.open.last_key_value() {
            self.state.latest_ms = self.state.latest_ms.max(end.saturating_add(self.window.lateness_ms));
        }
        self.close_until(u64::MAX, emit);
        for (key, (start_ms, end_ms, _, value)) in self.state.counted.drain().collect::<BTreeMap<_, _>>() {
            emit(WindowResult { key, start_ms, end_ms, value });
        }
    }

    /// Returns the time up to which windows are complete.
    const fn watermark(&self) -> u64 {
        self.state.latest_ms.saturating_sub(self.window.lateness_ms)
    }

    fn add_to_sliding(&mut self, (size, step): (u64, u64), time: u64, key: &K, event: T) -> Result<(), T> {
        let mut start = time - time % step;
        let mut is_late = true;
        while start.saturating_add(size) > time {
            let end = start.saturating_add(size);
            if end > self.watermark() {
                is_late = false;
                let contents = || (start, Contents::Value((self.init)()));
                if let (_, Contents::Value(value)) = self.state.open.entry((end, key.clone())).or_insert_with(contents)
                {
                    (self.f)(value, event.clone());
                }
            }
            let Some(before) = start.checked_sub(step) else { break };
            start = before;
        }
        // With steps longer than the windows, some events belong to none.
        if is_late && time % step < size { Err(event) } else { Ok(()) }
    }

    fn add_to_session(&mut self, gap: u64, time: u64, key: K, event: T) -> Result<(), T> {
        let mut start = time;
        let mut end = time.saturating_add(gap);
        let overlaps =
            |&(other_start, other_end): &(u64, u64)| other_start < time.saturating_add(gap) && time < other_end;
        if end <= self.watermark() && !self.state.sessions.get(&key).is_some_and(|open| open.iter().any(overlaps)) {
            return Err(event);
        }

        let sessions = self.state.sessions.entry(key.clone()).or_default();
        let merged: Vec<(u64, u64)> = sessions.extract_if(.., |other| overlaps(other)).collect();
        let mut events = vec![(time, event)];
        for (other_start, other_end) in merged {
            start = start.min(other_start);
            end = end.max(other_end);
            if let Some((_, Contents::Events(others))) = self.state.open.remove(&(other_end, key.clone())) {
                events = [others, events].concat();
            }
        }

        sessions.push((start, end));
        self.state.open.insert((end, key), (start, Contents::Events(events)));
        Ok(())
    }

    fn add_to_count(&mut self, limit: u64, time: u64, key: K, event: T) -> Option<WindowResult<K, S>> {
        let (_, end, events, value) =
            self.state.counted.entry(key.clone()).or_insert_with(|| (time, time, 0, (self.init)()));
        (self.f)(value, event);
        *end = time;
        *events += 1;
        if *events < limit {
            return None;
        }
        let (start_ms, end_ms, _, value) = self.state.counted.remove(&key)?;
        Some(WindowResult { key, start_ms, end_ms, value })
    }

    /// Emits all windows that end by `watermark`.
    fn close_until(&mut self, watermark: u64, emit: &mut impl FnMut(WindowResult<K, S>)) {
        while let Some(first) = self.state.open.first_entry()
            && let &(first_end_ms, _) = first.key()
            && first_end_ms <= watermark
        {
            let ((end_ms, key), (start_ms, contents)) = first.remove_entry();
            let value = match contents {
                Contents::Value(value) => value,
                Contents::Events(mut events) => {
                    if let Some(sessions) = self.state.sessions.get_mut(&key) {
                        sessions.retain(|session| *session != (start_ms, end_ms));
                        if sessions.is_empty() {
                            self.state.sessions.remove(&key);
                        }
                    }

                    events.sort_by_key(|(time, _)| *time);
                    let mut value = (self.init)();
                    for (_, event) in events {
                        (self.f)(&mut value, event);
                    }
                    value
                }
            };
            emit(WindowResult { key, start_ms, end_ms, value });
        }
    }
}

impl<T, K, S, Of, Init, F> fmt::Debug for Windows<T, K, S, Of, Init, F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Windows").field("window", &self.window).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Feeds events of `(time, key)` and returns `(key, start, end, times)` of each window as it is emitted.
    fn windows(window: Window, events: &[(u64, char)]) -> Vec<(char, u64, u64, Vec<u64>)> {
        let mut found = Vec::new();
        let mut emit = |result: WindowResult<char, Vec<u64>>| {
            found.push((result.key, result.start_ms, result.end_ms, result.value));
        };
        let add = |times: &mut Vec<u64>, event: (u64, char)| times.push(event.0);
        let mut windows = Windows::new(window, |event: &(u64, char)| *event, Vec::new, add);
        for event in events {
            windows.add(*event, &mut emit);
        }
        windows.finish(&mut emit);
        found
    }

    const fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn fixed_windows_end_when_time_has_passed_them() {
        let events = [(1, 'a'), (9, 'b'), (10, 'a'), (5, 'a'), (25, 'a')];
        // The event at 5 comes after its window was emitted.
        let expected = [('a', 0, 10, vec![1]), ('b', 0, 10, vec![9]), ('a', 10, 20, vec![10]), ('a', 20, 30, vec![25])];
        assert_eq!(windows(Window::fixed(ms(10)), &events), expected);
    }

    #[test]
    fn late_events_count_within_the_lateness() {
        let events = [(1, 'a'), (12, 'a'), (5, 'a'), (15, 'a'), (6, 'a')];
        let expected = [('a', 0, 10, vec![1, 5]), ('a', 10, 20, vec![12, 15])];
        assert_eq!(windows(Window::fixed(ms(10)).lateness(ms(5)), &events), expected);
    }

    #[test]
    fn event_belongs_to_all_sliding_windows_that_contain_it() {
        let expected = [('a', 0, 10, vec![7]), ('a', 5, 15, vec![7, 12]), ('a', 10, 20, vec![12])];
        assert_eq!(windows(Window::sliding(ms(10), ms(5)), &[(7, 'a'), (12, 'a')]), expected);
        // Steps longer than the windows leave some events out.
        assert_eq!(windows(Window::sliding(ms(2), ms(5)), &[(1, 'a'), (3, 'a')]), [('a', 0, 2, vec![1])]);
    }

    #[test]
    fn sessions_end_after_a_gap_and_merge_when_an_event_fills_it() {
        let window = Window::session(ms(10)).lateness(ms(100));
        let events = [(0, 'a'), (15, 'a'), (4, 'b'), (8, 'a'), (50, 'a')];
        let expected = [('b', 4, 14, vec![4]), ('a', 0, 25, vec![0, 8, 15]), ('a', 50, 60, vec![50])];
        assert_eq!(windows(window, &events), expected);
    }

    /// Fails if a window could be emitted twice, or if late events left anything in the state.
    #[test]
    fn events_for_windows_that_were_closed_early_are_late() {
        for window in [Window::fixed(ms(10)), Window::session(ms(5))] {
            let mut windows = Windows::new(window.lateness(ms(100)), |event: &(u64, char)| *event, || (), |(), _| {});
            let mut ends = Vec::new();
            let mut emit = |result: WindowResult<char, ()>| ends.push(result.end_ms);
            windows.add((5, 'a'), &mut emit);
            windows.finish(&mut emit);
            assert_eq!(windows.try_add((4, 'b'), &mut emit), Err((4, 'b')));
            assert!(windows.open().sessions.is_empty());
            assert_eq!(windows.try_add((15, 'a'), &mut emit), Ok(()));
            windows.finish(&mut emit);
            assert_eq!((windows.late(), ends), (1, vec![10, 20]));
        }
    }

    /// A flow that repeats its work skips results by their number, so their order must not depend on a hash map.
    #[test]
    fn incomplete_counted_windows_are_emitted_in_the_order_of_their_keys() {
        let events: Vec<(u64, char)> = ('a'..='z').rev().map(|key| (0, key)).collect();
        assert!(windows(Window::count(2), &events).iter().map(|window| window.0).eq('a'..='z'));
    }

    /// Stored by flows from topic to topic, also by earlier releases.
    #[test]
    fn open_windows_are_golden() {
        let mut windows = Windows::new(Window::fixed(ms(10)), |time: &u64| (*time, 7_u8), || 0_u8, |n, _| *n += 1);
        [12, 3].into_iter().for_each(|time| windows.add(time, &mut |_| {}));
        assert_eq!(tiebeam_wire::codec::encode(1, windows.open()), [1, 12, 1, 1, 20, 7, 10, 0, 1, 0, 0]);
    }

    #[test]
    fn counted_windows_end_with_their_last_event() {
        let mut found = windows(Window::count(2), &[(1, 'a'), (5, 'b'), (3, 'a'), (4, 'a')]);
        assert_eq!(found.remove(0), ('a', 1, 3, vec![1, 3]));
        found.sort();
        assert_eq!(found, [('a', 4, 4, vec![4]), ('b', 5, 5, vec![5])]);
    }
}
