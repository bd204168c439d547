//! The keys of a bridge.
//!
//! | Key below `tiebeam/bridges/` | Value | Exists while |
//! |---|---|---|
//! | `declared/NAME` | a [`StoredBridge`] | the bridge exists |
//! | `runs/enabled/NAME` | its kind; each change writes this mark again | it isn't paused |
//! | `runs/owner/NAME` | the name of a node, under a lease | that node runs it |

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tiebeam_api::bridge::{BridgeEnd, BridgeSpec, DECLARED_PREFIX, ENABLED_PREFIX};
use tiebeam_declared::{Author, Content, Kind, StoreError};
use tiebeam_kv::{Kv, KvError, Pair, Revision};
use tiebeam_subsystem::Context;
use tiebeam_wire::ClusterVersion;

const RUNS_PREFIX: &str = "tiebeam/bridges/runs/";

/// The number of bridges of a cluster.
const BRIDGES_MAX: usize = 256;

pub(crate) static BRIDGES: Kind = Kind::new("bridge", "bridges", ClusterVersion::V3, inspect)
    .stored_at(DECLARED_PREFIX)
    .limited_to(BRIDGES_MAX)
    .with_contention_as_conflict();

/// A declaration, in JSON.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoredBridge {
    /// A random number that distinguishes the bridge from others with its name.
    pub(crate) id: u64,
    pub(crate) version: u64,
    pub(crate) by: String,
    pub(crate) at_ms: i64,
    /// The connector's description of the other side, for nodes that lack the connector.
    pub(crate) remote: String,
    pub(crate) spec: BridgeSpec,
}

/// Says that a bridge is to run.
#[derive(Clone, Debug)]
pub(crate) struct Mark {
    pub(crate) kind: String,
    pub(crate) revision: Revision,
}

/// The bridges that are to run, and the nodes that run them, by the names of the bridges.
#[derive(Debug, Default)]
pub(crate) struct Runs {
    pub(crate) marks: BTreeMap<String, Mark>,
    pub(crate) owners: BTreeMap<String, String>,
}

impl StoredBridge {
    pub(crate) fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("a bridge has only texts as the keys of its maps")
    }
}

impl Runs {
    pub(crate) async fn read(kv: &Kv) -> Result<Self, KvError> {
        let mut runs = Self::default();
        for Pair { key, value, revision, .. } in kv.list(RUNS_PREFIX).await? {
            let text = String::from_utf8_lossy(&value).into_owned();
            match key[RUNS_PREFIX.len()..].split_once('/') {
                Some(("enabled", name)) => _ = runs.marks.insert(name.to_owned(), Mark { kind: text, revision }),
                Some(("owner", name)) => _ = runs.owners.insert(name.to_owned(), text),
                _ => {}
            }
        }
        Ok(runs)
    }
}

fn inspect(name: &str, value: &[u8]) -> Content {
    match serde_json::from_slice::<StoredBridge>(value) {
        Ok(record) if record.spec.name == name => Content::Readable(Some(Author::new(&record.by, record.at_ms))),
        _ => Content::Unreadable,
    }
}

pub(crate) fn mark_key(name: &str) -> String {
    format!("{ENABLED_PREFIX}{name}")
}

pub(crate) fn owner_key(name: &str) -> String {
    format!("{RUNS_PREFIX}owner/{name}")
}

/// Returns the end in this cluster.
pub(crate) fn local_end(spec: &BridgeSpec) -> &BridgeEnd {
    if spec.from.is_local() { &spec.from } else { &spec.to }
}

/// Returns the end in the other system.
pub(crate) fn remote_end(spec: &BridgeSpec) -> &BridgeEnd {
    if spec.from.is_local() { &spec.to } else { &spec.from }
}

/// Returns the name of the one topic that `end` is.
pub(crate) fn topic(end: &BridgeEnd) -> Option<&str> {
    end.value().as_str().filter(|_| end.kind() == "topic")
}

pub(crate) async fn get(context: &Context, name: &str) -> Result<StoredBridge, StoreError> {
    context.store(&BRIDGES).read(name).await?.require()
}

/// Returns the readable bridges in the order of their names.
pub(crate) async fn list(context: &Context) -> Result<Vec<StoredBridge>, StoreError> {
    Ok(context.store(&BRIDGES).list().await?.into_records())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn contended_change_keeps_its_released_status() {
        let error = StoreError::contended(&BRIDGES, "a");
        assert_eq!(tiebeam_admin::Problem::from(error).status().as_u16(), 409);
    }

    /// Later versions must read these keys and bytes, from the key store and from backups.
    #[test]
    fn encoding_matches_golden_bytes() {
        let golden = concat!(
            r#"{"id":7,"version":2,"by":"ada","at_ms":1000,"remote":"queue q","#,
            r#""spec":{"name":"in","from":{"rabbitmq":{"queue":"q"}},"to":{"topic":"t"}}}"#
        );
        let from = BridgeEnd::new("rabbitmq", json!({ "queue": "q" }));
        let to = BridgeEnd::new("topic", "t");
        let spec = BridgeSpec::new("in", from, to);
        let remote = "queue q".to_owned();
        let bridge = StoredBridge { id: 7, version: 2, by: "ada".into(), at_ms: 1_000, remote, spec };
        assert_eq!(String::from_utf8(bridge.encode()).unwrap(), golden);
        assert_eq!(serde_json::from_str::<StoredBridge>(golden).unwrap(), bridge);
        let keys = ["tiebeam/bridges/declared/in", "tiebeam/bridges/runs/enabled/in", "tiebeam/bridges/runs/owner/in"];
        assert_eq!([BRIDGES.key("in"), mark_key("in"), owner_key("in")], keys);
    }
}
