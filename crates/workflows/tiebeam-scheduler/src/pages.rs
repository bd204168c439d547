//! The dashboard's pages of schedules.

use futures::FutureExt as _;
use maud::{Html, html};
use tiebeam_admin::{Access, AccessRole, Problem};
use tiebeam_api::operations::ApplySchedule;
use tiebeam_api::schedule::{RunOutcome, ScheduleRun, ScheduleSpec, ScheduleState, ScheduleView};
use tiebeam_dashboard::elements::{Tone, data, empty, grouped, pager, state, time, unknown};
use tiebeam_dashboard::{
    Address, Component, Context, Done, Fields, Group, Page, PageError, Pages, ResourceKind, View, link, resource,
};

use crate::error::ScheduleError;
use crate::operations::PAGE_SCHEDULES;
use crate::schedules::Schedules;

const VIEWER: Access = Access::Role(AccessRole::Viewer);

const NOTICES: &[(&str, &str)] = &[
    ("schedule-applied", "The schedule is stored."),
    ("schedule-paused", "The schedule is paused."),
    ("schedule-resumed", "The schedule is resumed."),
    ("schedule-triggered", "The run is added."),
    ("schedule-deleted", "The schedule is deleted."),
];

/// The text with which the form for a new schedule begins.
const EXAMPLE: &str =
    "{\n  \"name\": \"nightly\",\n  \"workflow\": \"\",\n  \"cron\": \"0 2 * * *\",\n  \"time_zone\": \"UTC\"\n}";

const SCHEDULES: ResourceKind =
    ResourceKind::new("schedules").with_link(|name| Some(link("schedule", &[("name", name)])));

pub(crate) fn pages(schedules: &Schedules) -> Pages {
    let for_list = schedules.clone();
    let for_detail = schedules.clone();
    let for_form = schedules.clone();
    let list = Page::new("schedules", VIEWER, move |_, at| list(for_list.clone(), at).boxed());
    let for_application = schedules.clone();
    let list = list.in_application(move |_| components(for_application.clone()).boxed());
    let detail = Page::new("schedule", VIEWER, move |context, at| detail(for_detail.clone(), context, at).boxed())
        .on_submit(Access::Role(AccessRole::Operator), move |context, at, fields| {
            change(for_form.by(fields.by()), context, at, fields).boxed()
        });
    Pages::from_iter([list.in_navigation(Group::Workflows, "Schedules", None), detail])
        .with_notices(NOTICES)
        .with_kinds(&[SCHEDULES])
}

async fn list(schedules: Schedules, address: &Address) -> Result<View, PageError> {
    let after = address.get("after");
    let page = schedules.list(after.unwrap_or_default(), PAGE_SCHEDULES).await?;
    let last = page.last().filter(|_| page.len() == PAGE_SCHEDULES as usize);
    let next = last.map(|last| link("schedules", &[("after", &last.spec.name)]));
    let pager = pager(after.map(|_| link("schedules", &[])), next);
    let form = html! { div.actions { (spec_form("New schedule…", EXAMPLE)) } };
    Ok(View::new("schedules", "Schedules").part("actions", form).part("schedules", html! { (table(&page)) (pager) }))
}

async fn components(schedules: Schedules) -> Result<Vec<Component>, PageError> {
    let mut components = Vec::new();
    let mut after = String::new();
    loop {
        let page = schedules.list(&after, PAGE_SCHEDULES).await?;
        let Some(last) = page.last() else { return Ok(components) };
        after.clone_from(&last.spec.name);
        for schedule in &page {
            components.push(
                Component::new("schedules", &schedule.spec.name).state(tone(schedule), &schedule.state.to_string()),
            );
        }
    }
}

async fn detail(schedules: Schedules, context: &Context, address: &Address) -> Result<View, PageError> {
    let schedule = schedules.get(address.require("name")?).await?;
    let view = resource::view(context, "schedules", &schedule.spec.name).await;
    Ok(view
        .part("facts", facts(&schedule))
        .part("actions", actions(&schedule))
        .part("runs", recent_runs(&schedule.spec, &schedule.recent_runs)))
}

async fn change(
    schedules: Schedules,
    context: &Context,
    address: &Address,
    fields: &Fields,
) -> Result<Done, PageError> {
    let action = address.require("do")?;
    if action == "apply" {
        let json = serde_json::from_str(fields.get("spec"));
        let json = json.map_err(|error| PageError::Invalid(format!("the spec is not JSON: {error}")))?;
        let spec = ScheduleSpec::from_json(&json).map_err(ScheduleError::from)?;
        let link = schedule_link(&spec.name);
        // The operation knows which role a spec needs.
        context.run(ApplySchedule::new(spec)).await?;
        return Ok(Done::new(link, "schedule-applied"));
    }

    let name = address.require("name")?;
    let notice = match action {
        "pause" => schedules.pause(name, fields.get("note")).await.map(|_| "schedule-paused")?,
        "resume" => schedules.resume(name).await.map(|_| "schedule-resumed")?,
        "trigger" => schedules.trigger(name).await.map(|_| "schedule-triggered")?,
        "delete" => {
            return Ok(schedules.delete(name).await.map(|()| Done::new(link("schedules", &[]), "schedule-deleted"))?);
        }
        other => {
            let expected = "expected apply, pause, resume, trigger or delete";
            return Err(PageError::Invalid(format!("{other:?} is not an action on a schedule, {expected}")));
        }
    };
    Ok(Done::new(schedule_link(name), notice))
}

impl From<ScheduleError> for PageError {
    fn from(error: ScheduleError) -> Self {
        Problem::from(error).into()
    }
}

fn schedule_link(name: &str) -> String {
    link("schedule", &[("name", name)])
}

fn table(schedules: &[ScheduleView]) -> Html {
    if schedules.is_empty() {
        let hint = " starts a workflow by a cron expression or at an interval.";
        return empty("No schedules", html! { code { "tiebeam schedule apply FILE" } (hint) });
    }
    html! {
        div.scroll { table {
            thead { tr { th { "Name" } th { "State" } th { "Starts" } th { "When" } th { "Next run" } th { "Last run" } } }
            tbody { @for schedule in schedules { tr data-key=(schedule.spec.name) {
                td { a href=(schedule_link(&schedule.spec.name)) { (schedule.spec.name) } }
                td { (condition(schedule)) }
                td { (schedule.spec.describe_target()) }
                td.mono { (schedule.spec.timing()) }
                td { (schedule.next_runs.first().filter(|_| schedule.pause.is_none()).map_or_else(unknown, |next| time(next.at_ms))) }
                td { (schedule.recent_runs.first().map_or_else(unknown, |run| html! { (outcome(run)) " " (time(run.due_ms)) })) }
            } } }
        } }
    }
}

fn tone(schedule: &ScheduleView) -> Tone {
    match schedule.state {
        ScheduleState::Active => Tone::Good,
        ScheduleState::Failing => Tone::Bad,
        ScheduleState::Ended => Tone::Neutral,
        _ => Tone::Warning,
    }
}

fn condition(schedule: &ScheduleView) -> Html {
    html! {
        (state(tone(schedule), &schedule.state.to_string()))
        @if let Some(problem) = &schedule.problem { div.soft { (problem) } }
    }
}

fn outcome(run: &ScheduleRun) -> Html {
    let tone = match run.outcome {
        RunOutcome::Started => Tone::Good,
        RunOutcome::Failed => Tone::Bad,
        _ => Tone::Warning,
    };
    let count = if run.count > 1 { format!("{} ", grouped(run.count)) } else { String::new() };
    state(tone, &format!("{count}{}", run.outcome))
}

fn facts(schedule: &ScheduleView) -> Html {
    let spec = &schedule.spec;
    html! {
        dl.facts {
            dt { "State" } dd { (condition(schedule)) }
            @if let Some(pause) = &schedule.pause {
                dt { "Paused" } dd { (time(pause.at_ms)) " by " (pause.by) div.soft { (pause.note) } }
            }
            dt { @if spec.command.is_some() { "Command" } @else { "Workflow" } }
            dd { (spec.describe_target()) @if let Some(version) = spec.version { ", version " (version) }
                                   @if let Some(alias) = &spec.alias { ", alias " (alias) } }
            dt { "When" } dd.mono { (spec.timing()) }
            dt { "Overlapping runs" } dd { (spec.overlap) @if schedule.waiting > 0 { ", " (schedule.waiting) " waiting" } }
            dt { "Missed runs" } dd { (spec.missed) @if let Some(within) = spec.missed_within { ", within " (within) } }
            @if schedule.backfill_runs > 0 { dt { "Runs to backfill" } dd { (schedule.backfill_runs) } }
            dt { "Version" } dd { (schedule.version) ", applied " (time(schedule.at_ms)) " by " (schedule.by) }
            (resource::data_flow("schedules", &spec.name))
            dt { "Next runs" @if schedule.pause.is_some() { " if resumed" } } dd.mono {
                @if schedule.next_runs.is_empty() { (unknown()) }
                @for next in &schedule.next_runs { div { (next.local) } }
            }
            @if let Some(input) = spec.input_text() { dt { "Input" } dd { (data(input.as_bytes())) } }
        }
    }
}

fn actions(schedule: &ScheduleView) -> Html {
    let form = |action: &str, title: &str, content: Html| {
        let to = link("schedule", &[("name", &schedule.spec.name), ("do", action)]);
        html! { details data-key=(action) { summary { (title) } form method="post" action=(to) { (content) } } }
    };

    html! {
        div.actions {
            (form("trigger", "Trigger…", html! {
                p { "Adds a run that is due now. The overlap policy applies to it." }
                button.main { "Trigger a run" }
            }))
            @if schedule.pause.is_some() {
                (form("resume", "Resume…", html! {
                    p { "The runs of the pause aren't made up for." }
                    button.main { "Resume this schedule" }
                }))
            } @else {
                (form("pause", "Pause…", html! {
                    label { "Note" input name="note"; }
                    button.main { "Pause this schedule" }
                }))
            }
            (spec_form("Change…", &serde_json::to_string_pretty(&schedule.spec).unwrap_or_default()))
            (form("delete", "Delete…", html! {
                p { "Workflows that it has started continue." }
                button.danger { "Delete this schedule" }
            }))
        }
    }
}

fn spec_form(title: &str, spec: &str) -> Html {
    html! {
        details data-key="apply" { summary { (title) } form method="post" action=(link("schedule", &[("do", "apply")])) {
            label { "Spec in JSON" textarea name="spec" rows="12" required { (spec) } }
            button.main { "Apply" }
        } }
    }
}

fn recent_runs(spec: &ScheduleSpec, runs: &[ScheduleRun]) -> Html {
    html! {
        h2 { "Recent runs" }
        @if runs.is_empty() { p.soft { "No run has been due." } } @else {
            div.scroll { table {
                thead { tr { th { "Due" } th { "Outcome" } th { "Run or reason" } th { "Status" } } }
                tbody { @for run in runs { tr data-key=(run.id) {
                    td { (time(run.due_ms)) @if let Some(by) = &run.triggered_by { div.soft { "triggered by " (by) } } }
                    td { (outcome(run)) }
                    td { @match &run.reason {
                        Some(reason) => (reason),
                        None if spec.command.is_some() => (run.id),
                        None => a href=(link("workflow", &[("id", &run.id)])) { (run.id) },
                    } }
                    td { @match &run.status { Some(status) => (status), None => (unknown()) }
                         @if let Some(cause) = &run.waits_for { ", waits for " (cause) }
                         @if run.is_cancel_pending { ", to be cancelled" } }
                } } }
            } }
        }
    }
}
