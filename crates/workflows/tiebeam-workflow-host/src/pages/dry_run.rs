//! Shows on the page of an instance what would have followed if one of its tasks had ended differently.

use maud::{Html, html};
use tiebeam_dashboard::elements::excerpt;
use tiebeam_dashboard::{Address, PageError};
use tiebeam_states::definition::StateMachine;
use tiebeam_workflow::{DryRun, DryRunError, HistoryEntry, TaskOutcome, Workflows};

use super::trace::{Progress, effects};
use super::{graph, workflows};

/// The maximum number of tasks that can be chosen, and of events that are shown.
const ROWS_MAX: usize = 200;

/// The dry run that the address requests, or the reason why it failed. None if it requests none.
pub(super) type DryRunResult = Option<Result<DryRun, DryRunError>>;

/// Makes the dry run that the address asks for.
pub(super) async fn read(workflows: &Workflows, address: &Address, id: &str) -> Result<DryRunResult, PageError> {
    let Some(event) = address.number("event")? else { return Ok(None) };
    let outcome = match (address.get("error"), address.get("result")) {
        (Some(error), _) => TaskOutcome::Failed { error: error.to_owned(), cause: String::new() },
        (None, result) => TaskOutcome::Succeeded { output: result.unwrap_or_default().to_owned().into() },
    };
    match workflows.dry_run(id, event, outcome).await {
        Err(DryRunError::History(error)) => Err(PageError::unavailable(&error)),
        answer => Ok(Some(answer)),
    }
}

/// Renders a form with the tasks of an instance, and the answer.
pub(super) fn render(
    address: &Address,
    machine: &StateMachine,
    events: &[HistoryEntry],
    answer: &DryRunResult,
) -> Html {
    let is_end = |entry: &HistoryEntry| {
        let kind = entry.event.as_str();
        let name = &entry.name;
        !name.is_empty()
            && (kind.starts_with("Task") || kind.starts_with("Activity"))
            && ["Succeeded", "Failed", "TimedOut", "Scheduled"].iter().any(|end| kind.ends_with(end))
    };

    // A task that still runs can be given an outcome, too.
    let is_open = |at: usize, name: &str| !events[at + 1..].iter().any(|later| later.name == name && is_end(later));
    let ends = events
        .iter()
        .enumerate()
        .filter(|(at, entry)| is_end(entry) && (!entry.event.ends_with("Scheduled") || is_open(*at, &entry.name)));
    let ends: Vec<(String, &HistoryEntry)> =
        ends.take(ROWS_MAX).map(|(at, entry)| ((at + 1).to_string(), entry)).collect();
    if ends.is_empty() {
        return html! {};
    }

    let chosen = address.get("event");
    html! {
        h2 #what-if { "What if…" }
        p.soft { "Shows what would have followed if a task had ended differently. Nothing is started or changed." }
        form.filter action="workflow#what-if" {
            input type="hidden" name="id" value=(address.get("id").unwrap_or_default());
            label { "Task" select name="event" { @for (number, entry) in &ends {
                option value=(number) selected[chosen == Some(number)] { (entry.name) ", " (entry.event) " (event " (number) ")" }
            } } }
            label { "Fails with the error" input name="error" size="18" value=(address.get("error").unwrap_or_default()); }
            label { "or has the result" input.mono name="result" size="28" placeholder="{}" value=(address.get("result").unwrap_or_default()); }
            button { "Try it" }
        }
        @match answer {
            None => {}
            Some(Err(reason)) => p.problem role="alert" { (reason) },
            Some(Ok(run)) => (outcome(machine, run)),
        }
    }
}

fn outcome(machine: &StateMachine, run: &DryRun) -> Html {
    let added = &run.history[run.recorded..];
    html! {
        p { "The workflow would be " (workflows::status(run.status))
            @if !run.unknown.is_empty() { ", because nobody knows how these tasks would end: " (run.unknown.join(", ")) } "." }
        @if !run.assumed.is_empty() { p.soft { "These tasks would have another input, and their recorded outcome was used: " (run.assumed.join(", ")) "." } }
        @if let Some(svg) = graph::draw(machine, &Progress::after(&effects(Some(machine), &run.history))) { div.graph tabindex="0" { (svg) } }
        div.scroll { table {
            thead { tr { th.n { "#" } th { "Event" } th { "Step" } th.line { "Details" } } }
            tbody { @for (number, entry) in (run.recorded + 1..).zip(added).take(ROWS_MAX) { tr data-key={ "d" (number) } {
                td.n { (number) }
                td { (entry.event) }
                td.name { (entry.name) }
                td.line { code { (excerpt(&entry.details.to_string())) } }
            } } }
        } }
        @if added.len() > ROWS_MAX { p.soft { (added.len() - ROWS_MAX) " more events" } }
    }
}
