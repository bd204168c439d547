//! Turns repeated occurrences into few events with counts, so that a crash loop or a large failover can't flood the
//! event store.

mod series;

use std::sync::{Arc, Mutex};

use serde_json::Value;
use tiebeam_events::EventRecorder;
use tiebeam_world::{ClusterClock, lock, now};
use tokio::sync::Notify;

pub use self::series::Occurrence;
use self::series::SeriesSet;

/// A planned handover of an actor's state has failed.
///
/// Gathered data: `actors`: instances of deployments, or `KIND/KEY` of virtual actors; `reason`.
const ACTOR_STATE_LOST_EVENT: &str = "actor.state-lost";

/// Records the cluster's events that may come in large numbers. Cheap to clone.
///
/// Occurrences of the same kind and series are gathered for 250 ms. A series yields five events in a row, and then one
/// every ten seconds. Each event has the time of its first occurrence and the exact `count`.
#[derive(Clone, Debug)]
pub struct EventAggregator(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    events: EventRecorder,
    clock: ClusterClock,
    series: Mutex<SeriesSet>,
    /// Signals that a series has begun to gather an event.
    begun: Notify,
}

impl EventAggregator {
    pub(crate) fn new(events: EventRecorder, clock: ClusterClock) -> Self {
        Self(Arc::new(Inner { events, clock, series: Mutex::default(), begun: Notify::new() }))
    }

    /// Counts an occurrence without waiting. `details` is a JSON object, or null; the event has the newest ones.
    pub fn add(&self, occurrence: Occurrence<'_>, details: Value) {
        let at_ms = self.0.clock.now_ms();
        if lock(&self.0.series).add(now(), at_ms, occurrence, details) {
            self.0.begun.notify_one();
        }
    }

    /// Counts an actor whose state hasn't reached its successor in a planned handover.
    pub fn add_lost_state(&self, actor: &str, reason: &str) {
        let occurrence = Occurrence::new(ACTOR_STATE_LOST_EVENT, "actors", actor);
        self.add(occurrence, serde_json::json!({ "reason": reason }));
    }

    /// Records each event when it is due. Never returns. Cancel safe.
    pub async fn run(&self) {
        loop {
            let (due, next) = lock(&self.0.series).take_due(now());
            for event in due {
                self.0.events.record_system(event);
            }
            tokio::select! {
                biased;
                () = self.0.begun.notified() => {}
                () = tiebeam_world::sleep_until_deadline(next) => {}
            }
        }
    }

    /// Records all gathered events at once, for a node that stops.
    pub fn flush(&self) {
        let all = lock(&self.0.series).take_all();
        for event in all {
            self.0.events.record_system(event);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use serde_json::json;
    use tiebeam_world::sleep;

    use super::series::{SERIES_MAX, SUBJECTS_MAX};
    use super::*;

    fn crash<'a>(series: &'a str, subject: &'a str) -> Occurrence<'a> {
        Occurrence::new("actor.crashed", "actors", subject).in_series(series)
    }

    /// Runs an aggregator during `work`, flushes it, and returns the data of its events.
    async fn recorded(work: impl AsyncFnOnce(&EventAggregator, &EventRecorder)) -> Vec<Value> {
        let events = EventRecorder::default();
        let aggregator = EventAggregator::new(events.clone(), ClusterClock::default());
        tokio::select! {
            () = aggregator.run() => {}
            () = work(&aggregator, &events) => {}
        }
        aggregator.flush();
        events.drain().into_iter().map(|event| event.data).collect()
    }

    fn total(events: &[Value]) -> u64 {
        events.iter().map(|data| data["count"].as_u64().unwrap()).sum()
    }

    #[tokio::test(start_paused = true)]
    async fn single_occurrence_is_recorded_soon_with_its_details() {
        let flushed = recorded(async |aggregator, events| {
            aggregator.add(crash("Counter", "a"), json!({"reason": "panic"}));
            sleep(Duration::from_millis(260)).await;
            let data: Vec<_> = events.drain().into_iter().map(|event| event.data).collect();
            assert_eq!(data, [json!({"actors": ["a"], "count": 1, "reason": "panic"})]);
        });
        assert_eq!(flushed.await, [Value::Null; 0]);
    }

    #[tokio::test(start_paused = true)]
    async fn crash_loop_gives_an_event_every_ten_seconds_and_hides_no_other_crash() {
        let events = recorded(async |aggregator, _| {
            for number in 0..6_000 {
                aggregator.add(crash("Looping", &number.to_string()), Value::Null);
                if number == 3_000 {
                    aggregator.add(crash("Rare", "rare"), Value::Null);
                }
                sleep(Duration::from_millis(10)).await;
            }
        });
        let events = events.await;
        // The burst, one for each full period, the rest at the stop, and the rare crash.
        assert_eq!((events.len(), total(&events)), (5 + 5 + 1 + 1, 6_001));
        assert!(events.contains(&json!({"actors": ["rare"], "count": 1})));
        assert_eq!(events.iter().map(|data| data["actors"].as_array().unwrap().len()).max(), Some(SUBJECTS_MAX));
    }

    #[tokio::test(start_paused = true)]
    async fn series_beyond_the_limit_share_an_event_until_others_have_become_idle() {
        let flushed = recorded(async |aggregator, events| {
            for number in 0..SERIES_MAX * 10 {
                aggregator.add(crash(&number.to_string(), "a"), json!({"type": number}));
            }
            sleep(Duration::from_secs(11)).await;
            let events: Vec<_> = events.drain().into_iter().map(|event| event.data).collect();
            assert_eq!((events.len(), total(&events)), (SERIES_MAX + 1, SERIES_MAX as u64 * 10));
            assert_eq!(events.iter().filter(|data| data.get("type").is_none()).count(), 1);
            aggregator.add(crash("new", "a"), json!({"type": "new"}));
        });
        assert_eq!(flushed.await, [json!({"actors": ["a"], "count": 1, "type": "new"})]);
    }
}
