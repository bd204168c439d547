//! A route as the key store holds it, and the names that follow from it.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use tiebeam_api::route::{ROUTES_PREFIX, RouteSource, RouteSpec, RouteTarget};
use tiebeam_declared::{Author, Content, Kind, StoreError};
use tiebeam_events::{CLUSTER_TOPIC, RESERVED_KINDS, USER_TOPIC};
use tiebeam_subsystem::Context;
use tiebeam_topics::internal::InternalGroup;
use tiebeam_wire::ClusterVersion;

/// The number of routes of a cluster.
const ROUTES_MAX: usize = 256;

pub(crate) static ROUTES: Kind =
    Kind::new("route", "routes", ClusterVersion::V3, inspect).stored_at(ROUTES_PREFIX).limited_to(ROUTES_MAX);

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
}

fn inspect(name: &str, value: &[u8]) -> Content {
    match serde_json::from_slice::<StoredRoute>(value) {
        Ok(record) if record.spec.name == name => Content::Readable(Some(Author::new(&record.by, record.at_ms))),
        _ => Content::Unreadable,
    }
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
    let topic_of = |kind: &String| {
        if RESERVED_KINDS.contains(&kind.split('.').next().unwrap_or_default()) { CLUSTER_TOPIC } else { USER_TOPIC }
    };
    match &spec.from {
        RouteSource::Topic(topic) => [topic.as_str()].into(),
        RouteSource::Events(kinds) => kinds.iter().map(topic_of).collect(),
        _ => BTreeSet::new(),
    }
}

pub(crate) async fn get(context: &Context, name: &str) -> Result<StoredRoute, StoreError> {
    context.store(&ROUTES).read(name).await?.require()
}

/// Returns the readable routes in the order of their names.
pub(crate) async fn list(context: &Context) -> Result<Vec<StoredRoute>, StoreError> {
    Ok(context.store(&ROUTES).list().await?.into_records())
}

/// Returns the topics that each route connects, as far as its record shows them. An unreadable route may still run.
pub(crate) async fn connections(context: &Context) -> Result<Vec<RouteSpec>, StoreError> {
    let records = context.store(&ROUTES).list_untyped().await?;
    Ok(records.iter().filter_map(|(name, record)| connection(name, &record["spec"])).collect())
}

fn connection(name: &str, spec: &Value) -> Option<RouteSpec> {
    if let Ok(mut whole) = RouteSpec::deserialize(spec) {
        name.clone_into(&mut whole.name);
        return Some(whole);
    }
    let from = RouteSource::Topic(spec["from"]["topic"].as_str()?.to_owned());
    let topic = spec["to"]["topic"].as_str().or_else(|| spec["to"]["model"]["topic"].as_str());
    let to = RouteTarget::Topic(topic.map_or_else(|| dead_letter_topic(name), str::to_owned));
    Some(RouteSpec::new(name, from, to))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Later versions must read these bytes, from the key store and from backups.
    #[test]
    fn encoding_matches_golden_bytes() {
        let golden = r#"{"id":7,"version":2,"by":"ada","at_ms":1000,"spec":{"name":"big","from":{"topic":"orders"},"to":{"webhook":"https://a.example/"},"filter":"total > 9","transform":"id","headers":{"A":"b"},"secrets":{"C":"tiebeam/secrets/c"},"start":"end","paused":false,"concurrency":1,"retries":["100ms","1s","10s"],"timeout":"30s"}}"#;
        let from = RouteSource::Topic("orders".into());
        let to = RouteTarget::Webhook("https://a.example/".into());
        let mut spec = RouteSpec::new("big", from, to);
        spec.filter = Some("total > 9".into());
        spec.transform = Some("id".into());
        spec.headers.insert("A".into(), "b".into());
        spec.secrets.insert("C".into(), "tiebeam/secrets/c".into());
        let route = StoredRoute { id: 7, version: 2, by: "ada".into(), at_ms: 1_000, spec };
        assert_eq!(String::from_utf8(route.encode()).unwrap(), golden);
        assert_eq!(serde_json::from_str::<StoredRoute>(golden).unwrap(), route);
        assert!(tiebeam_api::RESERVED_PREFIXES.contains(&ROUTES_PREFIX));
    }

    #[test]
    fn workflow_id_matches_golden_bytes() {
        let golden = r#"{"name":"a","from":{"topic":"b"},"to":{"workflow":"c"},"workflow_id":"id","start":"end","paused":false,"concurrency":1,"retries":[],"timeout":"30s"}"#;
        let spec: RouteSpec = serde_json::from_str(golden).unwrap();
        assert_eq!(spec.workflow_id.as_deref(), Some("id"));
        assert_eq!(serde_json::to_string(&spec).unwrap(), golden);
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
