//! The logs of all partitions in memory. Each command is applied at once, and takes no time.

use std::fmt;
use std::future::{pending, ready};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use tiebeam_log::{ClientError, Route, StateMachine, TransportError};
use tiebeam_wire::{ClusterVersion, GroupId, Instant};
use tiebeam_world::{ClusterClock, lock};
use tokio::sync::watch;

use crate::client::Workflows;
use crate::dispatcher::{Dispatcher, WaitReason};
use crate::limits::PARTITIONS;
use crate::log_client::{Answered, LogClient};
use crate::partition::Partition;
use crate::proposer::OutcomeUnknown;
use crate::query::Query;
use crate::replica::{Replica, Serve};
use crate::timer::time_between;

/// How long the test may wait while nothing happens and no instance sleeps.
const IDLE_MAX: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// The same while an instance is stuck or lacks its code. Timers tick then, so a year would take long.
pub(super) const STUCK_IDLE_MAX: Duration = Duration::from_secs(60 * 60);

/// The longest step in which the sleep of an instance passes. Years would take long in steps of an hour.
const SLEEP_STEP: Duration = Duration::from_hours(7 * 24);

/// How long the test may wait while nothing happens but the attempts of a compensation.
const COMPENSATING_IDLE_MAX: Duration = Duration::from_hours(3 * 24);

/// The number of runs after which an instance that the test waits for counts as endless.
const AWAITED_RUNS_MAX: u32 = 2_000;

/// One log for each partition.
#[derive(Clone)]
pub(super) struct MemoryLogs {
    logs: Arc<[Arc<Log>]>,
    clock: ClusterClock,
    pub(super) dispatcher: Dispatcher,
    /// Whether a wait fails if it seems to be in vain.
    gives_up: bool,
}

struct Log {
    partition: Mutex<Partition>,
    applied: watch::Sender<Applied>,
}

/// The number of applied commands, and when the last one was applied.
#[derive(Clone, Copy, Debug)]
struct Applied {
    count: u64,
    last_at: Instant,
}

/// The replica of an engine, which leads from the beginning and until it is killed.
#[derive(Clone)]
pub(super) struct MemoryReplica {
    log: Arc<Log>,
    term: u64,
    clock: ClusterClock,
}

impl MemoryLogs {
    pub(super) fn new(clock: ClusterClock) -> Self {
        let log = |_| {
            let applied = watch::Sender::new(Applied { count: 0, last_at: tiebeam_world::now() });
            Arc::new(Log { partition: Mutex::new(Partition::new()), applied })
        };
        Self { logs: (0..PARTITIONS).map(log).collect(), clock, dispatcher: Dispatcher::default(), gives_up: false }
    }

    pub(super) fn now_ms(&self) -> i64 {
        self.clock.now_ms()
    }

    pub(super) fn replicas(&self, term: u64) -> Vec<MemoryReplica> {
        self.logs.iter().map(|log| MemoryReplica { log: Arc::clone(log), term, clock: self.clock.clone() }).collect()
    }

    pub(super) fn client_of_test(&self) -> Workflows {
        Self { gives_up: true, ..self.clone() }.client_of_engines()
    }

    pub(super) fn client_of_engines(&self) -> Workflows {
        let route = |partition| Route { group: GroupId(u64::from(partition)), replicas: Vec::new() };
        Workflows::with_log_client(Arc::new(self.clone()), (0..PARTITIONS).map(route).collect(), Duration::MAX)
    }

    fn log(&self, route: &Route) -> &Log {
        &self.logs[route.group.0 as usize]
    }

    /// Describes a workflow whose instances wait for code, if there is one.
    pub(super) fn missing_code(&self) -> Option<String> {
        let (name, _) = self.dispatcher.backlogs().into_keys().find(|(_, reason)| *reason == WaitReason::Code)?;
        Some(format!(
            "the kit has no code for an instance of {name}; hint: is it in the registry, with all its patches?"
        ))
    }

    /// Returns for how long nothing has happened and the likely cause, if a further wait seems to be in vain.
    fn standstill(&self) -> Option<(Duration, String)> {
        let idle = tiebeam_world::now().since(self.logs.iter().map(|log| log.applied.borrow().last_at).max()?);
        if idle < STUCK_IDLE_MAX {
            return None;
        }

        if let Some(cause) = self.missing_code() {
            return Some((idle, cause));
        }
        let has_timer = |log: &Arc<Log>| lock(&log.partition).next_wake_ms().is_some_and(|at_ms| at_ms < i64::MAX);
        if self.logs.iter().any(has_timer) {
            return None;
        }

        let failing = |log: &Arc<Log>| lock(&log.partition).failing_compensations(self.now_ms()).pop_first();
        if idle >= COMPENSATING_IDLE_MAX
            && let Some((_, found)) = self.logs.iter().find_map(failing)
        {
            return Some((idle, format!("a compensation of workflow {:?} keeps failing: {}", found.id, found.error)));
        }

        let stuck = self.logs.iter().find_map(|log| {
            let partition = lock(&log.partition);
            partition.view(&partition.stuck().first()?.0)
        });
        let cause = match stuck {
            Some(view) => format!("workflow {:?} is stuck: {}", view.id, view.error),
            None if idle < IDLE_MAX => return None,
            None => {
                "nothing has happened for a year; hint: does the workflow wait for a signal, a worker or a task token?"
                    .to_owned()
            }
        };
        Some((idle, cause))
    }
}

impl Log {
    async fn apply(&self, command: Bytes) -> Bytes {
        // A caller that proposes in a loop must let the engines run.
        tokio::task::yield_now().await;
        let mut partition = lock(&self.partition);
        if let Err(refusal) = partition.admit(&command, ClusterVersion::NEWEST) {
            return refusal;
        }
        let index = self.applied.borrow().count + 1;
        let reply = partition.apply(index, &command);
        self.applied.send_replace(Applied { count: index, last_at: tiebeam_world::now() });
        reply
    }

    /// Describes the instance whose end `query` waits for, if it seems to have none.
    fn endless(&self, query: &[u8]) -> Option<String> {
        let Ok(Query::Outcome { id }) = Query::decode(query) else { return None };
        let runs = lock(&self.partition).load_without_history(&id)?.run_number;
        (runs > AWAITED_RUNS_MAX).then(|| format!("workflow {id:?} hasn't ended after {runs} runs; hint: use kit.skip"))
    }

    async fn peek(&self, query: &[u8]) -> Bytes {
        let mut applied = self.applied.subscribe();
        loop {
            if let Some(answer) = lock(&self.partition).peek(query) {
                return answer;
            }
            applied.changed().await.expect("the log holds the sender");
        }
    }
}

impl LogClient for MemoryLogs {
    fn quiet_period(&self) -> Duration {
        let wakes_ms = self.logs.iter().filter_map(|log| lock(&log.partition).next_wake_ms());
        let Some(wake_ms) = wakes_ms.min().filter(|at_ms| *at_ms < i64::MAX) else { return Duration::ZERO };
        // After a recent change, an instance may still turn out to lack its code.
        let idle_times = self.logs.iter().map(|log| tiebeam_world::now().since(log.applied.borrow().last_at));
        idle_times.fold(time_between(self.now_ms(), wake_ms).min(SLEEP_STEP), Duration::min)
    }

    fn propose<'a>(&'a self, route: &'a Route, command: Bytes, _: Duration) -> Answered<'a, Bytes> {
        Box::pin(async move { Ok(self.log(route).apply(command).await) })
    }

    fn query<'a>(&'a self, route: &'a Route, query: &'a [u8], _: Duration) -> Answered<'a, Bytes> {
        Box::pin(async move {
            tokio::task::yield_now().await;
            Ok(lock(&self.log(route).partition).query(query))
        })
    }

    fn query_stale<'a>(&'a self, route: &'a Route, query: &'a [u8], timeout: Duration) -> Answered<'a, Option<Bytes>> {
        Box::pin(async move {
            let answer = tiebeam_world::timeout(timeout, self.log(route).peek(query)).await.ok();
            let endless = || self.log(route).endless(query).map(|cause| (timeout, cause));
            match (answer.is_none() && self.gives_up).then(|| self.standstill().or_else(endless)).flatten() {
                Some((waited, last)) => Err(ClientError { group: route.group, waited, last }),
                None => Ok(answer),
            }
        })
    }

    fn cluster_version(&self, _: Duration) -> BoxFuture<'_, Result<ClusterVersion, TransportError>> {
        Box::pin(ready(Ok(ClusterVersion::NEWEST)))
    }

    fn clock(&self) -> ClusterClock {
        self.clock.clone()
    }
}

impl fmt::Debug for MemoryLogs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MemoryLogs").finish_non_exhaustive()
    }
}

impl Replica for MemoryReplica {
    type BatchingGuard = ();

    const ALARM_PAUSE_MAX: Duration = SLEEP_STEP;

    async fn propose(&self, command: Bytes) -> Result<Bytes, OutcomeUnknown> {
        Ok(self.log.apply(command).await)
    }

    fn read<T>(&self, read: impl FnOnce(&Partition) -> T) -> T {
        read(&lock(&self.log.partition))
    }

    async fn wait_until_leader(&self) -> u64 {
        self.term
    }

    async fn wait_until_deposed(&self, _: u64) {
        pending().await
    }

    fn batch_proposals(&self, _: Serve) {}

    fn clock(&self) -> ClusterClock {
        self.clock.clone()
    }

    fn cluster_version(&self) -> ClusterVersion {
        ClusterVersion::NEWEST
    }

    async fn applied_past(&self, count: u64) -> u64 {
        let mut applied = self.log.applied.subscribe();
        applied.wait_for(|applied| applied.count > count).await.expect("the log holds the sender").count
    }
}
