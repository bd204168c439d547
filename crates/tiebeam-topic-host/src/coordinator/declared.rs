//! Finds the routes and bridges that name a topic as their source. They have no offsets in a topic that was created
//! while they were paused.

use serde_json::Value;
use tiebeam_api::bridge::DECLARED_PREFIX;
use tiebeam_api::route::ROUTES_PREFIX;
use tiebeam_kv::{Kv, KvError};
use tiebeam_topics::internal::InternalGroup;

/// The prefix of the keys of each kind of declaration, with that of its groups.
const PREFIXES: [(&str, &str); 2] =
    [(ROUTES_PREFIX, InternalGroup::ROUTE_PREFIX), (DECLARED_PREFIX, InternalGroup::BRIDGE_PREFIX)];

pub(super) async fn groups(kv: &Kv, topic: &str) -> Result<Vec<String>, KvError> {
    let mut groups = Vec::new();
    for (key_prefix, group_prefix) in PREFIXES {
        for pair in kv.list(key_prefix).await? {
            // The types of specs refuse the fields that a newer program may have stored.
            let stored: Value = serde_json::from_slice(&pair.value).unwrap_or_default();
            if stored["spec"]["from"]["topic"] == topic {
                groups.push(format!("{group_prefix}{}", &pair.key[key_prefix.len()..]));
            }
        }
    }
    Ok(groups)
}
