//! Failures that nobody has resolved: workflows, and records that no consumer could handle.

use maud::{Html, html};
use tiebeam_api::ClusterView;
use tiebeam_dashboard::elements::{empty, grouped};
use tiebeam_dashboard::{Address, Context, Done, Fields, PageError, View, link};
use tiebeam_workflow::{InstanceDetails, InstanceFilter, Replacement, Workflows};

use super::{workflow, workflows};

/// The end of the names of dead-letter topics.
const DEAD_LETTERS: &str = ".dead-letter";

pub(super) async fn list(workflows: Workflows, context: &Context, address: &Address) -> Result<View, PageError> {
    let workflows = workflows.with_partial_lists();
    let filter = InstanceFilter { dead_letters: true, ..workflows::filter(address)? };
    let found = workflows.list(&filter, workflows::ROWS_MAX + 1).await;
    let found = found.map_err(|error| PageError::unavailable(&error))?;
    Ok(render(address, &found, workflows.omission(), &context.source().cluster().await))
}

fn render(address: &Address, instances: &[InstanceDetails], omission: Option<String>, view: &ClusterView) -> View {
    let instances = html! {
        h2 { "Workflows" }
        p.soft { "Workflows that have failed or are stuck, and that nobody has resolved." }
        @if instances.is_empty() { (empty("No unresolved workflows", "Workflows that fail or get stuck appear here until somebody retries or resolves them.")) }
        @else { form method="post" { (bulk_actions()) (workflows::table(address, instances, true)) } }
    };
    let instances = workflows::with_omission(omission, &instances);
    View::new("dead-letters", "Dead letters").part("instances", instances).part("topics", topics(view))
}

/// Renders the actions for the selected workflows.
fn bulk_actions() -> Html {
    html! {
        div.actions {
            details data-key="retry" { summary { "Retry selected…" } div.form {
                p { "Each resumes from just before its failure. Its last task runs again, with the same idempotency key." }
                button.main formaction="dead-letters?do=retry" { "Retry the selected workflows" }
            } }
            details data-key="replace" { summary { "Replace selected…" } div.form {
                p { "Each starts anew with the newest definition. Tasks that have run keep their idempotency keys." }
                button.main formaction="dead-letters?do=replace" { "Replace the selected workflows" }
            } }
            details data-key="resolve" { summary { "Resolve selected…" } div.form {
                p { "Takes them out of this list. Nothing is undone." }
                label { "What was done" input name="note"; }
                button.danger formaction="dead-letters?do=resolve" { "Mark the selected as resolved" }
            } }
        }
    }
}

/// Retries, replaces or resolves the selected workflows, one after the other. Stops at the first error.
pub(super) async fn change(workflows: Workflows, address: &Address, fields: &Fields) -> Result<Done, PageError> {
    let action = address.require("do")?;
    let notice = match action {
        "retry" => "retried-all",
        "replace" => "replaced-all",
        "resolve" => "resolved-all",
        other => return Err(PageError::Invalid(format!("do is {other:?}, expected retry, replace or resolve"))),
    };
    if fields.get("id").is_empty() {
        return Err(PageError::Invalid("no workflow is selected".to_owned()));
    }

    for id in fields.all("id") {
        let done = match action {
            "retry" => workflows.retry(id).await,
            "replace" => workflows.replace(id, &Replacement::default()).await.map(drop),
            _ => workflows.resolve(id, fields.get("note")).await,
        };
        done.map_err(|error| workflow::page_error(&error))?;
    }
    Ok(Done::new("dead-letters".to_owned(), notice))
}

fn topics(view: &ClusterView) -> Html {
    let mut topics: Vec<(&str, u64)> = Vec::new();
    for partition in view.partitions().into_iter().filter(|partition| partition.topic.ends_with(DEAD_LETTERS)) {
        match topics.last_mut().filter(|(topic, _)| *topic == partition.topic) {
            Some((_, records)) => *records += partition.end_offset,
            None => topics.push((&partition.topic, partition.end_offset)),
        }
    }

    html! {
        h2 { "Records" }
        p.soft { "Consumer groups put a record here when its last attempt has failed." }
        @if topics.is_empty() { (empty("No dead-letter records", html! { "They are kept in topics that end with " code { (DEAD_LETTERS) } "." })) }
        @else {
            table.narrow {
                thead { tr { th { "Topic" } th.n { "Records written" } } }
                tbody { @for (topic, records) in topics { tr data-key=(topic) {
                    td { a href=(link("topic", &[("name", topic)])) { (topic) } }
                    td.n { (grouped(records)) }
                } } }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn page_without_dead_letters_shows_placeholders() {
        let page = render(&Address::default(), &[], None, &ClusterView::default());
        assert!(
            page.part_html("instances").unwrap().contains("No unresolved workflows")
                && page.part_html("topics").unwrap().contains("No dead-letter records")
        );
    }
}
