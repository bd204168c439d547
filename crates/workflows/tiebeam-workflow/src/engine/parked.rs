//! Keeps the runs of long instances in memory while they sleep.
//!
//! An instance that wakes replays its journal, so each of its tasks would cost more than the one before. A parked run
//! continues where it stopped. It is only a cache of the leader's term: without it, the instance replays.
//!
//! If the code runs on another node, the host parks it, and the leader parks the name of that host.

use std::collections::BTreeMap;
use std::time::Duration;

use tiebeam_actor::Pid;
use tiebeam_wire::Instant;
use tiebeam_world::ClusterClock;
use tokio::sync::oneshot;

use crate::event::StepId;
use crate::execution::ExecutionState;
use crate::partition::JournalSize;
use crate::wf::Code;

/// The length of a journal from which on its run is parked. Shorter ones replay in less than a commit takes.
const EVENTS_MIN: u32 = 32;

/// The same for its size in bytes. A checkpoint has few events, but takes long to restore.
const LONG_JOURNAL_BYTES: usize = 256 * 1024;

/// The largest size of the journals of all parked runs of a partition. Beyond it, the least recently woken are dropped.
pub(super) const PARTITION_BYTES_MAX: usize = 16 * 1024 * 1024;

/// How long an instance that is woken waits for its previous run, which may not have got the reply to its sleep yet.
const HANDOVER_TIMEOUT: Duration = Duration::from_millis(100);

/// How far the cluster's clock may have moved against this node's timers, on which parked code waits.
const DRIFT_MS_MAX: u64 = 500;

pub(super) enum Parked {
    /// With the state whose task is being undone.
    Execution(Box<ExecutionState>, Option<StepId>),
    Code(Code),
    /// The code is parked by this host, unless it has run out of room.
    Host(Pid),
}

/// A parked run, and the length of the journal that it has reached.
pub(super) struct ParkedRun {
    pub(super) run: Parked,
    pub(super) position: u32,
    since: (Instant, i64),
}

/// Takes a run when it falls asleep.
pub(super) struct Parking(oneshot::Sender<ParkedRun>);

pub(super) struct ParkedRuns {
    /// By id: the queue number of its last run, the size of its journal, and the run.
    runs: BTreeMap<String, (u64, usize, oneshot::Receiver<ParkedRun>)>,
    /// The ids by those queue numbers.
    order: BTreeMap<u64, String>,
    bytes: usize,
    bytes_max: usize,
}

impl Parking {
    pub(super) fn park(self, run: Parked, position: u32, clock: &ClusterClock) {
        // An error means that there was no room any more.
        drop(self.0.send(ParkedRun { run, position, since: (tiebeam_world::now(), clock.now_ms()) }));
    }
}

impl ParkedRuns {
    pub(super) const fn new(bytes_max: usize) -> Self {
        Self { runs: BTreeMap::new(), order: BTreeMap::new(), bytes: 0, bytes_max }
    }

    /// Makes room for the run with this queue number, if its journal is long.
    pub(super) fn reserve(&mut self, id: &str, queue_number: u64, size: JournalSize) -> Option<Parking> {
        let JournalSize { events, bytes } = size;
        if events < EVENTS_MIN && bytes < LONG_JOURNAL_BYTES {
            return None;
        }

        self.remove(id);
        while self.bytes + bytes > self.bytes_max
            && let Some((_, oldest)) = self.order.pop_first()
        {
            tracing::debug!(instance = oldest, "no room for parked runs, dropping the oldest");
            self.remove(&oldest);
        }

        let (parking, parked) = oneshot::channel();
        self.runs.insert(id.to_owned(), (queue_number, bytes, parked));
        self.order.insert(queue_number, id.to_owned());
        self.bytes += bytes;
        Some(Parking(parking))
    }

    /// Removes the parked run of an instance, and returns it if it can continue.
    pub(super) async fn take(&mut self, id: &str, clock: &ClusterClock) -> Option<ParkedRun> {
        let parked = tiebeam_world::timeout(HANDOVER_TIMEOUT, self.remove(id)?).await.ok()?.ok()?;
        let (since, since_ms) = parked.since;
        let elapsed_ms = i64::try_from(tiebeam_world::now().since(since).as_millis()).ok()?;
        let has_drifted = clock.now_ms().abs_diff(since_ms.saturating_add(elapsed_ms)) > DRIFT_MS_MAX;
        if has_drifted && matches!(parked.run, Parked::Code(_)) {
            tracing::debug!(instance = id, "cluster time has drifted, so the parked run is dropped and replayed");
            return None;
        }
        Some(parked)
    }

    fn remove(&mut self, id: &str) -> Option<oneshot::Receiver<ParkedRun>> {
        let (queue_number, bytes, parked) = self.runs.remove(id)?;
        self.order.remove(&queue_number);
        self.bytes -= bytes;
        Some(parked)
    }
}
