//! Draws the stages of a pipeline as a graph, with the events that wait at each.

use maud::{Html, html};
use tiebeam_api::{PipelineView, StageView};
use tiebeam_dashboard::elements::grouped;
use tiebeam_dashboard::graph_layout::{Size, compute_layout, round};

/// The maximum number of stages that are drawn.
const STAGES_MAX: usize = 100;

const HEIGHT: f64 = 54.0;

/// Draws a pipeline; none if it has too many stages.
pub(super) fn draw(pipeline: &PipelineView) -> Option<Html> {
    let stages = &pipeline.stages;
    if stages.len() > STAGES_MAX {
        return None;
    }

    let sizes: Vec<Size> = stages.iter().map(size).collect();
    let number = |name: &String| stages.iter().position(|stage| stage.name == *name);
    let edges = stages
        .iter()
        .enumerate()
        .flat_map(|(to, stage)| stage.upstream.iter().filter_map(move |from| Some((number(from)?, to, false))));
    let layout = compute_layout(&sizes, &edges.collect::<Vec<_>>(), 0);

    let width = layout.size.width.ceil() + 2.0;
    let height = layout.size.height.ceil() + 2.0;
    Some(html! {
        svg width=(width) height=(height) viewBox={ "-1 -1 " (width) " " (height) } role="img" aria-label={ "Stages of " (pipeline.name) "; the table below has the same data" } {
            @for edge in &layout.edges { path d=(edge.line) {} path.arrow d=(edge.arrow) {} }
            @for ((stage, size), (x, y)) in stages.iter().zip(&sizes).zip(&layout.positions) {
                g.step data-mark=(mark(stage)) transform={ "translate(" (round(*x)) " " (round(*y)) ")" } {
                    rect width=(round(size.width)) height=(HEIGHT) rx="6" {}
                    text x=(round(size.width / 2.0)) y="17" { (stage.name) }
                    text.kind x=(round(size.width / 2.0)) y="31" { (handled(stage)) }
                    text.kind x=(round(size.width / 2.0)) y="45" { (waiting(stage)) }
                }
            }
        }
    })
}

fn size(stage: &StageView) -> Size {
    let letters = stage.name.chars().count().max(handled(stage).len() * 5 / 6).max(waiting(stage).len() * 5 / 6);
    #[expect(clippy::cast_precision_loss, reason = "names are short")]
    let width = 7.0 * letters as f64 + 24.0;
    Size::new(width.max(130.0), HEIGHT)
}

fn handled(stage: &StageView) -> String {
    format!("{} events", grouped(stage.handled.max(stage.emitted)))
}

/// Describes the events that wait here for the stage's own workers, or for demand of the next stages.
fn waiting(stage: &StageView) -> String {
    match (stage.waiting, stage.buffered) {
        (0, 0) => format!("demand {}", grouped(stage.demand as u64)),
        (waiting, 0) => format!("{} waiting", grouped(waiting as u64)),
        (0, buffered) => format!("{} buffered", grouped(buffered as u64)),
        (waiting, buffered) => format!("{} waiting, {} buffered", grouped(waiting as u64), grouped(buffered as u64)),
    }
}

fn mark(stage: &StageView) -> &'static str {
    match (stage.failed, stage.waiting) {
        (1.., _) => "failed",
        _ if stage.workers > 0 && stage.finished >= stage.workers as u64 => "done",
        (0, 0) => "waits",
        (0, _) => "running",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Fails if a stage or a subscription is missing in the graph.
    #[test]
    fn stages_and_their_subscriptions_are_drawn() {
        let stage = |name: &str, upstream: &[&str], waiting: usize| {
            let json = serde_json::json!({ "name": name, "kind": "processor", "upstream": upstream, "workers": 1, "finished": 0, "handled": 1_000,
                                           "emitted": 0, "failed": 0, "restarts": 0, "busy_ms": 1, "waiting": waiting, "buffered": 0, "demand": 7 });
            serde_json::from_value(json).expect("it is a stage")
        };
        let stages =
            vec![stage("<lines>", &[], 0), stage("split", &["<lines>"], 12), stage("count", &["split", "<lines>"], 0)];
        let svg = draw(&PipelineView { name: "words".to_owned(), stages })
            .expect("the graph is small enough to draw")
            .into_string();
        assert!(svg.contains("&lt;lines&gt;") && svg.contains("12 wait") && svg.contains("demand 7"), "{svg}");
        assert_eq!(svg.matches("class=\"arrow\"").count(), 3);
    }
}
