//! Shows in which keys two specs differ. Values that may be credentials are always masked.

use std::collections::{BTreeMap, BTreeSet};

use maud::{Html, html};
use serde_json::Value;

use crate::elements::excerpt;
use crate::ordered_json::OrderedJson;
use crate::secrets::mask_spec;

/// The values of a spec that aren't tables or lists, by the keys and positions that lead to them.
type Leaves = BTreeMap<Vec<String>, Value>;

/// Renders a line for each value that is removed, and one for each that is added; none if the specs are equal.
#[must_use]
pub fn between(before: &Value, after: &Value) -> Option<Html> {
    let lines = lines(before, after);
    if lines.is_empty() {
        return None;
    }
    Some(html! {
        div.changes { @for line in &lines {
            @if line.starts_with('-') { del title=(line) { (excerpt(line)) } } @else { ins title=(line) { (excerpt(line)) } }
        } }
    })
}

fn lines(before: &Value, after: &Value) -> Vec<String> {
    // The real values decide what has changed, since two masks are equal.
    let old = leaves(before);
    let new = leaves(after);
    let changed: BTreeSet<_> = old.keys().chain(new.keys()).filter(|keys| old.get(*keys) != new.get(*keys)).collect();

    let shown = [('-', leaves(&masked(before))), ('+', leaves(&masked(after)))];
    let mut lines = Vec::new();
    for keys in changed {
        for (sign, values) in &shown {
            if let Some(value) = values.get(keys) {
                lines.push(format!("{sign} {} = {value}", keys.join(".").replace(".[", "[")));
            }
        }
    }
    lines
}

/// Returns null if the spec can't be masked.
fn masked(spec: &Value) -> Value {
    let Ok(mut spec) = serde_json::from_value::<OrderedJson>(spec.clone()) else { return Value::Null };
    mask_spec(&mut spec);
    serde_json::to_value(&spec).unwrap_or_default()
}

fn leaves(spec: &Value) -> Leaves {
    let mut leaves = Leaves::new();
    let mut open = vec![(Vec::new(), spec)];
    while let Some((keys, value)) = open.pop() {
        let below = |key: String| [keys.as_slice(), &[key]].concat();
        match value {
            Value::Null => {}
            Value::Object(table) if !table.is_empty() => {
                open.extend(table.iter().map(|(key, value)| (below(key.clone()), value)));
            }
            Value::Array(items) if !items.is_empty() => {
                open.extend(items.iter().enumerate().map(|(index, item)| (below(format!("[{index}]")), item)));
            }
            _ => {
                leaves.insert(keys, value.clone());
            }
        }
    }
    leaves
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn changed_credentials_are_listed_without_their_values() {
        let spec = |secret: &str, path: &str| {
            json!({
                "env": { "KEY": secret, "SAME": "sesame" },
                "program": { "command": ["serve", secret] },
                "health": { "http": path },
                "url": format!("https://ada:{secret}@db/{secret}"),
            })
        };
        let mut after = spec("sesame-2", "/up");
        after["secrets"] = json!({ "TOKEN": "tiebeam/secrets/token" });

        let expected = [
            r#"- env.KEY = "********""#,
            r#"+ env.KEY = "********""#,
            r#"- health.http = "/""#,
            r#"+ health.http = "/up""#,
            r#"- program.command[1] = "********""#,
            r#"+ program.command[1] = "********""#,
            r#"+ secrets.TOKEN = "tiebeam/secrets/token""#,
            r#"- url = "https://db/********""#,
            r#"+ url = "https://db/********""#,
        ];
        assert_eq!(lines(&spec("sesame-1", "/"), &after), expected);
    }

    #[test]
    fn equal_specs_have_no_changes_and_keys_are_escaped() {
        let spec = json!({ "<img>": 1 });
        assert!(between(&spec, &spec).is_none());
        let changes = between(&Value::Null, &spec).unwrap().into_string();
        assert!(changes.contains("+ &lt;img&gt; = 1") && !changes.contains("<img>"), "{changes}");
    }
}
