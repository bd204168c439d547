//! Services with their instances.

use maud::{Html, html};
use tiebeam_api::ClusterView;
use tiebeam_cluster::services::{Condition, Instance};

use crate::address::{Address, link};
use crate::context::Context;
use crate::elements::{Nodes, Tone, empty, state, time, unknown};
use crate::view::View;

/// The maximum number of instances of a service that are listed; a search finds the others.
const INSTANCES_MAX: usize = 100;

/// The maximum number of services that are listed; a search finds the others.
const SERVICES_MAX: usize = 100;

pub(super) async fn list(context: &Context, address: &Address) -> View {
    let services = context.source().services();
    let search = address.get("search").unwrap_or_default();
    let names = services.names().into_iter().filter(|name| name.contains(search));
    let found: Vec<(String, Vec<Instance>)> = names.map(|name| (name.clone(), services.list(&name))).collect();
    render(search, &context.source().cluster().await, &found)
}

fn render(search: &str, members: &ClusterView, services: &[(String, Vec<Instance>)]) -> View {
    let filter = html! {
        form.filter {
            label { "Name contains" input type="search" name="search" value=(search); }
            button { "Show" }
        }
    };
    let content = html! {
        @if services.is_empty() {
            (empty("No services", html! { "Applications register theirs with " code { "Services::register" } ", other programs with " code { "PUT /api/services/NAME/ID" } "." }))
        }
        @for (name, instances) in services.iter().take(SERVICES_MAX) { section data-key=(name) { (service(members, name, instances)) } }
        @if services.len() > SERVICES_MAX { p.soft { (services.len() - SERVICES_MAX) " more; search for them" } }
    };
    View::new("services", "Services").part("filter", filter).part("services", content)
}

fn service(members: &ClusterView, name: &str, instances: &[Instance]) -> Html {
    let passing = instances.iter().filter(|instance| instance.details.health.condition == Condition::Passing).count();
    html! {
        h2 { (name) " " span.soft { (passing) " of " (instances.len()) " pass their checks" } }
        div.scroll { table {
            thead { tr { th { "Instance" } th { "Health" } th { "Since" } th { "Node" } th { "Address" } th { "Version" } th { "Zone" }
                         th.n { "Weight" } } }
            tbody { @for instance in instances.iter().take(INSTANCES_MAX) { (row(members, instance)) } }
        } }
        @if instances.len() > INSTANCES_MAX { p.soft { (instances.len() - INSTANCES_MAX) " more instances" } }
    }
}

fn row(members: &ClusterView, instance: &Instance) -> Html {
    let details = &instance.details;
    let (tone, word) = match details.health.condition {
        Condition::Passing => (Tone::Good, "passing"),
        Condition::Warning => (Tone::Warning, "warning"),
        Condition::Critical => (Tone::Bad, "critical"),
    };
    let actor = instance.actor.map(|pid| pid.to_string().trim_matches(['<', '>']).to_owned());

    html! {
        tr data-key={ (instance.node.0) " " (instance.id) } {
            td { (instance.id) }
            td { (state(tone, word)) @if !details.health.reason.is_empty() { div.soft { (details.health.reason) } } }
            td { (time(details.health.since_ms)) }
            td.w { (Nodes(members).name(instance.node.0)) }
            td.mono {
                @if let Some(address) = details.address { (address) }
                @else if let Some(pid) = actor { a href=(link("actor", &[("pid", &pid)])) { (pid) } }
                @else { (unknown()) }
            }
            td { (details.version) }
            td { (details.zone) }
            td.n { (details.weight) }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn page_without_services_shows_a_hint() {
        let page = render("<b>", &ClusterView::default(), &[]);
        assert!(page.parts[0].html.contains("&lt;b&gt;"));
        assert!(page.parts[1].html.contains("No services"));
    }
}
