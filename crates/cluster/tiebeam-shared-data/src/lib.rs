//! Counters, sets and maps that all nodes change at once, without a leader.
//!
//! A node changes its own copy in memory, also while it reaches no other node. Copies that differ are merged: an
//! addition wins over a removal that didn't know of it, and of two values under one key the later one wins. Changes
//! reach connected nodes within about 50 ms, and nodes that were disconnected within a few seconds.
//!
//! Every core has a copy, stores it on its disk and includes it in backups. An edge has one once it has called
//! `Handle::shared_data` of `tiebeam-node`. Use keys (`tiebeam-kv`) for values that must be unique, or that all nodes
//! must see at once.
//!
//! ```no_run
//! # fn run(shared: &tiebeam_shared_data::SharedData) -> Result<(), Box<dyn std::error::Error>> {
//! shared.counter("visits").add(1)?;
//! shared.set("online").insert("ann")?;
//! shared.map("seats").put("ann", "12A")?;
//! println!("{} visits", shared.counter("visits").get());
//! # Ok(())
//! # }
//! ```

mod catch_up;
mod collections;
mod compaction;
mod copy;
mod count;
mod entry;
mod error;
mod exchange;
mod flush;
#[doc(hidden)]
pub mod host;
mod pieces;
mod replica;
mod shared_data;
mod size;
mod storage;
mod writers;

pub use self::collections::{SharedCounter, SharedMap, SharedSet};
pub use self::error::{SHARED_BYTES_MAX, SHARED_ENTRIES_MAX, SHARED_ENTRY_BYTES_MAX, SharedDataError};
pub use self::shared_data::{SharedData, SharedDataChanges};
