//! `tiebeam config`: reads and changes the cluster's settings.

use std::io::Write;
use std::process::ExitCode;

use anyhow::{Context, Result, bail};
use clap::{Args, Subcommand};
use serde_json::{Number, Value};

use crate::http::{self, Event, Node, events, percent_encode, read};
use crate::output::{Output, number, printable, show, stdout, time};

/// The prefix of the keys that hold the current versions of all settings.
const ROWS_PREFIX: &str = "tables/settings/rows/";

/// The arguments of `tiebeam config`.
#[derive(Debug, Args)]
pub struct ConfigArgs {
    #[command(flatten)]
    node: http::Address,
    /// The node to which the setting applies; without it, all nodes that have no value of their own.
    #[arg(long, global = true)]
    of: Option<String>,
    /// A table for people, or JSON, one object a line. Without it, versions prints JSON; get and watch always do.
    #[arg(long, global = true, value_enum)]
    output: Option<Output>,
    #[command(subcommand)]
    command: ConfigCommand,
}

#[derive(Debug, Subcommand)]
enum ConfigCommand {
    /// Print the settings at and below a path; with --of, only the values that this node has of its own.
    #[command(after_help = "Example: tiebeam config list limits")]
    List {
        #[arg(default_value = "")]
        path: String,
    },
    /// Print a setting, as JSON.
    #[command(after_help = "Example: tiebeam config get limits/rate")]
    Get { path: String },
    /// Change a setting; prints its version.
    #[command(after_help = "Example: tiebeam config set limits/rate 10 --of edge-1")]
    Set {
        path: String,
        /// The value as JSON. Anything that isn't JSON becomes text. So does a number that JSON would write in another
        /// way, such as 1.10, unless the schema wants a number.
        #[arg(allow_negative_numbers = true)]
        value: String,
    },
    /// Remove a setting; prints its version.
    Unset { path: String },
    /// Print all versions that are kept, the newest first, one JSON object a line.
    Versions { path: String },
    /// Restore an earlier version; prints the new version.
    #[command(after_help = "Example: tiebeam config roll-back limits/rate 3")]
    RollBack { path: String, version: u64 },
    /// Require the settings at and below a path to match a schema, in a subset of JSON Schema; without one, remove the
    /// schema.
    #[command(after_help = "Example: tiebeam config require limits '{\"type\": \"integer\", \"minimum\": 1}'")]
    Require { path: String, schema: Option<String> },
    /// Print each change below a path, one JSON object a line, until Ctrl-C.
    Watch {
        #[arg(default_value = "")]
        path: String,
    },
}

/// Runs `tiebeam config`.
pub fn run(args: ConfigArgs) -> Result<ExitCode> {
    let node = args.node.node();
    http::exit_code(node.config(args.command, args.of.as_deref(), args.output))
}

impl Node {
    fn config(&self, command: ConfigCommand, node: Option<&str>, output: Option<Output>) -> Result<()> {
        let mut out = stdout();
        let by = std::env::var("USER").unwrap_or_default();
        let of = node.map(|of| format!("&node={}", percent_encode(of))).unwrap_or_default();
        let at = |path: &str| self.url(&format!("/api/config/{}?by={}{of}", percent_encode(path), percent_encode(&by)));
        let (agent, json) = (&self.agent, "application/json");
        let answer = match command {
            ConfigCommand::List { path } => {
                return show_settings(output.unwrap_or(Output::Table), &self.settings(&path, node)?);
            }
            ConfigCommand::Get { path } => {
                let value = self
                    .versions(&at(&path))?
                    .into_iter()
                    .next()
                    .and_then(|mut newest| newest.get_mut("value").map(Value::take));
                let value =
                    value.filter(|value| !value.is_null()).with_context(|| format!("there is no setting {path:?}"))?;
                return Ok(writeln!(out, "{value}")?);
            }
            ConfigCommand::Versions { path } => {
                return show_settings(output.unwrap_or(Output::Json), &self.versions(&at(&path))?);
            }
            ConfigCommand::Watch { path } => return self.watch_config(&path, &mut out),
            ConfigCommand::Require { path, schema } => {
                let url = self.url(&format!("/api/schemas/{}", percent_encode(&path)));
                let answer = match schema {
                    Some(schema) => agent.put(url).content_type(json).send(schema),
                    None => agent.delete(url).call(),
                };
                return self.check_response(answer).map(drop);
            }
            ConfigCommand::Set { path, value: text } => {
                let (value, other) = candidate_values(&text);
                let other =
                    other.map(|other| format!("&or={}", percent_encode(&other.to_string()))).unwrap_or_default();
                let answer = agent.put(at(&path) + &other).content_type(json).send(value.to_string());
                let body: Value = read(&mut self.check_response(answer)?)?;
                print_version(output, &body)?;
                // Earlier versions don't return the stored value. They always store the first one.
                notes(&text, body.get("value").unwrap_or(&value)).iter().for_each(|note| print_note(&path, note));
                return Ok(());
            }
            ConfigCommand::Unset { path } => agent.delete(at(&path)).call(),
            ConfigCommand::RollBack { path, version } => {
                agent.post(at(&path) + &format!("&version={version}")).send_empty()
            }
        };
        let body: Value = read(&mut self.check_response(answer)?)?;
        print_version(output, &body)
    }

    /// Returns the settings at and below `path` that have a value, in order of path.
    fn settings(&self, path: &str, node: Option<&str>) -> Result<Vec<Value>> {
        let path = path.trim_end_matches('/');
        let mut settings = Vec::new();
        self.for_each_pair(ROWS_PREFIX, |pair| {
            let setting: Value = serde_json::from_str(pair["value"].as_str().unwrap_or_default())
                .with_context(|| format!("key {} doesn't hold a setting", pair["key"]))?;
            let rest = setting["path"].as_str().and_then(|at| at.strip_prefix(path));
            let is_below = rest.is_some_and(|rest| path.is_empty() || rest.is_empty() || rest.starts_with('/'));
            if is_below && !setting["value"].is_null() && node.is_none_or(|node| setting["node"] == node) {
                settings.push(setting);
            }
            Ok(())
        })?;
        settings.sort_by(|a, b| a["path"].as_str().cmp(&b["path"].as_str()));
        Ok(settings)
    }

    fn versions(&self, url: &str) -> Result<Vec<Value>> {
        read(&mut self.check_response(self.agent.get(url).call())?)
    }

    fn watch_config(&self, path: &str, out: &mut impl Write) -> Result<()> {
        let url = self.url(&format!("/api/watch?prefix={ROWS_PREFIX}"));
        for event in events(self.check_response(self.agent.get(url).call())?) {
            let change: Value = match event? {
                Event::Data(change) => {
                    serde_json::from_str(&change).context("the node sent a change that isn't JSON")?
                }
                Event::Error(reason) => bail!("{} ended the watch: {reason}", self.node),
            };
            let row = change["value"].as_str().unwrap_or_default();
            let setting: Value = serde_json::from_str(row).unwrap_or_default();
            if setting["path"].as_str().is_some_and(|at| at.starts_with(path)) {
                writeln!(out, "{setting}")?;
                out.flush()?;
            }
        }
        bail!("{} ended the watch", self.node)
    }
}

fn show_settings(output: Output, settings: &[Value]) -> Result<()> {
    show(output, &["path", "node", "value", "version", "changed", "by"], settings, |setting| {
        let text = |field: &str| setting[field].as_str().unwrap_or_default().to_owned();
        let changed = time(setting["at_ms"].as_i64().unwrap_or_default());
        [text("path"), text("node"), setting["value"].to_string(), setting["version"].to_string(), changed, text("by")]
    })
}

fn print_version(output: Option<Output>, answer: &Value) -> Result<()> {
    number(output, "version", answer["version"].as_u64().context("the node answered without a version")?)
}

/// Returns the possible values of `text`. The node stores the first one that the schema allows. Text comes first if a
/// number would be printed in another way than it was typed.
fn candidate_values(text: &str) -> (Value, Option<Value>) {
    let typed = Value::String(text.to_owned());
    match serde_json::from_str(text) {
        Ok(value @ (Value::Null | Value::Bool(_) | Value::Number(_))) if serializes_as(&value, text) => {
            (value, Some(typed))
        }
        Ok(value @ (Value::Null | Value::Bool(_) | Value::Number(_))) => (typed, Some(value)),
        Ok(value) => (value, None),
        Err(_) => (typed, None),
    }
}

/// Returns whether `value` is written as `text` in JSON, exactly.
fn serializes_as(value: &Value, text: &str) -> bool {
    let written = value.to_string();
    written == text
}

/// Describes how `value` differs from the typed text.
fn notes(text: &str, value: &Value) -> Vec<String> {
    let written = |number: &str| serde_json::from_str::<Number>(number).map(|number| number.to_string());
    match value {
        Value::Null => vec!["null takes the setting away".to_owned()],
        Value::Number(number) if number.to_string() != text => {
            vec![format!("{text} is kept as the number {number}, which the schema wants")]
        }
        Value::String(kept) if kept == text => match written(text) {
            Ok(number) if number == text => vec![format!("{text} is kept as text, which the schema wants")],
            Ok(number) => vec![format!("{text} is kept as text; the number is written {number}")],
            Err(_) => Vec::new(),
        },
        Value::Array(_) | Value::Object(_) => {
            let changed = |number: &str| written(number).ok().filter(|kept| kept != number);
            let note = |number| Some(format!("{number} is kept as {}; \"{number}\" stays as it is", changed(number)?));
            numbers(text).into_iter().filter_map(note).collect()
        }
        _ => Vec::new(),
    }
}

/// Returns the numbers in a JSON text as they are written there.
fn numbers(json: &str) -> Vec<&str> {
    let mut is_escaped = false;
    let mut is_in_string = false;
    let outside = json.split(|char: char| {
        let is_quote = char == '"' && !is_escaped;
        is_escaped = is_in_string && char == '\\' && !is_escaped;
        is_in_string ^= is_quote;
        is_in_string || !(char.is_ascii_digit() || matches!(char, '+' | '-' | '.' | 'e' | 'E'))
    });
    outside.filter(|part| part.contains(|char: char| char.is_ascii_digit())).collect()
}

#[expect(clippy::print_stderr, reason = "standard output has the version alone")]
fn print_note(path: &str, note: &str) {
    eprintln!("note: {path}: {}", printable(note));
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Fails if a value is stored in another way than it was typed, without a note.
    #[test]
    fn value_is_stored_as_typed_or_with_a_note() {
        let exact =
            ["10", "-5", "1.5", "true", "9007199254740993", "18446744073709551615", "a b", "007", "+49", "1.2.3"];
        let text = ["1.10", "1e3", "1.0e0", "-0", "18446744073709551616", " 10", "0.10"];
        for typed in exact {
            let (value, _) = candidate_values(typed);
            assert_eq!(value.as_str().map_or_else(|| value.to_string(), str::to_owned), typed);
            assert_eq!(notes(typed, &value), [""; 0], "{typed}");
        }
        for typed in text {
            let (value, other) = candidate_values(typed);
            assert_eq!(value, json!(typed));
            assert!(other.is_some_and(|other| other.is_number() && notes(typed, &other).len() == 1), "{typed}");
        }
        assert_eq!(candidate_values("10"), (json!(10), Some(json!("10"))));
        assert_eq!(candidate_values("true"), (json!(true), Some(json!("true"))));
        assert_eq!(candidate_values("\"1.10\""), (json!("1.10"), None));
        let nested = r#"{"a\\": [1.10, "2.20", "\"3.30"], "b": 18446744073709551616, "c5.50": 4.4}"#;
        let printed = notes(nested, &candidate_values(nested).0);
        assert_eq!(printed[0], r#"1.10 is kept as 1.1; "1.10" stays as it is"#);
        assert!(printed.len() == 2 && printed[1].starts_with("18446744073709551616 is kept as 1.844"), "{printed:?}");
    }
}
