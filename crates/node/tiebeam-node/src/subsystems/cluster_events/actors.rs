//! Records crashes of actors, and the reactions of their supervisors.

use serde_json::{Value, json};
use tiebeam_actor::{Crash, ExitReason, Incident, Pid};
use tiebeam_subsystem::{EventAggregator, Occurrence};

pub(super) fn record(aggregator: &EventAggregator, incident: Incident<'_>) {
    let (kind, supervisor, child) = match incident {
        Incident::Crash(crash) => return record_crash(aggregator, crash),
        Incident::Restart { supervisor, child } => ("actor.restarted", supervisor, child),
        Incident::GiveUp { supervisor, child } => ("supervisor.gave-up", supervisor, child),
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
    aggregator.add(Occurrence::new("actor.crashed", "actors", &pid).in_series(&series), details);
}

/// Formats a pid as the commands print and take it.
pub(crate) fn format_pid(pid: Pid) -> String {
    pid.to_string().trim_matches(['<', '>']).to_owned()
}
