//! Looks up what the subsystems have declared about their resources and the objects of their problems.

use tiebeam_api::declared::ResourceId;
use tiebeam_api::problems::{ClusterProblem, ProblemObject};

use crate::resource_kind::{LinkByName, ResourceKind};

/// The declarations of all pages. Kinds of resources are in the plural, and kinds of problem objects in the singular.
#[derive(Clone, Debug, Default)]
pub(crate) struct Kinds {
    pub(crate) resources: Vec<ResourceKind>,
    pub(crate) problem_links: Vec<(&'static str, LinkByName)>,
    pub(crate) hidden: Vec<&'static str>,
    pub(crate) unlisted_suffixes: Vec<&'static str>,
}

impl Kinds {
    pub(crate) fn extend(&mut self, other: Self) {
        self.resources.extend(other.resources);
        self.problem_links.extend(other.problem_links);
        self.hidden.extend(other.hidden);
        self.unlisted_suffixes.extend(other.unlisted_suffixes);
    }

    pub(crate) fn get(&self, kind: &str) -> Option<&ResourceKind> {
        self.resources.iter().find(|declared| declared.plural == kind)
    }

    /// Links to the page of a resource, if it has one.
    pub(crate) fn link(&self, kind: &str, name: &str) -> Option<String> {
        self.get(kind)?.link(name)
    }

    /// Links to the page that shows the object of a problem, if there is one.
    pub(crate) fn problem_link(&self, object: &ProblemObject) -> Option<String> {
        if object.name == ProblemObject::OMITTED {
            return None;
        }

        match self.problem_links.iter().find(|(kind, _)| *kind == object.kind) {
            Some((_, link)) => link(&object.name),
            None => self.link(&format!("{}s", object.kind), &object.name),
        }
    }

    /// Returns whether a problem is about the resource `name`.
    pub(crate) fn concerns(&self, problem: &ClusterProblem, kind: &str, name: &str) -> bool {
        if problem.object.name != name {
            return false;
        }

        let object_kind = Some(problem.object.kind.as_str());
        kind.strip_suffix('s') == object_kind || self.get(kind).and_then(|kind| kind.problem_object) == object_kind
    }

    pub(crate) fn noun<'a>(&self, kind: &'a str) -> &'a str {
        let singular = kind.strip_suffix('s').unwrap_or(kind);
        self.get(kind).and_then(|kind| kind.noun).unwrap_or(singular)
    }

    pub(crate) fn is_hidden(&self, kind: &str) -> bool {
        self.hidden.contains(&kind)
    }

    /// Returns whether the components include this resource if it exists. A name with braces is a template.
    pub(crate) fn is_always_listed(&self, id: &ResourceId) -> bool {
        self.get(&id.kind).is_some_and(|kind| kind.is_always_listed)
            && !id.name.contains(['{', '*', ':'])
            && !self.unlisted_suffixes.iter().any(|suffix| id.name.ends_with(*suffix))
    }

    /// Returns the source and the own name of a resource whose kind is [reading](ResourceKind::reading).
    pub(crate) fn reader<'a>(&self, id: &'a ResourceId) -> Option<(ResourceId, &'a str)> {
        let source_kind = self.get(&id.kind)?.source_kind?;
        let (source, name) = id.name.split_once('/')?;
        Some((ResourceId::new(source_kind, source), name))
    }
}

#[cfg(test)]
pub(crate) mod examples {
    use super::{Kinds, ResourceKind};
    use crate::address::link;

    /// Returns declarations like those of the subsystems.
    pub(crate) fn kinds() -> Kinds {
        let groups = ResourceKind::new("groups").reading("topics").with_link(|name| {
            let (topic, name) = name.split_once('/')?;
            Some(link("group", &[("topic", topic), ("name", name)]))
        });

        let mut kinds = crate::pages::base().kinds;
        kinds.resources.extend([
            groups,
            ResourceKind::new("queues").reading("topics"),
            ResourceKind::new("topics").always_listed(),
            ResourceKind::new("deployments").always_listed(),
            ResourceKind::new("routes").with_link(|name| Some(link("route", &[("name", name)]))),
        ]);
        kinds
    }
}
