//! Reads, writes and watches the cluster's keys from any node.
//!
//! One replicated group holds all keys: the cluster's configuration, the catalogue of topics, names and locks. Every
//! change gets the next **revision**. Each key records the revision that created it and the revision that last changed
//! it. A transaction compares before it writes, as in etcd: compare, then, else.
//!
//! | call | guarantee |
//! |---|---|
//! | [`Kv::txn`] whose comparisons hold | applies all of `then` at one revision, or nothing |
//! | [`Kv::txn`] whose comparisons fail | applies all of `or_else`, and returns the compared pairs |
//! | [`Kv::get`], [`Kv::list`], [`Kv::range`] | linearizable: reflect every change acknowledged before the call |
//! | [`Kv::get_stale`] | may be stale: reads any replica, and only committed changes |
//! | [`Kv::watch`] | delivers every change after a revision once and in order, or reports that some were compacted |
//! | [`Kv::lease`] | deletes the attached keys when the lease expires, never sooner than its TTL after the last renewal |
//! | [`Kv::snapshot`] | returns any number of keys as they were at one revision |
//! | [`Kv::transaction`], [`Kv::table`] | read and write typed rows in one transaction |
//! | [`settings::Settings`] | holds the cluster's configuration: validated, versioned and watchable |
//! | [`Kv::lock`], [`Kv::campaign`] | admit one holder at a time, with a fencing token that grows |
//!
//! When an acknowledgement is lost, the client sends the transaction again, and the store still applies it only once:
//! each handle has a session that numbers its transactions (`client/session.rs`).

mod change;
mod client;
mod deprecated;
mod epoch;
mod lease_id;
pub mod message;
mod setting_keys;
pub mod settings;
pub mod table;
#[cfg(feature = "testkit")]
pub mod testkit;
mod txn;

pub use change::{Change, Changes};
pub use client::{HeldLock, Kv, KvError, Lease, Page, Put, PutValue, Watch};
#[allow(deprecated, reason = "programs written against a release use this name")]
pub use deprecated::Seat;
pub use epoch::{BeginEpoch, EPOCH_QUERY, Epoch, EpochCause};
pub use lease_id::{LEASE_MAX, LEASE_MIN, LEASES_MAX, LeaseId};
#[doc(hidden)]
pub use setting_keys::setting_keys;
pub use tiebeam_log::COMMAND_BYTES_MAX;
pub use txn::{
    Compare, InvalidTxn, KEY_BYTES_MAX, Keys, OPS_MAX, Op, Pair, Revision, Test, Txn, TxnReply, VALUE_BYTES_MAX,
};
