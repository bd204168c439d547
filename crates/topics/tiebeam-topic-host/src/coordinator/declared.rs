//! Finds the routes and bridges that have a topic as a source. They have no offsets in a topic that was created
//! while they were paused.

use std::collections::BTreeMap;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer};
use serde_json::Value;
use tiebeam_api::bridge::DECLARED_PREFIX;
use tiebeam_api::route::{ROUTES_PREFIX, RouteStart};
use tiebeam_kv::{Kv, KvError};
use tiebeam_topics::catalog::TopicAdmin;
use tiebeam_topics::group::JoinError;
use tiebeam_topics::internal::InternalGroup;
use tiebeam_topics::names::{Pattern, Selection, Template};

/// The prefix of the keys of each kind of declaration, with that of its groups.
const PREFIXES: [(&str, &str); 2] =
    [(ROUTES_PREFIX, InternalGroup::ROUTE_PREFIX), (DECLARED_PREFIX, InternalGroup::BRIDGE_PREFIX)];

/// A route or a bridge.
pub(crate) struct Declaration {
    pub(crate) group: String,
    /// A random number that distinguishes it from others with its name.
    pub(crate) id: u64,
    /// When it was created; none if it was changed since.
    pub(crate) created_ms: Option<i64>,
    spec: Spec,
}

/// The value of a declaration's key.
#[derive(Default, Deserialize)]
struct Stored {
    #[serde(default, deserialize_with = "field_or_default")]
    id: u64,
    #[serde(default, deserialize_with = "field_or_default")]
    version: u64,
    #[serde(default, deserialize_with = "field_or_default")]
    at_ms: i64,
    #[serde(default, deserialize_with = "field_or_default")]
    spec: Spec,
}

/// The fields of a route's or a bridge's spec that decide which topics it reads. The types of whole specs refuse the
/// fields that a newer program may have stored. Here, a field that can't be read counts as absent, and the others stay.
#[derive(Default, Deserialize)]
struct Spec {
    #[serde(default, deserialize_with = "field_or_default")]
    from: Source,
    #[serde(default, deserialize_with = "field_or_default")]
    to: Target,
    #[serde(default, deserialize_with = "field_or_default")]
    start: Option<RouteStart>,
}

#[derive(Default, Deserialize)]
struct Source {
    #[serde(default, deserialize_with = "field_or_default")]
    topic: Option<String>,
    /// A [`Pattern`]. If it is valid, `topic` is ignored.
    #[serde(default, deserialize_with = "field_or_default")]
    topics: Option<String>,
}

#[derive(Default, Deserialize)]
struct Target {
    #[serde(default, deserialize_with = "field_or_default")]
    kafka: KafkaTarget,
}

#[derive(Default, Deserialize)]
struct KafkaTarget {
    /// The [`Template`] for the names of the copies.
    #[serde(default, deserialize_with = "field_or_default")]
    topics: Option<String>,
}

impl Declaration {
    pub(crate) async fn list(kv: &Kv) -> Result<Vec<Self>, KvError> {
        let mut all = Vec::new();
        for (key_prefix, _) in PREFIXES {
            all.extend(kv.list(key_prefix).await?.iter().filter_map(|pair| Self::decode(&pair.key, &pair.value)));
        }
        Ok(all)
    }

    /// Returns none if `key` is neither that of a route nor that of a bridge.
    pub(crate) fn decode(key: &str, value: &[u8]) -> Option<Self> {
        let (key_prefix, group_prefix) = PREFIXES.into_iter().find(|(prefix, _)| key.starts_with(prefix))?;
        let group = format!("{group_prefix}{}", &key[key_prefix.len()..]);

        let json: Value = serde_json::from_slice(value).unwrap_or_default();
        let Stored { id, version, at_ms, spec } = read_or_default(json);
        Some(Self { group, id, created_ms: (version == 1).then_some(at_ms), spec })
    }

    /// Returns whether it leaves out the records that a topic had before it became its source.
    pub(crate) fn starts_at_end(&self) -> bool {
        self.spec.start == Some(RouteStart::End)
    }

    /// Returns those of `topics` that it names, or that its pattern selects.
    pub(crate) fn sources(&self, topics: &[String]) -> Vec<String> {
        let Some(Ok(pattern)) = self.spec.from.topics.as_deref().map(Pattern::new) else {
            let named = self.spec.from.topic.as_deref();
            return topics.iter().filter(|topic| named == Some(topic.as_str())).cloned().collect();
        };
        let mut selected: BTreeMap<String, ()> = topics.iter().map(|topic| (topic.clone(), ())).collect();
        Selection::Matching(pattern).retain(&mut selected, &self.template());
        selected.into_keys().collect()
    }

    /// Returns whether its pattern may leave `topic` out as the copy of another one.
    fn may_have_copied(&self, topic: &str) -> bool {
        self.spec.from.topics.is_some() && self.template().may_have_renamed(topic)
    }

    fn template(&self) -> Template {
        match self.spec.to.kafka.topics.as_deref().map(Template::new) {
            Some(Ok(template)) => template,
            _ => Template::same(),
        }
    }
}

pub(super) async fn groups(kv: &Kv, catalog: &dyn TopicAdmin, topic: &str) -> Result<Vec<String>, JoinError> {
    let mut declarations = Declaration::list(kv).await.map_err(|error| JoinError(Box::new(error)))?;
    let mut topics = vec![topic.to_owned()];
    if declarations.iter().any(|declaration| declaration.may_have_copied(topic)) {
        let all = catalog.list().await.map_err(|error| JoinError(Box::new(error)))?;
        topics.extend(all.into_iter().map(|topic| topic.name));
    }
    declarations.retain(|declaration| declaration.sources(&topics).iter().any(|source| source == topic));
    Ok(declarations.into_iter().map(|declaration| declaration.group).collect())
}

fn field_or_default<'de, D: Deserializer<'de>, T: DeserializeOwned + Default>(field: D) -> Result<T, D::Error> {
    Value::deserialize(field).map(read_or_default)
}

fn read_or_default<T: DeserializeOwned + Default>(json: Value) -> T {
    // Serde would also take a list for a struct.
    if json.is_array() { T::default() } else { serde_json::from_value(json).unwrap_or_default() }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn declare(spec: &Value) -> Declaration {
        Declaration::decode(ROUTES_PREFIX, json!({ "spec": spec }).to_string().as_bytes()).unwrap()
    }

    #[test]
    fn bridge_with_a_pattern_is_a_reader_of_the_topics_that_it_would_copy() {
        let spec = json!({ "from": { "topics": ".*orders" }, "to": { "kafka": { "topics": "a.{topic}" } } });
        let all = ["orders", "data.orders", "payments", "tiebeam.delayed.orders", "b.a.orders"].map(str::to_owned);
        let bridge = declare(&spec);
        assert_eq!(bridge.sources(&all), ["data.orders", "orders"]);
        assert!(bridge.may_have_copied("b.a.orders"));
    }

    #[test]
    fn unknown_and_unreadable_fields_hide_no_others() {
        let all = ["orders", "payments"].map(str::to_owned);
        let sources = |spec: Value| declare(&spec).sources(&all);

        assert_eq!(sources(json!({ "from": { "topic": "orders", "newer": 1 }, "newer": 1 })), ["orders"]);
        assert_eq!(sources(json!({ "from": { "topic": "orders", "topics": 1 }, "to": "elsewhere" })), ["orders"]);
        assert_eq!(sources(json!({ "from": { "topics": "pay.*" }, "to": { "kafka": 1 } })), ["payments"]);
        assert!(sources(json!({ "from": ["orders"] })).is_empty());
        assert!(sources(Value::Null).is_empty());
    }
}
