//! The counters, sets and maps of shared data, and one of them with its entries.

use futures::FutureExt as _;
use maud::{Html, html};
use tiebeam_admin::Access;
use tiebeam_api::Data;
use tiebeam_api::operations::{
    AddToSharedCounter, ClearSharedMap, ClearSharedSet, DeleteSharedCounter, GetSharedCounter, InsertSharedElement,
    ListSharedData, ListSharedElements, ListSharedEntries, PutSharedEntry, RemoveSharedElement, RemoveSharedEntry,
};
use tiebeam_api::shared_data::{SharedChange, SharedCollection, SharedKind};

use crate::actions::Actions;
use crate::address::{Address, link};
use crate::context::Context;
use crate::elements::{choice, empty, excerpt, pager};
use crate::form::{Done, Fields};
use crate::page::{Group, Page, Pages};
use crate::page_error::PageError;
use crate::view::View;

const LIST: &str = "shared-data";
const DETAIL: &str = "shared-collection";

/// The number of rows of a page.
const ROWS: u32 = 100;

pub(super) fn pages() -> Pages {
    Pages::from_iter([
        Page::new(LIST, Access::VIEWER, |context, at| list(context, at).boxed()).in_navigation(
            Group::Data,
            "Shared data",
            None,
        ),
        Page::new(DETAIL, Access::VIEWER, |context, at| detail(context, at).boxed())
            .on_submit(Access::OPERATOR, |context, at, fields| change(context, at, fields).boxed()),
    ])
    .with_notices(&[
        ("shared-stored", "The change is stored."),
        ("shared-pending", "The change is in effect on this node, but too few cores have stored it yet."),
    ])
}

async fn list(context: &Context, address: &Address) -> Result<View, PageError> {
    let kind = kind(address)?;
    let prefix = address.get("prefix").unwrap_or_default();
    let request = ListSharedData::new(kind).prefix(prefix).after(address.get("after")).limit(ROWS);
    let collections = context.ask(request).await?;

    let filter = html! {
        form.filter {
            (choice("Kind", "kind", &["counter", "set", "map"], &kind.to_string()))
            label { "Name begins with" input type="search" name="prefix" value=(prefix); }
            button { "Show" }
        }
        form.filter action=(DETAIL) {
            input type="hidden" name="kind" value=(kind);
            label { "Name of a new " (kind) input name="name" required; }
            button { "Open" }
        }
    };
    let content = html! {
        @if collections.is_empty() {
            (empty(&format!("No {kind}s here"), html! { "Programs and " code { "tiebeam shared-data" } " create them by changing them." }))
        } @else {
            div.scroll { table {
                thead { tr { th { "Name" } th.n { @if kind == SharedKind::Counter { "Value" } @else { "Entries" } } } }
                tbody { @for SharedCollection { name, count, .. } in &collections {
                    tr data-key=(name) { td.mono { a href=(detail_link(kind, name)) { (name) } } td.n { (count) } }
                } }
            } }
        }
        (pages_after(address, collections.len(), collections.last().map(|last| last.name.as_str())))
    };
    Ok(View::new(LIST, "Shared data").part("filter", filter).part("collections", content))
}

async fn detail(context: &Context, address: &Address) -> Result<View, PageError> {
    let kind = kind(address)?;
    let name = address.require("name")?;
    let after = address.get("after");

    let content = match kind {
        SharedKind::Set => {
            let elements = context.ask(ListSharedElements::new(name).after(after).limit(ROWS)).await?;
            let rows: Vec<_> = elements.into_iter().map(|element| (element, None)).collect();
            entries(context, address, &rows)
        }
        SharedKind::Map => {
            let found = context.ask(ListSharedEntries::new(name).after(after).limit(ROWS)).await?;
            let rows: Vec<_> = found.into_iter().map(|entry| (entry.key, Some(entry.value))).collect();
            entries(context, address, &rows)
        }
        _ => {
            let counter = context.ask(GetSharedCounter::new(name)).await?;
            html! { dl.facts { dt { "Value" } dd { (counter.count) } } }
        }
    };
    Ok(View::of(LIST, name).part("actions", forms(context, kind, name)).part("entries", content))
}

fn forms(context: &Context, kind: SharedKind, name: &str) -> Html {
    let add = html! {
        @match kind {
            SharedKind::Set => label { "Element" input name="key" required; },
            SharedKind::Map => { label { "Key" input name="key" required; } label { "Value" input name="value"; } },
            _ => label { "Number, which may be negative" input type="number" name="by" value="1" required; },
        }
        button.main { "Add" }
    };

    let mut actions = Actions::new(context, detail_link(kind, name));
    actions.offer::<PutSharedEntry>("add", "Add", add);
    actions.offer::<ClearSharedMap>("delete", "Delete", html! { button.danger { "Delete this " (kind) } });
    actions.render()
}

/// Renders the elements of a set, or the keys and values of a map.
fn entries(context: &Context, address: &Address, rows: &[(String, Option<Data>)]) -> Html {
    let remove = |key: &str| {
        // The address keeps the key as it is. A field would lose its outer blanks, and change its line breaks.
        let mut actions = Actions::new(context, address.with(&[("entry", key)]));
        actions.offer::<RemoveSharedEntry>("remove", "Remove", html! { button.danger { "Remove this entry" } });
        actions.render()
    };

    html! {
        @if rows.is_empty() { (empty("No entries", "This node knows of none.")) } @else {
            div.scroll { table {
                thead { tr { th { "Entry" } th.wide { @if rows[0].1.is_some() { "Value" } } th {} } }
                tbody { @for (key, value) in rows {
                    tr data-key=(key) {
                        td.mono { (excerpt(key)) }
                        td.mono { @match value {
                            Some(Data::Text(text)) => (excerpt(text)),
                            Some(Data::Binary { .. }) => span.soft { "binary" },
                            None => {},
                        } }
                        td { (remove(key)) }
                    }
                } }
            } }
        }
        (pages_after(address, rows.len(), rows.last().map(|(key, _)| key.as_str())))
    }
}

async fn change(context: &Context, address: &Address, fields: &Fields) -> Result<Done, PageError> {
    let kind = kind(address)?;
    let name = address.require("name")?;

    let change: SharedChange = match (address.require("do")?, kind) {
        ("add", SharedKind::Counter) => {
            context.ask(AddToSharedCounter::new(name).by(fields.number::<i64>("by")?)).await?
        }
        ("add", SharedKind::Set) => context.ask(InsertSharedElement::new(name, fields.require("key")?)).await?,
        ("add", SharedKind::Map) => {
            let value = fields.get("value").as_bytes().to_vec();
            context.ask(PutSharedEntry::new(name, fields.require("key")?, value)).await?
        }
        ("remove", SharedKind::Set) => context.ask(RemoveSharedElement::new(name, address.require("entry")?)).await?,
        ("remove", SharedKind::Map) => context.ask(RemoveSharedEntry::new(name, address.require("entry")?)).await?,
        ("delete", SharedKind::Counter) => context.ask(DeleteSharedCounter::new(name)).await?,
        ("delete", SharedKind::Set) => context.ask(ClearSharedSet::new(name)).await?,
        ("delete", SharedKind::Map) => context.ask(ClearSharedMap::new(name)).await?,
        (other, _) => return Err(PageError::unknown_action(other)),
    };
    Ok(Done::new(detail_link(kind, name), if change.is_stored { "shared-stored" } else { "shared-pending" }))
}

fn kind(address: &Address) -> Result<SharedKind, PageError> {
    let text = address.get("kind").unwrap_or("counter");
    text.parse().map_err(|expected| PageError::Invalid(format!("kind is {text:?}, {expected}")))
}

fn detail_link(kind: SharedKind, name: &str) -> String {
    link(DETAIL, &[("kind", &kind.to_string()), ("name", name)])
}

/// Links to the first page, and to the next one if this one is full.
fn pages_after(address: &Address, rows: usize, last: Option<&str>) -> Html {
    let first = address.get("after").map(|_| address.with(&[("after", "")]));
    let next = last.filter(|_| rows >= ROWS as usize).map(|last| address.with(&[("after", last)]));
    pager(first, next)
}
