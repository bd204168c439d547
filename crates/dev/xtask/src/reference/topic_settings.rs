//! The page of topic settings, from what a node says about a new topic and about one topic for each preset.

use anyhow::Context;
use serde_json::{Value, json};

use super::markdown::{Markdown, escape, sentence};
use super::sources::Sources;
use super::temporary_node::TemporaryNode;

const INTRODUCTION: &str = "\
# Topic settings

The command line, HTTP, Rust and Kafka clients change the same settings, and the dashboard shows them on a topic's page.
A request changes all settings that it names, or none.

```sh
tiebeam topic create prices --set cleanup.policy=compact,delete --set retention.ms=30d
curl 127.0.0.1:4000/api/topics/prices/update -d '{\"settings\": {\"segment.ms\": 60000, \"retention.ms\": null}}'
kafka-configs.sh --bootstrap-server 127.0.0.1:9092 --topic prices --alter --add-config segment.ms=60000
```

On the command line, settings that end in `.ms` or `.bytes` also take units, such as `7d` and `10MiB`.
A time of 9223372036854775807 ms means no limit, as in Kafka. [Topics in detail](topics.md) explains retention and compaction.";

const PRESETS: &str = "\
## Presets

A preset changes several settings at once. Settings that the same request names override the preset.

```sh
tiebeam topic create audit --preset compliance --set retention.bytes=50GiB
```";

pub(super) fn render(sources: &Sources<'_>) -> anyhow::Result<String> {
    let node = TemporaryNode::start(sources.program)?;
    let defaults = settings_of_new_topic(&node, "defaults", &json!({}))?;

    let document = node.get("/api/openapi.json")?;
    let preset_type = &document["components"]["schemas"]["TopicPreset"];
    let names = preset_type["enum"].as_array();
    let mut presets = Vec::new();
    for name in names.context("the API has no type TopicPreset")?.iter().filter_map(Value::as_str) {
        let settings = settings_of_new_topic(&node, name, &json!({ "preset": name }))?;
        presets.push(preset_row(name, &settings));
    }

    let mut page = Markdown::default();
    page.add(INTRODUCTION);
    page.add("## All settings");
    let rows: Vec<_> = defaults.iter().map(setting_row).collect();
    page.add_table(["Setting", "Default", "Values", "Description"], &rows);
    page.add(PRESETS);
    page.add_table(["Preset", "Settings"], &presets);
    page.add(escape(field(preset_type, "description")));
    Ok(page.finish())
}

fn settings_of_new_topic(node: &TemporaryNode, name: &str, options: &Value) -> anyhow::Result<Vec<Value>> {
    node.put(&format!("/api/topics/{name}"), options)?;
    let settings = node.get(&format!("/api/topics/{name}/settings"))?;
    serde_json::from_value(settings).context("expected a list of settings")
}

fn setting_row(setting: &Value) -> [String; 4] {
    let default = match field(setting, "value") {
        "" => "none".to_owned(),
        value => format!("`{value}`"),
    };
    let name = format!("`{}`", field(setting, "name"));
    [name, default, escape(field(setting, "takes")), sentence(&escape(field(setting, "description")))]
}

fn preset_row(name: &str, settings: &[Value]) -> [String; 2] {
    let mut changes = Vec::new();
    for setting in settings.iter().filter(|setting| setting["is_set"] == true) {
        let name = field(setting, "name");
        changes.push(format!("`{name}={}`", with_unit(name, field(setting, "value"))));
    }
    [format!("`{name}`"), changes.join(", ")]
}

/// Writes a size in the largest unit that divides it.
fn with_unit(name: &str, value: &str) -> String {
    let bytes = value.parse::<u64>().ok().filter(|_| name.ends_with(".bytes"));
    match bytes {
        Some(bytes) if bytes.is_multiple_of(1 << 30) => format!("{}GiB", bytes >> 30),
        Some(bytes) if bytes.is_multiple_of(1 << 20) => format!("{}MiB", bytes >> 20),
        _ => value.to_owned(),
    }
}

fn field<'a>(object: &'a Value, name: &str) -> &'a str {
    object[name].as_str().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn setting_without_a_default_says_so() {
        let setting = json!({ "name": "directory", "value": "", "takes": "a name", "description": "where it is" });
        assert_eq!(setting_row(&setting), ["`directory`", "none", "a name", "Where it is."]);
    }

    #[test]
    fn preset_lists_what_it_sets_with_units() {
        let settings = [
            json!({ "name": "retention.bytes", "value": "3145728", "is_set": true }),
            json!({ "name": "retention.ms", "value": "-1", "is_set": false }),
            json!({ "name": "segment.ms", "value": "1048576", "is_set": true }),
        ];
        assert_eq!(preset_row("small", &settings), ["`small`", "`retention.bytes=3MiB`, `segment.ms=1048576`"]);
    }
}
