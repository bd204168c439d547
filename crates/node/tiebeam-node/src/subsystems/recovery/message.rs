//! The requests of a recovery's coordinator, and their answers. The order of fields and variants is the format.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tiebeam_cluster::{Cluster, RequestError, Service};
use tiebeam_log::{ForceVoter, ReplicaLog};
use tiebeam_wire::{GroupId, NodeId, codec};

pub(super) const VERSION: u8 = 1;

/// How long a node may take to answer. It may have to read the ends of 10,000 logs, or to wait until a replica leads.
const TIMEOUT: Duration = Duration::from_secs(15);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Request {
    /// Asks a core for its [`Report`].
    Report,
    /// Asks a core for the [`Inventory`] in its replica of `meta`.
    Inventory,
    /// Makes a node refuse these cores for good. The answer is `()`.
    Refuse(BTreeSet<NodeId>),
    /// Makes a core's replica the only voter of its group. The answer is [`Forced`].
    Force(ForceVoter),
    /// Asks a core for the first epoch in its replica of `meta`, from cluster version 4 on. The answer is `Option<u64>`.
    FirstEpoch,
}

/// What a core has.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Report {
    /// Its replicas, in the order of their groups.
    pub(super) logs: Vec<ReplicaLog>,
    /// The applied revision of `meta`, and the applied end offset of each partition.
    pub(super) ends: BTreeMap<GroupId, u64>,
    /// The cores to which it is connected.
    pub(super) connected: BTreeSet<NodeId>,
    /// The cores that it refuses since a recovery.
    pub(super) refused: BTreeSet<NodeId>,
}

impl Report {
    pub(super) fn log(&self, group: GroupId) -> Option<&ReplicaLog> {
        self.logs.binary_search_by_key(&group, |log| log.group).ok().map(|at| &self.logs[at])
    }

    pub(super) fn has_data(&self) -> bool {
        self.logs.iter().any(|log| log.last.is_some())
    }
}

/// What the cluster consists of.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Inventory {
    /// The cores that may hold replicas.
    pub(super) cores: BTreeSet<NodeId>,
    /// The nodes that were removed for good.
    pub(super) removed: BTreeSet<NodeId>,
    /// The topics, each with the groups of its partitions.
    pub(super) topics: Vec<(String, Vec<GroupId>)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Forced {
    Leads,
    /// Nothing was changed; see [`tiebeam_log::ForceError::LacksCommitted`].
    LacksCommitted,
}

/// Sends `request` to `node`, and decodes the answer.
pub(super) async fn send<T: DeserializeOwned>(
    cluster: &Cluster,
    node: NodeId,
    request: &Request,
) -> Result<T, RequestError> {
    let answer = cluster.request(node, Service::RECOVERY, codec::encode(VERSION, request).into(), TIMEOUT).await?;
    codec::decode(VERSION, &answer).map_err(|error| RequestError::Failed(format!("answer can't be decoded: {error}")))
}

#[cfg(test)]
mod tests {
    use tiebeam_log::{LogPosition, ReplicaLogState};

    use super::*;

    #[test]
    fn bytes_are_golden() {
        let group = GroupId(7);
        let nodes = BTreeSet::from([NodeId(2)]);
        let last = Some(LogPosition { term: 4, leader: NodeId(1), index: 9 });
        let order = ForceVoter { group, learners: nodes.clone(), committed: last, command: None };
        assert_eq!(codec::encode(VERSION, &Request::Refuse(nodes.clone())), [1, 2, 1, 2]);
        assert_eq!(codec::encode(VERSION, &Request::Force(order)), [1, 3, 7, 1, 2, 1, 4, 1, 9, 0]);
        assert_eq!(codec::encode(VERSION, &Forced::LacksCommitted), [1, 1]);
        assert_eq!(codec::encode(VERSION, &Request::FirstEpoch), [1, 4]);
        assert_eq!(codec::encode(VERSION, &Some(9_u64)), [1, 1, 9]);
        let log =
            ReplicaLog { group, last, committed: None, voters: vec![nodes.clone()], state: ReplicaLogState::Closed };
        let report =
            Report { logs: vec![log], ends: [(group, 5)].into(), connected: nodes.clone(), ..Report::default() };
        assert_eq!(codec::encode(VERSION, &report), [1, 1, 7, 1, 4, 1, 9, 0, 1, 1, 2, 2, 1, 7, 5, 1, 2, 0]);
        let inventory = Inventory { cores: nodes, topics: vec![("t".to_owned(), vec![group])], ..Inventory::default() };
        assert_eq!(codec::encode(VERSION, &inventory), [1, 1, 2, 0, 1, 1, b't', 1, 7]);
    }
}
