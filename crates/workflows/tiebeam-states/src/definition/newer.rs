//! Finds the parts of a definition that the interpreters of earlier cluster versions refuse or misread.

use super::{
    Location, MAX_EVENTS, QueryLanguage, Resource, Retrier, StateKind, StateMachine, Template, reference_text,
};
use crate::definition::fields::Problems;
use crate::intrinsic::Call;
use crate::path::Path;
use crate::value::Value;

/// Returns the first part of a definition that the interpreters of cluster versions 1 and 2 can't run, apart from the
/// resources that they can't call.
#[must_use]
pub fn find_newer_syntax(definition: &Value) -> Option<Location> {
    let root = Location::default();
    definition.get(MAX_EVENTS).map(|_| root.field(MAX_EVENTS)).or_else(|| find(definition, "", &root))
}

/// Returns the first `IntervalSeconds` of 0, which interpreters before cluster version 4 refuse.
#[must_use]
pub fn find_immediate_retry(machine: &StateMachine) -> Option<Location> {
    let find_in = |retry: &[Retrier], holder: &Location| {
        let index = retry.iter().position(|retrier| retrier.interval_seconds == 0)?;
        Some(holder.field("Retry").index(index).field("IntervalSeconds"))
    };

    for (location, flow) in machine.flows() {
        for (name, state) in &flow.states {
            let location = location.field("States").field(name);
            if let Some(found) = find_in(&state.retry, &location) {
                return Some(found);
            }

            if let StateKind::Task(task) = &state.kind
                && let Some(compensation) = &task.compensation
                && let Some(found) = find_in(&compensation.retry, &location.field("Compensate"))
            {
                return Some(found);
            }
        }
    }
    None
}

fn find(value: &Value, field: &str, location: &Location) -> Option<Location> {
    if is_newer(value, field) {
        return Some(location.clone());
    }
    match value {
        Value::Object(fields) => fields.iter().find_map(|(name, value)| find(value, name, &location.field(name))),
        Value::Array(items) => items.iter().enumerate().find_map(|(at, item)| find(item, "", &location.index(at))),
        _ => None,
    }
}

fn is_newer(value: &Value, field: &str) -> bool {
    match value {
        Value::String(text) if field == "Resource" => {
            text.starts_with("durable:") || Resource::new(text).name() != &**text
        }
        Value::String(text) if field.ends_with(".$") || field.ends_with("Path") || field == "Variable" => {
            if Call::is_call(text) {
                Call::parse(text).is_ok_and(|call| call.paths().into_iter().any(Path::has_newer_syntax))
            } else {
                Path::parse(text).is_ok_and(|path| path.has_newer_syntax())
            }
        }
        Value::Object(_) if value.get("Type").and_then(Value::as_str) == Some("Map") => {
            let parse =
                |items| Template::parse(items, QueryLanguage::Jsonata, &Location::default(), &mut Problems::default());
            let items = value.get("Items").map(parse);
            value.get("ResultWriter").is_some() || matches!(items, Some(Template::Array(_) | Template::Object(_)))
        }
        Value::Object(_) if value.get("Type").and_then(Value::as_str) == Some("Task") => {
            value.get("Resource").and_then(reference_text).is_some()
        }
        Value::Object(_) if field == "Parameters" || field == "Arguments" => {
            value.get("ApiEndpoint").or_else(|| value.get("ApiEndpoint.$")).is_some()
                && value.get("Transform").is_some()
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_syntax_that_older_interpreters_lack_is_found() {
        let found = |state: &str| find_newer_syntax(&Value::parse(state).unwrap()).map(|at| at.to_string());
        for (state, location) in [
            (r#"{"MaxEvents":50000}"#, "/MaxEvents"),
            (r#"{"A":{"OutputPath":"$.a.[0]"}}"#, "/A/OutputPath"),
            (r#"{"a.$":"States.Array(States.ArrayLength($.a[?(@.b==c)]))"}"#, "/a.$"),
            (r#"[{"Resource":"arn:aws-cn:states:::states:startExecution"}]"#, "[0]/Resource"),
            (r#"{"A":{"Type":"Map","Items":["{% 1 %}"]}}"#, "/A"),
            (r#"{"A":{"Type":"Task","Resource":{"Fn::Sub":"http://a/${b}"}}}"#, "/A"),
        ] {
            assert_eq!(found(state).as_deref(), Some(location));
        }
        assert_eq!(found(r#"{"Type":"Map","Items":[1],"OutputPath":"$..[?(@.b=='c')]","Comment":"$.a.[0]"}"#), None);
    }
}
