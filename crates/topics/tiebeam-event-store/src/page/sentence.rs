//! Describes events in sentences.

use serde_json::Value;
use tiebeam_api::EventView;
use tiebeam_dashboard::Address;
use tiebeam_dashboard::elements::{duration, excerpt, grouped};

/// The maximum number of subjects that a sentence names.
const SUBJECTS_MAX: usize = 3;

/// The maximum number of characters of a field in a sentence.
const FIELD_CHARS_MAX: usize = 500;

/// The sentence for each kind. `{NAME}` is a field of the data, `{node}` the node that recorded the event, and `{s}`
/// and `{was}` agree with the number of subjects. A part in brackets is left out if one of its fields is missing.
const TEMPLATES: &[(&str, &str)] = &[
    ("node.started", "{node} started[ in version {version}]"),
    ("node.joined", "{node} joined the cluster"),
    ("node.stopping", "{node} began to stop"),
    ("node.stopped", "{node} stopped"),
    ("node.paused", "{node} didn't run for {duration_ms}"),
    ("node.unready", "{node} became unready[: {reason}]"),
    ("node.ready", "{node} became ready again"),
    ("node.unreachable", "{node} lost its connection to {nodes}"),
    ("node.reachable", "{node} reached {nodes} again"),
    ("node.left", "{nodes} left in a clean stop"),
    ("node.removed", "{nodes} left the cluster permanently"),
    ("core.added", "{nodes} began to hold replicas"),
    ("core.foreign", "{node} found that {core} has the keys of another cluster"),
    ("voters.changed", "The voters changed to {nodes}"),
    ("quorum.lost", "{node} lost the majority of the {voters} voters"),
    ("quorum.regained", "{node} reached a majority again[ after {duration_ms}]"),
    ("leader.changed", "{node} took the lead of {groups}[ from {previous}]"),
    ("alarm.raised", "{node} raised an alarm for {resources}[: {usage}]"),
    ("alarm.cleared", "{node} cleared the alarm for {resources}"),
    ("actor.crashed", "Actor{s} {actors}[ of type {type}] crashed[ while handling {handling}][: {reason}]"),
    ("actor.restarted", "Supervisor {supervisor} restarted {children}"),
    ("actor.state-lost", "The state of {actors} was lost[: {reason}]"),
    ("supervisor.gave-up", "Supervisor {supervisor} gave up restarting {children}"),
    ("topic.created", "Topic{s} {topics} {was} created"),
    ("topic.altered", "Topic{s} {topics} {was} altered"),
    ("topic.deleted", "Topic{s} {topics} {was} deleted"),
    ("topic.records-lost", "Topic {topic} deleted {records} of its records before {reader} had finished them"),
    ("deployment.applied", "{by} applied deployment {deployment}[ in version {version}]"),
    ("deployment.scaled", "{by} scaled deployment {deployment}"),
    ("deployment.restarted", "{by} restarted deployment {deployment}"),
    ("deployment.rolled-back", "{by} rolled deployment {deployment} back"),
    ("deployment.released", "{by} released instances of deployment {deployment}"),
    ("deployment.deleted", "{by} deleted deployment {deployment}"),
    ("deployment.update-failed", "Version {version} of deployment {deployment} failed[: {reason}]"),
    ("deployment.run-requested", "{by} asked for {run} in deployment {deployment}"),
    ("deployment.run-failed", "Run{s} {runs} of deployment {deployment} failed[: {reason}]"),
    ("deployment.running", "Deployment{s} {deployments} became healthy"),
    ("deployment.degraded", "Deployment{s} {deployments} became degraded"),
    ("deployment.assigned", "Deployment {deployment} got instance{s} {instances}[: {cause}]"),
    ("deployment.unassigned", "Deployment {deployment} gave up instance{s} {instances}"),
    ("deployment.instance-failed", "Instance{s} {instances} of deployment {deployment} failed[: {reason}]"),
    ("cluster.workflow-failed", "Instance {instance} of workflow {workflow} failed[: {error}]"),
    ("cluster.workflow-stuck", "Instance {instance} of workflow {workflow} got stuck[: {error}]"),
    ("schedule.applied", "{by} applied schedule {schedule}"),
    ("schedule.paused", "{by} paused schedule {schedule}"),
    ("schedule.resumed", "{by} resumed schedule {schedule}"),
    ("schedule.deleted", "{by} deleted schedule {schedule}"),
    ("schedule.run-started", "Schedule{s} {schedules} started a workflow"),
    ("schedule.run-skipped", "Schedule{s} {schedules} skipped a run[: {reason}]"),
    ("schedule.run-failed", "Schedule{s} {schedules} couldn't start a run[: {reason}]"),
    ("cluster.item-replaced", "A task replaced a different item in table{s} {tables}"),
    ("cluster.stage-gave-up", "Stage{s} {stages} gave up an event[: {error}]"),
    ("setting.changed", "{by} changed setting {path}[ of {of}] to version {version}"),
    ("cluster.problem.began", "A problem began: {what}"),
    ("cluster.problem.ended", "A problem ended: {what}"),
    ("alert.firing", "Alert[ {rule}] fired[: {summary}]"),
    ("alert.resolved", "Alert[ {rule}] was resolved[: {summary}]"),
    ("events.dropped", "{node} dropped {count} of its {source} events"),
    ("chaos.actor-killed", "Chaos mode killed actor {actor}[ of type {type}]"),
    ("chaos.engine-killed", "Chaos mode killed workflow engine {engine}"),
    ("chaos.connection-closed", "Chaos mode closed the connection from {node} to {peer}"),
    ("audit.change", "{by} sent {method} {path}, and got status {status}"),
    ("audit.data", "{by} sent {method} {path}, and got status {status}"),
    ("audit.refusal", "{by} was refused {method} {path} with status {status}"),
    ("audit.refusals", "{by} was refused {requests}"),
    ("audit.summary", "{by} sent {requests}"),
    ("audit.abandoned", "{by} disconnected before the answer to {requests}"),
];

/// Describes an event. One without a template, such as a program's, is described by its kind and its data.
pub(super) fn sentence(event: &EventView) -> String {
    let EventView { node, kind, data, .. } = event;
    let Some(text) = template(event).and_then(|template| render(template, event)) else {
        let details = if data.is_null() { String::new() } else { format!(" with {}", excerpt(&words(data))) };
        return format!("{node} recorded {kind}{details}.");
    };
    let text = text.trim_end_matches('.');
    match data["count"].as_u64().zip(subjects(data)) {
        Some((count, named)) if count > named as u64 => format!("{text} ({} times in all).", grouped(count)),
        _ => format!("{text}."),
    }
}

fn template(event: &EventView) -> Option<&'static str> {
    match event.kind.as_str() {
        "node.started" if event.data["last_stop"] == "unclean" => Some("{node} started after an unclean stop"),
        "setting.changed" if event.data["removed"].as_bool() == Some(true) => {
            Some("{by} removed setting {path}[ of {of}]")
        }
        "topic.records-lost" if event.data["cause"].is_string() => {
            Some("Topic {topic} had {records} unfinished records when {cause}")
        }
        "audit.change" if resource_change(&event.data).is_some() => Some("{by} {change}"),
        kind => TEMPLATES.iter().find(|(known, _)| *known == kind).map(|(_, template)| *template),
    }
}

fn render(template: &str, event: &EventView) -> Option<String> {
    let mut text = String::new();
    for (part, is_optional) in template.split(['[', ']']).zip([false, true].into_iter().cycle()) {
        match fill(part, event) {
            Some(filled) => text.push_str(&filled),
            None if is_optional => {}
            None => return None,
        }
    }
    Some(text)
}

fn fill(part: &str, event: &EventView) -> Option<String> {
    let pieces = part.split(['{', '}']).zip([false, true].into_iter().cycle());
    pieces.map(|(piece, is_field)| if is_field { field(piece, event) } else { Some(piece.to_owned()) }).collect()
}

fn field(name: &str, event: &EventView) -> Option<String> {
    let is_plural = || subjects(&event.data).is_some_and(|count| count > 1);
    match (name, &event.data[name]) {
        ("node", _) => Some(event.node.clone()),
        ("s", _) => Some(if is_plural() { "s" } else { "" }.to_owned()),
        ("was", _) => Some(if is_plural() { "were" } else { "was" }.to_owned()),
        ("change", _) => resource_change(&event.data),
        (_, Value::Null) => None,
        ("duration_ms", ms) => ms.as_i64().map(duration),
        ("by", by) if *by == "this machine" => Some("A local user".to_owned()),
        (_, value) => {
            Some(words(value).chars().take(FIELD_CHARS_MAX).collect::<String>()).filter(|text| !text.is_empty())
        }
    }
}

/// Describes a request by which `tiebeam apply` has changed a resource; none for other requests.
fn resource_change(request: &Value) -> Option<String> {
    let verb = match (request["method"].as_str()?, request["status"].as_u64()?) {
        ("PUT", 200..300) => "applied",
        ("DELETE", 200..300) => "pruned",
        _ => return None,
    };
    let path = request["path"].as_str()?;
    let (noun, _) = path.strip_prefix("/api/resources/")?.split_once("s?")?;
    let parameters = Address::new("", &path.parse().ok()?);
    Some(format!("{verb} {noun} {}", parameters.get("name")?))
}

/// Returns the number of subjects that a gathered event lists.
fn subjects(data: &Value) -> Option<usize> {
    data.as_object()?.values().find_map(Value::as_array).map(Vec::len)
}

/// Writes a value without the punctuation of JSON.
fn words(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Array(items) => enumeration(items.iter().take(SUBJECTS_MAX).map(words).collect(), items.len()),
        Value::Object(fields) => {
            let named = fields.iter().take(SUBJECTS_MAX).map(|(name, value)| format!("{name} {}", words(value)));
            enumeration(named.collect(), fields.len())
        }
        other => other.to_string(),
    }
}

fn enumeration(mut named: Vec<String>, total: usize) -> String {
    let last =
        if total > named.len() { format!("{} more", total - named.len()) } else { named.pop().unwrap_or_default() };
    if named.is_empty() { last } else { format!("{} and {last}", named.join(", ")) }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[track_caller]
    fn check(kind: &str, data: &Value, expected: &str) {
        let event = serde_json::from_value(json!({ "kind": kind, "at_ms": 1, "node": "core-1", "data": data }));
        assert_eq!(sentence(&event.unwrap()), expected);
    }

    #[test]
    fn sentences_name_some_subjects_and_count_the_others() {
        check("topic.created", &json!({ "topics": ["a"], "count": 1 }), "Topic a was created.");
        check("topic.deleted", &json!({ "topics": ["a", "b"], "count": 2 }), "Topics a and b were deleted.");
        let many = json!({ "groups": ["a", "b", "c", "d", "e"], "count": 1_200 });
        check("leader.changed", &many, "core-1 took the lead of a, b, c and 2 more (1,200 times in all).");
    }

    #[test]
    fn optional_parts_need_their_fields_and_values_are_no_templates() {
        check("quorum.regained", &json!({ "duration_ms": 3_200 }), "core-1 reached a majority again after 3.2 s.");
        check("node.unready", &Value::Null, "core-1 became unready.");
        check("node.unready", &json!({ "reason": "[{node}]" }), "core-1 became unready: [{node}].");
    }

    #[test]
    fn only_a_successful_request_has_applied_its_resource() {
        let path = "/api/resources/queues?name=a%2Fb";
        let request = |status: u16| json!({ "by": "ada", "method": "PUT", "path": path, "status": status });
        check("audit.change", &request(200), "ada applied queue a/b.");
        check("audit.change", &request(409), &format!("ada sent PUT {path}, and got status 409."));
    }

    #[test]
    fn other_events_are_described_by_their_data() {
        check("order.paid", &json!({ "amount": 7, "id": "a" }), "core-1 recorded order.paid with amount 7 and id a.");
        check("node.paused", &Value::Null, "core-1 recorded node.paused.");
    }
}
