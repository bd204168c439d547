//! `tiebeam node start`: sets a host up as the first or a further node of a cluster, and starts the node.
//!
//! A directory that has a configuration is never set up again. So the same command can run at every boot.

mod directory;
mod first_node;
mod further_node;
mod service;

use std::io::Write as _;
use std::net::SocketAddr;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use tiebeam_commands::{address, arguments};
use tiebeam_node::Config;
use tiebeam_node::cluster::ZONE_BYTES_MAX;
use tiebeam_node::input::HostPort;

use self::directory::{NodeDirectory, Options};

/// The variable that may hold the token.
const TOKEN_VARIABLE: &str = "TIEBEAM_TOKEN";

/// The arguments of `tiebeam node start`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Found a cluster with this name, of at most 16 lower-case letters, digits or hyphens. For the first host only.
    #[arg(long, value_name = "CLUSTER", conflicts_with_all = ["join", "token_file", "temporary"])]
    new: Option<String>,
    /// The new cluster's number of partitions of workflows and durable actors, if 16 are too few. It can't change later.
    #[arg(long, value_name = "COUNT", requires = "new", conflicts_with = "join", value_parser = partition_count)]
    workflow_partitions: Option<u32>,
    /// Join the cluster of these cores: ADDRESS or NAME, separated by commas; the default port is 4401. The token is in
    /// TIEBEAM_TOKEN or in --token-file, and decides whether this node is a core or an edge.
    #[arg(long, value_name = "CORES", value_delimiter = ',', value_parser = address::with_port(4401))]
    join: Vec<HostPort>,
    /// The file with the token of tiebeam cluster token create, or - for standard input.
    #[arg(long, value_name = "FILE", requires = "join")]
    token_file: Option<PathBuf>,
    /// How long to keep trying while no core answers. One attempt at one address takes up to 10s.
    #[arg(long, default_value = "2m", value_parser = arguments::duration, requires = "join")]
    timeout: Duration,
    /// Start the node as the systemd service tiebeam, also at every boot, and return. Needs root.
    #[arg(long, conflicts_with = "dir")]
    service: bool,
    /// Where the node keeps its configuration, its certificate and its data.
    #[arg(long, default_value = "/var/lib/tiebeam")]
    dir: PathBuf,
    /// Mark this edge as one that the cluster forgets when it stays away, such as a spot instance.
    #[arg(long)]
    temporary: bool,
    /// The node's data centre or rack.
    #[arg(long)]
    zone: Option<String>,
    /// The address at which other nodes reach this one. The first host needs it, and others behind a port mapping.
    #[arg(long, value_name = "ADDRESS")]
    advertise: Option<String>,
    /// UDP address on which the node listens for other nodes. A core admits new nodes at the next port. Default:
    /// 0.0.0.0:4400, or [::]:4400 in a cluster with IPv6 addresses.
    #[arg(long, value_parser = address::resolved(Some(4400)))]
    quic: Option<SocketAddr>,
    /// TCP address on which the node serves HTTP. Default: 127.0.0.1:4000.
    #[arg(long, value_parser = address::resolved(Some(4000)))]
    http: Option<SocketAddr>,
}

/// Sets the directory up unless it has a node, and starts that node. Returns only with `--service`.
pub(crate) fn run(args: &Args) -> Result<()> {
    if args.service {
        service::check_installed()?;
    }

    let dir = NodeDirectory::at(&args.dir)?;
    if dir.has_node() {
        let config = Config::read(Some(&dir.config_file()))?;
        dir.check_paths(&config)?;
        check_agreement(args, &config, &dir)?;
        return if args.service { service::start() } else { become_node(&dir) };
    }

    set_up(args, &dir)?;
    let config = Config::load(&dir.config_file(), [])?;
    writeln!(std::io::stderr(), "this host is now {} of the cluster {}", config.node.name, config.cluster.name)?;

    if !args.service {
        return become_node(&dir);
    }
    service::start()?;
    service::wait_until_ready(&config)?;
    if args.new.is_some() {
        service::print_join_commands(&config)?;
    }
    Ok(())
}

/// Writes the node's files, once the options have passed all checks that need no cluster.
fn set_up(args: &Args, dir: &NodeDirectory) -> Result<()> {
    let zone = args.zone.clone().unwrap_or_default();
    ensure!(zone.len() <= ZONE_BYTES_MAX, "--zone has {} bytes, more than {ZONE_BYTES_MAX}", zone.len());
    let options = Options::new(args)?;

    match &args.new {
        Some(cluster) => {
            let address = first_node::check(cluster, &options)?;
            let _lock = dir.claim()?;
            dir.commit(first_node::found(dir, cluster, args.workflow_partitions, &address, &options)?, args)
        }
        None if !args.join.is_empty() => {
            let token = further_node::read_token(args)?;
            let _lock = dir.claim()?;
            dir.commit(further_node::join(dir, args, &token, &options)?, args)
        }
        None => bail!(
            "directory {} has no node; hint: mount its volume, or set the host up with --join or --new",
            args.dir.display()
        ),
    }
}

/// Refuses options that would have no effect, because the node was set up with other values.
fn check_agreement(args: &Args, config: &Config, dir: &NodeDirectory) -> Result<()> {
    let Config { node, listen, cluster, .. } = config;
    ensure!(
        args.workflow_partitions.is_none_or(|count| count == cluster.workflow_partitions),
        "this host is {} already, and its cluster.workflow_partitions of {} can't change; hint: omit the option",
        node.name,
        cluster.workflow_partitions
    );

    let advertise = args.advertise.as_ref().map(|typed| HostPort::parse(typed, Some(listen.quic.port())));
    let differences = [
        ("new", "cluster.name", args.new.as_ref().is_some_and(|name| *name != cluster.name)),
        ("temporary", "node.temporary", args.temporary && !node.is_temporary()),
        ("zone", "node.zone", args.zone.as_ref().is_some_and(|zone| *zone != node.zone)),
        ("advertise", "listen.advertise", advertise.transpose()?.is_some_and(|at| at.to_string() != listen.advertise)),
        ("quic", "listen.quic", args.quic.is_some_and(|quic| quic != listen.quic)),
        ("http", "listen.http", args.http.is_some_and(|http| http != listen.http)),
    ];

    match differences.into_iter().find(|(_, _, differs)| *differs) {
        None => Ok(()),
        Some((option, key, _)) => bail!(
            "this host is {} already, and --{option} differs from {key} in {}; hint: change the file, or omit the option",
            node.name,
            dir.config_file().display()
        ),
    }
}

fn partition_count(text: &str) -> Result<u32> {
    let count = text.parse().ok().filter(|count| [16, 32, 64, 128, 256].contains(count));
    count.context("expected 16, 32, 64, 128 or 256")
}

/// Replaces this process by `tiebeam node run`, so that neither the node nor its programs have the token.
fn become_node(dir: &NodeDirectory) -> Result<()> {
    let program = std::env::current_exe().context("path of this program is unknown")?;
    let mut command = Command::new(&program);
    command.args(["node", "run", "--config"]).arg(dir.config_file()).env_remove(TOKEN_VARIABLE);
    Err(command.exec()).with_context(|| format!("{} can't be started", program.display()))
}
