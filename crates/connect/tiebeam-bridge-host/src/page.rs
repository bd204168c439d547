//! The dashboard's pages of bridges.

use futures::FutureExt as _;
use maud::{Html, html};
use tiebeam_admin::Access;
use tiebeam_api::bridge::{BridgeState, BridgeView};
use tiebeam_api::operations::{
    DeleteBridge, DiscardBridgeDeadLetters, GetBridge, GetBridgeSpec, ListBridges, PauseBridge, RedriveBridge,
    ResumeBridge,
};
use tiebeam_dashboard::elements::{Tone, count, empty, lost, state, time, unknown};
use tiebeam_dashboard::{
    Actions, Address, Component, Context, Done, Group, Page, PageError, Pages, ResourceKind, View, link, resource,
};
use tiebeam_declared::Store;
use tiebeam_topic_host::elements::dead_letters;

const NOTICES: &[(&str, &str)] =
    &[("bridge-paused", "The bridge is paused."), ("bridge-resumed", "The bridge is resumed.")];

const BRIDGES: ResourceKind = ResourceKind::new("bridges").with_link(|name| Some(link("bridge", &[("name", name)])));

pub(crate) fn pages(store: &Store) -> Pages {
    Pages::from_iter([
        Page::with_state("bridges", Access::VIEWER, store, |store, context, address| {
            list(store, context, address).boxed()
        })
        .in_navigation(Group::Messaging, "Bridges", None)
        .in_application(|context| components(context).boxed()),
        Page::new("bridge", Access::VIEWER, |context, address| detail(context, address).boxed())
            .on_submit(Access::OPERATOR, |context, address, _| change(context, address).boxed()),
    ])
    .with_notices(NOTICES)
    .with_kinds(&[BRIDGES])
}

async fn list(store: Store, context: &Context, address: &Address) -> Result<View, PageError> {
    let unreadable = tiebeam_declared::page::unreadable(&store).await?;
    let bridges = context.ask(ListBridges::new()).await?;
    let bridges = resource::listing(address, bridges, |bridge| bridge.name.clone(), table)?;
    Ok(View::new("bridges", "Bridges").part("unreadable", unreadable).part("bridges", bridges))
}

async fn components(context: &Context) -> Result<Vec<Component>, PageError> {
    let bridges = context.ask(ListBridges::new()).await?;
    let rates = context.rates("tiebeam_bridge_copied_records_total", "bridge").await;
    let component = |bridge: &BridgeView| {
        Component::new("bridges", &bridge.name)
            .state(tone(bridge), bridge.state.as_str())
            .rate(rates.get(&bridge.name), "copied")
            .count(bridge.lag, "waiting")
            .reading_as(&bridge.group)
    };
    Ok(bridges.iter().map(component).collect())
}

async fn detail(context: &Context, address: &Address) -> Result<View, PageError> {
    let name = address.require("name")?;
    let bridge = context.ask(GetBridge::new(name)).await?;
    let spec = resource::spec(context, address, GetBridgeSpec::new(name)).await;
    let view = resource::view(context, "bridges", name).await;
    Ok(view.part("facts", facts(&bridge)).part("actions", actions(context, &bridge)).part("spec", spec))
}

async fn change(context: &Context, address: &Address) -> Result<Done, PageError> {
    let name = address.require("name")?;
    let own_page = link("bridge", &[("name", name)]);
    let (answer, done) = match address.require("do")? {
        "pause" => (context.run(PauseBridge::new(name)), Done::new(own_page, "bridge-paused")),
        "resume" => (context.run(ResumeBridge::new(name)), Done::new(own_page, "bridge-resumed")),
        "redrive" => (context.run(RedriveBridge::new(name)), Done::new(own_page, resource::REDRIVEN)),
        "discard" => (context.run(DiscardBridgeDeadLetters::new(name)), Done::new(own_page, resource::DISCARDED)),
        "delete" => (context.run(DeleteBridge::new(name)), Done::new(link("bridges", &[]), resource::DELETED)),
        other => return Err(PageError::unknown_action(other)),
    };
    answer.await?;
    Ok(done)
}

fn table(bridges: &[BridgeView]) -> Html {
    if bridges.is_empty() {
        let hint = " copies records between a topic and RabbitMQ, other Kafka brokers or a graph database.";
        return empty("No bridges", html! { code { "tiebeam bridge apply FILE" } (hint) });
    }
    html! {
        div.scroll { table {
            thead { tr {
                th { "Name" } th { "From" } th { "To" } th { "State" } th { "Node" }
                th.n { "Lag" } th.n { "Dead letters" } th { "Last error" }
            } }
            tbody { @for bridge in bridges { (row(bridge)) } }
        } }
    }
}

fn row(bridge: &BridgeView) -> Html {
    html! {
        tr data-key=(bridge.name) {
            td { (BRIDGES.name_link(&bridge.name)) }
            td { (bridge.from) }
            td { (bridge.to) }
            td { (state(tone(bridge), bridge.state.as_str())) }
            td { (bridge.node.as_deref().unwrap_or_default()) }
            td.n { (bridge.lag.map_or_else(unknown, count)) (lost(&bridge.lost)) }
            td.n { (dead_letters(bridge.dead_letters, &bridge.dead_letter_topic)) }
            td { @if let Some(last) = &bridge.last_error { (last.error) div.soft { (time(last.at_ms)) } } }
        }
    }
}

fn tone(bridge: &BridgeView) -> Tone {
    match bridge.state {
        BridgeState::Running => Tone::Good,
        BridgeState::Failing | BridgeState::Unplaced => Tone::Bad,
        BridgeState::Paused | BridgeState::Retrying => Tone::Warning,
        _ => Tone::Busy,
    }
}

fn facts(bridge: &BridgeView) -> Html {
    html! {
        dl.facts {
            dt { "State" } dd { (state(tone(bridge), bridge.state.as_str())) }
            dt { "From" } dd { (bridge.from) }
            dt { "To" } dd { (bridge.to) }
            @if let Some(node) = &bridge.node { dt { "Node" } dd { (node) } }
            dt { "Since its start" } dd { (count(bridge.copied)) " copied, " (count(bridge.skipped)) " skipped" }
            dt { "Lag" } dd { (bridge.lag.map_or_else(unknown, count)) (lost(&bridge.lost)) }
            dt { "Dead letters" } dd { (dead_letters(bridge.dead_letters, &bridge.dead_letter_topic)) }
            @if let Some(failure) = &bridge.last_error {
                dt { "Last error" } dd { (failure.error) div.soft { (failure.node) ", " (time(failure.at_ms)) } }
            }
            dt { "Version" } dd { (bridge.version) ", applied " (time(bridge.at_ms)) " by " (bridge.by) }
            (resource::data_flow("bridges", &bridge.name))
        }
    }
}

fn actions(context: &Context, bridge: &BridgeView) -> Html {
    let mut actions = Actions::new(context, link("bridge", &[("name", &bridge.name)]));
    if bridge.state == BridgeState::Paused {
        let resume = html! { p { "It continues where it stopped." } button.main { "Resume this bridge" } };
        actions.offer::<ResumeBridge>("resume", "Resume", resume);
    } else {
        let pause = html! { p { "Records wait in its source meanwhile." } button.main { "Pause this bridge" } };
        actions.offer::<PauseBridge>("pause", "Pause", pause);
    }
    if bridge.dead_letters != Some(0) {
        let redrive = html! { p { "Sends them to the target again." } button.main { "Redrive the dead letters" } };
        actions.offer::<RedriveBridge>("redrive", "Redrive", redrive);
        let discard = html! { p { "No redrive sends them afterwards." } button.danger { "Discard the dead letters" } };
        actions.offer::<DiscardBridgeDeadLetters>("discard", "Discard", discard);
    }
    let delete =
        html! { p { "Also deletes its position. Its dead letters stay." } button.danger { "Delete this bridge" } };
    actions.offer::<DeleteBridge>("delete", "Delete", delete);
    actions.render()
}
