//! `tiebeam deploy`: applies, shows, scales and deletes deployments.

mod file;
mod wait;
mod watch;

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Result;
use clap::{Args, Subcommand};
use tiebeam_admin_client::ErrorKind;
use tiebeam_api::deployment::{AppliedView, DeploymentDetails, DeploymentView, LogLineView};
use tiebeam_api::operations::{
    ApplyDeployment, DeleteDeployment, GetDeployment, GetDeploymentLogs, ListDeployments, RollBackDeployment,
    ScaleDeployment, StoreModule,
};

use self::wait::{WaitArgs, pause};
pub use self::watch::Watch;
use crate::http::{self, Node};
use crate::output::{Output, printable, show, stdout, time};

/// How many lines `logs --follow` asks for at once.
const LINES_MAX: u32 = 1_000;

/// How often it asks while there are fewer.
const FOLLOW_INTERVAL: Duration = Duration::from_millis(500);

/// The arguments of `tiebeam deploy`.
#[derive(Debug, Args)]
pub struct DeployArgs {
    #[command(flatten)]
    node: http::Address,
    /// A table for people, or JSON, one object a line.
    #[arg(long, global = true, value_enum, default_value_t = Output::Table)]
    output: Output,
    #[command(subcommand)]
    command: DeployCommand,
}

#[derive(Debug, Subcommand)]
enum DeployCommand {
    /// Create or update a deployment, and wait until it runs. Status 1 if the new version was rolled back.
    #[command(after_help = "Example: tiebeam deploy apply resize.toml")]
    Apply {
        /// The deployment's file in TOML or JSON; - for standard input.
        file: PathBuf,
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Print all deployments.
    #[command(after_help = "Example: tiebeam deploy list")]
    List,
    /// Print a deployment's instances and versions, and why instances aren't placed.
    #[command(after_help = "Example: tiebeam deploy status resize")]
    Status {
        /// The deployment.
        name: String,
    },
    /// Set the number of instances, and wait until they run.
    #[command(after_help = "Example: tiebeam deploy scale resize 5")]
    Scale {
        /// The deployment.
        name: String,
        /// The number of instances.
        count: u32,
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Print the last lines that the instances have written.
    #[command(after_help = "Example: tiebeam deploy logs resize --follow")]
    Logs(LogsArgs),
    /// Return to an earlier version, and wait until it runs.
    #[command(after_help = "Example: tiebeam deploy roll-back resize 3")]
    RollBack {
        /// The deployment.
        name: String,
        /// The version. Default: the last one before that was healthy.
        version: Option<u64>,
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Delete a deployment, and wait until its instances have stopped.
    #[command(after_help = "Example: tiebeam deploy delete resize")]
    Delete {
        /// The deployment.
        name: String,
        #[command(flatten)]
        wait: WaitArgs,
    },
}

#[derive(Debug, Args)]
struct LogsArgs {
    /// The deployment.
    name: String,
    /// Only the instance with this number.
    #[arg(long)]
    instance: Option<u32>,
    /// How many of the last lines are printed, at most 1,000.
    #[arg(long, default_value_t = 100)]
    limit: u32,
    /// Go on printing new lines.
    #[arg(long)]
    follow: bool,
}

/// Runs `tiebeam deploy`.
pub fn run(args: DeployArgs) -> Result<ExitCode> {
    http::exit_code(execute(&args.node.node()?, args.command, args.output))
}

fn execute(node: &Node, command: DeployCommand, output: Output) -> Result<()> {
    let (applied, name, wait) = match command {
        DeployCommand::List => return show_deployments(output, &node.send(ListDeployments::new())?),
        DeployCommand::Status { name } => return show_details(output, &node.send(GetDeployment::new(name))?),
        DeployCommand::Logs(args) => return logs(node, &args, output),
        DeployCommand::Delete { name, wait } => return delete(node, &name, wait, output),
        DeployCommand::Apply { file, wait } => {
            let (applied, name) = apply(node, &file)?;
            (applied, name, wait)
        }
        DeployCommand::Scale { name, count, wait } => (node.send(ScaleDeployment::new(&name, count))?, name, wait),
        DeployCommand::RollBack { name, version, wait } => {
            (node.send(RollBackDeployment::new(&name).version(version))?, name, wait)
        }
    };
    let version = applied.version;
    let state = match wait.no_wait {
        true => "is stored; tiebeam deploy status shows the progress".to_owned(),
        false => match node.wait_for_version(&name, version, wait.timeout)?.healthy {
            1 => "runs with 1 instance".to_owned(),
            healthy => format!("runs with {healthy} instances"),
        },
    };
    let unchanged = if applied.changed { "" } else { " is unchanged" };
    match output {
        Output::Json => Ok(writeln!(stdout(), "{}", serde_json::to_string(&applied)?)?),
        Output::Table => Ok(writeln!(stdout(), "{name}{unchanged}: version {version} {state}")?),
    }
}

/// Stores a file with its module, and returns the name of its deployment too.
fn apply(node: &Node, file: &Path) -> Result<(AppliedView, String)> {
    let (spec, module) = file::read(file)?;
    let name = spec.name.clone();
    if let Some(module) = module {
        node.send(StoreModule::new(&name, module))?;
    }
    Ok((node.send(ApplyDeployment::new(spec))?, name))
}

fn delete(node: &Node, name: &str, wait: WaitArgs, output: Output) -> Result<()> {
    node.send(DeleteDeployment::new(name))?;
    if !wait.no_wait {
        node.wait_for_deletion(name, wait.timeout)?;
    }
    Ok(writeln!(stdout(), "{}", describe_deletion(name, wait, output))?)
}

fn describe_deletion(name: &str, wait: WaitArgs, output: Output) -> String {
    match output {
        Output::Json if wait.no_wait => serde_json::json!({ "deleting": name }).to_string(),
        Output::Json => serde_json::json!({ "deleted": name }).to_string(),
        Output::Table if wait.no_wait => format!("{name} is being deleted"),
        Output::Table => format!("{name} is deleted"),
    }
}

fn logs(node: &Node, args: &LogsArgs, output: Output) -> Result<()> {
    let request = GetDeploymentLogs::new(&args.name).instance(args.instance);
    let (mut page, mut warned) = (node.send(request.clone().limit(args.limit))?, Vec::new());
    loop {
        for line in &page.lines {
            let LogLineView { node, instance, version, text, .. } = line;
            let line = match output {
                Output::Json => serde_json::to_string(line)?,
                Output::Table => printable(&format!("{} {node} #{instance} v{version}: {text}", time(line.at_ms))),
            };
            writeln!(stdout(), "{line}")?;
        }
        for reason in page.unreachable.iter().filter(|reason| !warned.contains(*reason)) {
            writeln!(std::io::stderr(), "warning: {}", printable(reason))?;
        }
        warned.clone_from(&page.unreachable);
        if !args.follow {
            return Ok(());
        }
        if page.lines.len() < LINES_MAX as usize {
            pause(FOLLOW_INTERVAL);
        }
        match node.try_send(request.clone().after(&page.next).limit(LINES_MAX)) {
            Ok(next) => page = next,
            Err((ErrorKind::Unavailable, error)) => (page.lines, page.unreachable) = (vec![], vec![error.to_string()]),
            Err((_, error)) => return Err(error),
        }
    }
}

fn show_deployments(output: Output, deployments: &[DeploymentView]) -> Result<()> {
    show(output, &["name", "runs", "version", "state", "healthy", "count", "waiting for"], deployments, |of| {
        let (version, state, healthy) =
            (of.version.to_string(), of.state.to_string(), format!("{} of {}", of.healthy, of.desired));
        [of.name.clone(), of.runs.clone(), version, state, healthy, of.scaling.clone(), of.waiting_for.clone()]
    })
}

fn show_details(output: Output, details: &DeploymentDetails) -> Result<()> {
    if output == Output::Json {
        return Ok(writeln!(stdout(), "{}", serde_json::to_string(details)?)?);
    }
    let DeploymentView { name, runs, version, state, healthy, desired, scaling, .. } = &details.deployment;
    let mut lines = vec![
        format!("{name} is {state}: {healthy} of {desired} instances are healthy"),
        format!("version {version}: {runs}; count: {scaling}"),
    ];
    let failed = details.deployment.rolled_back.iter();
    lines.extend(failed.map(|failed| format!("version {} has failed: {}", failed.version, failed.reason)));
    lines.extend(details.unplaced.iter().map(|of| format!("{} not placed: {}", of.instances, of.reason)));
    if details.unplaced.is_empty() && !details.deployment.waiting_for.is_empty() {
        lines.push(format!("waiting: {}", details.deployment.waiting_for));
    }
    lines.iter().try_for_each(|line| writeln!(stdout(), "{}", printable(line)))?;
    if !details.instances.is_empty() {
        writeln!(stdout())?;
        show(output, &["instance", "version", "node", "state", "restarts", "reason"], &details.instances, |of| {
            let (instance, version) = (of.instance.to_string(), of.version.to_string());
            [instance, version, of.node.clone(), of.state.clone(), of.restarts.to_string(), of.reason.clone()]
        })?;
    }
    writeln!(stdout())?;
    show(output, &["version", "runs", "applied", "by"], &details.versions, |of| {
        [of.version.to_string(), of.runs.clone(), time(of.at_ms), of.by.clone()]
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deployment_is_called_deleted_only_after_the_wait() {
        let json = |no_wait| describe_deletion("a", WaitArgs { no_wait, timeout: Duration::ZERO }, Output::Json);
        assert_eq!([json(true), json(false)], [r#"{"deleting":"a"}"#, r#"{"deleted":"a"}"#]);
    }
}
