//! `tiebeam logs`: prints the recent log lines of all nodes, and shows and changes their log filters.

use std::fmt::Write as _;
use std::io::Write;
use std::process::ExitCode;

use anyhow::{Result, bail};
use clap::{Args, Subcommand};
use tiebeam_admin_client::ErrorKind;
use tiebeam_api::operations::{FollowLogs, ListLogFilters, ListLogs, ListSettingVersions, RemoveSetting, SetSetting};
use tiebeam_api::{LOG_FILTER_SETTING, LogLevel, LogLine, LogPage};
use tiebeam_units::Moment;

use crate::http::{self, Node, NodeFilter};
use crate::output::{Output, number, printable, show, stdout, warn, warn_of_unanswered};

/// The arguments of `tiebeam logs`.
#[derive(Debug, Args)]
#[command(mut_arg("of", |of| of.global(true)), mut_arg("from", |from| from.global(true)))]
pub struct LogsArgs {
    #[command(flatten)]
    nodes: NodeFilter,
    /// Lines for people, or JSON, one object a line.
    #[arg(long, global = true, value_enum, default_value_t = Output::Table)]
    output: Output,
    #[command(flatten)]
    lines: LinesArgs,
    #[command(subcommand)]
    command: Option<LogsCommand>,
}

#[derive(Debug, Default, PartialEq, Args)]
struct LinesArgs {
    /// Only the lines of the request with this trace id, in 32 hexadecimal digits.
    #[arg(long, value_name = "ID")]
    trace: Option<String>,
    /// Only lines of this level and more severe ones: error, warn, info, debug or trace.
    #[arg(long)]
    level: Option<LogLevel>,
    /// Only lines since then, in UTC: 15m, 03:00, or a time in RFC 3339.
    #[arg(long, value_name = "TIME")]
    since: Option<Moment>,
    /// The number of newest lines, up to 10,000. Default: 100, or 10,000 with --since or --trace.
    #[arg(long, value_name = "COUNT")]
    limit: Option<usize>,
    /// Then print new lines, until Ctrl-C. Continues after a restart of the node.
    #[arg(long, short)]
    follow: bool,
}

#[derive(Debug, Subcommand)]
enum LogsCommand {
    /// Print the log filter of each node, or change it while the nodes run.
    #[command(after_help = "Example: tiebeam logs filter tiebeam_log=debug --of core-1")]
    Filter {
        /// LEVEL or TARGET=LEVEL, separated by commas. They are added to the filter with which a node has started,
        /// and stay until --reset.
        directives: Option<String>,
        /// Remove the directives that were set for all nodes, or with --of those for one node.
        #[arg(long, conflicts_with = "directives")]
        reset: bool,
    },
}

/// The limit if the lines are selected by their time or trace.
const LINES_MAX: usize = 10_000;

/// Runs `tiebeam logs`.
pub fn run(args: LogsArgs) -> Result<ExitCode> {
    let LogsArgs { nodes, output, lines, command } = args;
    let (node, from) = nodes.split()?;
    http::exit_code(match command {
        None => node.print_logs(from, lines, output),
        Some(_) if lines != LinesArgs::default() => {
            bail!("--trace, --level, --since, --limit and --follow select lines, and logs filter prints none")
        }
        Some(LogsCommand::Filter { directives: None, reset: false }) => node.print_log_filters(from, output),
        Some(LogsCommand::Filter { directives, .. }) => node.change_log_filter(from, directives, output),
    })
}

impl Node {
    fn print_logs(&self, from: Option<String>, lines: LinesArgs, output: Output) -> Result<()> {
        let LinesArgs { trace, level, since, limit, follow } = lines;
        let since_ms = since.map(|since| since.resolve(tiebeam_world::wall_clock_ms()));
        let is_selective = since.is_some() || trace.is_some();
        let limit = limit.or_else(|| is_selective.then_some(LINES_MAX));

        if !follow {
            let request = ListLogs::new().node(from.clone()).trace(trace).level(level).since_ms(since_ms).limit(limit);
            let page = self.send(request)?;
            if let (Some(node), [unanswered]) = (from, page.unanswered.as_slice()) {
                bail!("the log of {node} can't be read: {}", printable(&unanswered.reason));
            }
            return print_page(&page, output);
        }

        let request = FollowLogs::new().node(from).trace(trace).level(level).since_ms(since_ms).limit(limit);
        let mut unanswered = Vec::new();
        self.follow(request, |request, mut page: LogPage| {
            // A node that is down is reported once.
            let reported = std::mem::replace(&mut unanswered, page.unanswered.clone());
            page.unanswered.retain(|node| !reported.contains(node));
            print_page(&page, output)?;
            Ok(request.cursor(page.cursor))
        })
    }

    fn print_log_filters(&self, from: Option<String>, output: Output) -> Result<()> {
        let answer = self.send(ListLogFilters::new().node(from))?;
        let row = |(node, filter)| serde_json::json!({ "node": node, "filter": filter });
        let rows: Vec<_> = answer.filters.iter().map(row).collect();
        show(output, &["node", "filter"], &rows, |row| {
            ["node", "filter"].map(|column| row[column].as_str().unwrap_or_default().to_owned())
        })?;
        warn_of_unanswered(&answer.unanswered);
        Ok(())
    }

    /// Stores the directives for a node or for all nodes. With none, removes them.
    fn change_log_filter(&self, from: Option<String>, directives: Option<String>, output: Output) -> Result<()> {
        let by = std::env::var("USER").unwrap_or_default();
        let node = match from {
            Some(from) if directives.is_none() => Some(self.name_for_reset(from)?),
            Some(from) => Some(self.member_name(&from).map_err(|(_, error)| error)?),
            None => None,
        };
        let target = node.as_ref().map_or_else(|| "all nodes".to_owned(), |node| format!("node {node}"));

        let (version, done) = match directives {
            Some(directives) => {
                let done = format!("directives for {target} are now {directives:?}, until --reset");
                let request = SetSetting::new(LOG_FILTER_SETTING, serde_json::Value::from(directives));
                (self.send(request.node(node).by(by))?.version, done)
            }
            None => {
                let removed = self.send(RemoveSetting::new(LOG_FILTER_SETTING).node(node).by(by))?;
                (removed.version, format!("directives for {target} are removed"))
            }
        };

        match output {
            Output::Json => number(Some(output), "version", version),
            Output::Table => Ok(writeln!(stdout(), "{}", printable(&done))?),
        }
    }

    /// Returns the name of the node with this name or id. Warns if its filter can't be read.
    fn member_name(&self, node: &str) -> Result<String, (ErrorKind, anyhow::Error)> {
        let answer = self.try_send(ListLogFilters::new().node(node))?;
        warn_of_unanswered(&answer.unanswered);
        let mut names = answer.filters.into_keys().chain(answer.unanswered.into_iter().map(|missing| missing.node));
        Ok(names.next().unwrap_or_else(|| node.to_owned()))
    }

    /// As [`Node::member_name`], but also accepts a node that has left the cluster with directives of its own.
    fn name_for_reset(&self, node: String) -> Result<String> {
        let has_setting = || self.send(ListSettingVersions::new(LOG_FILTER_SETTING).node(node.as_str())).is_ok();
        match self.member_name(&node) {
            Err((ErrorKind::NotFound, _)) if has_setting() => Ok(node),
            name => name.map_err(|(_, error)| error),
        }
    }
}

fn print_page(page: &LogPage, output: Output) -> Result<()> {
    if page.omitted > 0 {
        warn(&format!("{} earlier lines are not shown", page.omitted));
    }
    let mut out = stdout();
    for line in &page.lines {
        match output {
            Output::Json => writeln!(out, "{}", serde_json::to_string(line)?)?,
            Output::Table => writeln!(out, "{}", describe(line))?,
        }
    }
    out.flush()?;
    warn_of_unanswered(&page.unanswered);
    Ok(())
}

/// Formats a line for people. A text with line feeds stays on one line, so that it can't pose as another.
fn describe(line: &LogLine) -> String {
    let node = line.node.as_deref().unwrap_or_default();
    let level = line.level.to_string().to_uppercase();
    let spans: String = line.spans.iter().map(|span| format!("{span}: ")).collect();
    let mut text = format!("{} {node} {level:5} {spans}{}: {}", line.time, line.target, line.message);
    // Writing into a string never fails.
    for (name, value) in &line.fields {
        let _ = match value.as_str().filter(|text| !text.is_empty() && !text.contains([' ', '"'])) {
            Some(word) => write!(text, " {name}={word}"),
            None => write!(text, " {name}={value}"),
        };
    }
    for (name, value) in [("actor", &line.actor), ("trace", &line.trace)] {
        value.iter().for_each(|value| _ = write!(text, " {name}={value}"));
    }
    printable(&text).replace('\n', "\\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn line_is_one_line_of_text_whatever_it_contains() {
        let line = serde_json::json!({
            "time": "T", "level": "warn", "node": "core-1", "target": "shop", "message": "a\nb\u{1b}[2J",
            "spans": ["order"], "fields": { "id": 7, "item": "tea", "why": "sold out" }, "actor": "<p>", "trace": "f",
        });
        assert_eq!(
            describe(&serde_json::from_value(line).unwrap()),
            r#"T core-1 WARN  order: shop: a\nb\u001b[2J id=7 item=tea why="sold out" actor=<p> trace=f"#
        );
    }
}
