//! The settings of a topic as JSON.

use std::collections::BTreeMap;

use serde_json::Value;
use tiebeam_admin::{Call, Problem};
use tiebeam_api::operations::{AlterTopicSettings, GetTopicSettings};
use tiebeam_api::{TopicPreset, TopicSettingView};
use tiebeam_topics::Topics;
use tiebeam_topics::catalog::{Mode, Retention};
use tiebeam_topics::settings::{Preset, SETTINGS, Setting, SettingChanges, TopicConfig};

use super::access::check_may_alter;
use super::problems::topic_problem;

pub(super) async fn list(topics: Topics, _: Call, request: GetTopicSettings) -> Result<Vec<TopicSettingView>, Problem> {
    let config = topics.config(&request.topic).await.map_err(topic_problem)?;
    Ok(views(&config))
}

pub(super) async fn alter(
    topics: Topics,
    call: Call,
    request: AlterTopicSettings,
) -> Result<Vec<TopicSettingView>, Problem> {
    check_may_alter(&call, &request.topic)?;
    let compact = request.compact.unwrap_or_default();
    let limits = Retention { max_bytes: request.max_bytes, max_age_ms: request.max_age_ms, compact };
    let changes = of_preset(request.preset).add_retention(limits).then(of_values(request.settings));
    let entry = topics.admin().alter_settings(&request.topic, changes, Mode::Apply).await.map_err(topic_problem)?;
    Ok(views(&entry.config))
}

pub(crate) fn of_preset(preset: Option<TopicPreset>) -> SettingChanges {
    let Some(preset) = preset else { return SettingChanges::new() };
    SettingChanges::new().preset(match preset {
        TopicPreset::Development => Preset::Development,
        TopicPreset::HighThroughput => Preset::HighThroughput,
        TopicPreset::HighDurability => Preset::HighDurability,
        TopicPreset::Compliance => Preset::Compliance,
    })
}

pub(crate) fn of_values(values: BTreeMap<String, Value>) -> SettingChanges {
    values.into_iter().fold(SettingChanges::new(), |changes, (name, value)| match value {
        Value::Null => changes.reset(&name),
        other => changes.set(&name, text(other)),
    })
}

fn text(value: Value) -> String {
    match value {
        Value::String(text) => text,
        Value::Array(items) => items.into_iter().map(text).collect::<Vec<_>>().join(","),
        other => other.to_string(),
    }
}

fn views(config: &TopicConfig) -> Vec<TopicSettingView> {
    let view = |setting: &Setting| TopicSettingView {
        name: setting.name.to_owned(),
        value: config.value(setting).to_owned(),
        is_set: config.get(setting.name).is_some(),
        takes: setting.values.to_string(),
        description: setting.doc.to_owned(),
    };
    SETTINGS.iter().map(view).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn list_can_be_an_array() {
        let values = serde_json::from_str(r#"{"cleanup.policy": ["compact", "delete"]}"#).unwrap();
        let config = of_values(values).apply(TopicConfig::default()).unwrap();
        assert_eq!(config.get("cleanup.policy"), Some("compact,delete"));
    }
}
