//! Prints a node's actors as a tree, with the restarts and the load of each supervisor's children.

use anyhow::Result;
use serde::Serialize;
use tiebeam_api::{ActorView, SupervisedView, TreeLine, actor_tree};

use super::{print_line, strip_paths};
use crate::output::{Output, cells, table};

/// The number of characters of a failure that the table shows.
const FAILURE_CHARS_MAX: usize = 60;

/// A line of JSON: an actor, with its state, restarts and load as the child of a supervisor.
#[derive(Serialize)]
struct JsonLine<'a> {
    #[serde(flatten)]
    actor: &'a ActorView,
    supervised: Option<&'a SupervisedView>,
    /// Its children that don't run, and so have no line of their own.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    children_down: Vec<&'a SupervisedView>,
}

pub(super) fn print(actors: &[ActorView], children: &[SupervisedView], output: Output) -> Result<()> {
    let lines = actor_tree(actors, children);
    if output == Output::Json {
        let down: Vec<&SupervisedView> =
            lines.iter().filter(|line| line.actor.is_none()).filter_map(|line| line.child).collect();
        return lines.iter().filter_map(|line| Some((line.actor?, line.child))).try_for_each(|(actor, supervised)| {
            let children_down = down.iter().copied().filter(|child| child.supervisor == actor.pid).collect();
            print_line(&serde_json::to_string(&JsonLine { actor, supervised, children_down })?)
        });
    }
    let mut table =
        table(&["actor", "name", "kind", "status", "queue", "handled", "handles", "busy", "restarts", "last failure"]);
    table.add_rows(lines.iter().map(|line| cells(row(line))));
    print_line(&table.to_string())
}

/// Describes a line. For the child of a supervisor, queue, busyness and restarts include all actors below it.
fn row(line: &TreeLine<'_>) -> [String; 10] {
    let TreeLine { depth, actor, child } = *line;
    let of_actor = |text: fn(&ActorView) -> String| actor.map(text).unwrap_or_default();
    let of_child = |text: fn(&SupervisedView) -> String| child.map(text).unwrap_or_default();
    let indent = "  ".repeat(depth);

    [
        format!("{indent}{}", actor.map_or("-", |actor| &actor.pid)),
        format!("{indent}{}", line.names().join(" ")),
        of_actor(|actor| strip_paths(&actor.kind)),
        match child.filter(|child| child.state != "running") {
            Some(child) => child.state.clone(),
            None => of_actor(|actor| actor.status.clone()),
        },
        child.map_or_else(|| of_actor(|actor| actor.queue_len.to_string()), |child| child.queue_len.to_string()),
        of_actor(|actor| actor.handled.to_string()),
        of_actor(|actor| actor.handling.as_deref().map(strip_paths).unwrap_or_default()),
        of_child(|child| format!("{} %", child.busy_percent)),
        of_child(|child| child.restarts.to_string()),
        of_child(last_failure),
    ]
}

fn last_failure(child: &SupervisedView) -> String {
    let (Some(at_ms), Some(reason)) = (child.last_failure_at_ms, &child.last_failure) else { return String::new() };
    let reason: String = reason.lines().next().unwrap_or_default().chars().take(FAILURE_CHARS_MAX).collect();
    format!("{} {reason}", tiebeam_units::format_timestamp(at_ms))
}
