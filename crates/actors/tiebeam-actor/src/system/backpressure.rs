//! Backpressure between nodes: senders wait while the mailbox of an actor on another node is full.
//!
//! A slow actor must not block the lane that it shares with others. So a mailbox with the policy
//! [`Overflow::Block`](crate::Overflow::Block) accepts casts from other nodes beyond its limit, and reports once to
//! each sending node that it is full. Calls and casts from that node to the actor then wait until the actor reports
//! that half of its mailbox is free, or that it has ended. Up to 65,536 casts that are in flight until then are
//! accepted; further ones are dropped and counted.
//!
//! Messages that are sent by name wait too. While any mailbox of a node is full, the sending node asks once which
//! process has the name.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use futures::future::BoxFuture;
use tiebeam_wire::{Incarnation, NodeId};
use tiebeam_world::lock;
use tokio::sync::{Notify, oneshot};

use super::System;
use crate::{Dest, Pid, RemoteSignal};

/// Records which mailboxes are full.
#[derive(Default)]
pub(super) struct Backpressure {
    remote: Mutex<RemoteMailboxes>,
    /// The number of full mailboxes on other nodes. It is usually 0, and then sending needs no lock.
    count: AtomicUsize,
    /// Full mailboxes of this node, with the nodes to which this was reported.
    reported: Mutex<BTreeMap<Pid, BTreeSet<NodeId>>>,
}

/// What this node knows about mailboxes on other nodes.
#[derive(Default)]
struct RemoteMailboxes {
    /// Mailboxes that were reported as full, with the senders that wait for them.
    full: BTreeMap<Pid, Arc<Notify>>,
    /// The processes that were found under names. Cleared when another mailbox is reported as full, because its process
    /// may have taken over a name.
    names: BTreeMap<(NodeId, String), Pid>,
}

/// Says whether a message to another node must wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RemoteRoom {
    /// No mailbox is known to be full.
    Available,
    /// The mailbox of this process is full.
    Full(Pid),
    /// Some mailbox on the node is full, and its process may have the name.
    Unknown,
}

/// The largest number of full mailboxes, and of names, that are remembered. Senders to further ones don't wait.
const REMOTE_MAILBOXES_MAX: usize = 65_536;

impl Backpressure {
    fn remote(&self) -> MutexGuard<'_, RemoteMailboxes> {
        lock(&self.remote)
    }

    fn reported(&self) -> MutexGuard<'_, BTreeMap<Pid, BTreeSet<NodeId>>> {
        lock(&self.reported)
    }

    /// Removes full mailboxes of other nodes and wakes the senders that wait for them.
    fn release(&self, is_released: impl Fn(&Pid) -> bool) {
        let mut remote = self.remote();
        let released: Vec<_> = remote.full.extract_if(.., |pid, _| is_released(pid)).collect();
        self.count.store(remote.full.len(), Ordering::SeqCst);
        if remote.full.is_empty() {
            remote.names.clear();
        }
        drop(remote);
        for (_, room) in released {
            room.notify_waiters();
        }
    }
}

impl System {
    /// Reports to the node of a sender that a mailbox of this node is full. Reports it once.
    pub(super) fn report_full(&self, full: Pid, sender: Pid) {
        // Sent under the lock, so that it can't overtake a later report that there is room.
        let mut reported = self.inner.backpressure.reported();
        if reported.entry(full).or_default().insert(sender.node) {
            tracing::debug!(pid = %full, node = %sender.node, "mailbox is full, asking a node's senders to wait");
            let to = Pid { serial: 0, ..sender };
            // Without a connection there is no sender to slow down.
            let _ = self.route(sender.node, RemoteSignal::Full { from: full, to });
        }
    }

    /// Reports that a mailbox of this node has room, or that its process has ended, to all nodes that believe it is
    /// full.
    pub(crate) fn report_room(&self, pid: Pid) {
        let mut reported = self.inner.backpressure.reported();
        for node in reported.remove(&pid).unwrap_or_default() {
            tracing::debug!(%pid, %node, "mailbox is no longer full, letting a node's senders continue");
            let to = Pid { node, incarnation: Incarnation(0), serial: 0 };
            let _ = self.route(node, RemoteSignal::Room { from: pid, to });
        }
    }

    /// Records that a mailbox on another node is full.
    pub(super) fn mark_full(&self, pid: Pid) {
        tracing::debug!(%pid, "mailbox on another node is full, so senders wait");
        let backpressure = &self.inner.backpressure;
        let mut remote = backpressure.remote();
        if remote.full.len() < REMOTE_MAILBOXES_MAX || remote.full.contains_key(&pid) {
            remote.full.entry(pid).or_default();
            remote.names.clear();
            backpressure.count.store(remote.full.len(), Ordering::SeqCst);
        }
    }

    /// Records that a mailbox on another node has room.
    pub(super) fn mark_room(&self, pid: Pid) {
        tracing::debug!(%pid, "mailbox on another node has room again");
        self.inner.backpressure.release(|full| *full == pid);
    }

    /// Forgets the mailboxes of a node after the connection to it was lost.
    pub(super) fn forget_node_mailboxes(&self, node: NodeId, incarnation: Incarnation) {
        let backpressure = &self.inner.backpressure;
        backpressure.release(|full| (full.node, full.incarnation) == (node, incarnation));
        for nodes in backpressure.reported().values_mut() {
            nodes.remove(&node);
        }
    }

    /// Returns whether a message to another node must wait.
    #[inline]
    pub(crate) fn room_at(&self, node: NodeId, to: &Dest) -> RemoteRoom {
        match self.inner.backpressure.count.load(Ordering::Relaxed) {
            0 => RemoteRoom::Available,
            _ => self.inner.backpressure.remote().room_for(node, to),
        }
    }

    /// Waits until an actor on another node has room or can't be reached. Cancel safe.
    pub(crate) fn wait_for_room_at<'a>(&'a self, node: NodeId, to: &'a Dest) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            if let (RemoteRoom::Unknown, Dest::Name(name)) = (self.room_at(node, to), to) {
                let (sender, found) = oneshot::channel();
                self.find(node, name, move |holder| drop(sender.send(holder)));
                let Ok(Ok(holder)) = found.await else { return };
                let mut remote = self.inner.backpressure.remote();
                if !remote.full.is_empty() && remote.names.len() < REMOTE_MAILBOXES_MAX {
                    remote.names.insert((node, name.clone()), holder);
                }
            }
            if let RemoteRoom::Full(pid) = self.room_at(node, to) {
                self.until_room(pid).await;
            }
        })
    }

    async fn until_room(&self, pid: Pid) {
        loop {
            let Some(room) = self.inner.backpressure.remote().full.get(&pid).cloned() else { return };
            let mut notified = std::pin::pin!(room.notified());
            notified.as_mut().enable();
            // The mailbox was released before this call began to wait.
            if !self.inner.backpressure.remote().full.get(&pid).is_some_and(|now| Arc::ptr_eq(now, &room)) {
                continue;
            }
            notified.await;
        }
    }
}

impl RemoteMailboxes {
    fn room_for(&self, node: NodeId, to: &Dest) -> RemoteRoom {
        let holder = match to {
            Dest::Pid(pid) => Some(pid),
            Dest::Name(name) => self.names.get(&(node, name.clone())),
        };
        match holder {
            Some(pid) if self.full.contains_key(pid) => RemoteRoom::Full(*pid),
            None if self.has_full(node) => RemoteRoom::Unknown,
            _ => RemoteRoom::Available,
        }
    }

    fn has_full(&self, node: NodeId) -> bool {
        let first = Pid { node, incarnation: Incarnation(0), serial: 0 };
        self.full.range(first..).next().is_some_and(|(pid, _)| pid.node == node)
    }
}
