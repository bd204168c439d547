//! `tiebeam events`: prints, follows and records the cluster's events.

use std::io::Write;
use std::process::ExitCode;

use anyhow::{Context as _, Result, bail};
use clap::{Args, Subcommand};
use serde_json::Value;
use tiebeam_api::operations::{FollowEvents, ListEvents, RecordEvent};
use tiebeam_api::{EventOrder, EventPage, EventView, NewEvent};
use tiebeam_units::Moment;

use crate::arguments::{parse_json, text_or_file};
use crate::http::{self, Node, NodeFilter};
use crate::output::{Output, printable, stdout, time, warn};

/// The number of events that are printed if neither `--since` nor `--limit` is given.
const NEWEST_DEFAULT: usize = 100;

/// The number of events that one request asks for.
const PAGE_EVENTS: usize = 1_000;

/// The arguments of `tiebeam events`.
#[derive(Debug, Args)]
pub struct EventsArgs {
    #[command(flatten)]
    nodes: NodeFilter,
    /// A line for people, or JSON, one object a line.
    #[arg(long, global = true, value_enum, default_value_t = Output::Table)]
    output: Output,
    #[command(flatten)]
    query: Query,
    #[command(subcommand)]
    command: Option<EventsCommand>,
}

#[derive(Debug, Default, PartialEq, Eq, Args)]
struct Query {
    /// All events from this time on: 15m, 2h or 7d ago, 03:00, or 2026-01-31T03:00:00+01:00. UTC unless it has an
    /// offset.
    #[arg(long, value_name = "TIME")]
    since: Option<Moment>,
    /// Only events before this time.
    #[arg(long, value_name = "TIME", conflicts_with = "follow")]
    until: Option<Moment>,
    /// Only these kinds, separated by commas. node also selects node.started.
    #[arg(long, value_delimiter = ',', value_parser = clap::builder::NonEmptyStringValueParser::new())]
    kind: Vec<String>,
    /// Only events with this correlation id.
    #[arg(long, value_name = "ID")]
    correlation: Option<String>,
    /// Only events with this trace id.
    #[arg(long, value_name = "ID")]
    trace: Option<String>,
    /// Only the newest events, this many. Default: all with --since, else 100.
    #[arg(long, value_name = "COUNT")]
    limit: Option<usize>,
    /// Go on printing new events, until Ctrl-C.
    #[arg(long, short)]
    follow: bool,
}

#[derive(Debug, Subcommand)]
enum EventsCommand {
    /// Record an event of your own, and print it once it is stored.
    #[command(after_help = "Example: tiebeam events record release.shipped --data '{\"version\": \"1.4\"}'")]
    Record {
        /// Words that dots separate, such as order.paid.
        kind: String,
        /// An id that related events share.
        #[arg(long, value_name = "ID")]
        correlation: Option<String>,
        /// The details in JSON; @FILE reads a file, @- standard input.
        #[arg(long, value_name = "JSON", allow_negative_numbers = true)]
        data: Option<String>,
    },
}

/// Runs `tiebeam events`.
pub fn run(args: EventsArgs) -> Result<ExitCode> {
    let EventsArgs { nodes, output, query, command } = args;
    let (node, from) = nodes.split()?;
    http::exit_code(match command {
        None => Reader { node, output, query, from }.run(),
        Some(_) if from.is_some() || query != Query::default() => {
            bail!("filters don't apply to tiebeam events record; hint: put its options last, and give --node a port")
        }
        Some(EventsCommand::Record { kind, correlation, data }) => {
            let mut event = NewEvent::new(kind);
            event.correlation = correlation;
            if let Some(data) = data {
                let hint = r#"--data is not JSON; hint: write an object such as '{"version": "1.4"}'"#;
                event.data = parse_json(&text_or_file(&data)?).context(hint)?;
            }
            node.send(RecordEvent::new(event)).and_then(|stored| print(output, &[stored]))
        }
    })
}

struct Reader {
    node: Node,
    output: Output,
    query: Query,
    from: Option<String>,
}

impl Reader {
    fn run(&self) -> Result<()> {
        let Query { since, until, kind, correlation, trace, limit, follow } = &self.query;
        let (since_ms, until_ms) = Moment::range(*since, *until, tiebeam_world::wall_clock_ms())?;
        let kind = (!kind.is_empty()).then(|| kind.join(","));

        let list = ListEvents::new().since_ms(since_ms).until_ms(until_ms).kind(kind.clone()).node(self.from.clone());
        let list = list.correlation(correlation.clone()).trace(trace.clone());
        let (printed, cursor) = match (since, limit) {
            (Some(_), None) => self.print_all(&list)?,
            _ => self.print_newest(&list, limit.unwrap_or(NEWEST_DEFAULT))?,
        };

        if *follow {
            let stream = FollowEvents::new().since_ms(since_ms).kind(kind).node(self.from.clone());
            return self.follow(stream.correlation(correlation.clone()).trace(trace.clone()), cursor);
        }
        if printed == 0 && self.output == Output::Table {
            // On standard error, so that a pipe gets no line.
            writeln!(std::io::stderr(), "no events match")?;
        }
        Ok(())
    }

    fn page(&self, request: ListEvents) -> Result<EventPage> {
        let is_first = request.cursor.is_none();
        let page = self.node.send(request)?;
        if let Some(warning) = page.warning.as_ref().filter(|_| is_first) {
            warn(warning);
        }
        Ok(page)
    }

    /// Prints page after page. Returns the number of events, and the cursor from which a stream continues.
    fn print_all(&self, list: &ListEvents) -> Result<(usize, String)> {
        let mut printed = 0;
        let mut cursor = None::<String>;
        loop {
            let page = self.page(list.clone().order(EventOrder::Oldest).limit(PAGE_EVENTS).cursor(cursor))?;
            print(self.output, &page.events)?;
            printed += page.events.len();
            cursor = page.next;
            if cursor.is_none() {
                return Ok((printed, page.follow));
            }
        }
    }

    /// Prints the newest `count` events, the oldest first. Returns the same as [`Reader::print_all`].
    fn print_newest(&self, list: &ListEvents, count: usize) -> Result<(usize, String)> {
        let page = |missing: usize, cursor: Option<String>| {
            self.page(list.clone().limit(missing.clamp(1, PAGE_EVENTS)).cursor(cursor))
        };
        let first = page(count, None)?;
        let mut events: Vec<_> = first.events.into_iter().rev().take(count).collect();
        let mut next = first.next;
        while events.len() < count && next.is_some() {
            let older = page(count - events.len(), next)?;
            events.extend(older.events.into_iter().rev());
            next = older.next;
        }
        events.reverse();
        if next.is_some() && self.query.limit.is_none() && events.len() == count {
            writeln!(std::io::stderr(), "these are the newest {count} events; --since or --limit shows more")?;
        }
        print(self.output, &events)?;
        Ok((events.len(), first.follow))
    }

    /// Prints the events after `cursor`. Continues without a gap if the node restarts.
    fn follow(&self, request: FollowEvents, cursor: String) -> Result<()> {
        self.node.follow(request.cursor(cursor), |mut request, mut event: EventView| {
            request.cursor = event.cursor.take().or(request.cursor);
            print(self.output, &[event])?;
            Ok(request)
        })
    }
}

fn print(output: Output, events: &[EventView]) -> Result<()> {
    let mut out = stdout();
    for event in events {
        match output {
            Output::Json => writeln!(out, "{}", serde_json::to_string(event)?)?,
            Output::Table => writeln!(out, "{}", line(event))?,
        }
    }
    Ok(out.flush()?)
}

/// Formats an event as one line. Columns have fixed widths, since later events aren't known yet.
fn line(EventView { kind, at_ms, node, correlation, trace, data, .. }: &EventView) -> String {
    let ids = [("correlation", correlation), ("trace", trace)].into_iter();
    let mut fields: Vec<_> = ids.filter_map(|(name, id)| Some(format!("{name}={}", word(id.as_ref()?)))).collect();
    match data {
        Value::Null => {}
        Value::Object(details) => {
            fields.extend(details.iter().map(|(name, detail)| format!("{}={}", word(name), value(detail))));
        }
        other => fields.push(other.to_string()),
    }
    printable(format!("{}  {node:<8}  {kind:<20}  {}", time(*at_ms), fields.join(" ")).trim_end())
}

fn value(detail: &Value) -> String {
    match detail {
        Value::String(text) => word(text),
        Value::Array(items) if !items.is_empty() && items.iter().all(Value::is_string) => {
            items.iter().map(value).collect::<Vec<_>>().join(",")
        }
        other => other.to_string(),
    }
}

/// Returns the text itself, or in quotes if it could be mistaken for several fields or lines.
fn word(text: &str) -> String {
    let is_special = |char: char| char.is_whitespace() || char.is_control() || matches!(char, '"' | '=' | ',');
    if text.is_empty() || text.contains(is_special) { Value::from(text).to_string() } else { text.to_owned() }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Fails if the text of an event can forge a line or a field, or control the terminal.
    #[test]
    fn event_is_one_line_of_fields() {
        let line_of = |data: Value| {
            let event = json!({"kind": "order.paid", "at_ms": 1, "node": "core-1", "correlation": "o 1", "data": data});
            let line = line(&serde_json::from_value(event).unwrap());
            line.strip_prefix(r#"1970-01-01T00:00:00.001Z  core-1    order.paid            correlation="o 1""#)
                .unwrap()
                .to_owned()
        };
        assert_eq!(line_of(Value::Null), "");
        assert_eq!(line_of(json!([1, "a"])), r#" [1,"a"]"#);
        assert_eq!(line_of(json!({"count": 2, "nodes": ["a", "b,c"]})), r#" count=2 nodes=a,"b,c""#);
        assert_eq!(line_of(json!({"a\nb": "\u{1b}[2J\u{9b}x=1"})), r#" "a\nb"="\u001b[2J\u009bx=1""#);
    }
}
