//! Shows resources in the dashboard.

use futures::FutureExt as _;
use maud::{Html, html};
use tiebeam_admin::{Access, AccessRole, Problem};
use tiebeam_api::declared::ResourceView;
use tiebeam_dashboard::elements::{Tone, empty, finding, state, time, unknown};
use tiebeam_dashboard::resource::name_link;
use tiebeam_dashboard::{Address, Context, Group, Page, PageError, Pages, View, link};

use crate::error::StoreError;
use crate::inventory::Inventory;
use crate::store::Store;

/// The number of resources that the page shows.
const ROWS_MAX: usize = 1_000;

/// Returns the page of all resources.
#[must_use]
pub fn pages(inventory: Inventory) -> Pages {
    let page = Page::new("resources", Access::Role(AccessRole::Viewer), move |context, at| {
        list(inventory.clone(), context, at).boxed()
    });
    Pages::from_iter([page.in_navigation(Group::Applications, "Resources", None)])
        .with_problem_link("resource", |_| Some(link("resources", &[])))
}

/// Describes the unreadable records of a kind, for the top of its own page.
///
/// # Errors
/// If the key store doesn't answer.
pub async fn unreadable(store: &Store) -> Result<Html, PageError> {
    let entries = store.entries().await?;
    Ok(html! {
        @for entry in entries.iter().filter(|entry| entry.is_unreadable()) {
            (finding(Tone::Bad, "unreadable", &entry.name, entry.unreadable().to_string()))
        }
    })
}

impl From<StoreError> for PageError {
    fn from(error: StoreError) -> Self {
        Problem::from(error).into()
    }
}

async fn list(inventory: Inventory, context: &Context, address: &Address) -> Result<View, PageError> {
    let mut resources = inventory.views(address.get("kind")).await?;
    // Unreadable records come first, so that the limit doesn't hide them.
    resources.sort_by_key(|resource| resource.error.is_none());
    // Each update would read all records again.
    Ok(View::new("resources", "Resources").part("resources", table(context, &resources)).without_live_updates())
}

fn table(context: &Context, resources: &[ResourceView]) -> Html {
    if resources.is_empty() {
        return empty("No resources", "Deployments, routes, schedules and the like appear here with their authors.");
    }
    html! {
        div.scroll { table {
            thead { tr { th { "Kind" } th { "Name" } th { "Changed by" } th { "Changed at" } th { "Problem" } } }
            tbody { @for resource in resources.iter().take(ROWS_MAX) { (row(context, resource)) } }
        } }
        @if resources.len() > ROWS_MAX {
            p.soft { code { "tiebeam resource list" } " also shows the other " (resources.len() - ROWS_MAX) "." }
        }
    }
}

fn row(context: &Context, resource: &ResourceView) -> Html {
    html! {
        tr {
            td { a href=(link("resources", &[("kind", &resource.kind)])) { (resource.kind) } }
            td { (name_link(context, &resource.kind, &resource.name)) }
            td { @if let Some(by) = &resource.by { (by) } @else { (unknown()) } }
            td { (resource.at_ms.map_or_else(unknown, time)) }
            td { @if let Some(error) = &resource.error { (state(Tone::Bad, "unreadable")) div.soft { (error) } } }
        }
    }
}
