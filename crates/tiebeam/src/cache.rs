//! Caches: tables in a node's memory with a byte limit and expiry, which any node can invalidate.
//!
//! [`Handle::cache`](crate::Handle::cache) opens one:
//!
//! ```no_run
//! # async fn example(node: tiebeam::Handle) -> tiebeam::Result<()> {
//! use std::time::Duration;
//! use tiebeam::cache::CacheOptions;
//!
//! async fn read_from_database(item: &str) -> std::io::Result<String> {
//!     Ok(format!("all about {item}"))
//! }
//!
//! let lifetime = Duration::from_secs(600);
//! let options = CacheOptions::new(10_000_000, String::len).time_to_live(lifetime);
//! let items = node.cache::<String, String>("items", options)?;
//! let description = items.get_or_load("tea", read_from_database("tea")).await?;
//!
//! // After a change in the database, all nodes drop the entry.
//! items.invalidate("tea").await?;
//! # Ok(())
//! # }
//! ```
//!
//! The [guide] says how long a node may return a stale entry.
//!
#![doc = concat!("[guide]: ", env!("TIEBEAM_MANUAL"), "guides/keys.md")]

#[doc(inline)]
pub use tiebeam_node::cache::{
    CACHES_MAX, Cache, CacheOptions, ENTRY_OVERHEAD_BYTES, InvalidCacheKey, InvalidCacheName, InvalidateError,
    LoadError, OpenCacheError,
};
#[doc(hidden)]
pub use tiebeam_node::cache::{DURATION_MAX, NAME_BYTES_MAX, STALENESS_MIN};
