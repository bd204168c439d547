use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::lease_id::LeaseId;
use crate::txn::Revision;

/// A change of one key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    /// The whole key, including the prefix that a watch has selected.
    pub key: String,
    /// The new value, or none if the key was deleted.
    pub value: Option<Bytes>,
    /// The lease that the key is attached to, if any.
    pub lease: Option<LeaseId>,
}

/// All changes of one revision, in the order in which they were applied.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Changes {
    /// The revision that made these changes. A watch that continues after it gets the next ones.
    pub revision: Revision,
    /// One change for each write or deletion of a key. A watch gets only those of its keys.
    pub changes: Vec<Change>,
}
