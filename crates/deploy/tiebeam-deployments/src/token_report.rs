//! What an agent tells the orchestrator about the token of an instance.

use serde::{Deserialize, Serialize};
use tiebeam_wire::NodeId;

use crate::assignment::{Assignment, AssignmentId};
use crate::keys;

/// A token that a node has made for one of its assignments.
///
/// It is part of the node's reports. Sent alone, it asks the orchestrator whether the token is valid yet: the answer is
/// empty if it is, and an error otherwise.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenReport {
    /// The id of the assignment.
    pub assignment: AssignmentId,
    /// The name of its deployment.
    pub deployment: String,
    /// The number of its instance.
    pub instance: u32,
    /// The hash of the token.
    pub sha256: String,
}

impl TokenReport {
    /// Describes the token with this hash.
    #[must_use]
    pub fn new(assignment: &Assignment, sha256: String) -> Self {
        let Assignment { id, deployment, instance, .. } = assignment;
        Self { assignment: *id, deployment: deployment.clone(), instance: *instance, sha256 }
    }

    /// Returns the key that exists if `node` really has the assignment.
    #[must_use]
    pub fn assignment_key(&self, node: NodeId) -> String {
        format!("{}{}/{}/{}", keys::assignments_of(node), self.deployment, self.instance, self.assignment)
    }
}
