//! The dashboard's pages of deployments.

mod charts;
mod versions;

use std::time::Duration;

use futures::FutureExt as _;
use futures::future::join;
use maud::{Html, html};
use tiebeam_admin::Access;
use tiebeam_api::Operation as _;
use tiebeam_api::deployment::{DeploymentDetails, DeploymentState, DeploymentView, LogPage};
use tiebeam_api::operations::{
    DeleteDeployment, GetDeploymentLogs, GetServiceSpec, ListDeployments, RestartDeployment, RollBackDeployment,
    ScaleDeployment,
};
use tiebeam_dashboard::elements::{Tone, empty, state, time_of_day};
use tiebeam_dashboard::{
    Actions, Address, Component, Context, Done, Fields, Group, Page, PageError, Pages, ResourceKind, View, link,
    metric_charts, resource,
};

use crate::client::Client;
use crate::store::DEPLOYMENTS;

/// The number of log lines on the page of a deployment.
const LOG_LINES: u32 = 100;

/// How long that page waits for them.
const LOG_TIMEOUT: Duration = Duration::from_secs(6);

const NOTICES: &[(&str, &str)] = &[
    ("deployment-changed", "The change is stored, and the instances follow it."),
    ("deployment-deleted", "The deployment is being deleted."),
];

const KIND: ResourceKind = ResourceKind::new("deployments")
    .with_link(|name| Some(link("deployment", &[("name", name)])))
    .with_problems_of("service")
    .always_listed();

pub(crate) fn pages(client: &Client) -> Pages {
    Pages::from_iter([
        Page::with_state("deployments", Access::VIEWER, client, |client, _, at| list(client, at).boxed())
            .in_navigation(Group::Applications, "Deployments", Some('e'))
            .in_application(|context| components(context).boxed()),
        Page::with_state("deployment", Access::VIEWER, client, |client, context, at| {
            detail(client, context, at).boxed()
        })
        .on_submit(Access::ADMINISTRATOR, |context, at, fields| change(context, at, fields).boxed()),
    ])
    .with_notices(NOTICES)
    .with_kinds(&[KIND])
}

async fn components(context: &Context) -> Result<Vec<Component>, PageError> {
    let deployments = context.ask(ListDeployments::new()).await?;
    let rates = context.rates("tiebeam_gateway_responses_total", "deployment").await;
    let component = |deployment: &DeploymentView| {
        Component::new("deployments", &deployment.name)
            .state(tone(deployment.state), &deployment.state.to_string())
            .rate(rates.get(&deployment.name), "calls")
            .count(Some(deployment.healthy.into()), &format!("of {} healthy", deployment.desired))
    };
    Ok(deployments.iter().map(component).collect())
}

async fn list(client: Client, address: &Address) -> Result<View, PageError> {
    let search = address.get("search").unwrap_or_default();
    let mut deployments = client.deployments().await.map_err(|problem| PageError::Unavailable(problem.to_string()))?;
    deployments.retain(|deployment| deployment.name.contains(search));
    let unreadable = tiebeam_declared::page::unreadable(&client.context.store(&DEPLOYMENTS)).await?;
    let filter = html! {
        form.filter {
            label { "Name contains" input type="search" name="search" value=(search); }
            button { "Show" }
        }
    };
    Ok(View::new("deployments", "Deployments")
        .part("unreadable", unreadable)
        .part("filter", filter)
        .part("deployments", table(&deployments)))
}

async fn detail(client: Client, context: &Context, address: &Address) -> Result<View, PageError> {
    let name = address.require("name")?;
    let details = client.details(name).await.map_err(|problem| PageError::Unavailable(problem.to_string()))?;
    let details = details.ok_or_else(|| PageError::NotFound(format!("There is no deployment {name:?}.")))?;

    let instance: Option<u32> = address.number("instance")?;
    let lines = context.ask(GetDeploymentLogs::new(name).instance(instance).limit(LOG_LINES));
    let charts = charts::of(&client.records()?.get(name).await?.spec());
    let (lines, charts) =
        join(tiebeam_world::timeout(LOG_TIMEOUT, lines), metric_charts::section(context, address, &charts)).await;
    let logs = match lines {
        Ok(Ok(page)) => logs(address, &page),
        Ok(Err(PageError::Forbidden(_))) => html! { p.soft { "The logs need the role operator." } },
        Ok(Err(error)) => html! { p.problem { (error) } },
        Err(_) => html! { p.problem { "The nodes haven't answered in time." } },
    };

    let may_read_specs = context.has_role(GetServiceSpec::DECLARATION.role);
    let stored = if may_read_specs { Some(client.records()?.versions(name).await?) } else { None };

    let spec = resource::spec(context, address, GetServiceSpec::new(name)).await;
    let view = resource::view(context, "deployments", name).await;
    Ok(view
        .part("summary", summary(&details))
        .part("actions", html! { (actions(context, &details)) dl.facts { (resource::data_flow("deployments", name)) } })
        .part("charts", charts?)
        .part("instances", instances(address, &details))
        .part("versions", versions::table(&details, stored.as_deref()))
        .part("logs", html! { h2 { "Logs" } (logs) })
        .part("spec", spec))
}

async fn change(context: &Context, address: &Address, fields: &Fields) -> Result<Done, PageError> {
    let name = address.require("name")?;
    match address.require("do")? {
        "scale" => context.run(ScaleDeployment::new(name, fields.number::<u32>("count")?)).await?,
        "restart" => context.run(RestartDeployment::new(name)).await?,
        "roll-back" => {
            context.run(RollBackDeployment::new(name).version(fields.optional_number::<u64>("version")?)).await?
        }
        "delete" => {
            resource::check_unused(context, fields, "deployments", name).await?;
            context.run(DeleteDeployment::new(name)).await?;
            return Ok(Done::new(link("deployments", &[]), "deployment-deleted"));
        }
        other => return Err(PageError::unknown_action(other)),
    };
    Ok(Done::new(link("deployment", &[("name", name)]), "deployment-changed"))
}

fn actions(context: &Context, details: &DeploymentDetails) -> Html {
    let mut actions = Actions::new(context, link("deployment", &[("name", &details.deployment.name)]));
    let scale = html! {
        label { "Instances" input type="number" name="count" min="0" value=(details.deployment.desired) required; }
        button.main { "Scale this deployment" }
    };
    actions.offer::<ScaleDeployment>("scale", "Scale", scale);

    let restart = html! { p { "Replaces the instances as an update does." } button.main { "Restart this deployment" } };
    actions.offer::<RestartDeployment>("restart", "Restart", restart);
    if details.versions.len() > 1 {
        let roll_back = html! {
            label { "Version" input type="number" name="version" min="1" placeholder="the one before"; }
            button.main { "Roll this deployment back" }
        };
        actions.offer::<RollBackDeployment>("roll-back", "Roll back", roll_back);
    }

    let delete = html! { p { "Stops all its instances." } (resource::delete_button("deployment")) };
    actions.offer::<DeleteDeployment>("delete", "Delete", delete);
    actions.render()
}

fn logs(address: &Address, page: &LogPage) -> Html {
    html! {
        @if let Some(instance) = address.get("instance") {
            p { "These are the lines of instance " (instance) ". " a href={ (address.with(&[("instance", "")])) "#logs" } { "Show all" } }
        }
        @for node in &page.unreachable { p { (state(Tone::Warning, "No answer")) " from " (node) } }
        @if page.lines.is_empty() { p.soft { "There is no output." } } @else {
            pre.log tabindex="0" { span { @for line in &page.lines {
                span.soft { (time_of_day(line.at_ms)) " " (line.node) " " (line.writer()) } " " (line.text) "\n"
            } } }
            p.soft { code { "tiebeam deploy logs " (address.get("name").unwrap_or_default()) } " also has the lines before the last " (LOG_LINES) "." }
        }
    }
}

fn table(deployments: &[DeploymentView]) -> Html {
    if deployments.is_empty() {
        return empty(
            "No deployments",
            html! { code { "tiebeam deploy apply FILE" } " runs a service on the cluster." },
        );
    }

    html! {
        div.scroll { table {
            thead { tr { th { "Name" } th { "State" } th.n { "Healthy" } th.n { "Version" } th { "Runs" } th { "Count" } } }
            tbody { @for deployment in deployments { tr data-key=(deployment.name) {
                td { a href=(link("deployment", &[("name", &deployment.name)])) { (deployment.name) } }
                td { (state(tone(deployment.state), &deployment.state.to_string())) @if !deployment.waiting_for.is_empty() { div.soft { (deployment.waiting_for) } } }
                td.n { (deployment.healthy) " of " (deployment.desired) }
                td.n { (deployment.version) }
                td.mono { (deployment.runs) }
                td { @if deployment.scaling == "fixed" { (deployment.desired) } @else { (deployment.scaling) } }
            } } }
        } }
    }
}

fn tone(state: DeploymentState) -> Tone {
    match state {
        DeploymentState::Running => Tone::Good,
        DeploymentState::Degraded => Tone::Bad,
        _ => Tone::Busy,
    }
}

fn summary(details: &DeploymentDetails) -> Html {
    html! {
        (table(std::slice::from_ref(&details.deployment)))
        @if !details.deployment.addresses.is_empty() {
            p { "Addresses:" @for address in &details.deployment.addresses { " " code { (address) } } }
        }
        @if !details.data.is_empty() {
            p { "Its data is on:" @for node in details.data.keys() { " " code { (node) } } }
        }
        // A version that was rolled back is among the problems above.
        @if let Some(failed) = details.deployment.rolled_back.as_ref().filter(|it| it.version == details.deployment.version) {
            p { (state(Tone::Warning, &format!("Version {} has failed", failed.version))) " " (failed.reason) }
        }
        @for unplaced in &details.unplaced {
            p { (state(Tone::Bad, &format!("{} not placed", unplaced.instances))) " " (unplaced.reason) }
        }
    }
}

fn instances(address: &Address, details: &DeploymentDetails) -> Html {
    let tone = |state: &str| match state {
        "healthy" => Tone::Good,
        "unhealthy" | "failed" | "lost" => Tone::Bad,
        _ => Tone::Busy,
    };

    html! {
        h2 { "Instances" }
        @if details.instances.is_empty() { p.soft { "No node has an instance." } } @else {
            div.scroll { table {
                thead { tr { th.n { "Instance" } th { "State" } th { "Node" } th.n { "Version" } th.n { "Restarts" } th {} } }
                tbody { @for instance in &details.instances { tr {
                    td.n { (instance.instance) }
                    td {
                        (state(tone(&instance.state), &instance.state))
                        @if !instance.reason.is_empty() { div.soft { (instance.reason) } }
                        @if let Some(reason) = &instance.unlimited_memory { div.soft { "No memory limit: " (reason) } }
                        @for name in &instance.outdated_secrets { div.soft { "It has the former value of " (name) } }
                    }
                    td.w { a href=(link("node", &[("name", &instance.node)])) { (instance.node) } @if let Some(address) = &instance.address { div.soft { (address) } } }
                    td.n { (instance.version) }
                    td.n { (instance.restarts) }
                    td.n { a href={ (address.with(&[("instance", &instance.instance.to_string())])) "#logs" } { "Logs" } }
                } } }
            } }
        }
    }
}
