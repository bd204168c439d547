//! Starts a node as the systemd service of `cluster/systemd`, which runs `tiebeam node run` in `/var/lib/tiebeam`.

use std::io::Write as _;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use tiebeam_api::JoinRole;
use tiebeam_api::operations::CreateJoinToken;
use tiebeam_commands::cluster::create_join_token;
use tiebeam_commands::{health, http};
use tiebeam_node::input::HostPort;
use tiebeam_node::{Config, JoinSection, world};

const UNIT: &str = "tiebeam.service";

/// How long a new node may take to become ready, and how often it is asked.
const READY_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// How many cores the first token admits. With the first host, three cores survive the loss of one.
const FURTHER_CORES: u32 = 2;

/// Fails if systemd doesn't know the unit, before a use of a token is spent on a node that can't start.
pub(super) fn check_installed() -> Result<()> {
    systemctl(&["cat", UNIT]).context(
        "--service needs systemd and the unit tiebeam.service; hint: install the package, or omit --service to run \
         the node in the foreground",
    )
}

/// Starts the service, now and at every boot. A service that runs is left alone.
pub(super) fn start() -> Result<()> {
    systemctl(&["enable", "--now", UNIT])
}

pub(super) fn wait_until_ready(config: &Config) -> Result<()> {
    let name = &config.node.name;
    let wait = async {
        while !health::is_ready(local_address(config)).await {
            world::sleep(POLL_INTERVAL).await;
        }
    };
    let waited = http::runtime()?.block_on(async { world::timeout(READY_TIMEOUT, wait).await });
    ensure!(
        waited.is_ok(),
        "{name} isn't ready after {READY_TIMEOUT:?}; hint: tiebeam node health, and journalctl --unit tiebeam"
    );

    Ok(writeln!(std::io::stderr(), "{name} is ready")?)
}

/// Creates the first tokens of a cluster, and prints the commands for further hosts.
///
/// A node in the foreground doesn't do this, since its output usually goes to a log.
pub(super) fn print_join_commands(config: &Config) -> Result<()> {
    let create = |request| -> Result<String> {
        let created = http::runtime()?.block_on(create_join_token(local_address(config), request));
        Ok(created.context("first tokens can't be created; hint: tiebeam cluster token create")?.token)
    };
    let for_cores = create(CreateJoinToken::new(JoinRole::Core).uses(FURTHER_CORES))?;
    let for_edges = create(CreateJoinToken::new(JoinRole::ConfinedEdge))?;

    let command = format!("sudo tiebeam node start --service --join {} --token-file -", join_address(config)?);
    Ok(writeln!(
        std::io::stdout(),
        "Within a day, run this on {FURTHER_CORES} more hosts for cores:\n  echo {for_cores} | {command}\n\
         And this on any number of hosts for confined edges:\n  echo {for_edges} | {command}"
    )?)
}

/// Returns where other hosts reach the first one to join, without the default port.
fn join_address(config: &Config) -> Result<String> {
    let own = config.cluster.cores.values().next().context("configuration names no core")?;
    let own = HostPort::parse(own, None)?.to_string();
    let host = own.rsplit_once(':').map_or(own.as_str(), |(host, _)| host);

    let port = config.join.listen.port();
    Ok(if port == JoinSection::default().listen.port() { host.to_owned() } else { format!("{host}:{port}") })
}

/// Returns the node's HTTP address as a program on its host calls it.
fn local_address(config: &Config) -> SocketAddr {
    let mut address = config.listen.http;
    if address.ip().is_unspecified() {
        address.set_ip(if address.is_ipv4() { Ipv4Addr::LOCALHOST.into() } else { Ipv6Addr::LOCALHOST.into() });
    }
    address
}

fn systemctl(arguments: &[&str]) -> Result<()> {
    // Standard input may hold the token.
    let output = Command::new("systemctl").args(arguments).stdin(Stdio::null()).output();
    let output = output.context("systemctl can't be run")?;
    let error = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "systemctl {} has failed: {}", arguments.join(" "), error.trim());
    Ok(())
}
