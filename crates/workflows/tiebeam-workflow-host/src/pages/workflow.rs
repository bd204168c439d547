//! One workflow instance: its input and result, its graph, its attempts, and the possible actions.

use maud::{Html, html};
use serde_json::json;
use tiebeam_api::ClusterView;
use tiebeam_dashboard::elements::{Nodes, Tone, data, duration, excerpt, pager, state, time, time_of_day, unknown};
use tiebeam_dashboard::{Address, Context, Done, Fields, PageError, View, link};
use tiebeam_states::definition::StateMachine;
use tiebeam_states::execution::MapRunReport;
use tiebeam_workflow::{
    Attributes, HistoryEntry, HistoryError, InstanceDetails, OperateError, Status, WaitCause, WaitReason, Waiting,
    Workflows, parse_definition,
};

use super::steps::{Step, steps};
use super::trace::{Effect, Mark, Progress, effects};
use super::workflows::{definition, instance_link, status};
use super::{dry_run, graph, map_runs, timeline};

/// The maximum number of events of a page of the table.
const EVENTS_MAX: usize = 200;

/// The maximum number of steps of a table.
const STEPS_MAX: usize = 200;

/// The maximum number of events that a replay goes through. They are a part of the page.
const REPLAYED_MAX: usize = 10_000;

/// Everything that the page of an instance shows.
#[derive(Debug)]
struct Instance {
    details: InstanceDetails,
    attributes: Attributes,
    waiting: Waiting,
    map_runs: Vec<MapRunReport>,
    /// Events, or why there are none.
    history: Result<Vec<HistoryEntry>, HistoryError>,
    /// None for a workflow that is defined in code.
    machine: Option<StateMachine>,
}

pub(super) async fn detail(workflows: Workflows, context: &Context, address: &Address) -> Result<View, PageError> {
    let id = address.require("id")?;
    let instance = read(&workflows, id).await?;
    let dry_run = dry_run::read(&workflows, address, id).await?;
    render(address, &instance, &dry_run, &context.source().cluster().await)
}

async fn read(workflows: &Workflows, id: &str) -> Result<Instance, PageError> {
    let details = workflows.details(id).await.map_err(|error| PageError::unavailable(&error))?;
    let details = details.ok_or_else(|| PageError::NotFound(format!("there is no workflow {id:?}")))?;
    let history = match workflows.history(id).await {
        Err(HistoryError::Workflows(error)) => return Err(PageError::unavailable(&error)),
        history => history,
    };

    let mut machine = None;
    if details.version > 0 {
        let found = workflows.definition(&details.view.definition, Some(details.version)).await;
        let found = found.map_err(|error| PageError::unavailable(&error))?;
        machine = found.and_then(|found| parse_definition(&found.source).ok());
    }

    let attributes = workflows.attributes(id).await.map_err(|error| PageError::unavailable(&error))?;
    let waiting = workflows.waiting(&details.view).await.map_err(|error| PageError::unavailable(&error))?;
    let mut map_runs = Vec::new();
    if history.iter().flatten().any(|entry| entry.event == "MapRunStarted") {
        map_runs = workflows.execution_report(id).await.map_err(|error| PageError::unavailable(&error))?.map_runs;
    }
    Ok(Instance { details, attributes: attributes.unwrap_or_default(), waiting, map_runs, history, machine })
}

fn render(
    address: &Address,
    instance: &Instance,
    dry_run: &dry_run::DryRunResult,
    members: &ClusterView,
) -> Result<View, PageError> {
    let Instance { details, attributes, waiting, map_runs, history, machine } = instance;
    let nothing = Vec::new();
    let events = history.as_ref().unwrap_or(&nothing);

    // Without the script, the address says how many events a replay has shown.
    let at = address.number("at")?.unwrap_or(events.len()).min(events.len());
    let effects = effects(machine.as_ref(), events);
    let graph = machine.as_ref().map(|machine| graph::draw(machine, &Progress::after(&effects[..at])));
    let graph = html! {
        @match graph {
            Some(Some(svg)) => { h2 { "Graph" } div.graph tabindex="0" { (svg) } }
            Some(None) => p.soft { "The definition has more than " (graph::STATES_MAX) " states, too many for a graph." }
            None => {}
        }
    };

    // Only a running instance has steps that wait. Its failed steps will be retried.
    let is_running = details.view.status == Status::Running;
    let mut pending = if is_running { steps(events, &effects) } else { Vec::new() };
    pending.retain(|step| matches!(step.mark, Mark::Running | Mark::Failed));

    Ok(View::of("workflows", &details.view.id)
        .part("facts", facts(details, attributes, waiting))
        .part("pending", html! { @if !pending.is_empty() { h2 { "Pending steps" } (steps_table(&pending)) } })
        .part("actions", actions(details, &pending))
        .part("map-runs", map_runs::render(map_runs))
        .part("replay-events", replay_events(events, &effects))
        .part("replay-controls", replay(address, events.len(), at))
        .part("graph", graph)
        .part("replay-details", replay_state(&details.view.id))
        .part("steps", html! { h2 { "Attempts" } (timeline::draw(events, &effects)) })
        .part("data", payloads(details))
        .part(
            "dry-run",
            html! { @if let Some(machine) = machine { (dry_run::render(address, machine, events, dry_run)) } },
        )
        .part("events", events_table(address, history, &effects, at, members)?))
}

fn facts(details: &InstanceDetails, attributes: &Attributes, waiting: &Waiting) -> Html {
    let view = &details.view;
    html! {
        @if !view.error.is_empty() { p.problem { (view.error) } }
        dl.facts {
            dt { "Status" } dd { (status(view.status)) @match details.sleeps_until_ms {
                Some(i64::MAX) => ", waits for a signal or a worker",
                Some(until) => { ", waits until " (time(until)) }
                None => {}
            } }
            @if let Some(cause) = &waiting.cause { dt { "Waits for" } dd { (describe(cause)) } }
            @if waiting.is_cancel_pending { dt { "Cancellation" } dd { "requested; it takes effect when the instance runs" } }
            @if let Some(note) = &details.resolution { dt { "Resolved" } dd { @if note.is_empty() { "without a note" } @else { (note) } } }
            dt { "Definition" } dd { (definition(&view.definition, details.version)) }
            dt { "Started" } dd { (time(details.started_ms)) }
            dt { "Ended" } dd { @if details.finished_ms > 0 { (time(details.finished_ms)) ", after " (duration(details.finished_ms - details.started_ms)) }
                                @else { (unknown()) } }
            dt { "Step attempts" } dd { (view.attempts) }
            @for (name, value) in attributes { dt { (name) } dd { (value) } }
        }
    }
}

fn describe(cause: &WaitCause) -> String {
    match cause {
        WaitCause::Backlog(WaitReason::Capacity) => "room among the running instances of its definition".to_owned(),
        WaitCause::Backlog(WaitReason::Limit) => "a limit of its definition".to_owned(),
        WaitCause::Backlog(WaitReason::Code) => "a node that has its code".to_owned(),
        WaitCause::Endpoint(endpoint) => format!("a limit of the endpoint {endpoint}"),
    }
}

/// Renders a form for each action that is possible in this status. A form has to be opened first, which protects from a
/// wrong click.
fn actions(details: &InstanceDetails, pending: &[Step<'_>]) -> Html {
    let status = details.view.status;
    let to = |action: &str| link("workflow", &[("id", &details.view.id), ("do", action)]);
    let is_dead_letter = matches!(status, Status::Stuck | Status::Failed);

    html! {
        @if status == Status::Running || is_dead_letter { div.actions {
            @if status == Status::Running {
                details data-key="signal" { summary { "Signal…" } form method="post" action=(to("signal")) {
                    label { "Name" input name="name" required list="signals" placeholder=[pending.iter().find_map(Step::signal)]; }
                    datalist #signals { @for signal in pending.iter().filter_map(Step::signal) { option value=(signal) {} } }
                    label { "Payload, JSON or text" textarea name="payload" {} }
                    button.main { "Send signal" }
                } }
            }
            @if matches!(status, Status::Running | Status::Stuck) {
                details data-key="cancel" { summary { "Cancel…" } form method="post" action=(to("cancel")) {
                    p { "Ends the workflow. One that is written as code runs its compensations first." }
                    label { "Reason" input name="reason"; }
                    button.danger { "Cancel this workflow" }
                } }
            }
            @if is_dead_letter && !details.view.has_filled_journal() {
                details data-key="retry" { summary { "Retry…" } form method="post" action=(to("retry")) {
                    p { "Resumes from just before the failure. The last task runs again, with the same idempotency key." }
                    button.main { "Retry this workflow" }
                } }
            }
            @if is_dead_letter && details.resolution.is_none() {
                details data-key="resolve" { summary { "Resolve…" } form method="post" action=(to("resolve")) {
                    p { "Takes it out of the dead letters, since you dealt with it by hand. Nothing is undone." }
                    label { "What was done" input name="note"; }
                    button.danger { "Mark as resolved" }
                } }
            }
        } }
    }
}

/// Renders the events that the script needs for a replay.
fn replay_events(events: &[HistoryEntry], effects: &[Effect<'_>]) -> Html {
    let event = |(event, effect): (&HistoryEntry, &Effect<'_>)| {
        let marks: Vec<_> = effect.marks.iter().map(|(name, mark)| (name, mark.as_str())).collect();
        json!([event.at_ms, event.event, event.name, marks, effect.edge])
    };
    let replayed: Vec<_> = events.iter().zip(effects).take(REPLAYED_MAX).map(event).collect();
    html! { div #replay-data data-events=(json!(replayed)) data-cut[events.len() > REPLAYED_MAX] {} }
}

/// Renders the boxes for the data of a replayed event. They follow the graph, so that it stays beside the controls.
fn replay_state(id: &str) -> Html {
    html! {
        div.columns #replay-state hidden data-id=(id) {
            section { h3 { "Before this event" } pre data-keep tabindex="0" {} }
            section { h3 { "After this event" } pre data-keep tabindex="0" {} }
        }
    }
}

fn replay(address: &Address, count: usize, at: usize) -> Html {
    let to = |at: usize| address.with(&[("at", &at.to_string())]);
    html! {
        @if count > 0 {
            div.replay #replay hidden role="group" aria-label="Replay" {
                button type="button" data-act="first" title="To the beginning" { "|◀" span.hidden { " first" } }
                button type="button" data-act="back" title="One event back (←)" { "◀" span.hidden { " back" } }
                button.main type="button" data-keep data-act="play" title="Play or pause (Space)" { "Play" }
                button type="button" data-act="next" title="One event forward (→)" { "▶" span.hidden { " next" } }
                button type="button" data-act="last" title="To the end" { "▶|" span.hidden { " last" } }
                input type="range" min="0" max=(count) value=(at) aria-label="Event";
                label { span.hidden { "Speed " } select aria-label="Speed" { @for speed in ["0.5", "1", "2", "4"] {
                    option value=(speed) selected[speed == "1"] { (speed) "×" }
                } } }
                output data-keep {}
            }
            noscript { nav.pager aria-label="Replay" {
                "Event " (at) " of " (count)
                a href=(to(0)) { "First" } a href=(to(at.saturating_sub(1))) { "Back" }
                a href=(to((at + 1).min(count))) { "Next" } a href=(address.with(&[("at", "")])) { "Last" }
            } }
        }
    }
}

fn payloads(details: &InstanceDetails) -> Html {
    html! {
        div.columns {
            section { h2 { "Input" } (data(&details.input)) }
            section { h2 { "Output" } @if details.view.status == Status::Completed { (data(&details.view.result)) } @else { p.soft { "none" } } }
        }
    }
}

fn events_table(
    address: &Address,
    history: &Result<Vec<HistoryEntry>, HistoryError>,
    effects: &[Effect<'_>],
    at: usize,
    members: &ClusterView,
) -> Result<Html, PageError> {
    let events = match history {
        Ok(events) => events,
        Err(reason) => return Ok(html! { h2 { "Events" } p.soft { (reason) } }),
    };
    let is_compact = match address.get("events") {
        None | Some("all") => false,
        Some("steps") => true,
        Some(other) => return Err(PageError::Invalid(format!("events is {other:?}, expected all or steps"))),
    };

    let tabs = html! {
        h2 #history { "History" }
        nav.tabs aria-label="History" {
            @for (which, name, is_shown) in [("", "All events", !is_compact), ("steps", "One row per step", is_compact)] {
                a href={ (address.with(&[("events", which), ("after", "")])) "#history" } aria-current=[is_shown.then_some("true")] { (name) }
            }
        }
    };
    if is_compact {
        return Ok(html! { (tabs) (steps_table(&steps(events, effects))) });
    }

    let after = address.number("after")?.unwrap_or(0);
    let start_ms = events.first().map_or(0, |event| event.at_ms);
    let end = EVENTS_MAX.saturating_add(after);
    let next = (end < events.len()).then(|| address.with(&[("after", &end.to_string())]));
    let first = (after > 0).then(|| address.with(&[("after", "")]));
    let nodes = Nodes(members);

    Ok(html! {
        (tabs)
        div.scroll { table {
            thead { tr { th.n { "#" } th { "Time" } th.n { "Elapsed" } th { "Event" } th { "Step" } th { "Node" } th.line { "Details" } } }
            tbody { @for (number, event) in (1..).zip(events).skip(after).take(EVENTS_MAX) {
                tr.now[number == at && at < events.len()] data-key={ "e" (number) } {
                    td.n { (number) }
                    td { (time_of_day(event.at_ms)) }
                    td.n { @if event.at_ms > 0 { (duration(event.at_ms - start_ms)) } }
                    td.(tone(event)) { (event.event) }
                    td.name { (event.name) }
                    td.w { @if event.node > 0 { (nodes.name(event.node)) } }
                    td.line { (event_details(event)) }
                }
            } }
        } }
        (pager(first, next))
    })
}

/// Lists steps with one row for all attempts of each.
fn steps_table(steps: &[Step<'_>]) -> Html {
    let tone = |mark| match mark {
        Mark::Running => Tone::Busy,
        Mark::Done => Tone::Good,
        Mark::Failed => Tone::Bad,
        Mark::Caught | Mark::Stopped | Mark::Undone => Tone::Warning,
        Mark::Aborted => Tone::Neutral,
    };
    let took = |step: &Step<'_>| {
        let first = step.attempts.first()?;
        let last = step.attempts.last()?;
        last.end_ms.map(|end| duration(end - first.start_ms))
    };

    html! {
        div.scroll { table {
            thead { tr { th { "Step" } th { "State" } th.n { "Attempts" } th { "Started" } th.n { "Duration" } th { "Task" } th { "Last error" } } }
            tbody { @for step in steps.iter().take(STEPS_MAX) { tr data-key={ "s" (step.name) } {
                td.name { (step.name) }
                td { (state(tone(step.mark), step.mark.as_str())) }
                td.n { (step.attempts.len()) }
                td { (time_of_day(step.attempts.first().map_or(0, |attempt| attempt.start_ms))) }
                td.n { (took(step).unwrap_or_default()) }
                td.mono { (step.resource.unwrap_or_default()) }
                td { (step.error.as_deref().unwrap_or_default()) }
            } } }
        } }
        @if steps.len() > STEPS_MAX { p.soft { (steps.len() - STEPS_MAX) " more steps are among the events" } }
    }
}

fn tone(event: &HistoryEntry) -> &'static str {
    if event.event.ends_with("Failed") || event.event.ends_with("TimedOut") { "bad" } else { "" }
}

fn event_details(event: &HistoryEntry) -> Html {
    let text = event.details.to_string();
    html! {
        @if text != "{}" {
            @if text.len() < 60 { code { (text) } }
            @else { details data-key="more" { summary.mono { (excerpt(&text)) } (data(text.as_bytes())) } }
        }
    }
}

/// Makes the change that a form on the page of an instance requests.
pub(super) async fn change(workflows: Workflows, address: &Address, fields: &Fields) -> Result<Done, PageError> {
    let id = address.require("id")?;
    let (result, done) = match address.require("do")? {
        "signal" if fields.get("name").is_empty() => {
            return Err(PageError::Invalid("the signal has no name".to_owned()));
        }
        "signal" => (workflows.signal(id, fields.get("name"), fields.get("payload").to_owned()).await, "signalled"),
        "cancel" => (workflows.cancel(id, fields.get("reason")).await, "cancelled"),
        "retry" => (workflows.retry(id).await, "retried"),
        "resolve" => (workflows.resolve(id, fields.get("note")).await, "resolved"),
        other => {
            let reason = format!("{other:?} is not an action on a workflow, expected signal, cancel, retry or resolve");
            return Err(PageError::Invalid(reason));
        }
    };
    result.map(|()| Done::new(instance_link(id), done)).map_err(|error| page_error(&error))
}

pub(super) fn page_error(error: &OperateError) -> PageError {
    match error {
        OperateError::Workflows(error) => PageError::unavailable(error),
        OperateError::Unknown(_) => PageError::NotFound(error.to_string()),
        OperateError::Refused { .. } => PageError::Invalid(error.to_string()),
        _ => PageError::Conflict(error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use tiebeam_states::value::Value;

    use super::*;
    use crate::pages::steps::tests::entry;
    use crate::pages::workflows::tests::instance;

    fn page(status: Status, events: Vec<HistoryEntry>, query: &str) -> String {
        let source = "{\"StartAt\": \"Pay\", \"States\": {\"Pay\": {\"Type\": \"Pass\", \"End\": true}}}";
        let machine = parse_definition(source).ok();
        let attributes = [("customer".to_owned(), "<7>".to_owned())].into();
        let details = instance("order-1", status, 1);
        let waiting = Waiting::default();
        let map_runs = Vec::new();
        let instance = Instance { details, attributes, waiting, map_runs, history: Ok(events), machine };
        let address =
            Address::new("workflow", &format!("/workflow?id=order-1&{query}").parse().expect("the address is valid"));
        let view = render(&address, &instance, &None, &ClusterView::default()).expect("the page renders");
        view.html()
    }

    #[test]
    fn attributes_are_shown_as_text() {
        assert!(page(Status::Running, Vec::new(), "").contains("<dt>customer</dt><dd>&lt;7&gt;</dd>"));
    }

    /// Fails if a form offers what the cluster refuses in this status.
    #[test]
    fn each_status_has_the_actions_that_are_possible() {
        let offered = |status| {
            let page = page(status, Vec::new(), "");
            ["signal", "cancel", "retry", "resolve"].map(|action| page.contains(&format!("do={action}")))
        };
        assert_eq!(offered(Status::Running), [true, true, false, false]);
        assert_eq!(offered(Status::Stuck), [false, true, true, true]);
        assert_eq!(offered(Status::Failed), [false, false, true, true]);
        assert_eq!(offered(Status::Completed), [false; 4]);
    }

    /// Fails if a replay needs the script, or if data of an event can end the attribute that it is in.
    #[test]
    fn graph_shows_the_state_after_the_event_in_the_address() {
        let events =
            vec![entry(1, "PassStateEntered", "Pay"), entry(2, "PassStateExited", "Pay"), entry(3, "E\"><b>", "")];
        assert!(page(Status::Completed, events.clone(), "").contains("data-mark=\"done\""));
        let first = page(Status::Completed, events.clone(), "at=1");
        assert!(first.contains("data-mark=\"running\"") && first.contains("Event 1 of 3"), "{first}");
        assert!(page(Status::Completed, events.clone(), "at=0").contains("data-mark=\"waits\""));
        assert!(!page(Status::Completed, events, "").contains("\"><b>"));
    }

    /// Fails if people have to read all events to learn what a workflow waits for.
    #[test]
    fn running_workflow_shows_its_pending_steps() {
        let mut waits = entry(1, "TaskScheduled", "Approve <b>");
        waits.details = Value::object([("resource", Value::from("signal:approve"))]);
        let page = |status, query| page(status, vec![waits.clone()], query);
        let running = page(Status::Running, "");
        assert!(running.contains("Pending steps") && running.contains("placeholder=\"approve\""), "{running}");
        assert!(!page(Status::Cancelled, "").contains("Pending steps"));
        let compact = page(Status::Cancelled, "events=steps");
        assert!(
            compact.contains("data-key=\"sApprove &lt;b&gt;\"") && !compact.contains("data-key=\"e1\""),
            "{compact}"
        );
    }

    #[test]
    fn long_histories_come_in_pages() {
        let events: Vec<_> = (0..450).map(|at| entry(at + 1, "TimerFired", "")).collect();
        let last = page(Status::Running, events.clone(), "after=400");
        assert!(
            last.contains("data-key=\"e450\"") && !last.contains("data-key=\"e400\"") && !last.contains("Next page")
        );
        assert!(page(Status::Running, events, "").contains("after=200"));
    }
}
