//! The errors of caches.

use std::error::Error;
use std::sync::Arc;

use tiebeam_kv_client::KvError;
use tiebeam_wire::UpgradeNeeded;

/// The largest number of caches on a node. Further ones are refused.
pub const CACHES_MAX: usize = 1_000;

/// The longest name of a cache, in bytes. A longer one is refused.
pub const NAME_BYTES_MAX: usize = 128;

/// The reason why a cache can't be opened. The same call would fail again.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum OpenCacheError {
    /// The name is malformed.
    #[error(transparent)]
    Name(#[from] InvalidCacheName),
    /// An option is out of range.
    #[error("options of cache {name} are not valid: {reason}")]
    Options {
        /// The name of the cache.
        name: String,
        /// The option and its range.
        reason: String,
    },
    /// This node has a cache of this name with other types or options.
    #[error(
        "cache {0} is open on this node with other types or options; hint: pass the same ones, or use another name"
    )]
    Conflict(String),
    /// This node has [`CACHES_MAX`] caches.
    #[error("cache {0} exceeds the limit of {CACHES_MAX} caches on a node; hint: put the varying part into the key")]
    TooMany(String),
}

/// The name of a cache is malformed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "cache name {0:?} is not valid: use 1 to {NAME_BYTES_MAX} letters, digits, dots, hyphens and underscores, \
     beginning with a letter or digit"
)]
pub struct InvalidCacheName(String);

/// A key has no form in JSON, for instance because it has a map whose keys are tuples.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("key of a cache can't be written as JSON: {0}")]
pub struct InvalidCacheKey(pub(crate) String);

/// The reason why a cache returns no value.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum LoadError {
    /// The key can't be used.
    #[error(transparent)]
    Key(#[from] InvalidCacheKey),
    /// The load returned this error. All callers that waited for the load share it, and the next one loads again.
    #[error("value of a cache can't be loaded")]
    Failed(#[source] Arc<dyn Error + Send + Sync>),
}

/// The reason why other nodes may not learn of an invalidation.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum InvalidateError {
    /// The name of the cache is malformed. Nothing was invalidated.
    #[error(transparent)]
    Name(#[from] InvalidCacheName),
    /// A key can't be used. Nothing was invalidated.
    #[error(transparent)]
    Key(#[from] InvalidCacheKey),
    /// The cluster's version is too low. Only this node has dropped the entries.
    #[error(transparent)]
    Version(#[from] UpgradeNeeded),
    /// The key store didn't confirm the invalidation. This node has dropped the entries.
    #[error("invalidation wasn't stored, so other nodes may keep their entries; hint: invalidate again")]
    Store(#[from] KvError),
}

impl InvalidateError {
    /// Returns whether the same request can succeed later. Repeating an invalidation does no harm.
    #[must_use]
    pub const fn is_retryable(&self) -> bool {
        matches!(self, Self::Store(error) if error.is_retryable())
    }

    /// Returns whether the invalidation may have taken effect, at least on this node.
    #[must_use]
    pub const fn may_have_been_done(&self) -> bool {
        matches!(self, Self::Version(_) | Self::Store(_))
    }
}

pub(crate) fn check_name(name: &str) -> Result<(), InvalidCacheName> {
    let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'-' | b'_');
    let begins_well = name.starts_with(|first: char| first.is_ascii_alphanumeric());
    if begins_well && name.len() <= NAME_BYTES_MAX && name.bytes().all(is_legal) {
        return Ok(());
    }
    Err(InvalidCacheName(name.chars().take(NAME_BYTES_MAX + 1).collect()))
}
