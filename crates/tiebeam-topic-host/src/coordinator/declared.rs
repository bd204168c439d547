//! Finds the routes and bridges that have a topic as a source. They have no offsets in a topic that was created
//! while they were paused.

use std::collections::BTreeMap;

use serde_json::Value;
use tiebeam_api::bridge::DECLARED_PREFIX;
use tiebeam_api::route::ROUTES_PREFIX;
use tiebeam_bridge::{Pattern, Selection, Template};
use tiebeam_kv::Kv;
use tiebeam_topics::catalog::TopicAdmin;
use tiebeam_topics::group::JoinError;
use tiebeam_topics::internal::InternalGroup;

/// The prefix of the keys of each kind of declaration, with that of its groups.
const PREFIXES: [(&str, &str); 2] =
    [(ROUTES_PREFIX, InternalGroup::ROUTE_PREFIX), (DECLARED_PREFIX, InternalGroup::BRIDGE_PREFIX)];

pub(super) async fn groups(kv: &Kv, catalog: &dyn TopicAdmin, topic: &str) -> Result<Vec<String>, JoinError> {
    let mut groups = Vec::new();
    for (key_prefix, group_prefix) in PREFIXES {
        for pair in kv.list(key_prefix).await.map_err(|error| JoinError(Box::new(error)))? {
            // The types of specs refuse the fields that a newer program may have stored.
            let stored: Value = serde_json::from_slice(&pair.value).unwrap_or_default();
            let spec = &stored["spec"];
            if spec["from"]["topic"] == topic || pattern_selects(spec, topic, topic_names(catalog)).await? {
                groups.push(format!("{group_prefix}{}", &pair.key[key_prefix.len()..]));
            }
        }
    }
    Ok(groups)
}

/// Returns whether `spec` is that of a bridge whose pattern selects `topic`. Awaits `all_topics` only if needed.
async fn pattern_selects(
    spec: &Value,
    topic: &str,
    all_topics: impl Future<Output = Result<Vec<String>, JoinError>>,
) -> Result<bool, JoinError> {
    let Some(Ok(pattern)) = spec["from"]["topics"].as_str().map(Pattern::new) else { return Ok(false) };
    let template = match spec["to"]["kafka"]["topics"].as_str().map(Template::new) {
        Some(Ok(template)) => template,
        _ => Template::same(),
    };
    let mut topics = BTreeMap::from([(topic.to_owned(), ())]);
    if pattern.matches(topic) && template.may_have_renamed(topic) {
        topics.extend(all_topics.await?.into_iter().map(|name| (name, ())));
    }
    Selection::Matching(pattern).retain(&mut topics, &template);
    Ok(topics.contains_key(topic))
}

async fn topic_names(catalog: &dyn TopicAdmin) -> Result<Vec<String>, JoinError> {
    let topics = catalog.list().await.map_err(|error| JoinError(Box::new(error)))?;
    Ok(topics.into_iter().map(|topic| topic.name).collect())
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use futures::FutureExt as _;
    use serde_json::json;

    use super::*;

    #[test]
    fn bridge_with_a_pattern_is_a_reader_of_the_topics_that_it_would_copy() {
        let spec = json!({ "from": { "topics": ".*orders" }, "to": { "kafka": { "topics": "a.{topic}" } } });
        let all = ["orders", "data.orders", "payments", "tiebeam.delayed.orders", "b.a.orders"].map(str::to_owned);
        let mut read = all.to_vec();
        read.retain(|topic| pattern_selects(&spec, topic, ready(Ok(all.to_vec()))).now_or_never().unwrap().unwrap());
        assert_eq!(read, ["orders", "data.orders"]);
    }
}
