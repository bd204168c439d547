//! The dashboard's pages of durable actors.

use futures::FutureExt as _;
use maud::{Html, html};
use serde_json::Value;
use tiebeam_admin::{Access, AccessRole};
use tiebeam_api::durable::{ActorSummary, ActorView, DeadLetter, MessageView, Overview};
use tiebeam_dashboard::elements::{Tone, count, data, duration, empty, finding, grouped, pager, size, state, time};
use tiebeam_dashboard::{Address, Done, Group, Page, PageError, Pages, View, link};
use tiebeam_durable::DurableActors;

use crate::operations::{self, PAGE};
use crate::problem::problem;

const VIEWER: Access = Access::Role(AccessRole::Viewer);

const NOTICES: &[(&str, &str)] =
    &[("durable-retried", "The message is sent again."), ("durable-discarded", "The dead letter is removed.")];

pub(crate) fn pages(actors: &DurableActors) -> Pages {
    let [for_kinds, for_kind, for_form, for_actor] = [(); 4].map(|()| actors.clone());
    let kinds = Page::new("durable", VIEWER, move |_, _| kinds(for_kinds.clone()).boxed());
    let kind = Page::new("durable-kind", VIEWER, move |_, at| kind(for_kind.clone(), at).boxed())
        .on_submit(Access::Role(AccessRole::Operator), move |_, at, _| resolve(for_form.clone(), at).boxed());
    let actor = Page::new("durable-actor", VIEWER, move |_, at| actor(for_actor.clone(), at).boxed());
    Pages::from_iter([kinds.in_navigation(Group::Workflows, "Durable actors", None), kind, actor])
        .with_notices(NOTICES)
        .with_problem_link("durable_kind", |name| Some(link("durable-kind", &[("kind", name)])))
}

async fn kinds(actors: DurableActors) -> Result<View, PageError> {
    let overview = actors.overview().await.map_err(problem)?;
    Ok(View::new("durable", "Durable actors")
        .part("outboxes", outboxes(&overview))
        .part("kinds", kind_table(&overview)))
}

async fn kind(actors: DurableActors, address: &Address) -> Result<View, PageError> {
    let kind = address.require("kind")?;
    let after = address.get("after");
    let page = actors.list(kind, after.unwrap_or_default(), PAGE).await.map_err(problem)?;
    let letters = actors.dead_letters(kind, 0, PAGE).await.map_err(problem)?;
    let next = page.last().filter(|_| page.len() == PAGE as usize);
    let next = next.map(|last| link("durable-kind", &[("kind", kind), ("after", &last.key)]));
    let pager = pager(after.map(|_| kind_link(kind)), next);
    let view = View::of("durable", kind).part("dead-letters", dead_letters(kind, &letters));
    Ok(view.part("actors", html! { (actor_table(kind, &page)) (pager) }))
}

async fn actor(actors: DurableActors, address: &Address) -> Result<View, PageError> {
    let kind = address.require("kind")?;
    let key = address.require("key")?;
    let before = address.get("before").map(|text| number("before", text)).transpose()?;
    let found = actors.show(kind, key, before, address.get("after")).await.map_err(problem)?;
    let actor = found.ok_or_else(|| operations::empty(kind, key))?;
    Ok(View::of("durable", format!("{kind} {key}"))
        .part("state", stored_state(&actor))
        .part("work", html! { (messages(&actor)) (timers(&actor)) })
        .part("rows", rows(&actor))
        .part("history", history(&actor)))
}

async fn resolve(actors: DurableActors, address: &Address) -> Result<Done, PageError> {
    let kind = address.require("kind")?;
    let id = number("id", address.require("id")?)?;
    let (done, notice) = match address.require("do")? {
        "retry" => (actors.retry_dead_letter(kind, id).await, "durable-retried"),
        "discard" => (actors.discard_dead_letter(kind, id).await, "durable-discarded"),
        other => return Err(PageError::Invalid(format!("{other:?} is not an action, expected retry or discard"))),
    };
    Ok(done.map(|()| Done::new(kind_link(kind), notice)).map_err(problem)?)
}

fn number(name: &str, text: &str) -> Result<u64, PageError> {
    text.parse().map_err(|_| PageError::Invalid(format!("{name} must be a number")))
}

fn kind_link(kind: &str) -> String {
    link("durable-kind", &[("kind", kind)])
}

fn actor_link(kind: &str, key: &str, more: Option<(&str, &str)>) -> String {
    link("durable-actor", &[("kind", kind), ("key", key)].into_iter().chain(more).collect::<Vec<_>>())
}

fn json(value: &Value) -> Html {
    data(value.to_string().as_bytes())
}

fn outboxes(overview: &Overview) -> Html {
    html! { @for outbox in &overview.outboxes { @if let Some(problem) = &outbox.problem {
        (finding(Tone::Warning, "waiting", &format!("{} effects wait for {}", grouped(outbox.waiting), outbox.to), problem))
    } } }
}

fn kind_table(overview: &Overview) -> Html {
    if overview.kinds.is_empty() {
        return empty(
            "No durable actors",
            html! { "A program declares them with " code { "#[tiebeam::durable]" } "." },
        );
    }
    html! { div.scroll { table {
        thead { tr { th { "Kind" } th.n { "Actors" } th.n { "Messages" } th.n { "Timers" } th.n { "Dead letters" } th { "Code" } } }
        tbody { @for kind in &overview.kinds { tr data-key=(kind.kind) {
            td { a href=(kind_link(&kind.kind)) { (kind.kind) } }
            @for number in [kind.actors, kind.messages, kind.timers, kind.dead_letters] { td.n { (count(number)) } }
            td { @match kind.nodes.len() { 0 => (state(Tone::Warning, "on no node")), 1 => "on 1 node", nodes => { "on " (nodes) " nodes" } } }
        } } }
    } } }
}

fn actor_table(kind: &str, actors: &[ActorSummary]) -> Html {
    if actors.is_empty() {
        return empty("No actors", "An actor is listed once it has stored something.");
    }
    html! { div.scroll { table {
        thead { tr { th { "Key" } th.n { "Version" } th.n { "State" } th.n { "Events" } th { "Changed" } } }
        tbody { @for actor in actors { tr data-key=(actor.key) {
            td { a href=(actor_link(kind, &actor.key, None)) { (actor.key) } }
            td.n { (actor.version) } td.n { (size(actor.bytes)) } td.n { (count(actor.event_count)) } td { (time(actor.changed_ms)) }
        } } }
    } } }
}

fn dead_letters(kind: &str, letters: &[DeadLetter]) -> Html {
    let action = |id: u64, action| link("durable-kind", &[("kind", kind), ("id", &id.to_string()), ("do", action)]);
    html! { @if !letters.is_empty() {
        h2 { "Dead letters" }
        div.scroll { table {
            thead { tr { th { "Actor" } th { "Message" } th { "Error" } th { "Since" } th { "Actions" } } }
            tbody { @for letter in letters { tr data-key=(letter.id) {
                td { a href=(actor_link(kind, &letter.key, None)) { (letter.key) } }
                td { (letter.what) (json(&letter.data)) } td { (letter.error) } td { (time(letter.at_ms)) }
                td { div.actions {
                    details data-key="retry" { summary { "Retry…" } form method="post" action=(action(letter.id, "retry")) {
                        p { "The actor gets it after the messages that wait." } button.main { "Retry" }
                    } }
                    details data-key="discard" { summary { "Discard…" } form method="post" action=(action(letter.id, "discard")) {
                        p { "The actor will never get this message." } button.danger { "Discard" }
                    } }
                } }
            } } }
        } }
        h2 { "Actors" }
    } }
}

fn stored_state(actor: &ActorView) -> Html {
    html! {
        h2 { "State" }
        @match actor.version.zip(actor.changed_ms) {
            Some((version, at_ms)) => { p.soft { "Version " (version) ", stored " (time(at_ms)) } (json(&actor.state)) }
            None => p.soft { "It has stored none yet." },
        }
    }
}

fn message_cells(message: &MessageView) -> Html {
    html! {
        td { (message.method) (json(&message.arguments)) }
        td { @if let Some(error) = &message.error { (state(Tone::Warning, &format!("{} failed", message.attempts))) " " (error) } }
    }
}

fn messages(actor: &ActorView) -> Html {
    html! { @if actor.message_count > 0 {
        h2 { "Waiting messages " span.soft { "(" (grouped(actor.message_count)) ")" } }
        div.scroll { table {
            thead { tr { th { "Message" } th { "Attempts" } } }
            tbody { @for message in &actor.messages { tr { (message_cells(message)) } } }
        } }
    } }
}

fn timers(actor: &ActorView) -> Html {
    html! { @if !actor.timers.is_empty() {
        h2 { "Timers" }
        div.scroll { table {
            thead { tr { th { "Name" } th { "Due" } th { "Every" } th { "Message" } th { "Attempts" } } }
            tbody { @for timer in &actor.timers { tr data-key=(timer.name) {
                td { (timer.name) } td { (time(timer.due_ms)) } td { (timer.period_ms.map(duration).unwrap_or_default()) }
                (message_cells(&timer.message))
            } } }
        } }
    } }
}

fn rows(actor: &ActorView) -> Html {
    let next = actor.rows.last().filter(|_| actor.has_more_rows);
    let next = next.map(|last| actor_link(&actor.kind, &actor.key, Some(("after", &last.key))));
    html! { @if !actor.rows.is_empty() {
        h2 { "Rows" }
        div.scroll { table {
            thead { tr { th { "Key" } th { "Value" } } }
            tbody { @for row in &actor.rows { tr data-key=(row.key) { td { (row.key) } td { (json(&row.value)) } } } }
        } }
        (pager(None, next))
    } }
}

fn history(actor: &ActorView) -> Html {
    let older = actor.events.last().filter(|last| last.number > 1);
    let older = older.map(|last| actor_link(&actor.kind, &actor.key, Some(("before", &last.number.to_string()))));
    html! { @if !actor.events.is_empty() {
        h2 { "History " span.soft { "(" (grouped(actor.event_count)) ")" } }
        div.scroll { table {
            thead { tr { th.n { "Number" } th { "Time" } th { "Event" } } }
            tbody { @for event in &actor.events { tr data-key=(event.number) {
                td.n { (grouped(event.number)) } td { (time(event.at_ms)) } td { (json(&event.event)) }
            } } }
        } }
        (pager(None, older))
    } }
}
