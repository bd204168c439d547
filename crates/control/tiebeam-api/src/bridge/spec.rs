//! The file of a bridge. The node's connector checks the settings of the other system.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::deployment::check::{InvalidSpec, check_name, check_size, read, require};
use crate::route::RouteStart;

/// A bridge. One end is `topic` or `topics`, and the other one is another system.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct BridgeSpec {
    /// The name of the bridge: 1 to 63 lower-case letters, digits, `-` and `_`, beginning with a letter or a digit.
    pub name: String,
    /// Where it reads.
    pub from: BridgeEnd,
    /// Where it writes.
    pub to: BridgeEnd,
    /// Where a new bridge from one topic begins. Default: `beginning`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub start: Option<RouteStart>,
}

/// An end of a bridge, as an object with one member: `topic`, `topics`, `rabbitmq`, `kafka` or `graph`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(transparent)]
pub struct BridgeEnd(BTreeMap<String, Value>);

impl BridgeSpec {
    /// Describes a bridge.
    #[must_use]
    pub fn new(name: impl Into<String>, from: BridgeEnd, to: BridgeEnd) -> Self {
        Self { name: name.into(), from, to, start: None }
    }

    /// Reads and [checks](Self::check) a spec.
    ///
    /// # Errors
    /// Names the first key that is unknown, missing or invalid.
    pub fn from_json(json: &Value) -> Result<Self, InvalidSpec> {
        let spec: Self = read(json)?;
        spec.check().map(|()| spec)
    }

    /// Checks the name, and that exactly one end is in this cluster.
    ///
    /// # Errors
    /// Names the first key that is wrong.
    pub fn check(&self) -> Result<(), InvalidSpec> {
        check_size(self)?;
        check_name(&self.name)?;
        for (key, end) in [("from", &self.from), ("to", &self.to)] {
            require!(end.0.len() == 1, key, "expected a table with one key: topic, topics, rabbitmq, kafka or graph");
            let has_text = end.value().as_str().is_some_and(|text| !text.is_empty());
            require!(has_text || !end.is_local(), format!("{key}.{}", end.kind()), "expected a text that isn't empty");
        }
        require!(self.start.is_none() || self.from.kind() == "topic", "start", "it only applies to `from.topic`");
        let from = self.from.is_local();
        let to = self.to.is_local();
        require!(!(from && to), "to", "both ends are topics of this cluster; hint: a route copies between those");
        require!(from || to, "to", "one end must be `topic` or `topics`; hint: use two bridges with a topic between");
        Ok(())
    }
}

impl BridgeEnd {
    /// Describes an end by its key, such as `rabbitmq`, and the value of that.
    #[must_use]
    pub fn new(kind: impl Into<String>, value: impl Into<Value>) -> Self {
        Self([(kind.into(), value.into())].into())
    }

    /// Returns the key.
    #[must_use]
    pub fn kind(&self) -> &str {
        self.0.keys().next().map_or("", String::as_str)
    }

    /// Returns the value of the key.
    #[must_use]
    pub fn value(&self) -> &Value {
        self.0.values().next().unwrap_or(&Value::Null)
    }

    /// Returns whether this end is in the cluster.
    #[must_use]
    pub fn is_local(&self) -> bool {
        matches!(self.kind(), "topic" | "topics")
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn exactly_one_end_is_in_the_cluster() {
        let check = |from: Value, to: Value| {
            let spec = BridgeSpec::from_json(&json!({ "name": "a", "from": from, "to": to }));
            spec.map(drop).map_err(|error| error.key)
        };
        let topic = json!({ "topic": "t" });
        let queue = json!({ "rabbitmq": {} });
        assert_eq!(check(topic.clone(), queue.clone()), Ok(()));
        assert_eq!(check(queue.clone(), json!({ "topics": "{topic}" })), Ok(()));
        assert_eq!(check(topic.clone(), topic.clone()), Err("to".to_owned()));
        assert_eq!(check(queue.clone(), queue.clone()), Err("to".to_owned()));
        assert_eq!(check(json!({}), topic), Err("from".to_owned()));
        assert_eq!(check(json!({ "topic": "t", "topics": "u" }), queue.clone()), Err("from".to_owned()));
        assert_eq!(check(json!({ "topic": 1 }), queue), Err("from.topic".to_owned()));
    }
}
