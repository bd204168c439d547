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

choices! {
    /// Settings of a topic for a common purpose. Sizes are those of each partition.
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
    /// Its name.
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
