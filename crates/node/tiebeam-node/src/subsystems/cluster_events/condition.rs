//! Records the node's pauses, resource alarms and changes of readiness.

use std::time::Duration;

use serde_json::{Value, json};
use tiebeam_cluster::{QuorumStatus, Readiness};
use tiebeam_events::Event;
use tiebeam_resources::{Alarm, Level};
use tiebeam_subsystem::{Context, EventAggregator, Occurrence};
use tiebeam_world::now;

/// The process didn't run for two seconds or more: it was frozen, swapped out or starved.
///
/// Data: `duration_ms`.
const NODE_PAUSED_EVENT: &str = "node.paused";

/// The node has been unready for three seconds, although it reaches a majority.
///
/// Data: `reason`.
const NODE_UNREADY_EVENT: &str = "node.unready";

/// The node is ready again.
///
/// Data: none.
const NODE_READY_EVENT: &str = "node.ready";

/// A resource of the node is running out, or its alarm has changed level.
///
/// Gathered data: `resources`, `usage`, `refuses_work`.
const ALARM_RAISED_EVENT: &str = "alarm.raised";

/// The alarm for a resource has ended.
///
/// Gathered data: `resources`.
const ALARM_CLEARED_EVENT: &str = "alarm.cleared";

/// The interval at which resources and readiness are sampled too.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The shortest delay of a check that counts as a pause of the process.
const PAUSE_MIN: Duration = Duration::from_secs(2);

/// The number of checks in a row that must find the node unready. An election takes less time.
const UNREADY_CHECKS: u32 = 3;

/// Never returns.
pub(super) async fn observe(context: &Context) {
    let mut alarms = Vec::new();
    let mut readiness = ReadinessChanges::default();

    loop {
        let due = now() + CHECK_INTERVAL;
        tiebeam_world::sleep_until(due).await;
        let delay = now().since(due);
        if delay >= PAUSE_MIN {
            let ms = i64::try_from(delay.as_millis()).unwrap_or(i64::MAX);
            let event = Event::new(NODE_PAUSED_EVENT).at_ms(context.cluster.clock().now_ms().saturating_sub(ms));
            context.events.record_system(event.data(&json!({ "duration_ms": ms })));
        }

        let before = std::mem::replace(&mut alarms, context.resources.alarms());
        record_alarms(&context.aggregator, &before, &alarms);

        // A lost majority makes hundreds of edges unready, and has an event of its own.
        let has_majority = context.cluster.quorum_status() == QuorumStatus::Majority;
        if has_majority && let Some(event) = readiness.check(context.cluster.readiness()) {
            context.events.record_system(event);
        }
    }
}

fn record_alarms(aggregator: &EventAggregator, before: &[Alarm], now: &[Alarm]) {
    let occurrence = |kind, alarm: &Alarm| {
        let resource = alarm.resource.name();
        Occurrence::new(kind, "resources", resource).in_series(resource)
    };
    for alarm in now {
        if !before.iter().any(|old| (old.resource, old.level) == (alarm.resource, alarm.level)) {
            let details = json!({ "usage": alarm.to_string(), "refuses_work": alarm.level == Level::Refusing });
            aggregator.add(occurrence(ALARM_RAISED_EVENT, alarm), details);
        }
    }
    for old in before.iter().filter(|old| now.iter().all(|alarm| alarm.resource != old.resource)) {
        aggregator.add(occurrence(ALARM_CLEARED_EVENT, old), Value::Null);
    }
}

/// Finds the lasting changes of readiness after the node was first ready.
#[derive(Default)]
struct ReadinessChanges {
    /// The number of checks in a row that found the node unready; none until it was ready.
    unready_checks: Option<u32>,
}

impl ReadinessChanges {
    fn check(&mut self, readiness: Readiness) -> Option<Event> {
        let Readiness::NotReady(reason) = readiness else {
            let was_unready = self.unready_checks.replace(0).is_some_and(|checks| checks >= UNREADY_CHECKS);
            return was_unready.then(|| Event::new(NODE_READY_EVENT));
        };
        let checks = self.unready_checks.as_mut()?;
        *checks = checks.saturating_add(1);
        (*checks == UNREADY_CHECKS).then(|| Event::new(NODE_UNREADY_EVENT).data(&json!({ "reason": reason })))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn start_and_short_unreadiness_give_no_event() {
        let mut changes = ReadinessChanges::default();
        let check = |(at, state)| {
            let readiness = if state == '+' { Readiness::Ready } else { Readiness::NotReady("disk is full".into()) };
            changes.check(readiness).map(|event| format!("{at} {}", event.kind()))
        };
        let events: Vec<_> = "----+--+-----++".char_indices().filter_map(check).collect();
        assert_eq!(events, ["10 node.unready", "13 node.ready"]);
    }
}
