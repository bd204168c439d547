//! Keeps the newest log lines of the process in memory.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use serde::{Deserialize, Serialize};
use serde_json::Value;
use tiebeam_api::{LogLevel, LogLine};
use tiebeam_world::lock;

use super::line;

/// The memory for the lines, in bytes. The oldest lines are dropped first.
const BYTES_MAX: usize = 1024 * 1024;

/// The size in JSON above which a line is shortened, so that a few lines can't push out all others. Standard error gets
/// the whole line.
const LINE_BYTES_MAX: usize = 16 * 1024;

/// The length of the message and of each field in a shortened line, in bytes.
const SHORTENED_TEXT_BYTES_MAX: usize = 2 * 1024;

pub(super) static RECENT: RecentLines = RecentLines::new();

/// A ring of lines, which are numbered from 0.
pub(super) struct RecentLines(Mutex<Ring>);

struct Ring {
    entries: VecDeque<Entry>,
    /// The number of the first entry.
    first: u64,
    bytes: usize,
}

/// A line in JSON, with the values by which it is selected.
struct Entry {
    at_ms: i64,
    level: LogLevel,
    node: Option<String>,
    trace: Option<String>,
    json: Arc<str>,
}

/// Selects lines.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LineQuery {
    /// The number of the first line that the reader hasn't seen.
    pub(crate) from: Option<u64>,
    pub(crate) trace: Option<String>,
    pub(crate) level: LogLevel,
    pub(crate) since_ms: Option<i64>,
    /// Only this many of the newest lines are returned.
    pub(crate) limit: usize,
}

/// The lines that a query has selected.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SelectedLines {
    pub(crate) lines: Vec<LogLine>,
    /// The matching lines beyond the limit, and the dropped lines that the reader hasn't seen.
    pub(crate) omitted: u64,
    /// The number that the next line will have.
    pub(crate) next: u64,
}

impl RecentLines {
    const fn new() -> Self {
        Self(Mutex::new(Ring { entries: VecDeque::new(), first: 0, bytes: 0 }))
    }

    /// Adds `line`, whose JSON is `json`.
    pub(super) fn push(&self, mut line: LogLine, json: &str) {
        let json = if json.len() > LINE_BYTES_MAX { shorten(&mut line).into() } else { json.into() };
        let LogLine { level, node, trace, .. } = line;
        let entry = Entry { at_ms: tiebeam_world::wall_clock_ms(), level, node, trace, json };
        let mut ring = lock(&self.0);
        ring.bytes += entry.bytes();
        ring.entries.push_back(entry);
        while ring.bytes > BYTES_MAX
            && let Some(oldest) = ring.entries.pop_front()
        {
            ring.bytes -= oldest.bytes();
            ring.first += 1;
        }
    }

    /// Returns the lines of the node `name` that match `query`.
    pub(super) fn select(&self, name: &str, query: &LineQuery) -> SelectedLines {
        let has_unnamed = line::is_latest_node(name);
        let matches = |entry: &&Entry| {
            entry.node.as_ref().map_or(has_unnamed, |node| node == name)
                && entry.level >= query.level
                && query.since_ms.is_none_or(|since_ms| entry.at_ms >= since_ms)
                && (query.trace.is_none() || entry.trace == query.trace)
        };

        let ring = lock(&self.0);
        let first = ring.first;
        let next = ring.first + ring.entries.len() as u64;
        let from = query.from.unwrap_or(first);
        let unseen = ring.entries.iter().skip(usize::try_from(from.saturating_sub(first)).unwrap_or(usize::MAX));
        let found: Vec<_> = unseen.filter(matches).map(|entry| Arc::clone(&entry.json)).collect();
        // Threads that log must not wait while the lines are decoded.
        drop(ring);

        let beyond_limit = found.len().saturating_sub(query.limit);
        let decode = |json: &Arc<str>| {
            let mut line: LogLine = serde_json::from_str(json).expect("it was encoded from a line");
            line.node = Some(name.to_owned());
            line
        };
        let lines = found[beyond_limit..].iter().map(decode).collect();
        SelectedLines { lines, omitted: beyond_limit as u64 + first.saturating_sub(from), next }
    }
}

impl Entry {
    fn bytes(&self) -> usize {
        let texts = [&self.node, &self.trace].into_iter().flatten().map(String::capacity);
        size_of::<Self>() + self.json.len() + texts.sum::<usize>()
    }
}

/// Cuts the long texts of a line, and drops its fields if that isn't enough. Returns its JSON.
fn shorten(line: &mut LogLine) -> String {
    let values = line.fields.values_mut().filter_map(|value| match value {
        Value::String(text) => Some(text),
        _ => None,
    });
    for text in values.chain([&mut line.message]).filter(|text| text.len() > SHORTENED_TEXT_BYTES_MAX) {
        let bytes = text.len();
        text.truncate(text.floor_char_boundary(SHORTENED_TEXT_BYTES_MAX));
        text.push_str(&format!("... ({bytes} bytes)"));
    }
    if line::to_json(line).len() > LINE_BYTES_MAX {
        line.fields = [("fields_omitted".to_owned(), line.fields.len().into())].into();
        line.spans.clear();
    }
    line::to_json(line)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn push(recent: &RecentLines, message: &str, change: impl FnOnce(&mut LogLine)) {
        let mut line = line::new(LogLevel::Info, "test", message.to_owned());
        line.node = Some("a".to_owned());
        change(&mut line);
        let json = line::to_json(&line);
        recent.push(line, &json);
    }

    fn all() -> LineQuery {
        LineQuery { limit: usize::MAX, ..LineQuery::default() }
    }

    #[test]
    fn query_selects_by_node_level_trace_time_and_position() {
        let recent = RecentLines::new();
        push(&recent, "plain", |_| {});
        push(&recent, "warned", |line| line.level = LogLevel::Warn);
        push(&recent, "traced", |line| line.trace = Some("7".to_owned()));
        push(&recent, "elsewhere", |line| line.node = Some("b".to_owned()));
        let select = |query| {
            let SelectedLines { lines, omitted, next } = recent.select("a", &query);
            assert_eq!(next, 4);
            (lines.into_iter().map(|line| line.message).collect::<Vec<_>>().join(" "), omitted)
        };
        assert_eq!(select(all()), ("plain warned traced".to_owned(), 0));
        assert_eq!(select(LineQuery { limit: 1, ..all() }), ("traced".to_owned(), 2));
        assert_eq!(select(LineQuery { level: LogLevel::Warn, ..all() }).0, "warned");
        assert_eq!(select(LineQuery { trace: Some("7".to_owned()), ..all() }).0, "traced");
        assert_eq!(select(LineQuery { from: Some(2), ..all() }).0, "traced");
        assert_eq!(select(LineQuery { from: Some(u64::MAX), ..all() }).0, "");
        assert_eq!(select(LineQuery { since_ms: Some(i64::MAX), ..all() }).0, "");
    }

    #[test]
    fn full_ring_drops_the_oldest_lines_and_a_reader_learns_how_many() {
        let recent = RecentLines::new();
        (0..10_000).for_each(|number| push(&recent, &format!("{number:0100}"), |_| {}));
        assert!((BYTES_MAX - 1000..=BYTES_MAX).contains(&lock(&recent.0).bytes));
        let selected = recent.select("a", &LineQuery { from: Some(0), ..all() });
        let numbers: Vec<u64> = selected.lines.iter().map(|line| line.message.parse().unwrap()).collect();
        assert!(selected.omitted > 0);
        assert_eq!(numbers, (selected.omitted..10_000).collect::<Vec<_>>());
    }

    #[test]
    fn huge_line_is_shortened_and_pushes_out_no_other() {
        let recent = RecentLines::new();
        push(&recent, "first", |_| {});
        push(&recent, &"€".repeat(BYTES_MAX), |line| _ = line.fields.insert("order".to_owned(), 7.into()));
        push(&recent, "wide", |line| line.fields.extend((0..5_000).map(|number| (number.to_string(), 1.into()))));
        let lines = recent.select("a", &all()).lines;
        assert_eq!(lines[1].message, format!("{}... (3145728 bytes)", "€".repeat(682)));
        assert_eq!((&lines[1].fields["order"], &lines[2].fields["fields_omitted"]), (&7.into(), &5_000.into()));
    }
}
