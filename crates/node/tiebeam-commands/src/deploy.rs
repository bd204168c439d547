//! `tiebeam deploy`: applies, shows, scales and deletes deployments.

pub(crate) mod file;
mod roll_back;
mod runs;
pub(crate) mod wait;
mod watch;

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, Result};
use clap::{Args, Subcommand};
use tiebeam_admin_client::ErrorKind;
use tiebeam_api::deployment::{AppliedView, DeploymentDetails, DeploymentView, HostView, LogLineView};
use tiebeam_api::node_name::{NamedNode, find_node};
use tiebeam_api::operations::{
    ApplyServiceSpec, DeleteDeployment, GetCommandRun, GetDeployment, GetDeploymentLogs, ListDeploymentAddresses,
    ListDeployments, ListHosts, ReleaseInstances, RestartDeployment, RollBackDeployment, ScaleDeployment,
};

pub use self::roll_back::{RollBackArgs, roll_back};
use self::runs::RunArgs;
use self::wait::{WaitArgs, pause};
pub use self::watch::Watch;
use crate::application::{apply_file, declares};
use crate::dependents::warn_of_dependents;
use crate::http::{self, Node};
use crate::output::{Output, printable, show, stdout, time};

/// How many lines `logs --follow` asks for at once.
pub(crate) const LINES_MAX: u32 = 1_000;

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
    /// Create or update a deployment, and wait until it runs. Status 1 if the new version was rolled back. With a file
    /// from tiebeam export, the command doesn't wait.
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
    #[command(visible_alias = "show")]
    Status {
        /// The deployment's name. Without it, all deployments are listed.
        name: Option<String>,
    },
    /// Set the number of instances, and wait until they run.
    #[command(after_help = "Example: tiebeam deploy scale resize 5")]
    Scale {
        /// The deployment's name, as `tiebeam deploy list` prints it.
        name: String,
        /// The number of instances.
        count: u32,
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Print the last lines that the instances have written.
    #[command(after_help = "Example: tiebeam deploy logs resize --follow")]
    Logs(LogsArgs),
    /// Run a command once with a deployment's files, variables and secrets. Prints its output, and exits with its
    /// status. Ctrl-C cancels it.
    #[command(after_help = "Example: tiebeam deploy run shop -- python3 manage.py showmigrations")]
    Run(RunArgs),
    /// Stop a run of a command, and wait until it has ended.
    #[command(after_help = "Example: tiebeam deploy cancel shop run-3fa85f64")]
    Cancel {
        /// The deployment's name, as `tiebeam deploy list` prints it.
        name: String,
        /// The id of the run, as `tiebeam deploy status` prints it.
        run: String,
    },
    /// Return to an earlier version, and wait until it runs.
    #[command(after_help = "Example: tiebeam deploy roll-back resize 3")]
    RollBack {
        /// The deployment's name, as `tiebeam deploy list` prints it.
        name: String,
        /// The version. Default: the last one before that was healthy.
        version: Option<u64>,
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Replace the instances as an update does, so that they read their secrets anew, and wait until they run.
    #[command(after_help = "Example: tiebeam deploy restart resize")]
    Restart {
        /// The deployment's name, as `tiebeam deploy list` prints it.
        name: String,
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Stop the instances whose data is on a node, and start them elsewhere without it. The data remains on the node.
    #[command(after_help = "Example: tiebeam deploy release redis edge-1")]
    Release {
        /// The deployment's name, as `tiebeam deploy list` prints it.
        name: String,
        /// The name or the id of the node that has the data.
        #[arg(value_name = "NODE")]
        from: String,
        /// Only the instance with this number.
        #[arg(long)]
        instance: Option<u32>,
        /// Start them only on this node, to which you have copied the data.
        #[arg(long, value_name = "NODE")]
        target: Option<String>,
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Delete a deployment, and wait until its instances have stopped.
    #[command(after_help = "Example: tiebeam deploy delete resize")]
    Delete {
        /// The deployment's name, as `tiebeam deploy list` prints it.
        name: String,
        /// Forget which nodes have its data, even if it was deleted before. The data remains on them.
        #[arg(long)]
        forget_data: bool,
        #[command(flatten)]
        wait: WaitArgs,
    },
}

#[derive(Debug, Args)]
struct LogsArgs {
    /// The deployment's name, as `tiebeam deploy list` prints it.
    name: String,
    /// Only the instance with this number.
    #[arg(long)]
    instance: Option<u32>,
    /// Only this version, also if it has failed.
    #[arg(long)]
    version: Option<u64>,
    /// Only the run of a command with this id, as `tiebeam deploy status` prints it.
    #[arg(long, conflicts_with = "instance")]
    run: Option<String>,
    /// How many of the last lines are printed, at most 1,000.
    #[arg(long, default_value_t = 100)]
    limit: u32,
    /// Go on printing new lines.
    #[arg(long)]
    follow: bool,
}

/// Runs `tiebeam deploy`.
pub fn run(args: DeployArgs) -> Result<ExitCode> {
    let node = args.node.node()?;
    match args.command {
        DeployCommand::Run(run) => runs::run(&node, run, args.output).or_else(|error| http::exit_code(Err(error))),
        command => http::exit_code(execute(&node, command, args.output)),
    }
}

/// Applies the deployments in a file of an application. Like `tiebeam apply`, it doesn't wait for their instances.
fn apply_several(node: &Node, file: PathBuf, wait: WaitArgs, output: Output) -> Result<()> {
    anyhow::ensure!(wait.timeout.is_none(), "--timeout needs the file of a single deployment");
    apply_file(node, "deployments", file, output)?;
    if !wait.no_wait {
        crate::output::warn("the deployments are stored, but may not run yet; hint: tiebeam deploy list");
    }
    Ok(())
}

fn execute(node: &Node, command: DeployCommand, output: Output) -> Result<()> {
    let is_release = matches!(command, DeployCommand::Release { .. });
    let has_target = matches!(command, DeployCommand::Release { target: Some(_), .. });

    let (applied, name, wait) = match command {
        DeployCommand::List | DeployCommand::Status { name: None } => {
            let deployments = node.send(ListDeployments::new())?;
            crate::resource::warn_of_unreadable(node, "deployments");
            return show_deployments(output, &deployments);
        }
        DeployCommand::Status { name: Some(name) } => {
            return show_details(node, output, &node.send(GetDeployment::new(name))?);
        }
        DeployCommand::Logs(args) => return logs(node, &args, output),
        DeployCommand::Run(_) => unreachable!("it has its own exit status, so `run` handles it"),
        DeployCommand::Cancel { name, run } => return runs::cancel(node, &name, &run, output),
        DeployCommand::Delete { name, forget_data, wait } => {
            node.send(DeleteDeployment::new(&name).forget_data(forget_data.then_some(true)))?;
            warn_of_dependents(node, "deployments", &name);
            return report_deletion(node, &name, wait, output);
        }
        DeployCommand::Apply { file, wait } if declares(&file, "deployments") => {
            return apply_several(node, file, wait, output);
        }
        DeployCommand::Apply { file, wait } => {
            let (applied, name) = apply(node, &file)?;
            (applied, name, wait)
        }
        DeployCommand::Scale { name, count, wait } => (node.send(ScaleDeployment::new(&name, count))?, name, wait),
        DeployCommand::Restart { name, wait } => (node.send(RestartDeployment::new(&name))?, name, wait),
        DeployCommand::Release { name, from, instance, target, wait } => {
            let (from, target) = release_nodes(&node.send(ListHosts::new())?, &from, target.as_deref())?;
            (node.send(ReleaseInstances::new(&name, from).instance(instance).target(target))?, name, wait)
        }
        DeployCommand::RollBack { name, version, wait } => {
            (node.send(RollBackDeployment::new(&name).version(version))?, name, wait)
        }
    };

    let version = applied.version;
    let running = if wait.no_wait { None } else { Some(node.wait_for_version(&name, version, wait.timeout)?) };
    if output == Output::Json {
        return Ok(writeln!(stdout(), "{}", serde_json::to_string(&applied)?)?);
    }

    let state = match running.as_ref().map(|view| view.healthy) {
        None => "is stored; tiebeam deploy status shows the progress".to_owned(),
        Some(1) => "runs with 1 instance".to_owned(),
        Some(healthy) => format!("runs with {healthy} instances"),
    };
    let unchanged = if applied.changed { "" } else { " is unchanged" };
    writeln!(stdout(), "{name}{unchanged}: version {version} {state}")?;

    if is_release && running.is_some() {
        for line in describe_nodes(&node.send(GetDeployment::new(&name))?) {
            writeln!(stdout(), "{}", printable(&line))?;
        }
        if !has_target {
            let note = "nothing was copied: a released instance starts empty, or with what it once left there";
            writeln!(stdout(), "{note}")?;
        }
    }

    if let Some(line) = running.and_then(|view| describe_addresses(node, &view)) {
        writeln!(stdout(), "{}", printable(&line))?;
    }
    Ok(())
}

/// Says where the listeners offer a deployment, if it claims addresses.
fn describe_addresses(node: &Node, deployment: &DeploymentView) -> Option<String> {
    if deployment.addresses.is_empty() {
        return None;
    }
    let claimed = deployment.addresses.join(", ");
    Some(match node.send(ListDeploymentAddresses::new(&deployment.name)) {
        Ok(offered) if !offered.is_empty() => format!("addresses: {} for {claimed}", offered.join(", ")),
        Ok(_) => format!("no node offers {claimed}: none has a listener for it, or its port is in use; see tiebeam qa"),
        Err(error) => format!("addresses: {claimed}; their nodes are unknown: {error}"),
    })
}

/// Stores a file with its module or its program, and returns the name of its deployment too.
fn apply(node: &Node, file: &Path) -> Result<(AppliedView, String)> {
    let (spec, uploads) = file::read(file)?;
    let name = spec.name.clone();
    uploads.send(node, &name)?;
    Ok((node.send(ApplyServiceSpec::new(spec))?, name))
}

/// Returns the ids of the node that released instances leave, and of their target.
fn release_nodes(hosts: &[HostView], from: &str, target: Option<&str>) -> Result<(u64, Option<u64>)> {
    // The data is on the node that is lost, and its replacement may have its name.
    let lost = find_node(from, hosts.iter().filter(|host| !host.up).map(named))?;
    let from = match lost {
        Some(lost) => lost,
        None => host_id(hosts, from)?,
    };
    Ok((from, target.map(|target| host_id(hosts, target)).transpose()?))
}

fn named(host: &HostView) -> NamedNode<'_> {
    NamedNode::new(host.node, &host.name, host.up)
}

/// Returns the id of a node. The status names one that the orchestrator hasn't heard from by its id, such as `n4`.
fn host_id(hosts: &[HostView], name_or_id: &str) -> Result<u64> {
    if let Some(id) = find_node(name_or_id, hosts.iter().map(named))? {
        return Ok(id);
    }
    let id = name_or_id.strip_prefix('n').unwrap_or(name_or_id).parse().ok();
    id.with_context(|| format!("there is no node {name_or_id:?}; hint: name it by its id"))
}

fn report_deletion(node: &Node, name: &str, wait: WaitArgs, output: Output) -> Result<()> {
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
    let request =
        GetDeploymentLogs::new(&args.name).instance(args.instance).version(args.version).run(args.run.clone());
    let mut page = node.send(request.clone().limit(args.limit))?;

    // Reject a mistyped id. Check only if there are no lines, because a run's logs outlive its record.
    if let Some(id) = &args.run
        && page.lines.is_empty()
        && page.unreachable.is_empty()
    {
        node.send(GetCommandRun::new(&args.name, id))?;
    }

    let mut warned = Vec::new();
    loop {
        for line in &page.lines {
            let LogLineView { node, version, text, .. } = line;
            let writer = line.writer();
            let line = match output {
                Output::Json => serde_json::to_string(line)?,
                Output::Table => printable(&format!("{} {node} {writer} v{version}: {text}", time(line.at_ms))),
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
            Err((ErrorKind::Unavailable, error)) => {
                page.lines = Vec::new();
                page.unreachable = vec![error.to_string()];
            }
            Err((_, error)) => return Err(error),
        }
    }
}

pub(crate) fn show_deployments(output: Output, deployments: &[DeploymentView]) -> Result<()> {
    show(output, &["name", "runs", "version", "state", "healthy", "count", "waiting for"], deployments, |view| {
        let version = view.version.to_string();
        let state = view.state.to_string();
        let healthy = format!("{} of {}", view.healthy, view.desired);
        [view.name.clone(), view.runs.clone(), version, state, healthy, describe_count(view), view.waiting_for.clone()]
    })
}

/// Returns the number of instances if it is fixed, and otherwise how it is chosen.
fn describe_count(view: &DeploymentView) -> String {
    if view.scaling == "fixed" { view.desired.to_string() } else { view.scaling.clone() }
}

pub(crate) fn show_details(node: &Node, output: Output, details: &DeploymentDetails) -> Result<()> {
    if output == Output::Json {
        return Ok(writeln!(stdout(), "{}", serde_json::to_string(details)?)?);
    }

    let DeploymentView { name, runs, version, state, healthy, desired, .. } = &details.deployment;
    let mut lines = vec![
        format!("{name} is {state}: {healthy} of {desired} instances are healthy"),
        format!("version {version}: {runs}; count: {}", describe_count(&details.deployment)),
    ];
    if let Some(failed) = &details.deployment.rolled_back {
        lines.push(format!("version {} has failed: {}", failed.version, failed.reason));
    }
    for unplaced in &details.unplaced {
        lines.push(format!("{} not placed: {}", unplaced.instances, unplaced.reason));
    }
    if details.unplaced.is_empty() && !details.deployment.waiting_for.is_empty() {
        lines.push(format!("waiting: {}", details.deployment.waiting_for));
    }
    lines.extend(describe_addresses(node, &details.deployment));
    lines.extend(describe_nodes(details));
    for line in &lines {
        writeln!(stdout(), "{}", printable(line))?;
    }

    if !details.instances.is_empty() {
        writeln!(stdout())?;
        let head = ["instance", "version", "node", "state", "restarts", "address", "reason"];
        show(output, &head, &details.instances, |instance| {
            [
                instance.instance.to_string(),
                instance.version.to_string(),
                instance.node.clone(),
                instance.state.clone(),
                instance.restarts.to_string(),
                instance.address.clone().unwrap_or_default(),
                instance.reason.clone(),
            ]
        })?;
    }

    runs::show_recent(&details.runs)?;

    writeln!(stdout())?;
    show(output, &["version", "runs", "applied", "by"], &details.versions, |applied| {
        let runs = match &applied.image_digest {
            Some(digest) if !applied.runs.contains('@') => format!("{}@{digest}", applied.runs),
            _ => applied.runs.clone(),
        };
        [applied.version.to_string(), runs, time(applied.at_ms), applied.by.clone()]
    })
}

/// Returns lines about the nodes with data, without the memory limit, or with the former value of a secret.
fn describe_nodes(details: &DeploymentDetails) -> Vec<String> {
    let mut lines = Vec::new();
    for (node, numbers) in &details.data {
        let numbers: Vec<_> = numbers.iter().map(u32::to_string).collect();
        lines.push(format!("{node} has the data of instance {}", numbers.join(", ")));
    }

    let unlimited: BTreeMap<_, _> = details
        .instances
        .iter()
        .filter_map(|instance| Some((&instance.node, instance.unlimited_memory.as_ref()?)))
        .collect();
    for (node, reason) in unlimited {
        lines.push(format!("the memory limit doesn't hold on {node}: {reason}"));
    }

    let mut outdated = BTreeSet::new();
    for instance in &details.instances {
        outdated.extend(instance.outdated_secrets.iter().map(|variable| (&instance.node, variable)));
    }
    let name = &details.deployment.name;
    for (node, variable) in outdated {
        lines.push(format!("{variable} still has its former value on {node}; hint: tiebeam deploy restart {name}"));
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_names_each_node_without_a_memory_limit_once() {
        let unlimited = serde_json::json!({ "node": "edge-1", "unlimited_memory": "no cgroups" });
        let details = serde_json::json!({ "instances": [unlimited, { "node": "edge-2" }, unlimited] });
        let lines = describe_nodes(&serde_json::from_value(details).unwrap());
        assert_eq!(lines, ["the memory limit doesn't hold on edge-1: no cgroups"]);
    }

    #[test]
    fn release_goes_from_a_lost_node_to_its_replacement_of_the_same_name() {
        let hosts = serde_json::json!([{ "node": 5, "name": "db", "up": true }, { "node": 4, "name": "db" }]);
        let hosts: Vec<HostView> = serde_json::from_value(hosts).unwrap();
        assert_eq!(release_nodes(&hosts, "db", Some("db")).unwrap(), (4, Some(5)));
    }

    #[test]
    fn status_names_an_outdated_secret_once_for_each_node() {
        let outdated = serde_json::json!({ "node": "edge-1", "outdated_secrets": ["KEY"] });
        let details = serde_json::json!({ "deployment": { "name": "web" }, "instances": [outdated, outdated] });
        let lines = describe_nodes(&serde_json::from_value(details).unwrap());
        assert_eq!(lines, ["KEY still has its former value on edge-1; hint: tiebeam deploy restart web"]);
    }

    #[test]
    fn deployment_is_called_deleted_only_after_the_wait() {
        let json = |no_wait| describe_deletion("a", WaitArgs { no_wait, timeout: None }, Output::Json);
        assert_eq!([json(true), json(false)], [r#"{"deleting":"a"}"#, r#"{"deleted":"a"}"#]);
    }
}
