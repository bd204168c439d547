//! The actors of a node: the supervision tree with its mailboxes, the busiest ones, and one with its links.

use std::collections::BTreeMap;
use std::time::Duration;

use maud::{Html, html};
use tiebeam_actor::{Pid, Rank};
use tiebeam_api::{ActorTies, ActorView, ClusterView, CrashView, SupervisedView, TreeLine, actor_tree};
use tiebeam_cluster::inspect::InspectError;

use crate::address::{Address, link};
use crate::context::Context;
use crate::elements::{Nodes, Tone, copy_button, count, empty, excerpt, grouped, pager, state, time, unknown};
use crate::page_error::PageError;
use crate::view::View;

/// The maximum number of children of an actor in the tree. The actor's own page lists more.
const CHILDREN_MAX: usize = 25;

/// The maximum number of actors in the list of the busiest.
const BUSIEST_MAX: u32 = 50;

/// How long the busiest actors are observed.
const SAMPLE_TIME: Duration = Duration::from_millis(500);

/// Queues from this length on are marked, since a mailbox that grows is the first sign of an overload.
const LONG_QUEUE: u64 = 100;

/// How many messages and signals a trace shows.
const TRACED_MAX: usize = 50;

/// The maximum number of links, monitors or children of an actor that its page lists.
const RELATED_ACTORS_MAX: usize = 200;

pub(super) async fn list(context: &Context, address: &Address) -> Result<View, PageError> {
    let name = address.get("node");
    let no_node = || PageError::NotFound(format!("there is no node {:?}", name.unwrap_or_default()));
    let node = context.source().member(name)?.ok_or_else(no_node)?;
    let inspect = context.source().actors();

    if address.get("by") == Some("crashes") {
        let crashes = inspect.crashes(node).await.map_err(|error| page_error(&error))?;
        return Ok(render_crashes(address, &context.source().cluster().await, node.0, &crashes));
    }

    let rank = match address.get("by") {
        None | Some("tree") => None,
        Some("handled") => Some(Rank::Handled),
        Some("queue") => Some(Rank::QueueLen),
        Some(other) => {
            return Err(PageError::Invalid(format!("by is {other:?}, expected tree, handled, queue or crashes")));
        }
    };
    let actors = match rank {
        Some(rank) => inspect.busiest(node, SAMPLE_TIME, rank, BUSIEST_MAX).await,
        None => inspect.list(node, address.get("after").map(parse).transpose()?).await,
    };
    let actors = actors.map_err(|error| page_error(&error))?;

    // A node with an older program can't tell, and its tree has no sums.
    let children = inspect.supervised(node).await.unwrap_or_default();
    let members = context.source().cluster().await;
    Ok(render(address, &members, node.0, (&actors, &children), rank.is_none()))
}

fn render(
    address: &Address,
    members: &ClusterView,
    node: u64,
    (actors, children): (&[ActorView], &[SupervisedView]),
    is_tree: bool,
) -> View {
    let title = format!("Actors of {}", Nodes(members).name(node));
    let search = address.get("search").unwrap_or_default().to_lowercase();

    let by_pid: BTreeMap<&str, &SupervisedView> =
        children.iter().filter_map(|child| Some((child.pid.as_deref()?, child))).collect();
    let wanted = |index: usize| {
        let actor = &actors[index];
        let ActorView { kind, pid, names, .. } = actor;
        let child = by_pid.get(pid.as_str()).copied();
        let mut texts = [kind, pid].into_iter().chain(names).chain(child.map(|child| &child.id));
        let line = TreeLine { depth: 0, actor: Some(actor), child };
        texts.any(|text| text.to_lowercase().contains(&search)).then_some(Row::Line(line))
    };
    let rows: Vec<Row<'_>> = if is_tree && search.is_empty() {
        tree(actors, children)
    } else {
        (0..actors.len()).filter_map(wanted).collect()
    };

    // A full page isn't the last one.
    let is_full = is_tree && actors.len() >= tiebeam_cluster::inspect::ACTORS_MAX as usize;
    let next = actors.last().filter(|_| is_full).map(|last| address.with(&[("after", &last.pid)]));
    let first = address.get("after").map(|_| address.with(&[("after", "")]));

    View::new("actors", title).part("filter", filter(address, members, node)).part(
        "actors",
        html! {
            @if rows.is_empty() { (empty("No actor matches", "Search for a part of a type, a name or a pid.")) }
            @else { (table(&rows)) }
            (pager(first, next))
        },
    )
}

fn render_crashes(address: &Address, members: &ClusterView, node: u64, crashes: &[CrashView]) -> View {
    let search = address.get("search").unwrap_or_default().to_lowercase();
    let is_wanted = |crash: &&CrashView| {
        let texts = [&crash.kind, &crash.pid, &crash.reason].into_iter().chain(&crash.names);
        search.is_empty() || texts.into_iter().any(|text| text.to_lowercase().contains(&search))
    };
    let rows: Vec<&CrashView> = crashes.iter().filter(is_wanted).collect();

    let table = html! {
        @if rows.is_empty() { (empty("No crashes", "Actors of this node that end with a panic or an error appear here.")) }
        @else { div.scroll { table {
            thead { tr { th { "Time" } th { "Actor" } th { "Name" } th { "Pid" } th { "Reason" } th { "Last message" } th.n { "Queue" } th { "State" } } }
            tbody { @for crash in rows { tr data-key=(crash.pid) {
                td { (time(crash.at_ms)) }
                td title=(crash.kind) { (short_type_name(&crash.kind)) }
                td { (crash.names.join(", ")) }
                td.w.mono { (crash.pid) }
                td.bad { (crash.reason) }
                td title=[crash.handling.as_deref()] { @if let Some(message) = &crash.handling { (short_type_name(message)) } }
                td.n { (count(crash.queue_len)) }
                td { @if let Some(state) = &crash.state { details data-key="state" { summary.mono { (excerpt(state)) } pre { (state) } } } }
            } } }
        } } }
    };

    View::new("actors", format!("Crashes of {}", Nodes(members).name(node)))
        .part("filter", filter(address, members, node))
        .part("actors", table)
}

fn filter(address: &Address, members: &ClusterView, node: u64) -> Html {
    let by = address.get("by").unwrap_or("tree");
    html! {
        nav.tabs aria-label="Order" {
            @for (order, name) in [("tree", "Supervision tree"), ("handled", "Busiest"), ("queue", "Longest queues"), ("crashes", "Crashes")] {
                a href=(address.with(&[("by", order), ("after", "")])) aria-current=[(order == by).then_some("true")] { (name) }
            }
        }
        form.filter {
            label { "Node" select name="node" { @for member in &members.members {
                option value=(member.name) selected[member.id == node] { (member.name) }
            } } }
            label { "Type, name or pid" input type="search" name="search" value=(address.get("search").unwrap_or_default()); }
            input type="hidden" name="by" value=(by);
            button { "Show" }
        }
    }
}

/// A line of the tree.
#[derive(Debug)]
enum Row<'a> {
    /// An actor, or a child that doesn't run.
    Line(TreeLine<'a>),
    /// Children that are left out: how deep, how many, and the pid of their parent.
    More(usize, usize, &'a str),
}

/// Returns the tree, with at most [`CHILDREN_MAX`] actors below each. A supervisor's named children are all shown.
fn tree<'a>(actors: &'a [ActorView], children: &'a [SupervisedView]) -> Vec<Row<'a>> {
    let mut rows = Vec::new();
    let mut counts = BTreeMap::<&str, usize>::new();
    // The depth of the actor that is left out with all below it.
    let mut skipped = None;
    for line in actor_tree(actors, children) {
        if skipped.is_some_and(|depth| line.depth > depth) {
            continue;
        }
        skipped = None;

        let is_counted = line.depth > 0 && line.child.is_none();
        let Some(parent) = line.actor.filter(|_| is_counted).and_then(|actor| actor.parent.as_deref()) else {
            rows.push(Row::Line(line));
            continue;
        };

        let count = counts.entry(parent).or_default();
        *count += 1;
        if *count <= CHILDREN_MAX {
            rows.push(Row::Line(line));
            continue;
        }

        if *count > CHILDREN_MAX + 1 {
            rows.pop();
        }
        rows.push(Row::More(line.depth, *count - CHILDREN_MAX, parent));
        skipped = Some(line.depth);
    }
    rows
}

fn table(rows: &[Row<'_>]) -> Html {
    html! {
        div.scroll { table {
            thead { tr { th { "Actor" } th { "Name" } th { "State" } th.n { "Queue" } th.n { "Busy" }
                         th.n { "Restarts" } th.n { "Handled" } th.n { "Refused" }
                         th.n { "Dropped" } } }
            tbody { @for row in rows { @match row {
                Row::More(depth, more, parent) => tr data-key={ "more-" (parent) } {
                    td.(indent(*depth)) colspan="9" { a href=(actor_link(parent)) { (grouped(*more as u64)) " more" } }
                }
                Row::Line(line) => (table_row(line)),
            } } }
        } }
    }
}

/// Renders a line. For the child of a supervisor, queue, busyness and restarts include all actors below it.
fn table_row(line: &TreeLine<'_>) -> Html {
    let TreeLine { depth, actor, child } = *line;
    let key = actor.map(|actor| actor.pid.clone());
    let key = key.or_else(|| child.map(|child| format!("{}/{}", child.supervisor, child.id)));
    let queue_len = child.map(|child| child.queue_len).or_else(|| actor.map(|actor| actor.queue_len)).unwrap_or(0);

    html! {
        tr data-key=[key] {
            td.(indent(depth)) { @if let Some(actor) = actor {
                a href=(actor_link(&actor.pid)) title=(actor.kind) { (short_type_name(&actor.kind)) }
                div.soft.mono { (actor.pid) }
            } @else { (unknown()) } }
            td { (line.names().join(", ")) }
            td { @match (child.filter(|child| child.state != "running"), actor) {
                (Some(child), _) => (state(if child.state == "stopped" { Tone::Neutral } else { Tone::Warning }, &child.state)),
                (None, Some(actor)) => (status(actor)),
                (None, None) => (unknown()),
            } (notes(line)) }
            td.n.(if queue_len >= LONG_QUEUE { "bad" } else { "" }) { (count(queue_len)) }
            td.n { @if let Some(child) = child { (child.busy_percent) " %" } }
            td.n { @if let Some(child) = child { (count(child.restarts)) } }
            @for number in [actor.map(|actor| actor.handled), actor.map(|actor| actor.refused), actor.map(|actor| actor.dropped)] {
                td.n { @if let Some(number) = number { (count(number)) } }
            }
        }
    }
}

/// Renders the message that an actor handles, and its last failure.
fn notes(line: &TreeLine<'_>) -> Html {
    let handling = line.actor.and_then(|actor| actor.handling.as_deref());
    let failure = line.child.and_then(|child| child.last_failure_at_ms.zip(child.last_failure.as_ref()));
    html! {
        @if let Some(message) = handling { div.soft title=(message) { (short_type_name(message)) } }
        @if let Some((at_ms, reason)) = failure {
            div { "Last failure " (time(at_ms)) " " span.bad title=(reason) { (excerpt(reason)) } }
        }
    }
}

fn indent(depth: usize) -> String {
    format!("indent-{}", depth.min(5))
}

fn status(actor: &ActorView) -> Html {
    let tone = match actor.status.as_str() {
        "waiting" => Tone::Neutral,
        "suspended" => Tone::Warning,
        _ => Tone::Busy,
    };
    state(tone, &actor.status)
}

/// Returns the last two parts of a type's path without generic arguments: `client::Watcher` for
/// `tiebeam_kv_client::client::Watcher<a::B>`. The tooltip shows the full path.
fn short_type_name(path: &str) -> &str {
    let path = &path[..path.find('<').unwrap_or(path.len())];
    let start = path.rmatch_indices("::").nth(1).map_or(0, |(at, _)| at + 2);
    &path[start..]
}

fn actor_link(pid: &str) -> String {
    link("actor", &[("pid", pid)])
}

pub(super) async fn detail(context: &Context, address: &Address) -> Result<View, PageError> {
    let pid = parse(address.require("pid")?)?;
    let inspect = context.source().actors();
    let actor = inspect.info(pid).await.map_err(|error| page_error(&error))?;
    // Some actors don't report their state, and a busy one may not answer in time.
    let state = inspect.state(pid).await.ok().flatten();
    Ok(render_detail(&actor, state.as_deref()))
}

fn render_detail(actor: &ActorView, state: Option<&str>) -> View {
    let none = ActorTies::default();
    let ties = actor.ties.as_ref().unwrap_or(&none);
    let facts = html! {
        dl.facts {
            dt { "Type" } dd.mono { (actor.kind) }
            dt { "Pid" } dd { code { (actor.pid) } " " (copy_button()) }
            dt { "Names" } dd { @if actor.names.is_empty() { (unknown()) } @else { (actor.names.join(", ")) } }
            dt { "State" } dd { (status(actor)) @if let Some(message) = &actor.handling { ", handling " code { (message) } } }
            dt { "Started by" } dd { @if let Some(parent) = &actor.parent { (pids(std::slice::from_ref(parent))) } @else { (unknown()) } }
            dt { "Messages" } dd { (grouped(actor.queue_len)) " waiting, " (grouped(actor.handled)) " handled, " (grouped(actor.refused))
                                   " refused, " (grouped(actor.dropped)) " dropped" }
            dt { "Traps exits" } dd { (if ties.traps_exit { "yes" } else { "no" }) }
            dt { "Links" } dd { (pids(&ties.links)) }
            dt { "Monitors" } dd { (pids(&ties.monitors)) }
            dt { "Monitored by" } dd { (pids(&ties.monitored_by)) }
        }
    };

    let children = html! {
        @if !ties.children.is_empty() {
            h2 { "Children" }
            div.scroll { table {
                thead { tr { th { "Id" } th { "Pid" } th { "Restart" } } }
                tbody { @for child in ties.children.iter().take(RELATED_ACTORS_MAX) { tr data-key=(child.id) {
                    td { (child.id) }
                    td.mono { @if let Some(pid) = &child.pid { a href=(actor_link(pid)) { (pid) } } @else { "not running" } }
                    td { (child.restart) }
                } } }
            } }
            @if ties.children.len() > RELATED_ACTORS_MAX { p.soft { (ties.children.len() - RELATED_ACTORS_MAX) " more" } }
        }
    };

    let state = html! { @if let Some(state) = state { h2 { "Reported state" } pre tabindex="0" { (state) } } };
    View::new("actors", short_type_name(&actor.kind))
        .part("facts", facts)
        .part("children", children)
        .part("state", state)
        .part("trace", trace(&actor.pid))
}

/// The script of the page fills the table, since a trace is a stream.
fn trace(pid: &str) -> Html {
    let source = format!("api/actors/{pid}/trace?events={TRACED_MAX}");
    html! {
        div.trace data-trace=(source) hidden {
            h2 { "Trace" }
            p { button type="button" { "Show the next " (TRACED_MAX) " messages" } }
            table { thead { tr { th.n { "Elapsed" } th { "Event" } th { "Details" } } } tbody data-keep {} }
        }
    }
}

fn pids(pids: &[String]) -> Html {
    html! {
        @if pids.is_empty() { (unknown()) }
        @for pid in pids.iter().take(RELATED_ACTORS_MAX) { a.mono href=(actor_link(pid)) { (pid) } " " }
        @if pids.len() > RELATED_ACTORS_MAX { "and " (pids.len() - RELATED_ACTORS_MAX) " more" }
    }
}

fn parse(pid: &str) -> Result<Pid, PageError> {
    pid.parse().map_err(|error: tiebeam_actor::ParsePidError| PageError::Invalid(error.to_string()))
}

fn page_error(error: &InspectError) -> PageError {
    match error {
        InspectError::NoProc(_) => PageError::NotFound(error.to_string()),
        _ => PageError::unavailable(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn actor(serial: u64, parent: Option<u64>) -> ActorView {
        ActorView {
            pid: format!("n1.i3.{serial}"),
            parent: parent.map(|serial| format!("n1.i3.{serial}")),
            names: Vec::new(),
            kind: "app::orders::Billing<a::B>".to_owned(),
            status: "waiting".to_owned(),
            queue_len: 0,
            handled: 7,
            refused: 0,
            dropped: 0,
            handling: None,
            ties: None,
        }
    }

    /// Fails if an actor gets lost in the tree, or if its children aren't below it.
    #[test]
    fn children_are_below_their_parent() {
        let mut actors = vec![actor(1, None), actor(2, Some(1)), actor(3, None), actor(4, Some(2)), actor(5, Some(99))];
        actors.extend((10..40).map(|serial| actor(serial, Some(3))));
        let rows = tree(&actors, &[]);
        let shown: Vec<_> = rows
            .iter()
            .map(|row| match row {
                Row::Line(line) => format!("{} {}", line.depth, line.actor.expect("all run").pid),
                Row::More(depth, more, parent) => format!("{depth} {more} of {parent}"),
            })
            .collect();
        assert_eq!(shown[..5], ["0 n1.i3.1", "1 n1.i3.2", "2 n1.i3.4", "0 n1.i3.3", "1 n1.i3.10"]);
        assert_eq!(shown[3 + 1 + CHILDREN_MAX..], ["1 5 of n1.i3.3", "0 n1.i3.5"]);
        assert_eq!(tree(&[actor(1, Some(1))], &[]).len(), 1);
    }

    #[test]
    fn types_are_shortened() {
        assert_eq!(short_type_name("app::orders::Billing<a::B>"), "orders::Billing");
        assert_eq!([short_type_name("a::B"), short_type_name("B")], ["a::B", "B"]);
    }

    /// Fails if the name of a message or an actor can add elements to the page.
    #[test]
    fn search_finds_names_and_they_are_escaped() {
        let named = ActorView { names: vec!["<i>Ada".to_owned()], ..actor(1, None) };
        let members = ClusterView::default();
        let page = |search: &str| {
            let uri = format!("/actors?search={search}").parse().expect("the address is valid");
            let view = render(&Address::new("actors", &uri), &members, 1, (std::slice::from_ref(&named), &[]), true);
            view.parts[1].html.to_string()
        };
        assert!(page("ada").contains("&lt;i&gt;Ada"));
        assert!(page("bob").contains("No actor matches"));
    }
}
