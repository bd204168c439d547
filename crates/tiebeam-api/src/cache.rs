use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::metric::UnansweredNode;

/// The caches of all nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct CacheList {
    /// Each cache on each node, in order of name.
    pub caches: Vec<CacheView>,
    /// The nodes whose caches are missing.
    pub unanswered: Vec<UnansweredNode>,
}

/// One cache on one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct CacheView {
    /// The name of the cache.
    pub name: String,
    /// The name of the node.
    pub node: String,
    /// Its size and its counters.
    #[serde(flatten)]
    pub usage: CacheUsage,
}

impl CacheView {
    /// Describes the cache `name` on `node`.
    #[must_use]
    pub const fn new(name: String, node: String, usage: CacheUsage) -> Self {
        Self { name, node, usage }
    }
}

/// The size of a cache, and its counters since its node started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct CacheUsage {
    /// The number of entries. Expired and invalidated ones count for about another second.
    pub entries: u64,
    /// The bytes that these entries count.
    pub bytes: u64,
    /// The limit of the bytes.
    pub bytes_max: u64,
    /// The reads that found their entry.
    pub hits: u64,
    /// The reads that didn't.
    pub misses: u64,
    /// The loads that were started.
    pub loads: u64,
    /// The loads that returned an error.
    pub load_failures: u64,
    /// The invalidations from this and other nodes that were applied.
    pub invalidations: u64,
}
