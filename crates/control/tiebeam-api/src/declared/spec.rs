//! The specs of the kinds that have no file of their own. Editors show these comments, through the JSON Schema.

use std::collections::BTreeMap;
use std::net::IpAddr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::deployment::TimeSpan;
use crate::rights::{Action, Callee, Effect, Pattern, ResourceType, UserRole};
use crate::topic_settings::TopicPreset;

/// A topic.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, expecting = "a table")]
#[non_exhaustive]
pub struct TopicSpec {
    /// The number of partitions, which can only grow. Default: one for a new topic, otherwise as it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub partitions: Option<u32>,
    /// The number of replicas of each partition. Default: up to three for a new topic, otherwise as it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replicas: Option<usize>,
    /// A group of settings, which `settings` overrides.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub preset: Option<TopicPreset>,
    /// Settings such as `retention.ms`. All others have their defaults.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub settings: BTreeMap<String, Value>,
}

/// A queue, named `TOPIC/QUEUE`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, expecting = "a table")]
#[non_exhaustive]
pub struct QueueSpec {
    /// How long a worker may hold a job. Default: 30 seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lease: Option<TimeSpan>,
    /// How often a job is delivered before it becomes a dead letter. Default: 5.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deliveries_max: Option<u32>,
    /// Whether a new queue skips the records that the topic already has.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub from_end: bool,
}

/// The latest schema of a subject.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, expecting = "a table")]
#[non_exhaustive]
pub struct SchemaSpec {
    /// The language of the schema.
    pub format: SchemaFormat,
    /// The text of the schema.
    pub source: String,
    /// The rule for new versions, such as `BACKWARD`. Default: that of the registry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub compatibility: Option<String>,
    /// The subject of each schema that this one imports, by the name of the import.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub references: BTreeMap<String, String>,
}

/// The language of a schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum SchemaFormat {
    /// JSON Schema.
    Json,
    /// A `.proto` file.
    Protobuf,
    /// An Avro schema, as in an `.avsc` file.
    Avro,
}

/// A setting, named by its path.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, expecting = "a table")]
#[non_exhaustive]
pub struct SettingSpec {
    /// The value for all nodes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<Value>,
    /// Other values for single nodes, by their names.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub nodes: BTreeMap<String, Value>,
    /// The JSON Schema of this setting and of those below it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schema: Option<Value>,
}

/// The latest version of a workflow definition.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, expecting = "a table")]
#[non_exhaustive]
pub struct DefinitionSpec {
    /// A text in Amazon States Language, in JSON or YAML.
    pub source: String,
}

/// A user.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, expecting = "a table")]
#[non_exhaustive]
pub struct UserSpec {
    /// The rights that the user has without any ACL. Default: `none`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub role: Option<UserRole>,
    /// The path of the secret that holds the password. Without it, the password stays as it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password: Option<String>,
}

/// All ACLs of one user, named like that user.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, expecting = "a table")]
#[non_exhaustive]
pub struct AclSpec {
    /// The rules for topics, groups, keys and definitions.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rules: Vec<AclRule>,
    /// The rules for services, models, durable actors and shared data.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub calls: Vec<CallRule>,
}

/// Allows or denies actions on some resources.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, expecting = "a table")]
#[non_exhaustive]
pub struct AclRule {
    /// One or more actions.
    pub actions: Vec<Action>,
    /// The type of the resources.
    pub resource: ResourceType,
    /// A name, a prefix, or `*` for all names.
    pub name: String,
    /// How the name is compared. Default: `literal`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pattern: Option<Pattern>,
    /// Whether the rule allows or denies. Default: `allow`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub effect: Option<Effect>,
    /// The only client address to which the rule applies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<IpAddr>,
}

/// Allows or denies the use of services, models, durable actors or shared data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, expecting = "a table")]
#[non_exhaustive]
pub struct CallRule {
    /// For actors `read` or `all`, for shared data `read`, `write` or `all`. Default: calls.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub actions: Vec<Action>,
    /// The type of the resources.
    pub resource: Callee,
    /// A name, a prefix, or `*` for all names.
    pub name: String,
    /// How the name is compared. Default: `literal`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pattern: Option<Pattern>,
    /// Whether the rule allows or denies. Default: `allow`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub effect: Option<Effect>,
    /// The only client address to which the rule applies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<IpAddr>,
}

/// A quota, named `user/USER`, `client/CLIENT` or `user/USER/client/CLIENT`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, expecting = "a table")]
#[non_exhaustive]
pub struct QuotaSpec {
    /// The limit for publishing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub produce_bytes_per_second: Option<u64>,
    /// The limit for reading.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fetch_bytes_per_second: Option<u64>,
}

/// An alert rule, or the changes to a built-in rule.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, expecting = "a table")]
#[non_exhaustive]
pub struct AlertRuleSpec {
    /// The condition, such as `orders_waiting > 100`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expr: Option<String>,
    /// How long the condition must hold before the alert fires.
    #[serde(rename = "for", default, skip_serializing_if = "Option::is_none")]
    pub duration: Option<TimeSpan>,
    /// The text of the alert.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub summary: Option<String>,
    /// The advice for the person who gets the alert.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub todo: Option<String>,
    /// Whether the rule is switched off.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub disabled: bool,
}
