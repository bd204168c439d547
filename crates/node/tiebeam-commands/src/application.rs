//! `tiebeam apply`, `diff` and `export`: an application as files.
//!
//! The command reads the files and remembers their lines. The node knows the kinds, so it checks the specs and makes
//! the plan. The command then sends the changes one by one.

mod changes;
mod difference;
mod document;
mod export;
mod files;
mod lines;
mod rollouts;
mod search;
mod single;
#[cfg(test)]
mod tests;
mod variables;

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Result, ensure};
use clap::Args;
use tiebeam_api::declared::Plan;
use tiebeam_api::operations::{GetCluster, PlanResources};

use self::files::Application;
use self::rollouts::Rollouts;
use self::variables::VariableArgs;
use crate::arguments;
use crate::http::{self, Node};
use crate::output::{Output, printable};

/// The exit status of `tiebeam diff` if the cluster differs. The lower ones stand for errors.
const DIFFERS: u8 = 4;

/// How long the command waits for the name of the cluster. The answer also waits for nodes that are silent.
const NAME_TIMEOUT: Duration = Duration::from_secs(5);

/// The arguments of `tiebeam apply`.
#[derive(Debug, Args)]
pub struct ApplyArgs {
    #[command(flatten)]
    files: KindArgs,
    #[command(flatten)]
    ownership: Ownership,
    /// Allow changes that destroy data, such as pruning a topic or shortening its retention.
    #[arg(long)]
    delete_data: bool,
    /// Wait until the deployments run, and fail with the last lines of one that is rolled back.
    #[arg(long)]
    wait: bool,
    /// Stop waiting after this time, with status 1. The roll-outs go on. Default: 10m each, plus pulls and downloads.
    #[arg(long, value_parser = arguments::duration, requires = "wait")]
    timeout: Option<Duration>,
    #[command(flatten)]
    node: http::Address,
    /// A table for people, or JSON, one object a line.
    #[arg(long, global = true, value_enum, default_value_t = Output::Table)]
    output: Output,
}

/// The arguments of `tiebeam diff`.
#[derive(Debug, Args)]
pub struct DiffArgs {
    #[command(flatten)]
    files: KindArgs,
    #[command(flatten)]
    ownership: Ownership,
    /// Also print the values of environment variables, arguments, headers and whole URLs.
    #[arg(long)]
    show_secrets: bool,
    #[command(flatten)]
    node: http::Address,
    /// A table for people, or JSON, one object a line.
    #[arg(long, global = true, value_enum, default_value_t = Output::Table)]
    output: Output,
}

/// The arguments of `tiebeam export`.
#[derive(Debug, Args)]
pub struct ExportArgs {
    /// A directory that is missing or empty.
    directory: PathBuf,
    /// Only the resources that this application owns.
    #[arg(long)]
    application: Option<String>,
    /// Only the resources of these kinds, such as topics,queues.
    #[arg(long, value_delimiter = ',')]
    kind: Vec<String>,
    #[command(flatten)]
    node: http::Address,
    /// A table for people, or JSON, one object a line.
    #[arg(long, global = true, value_enum, default_value_t = Output::Table)]
    output: Output,
}

#[derive(Debug, Args)]
pub(crate) struct KindArgs {
    /// Files, directories with tiebeam.toml and *.tiebeam.toml, or - for standard input. A file may also have a single
    /// deployment, route, bridge, schedule or model.
    #[arg(required = true, value_name = "PATH")]
    paths: Vec<PathBuf>,
    #[command(flatten)]
    variables: VariableArgs,
}

#[derive(Clone, Copy, Debug, Default, Args)]
struct Ownership {
    /// Delete the resources that this application has created and no longer declares.
    #[arg(long)]
    prune: bool,
    /// Make this application the owner of the declared resources that already exist.
    #[arg(long)]
    adopt: bool,
}

/// Runs `tiebeam apply`.
pub fn apply(args: ApplyArgs) -> Result<ExitCode> {
    let application = Application::read(&args.files.paths, &args.files.variables)?;
    let node = args.node.node()?;
    http::exit_code(plan(&node, &application, args.ownership).and_then(|plan| {
        name_cluster(&node, "applying to");
        if !args.delete_data {
            check_keeps_data(&plan)?;
        }

        let rollouts = args.wait.then(|| Rollouts::before_changes(&node, &application)).transpose()?;
        changes::make(&node, application, &plan, args.output)?;
        match rollouts {
            Some(rollouts) => rollouts.wait(&node, args.timeout),
            None => rollouts::note_unfinished(&plan),
        }
    }))
}

/// Runs `tiebeam diff`.
pub fn diff(args: DiffArgs) -> Result<ExitCode> {
    let application = Application::read(&args.files.paths, &args.files.variables)?;
    let node = args.node.node()?;
    let plan = match plan(&node, &application, args.ownership) {
        Ok(plan) => plan,
        Err(error) => return http::exit_code(Err(error)),
    };

    name_cluster(&node, "comparing with");
    for change in &plan.changes {
        let mut differences = difference::of(change);
        if !args.show_secrets {
            differences.iter_mut().for_each(difference::Difference::mask);
        }
        difference::print(change, &differences, args.output)?;
    }
    difference::print_summary(&plan, "to change", args.output)?;
    Ok(if plan.changes.is_empty() { ExitCode::SUCCESS } else { ExitCode::from(DIFFERS) })
}

/// Runs `tiebeam export`.
pub fn export(args: ExportArgs) -> Result<ExitCode> {
    let node = args.node.node()?;
    http::exit_code(export::write(&node, &args.directory, args.application.as_deref(), args.kind, args.output))
}

/// Applies files that declare only resources of `kind`.
pub(crate) fn apply_kind(node: &Node, kind: &str, args: KindArgs, output: Output) -> Result<()> {
    let application = Application::read(&args.paths, &args.variables)?;
    let reason = format!("this command applies only {kind}; hint: tiebeam apply");
    let others = application.resources.keys().filter(|id| id.kind != kind);
    files::report(others.map(|id| application.locate(id, &reason)).collect())?;
    let plan = plan(node, &application, Ownership::default())?;
    check_keeps_data(&plan)?;
    changes::make(node, application, &plan, output)
}

/// Returns whether a file has a table of resources of this kind, instead of the spec of one resource.
pub(crate) fn declares(file: &Path, kind: &str) -> bool {
    // A pipe can be read only once.
    file.is_file()
        && crate::spec_file::read(file, kind, crate::spec_file::json).is_ok_and(|content| content[kind].is_object())
}

/// As [`apply_kind`], for one file with the defaults of its variables.
pub(crate) fn apply_file(node: &Node, kind: &str, file: PathBuf, output: Output) -> Result<()> {
    apply_kind(node, kind, KindArgs { paths: vec![file], variables: VariableArgs::default() }, output)
}

/// Returns a plan that has no errors.
fn plan(node: &Node, application: &Application, ownership: Ownership) -> Result<Plan> {
    let request = PlanResources::new(application.declared())
        .application(application.name.clone())
        .prune(ownership.prune)
        .adopt(ownership.adopt);
    let plan = changes::retry(changes::BUSY, || node.try_send(request.clone()))?;
    files::report(plan.errors.iter().map(|error| application.locate(&error.id, &error.message)).collect())?;
    Ok(plan)
}

/// Says on standard error which cluster is meant, since a context or a variable may have chosen it.
fn name_cluster(node: &Node, activity: &str) {
    let cluster = match node.clone().timeout(NAME_TIMEOUT).send(GetCluster::new()) {
        Ok(view) => format!("cluster {}", view.cluster),
        Err(_) => "the cluster".to_owned(),
    };
    // A closed standard error must not prevent the changes.
    let _ = writeln!(std::io::stderr(), "{}", printable(&format!("{activity} {cluster} at {}", node.name())));
}

fn check_keeps_data(plan: &Plan) -> Result<()> {
    let ids: Vec<String> = plan.changes.iter().filter(|it| it.deletes_data).map(|it| it.id.to_string()).collect();
    ensure!(
        ids.is_empty(),
        "nothing is changed, since this would destroy data of {}; hint: tiebeam apply --delete-data",
        ids.join(", ")
    );
    Ok(())
}
