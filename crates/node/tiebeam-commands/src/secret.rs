//! `tiebeam secret`: the settings below `tiebeam/secrets/`, by their short names.

use std::io::IsTerminal as _;
use std::path::Path;
use std::process::ExitCode;

use anyhow::{Context as _, Result, anyhow, ensure};
use clap::{Args, Subcommand};
use serde::Serialize;
use serde_json::{Value, json};
use tiebeam_api::operations::{GetCaller, ListSettingVersions, RemoveSetting, SetSetting};
use tiebeam_api::{SECRETS_PREFIX, SettingView};

use crate::arguments::read_file;
use crate::dependents::warn_of_dependents;
use crate::http::{self, Node};
use crate::output::{Output, printable, report, report_state, show, time};

/// The arguments of `tiebeam secret`.
#[derive(Debug, Args)]
pub struct SecretArgs {
    #[command(flatten)]
    node: http::Address,
    /// A table for people, or JSON, one object a line.
    #[arg(long, global = true, value_enum, default_value_t = Output::Table)]
    output: Output,
    #[command(subcommand)]
    command: SecretCommand,
}

#[derive(Debug, Subcommand)]
enum SecretCommand {
    /// Store a text as a secret, and print the path by which files name it.
    #[command(after_help = "Example: tiebeam secret set shop/api-key < api-key.txt", visible_alias = "create")]
    Set {
        /// The name, such as shop/api-key, or the whole path.
        #[arg(value_name = "NAME", value_parser = path)]
        path: String,
        /// The value. Default: standard input, without its last line ending; other users can't see that.
        value: Option<String>,
    },
    /// Print the paths of all secrets, without their values.
    #[command(after_help = "Example: tiebeam secret list")]
    List,
    /// Print the value of a secret.
    #[command(after_help = "Example: tiebeam secret show shop/api-key", visible_alias = "get")]
    Show {
        /// The name, such as shop/api-key, or the whole path.
        #[arg(value_name = "NAME", value_parser = path)]
        path: String,
    },
    /// Remove a secret. Its earlier versions are kept, as those of other settings are.
    #[command(after_help = "Example: tiebeam secret delete shop/api-key")]
    Delete {
        /// The name, such as shop/api-key, or the whole path.
        #[arg(value_name = "NAME", value_parser = path)]
        path: String,
    },
}

/// A secret without its value.
#[derive(Serialize)]
struct Listed {
    path: String,
    node: Option<String>,
    version: u64,
    at_ms: i64,
    by: String,
}

/// Runs `tiebeam secret`.
pub fn run(SecretArgs { node, output, command }: SecretArgs) -> Result<ExitCode> {
    let node = node.node()?;
    http::exit_code(match command {
        SecretCommand::Set { path, value } => set(&node, &path, value, output),
        SecretCommand::List => list(&node, output),
        SecretCommand::Show { path } => print(&node, &path, output),
        SecretCommand::Delete { path } => delete(&node, &path, output),
    })
}

fn path(name: &str) -> Result<String> {
    let name = name.strip_prefix(SECRETS_PREFIX).unwrap_or(name);
    ensure!(!name.is_empty(), "expected a name such as shop/api-key");
    Ok(format!("{SECRETS_PREFIX}{name}"))
}

fn set(node: &Node, path: &str, value: Option<String>, output: Output) -> Result<()> {
    let value = match value.filter(|value| value != "-") {
        Some(value) => value,
        None => read_value()?,
    };
    ensure!(!value.is_empty(), "the value of {path} is empty, so nothing is stored; hint: check its variable or file");

    let version = node.send(SetSetting::new(path, Value::String(value)))?.version;
    report(output, &json!({ "path": path, "version": version }), &format!("{path}: version {version} is stored"))
}

fn read_value() -> Result<String> {
    ensure!(!std::io::stdin().is_terminal(), "the value is missing; hint: pipe it in, or add it after the name");
    let text = String::from_utf8(read_file(Path::new("-"))?)
        .map_err(|_| anyhow!("standard input isn't text in UTF-8; hint: encode it, for example with base64"))?;
    let line = text.strip_suffix("\r\n").or_else(|| text.strip_suffix('\n'));
    Ok(line.unwrap_or(&text).to_owned())
}

fn list(node: &Node, output: Output) -> Result<()> {
    // The list of another role would be empty, as if there were no secrets.
    let caller = node.send(GetCaller::new())?;
    ensure!(caller.role == "administrator", "secrets need the role administrator, and {} lacks it", caller.name);

    let without_value = |SettingView { path, node, version, at_ms, by, .. }| Listed { path, node, version, at_ms, by };
    let secrets: Vec<Listed> = node.settings(SECRETS_PREFIX, None)?.into_iter().map(without_value).collect();
    show(output, &["path", "node", "version", "changed", "by"], &secrets, |secret| {
        let node = secret.node.clone().unwrap_or_default();
        [secret.path.clone(), node, secret.version.to_string(), time(secret.at_ms), secret.by.clone()]
    })
}

fn print(node: &Node, path: &str, output: Output) -> Result<()> {
    let value = value_of(node, path)?;
    let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    report(output, &json!({ "path": path, "value": value }), &text)
}

fn delete(node: &Node, path: &str, output: Output) -> Result<()> {
    // Removing a setting that doesn't exist would succeed, and hide a typing error.
    value_of(node, path)?;
    node.send(RemoveSetting::new(path))?;
    warn_of_dependents(node, "secrets", path);
    report_state(output, path, "deleted")
}

fn value_of(node: &Node, path: &str) -> Result<Value> {
    let newest = node.send(ListSettingVersions::new(path))?.into_iter().next();
    let value = newest.and_then(|newest| newest.value);
    value.with_context(|| format!("there is no secret {}; hint: tiebeam secret list", printable(path)))
}
