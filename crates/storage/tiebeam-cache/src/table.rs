//! The entries of one cache on one node, and the loads that are running.

use std::any::Any;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use futures::future::BoxFuture;
use moka::policy::EvictionPolicy;
use tiebeam_views::CacheUsage;
use tiebeam_wire::Instant;
use tiebeam_world::lock;
use tokio::sync::OnceCell;

use crate::digest::Digest;
use crate::error::LoadError;
use crate::options::{CacheOptions, ENTRY_OVERHEAD_BYTES, Limits};

/// The moment before which all completed invalidations of the cluster are known to be applied on this node.
#[derive(Debug, Default)]
pub(crate) struct Confirmation(AtomicU64);

impl Confirmation {
    pub(crate) fn set(&self, at: Instant) {
        self.0.store(at.nanos, Ordering::SeqCst);
    }

    pub(crate) fn get(&self) -> Instant {
        Instant { nanos: self.0.load(Ordering::SeqCst) }
    }
}

/// The methods of a [`Table`] that don't depend on the type of its values.
pub(crate) trait AnyTable: Any + Send + Sync {
    /// Drops the entries of `keys`, or all entries. Running loads of them aren't stored, and get no further callers.
    fn invalidate<'a>(&'a self, keys: Option<&'a [Digest]>) -> BoxFuture<'a, ()>;

    /// Frees the memory of expired and invalidated entries.
    fn sweep(&self) -> BoxFuture<'_, ()>;

    fn usage(&self) -> CacheUsage;
}

pub(crate) struct Table<V> {
    entries: moka::future::Cache<Digest, Entry<V>>,
    /// moka can share loads too, but it stores their results even if the key was invalidated meanwhile.
    loads: Mutex<BTreeMap<Digest, SharedLoad<V>>>,
    /// Counts the invalidations of all keys.
    generation: AtomicU64,
    options: CacheOptions<V>,
    confirmation: Arc<Confirmation>,
    counts: Counts,
}

#[derive(Default)]
struct Counts {
    hits: AtomicU64,
    misses: AtomicU64,
    loads: AtomicU64,
    load_failures: AtomicU64,
    invalidations: AtomicU64,
}

#[derive(Clone)]
struct Entry<V> {
    value: V,
    bytes: u32,
    origin: Arc<Origin>,
}

/// The facts about a load that decide whether its value may be served.
struct Origin {
    started_at: Instant,
    generation: u64,
    is_invalidated: AtomicBool,
}

struct Load<V> {
    origin: Arc<Origin>,
    outcome: OnceCell<Result<V, LoadError>>,
}

struct SharedLoad<V> {
    load: Arc<Load<V>>,
    callers: usize,
}

/// A caller's share in a load. Dropping it removes a load that has ended or has no other caller.
struct Caller<'a, V> {
    table: &'a Table<V>,
    key: Digest,
    load: Arc<Load<V>>,
}

impl<V: Clone + Send + Sync + 'static> Table<V> {
    pub(crate) fn new(options: CacheOptions<V>, confirmation: Arc<Confirmation>) -> Self {
        let Limits { bytes_max, time_to_live, time_to_idle, .. } = options.limits;

        // The default policy admits a value only if it was read more often than all that it displaces together. Its
        // counts end at 15, so a full cache may never take a large value.
        let mut entries = moka::future::Cache::builder().max_capacity(bytes_max).eviction_policy(EvictionPolicy::lru());
        entries = entries.weigher(|_: &Digest, entry: &Entry<V>| entry.bytes);
        if let Some(duration) = time_to_live {
            entries = entries.time_to_live(duration);
        }
        if let Some(duration) = time_to_idle {
            entries = entries.time_to_idle(duration);
        }

        Self {
            entries: entries.build(),
            loads: Mutex::default(),
            generation: AtomicU64::new(0),
            options,
            confirmation,
            counts: Counts::default(),
        }
    }

    pub(crate) const fn limits(&self) -> Limits {
        self.options.limits
    }

    pub(crate) async fn get(&self, key: Digest) -> Option<V> {
        let found = self.find(key).await;
        increment(if found.is_some() { &self.counts.hits } else { &self.counts.misses });
        found
    }

    /// Returns the result of the running load of `key`, or else of `load`.
    pub(crate) async fn load(&self, key: Digest, load: BoxFuture<'_, Result<V, LoadError>>) -> Result<V, LoadError> {
        let caller = self.join(key);
        // Another load may have ended since the caller missed the entry.
        if let Some(value) = self.find(key).await {
            return Ok(value);
        }
        let run = || async {
            increment(&self.counts.loads);
            let value = load.await.inspect_err(|_| increment(&self.counts.load_failures))?;
            self.store(key, &value, &caller.load.origin).await;
            Ok(value)
        };
        caller.load.outcome.get_or_init(run).await.clone()
    }

    async fn find(&self, key: Digest) -> Option<V> {
        // Read first: a later confirmation may cover an invalidation that has removed the entry just after the lookup.
        let confirmed_at = self.confirmation.get();
        let entry = self.entries.get(&key).await?;
        self.may_serve(&entry.origin, confirmed_at).then_some(entry.value)
    }

    /// A value reflects all invalidations from before its load, and those up to the confirmation would have removed it.
    fn may_serve(&self, origin: &Origin, confirmed_at: Instant) -> bool {
        let unknown_for = tiebeam_world::now().since(origin.started_at.max(confirmed_at));
        !self.is_invalidated(origin) && unknown_for < self.options.limits.staleness_max
    }

    fn is_invalidated(&self, origin: &Origin) -> bool {
        origin.is_invalidated.load(Ordering::SeqCst) || origin.generation != self.generation.load(Ordering::SeqCst)
    }

    fn join(&self, key: Digest) -> Caller<'_, V> {
        let mut loads = lock(&self.loads);
        if let Some(shared) = loads.get_mut(&key) {
            if self.may_serve(&shared.load.origin, self.confirmation.get()) {
                shared.callers += 1;
                return Caller { table: self, key, load: Arc::clone(&shared.load) };
            }
            // Invalidations can't find this load once it is replaced.
            shared.load.origin.is_invalidated.store(true, Ordering::SeqCst);
        }
        let started_at = tiebeam_world::now();
        let generation = self.generation.load(Ordering::SeqCst);
        let origin = Arc::new(Origin { started_at, generation, is_invalidated: AtomicBool::new(false) });
        let load = Arc::new(Load { origin, outcome: OnceCell::new() });
        loads.insert(key, SharedLoad { load: Arc::clone(&load), callers: 1 });
        Caller { table: self, key, load }
    }

    async fn store(&self, key: Digest, value: &V, origin: &Arc<Origin>) {
        let bytes = ((self.options.size_of)(value) as u64).saturating_add(ENTRY_OVERHEAD_BYTES);
        let bytes = u32::try_from(bytes).ok().filter(|_| bytes <= self.options.limits.bytes_max);
        // An invalidation can still come between this check and the insertion, so readers check the origin too.
        if let Some(bytes) = bytes.filter(|_| !self.is_invalidated(origin)) {
            self.entries.insert(key, Entry { value: value.clone(), bytes, origin: Arc::clone(origin) }).await;
            // By itself moka evicts only after dozens of insertions, however large they are.
            self.entries.run_pending_tasks().await;
        }
    }
}

impl<V: Clone + Send + Sync + 'static> AnyTable for Table<V> {
    fn invalidate<'a>(&'a self, keys: Option<&'a [Digest]>) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            increment(&self.counts.invalidations);
            let Some(keys) = keys else {
                self.generation.fetch_add(1, Ordering::SeqCst);
                return self.entries.invalidate_all();
            };
            for key in keys {
                // A load stays listed until its value is stored, so one of these two steps finds the value.
                if let Some(shared) = lock(&self.loads).remove(key) {
                    shared.load.origin.is_invalidated.store(true, Ordering::SeqCst);
                }
                self.entries.invalidate(key).await;
            }
        })
    }

    fn sweep(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.entries.run_pending_tasks())
    }

    fn usage(&self) -> CacheUsage {
        let mut usage = CacheUsage::default();
        let count = |count: &AtomicU64| count.load(Ordering::Relaxed);
        usage.entries = self.entries.entry_count();
        usage.bytes = self.entries.weighted_size();
        usage.bytes_max = self.options.limits.bytes_max;
        usage.hits = count(&self.counts.hits);
        usage.misses = count(&self.counts.misses);
        usage.loads = count(&self.counts.loads);
        usage.load_failures = count(&self.counts.load_failures);
        usage.invalidations = count(&self.counts.invalidations);
        usage
    }
}

impl<V> Drop for Caller<'_, V> {
    fn drop(&mut self) {
        let mut loads = lock(&self.table.loads);
        let Some(shared) = loads.get_mut(&self.key).filter(|shared| Arc::ptr_eq(&shared.load, &self.load)) else {
            return;
        };
        shared.callers -= 1;
        if shared.callers == 0 || self.load.outcome.initialized() {
            loads.remove(&self.key);
        }
    }
}

fn increment(counter: &AtomicU64) {
    counter.fetch_add(1, Ordering::Relaxed);
}

#[cfg(test)]
mod tests;
