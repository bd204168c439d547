//! `tiebeam context`: stores the addresses and credentials of clusters, and selects the one that commands ask.

mod file;

use std::path::PathBuf;

use anyhow::{Context as _, Result, ensure};
use clap::{Args, Subcommand};
use serde::Serialize;
use serde_json::json;
use tiebeam_api::MASK;
use tiebeam_net::input;

pub use self::file::Context;
use self::file::Contexts;
pub(crate) use self::file::LOCAL;
use crate::arguments::read_file;
use crate::output::{Output, report, show, warn};

/// The arguments of `tiebeam context`.
#[derive(Debug, Args)]
pub struct ContextArgs {
    /// A table for people, or JSON, one object a line.
    #[arg(long, global = true, value_enum, default_value_t = Output::Table)]
    output: Output,
    #[command(subcommand)]
    command: ContextCommand,
}

#[derive(Debug, Subcommand)]
enum ContextCommand {
    /// Print all contexts, and mark the current one.
    #[command(after_help = "Example: tiebeam context list")]
    List,
    /// Print one context, without its token.
    #[command(after_help = "Example: tiebeam context show production")]
    Show {
        /// The context. Default: the current one.
        name: Option<String>,
    },
    /// Create a context, or change the named parts of one.
    #[command(
        after_help = "Example: tiebeam context set production https://core-1:4000 https://core-2:4000 --token-file -"
    )]
    Set(Change),
    /// Make a context the current one. The built-in context local is the cluster of tiebeam dev.
    #[command(after_help = "Example: tiebeam context use production")]
    Use { name: String },
    /// Delete a context with its token.
    #[command(after_help = "Example: tiebeam context delete production")]
    Delete { name: String },
}

#[derive(Debug, Args)]
struct Change {
    /// Its name: letters, digits, dots, hyphens and underscores.
    name: String,
    /// The HTTP addresses of some nodes, in the order in which commands prefer them.
    #[arg(value_name = "ADDRESS", value_delimiter = ',')]
    addresses: Vec<String>,
    /// Store the token in this file, or in standard input for -.
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// Allow sending the token unencrypted to another machine.
    #[arg(long)]
    token_without_tls: bool,
    /// Trust the certificate authorities in this file beside those of the system.
    #[arg(long, value_name = "FILE")]
    ca: Option<PathBuf>,
    /// Expect this name in the certificates of the nodes.
    #[arg(long, value_name = "NAME")]
    tls_server_name: Option<String>,
    /// Sign in with this certificate. The addresses are then those at which the nodes listen for other nodes.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["token_file", "token_without_tls", "ca", "tls_server_name"])]
    identity: Option<PathBuf>,
}

/// A context as it is printed.
#[derive(Serialize)]
struct Row<'a> {
    name: &'a str,
    current: bool,
    #[serde(flatten)]
    context: Context,
}

/// Returns the context with this name.
pub fn named(name: &str) -> Result<Context> {
    load()?.get(name)
}

/// Returns the name of the context for a command line that names no cluster; none if `TIEBEAM_NODE` names one.
pub fn current() -> Result<Option<String>> {
    if variable("TIEBEAM_NODE").is_some() {
        return Ok(None);
    }
    if let Some(name) = variable("TIEBEAM_CONTEXT") {
        return Ok(Some(name));
    }
    Ok(Some(load()?.current.unwrap_or_else(|| LOCAL.to_owned())))
}

/// Runs `tiebeam context`.
pub fn run(ContextArgs { output, command }: ContextArgs) -> Result<()> {
    let (name, state) = match command {
        ContextCommand::List => {
            let names: Vec<String> = std::iter::once(LOCAL.to_owned()).chain(load()?.contexts.into_keys()).collect();
            return print(output, &names);
        }
        ContextCommand::Show { name } => {
            let current = current()?;
            return print(output, &[name.or(current).context("no context is in use, since TIEBEAM_NODE is set")?]);
        }
        ContextCommand::Set(change) => {
            let name = change.name.clone();
            set(change).with_context(|| format!("context {name:?} isn't stored"))?;
            (name, "stored")
        }
        ContextCommand::Use { name } => select(&name).map(|()| (name, "current"))?,
        ContextCommand::Delete { name } => delete(&name).map(|()| (name, "deleted"))?,
    };

    report(output, &json!({ state: name }), &format!("context {name} is {state}"))
}

fn set(change: Change) -> Result<()> {
    let Change { name, addresses, token_file, token_without_tls, ca, tls_server_name, identity } = change;
    let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte));
    ensure!(is_plain && !name.is_empty(), "a name consists of letters, digits, dots, hyphens and underscores");
    ensure!(name != LOCAL, "it is built in; hint: choose another name");

    let token = token_file.as_deref().map(read_file).transpose()?;
    Contexts::update(&path()?, |all| {
        let context = all.contexts.entry(name).or_default();
        if !addresses.is_empty() {
            context.addresses = addresses;
        }

        if let Some(token) = token {
            let token = input::value(&input::text(&token)?).to_owned();
            ensure!(!token.is_empty(), "file of --token-file is empty");
            context.token = Some(token);
        }
        context.token_without_tls |= token_without_tls;

        if let Some(ca) = ca {
            context.ca = Some(std::path::absolute(ca)?);
        }
        if tls_server_name.is_some() {
            context.tls_server_name = tls_server_name;
        }
        if let Some(identity) = identity {
            context.identity = Some(std::path::absolute(identity)?);
        }

        context.check()
    })
}

fn select(name: &str) -> Result<()> {
    Contexts::update(&path()?, |all| {
        all.get(name)?;
        all.current = Some(name.to_owned());
        Ok(())
    })?;
    for other in ["TIEBEAM_NODE", "TIEBEAM_CONTEXT"].into_iter().filter(|other| variable(other).is_some()) {
        warn(&format!("{other} is set, and commands follow it instead; hint: unset {other}"));
    }
    Ok(())
}

fn delete(name: &str) -> Result<()> {
    ensure!(name != LOCAL, "context {LOCAL} is built in, and can't be deleted");
    Contexts::update(&path()?, |all| {
        all.get(name)?;
        all.contexts.remove(name);
        if all.current.as_deref() == Some(name) {
            all.current = None;
        }
        Ok(())
    })
}

fn print(output: Output, names: &[String]) -> Result<()> {
    let all = load()?;
    let current = current()?;
    let mut rows = Vec::new();
    for name in names {
        let mut context = all.get(name)?;
        context.token = context.token.map(|_| MASK.to_owned());
        rows.push(Row { name, current: current.as_ref() == Some(name), context });
    }

    show(
        output,
        &["context", "current", "addresses", "signs in with", "ca"],
        &rows,
        |Row { name, current, context }| {
            let credential = match (&context.identity, &context.token) {
                (Some(identity), _) => identity.display().to_string(),
                (None, Some(_)) => "a token".to_owned(),
                (None, None) => String::new(),
            };
            let mark = if *current { "*" } else { "" };
            let ca = context.ca.as_ref().map(|ca| ca.display().to_string()).unwrap_or_default();
            [(*name).to_owned(), mark.to_owned(), context.addresses.join(", "), credential, ca]
        },
    )
}

/// Reads the user's contexts. A user without a home directory has none.
fn load() -> Result<Contexts> {
    path().map_or_else(|_| Ok(Contexts::default()), |path| Contexts::read(&path))
}

fn path() -> Result<PathBuf> {
    let dir = match variable("XDG_CONFIG_HOME") {
        Some(dir) => PathBuf::from(dir),
        None => PathBuf::from(variable("HOME").context("neither HOME nor XDG_CONFIG_HOME is set")?).join(".config"),
    };
    Ok(dir.join("tiebeam/contexts.toml"))
}

/// Returns a variable of the environment. An empty one counts as missing.
fn variable(name: &str) -> Option<String> {
    let value = input::value(&std::env::var(name).ok()?).to_owned();
    (!value.is_empty()).then_some(value)
}
