//! Holds the Raft core of a replica, which doesn't exist while the replica hibernates.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::Stream;
use openraft::OptionalSend;
use openraft::storage::{EntryResponder, RaftStateMachine};
use tokio::sync::{oneshot, watch};

use crate::snapshot::{Snapshot, SnapshotData};
use crate::state_machine_adapter::StateMachineAdapter;
use crate::type_config::{LogId, RaftTypes, SnapshotMeta, StoredMembership};

pub(crate) type Raft = openraft::Raft<RaftTypes, LentMachine>;

/// The Raft core of a replica. One task starts and ends it; all others ask for it here.
pub(super) struct RaftSlot {
    state: watch::Sender<State>,
    /// Whether the core was asked for since [`RaftSlot::clear_used`].
    is_used: AtomicBool,
}

enum State {
    /// The core stays while anybody else has a clone of the `Arc`.
    Running(Arc<Raft>),
    Hibernating,
    /// Somebody waits for the core.
    Wanted,
    Closed,
}

impl RaftSlot {
    pub(super) fn new(raft: Raft) -> Self {
        Self { state: watch::Sender::new(State::Running(Arc::new(raft))), is_used: AtomicBool::new(false) }
    }

    /// Returns the core, and has it started if necessary. Returns `None` if the slot is closed.
    pub(super) async fn get(&self) -> Option<Arc<Raft>> {
        self.is_used.store(true, Ordering::Relaxed);
        if let Some(raft) = self.running() {
            return Some(raft);
        }

        let mut changes = self.state.subscribe();
        loop {
            self.replace_if(State::Wanted, |state| matches!(state, State::Hibernating));
            match &*changes.borrow_and_update() {
                State::Running(raft) => return Some(Arc::clone(raft)),
                State::Closed => return None,
                State::Hibernating => continue,
                State::Wanted => {}
            }
            changes.changed().await.ok()?;
        }
    }

    /// Returns the core if it runs. This doesn't count as a use.
    pub(super) fn running(&self) -> Option<Arc<Raft>> {
        match &*self.state.borrow() {
            State::Running(raft) => Some(Arc::clone(raft)),
            State::Hibernating | State::Wanted | State::Closed => None,
        }
    }

    pub(super) fn is_hibernating(&self) -> bool {
        matches!(*self.state.borrow(), State::Hibernating)
    }

    fn is_used(&self) -> bool {
        self.is_used.load(Ordering::Relaxed)
    }

    pub(super) fn clear_used(&self) {
        self.is_used.store(false, Ordering::Relaxed);
    }

    /// Empties the slot unless the core is or was used; returns whether it did.
    pub(super) fn hibernate(&self) -> bool {
        self.replace_if(State::Hibernating, |state| self.has_unused_core(state))
    }

    /// Returns whether the core runs, and neither is nor was used.
    pub(super) fn is_unused(&self) -> bool {
        self.has_unused_core(&self.state.borrow())
    }

    fn has_unused_core(&self, state: &State) -> bool {
        matches!(state, State::Running(raft) if Arc::strong_count(raft) == 1) && !self.is_used()
    }

    pub(super) async fn until_wanted(&self) {
        // The sender lives as long as `self`.
        let _ = self.state.subscribe().wait_for(|state| matches!(state, State::Wanted)).await;
    }

    pub(super) fn fill(&self, raft: Raft) {
        self.replace_if(State::Running(Arc::new(raft)), |state| !matches!(state, State::Closed));
    }

    /// Empties the slot for good, and returns the core if it runs.
    pub(super) fn close(&self) -> Option<Arc<Raft>> {
        match self.state.send_replace(State::Closed) {
            State::Running(raft) => Some(raft),
            State::Hibernating | State::Wanted | State::Closed => None,
        }
    }

    fn replace_if(&self, new: State, condition: impl FnOnce(&State) -> bool) -> bool {
        self.state.send_if_modified(|state| {
            let is_replaced = condition(state);
            if is_replaced {
                *state = new;
            }
            is_replaced
        })
    }
}

/// A state machine that returns to its owner when the Raft core drops it. So the next core continues with the same
/// state, and never while the previous one may still apply an entry.
pub(crate) struct LentMachine(Option<(StateMachineAdapter, oneshot::Sender<StateMachineAdapter>)>);

impl LentMachine {
    pub(super) fn new(machine: StateMachineAdapter) -> (Self, oneshot::Receiver<StateMachineAdapter>) {
        let (owner, returned) = oneshot::channel();
        (Self(Some((machine, owner))), returned)
    }

    fn machine(&mut self) -> &mut StateMachineAdapter {
        &mut self.0.as_mut().expect("only `drop` takes the state machine").0
    }
}

impl Drop for LentMachine {
    fn drop(&mut self) {
        if let Some((machine, owner)) = self.0.take() {
            // An error means that the replica has stopped.
            drop(owner.send(machine));
        }
    }
}

impl RaftStateMachine<RaftTypes> for LentMachine {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = <StateMachineAdapter as RaftStateMachine<RaftTypes>>::SnapshotBuilder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        self.machine().applied_state().await
    }

    async fn apply<Strm>(&mut self, entries: Strm) -> io::Result<()>
    where
        Strm: Stream<Item = io::Result<EntryResponder<RaftTypes>>> + Unpin + OptionalSend,
    {
        self.machine().apply(entries).await
    }

    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<Self::SnapshotBuilder> {
        self.machine().try_create_snapshot_builder(force).await
    }

    async fn get_snapshot_builder(&mut self) -> Self::SnapshotBuilder {
        self.machine().get_snapshot_builder().await
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, data: SnapshotData) -> io::Result<()> {
        self.machine().install_snapshot(meta, data).await
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        self.machine().get_current_snapshot().await
    }
}
