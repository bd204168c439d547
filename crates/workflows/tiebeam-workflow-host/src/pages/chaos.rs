//! How workflows end during chaos mode, on its page.

use maud::{Html, html};
use tiebeam_api::ChaosView;
use tiebeam_dashboard::elements::{Tone, grouped, tile, time};

pub(super) fn outcomes(view: &ChaosView) -> Html {
    let Some(run) = view.run else { return html! {} };
    let rate = view.success_rate.map_or_else(|| "–".to_owned(), |rate| format!("{rate} %"));
    let tone = if view.completed == view.ended { Tone::Neutral } else { Tone::Bad };
    html! {
        h2 { "Workflows since " (time(run.started_ms)) }
        ul.tiles aria-label="Workflows" {
            (tile("success rate", rate, tone, "analytics"))
            (tile("ended", grouped(view.ended), Tone::Neutral, "workflows"))
            (tile("completed", grouped(view.completed), Tone::Neutral, "workflows?status=completed"))
            (tile("failed", grouped(view.ended - view.completed), tone, "workflows?status=failed"))
            (tile("running", grouped(view.running), Tone::Neutral, "workflows?status=running"))
        }
        p.soft { "No workflows running? " a href="demo" { "Start some workflows" } "." }
    }
}

#[cfg(test)]
mod tests {
    use tiebeam_api::{ChaosLevel, ChaosRun};

    use super::*;

    #[test]
    fn success_rate_is_shown_once_there_is_a_run() {
        let run = ChaosRun {
            level: ChaosLevel::Aggressive,
            started_ms: 1_000,
            until_ms: 5_000,
            completed_before: 0,
            ended_before: 0,
        };
        let view = ChaosView {
            is_active: false,
            run: Some(run),
            nodes: Vec::new(),
            ended: 7,
            completed: 7,
            success_rate: Some(100.0),
            running: 2,
        };
        assert!(outcomes(&view).into_string().contains("100 %"));
        assert_eq!(outcomes(&ChaosView { run: None, ..view }).into_string(), "");
    }
}
