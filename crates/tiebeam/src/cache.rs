//! Caches: tables in a node's memory with a byte limit and expiry, which any node can invalidate.
//!
//! [`Handle::cache`](crate::Handle::cache) opens one. `docs/guides/keys.md` has an example.

#[doc(inline)]
pub use tiebeam_node::cache::{
    CACHES_MAX, Cache, CacheOptions, DURATION_MAX, ENTRY_OVERHEAD_BYTES, InvalidCacheKey, InvalidCacheName,
    InvalidateError, LoadError, NAME_BYTES_MAX, OpenCacheError, STALENESS_MIN,
};
