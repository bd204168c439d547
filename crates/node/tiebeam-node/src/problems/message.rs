//! The messages between the monitors of nodes, in JSON.

use serde::{Deserialize, Serialize};
use tiebeam_wire::NodeId;

use super::findings::Outcome;
use super::ledger::Ledger;

/// A request to [`Service::PROBLEMS`](tiebeam_cluster::Service::PROBLEMS). The receiver never passes it on.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Request {
    /// Asks the reporter for the list.
    List(Freshness),
    /// Asks the reporter to end the problem of an edge. It answers whether that edge is down.
    Dismiss(String),
    /// Asks the reporter whether a node can stop.
    CanStop(NodeId),
    /// Asks for a [`NodeReport`]. The sender's ledger has `version`, and it doesn't reach the nodes in `missed`.
    Report {
        version: u64,
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        missed: Vec<NodeId>,
    },
    /// Asks for any answer.
    Ping,
    /// Gives a voter the result of a round.
    Adopt(Ledger),
}

/// How old a list may be.
#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Freshness {
    /// Its round begins after the request.
    Fresh,
    /// Its round may have ended a moment before the request.
    Recent,
}

/// A node's contribution to a round.
#[derive(Serialize, Deserialize)]
pub(super) struct NodeReport {
    pub(super) outcomes: Vec<Outcome>,
    /// The ids and incarnations of the nodes that have told this voter of their orderly stop, or that are temporary
    /// and lost.
    pub(super) left: Vec<(u64, u64)>,
    /// This voter's ledger, if it is newer than the reporter's.
    pub(super) ledger: Option<Ledger>,
    /// The nodes that the reporter misses, and that have just answered this one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) reached: Vec<NodeId>,
}

#[cfg(test)]
mod tests {
    use serde::de::DeserializeOwned;

    use super::*;

    fn assert_round_trip<T: Serialize + DeserializeOwned>(text: &str) {
        assert_eq!(serde_json::to_string(&serde_json::from_str::<T>(text).unwrap()).unwrap(), text);
    }

    /// These texts are the wire format: a change breaks communication between nodes of different versions.
    #[test]
    fn requests_and_reports_are_golden() {
        let problem = concat!(
            r#"{"kind":"k","area":"nodes","object":{"kind":"node","name":"n"},"severity":"warning","since_ms":1,"#,
            r#""what":"w","cause":null,"remedy":"r"}"#
        );
        let ledger = concat!(
            r#"{"adopt":{"version":7,"groups":17,"down_edges":{"4":{"name":"e","incarnation":2,"is_expected":true}},"#,
            r#""entries":[{"problem":PROBLEM,"origin":{"node":1,"check":"c"},"count":1,"seen_ms":2,"gone_ms":3,"#,
            r#""has_event":true}]}}"#
        );
        assert_round_trip::<Request>(&ledger.replace("PROBLEM", problem));
        assert_round_trip::<Vec<Request>>(
            r#"[{"list":"fresh"},{"list":"recent"},{"dismiss":"e"},{"can_stop":3},{"report":{"version":7}}]"#,
        );
        let report =
            r#"{"outcomes":[{"check":"c","problems":[PROBLEM],"is_complete":true}],"left":[[4,2]],"ledger":null}"#;
        assert_round_trip::<NodeReport>(&report.replace("PROBLEM", problem));
        assert_round_trip::<Vec<Request>>(r#"[{"report":{"version":7,"missed":[2]}},"ping"]"#);
        assert_round_trip::<NodeReport>(r#"{"outcomes":[],"left":[],"ledger":null,"reached":[2]}"#);
    }
}
