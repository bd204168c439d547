//! Elements that several pages use, and how they write numbers, times and data.

use maud::{Html, ToHtml, html};
use tiebeam_api::{ClusterView, LossView};

use crate::indent::indent;

/// The maximum number of characters of a value in a table; the value's own page shows all of it.
const EXCERPT_MAX: usize = 120;

/// The colour of a state. The state is also shown as a word, for colour-blind users.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tone {
    /// All is well.
    Good,
    /// Work is under way.
    Busy,
    /// It may need attention.
    Warning,
    /// It has failed.
    Bad,
    /// Neither good nor bad.
    Neutral,
}

impl Tone {
    /// Returns the class by which the style colours an element.
    pub const fn class(self) -> &'static str {
        match self {
            Self::Good => "good",
            Self::Busy => "busy",
            Self::Warning => "warning",
            Self::Bad => "bad",
            Self::Neutral => "neutral",
        }
    }
}

/// A state in a word, with a colour.
pub fn state(tone: Tone, word: &str) -> Html {
    html! { span.state.(tone.class()) { (word) } }
}

/// Renders a problem with its kind in a word, and with advice. Only [`Tone::Bad`] stands out.
pub fn finding(tone: Tone, kind: &str, what: &str, advice: impl ToHtml) -> Html {
    html! { div.problem.finding.minor[tone != Tone::Bad] { (state(tone, kind)) div { b { (what) } div.soft { (advice) } } } }
}

/// Renders the placeholder of an empty list, with a hint what to do.
pub fn empty(what: &str, hint: impl ToHtml) -> Html {
    html! { div.empty { p { (what) } p.soft { (hint) } } }
}

/// A button that copies the text of the element before it. It needs the script, and is hidden without.
pub fn copy_button() -> Html {
    html! { button.copy.scripted type="button" { "Copy" } }
}

/// A number in a table. Zeros are paler, so that others stand out.
pub fn count(value: u64) -> Html {
    html! { @if value == 0 { span.zero { "0" } } @else { (grouped(value)) } }
}

/// Renders how many records a reader has lost, beside its lag; nothing if it has lost none.
pub fn lost(losses: &[LossView]) -> Html {
    html! { @if !losses.is_empty() { " " (state(Tone::Bad, &format!("{} lost", grouped(LossView::total(losses))))) } }
}

/// Renders a number with its name, linked to a page with details.
pub fn tile(name: &str, value: impl Into<String>, tone: Tone, to: &str) -> Html {
    filter_tile(name, value, tone, to, None)
}

/// Renders a tile such as "2 of 3", which is red unless the part is the whole.
pub fn share_tile(name: &str, part: usize, whole: usize, to: &str) -> Html {
    let tone = if part == whole { Tone::Neutral } else { Tone::Bad };
    tile(name, format!("{} of {}", grouped(part as u64), grouped(whole as u64)), tone, to)
}

/// Renders a number that filters the list below it. `current` is `"true"` for the filter that applies.
pub fn filter_tile(name: &str, value: impl Into<String>, tone: Tone, to: &str, current: Option<&str>) -> Html {
    let value: String = value.into();
    html! { li { a href=(to) aria-current=[current] { b.(tone.class()) { (value) } span { (name) } } } }
}

/// Renders a dash in place of an unknown value.
pub fn unknown() -> Html {
    html! { span.soft { "–" } }
}

/// The pager below a list: back to its beginning, and on to the next page.
pub fn pager(first: Option<String>, next: Option<String>) -> Html {
    html! {
        @if first.is_some() || next.is_some() {
            nav.pager aria-label="Pages" {
                @if let Some(first) = first { a href=(first) rel="first" { "First page" } }
                @if let Some(next) = next { a href=(next) rel="next" data-key="n" { "Next page" } }
            }
        }
    }
}

/// Formats 1234567 as 1,234,567.
pub fn grouped(value: u64) -> String {
    let digits = value.to_string();
    let mut text = String::with_capacity(digits.len() + digits.len() / 3);
    for (i, digit) in digits.chars().enumerate() {
        if i > 0 && (digits.len() - i).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// Formats a rate: `0.4`, `7`, `1,234`.
pub fn decimal(value: f64) -> String {
    if value < 10.0 { format!("{value:.1}").trim_end_matches(".0").to_owned() } else { grouped(value.round() as u64) }
}

/// Formats a size with three digits: `1.23 MiB`.
pub fn size(bytes: u64) -> String {
    const UNITS: [&str; 5] = ["KiB", "MiB", "GiB", "TiB", "PiB"];
    if bytes < 1024 {
        return format!("{bytes} B");
    }
    #[expect(clippy::cast_precision_loss, reason = "three digits are shown")]
    let mut value = bytes as f64 / 1024.0;
    let mut unit = 0;
    while value >= 1000.0 && unit + 1 < UNITS.len() {
        value /= 1024.0;
        unit += 1;
    }
    let decimals = if value < 10.0 { 2 } else { usize::from(value < 100.0) };
    format!("{value:.decimals$} {}", UNITS[unit])
}

/// Formats milliseconds as `250 ms`, `3.2 s`, `4 min 10 s`, `2 h 5 min` or `3 d 4 h`.
pub fn duration(ms: i64) -> String {
    let s = ms / 1000;
    let min = ms / 60_000;
    let h = ms / 3_600_000;
    match ms {
        ..1_000 => format!("{} ms", ms.max(0)),
        1_000..60_000 => format!("{s}.{} s", ms % 1000 / 100),
        60_000..3_600_000 => format!("{min} min {} s", s % 60),
        3_600_000..86_400_000 => format!("{h} h {} min", min % 60),
        _ => format!("{} d {} h", h / 24, h % 24),
    }
}

/// A moment in UTC, to the second; milliseconds since 1970, 0 if unknown.
pub fn time(at_ms: i64) -> Html {
    if at_ms <= 0 {
        return unknown();
    }
    let full = tiebeam_units::format_timestamp(at_ms);
    html! { time datetime=(full) title=(format!("{full} (UTC)")) { (seconds(&full)) } }
}

/// Reads a time as pages show it, or in ISO 8601, into milliseconds since 1970. All after the day may be missing.
pub fn parse_time(text: &str) -> Option<i64> {
    let text = text.trim().replacen(' ', "T", 1);
    // A year alone would be mistaken for an offset, and the other way round.
    tiebeam_units::parse_timestamp(&text).filter(|_| text.len() >= "2025-12-31".len())
}

/// The time of day in UTC, to the millisecond.
pub fn time_of_day(at_ms: i64) -> Html {
    if at_ms <= 0 {
        return unknown();
    }
    let full = tiebeam_units::format_timestamp(at_ms);
    html! { time datetime=(full) title=(full) { (full.get(11..23).unwrap_or(&full)) } }
}

fn seconds(full: &str) -> String {
    full.get(..19).unwrap_or(full).replace('T', " ")
}

/// Cuts a text for a table.
pub fn excerpt(text: &str) -> String {
    match text.char_indices().nth(EXCERPT_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

/// Shows bytes: JSON indented, other text as it is, and the rest as hexadecimal digits.
pub fn data(bytes: &[u8]) -> Html {
    let text = match std::str::from_utf8(bytes) {
        Ok("") => return html! { p.soft { "empty" } },
        Ok(text) => pretty(text),
        Err(_) => {
            let digits = bytes.iter().map(|byte| format!("{byte:02x}"));
            digits.collect::<Vec<_>>().chunks(32).map(|line| line.join(" ")).collect::<Vec<_>>().join("\n")
        }
    };
    html! { div.copied { pre tabindex="0" { (text) } (copy_button()) } }
}

/// Indents JSON; other text stays as it is.
pub fn pretty(text: &str) -> String {
    let is_nested = text.trim_start().starts_with(['{', '[']);
    let indented = if is_nested { indent(text) } else { None };
    indented.unwrap_or_else(|| text.to_owned())
}

/// Names of nodes by id.
#[derive(Clone, Copy, Debug)]
pub struct Nodes<'a>(pub &'a ClusterView);

impl Nodes<'_> {
    /// Returns the name of a node, or `node ID` if it is no member.
    pub fn name(self, id: u64) -> String {
        let member = self.0.members.iter().find(|member| member.id == id);
        member.map_or_else(|| format!("node {id}"), |member| member.name.clone())
    }
}

/// Links to sibling pages, each given by its name and its title. `current` is the title of the shown one.
pub fn tabs(pages: &[(&str, &str)], current: &str) -> Html {
    html! {
        div.tabs { @for (page, title) in pages { a href=(page) aria-current=[(*title == current).then_some("true")] { (title) } } }
    }
}

/// Renders a field of a form that has one of `choices`.
pub fn choice(label: &str, name: &str, choices: &[&str], current: &str) -> Html {
    html! { label { (label) select name=(name) { @for word in choices { option selected[*word == current] { (word) } } } } }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_sizes_and_durations_are_formatted() {
        assert_eq!([0, 999, 1000, 336_776].map(grouped), ["0", "999", "1,000", "336,776"]);
        assert_eq!(
            [0, 1023, 1536, 20 << 20, 1000 << 20].map(size),
            ["0 B", "1023 B", "1.50 KiB", "20.0 MiB", "0.98 GiB"]
        );
        assert_eq!(
            [-5, 999, 3_250, 250_000, 7_500_000, 273_600_000].map(duration),
            ["0 ms", "999 ms", "3.2 s", "4 min 10 s", "2 h 5 min", "3 d 4 h"]
        );
        assert_eq!(seconds(&tiebeam_units::format_timestamp(1_766_320_265_123)), "2025-12-21 12:31:05");
        assert_eq!([0.0, 0.44, 7.0, 9.99, 1_234.5].map(decimal), ["0", "0.4", "7", "10", "1,235"]);
    }

    #[test]
    fn time_is_read_as_it_is_shown() {
        for text in ["2025-12-21 12:31:05", " 2025-12-21T13:31:05+01:00"] {
            assert_eq!(parse_time(text), Some(1_766_320_265_000), "{text}");
        }
        assert_eq!(["1970-01-02", "2025", "2025-02-30"].map(parse_time), [Some(86_400_000), None, None]);
    }

    /// Fails if user data can add elements to a page, or if bytes that are not UTF-8 are lost.
    #[test]
    fn data_is_escaped_and_indented() {
        assert!(data(b"<b>").into_string().contains("&lt;b&gt;"));
        assert!(data(br#"{"a":[1]}"#).into_string().contains("{\n  &quot;a&quot;"));
        assert!(data(&[0, 255]).into_string().contains("00 ff"));
        assert_eq!(excerpt(&"ü".repeat(200)).chars().count(), EXCERPT_MAX + 1);
    }
}
