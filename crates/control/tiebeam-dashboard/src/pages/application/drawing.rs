//! Draws resources from left to right, since a resource may have more readers than fit side by side.

use maud::{Html, html};
use tiebeam_api::problems::ClusterProblem;

use super::graph::Graph;
use crate::component::Component;
use crate::elements::Tone;
use crate::graph_layout::{Size, compute_layout, round};
use crate::kinds::Kinds;
use crate::problems;

/// Five boxes in a row fit a window of 1,280 pixels.
const WIDTH: f64 = 174.0;
const HEIGHT: f64 = 76.0;

/// The maximum number of characters of a name in its box; the tooltip has the whole name.
const NAME_MAX: usize = 21;

/// The maximum number of characters of the numbers in a box. More of them are drawn narrower.
const NUMBERS_MAX: usize = 29;

/// The width in pixels up to which a drawing shrinks to fit the window. A wider one scrolls.
const SHRUNK_WIDTH_MAX: f64 = 1_500.0;

pub(super) fn draw(graph: &Graph, found: &[ClusterProblem], kinds: &Kinds) -> Html {
    // The layout leads down, so both its input and its output have their axes swapped.
    let sizes = vec![Size::new(HEIGHT, WIDTH); graph.components.len()];
    let arrows: Vec<_> = graph.arrows.iter().map(|(source, target)| (*source, *target, false)).collect();
    let layout = compute_layout(&sizes, &arrows, 0);

    let width = layout.size.height.ceil() + 2.0;
    let height = layout.size.width.ceil() + 2.0;
    html! {
        svg.shrinks[width <= SHRUNK_WIDTH_MAX] width=(width) height=(height) viewBox={ "-1 -1 " (width) " " (height) } {
            @for (edge, (source, target)) in layout.edges.iter().zip(&graph.arrows) {
                g.edge transform="matrix(0 1 1 0 0 0)" {
                    title { (graph.components[*source].id) " feeds " (graph.components[*target].id) }
                    path d=(edge.line) {}
                    path.arrow d=(edge.arrow) {}
                }
            }
            @for (component, (y, x)) in graph.components.iter().zip(&layout.positions) {
                g data-key=(component.id) transform={ "translate(" (round(*x)) " " (round(*y)) ")" } { (draw_box(component, found, kinds)) }
            }
        }
    }
}

fn draw_box(component: &Component, found: &[ClusterProblem], kinds: &Kinds) -> Html {
    let Component { id, state, numbers, is_missing, .. } = component;
    let own: Vec<_> = found.iter().filter(|problem| kinds.concerns(problem, &id.kind, &id.name)).collect();
    let state = own.first().map(|worst| problems::label(worst)).or_else(|| state.clone());
    let state = state.or_else(|| is_missing.then(|| (Tone::Warning, "not found".to_owned())));
    let (tone, words) = state.unwrap_or((Tone::Neutral, String::new()));

    let name = kinds.reader(id).map_or(id.name.as_str(), |(_, name)| name);
    // An address differs from others by its host.
    let name = name.split_once("://").map_or(name, |(_, host)| host);
    let numbers = numbers.join(" · ");
    let noun = kinds.noun(&id.kind);
    let is_rounded = kinds.get(&id.kind).is_some_and(|kind| kind.is_rounded);

    html! {
        a.component.(tone.class()) href=[kinds.link(&id.kind, &id.name).filter(|_| !*is_missing)] {
            title { (noun) " " (id.name) @for problem in &own { "\n" (problem.what) } }
            rect width=(WIDTH) height=(HEIGHT) rx=(if is_rounded { "16" } else { "4" }) {}
            text.kind x="10" y="16" { (noun) }
            text.name x="10" y="33" { (shortened(name)) }
            @let squeezed = (numbers.chars().count() > NUMBERS_MAX).then_some(WIDTH - 20.0);
            text.numbers x="10" y="50" textLength=[squeezed] lengthAdjust="spacingAndGlyphs" { (numbers) }
            text.condition x="10" y="66" { (words) @if own.len() > 1 { " +" (own.len() - 1) } }
        }
    }
}

/// Leaves out the middle of a long name, since related names often share their beginning.
fn shortened(name: &str) -> String {
    let letters: Vec<char> = name.chars().collect();
    if letters.len() <= NAME_MAX {
        return name.to_owned();
    }
    let start = &letters[..NAME_MAX / 3];
    let end = &letters[letters.len() - (NAME_MAX - start.len() - 1)..];
    start.iter().chain(&['…']).chain(end).collect()
}
