//! The dashboard's timeline of events.

mod sentence;

use futures::FutureExt as _;
use maud::{Html, html};
use tiebeam_admin::{Access, AccessRole, Problem};
use tiebeam_api::operations::ListEvents;
use tiebeam_api::{EventPage, EventView};
use tiebeam_dashboard::elements::{Tone, data, empty, excerpt, pager, size, state, time};
use tiebeam_dashboard::{Address, Group, Page, PageError, Pages, ResourceKind, View, link};
use tiebeam_units::Moment;

use self::sentence::sentence;
use crate::Events;

/// The size up to which the page has the whole data of an event. Larger data isn't shown in full.
const DATA_BYTES_MAX: usize = 16 * 1024;

/// The fields of the filter: parameter, label and example.
const FILTERS: [(&str, &str, &str); 6] = [
    ("since", "Since (UTC)", "15m, 03:00, 2026-01-31"),
    ("until", "Until (UTC)", "03:15"),
    ("kind", "Kinds", "node,leader"),
    ("node", "Recorded by node", "core-1"),
    ("correlation", "Correlation id", ""),
    ("trace", "Trace id", ""),
];

/// A route reads all events of a kind, so their box has a label in the plural.
const EVENTS: ResourceKind = ResourceKind::new("events").with_noun("events");

pub(crate) fn pages(events: &Events) -> Pages {
    let events = events.clone();
    let page = Page::new("timeline", Access::Role(AccessRole::Viewer), move |_, at| view(events.clone(), at).boxed());
    Pages::from_iter([page.in_navigation(Group::Monitoring, "Timeline", Some('i'))]).with_kinds(&[EVENTS])
}

async fn view(events: Events, address: &Address) -> Result<View, PageError> {
    let content = match query(&events, address).await {
        Ok(page) => table(address, &page),
        // The form stays, so that the filter can be corrected.
        Err(PageError::Invalid(reason)) => empty("This filter is invalid", reason),
        Err(error) => return Err(error),
    };
    let filter = html! {
        form.filter {
            @for (name, label, example) in FILTERS {
                label { (label) input name=(name) value=[address.get(name)] placeholder=(example); }
            }
            button { "Show" }
        }
    };
    Ok(View::new("timeline", "Timeline").part("filter", filter).part("events", content))
}

async fn query(events: &Events, address: &Address) -> Result<EventPage, PageError> {
    let text = |name| address.get(name).map(str::trim);
    let moment = |name| text(name).map(str::parse::<Moment>).transpose();
    let range =
        moment("since").and_then(|since| Moment::range(since, moment("until")?, tiebeam_world::wall_clock_ms()));
    let (since_ms, until_ms) = range.map_err(|error| PageError::Invalid(error.to_string()))?;
    let kinds = text("kind").map(|kinds| kinds.replace(' ', ""));
    let request = ListEvents::new().since_ms(since_ms).until_ms(until_ms).kind(kinds).node(text("node"));
    let request = request.correlation(text("correlation")).trace(text("trace")).cursor(text("cursor"));
    Ok(events.query(request).await.map_err(Problem::from)?)
}

fn table(address: &Address, page: &EventPage) -> Html {
    let first = address.get("cursor").map(|_| address.with(&[("cursor", "")]));
    let next = page.next.as_ref().map(|cursor| address.with(&[("cursor", cursor)]));
    html! {
        @if let Some(warning) = &page.warning { p { (state(Tone::Warning, "May be incomplete")) " " (warning) } }
        @if page.events.is_empty() {
            (empty("No events", if next.is_some() { "Older events may match." } else { "No stored event matches." }))
        } @else {
            div.scroll { table {
                thead { tr { th { "Time" } th { "Event" } th { "Kind" } th { "Node" } th { "Related" } } }
                tbody { @for event in page.events.iter().rev() { (row(address, event)) } }
            } }
        }
        (pager(first, next))
    }
}

fn row(address: &Address, event: &EventView) -> Html {
    let narrowed = |name, value| address.with(&[(name, value), ("cursor", "")]);
    let json = event.data.to_string();
    html! {
        tr data-key=(event.id) {
            td { (time(event.at_ms)) }
            td { details {
                summary { (sentence(event)) }
                @if event.data.is_null() { p.soft { "The event has no data." } }
                @else if json.len() <= DATA_BYTES_MAX { (data(json.as_bytes())) }
                @else { p.soft { "The data has " (size(json.len() as u64)) ". " code { "tiebeam events" } " prints all of it." } }
            } }
            td.w { a.key title=(event.kind) href=(narrowed("kind", &event.kind)) {
                @if let Some(tone) = tone(&event.kind) { (state(tone, &event.kind)) } @else { (event.kind) }
            } }
            td.w { a href=(narrowed("node", &event.node)) { (event.node) } }
            td.w {
                @if let Some(id) = &event.correlation { a.key title=(id) href=(link("timeline", &[("correlation", id)])) { (excerpt(id)) } " " }
                @if let Some(id) = &event.trace { a href=(link("timeline", &[("trace", id)])) { "trace" } }
            }
        }
    }
}

/// Marks faults and recoveries, so that they stand out.
fn tone(kind: &str) -> Option<Tone> {
    match kind {
        "node.unreachable" | "quorum.lost" | "actor.crashed" | "supervisor.gave-up" | "alert.firing" => Some(Tone::Bad),
        "deployment.degraded" | "deployment.instance-failed" | "deployment.update-failed" => Some(Tone::Bad),
        "node.paused" | "node.unready" | "alarm.raised" | "events.dropped" => Some(Tone::Warning),
        "node.reachable" | "node.ready" | "quorum.regained" | "alarm.cleared" | "alert.resolved" => Some(Tone::Good),
        _ => kind.starts_with("chaos.").then_some(Tone::Warning),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Fails if the text of an event can add elements to the page, or if large events make it huge.
    #[test]
    fn events_are_escaped_cut_and_shown_newest_first() {
        let event = |kind, data| json!({"kind": kind, "at_ms": 1, "node": "a", "correlation": "<i>", "data": data});
        let events = [event("older", "<b>".to_owned()), event("newer", "x".repeat(DATA_BYTES_MAX))];
        let page = serde_json::from_value(json!({"events": events, "next": "7", "follow": ""})).unwrap();
        let html = table(&Address::default(), &page).into_string();
        assert!(html.contains("&lt;b&gt;") && !html.contains("<b>") && !html.contains("<i>"));
        assert!(html.find("newer") < html.find("older") && html.contains("cursor=7"));
        assert!(html.len() < DATA_BYTES_MAX);
    }

    #[test]
    fn alert_shows_its_whole_summary_outside_of_the_folded_data() {
        let summary = "the disk is slow; ".repeat(10);
        let data = json!({"alerts": [{"labels": "x".repeat(200)}], "summary": summary});
        let event = serde_json::from_value(json!({"kind": "alert.firing", "at_ms": 1, "node": "a", "data": data}));
        let html = row(&Address::default(), &event.unwrap()).into_string();
        assert!(html.split_once("</summary>").unwrap().0.contains(&summary), "{html}");
    }
}
