//! Starts workflows of the demonstration, and shows the newest of them.

use maud::{Html, html};
use tiebeam_actor::System;
use tiebeam_dashboard::elements::{Tone, grouped, tile};
use tiebeam_dashboard::{Address, Done, Fields, PageError, View, link};
use tiebeam_demo_workflows::{COUNT_MAX, DEFINITION, Demo, DemoError, PER_SECOND_MAX, Progress};
use tiebeam_workflow::{InstanceDetails, InstanceFilter, Workflows};

use super::workflows;

/// The newest workflows that the page shows.
const SHOWN_MAX: u32 = 15;

/// The last run of the demonstration, and what the next one needs. Cheap to clone.
#[derive(Clone)]
pub(super) struct DemoState {
    demo: Demo,
    system: System,
    workflows: Workflows,
}

impl DemoState {
    pub(super) fn new(system: System, workflows: Workflows) -> Self {
        Self { demo: Demo::default(), system, workflows }
    }
}

pub(super) async fn view(state: DemoState) -> Result<View, PageError> {
    let filter = InstanceFilter { definition: Some(DEFINITION.to_owned()), ..InstanceFilter::default() };
    let newest = state.workflows.list(&filter, SHOWN_MAX).await;
    let progress = state.demo.progress(&state.system);
    Ok(render(progress, &newest.map_err(|error| PageError::unavailable(&error))?))
}

fn render(progress: Option<Progress>, newest: &[InstanceDetails]) -> View {
    let intro = html! {
        p { "Starts workflows that sell seats in a theatre. They only wait, so they need nothing else, and are there for you to look at, cancel
             and break." }
    };
    let list = html! {
        @if !newest.is_empty() {
            h2 { "Newest" }
            (workflows::table(&Address::default(), newest, false))
            p { a href=(link("workflows", &[("definition", DEFINITION)])) { "All of them" } ", "
                a href=(link("definition", &[("name", DEFINITION)])) { "graph and source" } ", "
                a href="pipelines" { "the pipeline that starts them" } ", "
                a href="chaos" { "inject faults while they run" } }
        }
    };

    View::new("demo", "Demo")
        .part("intro", intro)
        .part("progress", progress.map_or_else(|| html! {}, progress_tiles))
        .part("actions", actions(progress.is_some_and(|progress| !progress.is_over)))
        .part("instances", list)
}

fn progress_tiles(progress: Progress) -> Html {
    let Progress { count, started, failed, .. } = progress;
    let of = link("workflows", &[("definition", DEFINITION)]);
    html! {
        ul.tiles aria-label="Progress" {
            (tile("started", format!("{} of {}", grouped(started), grouped(count.into())), Tone::Neutral, &of))
            @if failed > 0 { (tile("not started", grouped(failed), Tone::Bad, &of)) }
        }
    }
}

fn actions(is_running: bool) -> Html {
    html! {
        @if is_running {
            div.actions { form.plain method="post" action="demo?do=stop" { button { "Stop starting workflows" } } }
        }
        @else {
            form.filter method="post" action="demo?do=start" {
                label { "Workflows" input type="number" name="count" value="200" min="1" max=(COUNT_MAX) required; }
                label { "Per second" input type="number" name="per_second" value="20" min="1" max=(PER_SECOND_MAX) required; }
                button.main { "Start them" }
            }
        }
    }
}

/// Starts a run, or stops it.
pub(super) async fn change(state: DemoState, address: &Address, fields: &Fields) -> Result<Done, PageError> {
    let done = |what| Ok(Done::new("demo".to_owned(), what));
    match address.require("do")? {
        "start" => {
            let count = fields.number("count")?;
            let per_second = fields.number("per_second")?;
            for (name, value, max) in [("count", count, COUNT_MAX), ("per_second", per_second, PER_SECOND_MAX)] {
                if !(1..=max).contains(&value) {
                    return Err(PageError::Invalid(format!("{name} is {value}, expected 1 to {max}")));
                }
            }

            match state.demo.start(&state.system, state.workflows, count, per_second).await {
                Ok(()) => done("demo-started"),
                Err(error @ DemoError::Running) => Err(PageError::Conflict(error.to_string())),
                Err(error) => Err(PageError::unavailable(&error)),
            }
        }
        "stop" => {
            state.demo.stop().await;
            done("demo-stopped")
        }
        other => Err(PageError::Invalid(format!("do is {other:?}, expected start or stop"))),
    }
}

#[cfg(test)]
mod tests {
    use tiebeam_workflow::Status;

    use super::*;
    use crate::pages::workflows::tests::instance;

    #[test]
    fn page_offers_to_start_or_to_stop() {
        let html = |progress| {
            render(progress, &[instance("demo-1-0", Status::Running, 1)]).part_html("actions").unwrap().to_owned()
        };
        assert!(html(None).contains("do=start"));
        assert!(html(Some(Progress::default())).contains("do=stop"));
    }
}
