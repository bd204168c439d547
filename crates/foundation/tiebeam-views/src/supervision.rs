//! The supervision tree of a node.

use std::collections::{BTreeMap, BTreeSet};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::actor::ActorView;

/// A child of a supervisor. The sums cover its process and all actors below it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SupervisedView {
    /// The pid of its supervisor.
    pub supervisor: String,
    /// Its id within the supervisor.
    pub id: String,
    /// Its pid, if it runs.
    pub pid: Option<String>,
    /// Its state: `running`, `failing` in a crash loop, `stuck` in its start, `restarting` or `stopped`.
    pub state: String,
    /// The sum of restarts.
    pub restarts: u64,
    /// When it last failed, in milliseconds since 1970.
    pub last_failure_at_ms: Option<i64>,
    /// Why it last failed.
    pub last_failure: Option<String>,
    /// The number of actors.
    pub actors: u64,
    /// The sum of queued messages.
    pub queue_len: u64,
    /// The sum of the time spent in handlers. One actor that is never idle counts as 100.
    pub busy_percent: u64,
}

/// A line of a node's tree: an actor, a child of a supervisor that doesn't run, or both at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TreeLine<'a> {
    /// The number of actors above it.
    pub depth: usize,
    /// The actor, unless it is a child that doesn't run.
    pub actor: Option<&'a ActorView>,
    /// Its state, restarts and load as the child of a supervisor; `None` if it has no supervisor.
    pub child: Option<&'a SupervisedView>,
}

impl<'a> TreeLine<'a> {
    /// Returns its id within its supervisor, and then its other registered names.
    #[must_use]
    pub fn names(&self) -> Vec<&'a str> {
        let id = self.child.map(|child| child.id.as_str());
        let registered = self.actor.into_iter().flat_map(|actor| &actor.names).map(String::as_str);
        id.into_iter().chain(registered.filter(|name| Some(*name) != id)).collect()
    }
}

/// Puts each actor below the one that started it. The children of a supervisor keep their order when they restart.
/// Actors whose parent isn't among `actors` are at the top.
#[must_use]
pub fn actor_tree<'a>(actors: &'a [ActorView], children: &'a [SupervisedView]) -> Vec<TreeLine<'a>> {
    let by_pid: BTreeMap<&str, &ActorView> = actors.iter().map(|actor| (actor.pid.as_str(), actor)).collect();

    let mut below: BTreeMap<Option<&str>, Vec<TreeLine<'a>>> = BTreeMap::new();
    let mut placed = BTreeSet::new();
    for child in children.iter().filter(|child| by_pid.contains_key(child.supervisor.as_str())) {
        let actor = child.pid.as_deref().and_then(|pid| by_pid.get(pid)).copied();
        placed.extend(actor.map(|actor| actor.pid.as_str()));
        below.entry(Some(&child.supervisor)).or_default().push(TreeLine { depth: 0, actor, child: Some(child) });
    }
    for actor in actors.iter().filter(|actor| !placed.contains(actor.pid.as_str())) {
        let parent = actor.parent.as_deref().filter(|parent| by_pid.contains_key(parent) && *parent != actor.pid);
        below.entry(parent).or_default().push(TreeLine { depth: 0, actor: Some(actor), child: None });
    }

    let mut open = below.remove(&None).unwrap_or_default();
    let mut lines = Vec::new();
    open.reverse();
    while let Some(line) = open.pop() {
        // Removed, so that a wrong parent can't cause a cycle.
        let next = line.actor.and_then(|actor| below.remove(&Some(actor.pid.as_str()))).unwrap_or_default();
        open.extend(next.into_iter().rev().map(|next| TreeLine { depth: line.depth + 1, ..next }));
        lines.push(line);
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    fn actor(pid: &str, parent: &str) -> ActorView {
        ActorView {
            pid: pid.to_owned(),
            parent: (!parent.is_empty()).then(|| parent.to_owned()),
            names: Vec::new(),
            kind: String::new(),
            status: String::new(),
            queue_len: 0,
            handled: 0,
            refused: 0,
            dropped: 0,
            handling: None,
            ties: None,
        }
    }

    fn child(id: &str, pid: Option<&str>) -> SupervisedView {
        SupervisedView {
            supervisor: "1".to_owned(),
            id: id.to_owned(),
            pid: pid.map(str::to_owned),
            state: String::new(),
            restarts: 0,
            last_failure_at_ms: None,
            last_failure: None,
            actors: 0,
            queue_len: 0,
            busy_percent: 0,
        }
    }

    fn outline(actors: &[(&str, &str)], children: &[SupervisedView]) -> Vec<String> {
        let actors: Vec<ActorView> = actors.iter().map(|(pid, parent)| actor(pid, parent)).collect();
        let text = |line: TreeLine<'_>| {
            let pid = line.actor.map_or("-", |actor| &actor.pid);
            let id = line.child.map_or("", |child| &child.id);
            format!("{}{pid}{id}", " ".repeat(line.depth))
        };
        actor_tree(&actors, children).into_iter().map(text).collect()
    }

    /// Fails if an actor is missing, or below another one than its parent.
    #[test]
    fn actors_are_listed_below_their_parents() {
        let actors = [("1", ""), ("2", "1"), ("3", "gone"), ("4", "1"), ("5", "2"), ("6", "6")];
        assert_eq!(outline(&actors, &[]), ["1", " 2", "  5", " 4", "3", "6"]);
    }

    #[test]
    fn children_keep_their_order_after_a_restart_and_while_they_are_down() {
        let children = [child("a", Some("9")), child("b", None), child("c", Some("3"))];
        let actors = [("1", ""), ("3", "1"), ("4", "3"), ("9", "1")];
        assert_eq!(outline(&actors, &children), ["1", " 9a", " -b", " 3c", "  4"]);
    }
}
