//! The state that a node's settings in memory share with the node's client of the key store.

use std::collections::BTreeMap;
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, RwLock, RwLockReadGuard};

use serde_json::Value;
use tiebeam_metrics::Scrape;
use tiebeam_world::{lock, panic_message, read_lock, write_lock};
use tokio::sync::watch;

use super::values::{Scope, Update, Values, is_below};
use crate::txn::Revision;

/// Returns the reason why a value must not be stored.
pub(super) type Check = Arc<dyn Fn(&Value) -> Result<(), String> + Send + Sync>;

pub(crate) struct LiveState {
    node: String,
    values: RwLock<Values>,
    /// Wakes the watches of each path.
    watches: Mutex<BTreeMap<String, watch::Sender<()>>>,
    checks: Mutex<BTreeMap<String, Check>>,
    /// The number of settings that each path may have below it.
    pub(super) limits: Mutex<BTreeMap<String, usize>>,
    /// Whether the store was read since the node started. Its receivers wake at each change of any setting.
    pub(super) is_current: watch::Sender<bool>,
    pub(super) stored: AtomicU64,
    pub(super) refused: AtomicU64,
    pub(super) undecodable: AtomicU64,
}

impl fmt::Debug for LiveState {
    /// Leaves out the values, which may be secrets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LiveState").field("node", &self.node).finish_non_exhaustive()
    }
}

impl LiveState {
    pub(super) fn new(node: &str) -> Self {
        Self {
            node: node.to_owned(),
            values: RwLock::default(),
            watches: Mutex::default(),
            checks: Mutex::default(),
            limits: Mutex::default(),
            is_current: watch::Sender::new(false),
            stored: AtomicU64::new(0),
            refused: AtomicU64::new(0),
            undecodable: AtomicU64::new(0),
        }
    }

    pub(super) fn values(&self) -> RwLockReadGuard<'_, Values> {
        read_lock(&self.values)
    }

    /// Returns the scope of a setting for `node`, or none if it belongs to another node.
    pub(super) fn scope(&self, node: Option<&str>) -> Option<Scope> {
        node.map_or(Some(Scope::AllNodes), |node| (node == self.node).then_some(Scope::ThisNode))
    }

    /// Applies `updates` at once for all readers.
    pub(super) fn apply(&self, updates: Vec<Update>) {
        let paths: Vec<String> = updates.iter().map(|update| update.path.clone()).collect();
        let mut values = write_lock(&self.values);
        updates.into_iter().for_each(|update| values.apply(update));
        drop(values);
        let watches = lock(&self.watches);
        paths.iter().filter_map(|path| watches.get(path)).for_each(|watches| watches.send_replace(()));
        self.is_current.send_modify(|_| {});
    }

    /// As [`Values::replace`].
    pub(super) fn replace(&self, copy: Vec<Update>, revision: Revision, known: Revision) {
        write_lock(&self.values).replace(copy, revision, known);
        lock(&self.watches).values().for_each(|watches| watches.send_replace(()));
    }

    /// Returns a receiver that wakes when the value of `path` may have changed. Pair it with [`Self::unwatch`].
    pub(super) fn watch(&self, path: &str) -> watch::Receiver<()> {
        lock(&self.watches).entry(path.to_owned()).or_insert_with(|| watch::Sender::new(())).subscribe()
    }

    pub(super) fn unwatch(&self, path: &str, receiver: Option<watch::Receiver<()>>) {
        let mut watches = lock(&self.watches);
        drop(receiver);
        if watches.get(path).is_some_and(watch::Sender::is_closed) {
            watches.remove(path);
        }
    }

    pub(super) fn set_check(&self, path: &str, check: Check) {
        lock(&self.checks).insert(path.to_owned(), check);
    }

    /// Runs the checks that apply to `path`. Returns the path of one that fails, and its reason.
    pub(super) fn check(&self, path: &str, value: &Value) -> Result<(), (String, String)> {
        // The checks are a program's code, so they don't run under the lock.
        let checks = lock(&self.checks).clone();
        let mut applying = checks.into_iter().filter(|(owner, _)| is_below(path, owner));
        applying.try_for_each(|(owner, check)| {
            let checked = catch_unwind(AssertUnwindSafe(|| check(value)));
            let checked = checked.unwrap_or_else(|panic| Err(format!("check panicked: {}", panic_message(&*panic))));
            checked.map_err(|reason| (owner, reason))
        })
    }

    /// Refuses a new setting below a path that has reached its limit. Returns that path, and the reason.
    pub(super) fn check_limits(&self, path: &str) -> Result<(), (String, String)> {
        let limits = lock(&self.limits).clone();
        let values = self.values();
        for (owner, count_max) in limits {
            if is_below(path, &owner) && values.get(path).is_none() && values.list(&owner).len() >= count_max {
                self.refused.fetch_add(1, Ordering::Relaxed);
                let reason = format!("there are {count_max} such settings, the limit; hint: delete one");
                return Err((owner, reason));
            }
        }
        Ok(())
    }

    pub(crate) fn measure(&self, scrape: &mut Scrape) {
        let count = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        scrape.counters(
            "tiebeam_kv_setting_changes_total",
            "Changes of settings through this node: `stored` or `refused`.",
            ["outcome"],
            [(["stored"], count(&self.stored)), (["refused"], count(&self.refused))],
        );
        let watches: usize = lock(&self.watches).values().map(watch::Sender::receiver_count).sum();
        scrape.gauge("tiebeam_kv_setting_subscriptions", "Subscriptions and watches of single settings.", watches);
        scrape.counter(
            "tiebeam_kv_setting_decode_failures_total",
            "Values of settings that a subscriber didn't get because they don't have its type.",
            count(&self.undecodable),
        );
    }
}
