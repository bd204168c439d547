//! Stops a replica whose leader contradicts entries that the replica knows to be committed.
//!
//! Raft rules this out while disks keep what they have acknowledged. But if a disk has gone back in time while every
//! node that knew better was unreachable, a leader was elected without those entries, and this replica may have the
//! only copy. openraft would take the leader's entries for the same ones, or replace them by a snapshot.

use futures::future::join_all;
use tiebeam_wire::codec;

use super::membership::ASK_TIMEOUT;
use super::refusal::Refusal;
use super::replica::Replica;
use crate::message::{Kind, WIRE_VERSION, encode_request};
use crate::raft_logging::filtered;
use crate::transport::Channel;
use crate::type_config::{LogId, Vote};

const CONFLICT: &str = "its leader lacks committed entries that this replica has, so the replica keeps them";

impl Replica {
    /// Stops this replica if one of the `entries` of `leader` contradicts a committed one.
    pub(super) async fn keep_committed(
        &self,
        leader: &Vote,
        entries: impl IntoIterator<Item = LogId> + Send,
    ) -> Result<(), Refusal> {
        if let Some(reason) = self.shared.halted.get() {
            return Err(Refusal::Halted { reason: reason.clone() });
        }

        let store = self.store();
        let Ok(Some(committed)) = store.committed() else { return Ok(()) };
        let Some(entry) = entries.into_iter().find(|entry| contradicts(*entry, committed)) else { return Ok(()) };

        // A deposed leader may well have other entries. The core refuses it.
        let is_deposed = store.vote().is_ok_and(|own| own.is_some_and(|own| own.leader_id() > leader.leader_id()));
        if is_deposed || tiebeam_world::mutation("trust-own-disk") {
            return Ok(());
        }

        tracing::debug!(group = %self.id, %leader, %entry, %committed, "leader contradicts a committed entry");
        let reason = self.shared.halted.get_or_init(|| CONFLICT.to_owned());
        Box::pin(self.halt()).await;
        Err(Refusal::Halted { reason: reason.clone() })
    }

    /// As [`Replica::keep_committed`], for a snapshot of `leader` that ends with `last`.
    ///
    /// A snapshot doesn't show the entries before its last one. If it lacks a committed one, a later term has begun
    /// before that entry, and the peers [remember where](crate::term_starts).
    pub(super) async fn check_snapshot(&self, leader: &Vote, last: Option<LogId>) -> Result<(), Refusal> {
        let mut entries = self.contradicting_entries_of_peers().await;
        entries.retain(|entry| last.is_some_and(|last| *entry <= last));
        entries.extend(last);

        self.keep_committed(leader, entries).await
    }

    /// Returns whether this replica has committed entries that its group has lost, and stops it then. A replica that is
    /// no member any more gets no append that would show it.
    pub(crate) async fn has_last_copy(&self) -> bool {
        if let Some(entry) = self.contradicting_entries_of_peers().await.first() {
            tracing::debug!(group = %self.id, %entry, "peer contradicts a committed entry");
            self.shared.halted.get_or_init(|| CONFLICT.to_owned());
            Box::pin(self.halt()).await;
        }
        self.is_in_conflict()
    }

    /// Returns the entries that the peers have committed in place of this replica's last committed one, or before it,
    /// and whose ids are greater. Smaller ones may be those of a replica that keeps its own history.
    async fn contradicting_entries_of_peers(&self) -> Vec<LogId> {
        let Ok(Some(committed)) = self.store().committed() else { return Vec::new() };

        let request = encode_request(self.id, Kind::CommittedUpTo, &committed.index());
        let ask = async |peer| {
            let answer = self.parts.transport.request(peer, Channel::Raft, request.clone(), ASK_TIMEOUT).await.ok()?;
            codec::decode::<Option<LogId>>(WIRE_VERSION, &answer).ok()?
        };

        let entries = join_all(self.others().into_iter().map(ask)).await;
        entries.into_iter().flatten().filter(|entry| *entry > committed).collect()
    }

    /// Returns whether this replica has stopped to keep entries that its leader lacks.
    pub(crate) fn is_in_conflict(&self) -> bool {
        self.shared.halted.get().is_some_and(|reason| reason == CONFLICT)
    }

    /// Ends the core for good. `run_cores` notices that, and publishes the reason.
    async fn halt(&self) {
        let Ok(raft) = self.raft().await else { return };
        drop(self.slot.close());
        // It reports no errors.
        let _ = filtered(raft.shutdown()).await;
    }
}

/// Returns whether no log can have both entries. Within a log, ids grow with the index.
fn contradicts(entry: LogId, committed: LogId) -> bool {
    entry.index().cmp(&committed.index()) != entry.cmp(&committed)
}

#[cfg(test)]
mod tests {
    use openraft::vote::RaftLeaderId;

    use super::*;

    #[test]
    fn entry_contradicts_a_committed_one_unless_one_log_can_have_both() {
        let id = |term, index| LogId::new(Vote::new(term, 1).leader_id().to_committed(), index);
        let committed = id(5, 10);

        for entry in [id(4, 3), id(5, 9), id(5, 10), id(5, 11), id(6, 11)] {
            assert!(!contradicts(entry, committed), "{entry}");
        }
        for entry in [id(6, 3), id(6, 10), id(4, 10), id(4, 11)] {
            assert!(contradicts(entry, committed), "{entry}");
        }
    }
}
