use crate::CacheList;
use crate::operation::format::{Json, NoContent};

crate::operations! {
    tag = "caches";

    /// Lists the caches of all nodes.
    ListCaches: GET "/api/caches" -> Json<CacheList> {
        role: Viewer,
    }

    /// Drops one entry or all entries of a cache on all nodes.
    ///
    /// The answer comes when a majority has stored the invalidation. Other nodes apply it shortly after. The status is
    /// 404 if no node has the cache.
    InvalidateCache: POST "/api/caches/{cache}/invalidate" -> NoContent {
        role: Operator,
        path {
            /// The name of the cache.
            cache: String,
        }
        optional {
            /// The key, as text or as JSON. Default: all keys.
            key: String,
        }
    }
}
