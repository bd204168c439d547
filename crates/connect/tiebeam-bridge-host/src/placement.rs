//! Chooses the node of a bridge. All nodes choose alike if they know the same, and the owner key decides if they don't.

use std::collections::{BTreeMap, BTreeSet};

use tiebeam_cluster::{Cluster, Readiness};
use tiebeam_wire::Role;

use crate::peers;
use crate::stored::Runs;

/// A node that is ready to run bridges.
#[derive(Debug)]
pub(crate) struct Candidate {
    name: String,
    is_edge: bool,
    kinds: BTreeSet<String>,
}

pub(crate) async fn candidates(cluster: &Cluster, only_edges: bool) -> Vec<Candidate> {
    let reports = peers::reports(cluster, |member| {
        member.live && member.info.readiness == Readiness::Ready && (member.role == Role::Edge || !only_edges)
    });
    let mut candidates = Vec::new();
    for (member, report) in reports.await {
        candidates.push(Candidate { name: member.name, is_edge: member.role == Role::Edge, kinds: report.kinds });
    }
    candidates
}

/// Returns whether an edge can run bridges of `kind`.
pub(crate) fn has_edge(candidates: &[Candidate], kind: &str) -> bool {
    candidates.iter().any(|node| node.is_edge && node.kinds.contains(kind))
}

/// Returns a node for each bridge without an owner: an edge if there is one, and the one with the fewest bridges.
pub(crate) fn assign<'a>(runs: &'a Runs, candidates: &'a [Candidate]) -> BTreeMap<&'a str, &'a str> {
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for node in runs.owners.values() {
        *counts.entry(node).or_default() += 1;
    }

    let mut assigned = BTreeMap::new();
    for (name, mark) in runs.marks.iter().filter(|(name, _)| !runs.owners.contains_key(*name)) {
        let able = candidates.iter().filter(|node| node.kinds.contains(&mark.kind));
        if let Some(node) = able.min_by_key(|node| (!node.is_edge, counts.get(&*node.name).copied(), &node.name)) {
            *counts.entry(&node.name).or_default() += 1;
            assigned.insert(name.as_str(), node.name.as_str());
        }
    }
    assigned
}

/// Returns the bridges that `node` runs or is about to run, and that no other candidate could take over.
pub(crate) fn dependent_on<'a>(node: &str, runs: &'a Runs, candidates: &'a [Candidate]) -> Vec<&'a str> {
    let mut nodes = assign(runs, candidates);
    nodes.extend(runs.owners.iter().map(|(bridge, owner)| (bridge.as_str(), owner.as_str())));
    let mut dependent = Vec::new();
    for (bridge, mark) in &runs.marks {
        let has_successor = candidates.iter().any(|other| other.name != node && other.kinds.contains(&mark.kind));
        if nodes.get(bridge.as_str()) == Some(&node) && !has_successor {
            dependent.push(bridge.as_str());
        }
    }
    dependent
}

#[cfg(test)]
mod tests {
    use tiebeam_kv::Revision;

    use super::*;
    use crate::stored::Mark;

    #[test]
    fn edges_share_the_bridges_whose_connector_they_have() {
        let node = |name: &str, kinds: &[&str]| Candidate {
            name: name.to_owned(),
            is_edge: name.starts_with("edge"),
            kinds: kinds.iter().map(ToString::to_string).collect(),
        };
        let candidates = [node("core", &["mq", "kafka"]), node("edge-1", &["mq"]), node("edge-2", &["mq"])];
        let marks = [("a", "mq"), ("b", "mq"), ("c", "mq"), ("d", "kafka"), ("e", "graph")];
        let marks = marks.map(|(name, kind)| (name.to_owned(), Mark { kind: kind.to_owned(), revision: Revision(1) }));
        let runs = Runs { marks: marks.into(), owners: [("a".to_owned(), "edge-1".to_owned())].into() };
        assert_eq!(assign(&runs, &candidates), [("b", "edge-2"), ("c", "edge-1"), ("d", "core")].into());
        assert!(has_edge(&candidates, "mq") && !has_edge(&candidates, "kafka"));
        assert_eq!(dependent_on("core", &runs, &candidates), ["d"]);
        assert_eq!(dependent_on("edge-1", &runs, &candidates), [""; 0]);
        assert_eq!(dependent_on("edge-1", &runs, &[]), ["a"]);
    }
}
