//! Shows the links between nodes, and reports those that fail.

use std::collections::BTreeMap;
use std::future::ready;
use std::sync::Mutex;
use std::time::Duration;

use tiebeam_admin::Operations;
use tiebeam_api::links::{LinkMatrix, LinkStatus, LinkView};
use tiebeam_api::operations::ListLinks;
use tiebeam_api::problems::{Area, ClusterProblem, ProblemType};
use tiebeam_cluster::{Cluster, Link, LinkState};
use tiebeam_net::OtherPartitions;
use tiebeam_subsystem::{Check, Subsystem, Tree};
use tiebeam_wire::{Instant, NodeId};
use tiebeam_world::{lock, now};

/// Two nodes reach each other only through a core.
const RELAYED: ProblemType = ProblemType::warning("link_relayed", "link", Area::Nodes);
/// Two nodes are up, and have no path to each other.
const BROKEN: ProblemType = ProblemType::critical("link_broken", "link", Area::Nodes);
/// The direct path between two nodes carries small datagrams, but not those of 1,200 bytes.
const MTU_TOO_SMALL: ProblemType = ProblemType::warning("mtu_too_small", "link", Area::Nodes);
/// The direct path between two nodes has lost 16 of 64 round trips. The problem ends when at most 2 of 64 are lost.
const LOSSY: ProblemType = ProblemType::warning("link_lossy", "link", Area::Nodes);
/// For 10 s, large requests or responses have taken more than 5 s to reach the other node. The problem ends 30 s after
/// the last of them.
const SLOW: ProblemType = ProblemType::warning("link_slow", "link", Area::Nodes);
/// A second process with the id of a running node was refused in the last 15 s.
const CLONED: ProblemType = ProblemType::critical("node_cloned", "node", Area::Nodes);
/// A node with another `cluster.workflow_partitions` was refused in the last 90 s.
const PARTITIONS_DIFFER: ProblemType = ProblemType::critical("partitions_differ", "node", Area::Nodes);

/// How long a refused node is a problem. One that still runs tries again within a minute.
const REFUSAL_KEPT_FOR: Duration = Duration::from_secs(90);

const REMEDY: &str = "let UDP pass between them in both directions; tiebeam cluster links shows all links";

/// How long a link must be broken until it is a problem. Links look broken for a moment while a node joins or dies.
const FAILURE_TIME_MIN: Duration = Duration::from_secs(5);

/// The subsystem of links. Every node has it.
pub(crate) struct Links(Cluster);

impl Links {
    pub(crate) fn new(cluster: &Cluster) -> Self {
        Self(cluster.clone())
    }
}

impl Subsystem for Links {
    fn runs_confined(&self) -> bool {
        true
    }

    fn supervise(&mut self, _: &Tree) {}

    fn checks(&self) -> Vec<Check> {
        let cluster = self.0.clone();
        let failures = Mutex::new(Failures::default());
        let check = move || {
            let names = Names::of(&cluster);
            let own = cluster.links().into_iter().filter(|link| link.from == cluster.node());
            let found = own.flat_map(|link| link_problems(&names.describe(link))).collect();
            let mut problems = lock(&failures).keep_lasting(found, now());

            for peer in cluster.slow_links() {
                problems.push(slow_link(&names.get(cluster.node()), &names.get(peer)));
            }
            for refused in cluster.clones() {
                let name = names.get(refused.node);
                let what = format!("a second process at {} claims to be {name}, and is refused", refused.address);
                problems.push(CLONED.of(name, what, "stop that process, or it takes over when the original stops"));
            }
            problems.extend(other_partitions(&cluster, &names.get(cluster.node())));
            ready(Ok(problems))
        };
        vec![Check::of_node("links", &[RELAYED, BROKEN, MTU_TOO_SMALL, LOSSY, SLOW, CLONED, PARTITIONS_DIFFER], check)]
    }

    fn operations(&self) -> Operations {
        let cluster = self.0.clone();
        Operations::default().with(move |_, _: ListLinks| ready(Ok(matrix(&cluster))))
    }

    #[cfg(feature = "node")]
    fn pages(&self) -> tiebeam_dashboard::Pages {
        let cluster = self.0.clone();
        tiebeam_dashboard::pages::links(move || matrix(&cluster))
    }
}

fn matrix(cluster: &Cluster) -> LinkMatrix {
    let mut names = Names::of(cluster);
    let links = cluster.links();
    // A link may lead to a core that was never reached, and so is no member.
    for end in links.iter().flat_map(|link| [link.from, link.to]) {
        let name = names.get(end);
        names.0.insert(end, name);
    }
    let links = links.into_iter().map(|link| names.describe(link)).collect();
    LinkMatrix::new(names.0.into_values().collect(), links)
}

/// Returns the problems of a link. Both of its ends name the same object, so that the list has them once.
fn link_problems(link: &LinkView) -> Vec<ClusterProblem> {
    let mut ends = [link.from.as_str(), link.to.as_str()];
    ends.sort_unstable();
    let object = ends.join("/");
    let both = ends.join(" and ");

    let mut problems = Vec::new();
    if let Some(via) = &link.via {
        problems.push(RELAYED.of(&object, format!("{both} reach each other only through {via}"), REMEDY));
    } else if link.state == LinkStatus::Broken {
        problems.push(broken_link(&link.from, &link.to));
    }

    if link.is_lossy {
        let what = format!("the path between {both} loses many datagrams");
        problems.push(LOSSY.of(&object, what, "check the network between them for errors and overload"));
    }
    if link.is_mtu_too_small {
        let what = format!("the path between {both} drops datagrams of 1,200 bytes, which QUIC needs");
        problems.push(MTU_TOO_SMALL.of(object, what, "raise its MTU to at least 1,280 bytes"));
    }
    problems
}

/// Describes the link between two nodes that run and don't reach each other.
pub(crate) fn broken_link(one: &str, other: &str) -> ClusterProblem {
    let first = one.min(other);
    let second = one.max(other);
    BROKEN.of(format!("{first}/{second}"), format!("{first} and {second} are up, but can't reach each other"), REMEDY)
}

/// Describes the nodes that this one, which is called `name`, has lately refused for their number of partitions.
fn other_partitions(cluster: &Cluster, name: &str) -> Vec<ClusterProblem> {
    let own = tiebeam_cluster::workflow_partitions(cluster);
    let remedy = "give all nodes the number with which the cluster was founded, and restart those that change";

    let mut refused = tiebeam_cluster::nodes_with_other_partitions(cluster);
    refused.retain(|other| now().since(other.refused_at) < REFUSAL_KEPT_FOR);

    let mut problems = Vec::new();
    for OtherPartitions { peer, count, .. } in refused {
        let peer = peer.name;
        let what = format!("{peer} can't connect: cluster.workflow_partitions is {count} there, and {own} on {name}");
        problems.push(PARTITIONS_DIFFER.of(peer, what, remedy));
    }
    problems
}

fn slow_link(from: &str, to: &str) -> ClusterProblem {
    let object = format!("{}/{}", from.min(to), from.max(to));
    let what = format!("the link from {from} to {to} is too slow for its load: transfers take more than 5 s");
    SLOW.of(object, what, "write less, take other traffic off the link, or give it more bandwidth")
}

/// The names of the members.
struct Names(BTreeMap<NodeId, String>);

impl Names {
    fn of(cluster: &Cluster) -> Self {
        Self(cluster.members().into_iter().map(|member| (member.node, member.name)).collect())
    }

    fn get(&self, node: NodeId) -> String {
        self.0.get(&node).cloned().unwrap_or_else(|| format!("node {}", node.0))
    }

    fn describe(&self, link: Link) -> LinkView {
        let (state, via) = match link.state {
            LinkState::Direct => (LinkStatus::Direct, None),
            LinkState::Relayed { via } => (LinkStatus::Relayed, Some(self.get(via))),
            _ => (LinkStatus::Broken, None),
        };
        let mut view = LinkView::new(self.get(link.from), self.get(link.to), state);
        view.via = via;
        view.is_lossy = link.is_lossy;
        view.is_mtu_too_small = link.is_mtu_too_small;
        view
    }
}

/// When each link that is broken now was first found so, by its name.
#[derive(Default)]
struct Failures(BTreeMap<String, Instant>);

impl Failures {
    /// Leaves out the links that haven't been broken for [`FAILURE_TIME_MIN`]. Probes have confirmed the other problems.
    fn keep_lasting(&mut self, mut found: Vec<ClusterProblem>, now: Instant) -> Vec<ClusterProblem> {
        self.0
            .retain(|link, _| found.iter().any(|problem| problem.kind == BROKEN.kind && problem.object.name == *link));
        found.retain(|problem| {
            if problem.kind != BROKEN.kind {
                return true;
            }
            let began = *self.0.entry(problem.object.name.clone()).or_insert(now);
            now.since(began) >= FAILURE_TIME_MIN
        });
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problems(link: Link) -> Vec<ClusterProblem> {
        let names = Names((1..=3).map(|id| (NodeId(id), format!("core-{id}"))).collect());
        link_problems(&names.describe(link))
    }

    #[test]
    fn both_ends_of_a_relayed_link_report_the_same_problem() {
        let relayed = LinkState::Relayed { via: NodeId(3) };
        let found = problems(Link::new(NodeId(2), NodeId(1), relayed));
        assert_eq!(found, problems(Link::new(NodeId(1), NodeId(2), relayed)));
        assert_eq!(found[0].object.name, "core-1/core-2");
        assert_eq!(found[0].what, "core-1 and core-2 reach each other only through core-3");
        assert!(problems(Link::new(NodeId(1), NodeId(2), LinkState::Direct)).is_empty());
    }

    #[test]
    fn small_mtu_is_reported_beside_its_effect() {
        let mut link = Link::new(NodeId(1), NodeId(9), LinkState::Broken);
        link.is_mtu_too_small = true;
        let kinds: Vec<_> = problems(link).into_iter().map(|problem| problem.kind).collect();
        assert_eq!(kinds, ["link_broken", "mtu_too_small"]);
    }

    #[test]
    fn lossy_link_is_a_problem_although_it_is_direct() {
        let mut link = Link::new(NodeId(1), NodeId(2), LinkState::Direct);
        link.is_lossy = true;
        assert_eq!(problems(link)[0].what, "the path between core-1 and core-2 loses many datagrams");
    }

    #[tokio::test(start_paused = true)]
    async fn relayed_link_is_a_problem_at_once_and_a_broken_one_if_it_lasts() {
        use LinkState::{Broken, Direct};
        let relayed = LinkState::Relayed { via: NodeId(3) };
        let mut failures = Failures::default();
        for (second, state, expected) in
            [(0, Broken, 0), (4, Broken, 0), (5, Broken, 1), (6, Direct, 0), (7, relayed, 1), (20, Broken, 0)]
        {
            let found = problems(Link::new(NodeId(1), NodeId(2), state));
            assert_eq!(failures.keep_lasting(found, now() + Duration::from_secs(second)).len(), expected, "{second}");
        }
    }
}
