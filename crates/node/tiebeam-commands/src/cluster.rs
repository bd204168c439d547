//! `tiebeam cluster`: writes a cluster's configuration, shows the cluster, and changes its voters.

mod init;
mod links;
mod recover;
mod token;

use std::io::{IsTerminal as _, Write};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Result, anyhow, ensure};
use clap::{Args, Subcommand};
use comfy_table::Table;
use tiebeam_api::operations::{
    AddCore, DismissNode, ForbidFounding, FoundCluster, GetCluster, GetEpoch, ListHosts, RemoveNode, StepDown,
};
use tiebeam_api::{ClusterView, CoreChange};

pub use self::token::create_join_token;
use crate::http::{self, Node};
use crate::output::{Output, show, stdout};
use crate::rebalance::{Goal, RebalanceArgs};

/// How often `--wait` checks the groups.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// How long `members` waits for the orchestrator. The command must also work while the cores have no majority.
const HOSTS_TIMEOUT: Duration = Duration::from_secs(2);

/// The arguments of `tiebeam cluster`.
#[derive(Debug, Args)]
pub struct ClusterArgs {
    #[command(flatten)]
    node: http::Address,
    /// A table for people, or JSON, one object a line.
    #[arg(long, global = true, value_enum, default_value_t = Output::Table)]
    output: Output,
    #[command(subcommand)]
    command: ClusterCommand,
}

#[derive(Debug, Subcommand)]
enum ClusterCommand {
    /// Write a directory for each node of a new cluster, with its certificate and configuration. Run again with more
    /// nodes, it adds theirs and leaves what is there as it is.
    #[command(
        after_help = "Example: tiebeam cluster init --name skies --cores 1=core-1,2=core-2,3=core-3 --edges 4=edge-1"
    )]
    Init(init::Args),
    /// Found a new, empty cluster with cores that have no data and refuse to found one by themselves. Not for cores
    /// whose data will come back.
    #[command(after_help = "Example: tiebeam cluster found")]
    Found,
    /// Keep the founders from founding a second cluster if they ever start without their data.
    #[command(after_help = "Example: tiebeam cluster forbid-founding")]
    ForbidFounding,
    /// Print the Raft groups with their contents, voters, leaders and health.
    #[command(after_help = "Example: tiebeam cluster status")]
    Status,
    /// Exit with 0 if a node can be stopped now, or else with 1, naming what would stop working without it.
    #[command(after_help = "Example: tiebeam cluster can-stop core-2 --wait")]
    CanStop {
        /// The id or the name of the node.
        #[arg(value_name = "NODE")]
        member: String,
        /// Return when it can be stopped, or fail if waiting won't help.
        #[arg(long)]
        wait: bool,
    },
    /// Print the members: where they are, and whether they are up and ready.
    #[command(after_help = "Example: tiebeam cluster members")]
    Members,
    /// Print which nodes reach which, as a matrix, and each link that is relayed or broken.
    #[command(after_help = "Example: tiebeam cluster links")]
    Links,
    /// Take an edge that is down out of the problems and the members. Unlike a removed node, it may come back.
    #[command(after_help = "Example: tiebeam cluster dismiss edge-2")]
    Dismiss {
        /// The id or the name of the edge.
        #[arg(value_name = "NODE")]
        edge: String,
    },
    /// Print the cluster's epoch, which each founding, recovery and restore changes.
    #[command(after_help = "Example: tiebeam cluster epoch")]
    Epoch,
    /// Let a spare take its share of the replicas, and vote unless enough cores do. A spare is a core node that is up and holds no replicas yet.
    #[command(after_help = "Example: tiebeam cluster add 4 --wait")]
    Add {
        id: u64,
        #[command(flatten)]
        wait: Wait,
    },
    /// Remove a node permanently. Its id is never accepted again.
    #[command(after_help = "Example: tiebeam cluster remove 3 --wait")]
    Remove {
        id: u64,
        #[command(flatten)]
        wait: Wait,
    },
    /// Replace a core with a spare. The old node is removed permanently.
    #[command(after_help = "Example: tiebeam cluster replace 3 4 --wait")]
    Replace {
        old: u64,
        new: u64,
        #[command(flatten)]
        wait: Wait,
    },
    /// Continue from the surviving cores after groups have lost their majority permanently. Prints what would be done
    /// and what may be lost; only --confirm does it.
    #[command(after_help = "Example: tiebeam cluster recover --lost 1,2 --confirm")]
    Recover(recover::Args),
    /// Even out the replicas and leaders of the cores, and print them with the moves.
    #[command(after_help = "Example: tiebeam cluster rebalance --dry-run")]
    Rebalance(RebalanceArgs),
    /// Transfer this node's leaderships to other nodes, before maintenance or to reduce its load.
    #[command(after_help = "Example: tiebeam cluster step-down --node 10.0.0.1:4000")]
    StepDown,
    /// Create, list and revoke the tokens with which hosts join the cluster.
    #[command(subcommand)]
    Token(token::TokenCommand),
}

#[derive(Clone, Copy, Debug, Args)]
struct Wait {
    /// Return when all replicas have moved, not when the change is stored. The change goes on if this is interrupted.
    #[arg(long)]
    wait: bool,
}

impl ClusterArgs {
    /// Returns whether the command sends requests to a running node.
    pub const fn asks_node(&self) -> bool {
        !matches!(self.command, ClusterCommand::Init(_))
    }
}

/// Runs `tiebeam cluster`.
pub fn run(args: ClusterArgs) -> Result<ExitCode> {
    let ClusterArgs { node, output, command } = args;
    http::exit_code(match command {
        ClusterCommand::Init(_) if output == Output::Json => Err(anyhow!("cluster init has no output in JSON")),
        ClusterCommand::Init(args) => init::run(&args).and_then(|nodes| print(&nodes)),
        ClusterCommand::Found => node.node()?.send(FoundCluster::new()),
        ClusterCommand::ForbidFounding => node.node()?.send(ForbidFounding::new()),
        ClusterCommand::Status => node.node()?.show_groups(output),
        ClusterCommand::CanStop { member, wait: false } => node.node()?.can_stop(&member, output),
        ClusterCommand::CanStop { member, wait: true } => node.node()?.wait_until_can_stop(&member, output),
        ClusterCommand::Members => members(node.node()?).and_then(|view| show_members(output, &view)),
        ClusterCommand::Links => links::run(&node.node()?, output),
        ClusterCommand::Dismiss { edge } => node.node()?.send(DismissNode::new(edge)),
        ClusterCommand::Epoch => show_epoch(&node.node()?, output),
        ClusterCommand::Add { id, wait } => change(&node.node()?, CoreChange::Add(id), wait),
        ClusterCommand::Remove { id, wait } => change(&node.node()?, CoreChange::Remove(id), wait),
        ClusterCommand::Replace { old, new, wait } => change(&node.node()?, CoreChange::Replace { old, new }, wait),
        ClusterCommand::Recover(args) => recover::run(&node.node()?, output, &args),
        ClusterCommand::Rebalance(args) => node.node()?.rebalance(args, output),
        ClusterCommand::StepDown => node.node()?.send(StepDown::new()),
        ClusterCommand::Token(command) => token::run(&node.node()?, output, command),
    })
}

fn show_epoch(node: &Node, output: Output) -> Result<()> {
    show(output, &["epoch", "cause", "first epoch"], &[node.send(GetEpoch::new())?], |view| {
        [view.epoch.to_string(), view.cause.clone(), view.first.to_string()]
    })
}

fn change(node: &Node, change: CoreChange, Wait { wait }: Wait) -> Result<()> {
    if wait && let CoreChange::Remove(old) | CoreChange::Replace { old, .. } = change {
        let view = node.send(GetCluster::new())?;
        ensure!(
            view.seen_by != old,
            "node {old} can't observe its own removal, since the others disconnect from it; hint: ask another node"
        );
    }

    match change {
        CoreChange::Add(id) => node.send(AddCore::new(id))?,
        CoreChange::Remove(id) => node.send(RemoveNode::new(id))?,
        CoreChange::Replace { old, new } => node.send(AddCore::new(new).of(old))?,
    }

    match change {
        _ if !wait => Ok(()),
        _ if !node.has_controller()? => until_finished(node, change),
        CoreChange::Add(_) => node.wait_for_replicas(Goal::Even).map(drop),
        CoreChange::Remove(old) | CoreChange::Replace { old, .. } => {
            node.wait_for_replicas(Goal::Removed(old)).map(drop)
        }
    }
}

/// Waits for a change in a cluster that has no controller.
fn until_finished(node: &Node, change: CoreChange) -> Result<()> {
    let mut before = 0;
    loop {
        let left = unfinished(&node.send(GetCluster::new())?, change);
        if left == 0 {
            return Ok(());
        }
        if left != before && std::io::stderr().is_terminal() {
            writeln!(std::io::stderr(), "{left} groups have replicas to move")?;
        }
        before = left;
        #[expect(clippy::disallowed_methods, reason = "a command is a plain thread, outside every runtime")]
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Counts the groups in which a change isn't complete. The other groups follow the group of the keys, so that one is
/// checked for the new core node.
fn unfinished(view: &ClusterView, change: CoreChange) -> usize {
    let (comes, leaves) = match change {
        CoreChange::Add(id) => (Some(id), None),
        CoreChange::Remove(id) => (None, Some(id)),
        CoreChange::Replace { old, new } => (Some(new), Some(old)),
    };
    let groups = view.groups();
    let is_unfinished = |group: &&&tiebeam_api::GroupStatus| {
        let has = |id: Option<u64>| id.is_some_and(|id| group.members.contains(&id));
        group.moves_to().is_some() || has(leaves) || (group.name == "meta" && comes.is_some() && !has(comes))
    };
    // A node that has just lost its connections reports no groups, which doesn't mean that the change is complete.
    if groups.is_empty() { 1 } else { groups.iter().filter(is_unfinished).count() }
}

fn print(table: &Table) -> Result<()> {
    Ok(writeln!(stdout(), "{table}")?)
}

/// Returns the cluster, with the duty `drains` also for edges. Only the orchestrator knows that of them.
fn members(node: Node) -> Result<ClusterView> {
    let mut view = node.send(GetCluster::new())?;
    if view.members.iter().any(|member| member.role == "edge") {
        let hosts = node.timeout(HOSTS_TIMEOUT).send(ListHosts::new()).unwrap_or_default();
        for edge in view.members.iter_mut().filter(|member| member.role == "edge") {
            if hosts.iter().any(|host| host.node == edge.id && host.draining) {
                "drains".clone_into(&mut edge.duty);
            }
        }
    }
    Ok(view)
}

fn show_members(output: Output, view: &ClusterView) -> Result<()> {
    show(
        output,
        &["id", "name", "role", "duty", "address", "up", "ready", "version", "zone"],
        &view.members,
        |member| {
            let ready = match member.ready {
                Some(true) => "yes".to_owned(),
                Some(false) => format!("no: {}", member.unready_why),
                None => "unknown".to_owned(),
            };

            [
                member.id.to_string(),
                member.name.clone(),
                member.role.clone(),
                member.duty.clone(),
                member.address.clone(),
                if member.up { "yes" } else { "no" }.to_owned(),
                ready,
                member.version.clone(),
                member.zone.clone(),
            ]
        },
    )
}
