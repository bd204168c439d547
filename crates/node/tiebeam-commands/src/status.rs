//! `tiebeam status`: the nodes, deployments and problems of the cluster at a glance.

use std::io::Write as _;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, Result};
use clap::Args;
use serde_json::json;
use tiebeam_admin_client::ErrorKind;
use tiebeam_api::deployment::DeploymentView;
use tiebeam_api::operations::{GetCluster, GetDeployment, ListDeployments, ListProblems};
use tiebeam_api::problems::{ClusterProblem, Severity};

use crate::deploy::{show_deployments, show_details};
use crate::http::{self, Node};
use crate::output::{Output, printable, stdout, warn};

/// How long the command waits for the orchestrator. It must also work while the cores have no majority.
const DEPLOYMENTS_TIMEOUT: Duration = Duration::from_secs(5);

/// The arguments of `tiebeam status`.
#[derive(Debug, Args)]
pub struct StatusArgs {
    /// Print this deployment instead, as tiebeam deploy status does.
    deployment: Option<String>,
    #[command(flatten)]
    node: http::Address,
    /// Lines for people, or one object in JSON.
    #[arg(long, global = true, value_enum, default_value_t = Output::Table)]
    output: Output,
}

/// Runs `tiebeam status`.
pub fn run(StatusArgs { deployment, node, output }: StatusArgs) -> Result<ExitCode> {
    let node = node.node()?;
    http::exit_code(match deployment {
        Some(name) => node.send(GetDeployment::new(name)).and_then(|details| show_details(&node, output, &details)),
        None => show_cluster(&node, output),
    })
}

fn show_cluster(node: &Node, output: Output) -> Result<()> {
    let view = node.send(GetCluster::new())?;
    let problems = node.send(ListProblems::new()).context("the problems can't be listed; hint: tiebeam qa")?.problems;
    let deployments = deployments(node);
    let up = view.members.iter().filter(|member| member.up).count();
    let total = view.members.len();

    if output == Output::Json {
        let nodes = json!({ "up": up, "total": total });
        let status =
            json!({ "cluster": view.cluster, "nodes": nodes, "deployments": deployments, "problems": problems });
        return Ok(writeln!(stdout(), "{status}")?);
    }

    let heading = format!("cluster {} at {}: {up} of {total} nodes are up", view.cluster, node.name());
    writeln!(stdout(), "{}\n", printable(&heading))?;
    if let Some(deployments) = deployments.filter(|deployments| !deployments.is_empty()) {
        show_deployments(output, &deployments)?;
        writeln!(stdout())?;
    }
    show_problems(&problems)
}

/// Returns none, with a warning, if they can't be listed.
fn deployments(node: &Node) -> Option<Vec<DeploymentView>> {
    match node.clone().timeout(DEPLOYMENTS_TIMEOUT).try_send(ListDeployments::new()) {
        Ok(deployments) => Some(deployments),
        // The node's program was built without deployments.
        Err((ErrorKind::NotFound, _)) => Some(Vec::new()),
        Err((_, error)) => {
            warn(&format!("the deployments can't be listed: {error}"));
            None
        }
    }
}

fn show_problems(problems: &[ClusterProblem]) -> Result<()> {
    let mut out = stdout();
    if problems.is_empty() {
        writeln!(out, "no problems")?;
    }
    for problem in problems {
        let severity = match problem.severity {
            Severity::Critical => "critical",
            Severity::Warning => "warning",
            _ => "unknown",
        };
        writeln!(out, "{severity}: {}", printable(&problem.what))?;
        writeln!(out, "  what to do: {}", printable(&problem.remedy))?;
    }
    Ok(())
}
