use std::ops::Bound;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tiebeam_log::COMMAND_BYTES_MAX;

use crate::lease_id::LeaseId;

/// The longest key, in bytes.
pub const KEY_BYTES_MAX: usize = 1024;
/// The largest value, in bytes.
pub const VALUE_BYTES_MAX: usize = 1024 * 1024;
/// The largest number of comparisons in a transaction, and of operations in each of its branches.
pub const OPS_MAX: usize = 128;

/// Numbers the changes of a store. The first change has revision 1.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Revision(pub u64);

/// A key with its value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pair {
    /// The whole key, of 1 to 1,024 bytes. Keys are ordered by their bytes.
    pub key: String,
    /// At most 1 MiB, and possibly empty. The store doesn't interpret it.
    pub value: Bytes,
    /// The revision that last changed it.
    pub revision: Revision,
    /// The revision that created it.
    pub created: Revision,
    /// The lease that the key is attached to, if any.
    pub lease: Option<LeaseId>,
}

/// Selects keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Keys {
    /// Selects this key.
    One(String),
    /// Selects all keys with this prefix; an empty prefix selects all keys.
    Prefix(String),
    /// Selects all keys from the first bound up to but not including the second, in byte order.
    Range(String, String),
}

impl From<String> for Keys {
    fn from(key: String) -> Self {
        Self::One(key)
    }
}

impl From<&String> for Keys {
    fn from(key: &String) -> Self {
        Self::One(key.clone())
    }
}

impl From<&str> for Keys {
    fn from(key: &str) -> Self {
        Self::One(key.to_owned())
    }
}

impl Keys {
    /// Returns whether `key` is selected.
    #[must_use]
    pub fn contains(&self, key: &str) -> bool {
        match self {
            Self::One(one) => key == one,
            Self::Prefix(prefix) => key.starts_with(prefix.as_str()),
            Self::Range(from, to) => key >= from.as_str() && key < to.as_str(),
        }
    }

    /// Returns the lower bound. Selected keys follow it without a gap.
    pub fn start_bound(&self) -> Bound<&str> {
        match self {
            Self::One(from) | Self::Prefix(from) | Self::Range(from, _) => Bound::Included(from),
        }
    }

    /// Returns the length of the longest key or bound.
    fn longest_bound_bytes(&self) -> usize {
        match self {
            Self::One(key) | Self::Prefix(key) => key.len(),
            Self::Range(from, to) => from.len().max(to.len()),
        }
    }
}

/// Compares a key with what a transaction expects.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Compare {
    /// The key that is tested. It needn't exist.
    pub key: String,
    /// The condition that must hold.
    pub test: Test,
}

/// A condition on a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Test {
    /// The key was last changed at this revision; revision 0 means that it doesn't exist.
    Changed(Revision),
    /// The key was created at this revision; revision 0 means that it doesn't exist.
    Created(Revision),
    /// The key has this value.
    Holds(Bytes),
}

impl Compare {
    /// Requires that `key` was last changed at `revision`; revision 0 requires that it doesn't exist.
    #[must_use]
    pub fn changed(key: impl Into<String>, revision: Revision) -> Self {
        Self { key: key.into(), test: Test::Changed(revision) }
    }
}

/// An operation that changes keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Op {
    /// Sets a key, whether or not it exists.
    Put {
        /// The key to set, of 1 to 1,024 bytes.
        key: String,
        /// Replaces the whole value. At most 1 MiB.
        value: Bytes,
        /// The lease that deletes the key when it ends. With none, the key stays until it is deleted.
        lease: Option<LeaseId>,
    },
    /// Deletes the selected keys that exist.
    Delete(Keys),
}

impl Op {
    /// Sets `key`, without a lease.
    #[must_use]
    pub fn put(key: impl Into<String>, value: impl Into<Bytes>) -> Self {
        Self::Put { key: key.into(), value: value.into(), lease: None }
    }
}

/// Operations that are applied atomically, depending on comparisons.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Txn {
    /// The comparisons, all of which must hold.
    pub compare: Vec<Compare>,
    /// The operations to apply if all comparisons hold, in order and at one revision.
    pub then: Vec<Op>,
    /// The operations to apply if a comparison fails, in order and at one revision.
    pub or_else: Vec<Op>,
}

/// The result of a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TxnReply {
    /// All comparisons held, and the operations of `then` were applied at this revision.
    Done(Revision),
    /// A comparison failed. Contains the compared keys that exist, in the order of the comparisons, up to 8 MiB in
    /// total.
    Conflict(Vec<Pair>),
    /// The transaction is not valid, for this reason. Nothing was changed.
    Invalid(String),
}

/// A limit that a transaction exceeds.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum InvalidTxn {
    /// The transaction has too many comparisons or operations.
    #[error("transaction has {0} comparisons or operations, more than the limit of {OPS_MAX}")]
    Ops(usize),
    /// The keys and values are too large in total.
    #[error("transaction has {0} bytes, more than the limit of {COMMAND_BYTES_MAX}")]
    Bytes(usize),
    /// A key is empty or too long.
    #[error("key has {0} bytes; it must have 1 to {KEY_BYTES_MAX}")]
    Key(usize),
    /// A value is too large.
    #[error("value of key {key:?} has {size} bytes, more than the limit of {VALUE_BYTES_MAX}")]
    Value {
        /// The key of the first operation whose value is too large.
        key: String,
        /// The value's size in bytes.
        size: usize,
    },
}

impl Txn {
    /// Makes a transaction without comparisons.
    #[must_use]
    pub fn of(then: Vec<Op>) -> Self {
        Self { then, ..Self::default() }
    }

    /// Makes a transaction that sets `key` if it was last changed at `revision`; revision 0 requires that it doesn't
    /// exist.
    #[must_use]
    pub fn put_if(key: impl Into<String>, revision: Revision, value: impl Into<Bytes>) -> Self {
        let key = key.into();
        Self { compare: vec![Compare::changed(key.clone(), revision)], ..Self::of(vec![Op::put(key, value)]) }
    }

    /// Checks the transaction against the limits.
    ///
    /// # Errors
    /// Returns the first limit that is exceeded.
    pub fn validate(&self) -> Result<(), InvalidTxn> {
        let ops = self.compare.len().max(self.then.len()).max(self.or_else.len());
        if ops > OPS_MAX {
            return Err(InvalidTxn::Ops(ops));
        }

        for size in self.compare.iter().map(|compare| compare.key.len()) {
            check_key_size(size)?;
        }

        for op in self.then.iter().chain(&self.or_else) {
            match op {
                Op::Put { key, value, .. } => {
                    check_key_size(key.len())?;
                    if value.len() > VALUE_BYTES_MAX {
                        return Err(InvalidTxn::Value { key: key.clone(), size: value.len() });
                    }
                }
                Op::Delete(Keys::One(key)) => check_key_size(key.len())?,
                // A prefix may be empty.
                Op::Delete(keys) => check_key_size(keys.longest_bound_bytes().max(1))?,
            }
        }
        Ok(())
    }
}

fn check_key_size(size: usize) -> Result<(), InvalidTxn> {
    if (1..=KEY_BYTES_MAX).contains(&size) { Ok(()) } else { Err(InvalidTxn::Key(size)) }
}
