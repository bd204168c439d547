//! Recognises the file of a single resource, as `tiebeam route apply` and its like take it.

use anyhow::{Result, bail};
use serde_json::{Map, Value};

/// For each kind, the keys that only its files have. Routes and bridges differ further down.
const TELLING_KEYS: [(&str, &[&str]); 3] = [
    ("deployments", &["program", "container", "actor", "module"]),
    ("schedules", &["cron", "every", "workflow", "workflow_code"]),
    ("models", &["task", "onnx", "server"]),
];

/// The ends that a route can't have.
const BRIDGE_ENDS: [&str; 4] = ["rabbitmq", "kafka", "graph", "topics"];

/// Returns the name of the resource if the file has a single one. No kind is called `name`.
pub(super) fn name(keys: &Map<String, Value>) -> Option<&str> {
    keys.get("name")?.as_str()
}

/// Tells the kind of a single resource by its keys.
pub(super) fn kind(keys: &Map<String, Value>) -> Result<&'static str> {
    let mut ends = ["from", "to"].into_iter().filter_map(|key| keys.get(key)).peekable();
    if ends.peek().is_some() {
        let is_bridge = ends.any(|end| BRIDGE_ENDS.iter().any(|key| end.get(key).is_some()));
        return Ok(if is_bridge { "bridges" } else { "routes" });
    }

    match TELLING_KEYS.iter().find(|(_, telling)| telling.iter().any(|key| keys.contains_key(*key))) {
        Some((kind, _)) => Ok(kind),
        None => bail!(
            "the file has a name, but not the keys of a deployment, route, bridge, schedule or model; hint: add a key \
             such as program, from, cron or task; an application is named by the key application"
        ),
    }
}
