//! `tiebeam config`: reads and changes the cluster's settings.

use std::convert::identity;
use std::io::Write;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::{Args, Subcommand};
use serde_json::{Number, Value, json};
use tiebeam_admin_client::ErrorKind;
use tiebeam_api::operations::{
    GetLiveSetting, ListSettingVersions, RemoveSchema, RemoveSetting, RollBackSetting, SetSchema, SetSetting,
};
use tiebeam_api::{SECRETS_PREFIX, SettingView};

use crate::application::{KindArgs, apply_kind};
use crate::arguments::parse_json;
use crate::dependents::warn_of_dependents;
use crate::http::{self, Node};
use crate::output::{Output, number, printable, show, stdout, time, warn};

/// The prefix of the keys that hold the current versions of all settings.
const ROWS_PREFIX: &str = "tables/settings/rows/";

/// How long `get` waits for a majority before it takes the value in the node's memory.
pub(crate) const MAJORITY_TIMEOUT: Duration = Duration::from_secs(5);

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
        /// Print the values of secrets in the table. JSON always has them.
        #[arg(long)]
        show_secrets: bool,
    },
    /// Print a setting, as JSON. Without a majority, print the value in the node's memory, with a warning.
    #[command(after_help = "Example: tiebeam config get limits/rate")]
    #[command(visible_alias = "show")]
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
    /// Create or change the settings in a file, which has the format of tiebeam apply.
    #[command(after_help = "Example: tiebeam config apply settings.toml")]
    Apply(KindArgs),
    /// Remove a setting; prints its version.
    #[command(visible_alias = "delete")]
    Unset { path: String },
    /// Print all versions that are kept, the newest first, one JSON object a line.
    Versions {
        path: String,
        /// Print the values of secrets in the table. JSON always has them.
        #[arg(long)]
        show_secrets: bool,
    },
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
    let node = args.node.node()?;
    http::exit_code(node.config(args.command, args.of.as_deref(), args.output))
}

impl Node {
    fn config(&self, command: ConfigCommand, node: Option<&str>, output: Option<Output>) -> Result<()> {
        let by = std::env::var("USER").unwrap_or_default();

        match command {
            ConfigCommand::List { path, show_secrets } => {
                let present = if show_secrets { identity } else { SettingView::masked };
                show_settings(output.unwrap_or(Output::Table), &self.settings(&path, node)?, present)
            }
            ConfigCommand::Get { path } => {
                let value = self.setting(&path, node)?;
                Ok(writeln!(stdout(), "{}", value.with_context(|| format!("there is no setting {path:?}"))?)?)
            }
            ConfigCommand::Versions { path, show_secrets } => {
                let present = if show_secrets { identity } else { SettingView::masked };
                let versions = self.send(ListSettingVersions::new(path).node(node))?;
                show_settings(output.unwrap_or(Output::Json), &versions, present)
            }
            ConfigCommand::Watch { path } => self.watch(ROWS_PREFIX, None, |change| {
                match serde_json::from_str::<SettingView>(&change.value.unwrap_or_default()) {
                    Ok(setting) if setting.path.starts_with(&path) => Ok(writeln!(stdout(), "{}", json!(setting))?),
                    _ => Ok(()),
                }
            }),
            ConfigCommand::Require { path, schema: None } => self.send(RemoveSchema::new(path)),
            ConfigCommand::Require { path, schema: Some(schema) } => {
                let schema: Value = parse_json(&schema).context("schema isn't JSON")?;
                self.send(SetSchema::new(path, schema))
            }
            ConfigCommand::Set { path, value: text } => {
                let (value, other) = candidate_values(&text);
                let other = other.as_ref().map(Value::to_string);
                let stored = self.send(SetSetting::new(&path, value.clone()).node(node).by(by).or(other))?;
                number(output, "version", stored.version)?;

                // Earlier versions don't return the stored value. They always store the first one.
                for note in notes(&text, &stored.value.unwrap_or(value)) {
                    print_note(&path, &note);
                }
                Ok(())
            }
            ConfigCommand::Apply(args) => {
                ensure!(node.is_none(), "apply takes no --of; hint: name the node under `nodes` in the file");
                apply_kind(self, "settings", args, output.unwrap_or(Output::Table))
            }
            ConfigCommand::Unset { path } => {
                let removed = self.send(RemoveSetting::new(&path).node(node).by(by))?;
                if node.is_none() && path.starts_with(SECRETS_PREFIX) {
                    warn_of_dependents(self, "secrets", &path);
                }
                number(output, "version", removed.version)
            }
            ConfigCommand::RollBack { path, version } => {
                number(output, "version", self.send(RollBackSetting::new(path, version).node(node).by(by))?.version)
            }
        }
    }

    /// Returns the stored value of a setting. If no majority answers, warns and returns the value in the node's memory.
    fn setting(&self, path: &str, node: Option<&str>) -> Result<Option<Value>> {
        let request = ListSettingVersions::new(path).node(node);
        let versions = match self.clone().timeout(MAJORITY_TIMEOUT).try_send(request.clone()) {
            Err((ErrorKind::NoAnswer | ErrorKind::Unavailable, _)) => {
                match self.try_send(GetLiveSetting::new(path).node(node)) {
                    Ok(value) => {
                        let node = self.name();
                        warn(&format!("no majority answers; this value is in effect on {node}, and may be outdated"));
                        return Ok(Some(value));
                    }
                    Err((ErrorKind::NoAnswer, error)) => return Err(error),
                    // The cluster may only be slow.
                    Err(_) => self.send(request)?,
                }
            }
            versions => versions.map_err(|(_, error)| error)?,
        };
        Ok(versions.into_iter().next().and_then(|newest| newest.value))
    }

    /// Returns the settings at and below `path` that have a value, in order of path.
    pub(crate) fn settings(&self, path: &str, node: Option<&str>) -> Result<Vec<SettingView>> {
        let path = path.trim_end_matches('/');
        let mut settings = Vec::new();
        self.for_each_pair(ROWS_PREFIX, |pair| {
            let Ok(setting) = serde_json::from_str::<SettingView>(&pair.value.unwrap_or_default()) else {
                warn(&format!("key {:?} doesn't hold a setting; hint: delete it with tiebeam kv delete", pair.key));
                return Ok(());
            };
            let rest = setting.path.strip_prefix(path);
            let is_below = rest.is_some_and(|rest| path.is_empty() || rest.is_empty() || rest.starts_with('/'));
            if is_below && setting.value.is_some() && (node.is_none() || setting.node.as_deref() == node) {
                settings.push(setting);
            }
            Ok(())
        })?;
        settings.sort_by(|a, b| a.path.cmp(&b.path));
        Ok(settings)
    }
}

/// Prints settings. The rows of a table pass through `present`.
fn show_settings(output: Output, settings: &[SettingView], present: fn(SettingView) -> SettingView) -> Result<()> {
    show(output, &["path", "node", "value", "version", "changed", "by"], settings, |setting| {
        let SettingView { path, node, version, value, by, at_ms } = present(setting.clone());
        [path, node.unwrap_or_default(), value.unwrap_or_default().to_string(), version.to_string(), time(at_ms), by]
    })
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
            Err(_) if text.trim_start().starts_with('{') => match parse_json::<Value>(text) {
                Ok(_) => Vec::new(),
                Err(error) => vec![format!("the value is kept as text, since it isn't JSON: {error}")],
            },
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
