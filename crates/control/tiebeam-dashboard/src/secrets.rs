//! Masks secrets until the user asks for them, since others may see the screen. Roles decide who can ask.

use maud::{Html, html};
use serde_json::Value;
use tiebeam_api::MASK;
use tiebeam_api::binding::origin;

use crate::address::Address;
use crate::ordered_json::OrderedJson;

/// The fields of specs in which users put credentials.
const MASKED_FIELDS: [&str; 3] = ["args", "env", "headers"];

/// Returns whether the user has asked for the secrets of a page.
pub fn are_revealed(address: &Address) -> bool {
    address.get("reveal") == Some("true")
}

/// Links to the same page with its secrets, or without them.
pub fn toggle(address: &Address) -> Html {
    let (reveal, title) = if are_revealed(address) { ("", "Hide secrets") } else { ("true", "Show secrets") };
    html! { p { a href=(address.with(&[("reveal", reveal)])) { (title) } } }
}

/// Masks the values of a spec that may be credentials, and returns whether there are any.
pub(crate) fn mask_spec(spec: &mut OrderedJson) -> bool {
    match spec {
        OrderedJson::Scalar(Value::String(url)) if url.contains("://") => mask_url(url),
        OrderedJson::Scalar(_) => false,
        OrderedJson::Array(items) => {
            let mut has_masked = false;
            for item in items {
                has_masked |= mask_spec(item);
            }
            has_masked
        }
        OrderedJson::Object(fields) => {
            let mut has_masked = false;
            for (name, value) in fields {
                has_masked |= mask_field(name, value);
            }
            has_masked
        }
    }
}

fn mask_field(name: &str, value: &mut OrderedJson) -> bool {
    match value {
        OrderedJson::Array(words) if name == "command" => mask_each(words.iter_mut().skip(1)),
        _ if MASKED_FIELDS.contains(&name) => mask_all(value),
        _ => mask_spec(value),
    }
}

/// Masks all but the origin, since the path of a webhook is often its credential.
fn mask_url(url: &mut String) -> bool {
    let public = origin(&tiebeam_secrets::redacted_url(url)).to_owned();
    if public == url.trim_end_matches('/') {
        return false;
    }
    *url = format!("{public}/{MASK}");
    true
}

fn mask_all(json: &mut OrderedJson) -> bool {
    match json {
        OrderedJson::Scalar(Value::Null) => false,
        OrderedJson::Scalar(value) => {
            *value = MASK.into();
            true
        }
        OrderedJson::Array(items) => mask_each(items.iter_mut()),
        OrderedJson::Object(fields) => mask_each(fields.iter_mut().map(|(_, value)| value)),
    }
}

fn mask_each<'a>(values: impl Iterator<Item = &'a mut OrderedJson>) -> bool {
    values.fold(false, |has_masked, value| has_masked | mask_all(value))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn masked(spec: &Value) -> Option<Value> {
        let mut spec: OrderedJson = serde_json::from_str(&spec.to_string()).unwrap();
        mask_spec(&mut spec).then(|| serde_json::to_value(&spec).unwrap())
    }

    #[test]
    fn variables_headers_arguments_and_the_private_parts_of_urls_are_masked() {
        let spec =
            json!({ "env": { "A": "x" }, "to": [{ "headers": { "B": "x" } }], "command": ["sh", "x"], "args": [1] });
        let expected = json!({ "env": { "A": MASK }, "to": [{ "headers": { "B": MASK } }], "command": ["sh", MASK], "args": [MASK] });
        assert_eq!(masked(&spec), Some(expected));
        for url in ["amqp://u:x@h", "amqp://u:x/x@h", "amqp://h/x", "amqp://h?x"] {
            assert_eq!(masked(&json!(url)), Some(json!(format!("amqp://h/{MASK}"))), "{url}");
        }
    }

    #[test]
    fn names_of_secrets_and_hosts_stay() {
        assert_eq!(masked(&json!({ "secrets": { "A": "tiebeam/secrets/a" }, "url": "http://h:1/", "env": {} })), None);
    }
}
