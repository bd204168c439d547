//! Chaos mode: the faults that it injects, and what subsystems show of their effects.

use maud::{Html, html};
use tiebeam_admin::chaos::{self, ChaosError};
use tiebeam_api::{ChaosCounts, ChaosLevel, ChaosRun, ChaosView};

use crate::address::{Address, link};
use crate::context::Context;
use crate::elements::{Tone, count, state, time, unknown};
use crate::form::{Done, Fields};
use crate::page::ChaosPart;
use crate::page_error::PageError;
use crate::view::View;

/// How many minutes the form suggests.
const MINUTES: [u32; 4] = [1, 2, 10, 60];

pub(super) async fn view(context: &Context) -> Result<View, PageError> {
    Ok(render(&chaos::view(&context.server).await.map_err(page_error)?, &context.pages.chaos_parts))
}

fn render(view: &ChaosView, parts: &[ChaosPart]) -> View {
    let is_allowed = view.nodes.iter().any(|node| node.faults.is_some());
    let mut page = View::new("chaos", "Chaos mode").part("state", facts(view, is_allowed));
    for part in parts {
        page = page.part(part.id, (part.render)(view));
    }
    page.part("actions", actions(view, is_allowed)).part("nodes", nodes(view))
}

fn facts(view: &ChaosView, is_allowed: bool) -> Html {
    let run = view.run.filter(|_| view.is_active);
    html! {
        p { "Kills random actors, workflow engines and connections of the running cluster, to show that workflows complete anyway." }
        @if let Some(run) = run {
            p { (state(Tone::Warning, run.level.as_str())) " – a fault on each node about every " (seconds(run.level)) ", until " (time(run.until_ms)) }
        }
        @else if is_allowed { p { (state(Tone::Neutral, "off")) } }
        @else {
            p { (state(Tone::Neutral, "off")) " – no node allows it. Set " code { "chaos.allowed = true" } " in the configuration of those that may have faults, or start a local
                cluster with " code { "tiebeam dev --chaos" } "." }
        }
    }
}

fn seconds(level: ChaosLevel) -> String {
    match level.interval_ms() / 1000 {
        1 => "second".to_owned(),
        seconds => format!("{seconds} seconds"),
    }
}

fn actions(view: &ChaosView, is_allowed: bool) -> Html {
    html! {
        @if view.is_active {
            div.actions.administration { form.plain method="post" action="chaos?do=stop" { button.main { "Stop chaos mode" } } }
        }
        @else if is_allowed {
            div.actions.administration { details data-key="start" {
                summary { "Start chaos mode…" }
                form method="post" action="chaos?do=start" {
                    label { "Level" select name="level" { @for level in ChaosLevel::ALL {
                        option value=(level) { (level) ", every " (seconds(level)) }
                    } } }
                    label { "Ends after" select name="minutes" { @for minutes in MINUTES {
                        option value=(minutes) selected[minutes == 10] { (minutes) @if minutes == 1 { " minute" } @else { " minutes" } }
                    } } }
                    p { "Calls and requests may fail or wait for a moment on nodes that allow it." }
                    button.danger { "Start injecting faults" }
                }
            } }
        }
    }
}

fn nodes(view: &ChaosView) -> Html {
    html! {
        h2 { "Faults since each node started" }
        div.scroll { table.narrow {
            thead { tr { th { "Node" } th.n { "Actors killed" } th.n { "Workflow engines killed" } th.n { "Connections closed" } th { "" } } }
            tbody { @for node in &view.nodes { tr data-key=(node.node) {
                td.w { (node.node) }
                @match node.faults {
                    Some(ChaosCounts { actors, engines, connections }) => {
                        td.n { (count(actors)) } td.n { (count(engines)) } td.n { (count(connections)) } td {}
                    }
                    None => { td.n { (unknown()) } td.n { (unknown()) } td.n { (unknown()) } td.soft { @if node.has_answered { "not allowed here" } @else { "no answer" } } }
                }
            } } }
        } }
        @if view.run.is_some() { p { a href=(link("setting", &[("path", ChaosRun::SETTING)])) { "Who started and stopped it" } } }
    }
}

/// Starts or stops chaos mode.
pub(super) async fn change(context: &Context, address: &Address, fields: &Fields) -> Result<Done, PageError> {
    let done = match address.require("do")? {
        "start" => {
            let level =
                fields.get("level").parse::<ChaosLevel>().map_err(|error| PageError::Invalid(format!("{error}")))?;
            let ms = fields.number::<i64>("minutes")?.saturating_mul(60_000);
            chaos::start(&context.server, level, Some(ms), fields.by()).await.map(|_| "chaos-started")
        }
        "stop" => chaos::stop(&context.server, fields.by()).await.map(|_| "chaos-stopped"),
        other => return Err(PageError::Invalid(format!("do is {other:?}, expected start or stop"))),
    };
    done.map(|what| Done::new("chaos".to_owned(), what)).map_err(page_error)
}

fn page_error(error: ChaosError) -> PageError {
    match error {
        ChaosError::NotAllowed => PageError::Conflict(error.to_string()),
        ChaosError::Duration(_) => PageError::Invalid(error.to_string()),
        ChaosError::Settings(_) | ChaosError::Outcomes(_) => PageError::Unavailable(error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use tiebeam_api::ChaosNodeView;

    use super::*;

    fn page(faults: Option<ChaosCounts>, is_active: bool) -> String {
        let run = ChaosRun {
            level: ChaosLevel::Aggressive,
            started_ms: 1_766_320_265_123,
            until_ms: 1_766_320_865_123,
            completed_before: 0,
            ended_before: 0,
        };
        let nodes = vec![ChaosNodeView { node: "core-1".to_owned(), has_answered: true, faults }];
        let view = ChaosView {
            is_active,
            run: Some(run),
            nodes,
            ended: 7,
            completed: 7,
            success_rate: Some(100.0),
            running: 2,
        };
        let rate = ChaosPart { id: "rate", render: |view| html! { (view.success_rate.unwrap_or_default()) " %" } };
        render(&view, &[rate]).parts.iter().map(|part| &*part.html).collect()
    }

    /// Fails if chaos mode is offered where nothing would happen, or if nobody can stop it.
    #[test]
    fn forms_match_the_state_of_chaos_mode() {
        let off = page(Some(ChaosCounts::default()), false);
        assert!(off.contains("do=start") && !off.contains("do=stop") && off.contains("100 %"), "{off}");
        let on = page(Some(ChaosCounts::default()), true);
        assert!(on.contains("do=stop") && !on.contains("do=start") && on.contains("until"), "{on}");
        let refused = page(None, false);
        assert!(refused.contains("chaos.allowed = true") && !refused.contains("<form"), "{refused}");
    }
}
