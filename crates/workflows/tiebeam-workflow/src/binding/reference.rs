//! Replaces `Ref`, `Fn::GetAtt` and `Fn::Sub` in the resources of tasks, as CloudFormation does.

use std::collections::BTreeMap;
use std::sync::Arc;

use tiebeam_states::definition::reference_text;
use tiebeam_states::source::Document;
use tiebeam_states::value::Value;

use super::substitution::{fill, placeholders};

/// Returns a definition or a single state as JSON, with the value of each function that has one, or `None` if none has.
///
/// Call it after all substitutions, because a placeholder for a number is a text in JSON.
#[must_use]
pub fn resolve_references(source: &str, values: &BTreeMap<String, String>) -> Option<String> {
    let value = Document::parse(source).ok()?.value;
    resolve_flow(&value, values).or_else(|| resolve_state(&value, values)).map(|resolved| resolved.to_string())
}

/// Replaces the functions in the resources of a definition, a branch or an iteration. Returns `None` if that changes
/// nothing.
pub(crate) fn resolve_flow(flow: &Value, values: &BTreeMap<String, String>) -> Option<Value> {
    let resolve_states = |states: &Value| replace_parts(states, |_, state| resolve_state(state, values));
    replace_parts(flow, |field, states| (field == "States").then(|| resolve_states(states))?)
}

fn resolve_state(state: &Value, values: &BTreeMap<String, String>) -> Option<Value> {
    replace_parts(state, |field, value| match field {
        "Resource" => resolve_reference(value, values),
        "Branches" => replace_parts(value, |_, branch| resolve_flow(branch, values)),
        "ItemProcessor" | "Iterator" => resolve_flow(value, values),
        _ => None,
    })
}

fn resolve_reference(function: &Value, values: &BTreeMap<String, String>) -> Option<Value> {
    let quoted = Value::from(reference_text(function)?).to_string();
    let has_values = placeholders(&quoted).all(|name| values.contains_key(name));
    has_values.then(|| Value::parse(&fill(&quoted, |name| values.get(name))).ok())?
}

/// Replaces the fields or items for which `replace` has a value. Returns `None` if there are none.
fn replace_parts(value: &Value, replace: impl Fn(&str, &Value) -> Option<Value>) -> Option<Value> {
    let mut is_changed = false;
    let mut part =
        |name: &str, old: &Value| replace(name, old).inspect(|_| is_changed = true).unwrap_or_else(|| old.clone());
    let replaced = match value {
        Value::Object(fields) if !fields.is_number() => {
            Value::object(fields.iter().map(|(name, old)| (Arc::clone(name), part(name, old))))
        }
        Value::Array(items) => items.iter().map(|old| part("", old)).collect::<Vec<_>>().into(),
        _ => return None,
    };
    is_changed.then_some(replaced)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn functions_of_cloudformation_are_replaced_in_resources_alone() {
        let values = [("a".to_owned(), "x\"".to_owned()), ("a.Arn".to_owned(), "arn".to_owned())].into();
        let flow = |name: &str, fields: String| {
            format!(r#"{{"StartAt":"{name}","States":{{"{name}":{{"End":true,{fields}}}}}}}"#)
        };
        let task = |resource: &str| {
            flow("T", format!(r#""Type":"Task","Resource":{resource},"Parameters":{{"Resource":{{"Ref":"a"}}}}"#))
        };
        let nested = |inner: String| {
            let map = flow("M", format!(r#""Type":"Map","Iterator":{inner}"#));
            flow("P", format!(r#""Type":"Parallel","Branches":[{map}]"#))
        };
        for (function, expected) in [
            (r#"{"Ref":"a"}"#, Some(r#""x\"""#)),
            (r#"{"Fn::GetAtt":["a","Arn"]}"#, Some(r#""arn""#)),
            (r#"{"Fn::GetAtt":"a.Arn"}"#, Some(r#""arn""#)),
            (r#"{"Fn::Sub":"${a.Arn}:1"}"#, Some(r#""arn:1""#)),
            (r#"{"Fn::Sub":"${!a}"}"#, None),
            (r#"{"Ref":"b"}"#, None),
        ] {
            assert_eq!(resolve_references(&task(function), &values), expected.map(task));
            assert_eq!(resolve_references(&nested(task(function)), &values), expected.map(task).map(nested));
        }
    }
}
