//! The section `[node]`. [`NodeSection`] is a released struct that can't get a field, so it keeps `temporary` as a
//! label.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// The label of a temporary edge. Deployments can select it like any other.
const TEMPORARY_LABEL: &str = "tiebeam-temporary";

/// The identity of the node, and where it keeps its data.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(from = "NodeKeys", into = "NodeKeys")]
pub struct NodeSection {
    /// Id of the node, from 1. Never reuse the id of a removed node. Required.
    pub id: u64,
    /// Name of the node, as in its certificate: up to 16 lower-case letters, digits or hyphens. Required.
    pub name: String,
    /// `core` or `edge`, as in the node's certificate. Required.
    pub role: String,
    /// Location of the node, such as a data centre or a rack, in up to 64 bytes. Replicas are spread over the zones,
    /// and calls of services prefer instances in the caller's zone.
    pub zone: String,
    /// Up to 64 labels by which deployments select nodes, such as `{ gpu = "yes" }`. A name and its value have at most
    /// 256 bytes together.
    pub labels: BTreeMap<String, String>,
    /// The data directory.
    pub dir: PathBuf,
    /// How long a stopping node still answers calls, up to 60,000. The node first leaves its groups, names and
    /// services, so that new callers don't find it.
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
    /// Whether this edge may disappear without notice, as a spot instance does. The edge gets the label
    /// `tiebeam-temporary = "true"`. A core can't be temporary.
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
