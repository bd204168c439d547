//! Which problems name which faults.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Something that was broken, with the names of its nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Cause {
    /// The node was killed or paused.
    Down(String),
    /// Writes to the node's disk didn't return.
    HungDisk(String),
    /// The node's disk had no room.
    FullDisk(String),
    /// The node ran with an empty data directory.
    EmptyDisk(String),
    /// A copy of the node ran beside it.
    Copy(String),
    /// The link between two nodes was cut, in one direction or both. Other nodes reached both.
    Link(String, String),
    /// The link between two nodes was cut with many others, so each may take the other for dead.
    Partition(String, String),
}

/// An entry in a list of problems.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Problem {
    /// The name of its type, such as `disk_hung`.
    pub kind: String,
    /// The name of its object, such as `core-1` or the link `core-1/edge-2`.
    pub object: String,
    /// Its description for people.
    pub text: String,
}

impl Cause {
    /// Returns whether `problem`, as listed by the node `reporter`, leads an operator to this cause. A consequence,
    /// such as an offline partition, doesn't.
    pub(super) fn is_named_by(&self, problem: &Problem, reporter: &str) -> bool {
        let object = problem.object.as_str();
        match (self, problem.kind.as_str()) {
            (Self::Down(node), "node_down")
            | (Self::HungDisk(node), "disk_hung")
            | (Self::EmptyDisk(node), "founding_refused")
            | (Self::Copy(node), "node_cloned" | "copy_not_admitted")
            | (Self::FullDisk(node), "disk_full" | "storage_full") => object == node,
            (Self::Link(a, b) | Self::Partition(a, b), "link_relayed" | "link_broken") => {
                object == format!("{}/{}", a.min(b), a.max(b))
            }
            (Self::Partition(a, b), "node_down") => (reporter == a && object == b) || (reporter == b && object == a),
            _ => false,
        }
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.kind, self.object)
    }
}
