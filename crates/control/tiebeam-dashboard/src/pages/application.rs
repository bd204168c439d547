//! The application: which resource feeds which, with rates, backlogs and problems.

mod drawing;
mod graph;

use std::time::Duration;

use futures::future::{BoxFuture, join, join_all};
use maud::{Html, html};
use tiebeam_api::operations::ListReferences;
use tiebeam_api::problems::ClusterProblem;

use self::graph::Graph;
use crate::address::Address;
use crate::context::Context;
use crate::elements::{Tone, empty, finding, grouped};
use crate::kinds::Kinds;
use crate::page_error::PageError;
use crate::view::View;
use crate::{problems, resource};

/// The maximum number of resources that are drawn. Flows with problems come first, and a search finds the others.
const BOXES_MAX: usize = 300;

/// How long the page waits for each kind. In an incident, it draws the kinds that answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(8);

pub(super) async fn view(context: &Context, address: &Address) -> View {
    let ((graph, gaps), list) = join(read(context), context.source().problems()).await;
    let kinds = &context.pages.kinds;
    let search = address.get("search").unwrap_or_default();
    let focus = address.get("kind").zip(address.get("name"));
    let graph = graph
        .around(|id| focus.map_or_else(|| id.name.contains(search), |(kind, name)| id.kind == kind && id.name == name));
    let mut found = list.problems.clone();
    found.retain(|problem| graph.has(problem, kinds));
    let filter = html! {
        (resource::search_form(search))
        @if let Some((_, name)) = focus { p { "This is the flow through " b { (name) } ". " a href="application" { "Show all" } } }
    };
    View::new("application", "Application")
        .part("filter", filter)
        .part("gaps", html! { @for gap in &gaps { (gap) } })
        .part("flows", flows(&graph, &found, kinds))
        .part(
            "problems",
            html! { @if !found.is_empty() { h2 { "Problems" } (problems::list(&found, context.role, kinds)) } },
        )
}

/// Returns all resources with their references, and a warning for each part that is missing.
async fn read(context: &Context) -> (Graph, Vec<Html>) {
    let mut lists = Vec::new();
    for page in context.pages.iter() {
        if let Some(components) = &page.components {
            lists.push(or_warning(page.name, components(context)));
        }
    }
    let references = or_warning("arrows", context.ask(ListReferences::new()));
    let (lists, (references, gap)) = join(join_all(lists), references).await;
    let mut gaps = Vec::from_iter(gap);
    let mut components = Vec::new();
    for (list, gap) in lists {
        components.extend(list);
        gaps.extend(gap);
    }
    let references = references.into_iter().map(|reference| (reference.from, reference.relation, reference.to));
    (Graph::new(components, references.collect(), &context.pages.kinds), gaps)
}

async fn or_warning<T>(noun: &str, list: BoxFuture<'_, Result<Vec<T>, PageError>>) -> (Vec<T>, Option<Html>) {
    let reason = match tiebeam_world::timeout(ANSWER_TIMEOUT, list).await {
        Ok(Ok(items)) => return (items, None),
        Ok(Err(error)) => error.to_string(),
        Err(_) => format!("no answer within {} s", ANSWER_TIMEOUT.as_secs()),
    };
    (Vec::new(), Some(finding(Tone::Warning, "incomplete", &format!("The {noun} can't be read now"), reason)))
}

/// Draws each set of connected resources. Those with problems come first, so that the limit doesn't hide them.
fn flows(graph: &Graph, found: &[ClusterProblem], kinds: &Kinds) -> Html {
    if graph.components.is_empty() {
        return empty("No resources", html! { code { "tiebeam apply PATH" } " creates those of an application." });
    }

    let mut parts = graph.connected_parts();
    parts
        .sort_by_cached_key(|part| (!found.iter().any(|problem| part.has(problem, kinds)), part.components.len() == 1));

    let mut room = BOXES_MAX;
    let mut connected = Vec::new();
    let mut single = Vec::new();
    for part in &parts {
        let drawings = if part.components.len() == 1 { &mut single } else { &mut connected };
        drawings.push(drawing::draw(&part.truncated(room), found, kinds));
        room = room.saturating_sub(part.components.len());
        if room == 0 {
            break;
        }
    }

    let omitted = graph.components.len().saturating_sub(BOXES_MAX) as u64;
    html! {
        @if omitted > 0 { p.warning { (grouped(omitted)) " more resources aren't drawn. Search for a name to see its flow." } }
        @for svg in &connected { div.graph.application tabindex="0" { (svg) } }
        @if !single.is_empty() { h2 { "Not connected" } div.graph.application.single { @for svg in &single { (svg) } } }
    }
}

#[cfg(test)]
mod tests {
    use tiebeam_api::problems::{Area, ProblemType};

    use super::*;
    use crate::component::Component;
    use crate::kinds::examples::kinds;

    #[test]
    fn resource_with_a_problem_is_drawn_among_ten_thousand() {
        let mut components: Vec<_> = (0..9_999).map(|number| Component::new("topics", &format!("t{number}"))).collect();
        components.push(Component::new("routes", "<b>").rate(Some(&12.0), "sent").count(Some(4_000), "waiting"));
        let failing = ProblemType::critical("route_failing", "route", Area::Topics).of("<b>", "<b> fails", "");
        let html = flows(&Graph::new(components, Vec::new(), &kinds()), &[failing], &kinds()).into_string();
        for text in ["route?name=%3Cb%3E", "12 sent/s", "4,000 waiting", "route failing", "9,700 more"] {
            assert!(html.contains(text), "{text}");
        }
        assert_eq!((html.matches("<rect").count(), html.contains("<b>")), (BOXES_MAX, false));
    }
}
