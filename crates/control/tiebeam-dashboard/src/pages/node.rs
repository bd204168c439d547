//! One node: its state, its use of the machine, and the deployments on it.

use futures::future::join3;
use maud::{Html, html};
use tiebeam_api::operations::ListHosts;
use tiebeam_api::{MemberView, MetricFunction, MetricQuery};

use super::cluster::{disk_free, duty, node_state};
use crate::address::{Address, link};
use crate::context::{Context, OPTIONAL_TIMEOUT};
use crate::elements::{Tone, grouped, time};
use crate::metric_charts::{self, Chart};
use crate::page_error::PageError;
use crate::resource;
use crate::view::View;

pub(super) async fn view(context: &Context, address: &Address) -> Result<View, PageError> {
    let name = address.require("name")?;
    let cluster = context.source().cluster().await;
    // A node that is lost may have the name of its replacement.
    let member = cluster.members.iter().filter(|member| member.name == name).max_by_key(|member| member.up);
    let member = member.ok_or_else(|| PageError::NotFound(format!("There is no node {name:?}.")))?;

    let charts = charts(member);
    let (problems, charts, deployments) = join3(
        resource::problems_of(context, "nodes", name),
        metric_charts::section(context, address, &charts),
        deployments(context, member),
    )
    .await;

    Ok(View::of("", name)
        .part("problems", problems)
        .part("facts", facts(member))
        .part("charts", charts?)
        .part("deployments", deployments))
}

fn facts(member: &MemberView) -> Html {
    let started_ms = i64::try_from(member.incarnation).unwrap_or(0).saturating_mul(1000);
    html! {
        dl.facts {
            dt { "State" } dd { (node_state(member, &[])) " " span.soft { (member.unready_why) } }
            dt { "Role" } dd { (member.role) @if !member.duty.is_empty() { ", " (duty(&member.duty)) } }
            dt { "Id" } dd { (member.id) }
            dt { "Address" } dd.mono { (member.address) }
            @if !member.zone.is_empty() { dt { "Zone" } dd { (member.zone) } }
            dt { "Version" } dd { (member.version) }
            dt { "Started" } dd { (time(started_ms)) }
            @if let Some(status) = &member.status {
                dt { "Disk free" } dd { (disk_free(member)) }
                dt { "Actors" } dd { a href=(link("actors", &[("node", &member.name)])) { (grouped(status.processes)) " actors" } }
            }
        }
    }
}

fn charts(member: &MemberView) -> [Chart; 3] {
    let value = |metric: &str| MetricQuery::new(metric).from_node(member.id.to_string());
    let rate = |metric: &str| value(metric).function(MetricFunction::Rate);
    [
        Chart::new("Cores in use").line("node", Tone::Busy, rate("process_cpu_seconds_total")).line(
            "instances",
            Tone::Good,
            rate("tiebeam_agent_cpu_seconds_total"),
        ),
        Chart::new("Memory").line("node", Tone::Busy, value("process_resident_memory_bytes")).line(
            "instances",
            Tone::Good,
            value("tiebeam_agent_memory_bytes"),
        ),
        Chart::new("Requests to deployments").line("per second", Tone::Busy, rate("tiebeam_gateway_requests_total")),
    ]
}

async fn deployments(context: &Context, member: &MemberView) -> Html {
    let hosts = match tiebeam_world::timeout(OPTIONAL_TIMEOUT, context.ask(ListHosts::new())).await {
        Ok(Ok(hosts)) => hosts,
        // The program was built without deployments.
        Ok(Err(PageError::NotFound(_))) => return html! {},
        _ => return html! { h2 { "Deployments" } p.problem { "The orchestrator hasn't answered." } },
    };
    let host = hosts.into_iter().find(|host| host.node == member.id);
    let instances = host.map(|host| host.instances).unwrap_or_default();

    html! {
        h2 { "Deployments" }
        @if instances.is_empty() { p.soft { "This node has no instance." } } @else {
            div.scroll { table.narrow {
                thead { tr { th { "Deployment" } th.n { "Instances" } } }
                tbody { @for (name, count) in &instances { tr data-key=(name) {
                    td { (resource::name_link(context, "deployments", name)) }
                    td.n { (count) }
                } } }
            } }
        }
    }
}
