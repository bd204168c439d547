//! The dashboard's pages of routes.

use futures::FutureExt as _;
use maud::{Html, html};
use tiebeam_admin::Access;
use tiebeam_api::operations::{
    DeleteRoute, DiscardRouteDeadLetters, GetRoute, GetRouteSpec, ListRoutes, PauseRoute, RedriveRoute, ResumeRoute,
};
use tiebeam_api::route::{RouteState, RouteView};
use tiebeam_dashboard::elements::{Tone, count, empty, lost, state, time, unknown};
use tiebeam_dashboard::{
    Actions, Address, Component, Context, Done, Group, Page, PageError, Pages, ResourceKind, View, link, resource,
};
use tiebeam_declared::Store;
use tiebeam_topic_host::elements::dead_letters;

const NOTICES: &[(&str, &str)] =
    &[("route-paused", "The route is paused."), ("route-resumed", "The route is resumed.")];

const ROUTES: ResourceKind = ResourceKind::new("routes").with_link(|name| Some(link("route", &[("name", name)])));

pub(crate) fn pages(store: &Store) -> Pages {
    Pages::from_iter([
        Page::with_state("routes", Access::VIEWER, store, |store, context, address| {
            list(store, context, address).boxed()
        })
        .in_navigation(Group::Messaging, "Routes", None)
        .in_application(|context| components(context).boxed()),
        Page::new("route", Access::VIEWER, |context, address| detail(context, address).boxed())
            .on_submit(Access::OPERATOR, |context, address, _| change(context, address).boxed()),
    ])
    .with_notices(NOTICES)
    .with_kinds(&[ROUTES])
}

async fn list(store: Store, context: &Context, address: &Address) -> Result<View, PageError> {
    let unreadable = tiebeam_declared::page::unreadable(&store).await?;
    let routes = context.ask(ListRoutes::new()).await?;
    let routes = resource::listing(address, routes, |route| route.name.clone(), table)?;
    Ok(View::new("routes", "Routes").part("unreadable", unreadable).part("routes", routes))
}

async fn components(context: &Context) -> Result<Vec<Component>, PageError> {
    let routes = context.ask(ListRoutes::new()).await?;
    let rates = context.rates("tiebeam_router_sent_records_total", "route").await;
    let component = |route: &RouteView| {
        Component::new("routes", &route.name)
            .state(tone(route), route.state.as_str())
            .rate(rates.get(&route.name), "sent")
            .count(route.lag, "waiting")
            .reading_as(&route.group)
    };
    Ok(routes.iter().map(component).collect())
}

async fn detail(context: &Context, address: &Address) -> Result<View, PageError> {
    let name = address.require("name")?;
    let route = context.ask(GetRoute::new(name)).await?;
    let spec = resource::spec(context, address, GetRouteSpec::new(name)).await;
    let view = resource::view(context, "routes", name).await;
    Ok(view.part("facts", facts(&route)).part("actions", actions(context, &route)).part("spec", spec))
}

async fn change(context: &Context, address: &Address) -> Result<Done, PageError> {
    let name = address.require("name")?;
    let own_page = link("route", &[("name", name)]);
    let (answer, done) = match address.require("do")? {
        "pause" => (context.run(PauseRoute::new(name)), Done::new(own_page, "route-paused")),
        "resume" => (context.run(ResumeRoute::new(name)), Done::new(own_page, "route-resumed")),
        "redrive" => (context.run(RedriveRoute::new(name)), Done::new(own_page, resource::REDRIVEN)),
        "discard" => (context.run(DiscardRouteDeadLetters::new(name)), Done::new(own_page, resource::DISCARDED)),
        "delete" => (context.run(DeleteRoute::new(name)), Done::new(link("routes", &[]), resource::DELETED)),
        other => return Err(PageError::unknown_action(other)),
    };
    answer.await?;
    Ok(done)
}

fn table(routes: &[RouteView]) -> Html {
    let Some(first) = routes.first() else {
        let hint = " sends records or events to a topic, a workflow, a service or a webhook.";
        return empty("No routes", html! { code { "tiebeam route apply FILE" } (hint) });
    };
    html! {
        @for core in &first.unanswered {
            p { (state(Tone::Warning, "No answer")) " from " (core.node) ": " (core.reason) }
        }
        div.scroll { table {
            thead { tr {
                th { "Name" } th { "From" } th { "To" } th { "State" }
                th.n { "Lag" } th.n { "Dead letters" } th { "Last error" }
            } }
            tbody { @for route in routes { (row(route)) } }
        } }
    }
}

fn row(route: &RouteView) -> Html {
    html! {
        tr data-key=(route.name) {
            td { (ROUTES.name_link(&route.name)) }
            td { (route.from) }
            td { (route.to) }
            td { (state(tone(route), route.state.as_str())) }
            td.n { (route.lag.map_or_else(unknown, count)) (lost(&route.lost)) }
            td.n { (dead_letters(route.dead_letters, &route.dead_letter_topic)) }
            td {
                @if let Some(last) = &route.last_error { (last.error) div.soft { (last.node) ", " (time(last.at_ms)) } }
            }
        }
    }
}

fn tone(route: &RouteView) -> Tone {
    match route.state {
        RouteState::Running => Tone::Good,
        RouteState::Failing => Tone::Bad,
        RouteState::Paused => Tone::Warning,
        _ => Tone::Busy,
    }
}

fn facts(route: &RouteView) -> Html {
    html! {
        dl.facts {
            dt { "State" } dd { (state(tone(route), route.state.as_str())) }
            dt { "From" } dd { (route.from) }
            dt { "To" } dd { (route.to) }
            dt { "Lag" } dd { (route.lag.map_or_else(unknown, count)) (lost(&route.lost)) }
            dt { "Dead letters" } dd { (dead_letters(route.dead_letters, &route.dead_letter_topic)) }
            @if let Some(failure) = &route.last_error {
                dt { "Last error" } dd { (failure.error) div.soft { (failure.node) ", " (time(failure.at_ms)) } }
            }
            dt { "Version" } dd { (route.version) ", applied " (time(route.at_ms)) " by " (route.by) }
            (resource::data_flow("routes", &route.name))
        }
    }
}

fn actions(context: &Context, route: &RouteView) -> Html {
    let mut actions = Actions::new(context, link("route", &[("name", &route.name)]));
    if route.state == RouteState::Paused {
        let resume = html! { p { "It continues where it stopped." } button.main { "Resume this route" } };
        actions.offer::<ResumeRoute>("resume", "Resume", resume);
    } else {
        let pause = html! { p { "Records wait in its source meanwhile." } button.main { "Pause this route" } };
        actions.offer::<PauseRoute>("pause", "Pause", pause);
    }
    if route.dead_letters != Some(0) {
        let redrive = html! { p { "Sends them to the target again." } button.main { "Redrive the dead letters" } };
        actions.offer::<RedriveRoute>("redrive", "Redrive", redrive);
        let discard = html! { p { "No redrive sends them afterwards." } button.danger { "Discard the dead letters" } };
        actions.offer::<DiscardRouteDeadLetters>("discard", "Discard", discard);
    }
    let delete =
        html! { p { "Also deletes its offsets. Its dead letters stay." } button.danger { "Delete this route" } };
    actions.offer::<DeleteRoute>("delete", "Delete", delete);
    actions.render()
}
