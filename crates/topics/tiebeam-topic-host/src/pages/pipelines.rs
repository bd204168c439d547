//! The pipelines of the node that serves the page, with the demand and the buffers of their stages.

mod stages;

use maud::{Html, html};
use tiebeam_api::{PipelineView, StageView};
use tiebeam_dashboard::elements::{Tone, count, duration, empty, state};
use tiebeam_dashboard::{Context, View};

/// The maximum number of pipelines of the page.
const PIPELINES_MAX: usize = 100;

pub(super) fn view(context: &Context) -> View {
    render(&context.source().status().name, &context.source().pipelines())
}

fn render(node: &str, pipelines: &[PipelineView]) -> View {
    let content = html! {
        p.soft { "Pipelines of node " (node) "; other nodes show their own." }
        @if pipelines.is_empty() { (empty("No pipelines run here", html! { "Programs start them with " code { "tiebeam::pipeline" } ", and so does the " a href="demo" { "demo" } "." })) }
        @for pipeline in pipelines.iter().take(PIPELINES_MAX) {
            section data-key=(pipeline.name) {
                h2 { (pipeline.name) }
                @if let Some(svg) = stages::draw(pipeline) { div.graph tabindex="0" { (svg) } }
                div.scroll { table {
                    thead { tr { th { "Stage" } th { "Input from" } th { "State" } th.n { "Workers" } th.n { "Handled" } th.n { "Emitted" }
                                 th.n { "Failed" } th.n { "Late" } th.n { "Waiting" } th.n { "Buffered" } th.n { "Demand" } th.n { "Busy time" }
                                 th.n title="From a producer until all stages have handled its events" { "Latency p50/p99" } } }
                    tbody { @for stage in &pipeline.stages { (row(stage)) } }
                } }
            }
        }
        @if pipelines.len() > PIPELINES_MAX { p.soft { (pipelines.len() - PIPELINES_MAX) " more" } }
    };
    View::new("pipelines", "Pipelines").part("pipelines", content)
}

fn row(stage: &StageView) -> Html {
    let is_finished = stage.workers > 0 && stage.finished >= stage.workers as u64;
    // Events wait at a stage that is slower than the stages before it.
    let (tone, word) = match (is_finished, stage.waiting) {
        (true, _) => (Tone::Neutral, "finished"),
        (false, 0) => (Tone::Good, "running"),
        (false, _) => (Tone::Busy, "events waiting"),
    };

    html! {
        tr data-key=(stage.name) {
            td { (stage.name) span.soft { ", " (stage.kind) } }
            td { (stage.upstream.join(", ")) }
            td { (state(tone, word)) }
            td.n { (stage.workers) }
            td.n { (count(stage.handled)) }
            td.n { (count(stage.emitted)) }
            td.n.(if stage.failed > 0 { "bad" } else { "" }) { (count(stage.failed)) }
            td.n { (count(stage.late)) }
            td.n { (count(stage.waiting as u64)) }
            td.n { (count(stage.buffered as u64)) }
            td.n { (count(stage.demand as u64)) }
            td.n { (duration(i64::try_from(stage.busy_ms).unwrap_or(i64::MAX))) }
            td.n { (stage.latency_text()) }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stages_show_their_waiting_events() {
        let json = serde_json::json!({ "name": "<words>", "stages": [{
            "name": "count", "kind": "consumer", "upstream": ["split"], "workers": 2, "finished": 0, "handled": 1_000, "emitted": 0,
            "failed": 1, "restarts": 0, "busy_ms": 2_500, "waiting": 12, "buffered": 0, "demand": 500,
            "latency_p50_us": 250, "latency_p99_us": 12_000,
        }] });
        let page = render("core-1", &[serde_json::from_value(json).expect("it is a pipeline")]);
        let html = page.html();
        assert!(html.contains("&lt;words&gt;") && html.contains("events waiting") && html.contains("2.5 s"), "{html}");
        assert!(html.contains("0.25 / 12.00 ms"), "{html}");
        assert!(render("core-1", &[]).html().contains("No pipelines run here"));
    }
}
