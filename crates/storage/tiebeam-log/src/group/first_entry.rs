//! Completes the founding of a group whose founder was lost between its election and its first append.
//!
//! The other founders then have a vote, but no entry. They can't campaign, because they know no membership, and
//! openraft refuses to initialize a replica that has voted. So such a replica writes the first entry itself, as it
//! could have done before it voted: the founders as voters, in term 0.
//!
//! The entry can't displace a committed one, because every log with an entry of an elected leader is more advanced. But
//! it lets the replica campaign among the founders, so a replica that may have rejoined its group never writes it.

use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::Membership;
use openraft::entry::RaftEntry;
use openraft::raft::AppendEntriesRequest;
use openraft::vote::RaftLeaderId;
use tiebeam_wire::{ClusterVersion, NodeId, codec};

use super::error::ProposeError;
use super::force::NO_NODE;
use super::replica::Replica;
use crate::config::Founding;
use crate::message::{Kind, WIRE_VERSION};
use crate::type_config::{Entry, LogId, Vote};

/// How long a replica that has voted waits for the first entry, before it asks whether another replica has it.
const FIRST_ENTRY_TIMEOUT: Duration = Duration::from_secs(2);

impl Replica {
    /// Returns when this replica has an entry, or if it must get the first one from a leader.
    pub(super) async fn complete_founding(&self) {
        let mut membership = self.last_membership.subscribe();
        while self.store().count() == 0 && self.is_founder() && self.store().join_point().is_none() {
            let has_entry = async { drop(membership.wait_for(|known| known.log_id().is_some()).await) };
            if tiebeam_world::timeout(FIRST_ENTRY_TIMEOUT, has_entry).await.is_ok() {
                return;
            }
            if !self.may_have_rejoined()
                && !self.another_knows_voters().await
                && let Err(error) = self.write_first_entry().await
            {
                tracing::debug!(group = %self.id, %error, "first entry isn't written yet");
            }
        }
    }

    /// Returns whether this replica founds its group together with others.
    pub(super) fn is_founder(&self) -> bool {
        let founders = self.founders();
        self.parts.config.founding != Founding::Never && founders.len() > 1 && founders.contains(&self.parts.node)
    }

    /// Before cluster version 3, a replica that has rejoined has no join point, so its disk doesn't tell.
    fn may_have_rejoined(&self) -> bool {
        !self.has_accepted_founding.load(Ordering::Acquire)
            && self.parts.transport.cluster_version() < ClusterVersion::V3
    }

    /// Such a replica leads or campaigns, and a later term would only disturb it.
    async fn another_knows_voters(&self) -> bool {
        let knows_voters =
            |answer: &[u8]| codec::decode(WIRE_VERSION, answer).is_ok_and(|voters: Vec<NodeId>| !voters.is_empty());
        self.poll_others(Kind::Voters).await.iter().flatten().any(|answer| knows_voters(answer))
    }

    /// Hands the entry to the Raft core as the append of a leader that doesn't exist, and campaigns.
    async fn write_first_entry(&self) -> Result<(), ProposeError> {
        let vote = Vote::new_committed(self.leadership().term + 1, NO_NODE);
        let request = |entries| AppendEntriesRequest { vote, prev_log_id: None, entries, leader_commit: None };
        // The later term comes first, because the entry would replace any that have arrived meanwhile. From then on
        // only a still later leader changes the log, and then the core refuses the second append.
        self.append_locally(request(Vec::new())).await?;

        if self.store().count() == 0 {
            let id = LogId::new(Vote::new(0, self.parts.node.0).leader_id().to_committed(), 0);
            let voters = self.founders().iter().map(|node| node.0).collect();
            let entry = Entry::new_membership(id, Membership::new_with_defaults(vec![voters], []));
            self.append_locally(request(vec![entry])).await?;
            tracing::info!(group = %self.id, "founder has sent no entry: this replica completes the founding");
        }

        self.raft().await?.trigger().elect(false).await.map_err(|error| self.stopped(&error))
    }
}
