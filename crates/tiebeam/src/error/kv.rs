//! The error of keys.

use tiebeam_node::cache::{InvalidCacheKey, InvalidCacheName, InvalidateError, LoadError, OpenCacheError};
use tiebeam_node::kv::settings::SettingsError;
use tiebeam_node::kv::table::TableError;
use tiebeam_node::kv::{InvalidTxn, KvError};

use super::advice::{Advice, ask};
use super::area::area_error;

area_error! {
    /// Any error of keys, tables, settings and caches. `?` converts each of them into it.
    pub enum Error {
        /// A request for keys, leases or locks failed.
        Keys(error: KvError) => ask!(error),
        /// A transaction exceeds a limit.
        InvalidTxn(_: InvalidTxn) => Advice::REFUSED,
        /// A row wasn't read or written.
        Table(error: TableError) => ask!(error),
        /// A setting wasn't read or changed.
        Settings(error: SettingsError) => ask!(error),
        /// A cache wasn't opened.
        OpenCache(_: OpenCacheError) => Advice::REFUSED,
        /// A cache has no value for a key, and couldn't load one.
        Load(error: LoadError) => match error {
            LoadError::Failed(cause) => super::first_advice(&**cause),
            _ => Advice::REFUSED,
        },
        /// An entry of a cache wasn't invalidated.
        Invalidate(error: InvalidateError) => ask!(error),
        /// A text can't be the name of a cache.
        InvalidCacheName(_: InvalidCacheName) => Advice::REFUSED,
        /// A text can't be a key of a cache.
        InvalidCacheKey(_: InvalidCacheKey) => Advice::REFUSED,
    }
}
