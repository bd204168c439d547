//! A route as the key store holds it, and the names that follow from it.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use tiebeam_admin::Problem;
use tiebeam_api::deployment::NAME_BYTES_MAX;
use tiebeam_api::route::{ROUTES_PREFIX, RouteSource, RouteSpec};
use tiebeam_events::{CLUSTER_TOPIC, RESERVED_KINDS, USER_TOPIC};
use tiebeam_kv::{Kv, KvError, Pair};
use tiebeam_topics::internal::InternalGroup;

/// The value of the key `tiebeam/routes/NAME`, in JSON.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoredRoute {
    /// A random number that distinguishes the route from earlier ones with its name.
    pub(crate) id: u64,
    pub(crate) version: u64,
    pub(crate) by: String,
    pub(crate) at_ms: i64,
    pub(crate) spec: RouteSpec,
}

impl StoredRoute {
    pub(crate) fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("a route has only texts as the keys of its maps")
    }

    /// The error doesn't quote the value, which may hold credentials.
    pub(crate) fn decode(pair: &Pair) -> Result<Self, Problem> {
        let route = serde_json::from_slice::<Self>(&pair.value).ok().filter(|route| key(&route.spec.name) == pair.key);
        route.ok_or_else(|| {
            let name = pair.key.strip_prefix(ROUTES_PREFIX).unwrap_or_default();
            Problem::internal(format!("key {:?} is not a route; hint: tiebeam route delete {name}", pair.key))
        })
    }
}

pub(crate) fn key(name: &str) -> String {
    format!("{ROUTES_PREFIX}{name}")
}

/// Returns the consumer group that holds the offsets of a route.
pub(crate) fn group(name: &str) -> String {
    format!("{}{name}", InternalGroup::ROUTE_PREFIX)
}

pub(crate) fn dead_letter_topic(name: &str) -> String {
    format!("route.{name}.dead-letter")
}

/// Returns the topics that a route consumes. A route on the cluster's own events doesn't read those of programs.
pub(crate) fn source_topics(spec: &RouteSpec) -> BTreeSet<&str> {
    let topic_of = |kind: &String| match RESERVED_KINDS.contains(&kind.split('.').next().unwrap_or_default()) {
        true => CLUSTER_TOPIC,
        false => USER_TOPIC,
    };
    match &spec.from {
        RouteSource::Topic(topic) => [topic.as_str()].into(),
        RouteSource::Events(kinds) => kinds.iter().map(topic_of).collect(),
        _ => BTreeSet::new(),
    }
}

/// Returns the key of a route with its value.
pub(crate) async fn pair(kv: &Kv, name: &str) -> Result<Pair, Problem> {
    let pair = if name.len() <= NAME_BYTES_MAX { kv.get(&key(name)).await? } else { None };
    pair.ok_or_else(|| Problem::not_found(format!("there is no route {name:?}; hint: tiebeam route list")))
}

pub(crate) async fn get(kv: &Kv, name: &str) -> Result<StoredRoute, Problem> {
    StoredRoute::decode(&pair(kv, name).await?)
}

/// Returns all routes in the order of their names.
pub(crate) async fn list(kv: &Kv) -> Result<Vec<StoredRoute>, KvError> {
    Ok(decode_all(&kv.list(ROUTES_PREFIX).await?))
}

/// A key that holds no route doesn't hold up the others.
pub(crate) fn decode_all(pairs: &[Pair]) -> Vec<StoredRoute> {
    let decode = |pair| StoredRoute::decode(pair).inspect_err(|error| tracing::warn!(%error, "route is skipped")).ok();
    pairs.iter().filter_map(decode).collect()
}

#[cfg(test)]
mod tests {
    use tiebeam_api::route::RouteTarget;

    use super::*;

    /// Later versions must read these bytes, from the key store and from backups.
    #[test]
    fn encoding_matches_golden_bytes() {
        let golden = r#"{"id":7,"version":2,"by":"ada","at_ms":1000,"spec":{"name":"big","from":{"topic":"orders"},"to":{"webhook":"https://a.example/"},"filter":"total > 9","transform":"id","headers":{"A":"b"},"secrets":{"C":"tiebeam/secrets/c"},"start":"end","paused":false,"concurrency":1,"retries":["100ms","1s","10s"],"timeout":"30s"}}"#;
        let (from, to) = (RouteSource::Topic("orders".into()), RouteTarget::Webhook("https://a.example/".into()));
        let mut spec = RouteSpec::new("big", from, to);
        (spec.filter, spec.transform) = (Some("total > 9".into()), Some("id".into()));
        spec.headers.insert("A".into(), "b".into());
        spec.secrets.insert("C".into(), "tiebeam/secrets/c".into());
        let route = StoredRoute { id: 7, version: 2, by: "ada".into(), at_ms: 1_000, spec };
        assert_eq!(String::from_utf8(route.encode()).unwrap(), golden);
        assert_eq!(serde_json::from_str::<StoredRoute>(golden).unwrap(), route);
        assert!(tiebeam_api::RESERVED_PREFIXES.contains(&ROUTES_PREFIX));
    }

    #[test]
    fn kinds_decide_which_topics_of_events_are_read() {
        let topics = |kinds: &[&str]| {
            let from = RouteSource::Events(kinds.iter().map(ToString::to_string).collect());
            let spec = RouteSpec::new("a", from, RouteTarget::Topic("b".into()));
            source_topics(&spec).into_iter().collect::<Vec<_>>().join(" ")
        };
        assert_eq!(topics(&["node", "alarm.raised"]), "tiebeam:events");
        assert_eq!(topics(&["nodes.paid"]), "tiebeam:events:user");
        assert_eq!(topics(&["order", "node.left"]), "tiebeam:events tiebeam:events:user");
    }
}
