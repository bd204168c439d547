//! Saved views of the list of workflows: filters with a name, for everybody who uses the cluster.

use maud::{Html, html};
use serde::{Deserialize, Serialize};
use tiebeam_dashboard::{Address, Context, Done, Fields, PageError, link};
use tiebeam_kv::table::{Row, TableError};

/// The maximum number of saved views.
const VIEWS_MAX: usize = 50;

/// The maximum number of characters of a name.
const NAME_CHARS_MAX: usize = 60;

/// The parameters that a view keeps.
const FILTERS: [&str; 5] = ["search", "status", "definition", "started", "attributes"];

/// A view. Stored as JSON, so fields may be added with a default.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SavedView {
    name: String,
    #[serde(default)]
    search: String,
    #[serde(default)]
    status: String,
    #[serde(default)]
    definition: String,
    #[serde(default)]
    started: String,
    #[serde(default)]
    attributes: String,
    #[serde(default)]
    by: String,
}

impl Row for SavedView {
    const TABLE: &'static str = "workflow-views";

    fn key(&self) -> String {
        self.name.clone()
    }
}

impl SavedView {
    fn new(name: &str, address: &Address, by: &str) -> Self {
        let [search, status, definition, started, attributes] =
            FILTERS.map(|filter| address.get(filter).unwrap_or_default().to_owned());
        Self { name: name.to_owned(), search, status, definition, started, attributes, by: by.to_owned() }
    }

    fn filters(&self) -> [(&'static str, &str); 5] {
        let values = [&self.search, &self.status, &self.definition, &self.started, &self.attributes];
        std::array::from_fn(|at| (FILTERS[at], &**values[at]))
    }

    fn is_shown(&self, address: &Address) -> bool {
        self.filters().into_iter().all(|(name, value)| address.get(name).unwrap_or_default() == value)
    }
}

/// Returns all views in order of name.
pub(super) async fn list(context: &Context) -> Result<Vec<SavedView>, TableError> {
    context.source().keys().kv.table::<SavedView>().list("").await
}

/// Links to the views, with a form that saves the filters of `address` or deletes the view that has them.
pub(super) fn render(address: &Address, views: &[SavedView]) -> Html {
    let is_filtered = FILTERS.iter().any(|filter| address.get(filter).is_some());
    let shown = views.iter().find(|view| view.is_shown(address));
    let action = |what| address.with(&[("do", what), ("before", ""), ("before_ms", "")]);

    html! {
        @if is_filtered || !views.is_empty() {
            nav.tabs aria-label="Saved views" {
                a href="workflows" aria-current=[(!is_filtered).then_some("page")] { "All" }
                @for view in views {
                    a href=(link("workflows", &view.filters())) title={ "Saved by " (view.by) }
                      aria-current=[(shown == Some(view)).then_some("page")] { (view.name) }
                }
            }
        }
        @if let Some(view) = shown.filter(|_| is_filtered) {
            div.actions { details data-key="delete-view" {
                summary { "Delete this view…" }
                form method="post" action=(action("delete")) {
                    input type="hidden" name="name" value=(view.name);
                    p { "Deletes the view " b { (view.name) } " for everybody, and no workflow." }
                    button.danger { "Delete view" }
                }
            } }
        }
        @else if is_filtered {
            div.actions { details data-key="save-view" {
                summary { "Save this view…" }
                form method="post" action=(action("save")) {
                    label { "Name" input name="name" required maxlength=(NAME_CHARS_MAX); }
                    button.main { "Save for everybody" }
                }
            } }
        }
    }
}

/// Saves or deletes a view.
pub(super) async fn change(context: &Context, address: &Address, fields: &Fields) -> Result<Done, PageError> {
    let table = context.source().keys().kv.table::<SavedView>();
    let unavailable = |error: TableError| PageError::unavailable(&error);
    let name = fields.get("name").trim();

    match address.require("do")? {
        "save" => {
            if name.is_empty() || name.chars().count() > NAME_CHARS_MAX {
                return Err(PageError::Invalid(format!("a view's name has 1 to {NAME_CHARS_MAX} characters")));
            }
            let views = table.list("").await.map_err(unavailable)?;
            if views.len() >= VIEWS_MAX && views.iter().all(|view| view.name != name) {
                return Err(PageError::Conflict(format!("there are {VIEWS_MAX} views, the limit; delete one first")));
            }

            let view = SavedView::new(name, address, fields.by());
            table.write(&view).await.map_err(unavailable)?;
            Ok(Done::new(link("workflows", &view.filters()), "view-saved"))
        }
        "delete" => {
            table.delete(name).await.map_err(unavailable)?;
            Ok(Done::new("workflows".to_owned(), "view-deleted"))
        }
        other => Err(PageError::Invalid(format!("do is {other:?}, expected save or delete"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(query: &str) -> Address {
        Address::new("workflows", &format!("/workflows?{query}").parse().expect("the address is valid"))
    }

    /// Fails if a view shows something else than what was saved, or if it can be saved twice.
    #[test]
    fn view_has_the_filters_with_which_it_was_saved() {
        let view = SavedView::new("Broken <b>", &address("status=failed&search=a%26b&before_ms=7"), "ada");
        let page = |query| render(&address(query), std::slice::from_ref(&view)).into_string();
        let list = page("");
        assert!(
            list.contains("href=\"workflows?search=a%26b&amp;status=failed\"") && list.contains("Broken &lt;b&gt;"),
            "{list}"
        );
        assert!(!list.contains("<form"));
        assert!(page("status=failed").contains("do=save"));
        assert!(page("status=failed&search=a%26b").contains("do=delete"));
        assert_eq!(render(&address(""), &[]).into_string(), "");
    }
}
