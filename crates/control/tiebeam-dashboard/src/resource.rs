//! The parts that the pages of all kinds of resources share. Kinds are in the plural, as in the files of an
//! application.

use maud::{Html, html};
use tiebeam_api::Operation;
use tiebeam_api::operations::ListReferences;
use tiebeam_api::problems::ClusterProblem;

use crate::address::{Address, link};
use crate::context::{Context, OPTIONAL_TIMEOUT};
use crate::elements::{Tone, data, empty, finding, pager};
use crate::form::Fields;
use crate::ordered_json::OrderedJson;
use crate::page_error::PageError;
use crate::view::View;
use crate::{problems, secrets};

/// The notice after a resource was created or changed.
pub const STORED: &str = "resource-stored";
/// The notice after a resource was deleted.
pub const DELETED: &str = "resource-deleted";
/// The notice after dead letters were redriven.
pub const REDRIVEN: &str = "resource-redriven";
/// The notice after dead letters were discarded.
pub const DISCARDED: &str = "resource-discarded";

pub(crate) const NOTICES: &[(&str, &str)] = &[
    (STORED, "The change is stored."),
    (DELETED, "The resource was deleted."),
    (REDRIVEN, "The dead letters are being delivered again."),
    (DISCARDED, "The dead letters are discarded."),
];

/// The maximum number of resources on a page of a list.
const ROWS_MAX: usize = 100;

/// Begins the page of a resource with its problems. The page of its list has the name `kind`.
pub async fn view(context: &Context, kind: &'static str, name: &str) -> View {
    View::of(kind, name).part("problems", problems_of(context, kind, name).await)
}

/// Lists the problems of a resource.
pub async fn problems_of(context: &Context, kind: &str, name: &str) -> Html {
    problems_where(context, |problem| context.pages.kinds.concerns(problem, kind, name)).await
}

/// Lists some of the cluster's problems; nothing if there are none.
pub async fn problems_where(context: &Context, selects: impl Fn(&ClusterProblem) -> bool) -> Html {
    let Ok(all) = tiebeam_world::timeout(OPTIONAL_TIMEOUT, context.source().problems()).await else {
        return finding(
            Tone::Warning,
            "unknown",
            "The checks haven't answered",
            html! { a href="./" { "The first page waits for them." } },
        );
    };
    let found: Vec<_> = all.problems.iter().filter(|problem| selects(problem)).cloned().collect();
    html! { @if !found.is_empty() { (problems::list(&found, context.role, &context.pages.kinds)) } }
}

/// Shows the spec that `operation` returns, or why the user doesn't get it.
pub async fn spec<O: Operation>(context: &Context, address: &Address, operation: O) -> Html {
    let role = O::DECLARATION.role;
    let content = match context.run(operation).await {
        Ok(json) => masked_json(address, &json),
        Err(PageError::Forbidden(_)) => html! { p.soft { "The spec needs the role " (role.as_str()) "." } },
        Err(error) => html! { p.problem { (error) } },
    };
    html! { h2 { "Spec" } (content) }
}

fn masked_json(address: &Address, json: &[u8]) -> Html {
    let Ok(mut spec) = serde_json::from_slice::<OrderedJson>(json) else {
        return html! { p.problem { "The spec is nested too deeply for this page." } };
    };
    let has_secrets = secrets::mask_spec(&mut spec);
    let masked = serde_json::to_vec(&spec).unwrap_or_default();
    let shown = if secrets::are_revealed(address) { json } else { masked.as_slice() };
    html! { @if has_secrets { (secrets::toggle(address)) } (data(shown)) }
}

/// Renders the end of a form that deletes a resource which others may use. Its handler calls [`check_unused`].
pub fn delete_button(noun: &str) -> Html {
    html! {
        label { input type="checkbox" name="force"; " even if other resources use it" }
        button.danger { "Delete this " (noun) }
    }
}

/// Names the resources that use this one in an error, unless the form insists on the deletion.
pub async fn check_unused(context: &Context, fields: &Fields, kind: &str, name: &str) -> Result<(), PageError> {
    if fields.text("force").is_some() {
        return Ok(());
    }
    let references = context.ask(ListReferences::new().kind(kind).name(name)).await?;
    let users: Vec<_> = references.iter().map(|reference| reference.from.to_string()).collect();
    if users.is_empty() {
        return Ok(());
    }
    let hint = "change or delete those first, or go back and tick the box";
    Err(PageError::Conflict(format!("{kind}/{name} is used by {}; hint: {hint}", users.join(", "))))
}

/// As [`ResourceKind::name_link`](crate::ResourceKind::name_link), for a kind of any subsystem.
pub fn name_link(context: &Context, kind: &str, name: &str) -> Html {
    html! { @if let Some(kind) = context.pages.kinds.get(kind) { (kind.name_link(name)) } @else { (name) } }
}

/// Renders a row of `dl.facts` that links to the resource's part of the application.
pub fn data_flow(kind: &str, name: &str) -> Html {
    let to = link("application", &[("kind", kind), ("name", name)]);
    html! { dt { "Data flow" } dd { a href=(to) { "Show in the application" } } }
}

/// Renders a search field, the `table` of a page of the items whose `name` matches, and the links to other pages.
pub fn listing<T>(
    address: &Address,
    mut items: Vec<T>,
    name: impl Fn(&T) -> String,
    table: impl FnOnce(&[T]) -> Html,
) -> Result<Html, PageError> {
    let search = address.get("search").unwrap_or_default();
    items.retain(|item| name(item).contains(search));
    let skipped = address.number::<usize>("skip")?.unwrap_or(0).min(items.len());
    let end = (skipped + ROWS_MAX).min(items.len());
    let first = (skipped > 0).then(|| address.with(&[("skip", "")]));
    let next = (end < items.len()).then(|| address.with(&[("skip", &end.to_string())]));
    Ok(html! {
        (search_form(search))
        @if items.is_empty() && !search.is_empty() { (empty("Nothing found", "No name contains this text.")) }
        @else { (table(&items[skipped..end])) }
        (pager(first, next))
    })
}

pub(crate) fn search_form(search: &str) -> Html {
    html! { form.filter { label { "Name contains" input type="search" name="search" value=(search); } button { "Show" } } }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(query: &str) -> Address {
        Address::new("routes", &format!("/routes?{query}").parse().unwrap())
    }

    #[test]
    fn lists_are_searched_and_paged() {
        let page = |query: &str| {
            let table = |rows: &[u32]| html! { (format!("{:?} to {:?}", rows.first(), rows.last())) };
            listing(&at(query), (0..250).collect(), u32::to_string, table).unwrap().into_string()
        };
        assert!(page("").contains("Some(0) to Some(99)") && page("").contains("skip=100"));
        assert!(page("skip=200").contains("Some(200) to Some(249)") && !page("skip=200").contains("Next page"));
        assert!(page("search=99").contains("Some(99) to Some(199)"));
        assert!(page("search=x").contains("Nothing found") && page("skip=999").contains("First page"));
    }

    #[test]
    fn spec_has_its_secrets_only_on_request() {
        let page = |query: &str| masked_json(&at(query), br#"{"env":{"KEY":"sesame"}}"#).into_string();
        assert!(page("").contains("routes?reveal=true") && !page("").contains("sesame"));
        assert!(page("reveal=true").contains("sesame") && !page("reveal=false").contains("sesame"));
    }
}
