//! The requests on [`Service::LAYOUT`], and their answers. All are JSON, and are sent from cluster version 3 on.

use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tiebeam_cluster::{Cluster, RequestError, Service};
use tiebeam_wire::{GroupId, NodeId};

/// How long the disks of a core may take for [`Request::ProbeDisk`].
pub(crate) const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Request {
    /// Asks a core for its [`Report`], and to confirm that these groups have exactly these voters.
    Report(Vec<(GroupId, Vec<NodeId>)>),
    /// Asks a core to transfer its leadership of these groups to these nodes. The answer is `null`.
    Transfer(Vec<(GroupId, NodeId)>),
    /// Asks the controller for its `RebalanceView`, of all groups or of those of a topic.
    Status(Option<String>),
    /// Asks the controller why the node can't be removed. The answer is a sentence or `null`.
    CheckRemoval(NodeId),
    /// Asks the controller why the core can't be drained. The answer is a sentence or `null`.
    CheckDrain(NodeId),
    /// Asks the controller to begin to make these nodes the leaders of these groups. The answer lists their leaders
    /// before that, each a node or `null`.
    Elect(Vec<(GroupId, NodeId)>),
    /// Asks a core to write to its disks. The answer is `false` if that reveals a fault which its status doesn't show
    /// yet. Older programs refuse this.
    ProbeDisk,
}

/// What a core tells the controller.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Report {
    pub(crate) zone: String,
    /// How many bytes further replicas may take; `None` if unknown.
    pub(crate) free_bytes: Option<u64>,
    /// Whether the replicas that it had at its start are still opening or catching up.
    pub(crate) is_starting: bool,
    /// Whether an operator has lately made it give up its leaderships.
    pub(crate) has_stepped_down: bool,
    /// Whether a call of its disk doesn't return. It has no free bytes then, which older controllers understand.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_hung_disk: bool,
    pub(crate) led: Vec<Led>,
    /// The groups of the request whose voters it has confirmed as their leader.
    pub(crate) confirmed: Vec<GroupId>,
    /// Its replicas of the groups of the request.
    pub(crate) extents: Vec<(GroupId, Extent)>,
}

/// How much a replica has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Extent {
    /// How many entries it has applied, counted from the start of the group's log.
    pub(crate) entries: u64,
    /// The size of its data, including what it has copied for a snapshot that isn't installed yet.
    pub(crate) bytes: u64,
}

/// A group that the reporting core believes to lead.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Led {
    pub(crate) group: GroupId,
    pub(crate) term: u64,
    pub(crate) voters: Vec<NodeId>,
    /// Whether the change to these voters isn't complete.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_changing: bool,
    pub(crate) bytes: u64,
}

/// Why a [`Request`] has no answer.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SendError {
    #[error(transparent)]
    Request(#[from] RequestError),
    #[error(transparent)]
    Json(#[from] serde_json::Error),
}

/// Why a node doesn't answer a [`Request`]. The sender gets the text.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Refusal {
    #[error("only a core node may be the controller")]
    NotFromCore,
    #[error("only a node may ask for an election")]
    NotFromNode,
    #[error("this node doesn't lead meta")]
    NotController,
    #[error("too many requests wait for the controller")]
    Busy,
    #[error("the controller was interrupted")]
    Interrupted,
    #[error(transparent)]
    Json(#[from] serde_json::Error),
}

impl Request {
    /// Sends the request to `node`, and returns its answer or why there is none.
    pub(crate) async fn send<T: DeserializeOwned>(
        &self,
        cluster: &Cluster,
        node: NodeId,
        timeout: Duration,
    ) -> Result<T, SendError> {
        let body = serde_json::to_vec(self)?;
        let answer = cluster.request(node, Service::LAYOUT, body.into(), timeout).await?;
        Ok(serde_json::from_slice(&answer)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sent between nodes of consecutive versions: fields and variants may be added, but never changed.
    #[test]
    fn encoding_matches_golden_bytes() {
        let group = GroupId(7);
        let node = NodeId(2);
        let requests = [
            Request::Report(vec![(group, vec![node])]),
            Request::Transfer(vec![(group, node)]),
            Request::Status(None),
            Request::CheckRemoval(node),
            Request::CheckDrain(node),
        ];
        assert_eq!(
            serde_json::to_string(&requests).unwrap(),
            r#"[{"Report":[[7,[2]]]},{"Transfer":[[7,2]]},{"Status":null},{"CheckRemoval":2},{"CheckDrain":2}]"#
        );
        assert_eq!(serde_json::to_string(&Request::Elect(vec![(group, node)])).unwrap(), r#"{"Elect":[[7,2]]}"#);
        let led = Led { group, term: 3, voters: vec![node], is_changing: false, bytes: 9 };
        let changing = serde_json::to_string(&Led { is_changing: true, ..led.clone() }).unwrap();
        assert_eq!(changing, r#"{"group":7,"term":3,"voters":[2],"is_changing":true,"bytes":9}"#);
        let led = vec![led];
        let report = Report { led, extents: vec![(group, Extent { entries: 4, bytes: 9 })], ..Report::default() };
        let golden = concat!(
            r#"{"zone":"","free_bytes":null,"is_starting":false,"has_stepped_down":false,"#,
            r#""led":[{"group":7,"term":3,"voters":[2],"bytes":9}],"confirmed":[],"extents":[[7,{"entries":4,"bytes":9}]]}"#
        );
        assert_eq!(serde_json::to_string(&report).unwrap(), golden);
        assert_eq!(serde_json::to_string(&Request::ProbeDisk).unwrap(), r#""ProbeDisk""#);
        let hung = serde_json::to_string(&Report { has_hung_disk: true, ..report }).unwrap();
        assert_eq!(hung, golden.replace(r#""led""#, r#""has_hung_disk":true,"led""#));
    }
}
