//! The changes of records that the planner asks for.

use crate::assignment::Assignment;
use crate::deployment::Deployment;
use crate::keys;

/// A change of the records. Changes are stored in their order, and only under the orchestrator's fence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Stores an assignment.
    Assign(Assignment),
    /// Stores new terms in an assignment that runs already, for the next start of its instance.
    Amend(Assignment),
    /// Deletes an assignment.
    Unassign(Assignment),
    /// Stores a deployment if its key still has this revision. A conflict is harmless: the planner decides again.
    Update {
        /// The revision on which the decision rests.
        revision: u64,
        /// The whole record, which replaces the stored one.
        deployment: Box<Deployment>,
    },
    /// Deletes a deployment with its versions, modules and states, if its key still has this revision.
    Remove {
        /// The revision on which the decision rests.
        revision: u64,
        /// The name of the deployment.
        name: String,
    },
}

/// An operation on the keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Write {
    /// Stores a value under a key.
    Put(String, Vec<u8>),
    /// Deletes a key.
    Delete(String),
    /// Deletes all keys with a prefix.
    DeletePrefix(String),
}

impl Change {
    /// Makes the end of an update final, as it is before cluster version 4.
    pub fn omit_probation(&mut self) {
        if let Self::Update { deployment, .. } = self {
            deployment.probation = None;
        }
    }

    /// Returns the key that must be unchanged, with its revision. Such a change needs a transaction of its own.
    #[must_use]
    pub fn condition(&self) -> Option<(String, u64)> {
        match self {
            Self::Assign(_) | Self::Amend(_) | Self::Unassign(_) => None,
            Self::Update { revision, deployment } => Some((keys::deployment(&deployment.name), *revision)),
            Self::Remove { revision, name } => Some((keys::deployment(name), *revision)),
        }
    }

    /// Returns its operations: four for `Remove`, and one otherwise.
    ///
    /// # Errors
    /// If a record can't be written as JSON.
    pub fn writes(&self) -> Result<Vec<Write>, serde_json::Error> {
        Ok(match self {
            Self::Assign(assignment) | Self::Amend(assignment) => {
                vec![Write::Put(assignment.key(), serde_json::to_vec(assignment)?)]
            }
            Self::Unassign(assignment) => vec![Write::Delete(assignment.key())],
            Self::Update { deployment, .. } => {
                vec![Write::Put(keys::deployment(&deployment.name), serde_json::to_vec(deployment)?)]
            }
            Self::Remove { name, .. } => {
                let prefixes = [keys::versions_of(name), keys::modules_of(name), keys::states_of(name)];
                [Write::Delete(keys::deployment(name))].into_iter().chain(prefixes.map(Write::DeletePrefix)).collect()
            }
        })
    }
}
