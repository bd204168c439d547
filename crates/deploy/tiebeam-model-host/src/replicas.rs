//! The replicas of a node, with their states and their requests.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tiebeam_api::model::ModelReplicaState::{self, Draining, Loading, Ready};
use tiebeam_metrics::Scrape;
use tiebeam_models::ModelError;
use tiebeam_models::declaration::Declaration;
use tiebeam_models::protocol::Priority;
use tiebeam_resilience::Backoff;
use tiebeam_wire::Instant;
use tiebeam_world::{lock, now};
use tokio::sync::{Notify, watch};

use crate::budget::{self, Decision, Usage};
use crate::control::{FailureReport, ReplicaReport, Report};
use crate::metrics::{self, ModelMetrics};
use crate::scheduler::Submit;

/// How long a node doesn't load a model after its first failed load there, its second, and so on.
const FAILURE_PAUSE: Backoff = Backoff { first: Duration::from_secs(2), max: Duration::from_secs(60) };

/// How long a failure is remembered.
const FAILURE_KEPT_FOR: Duration = Duration::from_hours(24);

/// How long a replica on trial stays after its operation has last asked for it.
const TRIAL_KEPT_FOR: Duration = Duration::from_secs(30);

/// For how long a request protects a replica against the trial of its next version.
const CALLED_FOR: Duration = Duration::from_secs(2);

/// The replicas of this node. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct Replicas {
    table: Arc<Mutex<Table>>,
    /// Is notified when a replica changes its state, or loses its last request.
    pub(crate) changed: Arc<Notify>,
}

#[derive(Default)]
struct Table {
    slots: BTreeMap<u64, Slot>,
    last_id: u64,
    /// By the build.
    failures: BTreeMap<String, Failure>,
    metrics: BTreeMap<String, Arc<ModelMetrics>>,
}

struct Slot {
    declaration: Declaration,
    usage: Usage,
    is_trial: bool,
    downloaded: Arc<AtomicU64>,
    status: watch::Sender<Status>,
    /// When a request last ended.
    called: Option<Instant>,
    /// Is set when the requests of the slow path must not delay its end.
    interrupt: watch::Sender<bool>,
}

/// What the requests of a replica wait for.
#[derive(Clone)]
pub(crate) enum Status {
    Starting,
    Ready(Arc<dyn Submit>),
    Refused(ModelError),
}

struct Failure {
    model: String,
    error: String,
    /// The number of failed loads in a row; 0 if the error is that of a crash, or a load has succeeded since.
    count: u32,
    paused_until: Instant,
}

/// The right to change a replica. Dropping it removes the replica, and frees its room.
pub(crate) struct Owner {
    pub(crate) replicas: Replicas,
    id: u64,
    pub(crate) declaration: Declaration,
    #[cfg_attr(not(feature = "onnx"), expect(dead_code, reason = "only that engine checks its limit in a trial"))]
    pub(crate) is_trial: bool,
    pub(crate) downloaded: Arc<AtomicU64>,
    pub(crate) metrics: Arc<ModelMetrics>,
}

/// Keeps a replica loaded for one request.
pub(crate) struct Use {
    replicas: Replicas,
    id: u64,
    priority: Priority,
    /// Is closed when the replica has ended.
    pub(crate) status: watch::Receiver<Status>,
    /// Becomes true when a request of the slow path is to go to another replica.
    pub(crate) interrupt: watch::Receiver<bool>,
    /// How long it will take at least until the replica is ready.
    pub(crate) load_time_left: Duration,
}

impl Status {
    pub(crate) const fn is_settled(&self) -> bool {
        !matches!(self, Self::Starting)
    }
}

impl Slot {
    fn touch(&mut self, priority: Priority) {
        self.usage.used = now();
        if priority == Priority::Fast {
            self.usage.used_fast = Some(now());
        }
    }

    /// Returns whether it has a request, or has had one within [`CALLED_FOR`].
    fn is_called(&self) -> bool {
        self.usage.requests > 0 || self.called.is_some_and(|at| now().since(at) < CALLED_FOR)
    }

    /// Lets it end after the requests of the fast path.
    fn drain(&mut self) {
        self.enter(Draining);
        self.interrupt.send_replace(true);
    }

    /// A replica that drains stays in that state.
    fn enter(&mut self, state: ModelReplicaState) {
        if self.usage.state != Draining {
            self.usage.state = state;
            self.usage.since = now();
        }
    }
}

impl Table {
    fn find(&mut self, build: &str) -> Option<&mut Slot> {
        self.slots.values_mut().find(|slot| slot.declaration.build == build && slot.usage.state != Draining)
    }
}

impl Replicas {
    /// Adds a replica and returns its owner, or updates the one with this build.
    pub(crate) fn add(&self, declaration: Declaration, priority: Priority, is_trial: bool) -> Option<Owner> {
        let table = &mut *lock(&self.table);
        let mut owner = None;
        if table.find(&declaration.build).is_none() {
            table.last_id += 1;
            let id = table.last_id;
            let downloaded = Arc::<AtomicU64>::default();
            let usage = Usage { id, since: now(), memory_bytes: declaration.spec.memory.bytes, ..Usage::default() };
            let status = watch::Sender::new(Status::Starting);

            let metrics = table.metrics.entry(declaration.spec.name.clone()).or_default();
            let replicas = self.clone();
            let metrics = Arc::clone(metrics);
            let declaration = declaration.clone();

            let slot = Slot {
                declaration: declaration.clone(),
                usage,
                is_trial,
                downloaded: Arc::clone(&downloaded),
                status,
                called: None,
                interrupt: watch::Sender::new(false),
            };
            table.slots.insert(id, slot);
            owner = Some(Owner { replicas, id, declaration, is_trial, downloaded, metrics });
        }

        let slot = table.find(&declaration.build).expect("it was there, or was just added");
        slot.touch(priority);
        if !is_trial {
            slot.is_trial = false;
            slot.usage.is_pinned = declaration.spec.pinned;
        }
        owner
    }

    /// Begins a request to the replica with this build, if there is one that takes requests.
    pub(crate) fn begin_use(&self, build: &str, priority: Priority) -> Option<Use> {
        let table = &mut *lock(&self.table);
        let slot = table.find(build)?;
        slot.touch(priority);
        slot.usage.requests += 1;
        slot.usage.fast_requests += u64::from(priority == Priority::Fast);

        let load_time = Duration::from_millis(slot.declaration.load_ms);
        let load_time_left = match slot.usage.state {
            Ready => Duration::ZERO,
            Loading => load_time.saturating_sub(now().since(slot.usage.since)),
            _ => load_time,
        };
        Some(Use {
            replicas: self.clone(),
            id: slot.usage.id,
            priority,
            status: slot.status.subscribe(),
            interrupt: slot.interrupt.subscribe(),
            load_time_left,
        })
    }

    /// Returns the number of requests of the replica with this build.
    pub(crate) fn requests(&self, build: &str) -> u64 {
        lock(&self.table).find(build).map_or(0, |slot| slot.usage.requests)
    }

    /// Lets the selected replicas finish their requests and end.
    pub(crate) fn drain(&self, is_selected: impl Fn(&Declaration) -> bool) {
        lock(&self.table).slots.values_mut().filter(|slot| is_selected(&slot.declaration)).for_each(Slot::drain);
        self.changed.notify_waiters();
    }

    /// Lets the counters of these models exist before their first replica does.
    pub(crate) fn declare_metrics(&self, models: &BTreeSet<String>) {
        let mut table = lock(&self.table);
        for model in models {
            table.metrics.entry(model.clone()).or_default();
        }
    }

    pub(crate) fn forget_failures(&self, model: &str) {
        lock(&self.table).failures.retain(|_, failure| failure.model != model);
    }

    /// Returns the number of the last replica that was added.
    pub(crate) fn last_id(&self) -> u64 {
        lock(&self.table).last_id
    }

    pub(crate) fn is_empty(&self) -> bool {
        let table = lock(&self.table);
        table.slots.is_empty() && table.metrics.is_empty() && table.failures.is_empty()
    }

    /// Drains the replicas up to `last_id` that aren't `declared`, in case the request for that was lost.
    /// Those of `unreadable` models stay.
    pub(crate) fn reconcile(&self, declared: &[Declaration], unreadable: &BTreeSet<String>, last_id: u64) {
        let Table { slots, failures, metrics, .. } = &mut *lock(&self.table);
        let now = now();
        for slot in slots.range_mut(..=last_id).map(|(_, slot)| slot) {
            match declared.iter().find(|declaration| declaration.build == slot.declaration.build) {
                Some(declaration) => {
                    slot.is_trial = false;
                    slot.usage.is_pinned = declaration.spec.pinned;
                }
                None if unreadable.contains(&slot.declaration.spec.name) => {}
                // It may have been stored since the declarations were read.
                None if now.since(slot.usage.used) < TRIAL_KEPT_FOR => {}
                None => {
                    tracing::debug!(model = %slot.declaration.spec.name, "replica drains: its build isn't declared");
                    slot.drain();
                }
            }
        }

        failures.retain(|_, failure| now.since(failure.paused_until) < FAILURE_KEPT_FOR);
        let names = || {
            declared
                .iter()
                .chain(slots.values().map(|slot| &slot.declaration))
                .map(|declaration| &declaration.spec.name)
        };
        metrics.retain(|model, _| names().any(|name| name == model));
        self.changed.notify_waiters();
    }

    /// Returns the commits whose files the replicas use.
    pub(crate) fn commits(&self) -> Vec<String> {
        lock(&self.table)
            .slots
            .values()
            .filter_map(|slot| Some(slot.declaration.snapshot.as_ref()?.commit.clone()))
            .collect()
    }

    pub(crate) fn report(&self, node: &str, budget_bytes: u64) -> Report {
        let table = lock(&self.table);
        let now = now();
        let replica = |slot @ Slot { declaration, usage, is_trial, downloaded, .. }: &Slot| ReplicaReport {
            is_called: slot.is_called(),
            model: declaration.spec.name.clone(),
            build: declaration.build.clone(),
            version: declaration.spec.version.clone(),
            state: usage.state,
            memory_bytes: usage.memory_bytes,
            is_pinned: usage.is_pinned,
            is_trial: *is_trial,
            requests: usage.requests,
            idle_ms: if usage.state == Ready { usage.idle_time(now).as_millis() as u64 } else { 0 },
            downloaded_bytes: downloaded.load(Ordering::Relaxed),
            load_ms: usage.load_time.as_millis() as u64,
        };

        let failure = |(build, failure): (&String, &Failure)| {
            let model = failure.model.clone();
            let build = build.clone();
            let error = failure.error.clone();
            FailureReport {
                model,
                build,
                error,
                is_paused: now < failure.paused_until,
                is_unresolved: failure.count > 0,
            }
        };

        Report {
            is_drained: false,
            attributes: None,
            node: node.to_owned(),
            budget_bytes,
            reserved_bytes: table
                .slots
                .values()
                .filter(|slot| slot.usage.is_reserved)
                .map(|slot| slot.usage.memory_bytes)
                .sum(),
            replicas: table.slots.values().map(replica).collect(),
            failures: table.failures.iter().map(failure).collect(),
        }
    }

    pub(crate) fn measure(&self, scrape: &mut Scrape) {
        let table = lock(&self.table);
        // For each model: whether it is loaded, and the lengths of its queues.
        let mut gauges: BTreeMap<_, _> = table.metrics.keys().map(|model| (model.as_str(), [0; 3])).collect();
        for slot in table.slots.values() {
            if let Status::Ready(replica) = &*slot.status.borrow() {
                let [fast, slow] = replica.queue_lengths();
                let sums = gauges.entry(&slot.declaration.spec.name).or_default();
                *sums = [1, sums[1] + fast, sums[2] + slow];
            }
        }

        let loaded = gauges.iter().map(|(model, sums)| ([model], sums[0]));
        scrape.gauges("tiebeam_model_loaded", "1 if this node has loaded the model.", ["model"], loaded);
        let waiting =
            gauges.iter().flat_map(|(model, sums)| [([*model, "fast"], sums[1]), ([*model, "slow"], sums[2])]);
        scrape.gauges(
            "tiebeam_model_queue_requests",
            "Requests that wait for the engine, on the `fast` and the `slow` path.",
            ["model", "path"],
            waiting,
        );
        metrics::measure(&table.metrics, scrape);
    }
}

impl Owner {
    fn with<T>(&self, change: impl FnOnce(&mut Slot) -> T) -> T {
        change(lock(&self.replicas.table).slots.get_mut(&self.id).expect("only its owner removes it"))
    }

    pub(crate) fn usage(&self) -> Usage {
        self.with(|slot| slot.usage)
    }

    pub(crate) fn enter(&self, state: ModelReplicaState) {
        self.with(|slot| slot.enter(state));
    }

    /// Reserves the replica's memory if it may, and otherwise drains those that are in its way.
    pub(crate) fn reserve(&self, budget_bytes: u64) -> Decision {
        let Table { slots, metrics, .. } = &mut *lock(&self.replicas.table);
        let waiter = slots[&self.id].usage;
        let is_trial = slots[&self.id].is_trial;
        // A trial must not evict the version that it would replace while that has requests.
        let is_busy_predecessor = |slot: &Slot| {
            is_trial && !slot.is_trial && slot.declaration.spec.name == self.declaration.spec.name && slot.is_called()
        };
        let usages: Vec<_> = slots
            .values()
            .map(|slot| Usage { is_pinned: slot.usage.is_pinned || is_busy_predecessor(slot), ..slot.usage })
            .collect();
        let decision = budget::decide(&waiter, &usages, budget_bytes, now());

        for (id, slot) in slots {
            match &decision {
                Decision::Load if *id == self.id => {
                    tracing::debug!(model = %slot.declaration.spec.name, budget_bytes, "replica has room, and loads");
                    slot.usage.is_reserved = true;
                    slot.enter(Loading);
                }
                Decision::Wait(drained) if drained.contains(id) => {
                    let model = &slot.declaration.spec.name;
                    tracing::debug!(%model, needed_by = %self.declaration.spec.name, "replica is evicted to make room");
                    slot.enter(Draining);
                    metrics
                        .entry(slot.declaration.spec.name.clone())
                        .or_default()
                        .evictions
                        .fetch_add(1, Ordering::Relaxed);
                    self.replicas.changed.notify_waiters();
                }
                _ => {}
            }

            // An urgent replica doesn't wait for the slow requests of those that drain: this interrupts them.
            if waiter.is_urgent() && decision != Decision::Load && slot.usage.state == Draining {
                slot.drain();
            }
        }
        decision
    }

    pub(crate) fn set_ready(&self, replica: Arc<dyn Submit>, load_time: Duration) {
        self.metrics.load_seconds.record(load_time.as_secs_f64());
        // A crash stays known, since its replica is usually back before anybody looks.
        lock(&self.replicas.table)
            .failures
            .entry(self.declaration.build.clone())
            .and_modify(|failure| failure.count = 0);
        self.with(|slot| {
            slot.usage.load_time = load_time;
            slot.usage.used = now();
            slot.enter(Ready);
            slot.status.send_replace(Status::Ready(replica));
        });
    }

    /// Fails the requests that wait for the replica.
    pub(crate) fn refuse(&self, error: ModelError) {
        self.with(|slot| drop(slot.status.send_replace(Status::Refused(error))));
    }

    /// Notes that the replica has failed. A crash causes no pause: one request must not keep all others from a model.
    pub(crate) fn fail(&self, error: String) {
        self.metrics.failures.fetch_add(1, Ordering::Relaxed);
        let was_ready = self.with(|slot| matches!(*slot.status.borrow(), Status::Ready(_)));
        let build = &self.declaration.build;

        let table = &mut *lock(&self.replicas.table);
        let count = if was_ready { 0 } else { table.failures.get(build).map_or(0, |former| former.count) + 1 };
        let pause = count.checked_sub(1).map(|attempt| FAILURE_PAUSE.delay(attempt, tiebeam_world::random()));
        let paused_until = now() + pause.unwrap_or_default();

        let model = self.declaration.spec.name.clone();
        tracing::debug!(%model, failed_loads = count, ?pause, "failed replica ends, and may be loaded again");
        table.failures.insert(build.clone(), Failure { model, error, count, paused_until });
        table.slots.entry(self.id).and_modify(|slot| slot.enter(Draining));
    }
}

impl Drop for Owner {
    fn drop(&mut self) {
        let slot = lock(&self.replicas.table).slots.remove(&self.id);
        drop(slot);
        self.replicas.changed.notify_waiters();
    }
}

impl Drop for Use {
    fn drop(&mut self) {
        if let Some(slot) = lock(&self.replicas.table).slots.get_mut(&self.id) {
            slot.touch(self.priority);
            slot.called = Some(now());
            slot.usage.requests -= 1;
            slot.usage.fast_requests -= u64::from(self.priority == Priority::Fast);
            if slot.usage.requests == 0 && slot.usage.state == Draining {
                self.replicas.changed.notify_waiters();
            }
        }
    }
}
