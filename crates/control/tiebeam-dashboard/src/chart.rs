//! Draws the last minutes as lines in SVG.

use std::time::Duration;

use maud::{Html, html};

use crate::elements::{Tone, decimal, unknown};
use crate::history::{PAUSE_MAX, WINDOW};

const LEFT: f64 = 1.0;
const RIGHT: f64 = 279.0;
const TOP: f64 = 16.0;
const BOTTOM: f64 = 76.0;

/// The periods that a chart shows. It takes the shortest one that has room for its samples.
const PERIODS: [Duration; 3] = [Duration::from_secs(120), Duration::from_secs(300), WINDOW];

/// The scales of a chart.
#[derive(Debug)]
pub struct Axes {
    period: Duration,
    gap_max: Duration,
    format: fn(f64) -> String,
    /// The lowest value of the upper edge.
    top_min: f64,
}

impl Axes {
    /// Makes axes that show the last `period`, and write values with `format`. Points that are more than `gap_max` apart
    /// aren't connected.
    #[must_use]
    pub const fn new(period: Duration, gap_max: Duration, format: fn(f64) -> String) -> Self {
        Self { period, gap_max, format, top_min: 0.0 }
    }
}

/// A line of a chart.
#[derive(Debug)]
pub struct Line {
    /// The text after the present value, such as a unit.
    name: String,
    tone: Tone,
    /// Each value with its age at the newest sample, the oldest first.
    points: Vec<(Duration, f64)>,
}

impl Line {
    /// Makes a line through values with their ages, the oldest first. The present value has the age zero.
    pub fn through(name: impl Into<String>, tone: Tone, points: Vec<(Duration, f64)>) -> Self {
        Self { name: name.into(), tone, points }
    }

    /// Returns the largest value.
    pub(crate) fn peak(&self) -> f64 {
        self.points.iter().map(|(_, value)| *value).fold(0.0, f64::max)
    }

    fn present(&self) -> Option<f64> {
        self.points.last().filter(|(age, _)| age.is_zero()).map(|(_, value)| *value)
    }

    fn path(&self, axes: &Axes, bottom: f64, top: f64) -> String {
        let mut path = String::new();
        let mut before = None::<Duration>;
        for (age, value) in &self.points {
            let x = RIGHT - (RIGHT - LEFT) * age.as_secs_f64() / axes.period.as_secs_f64();
            let y = BOTTOM - (BOTTOM - TOP) * (value - bottom) / (top - bottom);
            let continues = before.replace(*age).is_some_and(|before| before.saturating_sub(*age) <= axes.gap_max);
            // `h0` makes a single point visible.
            path += &if continues { format!("L{x:.1} {y:.1}") } else { format!("M{x:.1} {y:.1}h0") };
        }
        path
    }
}

/// Draws a chart of values from the [`History`](crate::history::History).
pub fn draw(title: &str, lines: &[Line]) -> Html {
    let oldest = lines.iter().filter_map(|line| line.points.first()).map(|(age, _)| *age).max();
    let period = PERIODS.into_iter().find(|period| oldest.is_none_or(|age| age <= *period)).unwrap_or(WINDOW);
    render(title, lines, &Axes { top_min: 1.0, ..Axes::new(period, PAUSE_MAX, decimal) })
}

/// Draws a chart, with the present values above it.
pub fn render(title: &str, lines: &[Line], axes: &Axes) -> Html {
    let values = || lines.iter().flat_map(|line| &line.points).map(|(_, value)| *value);
    let lowest = values().fold(0.0, f64::min);
    let peak = lines.iter().map(Line::peak).fold(0.0, f64::max);
    let bottom = if lowest < 0.0 { -round_up(-lowest) } else { 0.0 };
    let top = if peak > 0.0 { round_up(peak.max(axes.top_min)) } else { f64::from(bottom == 0.0) };

    let format = axes.format;
    let minutes = axes.period.as_secs() / 60;
    html! {
        figure {
            figcaption { span.soft { (title) } div { @for line in lines {
                span.value { b.(line.tone.class()) { @if let Some(value) = line.present() { (format(value)) } @else { (unknown()) } } " " (line.name) }
            } } }
            svg.chart viewBox="0 0 280 94" role="img" aria-label={ (title) ": at most " (format(peak)) " in the last " (minutes) " minutes" } {
                @for y in [TOP, BOTTOM] { line x1=(LEFT) x2=(RIGHT) y1=(y) y2=(y) {} }
                @if values().next().is_some() { text.soft x=(LEFT) y=(TOP - 4.0) { (format(top)) } }
                @else { text.soft x=(RIGHT / 2.0) y="50" text-anchor="middle" { "No data yet" } }
                @if bottom < 0.0 { text.soft x=(LEFT) y=(BOTTOM - 4.0) { (format(bottom)) } }
                text.soft x=(LEFT) y="91" { (minutes) " minutes ago" }
                text.soft x=(RIGHT) y="91" text-anchor="end" { "now" }
                @for line in lines { path.series.(line.tone.class()) d=(line.path(axes, bottom, top)) {} }
            }
        }
    }
}

/// Returns the least of 1, 2 and 5 times a power of ten that isn't below `value`.
fn round_up(value: f64) -> f64 {
    let mut steps = (-9..20).flat_map(|power| [1.0, 2.0, 5.0].map(|step| step * 10_f64.powi(power)));
    steps.find(|step| *step >= value).unwrap_or(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chart(points: &[(u64, f64)]) -> String {
        let points = points.iter().map(|(age, value)| (Duration::from_secs(*age), *value)).collect();
        draw("New records", &[Line::through("per second", Tone::Busy, points)]).into_string()
    }

    #[test]
    fn line_is_scaled_and_has_a_gap_where_samples_are_missing() {
        let chart = chart(&[(120, 0.0), (90, 1_000.0), (30, 500.0), (0, 1_500.0)]);
        assert!(chart.contains(r#"d="M1.0 76.0h0L70.5 46.0M209.5 61.0h0L279.0 31.0""#), "{chart}");
        assert!(chart.contains(">2,000<") && chart.contains(">1,500</b> per second"), "{chart}");
        assert!(chart.contains("2 minutes ago"), "{chart}");
    }

    #[test]
    fn old_value_is_not_shown_as_the_present_one() {
        let old = chart(&[(400, 7.0)]);
        assert!(old.contains("10 minutes ago") && !old.contains(">7</b>"), "{old}");
        assert!(chart(&[]).contains("No data yet"));
    }
}
