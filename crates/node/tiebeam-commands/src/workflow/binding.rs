//! Changes and prints the bindings of a cluster, and reads the values of placeholders.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::path::Path;

use anyhow::{Result, anyhow, ensure};
use tiebeam_admin_client::ErrorKind;
use tiebeam_api::binding::{Bindings, Connection, ConnectionAuth};
use tiebeam_api::operations::{ApplyBindings, DeleteBinding, GetBindings};
use tiebeam_workflow::binding::is_placeholder_name;

use crate::dependents::warn_of_dependents;
use crate::http::{Address, Node};
use crate::output::{Output, cells, report_state, stdout, table};
use crate::spec_file;

/// The arguments of `tiebeam binding`.
#[derive(Debug, clap::Args)]
pub struct BindingArgs {
    #[command(flatten)]
    node: Address,
    /// A table for people, or JSON, one object a line.
    #[arg(long, global = true, value_enum, default_value_t = Output::Table)]
    output: Output,
    #[command(subcommand)]
    command: BindingCommand,
}

#[derive(Debug, clap::Subcommand)]
enum BindingCommand {
    /// Print the bindings, connections and substitutions.
    #[command(after_help = "Example: tiebeam binding list")]
    List,
    /// Print a binding, a connection or a substitution.
    #[command(after_help = "Example: tiebeam binding show lambda:invoke:resize --output json")]
    Show {
        /// The pattern of a binding, or the name of a connection or a substitution.
        name: String,
    },
    /// Add or change the bindings, connections and substitutions in a file.
    #[command(after_help = "Example: tiebeam binding apply bindings.toml")]
    Apply(BindArgs),
    /// Remove a binding, a connection or a substitution.
    #[command(after_help = "Example: tiebeam binding delete lambda:invoke:resize")]
    Delete {
        /// The pattern of a binding, or the name of a connection or a substitution.
        name: String,
    },
}

pub(super) fn run(BindingArgs { node, output, command }: BindingArgs) -> Result<()> {
    let node = node.node()?;
    match command {
        BindingCommand::List => list(&node, output),
        BindingCommand::Show { name } => show(&node, output, &name),
        BindingCommand::Apply(args) => bind(&node, output, &args),
        BindingCommand::Delete { name } => delete(&node, &name).and_then(|()| report_state(output, &name, "deleted")),
    }
}

/// The values of placeholders on a command line.
#[derive(Debug, clap::Args)]
pub(crate) struct Substitutions {
    /// Replace ${NAME} in the definition by VALUE, in preference to a substitution of the cluster.
    #[arg(long, value_name = "NAME=VALUE", value_parser = substitution)]
    set: Vec<(String, String)>,
}

impl Substitutions {
    pub(crate) fn values(&self) -> BTreeMap<String, String> {
        self.set.iter().cloned().collect()
    }
}

fn substitution(text: &str) -> Result<(String, String)> {
    let pair = text.split_once('=').filter(|(name, _)| is_placeholder_name(name));
    let (name, value) = pair.ok_or_else(|| anyhow!("expected NAME=VALUE for ${{NAME}}"))?;
    Ok((name.to_owned(), value.to_owned()))
}

/// Reads a file of bindings, in TOML or JSON.
pub(crate) fn read(file: &Path) -> Result<Bindings> {
    spec_file::read(file, "file of bindings", |bytes| {
        serde_path_to_error::deserialize(spec_file::json(bytes)?).map_err(|error| anyhow!("{error}"))
    })
}

/// Returns the bindings of a cluster. A node of an older release doesn't know the operation, and has none.
pub(crate) fn bindings_of(node: &Node) -> Result<Bindings> {
    match node.try_send(GetBindings::new()) {
        Err((ErrorKind::NotFound, _)) => Ok(Bindings::default()),
        result => result.map_err(|(_, error)| error),
    }
}

/// The arguments of `tiebeam workflow bind`.
#[derive(Debug, clap::Args)]
pub(super) struct BindArgs {
    /// Bindings, connections and substitutions, in TOML or JSON; `-` is standard input.
    file: std::path::PathBuf,
    /// Remove all entries that the file doesn't have.
    #[arg(long)]
    replace: bool,
}

pub(super) fn bind(node: &Node, output: Output, args: &BindArgs) -> Result<()> {
    print(output, &node.send(ApplyBindings::new(read(&args.file)?).replace(args.replace.then_some(true)))?)
}

pub(super) fn list(node: &Node, output: Output) -> Result<()> {
    let all = node.send(GetBindings::new())?;
    crate::resource::warn_of_unreadable(node, "bindings");
    print(output, &all)
}

fn show(node: &Node, output: Output, name: &str) -> Result<()> {
    let mut all = node.send(GetBindings::new())?;
    all.bindings.retain(|other, _| other == name);
    all.connections.retain(|other, _| other == name);
    all.substitutions.retain(|other, _| other == name);
    ensure!(all != Bindings::default(), "there is no binding, connection or substitution {name:?}");
    print(output, &all)
}

pub(super) fn delete(node: &Node, name: &str) -> Result<()> {
    // A definition refers to a binding only while that exists.
    for kind in ["bindings", "connections"] {
        warn_of_dependents(node, kind, name);
    }
    node.send(DeleteBinding::new(name))
}

fn print(output: Output, all: &Bindings) -> Result<()> {
    if output == Output::Json {
        return Ok(writeln!(stdout(), "{}", serde_json::to_string(all)?)?);
    }
    let mut rows = table(&["kind", "name", "value"]);
    for (pattern, binding) in &all.bindings {
        let connection = binding.connection.as_ref().map(|name| format!(", connection {name}")).unwrap_or_default();
        rows.add_row(cells(["binding", pattern, &format!("{}{connection}", binding.to)]));
    }
    for (name, connection) in &all.connections {
        rows.add_row(cells(["connection", name, &describe(connection)]));
    }
    for (name, value) in &all.substitutions {
        rows.add_row(cells(["substitution", name, value]));
    }
    Ok(writeln!(stdout(), "{rows}")?)
}

fn describe(connection: &Connection) -> String {
    let auth = connection.auth.as_ref().map(|auth| match auth {
        ConnectionAuth::Basic { user, .. } => format!("user {user}"),
        ConnectionAuth::Oauth { client_id, .. } => format!("OAuth client {client_id}"),
        ConnectionAuth::SessionKey { .. } => "session key".to_owned(),
        ConnectionAuth::AwsEnvironment => "AWS environment".to_owned(),
        _ => "access key".to_owned(),
    });
    let secrets = connection.secrets.keys().chain(connection.query_secrets.keys()).map(|name| format!("secret {name}"));
    let hosts = connection.hosts.iter().map(|host| format!("host {host}"));
    auth.into_iter().chain(secrets).chain(hosts).collect::<Vec<_>>().join(", ")
}
