//! The newest changes that were made through this node, and who made them.

use maud::html;
use tiebeam_api::AuditEntry;

use crate::address::Address;
use crate::context::Context;
use crate::elements::{Tone, empty, state, time};
use crate::page_error::PageError;
use crate::view::View;

/// The maximum number of changes of a page.
const ROWS_MAX: usize = 200;

pub(super) fn list(context: &Context, address: &Address) -> Result<View, PageError> {
    let changes = context.server.changes(context.role);
    Ok(render(&context.source().status().name, address.get("search").unwrap_or_default(), &changes))
}

fn render(node: &str, search: &str, changes: &[AuditEntry]) -> View {
    let found = changes.iter().filter(|change| change.by.contains(search) || change.path.contains(search));
    let found: Vec<_> = found.take(ROWS_MAX).collect();

    let filter = html! {
        form.filter {
            label { "Person or path contains" input type="search" name="search" value=(search); }
            button { "Show" }
        }
    };
    let content = html! {
        p.soft { "Changes through node " (node) " since it started. The " a href="timeline?kind=audit" { "timeline" } " has those of all nodes, and keeps them across restarts." }
        @if found.is_empty() { (empty("No changes", "Changes through other nodes are on their pages.")) }
        @else {
            div.scroll { table {
                thead { tr { th { "Time" } th { "By" } th { "Request" } th { "Result" } } }
                tbody { @for change in found {
                    tr {
                        td { (time(change.at_ms)) }
                        td { (change.by) }
                        td.mono { (change.method) " " (change.path) }
                        td.w { @if change.status < 400 { (state(Tone::Good, "done")) } @else { (state(Tone::Bad, "refused")) " " span.soft { (change.status) } } }
                    }
                } }
            } }
        }
    };

    View::new("audit", "Audit log").part("filter", filter).part("changes", content)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_are_found_by_person_and_path() {
        let change = |by: &str, path: &str, status| {
            let by = by.to_owned();
            let path = path.to_owned();
            AuditEntry { at_ms: 1, by, method: "POST".to_owned(), path, status }
        };
        let changes = [change("ada", "/key?name=a", 303), change("<b>", "/chaos?do=start", 403)];
        let page = |search| render("core-1", search, &changes).parts[1].html.to_string();
        assert!(page("ada").contains("/key?name=a") && !page("ada").contains("/chaos"));
        assert!(page("chaos").contains("&lt;b&gt;") && page("chaos").contains("refused"));
        assert!(page("grace").contains("No changes"));
    }
}
