//! Draws when each attempt of each step ran, and where another node took over.

use maud::{Html, html};
use tiebeam_dashboard::elements::duration;
use tiebeam_workflow::HistoryEntry;

use super::steps::attempts;
use super::trace::Effect;

/// The maximum number of steps that are drawn; the table below has all events.
const STEPS_MAX: usize = 60;

/// The maximum number of attempts of one step that are drawn.
const ATTEMPTS_MAX: usize = 200;

const LABEL_WIDTH: f64 = 190.0;
const WIDTH: f64 = 760.0;
const ROW_HEIGHT: f64 = 22.0;
const HEADER_HEIGHT: f64 = 22.0;

/// The maximum number of characters of a step's name beside its bars; the tooltip shows the full name.
const NAME_MAX: usize = 26;

pub(super) fn draw(events: &[HistoryEntry], effects: &[Effect<'_>]) -> Html {
    let steps = attempts(events, effects);
    let times = || events.iter().map(|event| event.at_ms).filter(|at| *at > 0);
    let (Some(start), Some(end)) = (times().min(), times().max()) else { return html! {} };
    if steps.is_empty() {
        return html! {};
    }

    let shown = &steps[..steps.len().min(STEPS_MAX)];
    #[expect(clippy::cast_precision_loss, reason = "milliseconds of an instance fit into 53 bits")]
    let x = |at: i64| LABEL_WIDTH + WIDTH * (at - start).max(0) as f64 / (end - start).max(1) as f64;
    #[expect(clippy::cast_precision_loss, reason = "there are at most STEPS_MAX rows")]
    let y = |row: usize| HEADER_HEIGHT + ROW_HEIGHT * row as f64;
    let height = y(shown.len()) + 4.0;

    html! {
        div.scroll {
            svg.chart width=(LABEL_WIDTH + WIDTH + 10.0) height=(height) role="img" aria-label="When each step ran; the table of events has the same data" {
                @for tick in 0..=4 {
                    @let at = start + (end - start) * tick / 4;
                    line x1=(round(x(at))) x2=(round(x(at))) y1=(HEADER_HEIGHT - 4.0) y2=(height) {}
                    text.soft x=(round(x(at))) y="12" text-anchor=(if tick == 4 { "end" } else { "start" }) { "+" (duration(at - start)) }
                }
                @for (row, (name, attempts)) in shown.iter().enumerate() {
                    text x="0" y=(y(row) + 15.0) { title { (name) } (truncate_name(name)) @if attempts.len() > 1 { " ×" (attempts.len()) } }
                    @for attempt in attempts.iter().take(ATTEMPTS_MAX) {
                        @let to = attempt.end_ms.unwrap_or(end);
                        rect class={ "bar-" (attempt.mark.as_str()) } x=(round(x(attempt.start_ms))) y=(y(row) + 4.0) height=(ROW_HEIGHT - 8.0)
                             width=(round((x(to) - x(attempt.start_ms)).max(3.0))) rx="2" {
                            title { (name) ": " (attempt.mark.as_str()) " after " (duration(to - attempt.start_ms)) }
                        }
                    }
                }
                @for event in takeovers(events) {
                    line.takeover x1=(round(x(event.at_ms))) x2=(round(x(event.at_ms))) y1=(HEADER_HEIGHT - 4.0) y2=(height) {
                        title { "Node " (event.node) " took over in term " (event.term) }
                    }
                }
                line.now hidden x1=(LABEL_WIDTH) x2=(LABEL_WIDTH) y1=(HEADER_HEIGHT - 4.0) y2=(height) data-start=(start) data-end=(end) data-left=(LABEL_WIDTH) data-width=(WIDTH) {}
            }
        }
        @if steps.len() > shown.len() { p.soft { (steps.len() - shown.len()) " more steps are in the table of events" } }
    }
}

/// Returns the first event of each node that took over the instance.
pub(super) fn takeovers(events: &[HistoryEntry]) -> impl Iterator<Item = &HistoryEntry> {
    // Version 0.1.0 didn't record which node ran an instance.
    let is_takeover =
        |pair: &&[HistoryEntry]| pair[0].node != 0 && (pair[0].node, pair[0].term) != (pair[1].node, pair[1].term);
    events.windows(2).filter(is_takeover).map(|pair| &pair[1])
}

fn truncate_name(name: &str) -> String {
    match name.char_indices().nth(NAME_MAX) {
        Some((end, _)) => format!("{}…", &name[..end]),
        None => name.to_owned(),
    }
}

fn round(value: f64) -> f64 {
    (value * 10.0).round() / 10.0
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pages::steps::tests::entry;
    use crate::pages::trace::effects;

    #[test]
    fn attempts_are_bars_and_takeovers_are_lines() {
        let mut events = [
            entry(1_000, "TaskStateEntered", "<Pay>"),
            entry(2_000, "TaskFailed", "<Pay>"),
            entry(3_000, "TaskScheduled", "<Pay>"),
            entry(5_000, "TaskStateExited", "<Pay>"),
        ];
        events[2].node = 2;
        events[3].node = 2;
        let svg = draw(&events, &effects(None, &events)).into_string();
        assert!(svg.contains("bar-failed") && svg.contains("bar-done") && svg.contains("Node 2 took over"), "{svg}");
        assert!(svg.contains("&lt;Pay&gt; ×2") && !svg.contains("<Pay>"), "{svg}");
        assert_eq!(draw(&[], &[]).into_string(), "");
    }
}
