//! The pages of workflows in the dashboard.

mod analytics;
mod chaos;
mod dead_letters;
mod definition;
mod definitions;
mod demo;
mod dry_run;
mod graph;
mod map_runs;
mod overview;
mod saved_views;
mod steps;
mod timeline;
mod trace;
mod workflow;
mod workflows;

use futures::FutureExt as _;
use tiebeam_actor::System;
use tiebeam_admin::Access;
use tiebeam_dashboard::{Group, Page, Pages, link};
use tiebeam_workflow::Workflows;

use self::demo::DemoState;
use crate::analytics::Analytics;

const NOTICES: &[(&str, &str)] = &[
    ("cancelled", "The workflow was asked to end."),
    ("cancelled-all", "The selected workflows were asked to end."),
    ("demo-started", "The workflows are being started."),
    ("demo-stopped", "No more workflows are started. Running ones continue."),
    ("resolved", "The workflow is marked as resolved."),
    ("resolved-all", "The selected workflows are marked as resolved."),
    ("retried", "The workflow has resumed."),
    ("replaced-all", "The selected workflows were replaced."),
    ("retried-all", "The selected workflows have resumed."),
    ("view-deleted", "The view was deleted."),
    ("view-saved", "The view was saved for everybody."),
    ("signalled", "The signal was sent."),
    ("started", "The workflow was started."),
    ("started-before", "A workflow with this id already exists, so none was started."),
];

pub(crate) fn pages(client: &Workflows, analytics: &Analytics, system: &System) -> Pages {
    let demo = DemoState::new(system.clone(), client.clone());

    Pages::from_iter([
        Page::with_state("workflows", Access::VIEWER, client, |client, context, at| {
            workflows::list(client, context, at).boxed()
        })
        .on_submit_with_state(Access::OPERATOR, client, |client, context, at, fields| match at.get("do") {
            Some("cancel") => workflows::cancel(client, at, fields).boxed(),
            _ => saved_views::change(context, at, fields).boxed(),
        })
        .in_navigation(Group::Workflows, "Workflows", Some('w')),
        Page::with_state("workflow", Access::VIEWER, client, |client, context, at| {
            workflow::detail(client, context, at).boxed()
        })
        .on_submit_with_state(Access::OPERATOR, client, |client, _, at, fields| {
            workflow::change(client, at, fields).boxed()
        }),
        definitions::page(client),
        Page::with_state("definition", Access::VIEWER, client, |client, context, at| {
            definition::detail(client, context, at).boxed()
        })
        .on_submit_with_state(Access::OPERATOR, client, |client, context, at, fields| match at.get("do") {
            Some("delete") => definition::delete(context, at, fields).boxed(),
            _ => definition::change(client, at, fields).boxed(),
        }),
        Page::with_state("dead-letters", Access::VIEWER, client, |client, context, at| {
            dead_letters::list(client, context, at).boxed()
        })
        .on_submit_with_state(Access::OPERATOR, client, |client, _, at, fields| {
            dead_letters::change(client, at, fields).boxed()
        })
        .in_navigation(Group::Workflows, "Dead letters", Some('d')),
        Page::with_state("analytics", Access::VIEWER, analytics, |state, _, _| analytics::view(state).boxed())
            .in_navigation(Group::Workflows, "Analytics", Some('y')),
        Page::with_state("demo", Access::VIEWER, &demo, |state, _, _| demo::view(state).boxed())
            .on_submit_with_state(Access::OPERATOR, &demo, |state, _, at, fields| {
                demo::change(state, at, fields).boxed()
            })
            .in_navigation(Group::Tools, "Demo", Some('o')),
    ])
    .with_notices(NOTICES)
    .with_recorder(overview::record)
    .with_overview(overview::render)
    .with_chaos_part("workflows", chaos::outcomes)
    .with_script(include_str!("pages/replay.js"))
    .with_kinds(&[definitions::DEFINITIONS, definitions::WORKFLOW_CODE])
    .with_problem_link("definition", |name| Some(link("workflows", &[("definition", name)])))
}
