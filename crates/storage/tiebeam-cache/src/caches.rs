use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, join};
use serde_json::Value;
use tiebeam_cluster::Cluster;
use tiebeam_kv_client::Kv;
use tiebeam_metrics::Scrape;
use tiebeam_views::CacheUsage;

use crate::cache::Cache;
use crate::digest::Digest;
use crate::error::{InvalidateError, OpenCacheError};
use crate::invalidations::Invalidations;
use crate::options::CacheOptions;
use crate::tables::Tables;

/// How often the memory of expired and invalidated entries is freed.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// The caches of one node. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Caches {
    tables: Arc<Tables>,
    invalidations: Arc<Invalidations>,
}

impl Caches {
    /// Makes the node's empty set of caches.
    #[must_use]
    pub fn new(kv: Kv, cluster: Cluster) -> Self {
        let tables = Arc::new(Tables::default());
        let invalidations = Arc::new(Invalidations::new(kv, cluster, Arc::clone(&tables)));
        Self { tables, invalidations }
    }

    /// Returns the cache `name`, and creates it at the first call.
    ///
    /// # Errors
    /// Returns [`OpenCacheError`].
    pub fn open<K: 'static, V: Clone + Send + Sync + 'static>(
        &self,
        name: &str,
        options: CacheOptions<V>,
    ) -> Result<Cache<K, V>, OpenCacheError> {
        Ok(Cache::new(name, self.tables.open::<K, V>(name, options)?, Arc::clone(&self.invalidations)))
    }

    /// Applies the invalidations of other nodes and frees memory, from the first cache on. Never returns.
    pub fn run(self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            self.tables.wait_for_first().await;
            join(self.invalidations.follow(), self.sweep()).await;
        })
    }

    async fn sweep(&self) {
        loop {
            tiebeam_world::tick(SWEEP_INTERVAL).await;
            for table in self.tables.all() {
                table.sweep().await;
            }
        }
    }

    /// Returns whether this node has the cache `name`.
    #[must_use]
    pub fn contains(&self, name: &str) -> bool {
        self.tables.get(name).is_some()
    }

    /// Invalidates a key that a person has typed, or all keys. Since the type of the keys isn't known here, `42` stands
    /// for both the number and the text.
    ///
    /// # Errors
    /// Fails as [`Cache::invalidate`] does.
    pub async fn invalidate(&self, name: &str, key: Option<&str>) -> Result<(), InvalidateError> {
        let readings = |key: &str| {
            let readings = [Some(Value::from(key)), serde_json::from_str(key).ok()];
            readings.iter().flatten().map(Digest::of).collect::<Result<Vec<_>, _>>()
        };
        self.invalidations.send(name, key.map(readings).transpose()?.as_deref()).await
    }

    /// Returns the names and the figures of this node's caches.
    #[must_use]
    pub fn usage(&self) -> Vec<(String, CacheUsage)> {
        self.tables.usage()
    }

    /// Writes the metrics of this node's caches.
    pub fn measure(&self, scrape: &mut Scrape) {
        let all = self.tables.usage();
        let rows = |figure: fn(&CacheUsage) -> u64| all.iter().map(move |(name, usage)| ([name], figure(usage)));
        let mut gauge = |name, help, figure| scrape.gauges(name, help, ["cache"], rows(figure));
        gauge("tiebeam_cache_entries", "Entries in a cache.", |usage| usage.entries);
        gauge("tiebeam_cache_bytes", "Size of the entries in a cache.", |usage| usage.bytes);
        gauge("tiebeam_cache_limit_bytes", "The byte limit of a cache.", |usage| usage.bytes_max);
        let mut counter = |name, help, figure| scrape.counters(name, help, ["cache"], rows(figure));
        counter("tiebeam_cache_hits_total", "Reads that found their entry.", |usage| usage.hits);
        counter("tiebeam_cache_misses_total", "Reads that didn't find their entry.", |usage| usage.misses);
        counter("tiebeam_cache_loads_total", "Loads that were started.", |usage| usage.loads);
        counter("tiebeam_cache_load_failures_total", "Loads that returned an error.", |usage| usage.load_failures);
        counter("tiebeam_cache_invalidations_total", "Invalidations applied, from any node.", |usage| {
            usage.invalidations
        });
    }
}
