//! Prints the results of commands.

pub(crate) mod loss;
mod terminal;

use std::io::{IsTerminal as _, Write};

use anyhow::Result;
use clap::ValueEnum;
use comfy_table::{Table, presets};
use serde::Serialize;
use tiebeam_api::{RecordCount, RecordPosition, UnansweredNode};

pub use self::terminal::{Stdout, printable, stdout};

/// How results are printed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
#[expect(missing_docs, reason = "clap would print them as help")]
pub enum Output {
    Table,
    Json,
}

/// Prints a table, or JSON with one object a line.
pub fn show<T: Serialize, const N: usize>(
    output: Output,
    head: &[&str; N],
    items: &[T],
    row: impl Fn(&T) -> [String; N],
) -> Result<()> {
    let mut out = stdout();
    match output {
        Output::Json => items.iter().try_for_each(|item| Ok(writeln!(out, "{}", serde_json::to_string(item)?)?)),
        Output::Table => {
            let mut table = table(head);
            table.add_rows(items.iter().map(row).map(cells));
            Ok(writeln!(out, "{table}")?)
        }
    }
}

/// Starts a table with these column heads.
pub fn table(head: &[&str]) -> Table {
    let mut table = Table::new();
    table.load_style(presets::ASCII_MARKDOWN).set_header(cells(head));
    table
}

/// Makes the cells of a row [`printable`]. Tables are for people, also when they pass through a pipe or a file.
pub fn cells(row: impl IntoIterator<Item = impl AsRef<str>>) -> Vec<String> {
    row.into_iter().map(|cell| printable(cell.as_ref())).collect()
}

/// Prints a number alone, or as a JSON object in which it has this name.
pub(crate) fn number(output: Option<Output>, name: &str, number: u64) -> Result<()> {
    match output {
        Some(Output::Json) => writeln!(stdout(), "{}", serde_json::json!({ name: number }))?,
        Some(Output::Table) | None => writeln!(stdout(), "{number}")?,
    }
    Ok(())
}

/// Prints the result of a command: `answer` as one line of JSON, or `text` for people.
pub(crate) fn report(output: Output, answer: &impl Serialize, text: &str) -> Result<()> {
    match output {
        Output::Json => writeln!(stdout(), "{}", serde_json::to_string(answer)?)?,
        Output::Table => writeln!(stdout(), "{text}")?,
    }
    Ok(())
}

/// Prints a spec as JSON that the `apply` of its kind takes. People get it indented.
pub(crate) fn report_spec(output: Output, spec: &impl Serialize) -> Result<()> {
    report(output, spec, &serde_json::to_string_pretty(spec)?)
}

/// Reports the new state of a resource, such as `deleted`. In JSON, the state is the key of the name.
pub(crate) fn report_state(output: Output, name: &str, state: &str) -> Result<()> {
    report(output, &serde_json::json!({ state: name }), &format!("{name} is {state}"))
}

/// Reports how many dead letters the route or the bridge `name` sends again.
pub(crate) fn report_redrive(output: Output, name: &str, count: &RecordCount) -> Result<()> {
    report(output, count, &format!("dead letters that {name} sends again: {}", count.records))
}

pub(crate) fn report_discard(output: Output, count: &RecordCount) -> Result<()> {
    report(output, count, &format!("dead letters discarded: {}", count.records))
}

pub(crate) fn report_skip(output: Output, record: &RecordPosition) -> Result<()> {
    let RecordPosition { partition, offset } = record;
    report(output, record, &format!("the record at offset {offset} of partition {partition} is a dead letter now"))
}

/// Asks a person at a terminal whether to continue after a warning. A script always continues.
pub(crate) fn may_continue() -> Result<bool> {
    if !std::io::stdin().is_terminal() || !std::io::stderr().is_terminal() {
        return Ok(true);
    }
    write!(std::io::stderr(), "Continue? [y/N] ")?;
    let mut answer = String::new();
    std::io::stdin().read_line(&mut answer)?;
    Ok(matches!(answer.trim().to_lowercase().as_str(), "y" | "yes"))
}

/// Prints a warning on standard error.
pub(crate) fn warn(text: &str) {
    // A failure can't be reported anywhere else.
    let _ = writeln!(std::io::stderr(), "warning: {}", printable(text));
}

/// Prints the warnings of a node's answer on standard error.
pub(crate) fn warn_of_all(warnings: &[String]) {
    for warning in warnings {
        warn(warning);
    }
}

/// Names the nodes whose part of an answer is missing.
pub(crate) fn warn_of_unanswered(nodes: &[UnansweredNode]) {
    for UnansweredNode { node, reason } in nodes {
        warn(&format!("node {node} is missing: {reason}"));
    }
}

/// Formats a number that a node may have failed to determine.
pub(crate) fn count(number: Option<u64>) -> String {
    number.map_or_else(|| "unknown".to_owned(), |number| number.to_string())
}

/// Formats a time in milliseconds since 1970. Returns an empty text if it is 0, which means unknown.
pub fn time(at_ms: i64) -> String {
    if at_ms == 0 { String::new() } else { tiebeam_units::format_timestamp(at_ms) }
}
