//! The log of a partition as its engine uses it: a Raft group, or the memory of a test kit.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use tiebeam_log::{Answer, BatchedReply, BatchingGuard, Group, ProposeError, StateMachine, Term};
use tiebeam_wire::ClusterVersion;
use tiebeam_workflow::Partition;
use tiebeam_world::{ClusterClock, lock};
use tokio::sync::watch;

/// The maximum time between reads of the cluster's clock, which may be set in the meantime.
const SLEEP_MAX: Duration = Duration::from_secs(60);

/// The same in a test, whose clock nobody sets. A year of shorter sleeps would take long to skip.
const TEST_SLEEP_MAX: Duration = Duration::from_secs(30 * 24 * 60 * 60);

/// The pause between looks for a restore. Workflows may apply thousands of entries a second.
const RESTORE_PAUSE: Duration = Duration::from_millis(100);

/// Answers a request to an engine, or gives back a command that isn't one.
pub(crate) type Serve = Box<dyn Fn(Bytes) -> Result<BatchedReply, Bytes> + Send + Sync>;

/// The outcome of a command that is in the log.
pub(crate) type PendingReply<'a> = BoxFuture<'a, Result<Bytes, ProposeError>>;

/// Cheap to clone. The methods are those of [`Group`].
#[derive(Clone)]
pub(crate) enum Replica {
    Raft(Group<Partition>),
    Memory(Arc<MemoryLog>, ClusterClock),
}

/// A log that applies each command at once.
pub(crate) struct MemoryLog {
    /// The state, and the index of the last command.
    applied: Mutex<(Partition, u64)>,
    /// The last engine that has started.
    engine: watch::Sender<Option<Serve>>,
    /// How long the reply to an appended command takes. Only this crate's tests set it.
    pub(crate) reply_delay: Duration,
}

impl Replica {
    pub(crate) fn read<T>(&self, read: impl FnOnce(&Partition) -> T) -> T {
        match self {
            Self::Raft(group) => group.read(read),
            Self::Memory(log, _) => read(&lock(&log.applied).0),
        }
    }

    pub(crate) async fn propose(&self, command: Bytes) -> Result<Bytes, ProposeError> {
        match self {
            Self::Raft(group) => group.propose(command).await,
            Self::Memory(log, _) => Ok(log.apply(&command)),
        }
    }

    pub(crate) async fn append(&self, command: Bytes, term: Term) -> Option<PendingReply<'_>> {
        match self {
            Self::Raft(group) => Some(Partition::append_own(group, command, term).await?.reply),
            Self::Memory(log, _) => Some(log.append(&command)),
        }
    }

    pub(crate) async fn linearize(&self) -> Result<(), ProposeError> {
        match self {
            Self::Raft(group) => group.linearize().await,
            Self::Memory(..) => Ok(()),
        }
    }

    pub(crate) fn intercept_proposals(&self, serve: Serve) -> Option<BatchingGuard> {
        match self {
            Self::Raft(group) => Some(group.intercept_proposals(serve)),
            Self::Memory(log, _) => {
                log.engine.send_replace(Some(serve));
                None
            }
        }
    }

    pub(crate) fn clock(&self) -> ClusterClock {
        match self {
            Self::Raft(group) => group.clock(),
            Self::Memory(_, clock) => clock.clone(),
        }
    }

    pub(crate) fn cluster_version(&self) -> ClusterVersion {
        match self {
            Self::Raft(group) => group.cluster_version(),
            Self::Memory(..) => ClusterVersion::NEWEST,
        }
    }

    /// Returns how long an engine may sleep before it reads the clock again.
    pub(crate) const fn sleep_max(&self) -> Duration {
        match self {
            Self::Raft(_) => SLEEP_MAX,
            Self::Memory(..) => TEST_SLEEP_MAX,
        }
    }

    /// Waits until a partition without actors gets those of a backup.
    pub(crate) async fn restored(&self) {
        let Self::Raft(group) = self else { return std::future::pending().await };
        loop {
            let applied = group.applied();
            if group.read(Partition::last_actor_batch) != Some(0) {
                return;
            }
            group.applied_past(applied).await;
            tiebeam_world::sleep(RESTORE_PAUSE).await;
        }
    }
}

impl MemoryLog {
    pub(crate) fn new() -> Self {
        Self {
            applied: Mutex::new((Partition::new(), 0)),
            engine: watch::Sender::new(None),
            reply_delay: Duration::ZERO,
        }
    }

    /// Sends a request to the engine, and to its successor if it stops.
    pub(crate) async fn request(&self, command: Bytes) -> Answer {
        let mut engine = self.engine.subscribe();
        let mut was_tried_before = false;
        loop {
            let attempt = engine.borrow_and_update().as_ref().and_then(|serve| serve(command.clone()).ok());
            if let Some(attempt) = attempt {
                match attempt.await {
                    Ok(reply) => return Answer { reply, was_tried_before },
                    Err(_) => was_tried_before = true,
                }
            }
            engine.changed().await.expect("the log holds the sender");
        }
    }

    fn append(&self, command: &Bytes) -> PendingReply<'_> {
        let reply = self.apply(command);
        Box::pin(async move {
            if !self.reply_delay.is_zero() {
                tiebeam_world::sleep(self.reply_delay).await;
            }
            Ok(reply)
        })
    }

    fn apply(&self, command: &Bytes) -> Bytes {
        let (partition, index) = &mut *lock(&self.applied);
        *index += 1;
        StateMachine::apply(partition, *index, command)
    }
}
