//! Draws the states of a definition as a graph: in layers from top to bottom, with the flows of parallel states and
//! maps inside of them.

use maud::{Html, html};
use tiebeam_dashboard::graph_layout::{Edge, Size, compute_layout, round};
use tiebeam_states::definition::{Flow, State, StateKind, StateMachine};

use super::trace::Progress;

/// The maximum number of states that are drawn. More of them can't be read, and would take long to arrange.
pub(super) const STATES_MAX: usize = 400;

/// The maximum number of characters of a name in its box; the tooltip shows the full name.
const NAME_MAX: usize = 30;

const PADDING: f64 = 14.0;
const HEADER_HEIGHT: f64 = 40.0;
const GAP: f64 = 18.0;

/// A flow with the positions of its states.
struct Drawing<'a> {
    size: Size,
    steps: Vec<Step<'a>>,
    /// Each edge with the names of its states.
    edges: Vec<(Edge, (&'a str, &'a str))>,
}

struct Step<'a> {
    state: &'a State,
    x: f64,
    y: f64,
    size: Size,
    flows: Vec<Drawing<'a>>,
}

/// Draws a definition with the marks of its steps and the path that was taken; none if it has too many states.
pub(super) fn draw(machine: &StateMachine, progress: &Progress<'_>) -> Option<Html> {
    let states: usize = machine.flows().iter().map(|(_, flow)| flow.states.len()).sum();
    if states > STATES_MAX {
        return None;
    }
    let drawing = arrange(&machine.flow);
    let width = drawing.size.width.ceil() + 2.0;
    let height = drawing.size.height.ceil() + 2.0;
    Some(html! {
        svg width=(width) height=(height) viewBox={ "-1 -1 " (width) " " (height) } role="img" aria-label="Graph of the definition" {
            (flow(&drawing, progress))
        }
    })
}

fn arrange(flow: &Flow) -> Drawing<'_> {
    let boxes: Vec<_> = flow.states.values().map(|state| contents(state)).collect();
    let number = |name: &str| flow.states.get_index_of(name);
    let edges = flow.states.values().enumerate().flat_map(|(from, state)| {
        let targets = state.targets().into_iter();
        // Several rules may lead to one state.
        let mut edges: Vec<(usize, usize, bool)> = targets
            .filter_map(|(field, target)| Some((from, number(target)?, field.to_string().starts_with("/Catch"))))
            .collect();
        edges.sort_unstable();
        edges.dedup_by_key(|(_, to, _)| *to);
        edges
    });
    let edges: Vec<_> = edges.collect();

    let sizes: Vec<Size> = boxes.iter().map(|(size, _)| *size).collect();
    let layout = compute_layout(&sizes, &edges, number(&flow.start_at).unwrap_or(0));

    let steps = flow.states.values().zip(boxes).zip(&layout.positions);
    let steps = steps.map(|((state, (size, flows)), (x, y))| Step { state, x: *x, y: *y, size, flows }).collect();
    let ends = edges.iter().map(|(from, to, _)| (&*flow.states[*from].name, &*flow.states[*to].name));
    Drawing { size: layout.size, steps, edges: layout.edges.into_iter().zip(ends).collect() }
}

/// Returns the size of a state's box, and the flows inside of it.
fn contents(state: &State) -> (Size, Vec<Drawing<'_>>) {
    let flows: Vec<Drawing<'_>> = match &state.kind {
        StateKind::Parallel { branches } => branches.iter().map(|branch| arrange(branch)).collect(),
        StateKind::Map(map) => vec![arrange(&map.processor)],
        _ => Vec::new(),
    };
    #[expect(clippy::cast_precision_loss, reason = "names are short")]
    let name = (7.0 * name(state).chars().count() as f64 + 24.0).max(110.0);
    if flows.is_empty() {
        return (Size::new(name, HEADER_HEIGHT), flows);
    }
    let inner: f64 = flows.iter().map(|flow| flow.size.width + 2.0 * PADDING + GAP).sum::<f64>() - GAP;
    let height = flows.iter().map(|flow| flow.size.height).fold(0.0, f64::max);
    (Size::new((inner + 2.0 * PADDING).max(name), HEADER_HEIGHT + height + 3.0 * PADDING), flows)
}

fn name(state: &State) -> String {
    match state.name.char_indices().nth(NAME_MAX) {
        Some((end, _)) => format!("{}…", &state.name[..end]),
        None => state.name.to_string(),
    }
}

fn flow(drawing: &Drawing<'_>, progress: &Progress<'_>) -> Html {
    html! {
        @for (edge, ends) in &drawing.edges {
            g.edge.taken[progress.edges.contains(ends)] data-from=(ends.0) data-to=(ends.1) {
                path.catch[edge.is_catch] d=(edge.line) {}
                path.arrow d=(edge.arrow) {}
            }
        }
        @for step in &drawing.steps { (self::step(step, progress)) }
    }
}

fn step(step: &Step<'_>, progress: &Progress<'_>) -> Html {
    let Step { state, x, y, size, flows } = step;
    let mark = progress.marks.get(&*state.name).map_or("waits", |mark| mark.as_str());
    let text_x = if flows.is_empty() { size.width / 2.0 } else { PADDING };
    let mut inner_x = PADDING;
    let positions = flows.iter().map(|flow| {
        let at = inner_x;
        inner_x += flow.size.width + 2.0 * PADDING + GAP;
        (at, flow)
    });

    html! {
        g.step.compound[!flows.is_empty()] data-step=(state.name) data-mark=(mark) transform={ "translate(" (round(*x)) " " (round(*y)) ")" } {
            title { (state.name) @if let Some(comment) = &state.comment { ": " (comment) } }
            rect width=(round(size.width)) height=(round(size.height)) rx="6" {}
            text x=(round(text_x)) y="17" { (name(state)) }
            text.kind x=(round(text_x)) y="31" { (state.kind.name()) tspan.mark { @if mark != "waits" { " · " (mark) } } }
            @for (at, inner) in positions {
                g transform={ "translate(" (round(at)) " " (HEADER_HEIGHT) ")" } {
                    rect.flow width=(round(inner.size.width + 2.0 * PADDING)) height=(round(inner.size.height + 2.0 * PADDING)) rx="4" {}
                    g transform={ "translate(" (PADDING) " " (PADDING) ")" } { (flow(inner, progress)) }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pages::trace::Mark;

    fn svg(definition: &str, marks: &[(&str, Mark)]) -> Option<String> {
        let machine = tiebeam_workflow::parse_definition(definition).expect("it is a definition");
        let progress = Progress { marks: marks.iter().copied().collect(), edges: [("Check", "Each")].into() };
        draw(&machine, &progress).map(Html::into_string)
    }

    /// Fails if a state is missing in the graph, wherever it is nested, or if its mark is only a colour.
    #[test]
    fn all_states_are_drawn_with_their_marks() {
        let definition = "
StartAt: Both
States:
  Both:
    Type: Parallel
    Next: Check
    Branches:
      - { StartAt: A, States: { A: { Type: Pass, End: true } } }
      - { StartAt: 'B <b>', States: { 'B <b>': { Type: Pass, End: true } } }
  Check:
    Type: Choice
    Default: Both
    Choices: [{ Variable: $.a, IsPresent: true, Next: Each }]
  Each:
    Type: Map
    End: true
    ItemProcessor: { StartAt: C, States: { C: { Type: Succeed } } }
";
        let svg =
            svg(definition, &[("A", Mark::Done), ("Each", Mark::Running)]).expect("the graph is small enough to draw");
        for state in ["Both", "A", "B &lt;b&gt;", "Check", "Each", "C"] {
            assert!(svg.contains(&format!("data-step=\"{state}\"")), "{state} in {svg}");
        }
        assert!(svg.contains(" · done") && svg.contains(" · running") && !svg.contains("NaN"), "{svg}");
        assert_eq!(svg.matches("class=\"arrow\"").count(), 3);
        assert!(svg.contains(r#"taken" data-from="Check" data-to="Each""#) && svg.matches("taken").count() == 1);
    }

    #[test]
    fn too_many_states_are_not_drawn() {
        let state = |n: usize| format!("\"s{n}\": {{\"Type\": \"Pass\", \"Next\": \"s{}\"}}", n + 1);
        let states = |count: usize| (0..count - 1).map(state).collect::<Vec<_>>().join(",");
        let flow = |count: usize| {
            let states = states(count);
            let last = count - 1;
            format!("{{\"StartAt\": \"s0\", \"States\": {{{states}, \"s{last}\": {{\"Type\": \"Succeed\"}}}}}}")
        };
        assert!(svg(&flow(STATES_MAX), &[]).is_some());
        assert!(svg(&flow(STATES_MAX + 1), &[]).is_none());
    }
}
