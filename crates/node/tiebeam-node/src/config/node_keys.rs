//! The keys of `[node]`. [`NodeSection`] is a released struct that can't get a field, so it keeps `temporary` as a label.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::NodeSection;

/// The label of a temporary edge. Deployments can select it like any other.
const TEMPORARY_LABEL: &str = "tiebeam-temporary";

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
pub(super) struct NodeKeys {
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
