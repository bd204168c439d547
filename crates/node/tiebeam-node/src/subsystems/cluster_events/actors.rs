//! Records crashes of actors, and the reactions of their supervisors.

use serde_json::{Value, json};
use tiebeam_actor::{Crash, ExitReason, Incident, Pid};
use tiebeam_subsystem::{EventAggregator, Occurrence};

/// An actor has ended abnormally.
///
/// Gathered data: `actors`, `type`, `name`; `handling`: the type of the message; `reason`, such as `panic`, `error` or
/// `killed`.
const ACTOR_CRASHED_EVENT: &str = "actor.crashed";

/// A supervisor restarts a child.
///
/// Gathered data: `children`, `supervisor`.
const ACTOR_RESTARTED_EVENT: &str = "actor.restarted";

/// A supervisor ends, because its restart intensity is exceeded.
///
/// Gathered data: `children`, `supervisor`.
const SUPERVISOR_GAVE_UP_EVENT: &str = "supervisor.gave-up";

pub(super) fn record(aggregator: &EventAggregator, incident: Incident<'_>) {
    let (kind, supervisor, child) = match incident {
        Incident::Crash(crash) => return record_crash(aggregator, crash),
        Incident::Restart { supervisor, child } => (ACTOR_RESTARTED_EVENT, supervisor, child),
        Incident::GiveUp { supervisor, child } => (SUPERVISOR_GAVE_UP_EVENT, supervisor, child),
    };
    let supervisor = format_pid(supervisor);
    let occurrence = Occurrence::new(kind, "children", child).in_series(&supervisor);
    aggregator.add(occurrence, json!({ "supervisor": supervisor }));
}

/// Leaves out the actor's state and the text of the reason, since both may contain secrets.
fn record_crash(aggregator: &EventAggregator, crash: &Crash) {
    let reason = match &crash.reason {
        ExitReason::Panic(_) => "panic".to_owned(),
        ExitReason::Other(_) => "error".to_owned(),
        without_text => without_text.to_string(),
    };
    let pid = format_pid(crash.pid);
    let series = format!("{} {reason}", crash.kind);
    let mut details = json!({ "type": crash.kind, "reason": reason });
    if let Some(message) = crash.handling {
        details["handling"] = message.into();
    }
    if let Some(name) = crash.names.first() {
        details["name"] = Value::from(name.as_str());
    }
    aggregator.add(Occurrence::new(ACTOR_CRASHED_EVENT, "actors", &pid).in_series(&series), details);
}

/// Formats a pid as the commands print and take it.
pub(crate) fn format_pid(pid: Pid) -> String {
    pid.to_string().trim_matches(['<', '>']).to_owned()
}
