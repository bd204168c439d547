use std::borrow::Borrow;
use std::error::Error;
use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;

use serde::Serialize;

use crate::digest::Digest;
use crate::error::{InvalidCacheKey, InvalidateError, LoadError};
use crate::invalidations::Invalidations;
use crate::table::Table;

/// A table in this node's memory whose entries any node can invalidate. Cheap to clone.
///
/// Keys are equal if their JSON is, so a key must not contain a `HashSet`, whose order varies. Each read clones its
/// value, so wrap large values in an [`Arc`].
pub struct Cache<K, V> {
    name: Arc<str>,
    table: Arc<Table<V>>,
    invalidations: Arc<Invalidations>,
    key: PhantomData<fn(K)>,
}

impl<K, V: Clone + Send + Sync + 'static> Cache<K, V> {
    pub(crate) fn new(name: &str, table: Arc<Table<V>>, invalidations: Arc<Invalidations>) -> Self {
        Self { name: name.into(), table, invalidations, key: PhantomData }
    }

    /// Returns the value of `key` if this node has it.
    ///
    /// # Errors
    /// Returns [`InvalidCacheKey`].
    pub async fn get<Q: Serialize + ?Sized>(&self, key: &Q) -> Result<Option<V>, InvalidCacheKey>
    where
        K: Borrow<Q>,
    {
        tiebeam_world::consume_budget().await;
        Ok(self.table.get(Digest::of(key)?).await)
    }

    /// Returns the value of `key`, and awaits `load` for it if this node doesn't have it.
    ///
    /// Callers on this node that miss the same key at the same time share one load. If its caller is cancelled or
    /// panics, the `load` of the next one runs. `load` must read the source only once it is awaited, as an `async`
    /// block does, and must not ask this cache for the same key. A value that exceeds the cache's size is returned but
    /// not kept.
    ///
    /// # Errors
    /// Returns [`LoadError`]. Errors aren't kept; to remember that something doesn't exist, load an `Option`.
    pub async fn get_or_load<Q: Serialize + ?Sized, E: Into<Box<dyn Error + Send + Sync>>>(
        &self,
        key: &Q,
        load: impl Future<Output = Result<V, E>> + Send,
    ) -> Result<V, LoadError>
    where
        K: Borrow<Q>,
    {
        tiebeam_world::consume_budget().await;
        let key = Digest::of(key)?;
        if let Some(value) = self.table.get(key).await {
            return Ok(value);
        }
        let load = async { load.await.map_err(|error| LoadError::Failed(Arc::from(error.into()))) };
        Box::pin(self.table.load(key, Box::pin(load))).await
    }

    /// Drops the entry of `key` on all nodes. Call it after the source has changed.
    ///
    /// When it returns, a majority has stored the invalidation, and later reads on this node get no value whose load
    /// began before the call. Other nodes usually follow within 100 ms, and at the latest after their
    /// [`staleness_max`](crate::CacheOptions::staleness_max), even if they are cut off.
    ///
    /// # Errors
    /// Returns [`InvalidateError`]. After an error or a cancellation, other nodes may keep the entry until it expires.
    pub async fn invalidate<Q: Serialize + ?Sized>(&self, key: &Q) -> Result<(), InvalidateError>
    where
        K: Borrow<Q>,
    {
        self.invalidate_many([key]).await
    }

    /// As [`Cache::invalidate`] for several keys, with one write for each thousand.
    ///
    /// # Errors
    /// Fails as [`Cache::invalidate`] does.
    pub async fn invalidate_many<'a, Q: Serialize + ?Sized + 'a>(
        &self,
        keys: impl IntoIterator<Item = &'a Q>,
    ) -> Result<(), InvalidateError>
    where
        K: Borrow<Q>,
    {
        tiebeam_world::consume_budget().await;
        let keys = keys.into_iter().map(Digest::of).collect::<Result<Vec<_>, _>>()?;
        self.invalidations.send(&self.name, Some(&keys)).await
    }

    /// As [`Cache::invalidate`] for all keys.
    ///
    /// # Errors
    /// Fails as [`Cache::invalidate`] does.
    pub async fn invalidate_all(&self) -> Result<(), InvalidateError> {
        self.invalidations.send(&self.name, None).await
    }
}

impl<K, V> Clone for Cache<K, V> {
    fn clone(&self) -> Self {
        let name = Arc::clone(&self.name);
        let table = Arc::clone(&self.table);
        Self { name, table, invalidations: Arc::clone(&self.invalidations), key: PhantomData }
    }
}

impl<K, V> fmt::Debug for Cache<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Cache").field("name", &self.name).finish_non_exhaustive()
    }
}
