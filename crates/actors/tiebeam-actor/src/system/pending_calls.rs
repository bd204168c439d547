//! The calls that wait for a reply from another node.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard};

use bytes::Bytes;
use tiebeam_wire::{Incarnation, NodeId};
use tiebeam_world::lock;
use tokio::sync::oneshot;

use crate::{CallError, Pid};

/// Calls are spread over this many tables, so that the threads that call and receive rarely meet at a lock.
const TABLES: usize = 16;

/// Pending calls to other nodes, by the serial of their [`Ref`](crate::Ref).
#[derive(Debug, Default)]
pub(super) struct PendingCalls {
    tables: [Mutex<BTreeMap<u64, WaitingCall>>; TABLES],
    count: AtomicUsize,
}

#[derive(Debug)]
pub(super) struct WaitingCall {
    pub(super) node: NodeId,
    /// `None` if the call was sent to a name.
    pub(super) incarnation: Option<Incarnation>,
    pub(super) caller: ReplyHandler,
}

/// What to do with a reply.
pub(super) enum ReplyHandler {
    /// Pass it to the call that awaits it.
    Call(oneshot::Sender<Result<Bytes, CallError>>),
    /// Run a callback at once, before later signals of the same sender are received.
    Callback(Callback),
}

/// Runs once, with the sender of the reply and the reply.
pub(crate) type Callback = Box<dyn FnOnce(Pid, Result<Bytes, CallError>) + Send>;

impl PendingCalls {
    /// Adds a call. Returns its reply handler if `max` calls are pending.
    pub(super) fn insert(&self, serial: u64, call: WaitingCall, max: usize) -> Result<(), ReplyHandler> {
        let add = |count| (count < max).then_some(count + 1);
        if self.count.try_update(Ordering::Relaxed, Ordering::Relaxed, add).is_err() {
            return Err(call.caller);
        }

        self.table_of(serial).insert(serial, call);
        Ok(())
    }

    pub(super) fn remove(&self, serial: u64) -> Option<WaitingCall> {
        let call = self.table_of(serial).remove(&serial)?;
        self.count.fetch_sub(1, Ordering::Relaxed);
        Some(call)
    }

    /// Removes a call if it went to the node `from`, because only that node may reply.
    pub(super) fn remove_answered(&self, serial: u64, from: NodeId) -> Option<WaitingCall> {
        let (_, call) = self.table_of(serial).extract_if(serial..=serial, |_, call| call.node == from).next()?;
        self.count.fetch_sub(1, Ordering::Relaxed);
        Some(call)
    }

    /// Removes the calls to an incarnation of `node`, and returns their reply handlers in the order of the calls.
    pub(super) fn remove_lost(&self, node: NodeId, incarnation: Incarnation) -> Vec<ReplyHandler> {
        let is_lost =
            |call: &WaitingCall| call.node == node && call.incarnation.is_none_or(|called| called == incarnation);

        let mut lost = BTreeMap::new();
        for table in &self.tables {
            lost.extend(lock(table).extract_if(.., |_, call| is_lost(call)));
        }

        self.count.fetch_sub(lost.len(), Ordering::Relaxed);
        lost.into_values().map(|call| call.caller).collect()
    }

    fn table_of(&self, serial: u64) -> MutexGuard<'_, BTreeMap<u64, WaitingCall>> {
        lock(&self.tables[serial as usize % TABLES])
    }
}

impl ReplyHandler {
    pub(super) fn complete(self, from: Pid, answer: Result<Bytes, CallError>) {
        match self {
            // The caller may have stopped waiting.
            Self::Call(caller) => drop(caller.send(answer)),
            Self::Callback(then) => then(from, answer),
        }
    }
}

impl fmt::Debug for ReplyHandler {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if matches!(self, Self::Call(_)) { "Call" } else { "Callback" })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn call_to(node: u64) -> WaitingCall {
        WaitingCall { node: NodeId(node), incarnation: None, caller: ReplyHandler::Call(oneshot::channel().0) }
    }

    #[test]
    fn limit_counts_the_calls_of_all_tables_until_each_has_ended() {
        let calls = PendingCalls::default();
        let fill = |first: u64| {
            (first..first + 100).filter(|serial| calls.insert(*serial, call_to(serial % 2), 40).is_ok()).count()
        };
        assert_eq!(fill(0), 40);

        assert!(calls.remove(0).is_some() && calls.remove(0).is_none());
        assert!(calls.remove_answered(2, NodeId(1)).is_none(), "another node was called");
        assert!(calls.remove_answered(2, NodeId(0)).is_some());
        assert_eq!(calls.remove_lost(NodeId(1), Incarnation(1)).len(), 20);
        assert_eq!(fill(100), 22);
    }
}
