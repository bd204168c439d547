//! The commands in the store's log, and the queries that replicas answer. Only [`Kv`](crate::Kv) and the state machine
//! in `tiebeam-kv` need them.

use std::borrow::Cow;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tiebeam_wire::codec::{self, DecodeError};

use crate::change::Changes;
use crate::lease_id::LeaseId;
use crate::txn::{Keys, Pair, Revision, Txn, TxnReply};

/// Version of commands, queries, replies and snapshots of the key store.
pub const VERSION: u8 = 4;

/// How far a sequence number may be above the lowest one that is still pending.
pub const SEQUENCE_WINDOW: u64 = 8_192;

/// Identifies a transaction within a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestId {
    /// The id of the session, from [`CommandReply::SessionOpened`].
    pub session: u64,
    /// The transaction's number in its session.
    pub sequence: u64,
    /// Every transaction below this sequence number is answered, or its caller has given up.
    pub lowest_pending: u64,
}

/// An entry of the store's log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command<'a> {
    /// Opens a session.
    OpenSession,
    /// Applies a transaction, unless it was already applied under this id.
    Txn {
        /// The same in each repetition of this transaction, by which the store recognises it.
        id: RequestId,
        /// Borrowed while the client encodes it, and owned after decoding.
        txn: Cow<'a, Txn>,
    },
    /// Grants a lease with this TTL.
    GrantLease(Duration),
    /// Ends leases and deletes the keys attached to them.
    RevokeLeases(Vec<LeaseId>),
    /// Forgets the history of changes up to a revision.
    Compact(Revision),
    /// Continues after changes may have been lost: skips the revisions and the ids of sessions and leases that those
    /// may have used, and forgets the history. From cluster version 3 on.
    SkipRevisions,
}

/// The store's answer to a [`Command`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CommandReply {
    /// The session's id.
    SessionOpened(u64),
    /// The outcome of a transaction.
    Txn(TxnReply),
    /// The session is unknown, or its client has given up on the transaction. Nothing was changed.
    SessionExpired,
    /// The id of the new lease.
    LeaseGranted(LeaseId),
    /// The command was applied, now or before.
    Done,
    /// Nothing was changed, for this reason.
    Refused(String),
}

/// A read of the store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Query {
    /// The pair of a key.
    Get(String),
    /// Pairs in order of key.
    List {
        /// The keys to list.
        keys: Keys,
        /// The key after which the list starts.
        after: String,
        /// The largest number of pairs to return.
        limit: u32,
    },
    /// The changes after a revision.
    Changes {
        /// The keys whose changes are wanted, or none for all keys.
        keys: Option<Keys>,
        /// The last revision that the caller has seen. Its own changes aren't returned.
        after: Revision,
        /// Whether to wait until there is a change.
        waits: bool,
    },
    /// Renews a lease for its full TTL. Only the leader can answer.
    KeepLeaseAlive(LeaseId),
    /// The pair of a key, if the key has changed after this revision.
    GetIfNewer(String, Revision),
}

/// The answer to a [`Query`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum QueryReply {
    /// Pairs as they were at one revision.
    Pairs {
        /// The store's revision at the time of the read.
        revision: Revision,
        /// The pairs, in order of key.
        pairs: Vec<Pair>,
    },
    /// Changes, complete up to a revision.
    Changes {
        /// The last revision whose changes are included.
        upto: Revision,
        /// The revisions that changed the selected keys, oldest first.
        changes: Vec<Changes>,
    },
    /// The requested changes were compacted.
    Compacted {
        /// The first revision whose changes are still known.
        first: Revision,
    },
    /// Whether the lease still exists.
    LeaseKept(bool),
}

/// Encodes a command, a query or an answer.
pub fn encode<T: Serialize>(value: &T) -> Bytes {
    codec::encode(VERSION, value).into()
}

/// Decodes what [`encode`] returned.
///
/// # Errors
/// Returns [`DecodeError`] if the bytes are damaged or from an unknown version.
pub fn decode<T: serde::de::DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    codec::decode(VERSION, bytes)
}
