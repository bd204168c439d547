//! A deployed definition: its graph, its source, and its versions.

use maud::{Html, html};
use tiebeam_api::operations::RemoveDefinition;
use tiebeam_dashboard::elements::{copy_button, time};
use tiebeam_dashboard::{Actions, Address, Context, Done, Fields, PageError, View, link, resource};
use tiebeam_workflow::{Definition, StartDeployedError, Workflows, parse_definition};

use super::graph;
use super::trace::Progress;
use super::workflows::{definition_link, instance_link};

/// The maximum number of versions before the shown one to which the page links.
const VERSIONS_MAX: u32 = 10;

pub(super) async fn detail(workflows: Workflows, context: &Context, address: &Address) -> Result<View, PageError> {
    let name = address.require("name")?;
    let version = address.number("version")?;
    let found = workflows.definition(name, version).await.map_err(|error| PageError::unavailable(&error))?;
    let missing = || PageError::NotFound(format!("no definition {name:?} is deployed, or this version was removed"));
    let definition = found.ok_or_else(missing)?;
    let view = resource::view(context, "definitions", name).await;
    let mut actions = Actions::new(context, link("definition", &[("name", name)]));
    let delete =
        html! { p { "Deletes all its versions. Running instances continue." } (resource::delete_button("definition")) };
    actions.offer::<RemoveDefinition>("delete", "Delete", delete);
    Ok(render(view, &definition).part("actions", actions.render()))
}

pub(super) async fn delete(context: &Context, address: &Address, fields: &Fields) -> Result<Done, PageError> {
    let name = address.require("name")?;
    resource::check_unused(context, fields, "definitions", name).await?;
    context.run(RemoveDefinition::new(name)).await?;
    Ok(Done::new(link("definitions", &[]), resource::DELETED))
}

fn render(view: View, definition: &Definition) -> View {
    let Definition { name, version, source, deployed_ms } = definition;
    let graph = parse_definition(source).ok().and_then(|machine| graph::draw(&machine, &Progress::default()));
    let facts = html! {
        dl.facts {
            dt { "Version" } dd { (version) " " (versions(name, *version)) }
            dt { "Deployed" } dd { (time(*deployed_ms)) }
            dt { "Instances" } dd { a href=(link("workflows", &[("definition", name)])) { "all that run or ran it" } }
            (resource::data_flow("definitions", name))
        }
    };
    let graph = html! {
        @if let Some(svg) = graph { h2 { "Graph" } div.graph tabindex="0" { (svg) } }
        @else { p.soft { "The definition has more than " (graph::STATES_MAX) " states, too many for a graph." } }
    };
    let source = html! { h2 { "Source" } div.copied { pre tabindex="0" { (source) } (copy_button()) } };
    let start = start_form(name, *version);
    view.part("facts", facts).part("graph", graph).part("source", source).part("start", start).without_live_updates()
}

fn start_form(name: &str, version: u32) -> Html {
    let action = link("definition", &[("name", name), ("version", &version.to_string()), ("do", "start")]);
    html! {
        div.actions { details {
            summary { "Start an instance…" }
            form method="post" action=(action) {
                label { "Id, unique in the cluster" input name="id" required; }
                label { "Input, JSON" textarea name="input" { "{}" } }
                button.main { "Start version " (version) }
            }
        } }
    }
}

/// Starts an instance, or shows the one that has this id.
pub(super) async fn change(workflows: Workflows, address: &Address, fields: &Fields) -> Result<Done, PageError> {
    let name = address.require("name")?;
    let version = address.number("version")?;
    let id = fields.get("id");
    if address.require("do")? != "start" {
        return Err(PageError::Invalid("the actions on a definition are start and delete".to_owned()));
    }
    if id.is_empty() {
        return Err(PageError::Invalid("the instance has no id".to_owned()));
    }

    let started = workflows.start_deployed(id, name, version, fields.get("input").to_owned()).await;
    match started {
        Ok((tiebeam_workflow::Started::Now, _)) => Ok(Done::new(instance_link(id), "started")),
        Ok(_) => Ok(Done::new(instance_link(id), "started-before")),
        Err(error @ StartDeployedError::Workflows(_)) => Err(PageError::unavailable(&error)),
        Err(error) if error.is_retryable() => Err(PageError::unavailable(&error)),
        Err(error @ StartDeployedError::NotDeployed { .. }) => Err(PageError::NotFound(error.to_string())),
        Err(error) => Err(PageError::Invalid(error.to_string())),
    }
}

fn versions(name: &str, version: u32) -> Html {
    html! {
        @for earlier in (version.saturating_sub(VERSIONS_MAX).max(1)..version).rev() { a href=(definition_link(name, earlier)) { "v" (earlier) } " " }
        a href=(definition_link(name, 0)) { "newest" }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn source_is_shown_as_it_was_deployed() {
        let source = "# <b>\nStartAt: A\nStates: { A: { Type: Succeed } }\n".to_owned();
        let page = render(
            View::of("definitions", "a"),
            &Definition { name: "a".to_owned(), version: 3, source, deployed_ms: 1 },
        );
        assert!(page.part_html("source").unwrap().contains("# &lt;b&gt;\nStartAt: A"));
        assert!(
            page.part_html("facts").unwrap().contains("version=2")
                && page.part_html("graph").unwrap().contains("data-step=\"A\"")
        );
    }
}
