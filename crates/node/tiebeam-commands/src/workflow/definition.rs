//! `tiebeam definition`: deploys, prints and removes definitions.

use std::io::Write as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail};
use tiebeam_api::binding::Bindings;
use tiebeam_api::operations::{DeployDefinition, GetDefinition, ListDefinitions, RemoveDefinition};
use tiebeam_net::input;
use tiebeam_workflow::binding::{resolve_references, substitute};
use tiebeam_workflow::{check_definition, placeholder_warnings, uses_bindings};

use super::binding::{Substitutions, bindings_of};
use crate::application::{apply_file, declares};
use crate::arguments::{file_name, read_file};
use crate::dependents::warn_of_dependents;
use crate::http::{Address, Node};
use crate::output::{Output, report_state, show, stdout, time, warn};
use crate::spec_file::application_hint;

/// The arguments of `tiebeam definition`.
#[derive(Debug, clap::Args)]
pub struct DefinitionArgs {
    #[command(flatten)]
    node: Address,
    /// A table for people, or JSON, one object a line.
    #[arg(long, global = true, value_enum, default_value_t = Output::Table)]
    output: Output,
    #[command(subcommand)]
    command: DefinitionCommand,
}

#[derive(Debug, clap::Subcommand)]
enum DefinitionCommand {
    /// Print the deployed definitions.
    #[command(after_help = "Example: tiebeam definition list")]
    List,
    /// Print the text of a definition.
    #[command(after_help = "Example: tiebeam definition show order --version 2")]
    Show {
        name: String,
        /// Its version; without it the newest.
        #[arg(long)]
        version: Option<u32>,
    },
    /// Deploy a definition in Amazon States Language, JSON or YAML, as the next version of its name.
    #[command(after_help = "Example: tiebeam definition apply order.asl.yaml")]
    Apply {
        /// The definition; `-` is standard input.
        file: PathBuf,
        /// Its name; without it the file's name up to the first dot.
        #[arg(long)]
        name: Option<String>,
        #[command(flatten)]
        substitutions: Substitutions,
    },
    /// Remove a definition, so that no further instance starts with it. Running instances continue.
    #[command(after_help = "Example: tiebeam definition delete order")]
    Delete { name: String },
}

pub(super) fn run(DefinitionArgs { node, output, command }: DefinitionArgs) -> Result<()> {
    let node = node.node()?;
    match command {
        DefinitionCommand::List => list(&node, output),
        DefinitionCommand::Show { name, version } => print(&node, output, &name, version),
        DefinitionCommand::Apply { file, name: None, substitutions }
            if substitutions.values().is_empty() && declares(&file, "definitions") =>
        {
            apply_file(&node, "definitions", file, output)
        }
        DefinitionCommand::Apply { file, name, substitutions } => deploy(&node, output, &file, name, &substitutions),
        DefinitionCommand::Delete { name } => {
            remove(&node, &name).and_then(|()| report_state(output, &name, "deleted"))
        }
    }
}

/// Validates a definition and deploys it. The check is local, so that errors can name the file.
pub(super) fn deploy(
    node: &Node,
    output: Output,
    file: &Path,
    name: Option<String>,
    set: &Substitutions,
) -> Result<()> {
    let shown = file_name(file);
    let name = match name {
        Some(name) => name,
        None => name_of(file).with_context(|| format!("{shown} has no name for the definition; hint: use --name"))?,
    };

    let source = input::text(&read_file(file)?).with_context(|| format!("{shown} can't be read"))?;
    let source = substitute(&source, &set.values());
    let mut bindings = if uses_bindings(&source) { bindings_of(node)? } else { Bindings::default() };
    let filled = substitute(&source, &bindings.substitutions);
    bindings.substitutions.extend(set.values());

    if let Err(problems) = check_definition(&filled, &bindings) {
        let lines: Vec<String> = problems.iter().map(|problem| format!("  {shown}:{problem}")).collect();
        bail!("definition {name:?} is refused{}:\n{}", application_hint(file), lines.join("\n"));
    }

    let source = resolve_references(&filled, &bindings.substitutions).unwrap_or(source);
    let deployed = node.send(DeployDefinition::new(name, source))?;
    for warning in placeholder_warnings(&filled) {
        warn(&format!("{shown}:{warning}"));
    }

    show(output, &["definition", "version", "new"], &[deployed], |deployed| {
        let is_new = if deployed.is_new { "yes" } else { "no, the text is the same" };
        [deployed.name.clone(), deployed.version.to_string(), is_new.to_owned()]
    })
}

/// Returns the default name of a definition: `order` for `flows/order.asl.json`.
fn name_of(file: &Path) -> Option<String> {
    let name = file.file_name()?.to_str()?.split('.').next()?;
    (!name.is_empty() && name != "-").then(|| name.to_owned())
}

pub(super) fn list(node: &Node, output: Output) -> Result<()> {
    let definitions = node.send(ListDefinitions::new())?;
    show(output, &["definition", "version", "deployed"], &definitions, |definition| {
        [definition.name.clone(), definition.version.to_string(), time(definition.deployed_ms)]
    })
}

pub(super) fn remove(node: &Node, name: &str) -> Result<()> {
    node.send(RemoveDefinition::new(name))?;
    warn_of_dependents(node, "definitions", name);
    Ok(())
}

/// Prints the text as it was deployed, or all that is known of it as JSON.
pub(super) fn print(node: &Node, output: Output, name: &str, version: Option<u32>) -> Result<()> {
    let definition = node.send(GetDefinition::new(name).version(version))?;
    let mut out = stdout();
    match output {
        Output::Table => out.write_all(definition.source.as_bytes())?,
        Output::Json => writeln!(out, "{}", serde_json::to_string(&definition)?)?,
    }
    Ok(())
}
