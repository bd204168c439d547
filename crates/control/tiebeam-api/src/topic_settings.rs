use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::operation::{Argument, choices};
use crate::topic::{NewTopic, RetentionView};

/// The parameters of a new topic. `retention` overrides `preset`, and `settings` override both.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(rename = "NewTopic")]
#[non_exhaustive]
pub struct TopicOptions {
    /// How many partitions it gets; default 1.
    pub partitions: u32,
    /// How many core nodes keep each partition; default: three, or all if there are fewer.
    pub replicas: Option<usize>,
    /// How many records each partition keeps; default: all.
    pub retention: RetentionView,
    /// Settings for a common purpose.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub preset: Option<TopicPreset>,
    /// Values of settings by their names, as texts, numbers, booleans or lists.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub settings: BTreeMap<String, serde_json::Value>,
}

impl Default for TopicOptions {
    fn default() -> Self {
        NewTopic { partitions: 1, replicas: None, retention: RetentionView::default() }.convert()
    }
}

impl Argument<TopicOptions> for NewTopic {
    fn convert(self) -> TopicOptions {
        let Self { partitions, replicas, retention } = self;
        TopicOptions { partitions, replicas, retention, preset: None, settings: BTreeMap::new() }
    }
}

/// Changes of a topic that are made together. The changes of its settings apply in the order of these fields.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct TopicUpdate {
    /// The new number of partitions, at least the current one; none: unchanged.
    pub partitions: Option<u32>,
    /// The new number of replicas of each partition; none: unchanged. Two become three where there are three cores.
    pub replicas: Option<usize>,
    /// Replaces all three limits; none: unchanged.
    pub retention: Option<RetentionView>,
    /// Settings for a common purpose.
    pub preset: Option<TopicPreset>,
    /// Limits that take effect beside those that are in force.
    pub limits: RetentionView,
    /// Values of settings by their names, as texts, numbers, booleans or lists; null gives a setting its default.
    pub settings: BTreeMap<String, serde_json::Value>,
}

choices! {
    /// A preset chooses the sizes of each partition for a common purpose.
    ///
    /// `development` keeps small files on a laptop, and `high-throughput` a few large ones. `high-durability` keeps
    /// many small files, so that a damaged one holds little. `compliance` suits audit logs, because it never deletes a
    /// record to make room.
    ///
    /// No preset changes when a record is acknowledged. In a compacted topic, a preset also adds `delete` to
    /// `cleanup.policy`.
    pub enum TopicPreset {
        /// Keeps 3 segments of 1 MiB.
        Development = "development",
        /// Keeps 10 segments of 500 MiB.
        HighThroughput = "high-throughput",
        /// Keeps 100 segments of 10 MiB.
        HighDurability = "high-durability",
        /// Refuses new records at 10 GiB, instead of deleting old ones.
        Compliance = "compliance",
    }
}

/// A setting of a topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TopicSettingView {
    /// The name of the setting, such as `retention.ms`.
    pub name: String,
    /// The value that was set, or the default.
    pub value: String,
    /// Whether the value was set for this topic.
    pub is_set: bool,
    /// The values that it takes.
    pub takes: String,
    /// The effect of the setting.
    pub description: String,
}
