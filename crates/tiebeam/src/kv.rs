//! Keys: a replicated, linearizable store with transactions, watches, leases and locks.
//!
//! [`Kv`] is the API, on a node ([`Handle::kv`](crate::Handle::kv)) and in an external client (`Client::kv`):
//!
//! ```no_run
//! # async fn example(node: tiebeam::Handle) -> tiebeam::Result<()> {
//! use tiebeam::kv::{Txn, TxnReply};
//!
//! let kv = node.kv();
//! let revision = kv.put("rate", "10").await?;
//! // Writes only if nobody has changed the key since.
//! let reply = kv.txn(&Txn::put_if("rate", revision, "20")).await?;
//! assert!(matches!(reply, TxnReply::Done(_)));
//! # Ok(())
//! # }
//! ```
//!
//! A [`table`] stores typed rows in keys, and [`settings`] are keys with schemas and versions.
//! The [guide] shows all of them.
//!
#![doc = concat!("[guide]: ", env!("TIEBEAM_MANUAL"), "guides/keys.md")]

#[doc(inline)]
pub use tiebeam_node::kv::{
    Change, Changes, Compare, Epoch, EpochCause, HeldLock, InvalidTxn, KEY_BYTES_MAX, Keys, Kv, KvError, LEASE_MAX,
    LEASE_MIN, Lease, LeaseId, OPS_MAX, Op, Page, Pair, Put, PutValue, Revision, Test, Txn, TxnReply, VALUE_BYTES_MAX,
    Watch, settings, table,
};

pub use crate::error::kv::Error;
