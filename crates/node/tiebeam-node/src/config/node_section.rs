//! The section `[node]`. [`NodeSection`] is a released struct that can't get a field, so it keeps `temporary` as a
//! label.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// The label of a temporary edge. Deployments can select it like any other.
const TEMPORARY_LABEL: &str = "tiebeam-temporary";

/// The identity of the node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(from = "NodeKeys", into = "NodeKeys")]
pub struct NodeSection {
    /// Id of the node, from 1. Ids are unique and never reused.
    pub id: u64,
    /// Name of the node, at most 16 bytes, as in its certificate.
    pub name: String,
    /// `core` or `edge`, as in its certificate.
    pub role: String,
    /// Location of the node, such as a data centre or rack. Callers of services prefer instances in their own zone. At
    /// most 64 bytes. Default none.
    pub zone: String,
    /// Names and values by which deployments select nodes: `NAME = "VALUE"`. At most 64, each of at most 256 bytes.
    /// Default none. A [temporary](Self::is_temporary) edge also has `tiebeam-temporary = "true"`.
    pub labels: BTreeMap<String, String>,
    /// Data directory. Default `/var/lib/tiebeam`.
    pub dir: PathBuf,
    /// How long the node continues to serve after it was told to stop, in milliseconds. It first leaves groups, names,
    /// presence and services, so new callers don't find its actors while pending calls complete. Default 500, at most
    /// 60,000.
    pub drain_ms: u64,
}

impl Default for NodeSection {
    fn default() -> Self {
        Self {
            id: 0,
            name: String::new(),
            role: String::new(),
            zone: String::new(),
            labels: BTreeMap::new(),
            dir: "/var/lib/tiebeam".into(),
            drain_ms: 500,
        }
    }
}

impl NodeSection {
    /// Returns the key `temporary`: whether this edge may disappear without notice, as a spot instance does. It then
    /// leaves the members, and is no problem. A core can't be temporary. Default false.
    #[must_use]
    pub fn is_temporary(&self) -> bool {
        self.labels.get(TEMPORARY_LABEL).is_some_and(|value| value == "true")
    }

    /// Marks this edge as [temporary](Self::is_temporary).
    pub fn mark_temporary(&mut self) {
        self.labels.insert(TEMPORARY_LABEL.to_owned(), "true".to_owned());
    }
}

/// The section as a file has it.
#[derive(Serialize, Deserialize)]
#[serde(default)]
struct NodeKeys {
    id: u64,
    name: String,
    role: String,
    zone: String,
    labels: BTreeMap<String, String>,
    dir: PathBuf,
    drain_ms: u64,
    temporary: bool,
}

impl Default for NodeKeys {
    fn default() -> Self {
        NodeSection::default().into()
    }
}

impl From<NodeKeys> for NodeSection {
    fn from(keys: NodeKeys) -> Self {
        let NodeKeys { id, name, role, zone, labels, dir, drain_ms, temporary } = keys;
        let mut section = Self { id, name, role, zone, labels, dir, drain_ms };
        if temporary {
            section.mark_temporary();
        }
        section
    }
}

impl From<NodeSection> for NodeKeys {
    fn from(section: NodeSection) -> Self {
        let temporary = section.is_temporary();
        let NodeSection { id, name, role, zone, mut labels, dir, drain_ms } = section;
        if temporary {
            labels.remove(TEMPORARY_LABEL);
        }
        Self { id, name, role, zone, labels, dir, drain_ms, temporary }
    }
}
