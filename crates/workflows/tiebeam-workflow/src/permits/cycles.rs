//! Finds the definitions whose instances wait for each other in a cycle, as when A starts B and B starts A.
//!
//! A parent keeps its place in `concurrency` while it waits for a child. In a cycle, such parents could hold all the
//! places that their descendants need. The instances of a cycle run on any nodes, so each node announces which
//! definitions wait for which: each such pair is a process group.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tiebeam_actor::{Actor, Addr};
use tiebeam_cluster::Cluster;
use tiebeam_wire::checksum::crc32c;
use tokio::sync::watch;

/// The scope of the process groups.
const SCOPE: &str = "tiebeam.workflow-waits";

/// The pause before a node announces a change. Most waits for a child end sooner, and then cost no message.
const ANNOUNCE_DELAY: Duration = Duration::from_secs(1);

/// The definitions that wait for each other on this node. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct ChildWaits {
    /// The number of waits, by the name of their group.
    counts: watch::Sender<BTreeMap<String, usize>>,
}

/// Counts one wait for a child until it is dropped.
#[derive(Debug)]
pub(crate) struct ChildWait {
    waits: ChildWaits,
    group: String,
}

/// For each definition, the definitions that its instances wait for on any node. All are given by their [`label`].
#[derive(Debug)]
pub(super) struct WaitGraph(BTreeMap<String, Vec<String>>);

impl ChildWaits {
    /// Notes that an instance of `parent` waits for one of `child`. Returns `None` if they are the same definition,
    /// since such a parent gives up its place at once.
    pub(crate) fn begin(&self, parent: &str, child: &str) -> Option<ChildWait> {
        if parent == child {
            return None;
        }

        let group = group_name(parent, child);
        self.counts.send_if_modified(|counts| {
            let count = counts.entry(group.clone()).or_default();
            *count += 1;
            *count == 1
        });
        Some(ChildWait { waits: self.clone(), group })
    }

    /// Keeps `member` in the groups of this node's waits. Never returns.
    pub(crate) async fn announce<A: Actor>(self, cluster: Cluster, member: Addr<A>) {
        let scope = cluster.groups().scope(SCOPE);
        let mut counts = self.counts.subscribe();
        let mut joined = BTreeSet::new();
        loop {
            let wanted: BTreeSet<String> = counts.borrow_and_update().keys().cloned().collect();
            for group in wanted.difference(&joined) {
                if let Err(error) = scope.group::<A>(group).join(&member) {
                    tracing::warn!(%error, "wait for a child can't be announced, so a cycle of workflows may stall");
                }
            }
            for group in joined.difference(&wanted) {
                // An error means that the join has failed.
                let _ = scope.group::<A>(group).leave(&member);
            }
            joined = wanted;

            // `self` keeps the sender alive.
            let _ = counts.changed().await;
            tiebeam_world::sleep(ANNOUNCE_DELAY).await;
        }
    }
}

impl Drop for ChildWait {
    fn drop(&mut self) {
        self.waits.counts.send_if_modified(|counts| {
            let Some(count) = counts.get_mut(&self.group) else { return false };
            *count -= 1;
            *count == 0 && counts.remove(&self.group).is_some()
        });
    }
}

impl WaitGraph {
    /// Reads the waits that the nodes of `cluster` have announced.
    pub(super) fn of(cluster: &Cluster) -> Self {
        Self::from_groups(&cluster.groups().scope(SCOPE).groups())
    }

    fn from_groups(groups: &[String]) -> Self {
        let mut children = BTreeMap::<String, Vec<String>>::new();
        for (parent, child) in groups.iter().filter_map(|group| group.split_once('>')) {
            children.entry(parent.to_owned()).or_default().push(child.to_owned());
        }
        Self(children)
    }

    /// Returns whether instances of `definition` wait, through other definitions, for instances of itself.
    pub(super) fn is_in_cycle(&self, definition: &str) -> bool {
        let start = label(definition);
        let mut reached = BTreeSet::new();
        let mut unvisited = vec![&start];
        while let Some(parent) = unvisited.pop() {
            let children = self.0.get(parent).into_iter().flatten();
            unvisited.extend(children.filter(|child| reached.insert(*child)));
        }
        reached.contains(&start)
    }
}

fn group_name(parent: &str, child: &str) -> String {
    format!("{}>{}", label(parent), label(child))
}

/// Two names may be too long for a group. A collision only frees the places of parents that could have kept them.
fn label(definition: &str) -> String {
    format!("{:08x}", crc32c(definition.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_definitions_on_a_cycle_are_in_it() {
        let waits = [("import", "a"), ("a", "b"), ("b", "c"), ("c", "a"), ("c", "mail")];
        let graph = WaitGraph::from_groups(&waits.map(|(parent, child)| group_name(parent, child)));

        let names = ["import", "a", "b", "c", "mail"];
        assert_eq!(names.map(|name| graph.is_in_cycle(name)), [false, true, true, true, false]);
    }

    /// Other nodes read the name of the group, so it must not change.
    #[test]
    fn pair_has_a_golden_name_until_its_last_wait_ends() {
        let waits = ChildWaits::default();
        let groups = || Vec::from_iter(waits.counts.borrow().keys().cloned());
        let first = waits.begin("123456789", "a");
        let second = waits.begin("123456789", "a");

        drop(first);
        assert_eq!(groups(), ["e3069283>c1d04330"]);
        drop(second);
        assert!(groups().is_empty());
    }
}
