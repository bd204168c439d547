//! `tiebeam cluster rebalance` and `tiebeam node drain`, and the wait for replicas that move.

use std::io::{IsTerminal as _, Write};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use tiebeam_admin_client::ErrorKind;
use tiebeam_api::node_name::{NamedNode, find_node};
use tiebeam_api::operations::{
    CancelDrain, CancelHostDrain, DrainCore, DrainHost, GetCluster, GetRebalance, ListHosts, Rebalance,
};
use tiebeam_api::{CoreLoadView, MoveView, RebalanceView};

use crate::http::{self, Node};
use crate::output::{Output, printable, show, stdout};

/// How often the controller is asked for its progress.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// After how many polls a change of the progress is printed, if standard error is no terminal.
const POLLS_PER_LOGGED_LINE: u32 = 10;

/// The options of `tiebeam cluster rebalance`.
#[derive(Debug, clap::Args)]
pub(crate) struct RebalanceArgs {
    /// Print the cores and the moves, and change nothing.
    #[arg(long)]
    dry_run: bool,
    /// Return when replicas and leaders are even. They go on moving if this is interrupted.
    #[arg(long, conflicts_with = "dry_run")]
    wait: bool,
}

/// The arguments of `tiebeam node drain`.
#[derive(Debug, clap::Args)]
pub struct DrainArgs {
    #[command(flatten)]
    node: http::Address,
    /// The name or the id of the node.
    #[arg(value_name = "NAME_OR_ID")]
    target: String,
    /// Return when the instances and replicas have moved. They go on moving if this is interrupted.
    #[arg(long)]
    wait: bool,
    /// Let the node hold instances and replicas again.
    #[arg(long)]
    cancel: bool,
}

/// What a command waits for, beside the controller having nothing left to do.
#[derive(Clone, Copy)]
pub(crate) enum Goal<'a> {
    /// Nothing else.
    Even,
    /// The core holds no replicas.
    Drained(u64),
    /// The node has left the cluster.
    Removed(u64),
    /// Only the replicas of this topic count.
    Topic(&'a str),
}

/// Runs `tiebeam node drain`.
pub fn drain(DrainArgs { node, target, wait, cancel }: DrainArgs) -> Result<ExitCode> {
    let node = node.node()?;
    let run = || {
        let members = node.send(GetCluster::new())?.members;
        let named = members.iter().map(|member| NamedNode::new(member.id, &member.name, member.up));
        let id = find_node(&target, named)?.or_else(|| target.parse().ok());
        let unknown = || format!("there is no node {target:?}; hint: tiebeam cluster members");
        let id = id.with_context(unknown)?;

        let role = members.iter().find(|member| member.id == id).map(|member| &*member.role);
        let has_instances = role == Some("edge") || node.is_host(id)?;
        // A core that is down may be missing from the members.
        let is_core = || node.send(GetRebalance::new()).map(|view| view.cores.iter().any(|core| core.id == id));
        ensure!(role.is_some() || has_instances || node.has_controller()? && is_core()?, unknown());
        let has_replicas = role == Some("core") || !has_instances;

        // A core may refuse, and then nothing must have changed.
        if has_replicas {
            if cancel { node.send(CancelDrain::new(id)) } else { node.send(DrainCore::new(id)) }?;
        }
        if has_instances {
            if cancel { node.send(CancelHostDrain::new(id)) } else { node.send(DrainHost::new(id)) }?;
        }

        if wait && has_instances && !cancel {
            node.wait_for_instances(id)?;
            if let Some(member) = members.iter().find(|member| member.id == id) {
                node.wait_for_models(&member.name)?;
            }
        }
        if wait && has_replicas {
            node.wait_for_replicas(if cancel { Goal::Even } else { Goal::Drained(id) })?;
        }

        let state = match (cancel, wait) {
            (true, _) if has_replicas => "may hold replicas again",
            (true, _) => "may run instances again",
            (false, true) => "is drained",
            (false, false) => "is being drained; --wait shows the progress",
        };
        Ok(writeln!(stdout(), "node {target} {state}")?)
    };
    http::exit_code(run())
}

impl Node {
    /// Runs `tiebeam cluster rebalance`.
    pub(crate) fn rebalance(&self, RebalanceArgs { dry_run, wait }: RebalanceArgs, output: Output) -> Result<()> {
        if !dry_run {
            self.send(Rebalance::new())?;
        }
        let view = if wait { self.wait_for_replicas(Goal::Even)? } else { self.send(GetRebalance::new())? };

        if output == Output::Json {
            return Ok(writeln!(stdout(), "{}", serde_json::to_string(&view)?)?);
        }

        let head = ["core", "zone", "state", "votes", "replicas", "leaders", "bytes"];
        show(output, &head, &view.cores, |core: &CoreLoadView| {
            let [id, replicas, leaders, bytes] =
                [core.id, core.replicas, core.leaders, core.bytes].map(|n| n.to_string());
            let votes = if core.votes { "yes" } else { "no" }.to_owned();
            [id, core.zone.clone(), core.state.clone(), votes, replicas, leaders, bytes]
        })?;

        if !view.moves.is_empty() {
            writeln!(stdout())?;
            show(output, &["holds", "from", "to", "bytes", "why"], &view.moves, |planned: &MoveView| {
                let ids = |nodes: &[u64]| nodes.iter().map(u64::to_string).collect::<Vec<_>>().join(" ");
                [
                    planned.name.clone(),
                    ids(&planned.from),
                    ids(&planned.to),
                    planned.bytes.to_string(),
                    planned.reason.clone(),
                ]
            })?;
        }

        Ok(writeln!(stdout(), "{}", progress(&view))?)
    }

    /// Returns whether the node `id` runs deployments. No node does before version 3.
    fn is_host(&self, id: u64) -> Result<bool> {
        match self.try_send(ListHosts::new()) {
            Ok(hosts) => Ok(hosts.iter().any(|host| host.node == id)),
            Err((ErrorKind::Conflict | ErrorKind::NotFound, _)) => Ok(false),
            Err((_, error)) => Err(error),
        }
    }

    /// Returns whether the cluster has a controller of replicas. It has none before version 3.
    pub(crate) fn has_controller(&self) -> Result<bool> {
        match self.try_send(GetRebalance::new()) {
            Ok(_) => Ok(true),
            Err((ErrorKind::Conflict | ErrorKind::NotFound, _)) => Ok(false),
            Err((ErrorKind::Unavailable, _)) => Ok(true),
            Err((_, error)) => Err(error),
        }
    }

    /// Waits until `goal` is reached, and prints the progress to standard error. Fails if only an operator can help.
    pub(crate) fn wait_for_replicas(&self, goal: Goal<'_>) -> Result<RebalanceView> {
        let polls_per_line = if std::io::stderr().is_terminal() { 1 } else { POLLS_PER_LOGGED_LINE };
        let mut printed = String::new();
        let mut polls = 0;

        loop {
            let request = GetRebalance::new();
            let line = match self.try_send(if let Goal::Topic(topic) = goal { request.topic(topic) } else { request }) {
                Ok(view) if is_reached(&view, goal)? => return Ok(view),
                Ok(view) => progress(&view),
                // The leader of `meta` is changing.
                Err((ErrorKind::Unavailable, error)) => format!("waiting for the controller: {error}"),
                Err((_, error)) => return Err(error),
            };

            polls += 1;
            if polls >= polls_per_line && line != printed {
                writeln!(std::io::stderr(), "{line}")?;
                printed = line;
                polls = 0;
            }
            #[expect(clippy::disallowed_methods, reason = "a command is a plain thread, outside every runtime")]
            std::thread::sleep(POLL_INTERVAL);
        }
    }
}

fn is_reached(view: &RebalanceView, goal: Goal<'_>) -> Result<bool> {
    let (Goal::Drained(id) | Goal::Removed(id)) = goal else { return Ok(view.is_done) };
    let Some(core) = view.cores.iter().find(|core| core.id == id) else { return Ok(view.is_done) };
    if let Some(obstacle) = &core.obstacle {
        bail!("{obstacle}");
    }
    if !matches!(&*core.state, "draining" | "leaving") {
        bail!("draining node {id} was cancelled");
    }
    Ok(view.is_done && core.replicas == 0 && matches!(goal, Goal::Drained(_)))
}

/// Describes in one line what is left to do, and the first things that it waits for.
fn progress(view: &RebalanceView) -> String {
    let RebalanceView { moves_running, moves_planned, bytes_left, leader_transfers, .. } = view;
    let left = format!(
        "{moves_running} groups are moving, {moves_planned} more are to move, with {} MB; \
         {leader_transfers} leaders are to change",
        bytes_left.div_ceil(1_000_000)
    );
    let waits: Vec<String> = view.waits_for.iter().take(3).map(|wait| printable(wait)).collect();
    if waits.is_empty() { left } else { format!("{left}; waiting: {}", waits.join("; ")) }
}
