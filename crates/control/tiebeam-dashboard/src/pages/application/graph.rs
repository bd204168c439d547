//! The resources of an application, with arrows in the direction of their data.

use std::collections::{BTreeMap, BTreeSet};

use tiebeam_api::declared::{Relation, ResourceId};
use tiebeam_api::problems::ClusterProblem;

use crate::component::Component;
use crate::kinds::Kinds;

#[derive(Debug, Default)]
pub(super) struct Graph {
    pub(super) components: Vec<Component>,
    /// The indexes of the source and the target of each arrow.
    pub(super) arrows: BTreeSet<(usize, usize)>,
}

impl Graph {
    /// Connects components. An end of a reference that is none of them, such as a webhook, is added.
    pub(super) fn new(
        mut components: Vec<Component>,
        mut references: Vec<(ResourceId, Relation, ResourceId)>,
        kinds: &Kinds,
    ) -> Self {
        let own_groups: BTreeSet<String> = components.iter().filter_map(|component| component.group.clone()).collect();
        components.retain(|component| kinds.reader(&component.id).is_none_or(|(_, group)| !own_groups.contains(group)));
        for Component { id, .. } in &components {
            if let Some((source, _)) = kinds.reader(id) {
                references.push((id.clone(), Relation::Reads, source));
            }
        }

        let mut indexes: BTreeMap<ResourceId, usize> =
            components.iter().map(|component| component.id.clone()).zip(0..).collect();
        let mut index = |id: ResourceId| {
            *indexes.entry(id).or_insert_with_key(|id| {
                let is_missing = kinds.is_always_listed(id);
                components.push(Component { is_missing, ..Component::new(&id.kind, &id.name) });
                components.len() - 1
            })
        };

        let mut arrows = BTreeSet::new();
        for (from, relation, to) in references {
            if kinds.is_hidden(&from.kind) || kinds.is_hidden(&to.kind) {
                continue;
            }
            let (source, target) = if matches!(relation, Relation::Reads) { (to, from) } else { (from, to) };
            arrows.insert((index(source), index(target)));
        }
        Self { components, arrows }
    }

    /// Returns whether a problem is about one of the components.
    pub(super) fn has(&self, problem: &ClusterProblem, kinds: &Kinds) -> bool {
        self.components.iter().any(|Component { id, .. }| kinds.concerns(problem, &id.kind, &id.name))
    }

    /// Returns the selected components, with all that feed them and all that they feed.
    pub(super) fn around(&self, selects: impl Fn(&ResourceId) -> bool) -> Self {
        let selected: Vec<usize> =
            (0..self.components.len()).filter(|index| selects(&self.components[*index].id)).collect();
        let mut members = reachable(&self.arrows, &selected);
        members.extend(reachable(&self.reversed_arrows(), &selected));
        members.sort_unstable();
        members.dedup();
        self.subgraph(&members)
    }

    /// Splits the graph where no arrow connects it. Each component of a part is connected to an earlier one.
    pub(super) fn connected_parts(&self) -> Vec<Self> {
        let both_ways = &self.arrows | &self.reversed_arrows();
        let mut seen = BTreeSet::<usize>::new();
        let mut parts = Vec::new();
        for index in 0..self.components.len() {
            if !seen.contains(&index) {
                let members = reachable(&both_ways, &[index]);
                parts.push(self.subgraph(&members));
                seen.extend(members);
            }
        }
        parts
    }

    /// Returns the first `count` components.
    pub(super) fn truncated(&self, count: usize) -> Self {
        self.subgraph(&Vec::from_iter(0..count.min(self.components.len())))
    }

    fn reversed_arrows(&self) -> BTreeSet<(usize, usize)> {
        self.arrows.iter().map(|(source, target)| (*target, *source)).collect()
    }

    fn subgraph(&self, members: &[usize]) -> Self {
        let indexes: BTreeMap<usize, usize> = members.iter().copied().zip(0..).collect();
        let mut graph = Self::default();
        for (source, member) in members.iter().enumerate() {
            graph.components.push(self.components[*member].clone());
            let kept = targets(&self.arrows, *member).filter_map(|target| indexes.get(&target));
            graph.arrows.extend(kept.map(|target| (source, *target)));
        }
        graph
    }
}

fn targets(arrows: &BTreeSet<(usize, usize)>, source: usize) -> impl Iterator<Item = usize> {
    arrows.range((source, 0)..=(source, usize::MAX)).map(|(_, target)| *target)
}

/// Searches breadth first.
fn reachable(arrows: &BTreeSet<(usize, usize)>, starts: &[usize]) -> Vec<usize> {
    let mut found = starts.to_vec();
    let mut seen: BTreeSet<usize> = starts.iter().copied().collect();
    let mut next = 0;
    while let Some(source) = found.get(next).copied() {
        found.extend(targets(arrows, source).filter(|target| seen.insert(*target)));
        next += 1;
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kinds::examples::kinds;

    fn shop() -> Graph {
        let components = vec![
            Component::new("topics", "orders"),
            Component::new("topics", "idle"),
            Component::new("queues", "orders/pack"),
            Component::new("groups", "orders/route.notify"),
            Component::new("routes", "notify").reading_as("route.notify"),
        ];
        let of_route = |relation, kind: &str, name: &str| {
            (ResourceId::new("routes", "notify"), relation, ResourceId::new(kind, name))
        };
        let references = vec![
            of_route(Relation::Reads, "topics", "orders"),
            of_route(Relation::Feeds, "external", "hook"),
            of_route(Relation::Uses, "secrets", "token"),
        ];
        Graph::new(components, references, &kinds())
    }

    fn arrows(graph: &Graph) -> Vec<String> {
        let name = |index: usize| graph.components[index].id.name.clone();
        graph.arrows.iter().map(|(source, target)| format!("{} > {}", name(*source), name(*target))).collect()
    }

    #[test]
    fn arrows_follow_the_data_and_leave_out_secrets_and_the_groups_of_routes() {
        assert_eq!(arrows(&shop()), ["orders > orders/pack", "orders > notify", "notify > hook"]);
        let sizes: Vec<_> = shop().connected_parts().iter().map(|part| part.components.len()).collect();
        assert_eq!(sizes, [4, 1]);
    }

    #[test]
    fn target_that_no_list_has_is_missing_unless_it_is_external() {
        let feeds = |kind: &str| (ResourceId::new("routes", "a"), Relation::Feeds, ResourceId::new(kind, "b"));
        let graph =
            Graph::new(vec![Component::new("routes", "a")], vec![feeds("deployments"), feeds("external")], &kinds());
        let missing: Vec<_> = graph.components.iter().map(|component| component.is_missing).collect();
        assert_eq!(missing, [false, true, false]);
    }

    #[test]
    fn flow_through_a_resource_lacks_the_other_readers_of_its_topic() {
        assert_eq!(arrows(&shop().around(|id| id.name == "notify")), ["orders > notify", "notify > hook"]);
    }
}
