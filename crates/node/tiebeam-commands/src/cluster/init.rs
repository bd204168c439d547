//! `tiebeam cluster init`: writes certificates and configurations for the nodes of a new cluster.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{Read as _, Write as _};
use std::os::unix::fs::{OpenOptionsExt as _, chown, fchown};
use std::path::{Path, PathBuf};
use std::str::FromStr;

use anyhow::{Context, Result, bail, ensure};
use comfy_table::Table;
use tiebeam_cluster::NODE_PORT;
use tiebeam_net::ca::Authority;
use tiebeam_net::input::{self, HostPort};
use tiebeam_net::{Identity, NAME_BYTES_MAX, PartitionCount};
use tiebeam_wire::{NodeId, Role};
use toml::Value;

use crate::output::table;

/// The administrator whose certificate is written beside the authority's.
const ADMINISTRATOR: &str = "admin";

const COOKIE_FILE: &str = "cookie";

/// The file beside the cookie that has the number of partitions of workflows, unless that is the default.
const PARTITIONS_FILE: &str = "workflow-partitions";

/// The empty file, beside `node.pem`, that keeps a core from founding a cluster by itself.
const MARK_FILE: &str = "node.no-founding";

/// The empty file that lets it found one all the same. The core removes it.
const PERMIT_FILE: &str = "node.founding-permit";

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// The cluster's name, at most 16 lower-case letters, digits or hyphens.
    #[arg(long)]
    name: String,
    /// The core nodes that found the cluster: ID=NAME or ID=NAME:PORT, separated by commas. Three or five are best.
    #[arg(long, value_delimiter = ',', required = true)]
    cores: Vec<NodeAddress>,
    /// Edge nodes, in the same form.
    #[arg(long, value_delimiter = ',')]
    edges: Vec<NodeAddress>,
    /// Core nodes that vote later, after tiebeam cluster add or replace, in the same form.
    #[arg(long, value_delimiter = ',')]
    spares: Vec<NodeAddress>,
    /// Where the nodes' directories go.
    #[arg(long, default_value = "nodes")]
    dir: PathBuf,
    /// Where the authority, the cookie and the administrator's certificate are, or go: not on a node's machine.
    #[arg(long, default_value = "ca")]
    ca: PathBuf,
    /// Where each node will find its directory on its own machine, if that isn't where it is written.
    #[arg(long, value_name = "DIR")]
    mounted_at: Option<PathBuf>,
    /// Give the nodes' directories to this user and group, in numbers.
    #[arg(long, value_name = "UID:GID")]
    owner: Option<Owner>,
    /// The number of partitions of workflows and durable actors, if 16 are too few. It can't change later.
    #[arg(long, value_name = "COUNT", value_parser = ["16", "32", "64", "128", "256"])]
    workflow_partitions: Option<String>,
}

/// A node's number, and where the others reach it.
#[derive(Clone, Debug)]
struct NodeAddress {
    id: u64,
    at: HostPort,
}

impl FromStr for NodeAddress {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> Result<Self> {
        let parts = text.split_once('=').and_then(|(id, at)| Some((id.trim().parse().ok()?, at)));
        let (id, at) =
            parts.filter(|(id, _)| *id > 0).context("expected ID=NAME or ID=NAME:PORT, with an ID from 1")?;
        Ok(Self { id, at: HostPort::parse(at, Some(NODE_PORT))? })
    }
}

impl NodeAddress {
    /// Returns the node's name: the first part of the host's name, or role and id if that is no valid name.
    fn name(&self, role: Role) -> String {
        let first = self.at.host().split('.').next().unwrap_or_default().to_ascii_lowercase();
        let is_name = (1..=NAME_BYTES_MAX).contains(&first.len())
            && first.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
            && self.at.address().is_none();
        if is_name { first } else { format!("{role}-{}", self.id) }
    }
}

#[derive(Clone, Copy, Debug)]
struct Owner {
    user: u32,
    group: u32,
}

impl FromStr for Owner {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parts = text.split_once(':').and_then(|(user, group)| Some((user.parse().ok()?, group.parse().ok()?)));
        let (user, group) = parts.ok_or("expected two numbers, as in 65532:65532")?;
        Ok(Self { user, group })
    }
}

/// Writes the missing directories. Returns a table of all nodes.
pub(super) fn run(args: &Args) -> Result<Table> {
    let cores = args.cores.iter().chain(&args.spares).map(|node| (Role::Core, node));
    let nodes: Vec<(Role, &NodeAddress)> = cores.chain(args.edges.iter().map(|node| (Role::Edge, node))).collect();
    check(&nodes)?;
    let cluster = NewCluster::open(args)?;
    let mut written = table(&["id", "name", "role", "directory", ""]);
    for (role, node) in nodes {
        let name = node.name(role);
        let dir = args.dir.join(&name);
        let outcome = if dir.join("node.toml").exists() {
            "was there"
        } else {
            cluster.write_node(role, node, &dir)?;
            "written"
        };
        written.add_row([&*node.id.to_string(), &*name, &*role.to_string(), &*dir.display().to_string(), outcome]);
    }
    Ok(written)
}

/// Refuses nodes with the same id or name.
fn check(nodes: &[(Role, &NodeAddress)]) -> Result<()> {
    let mut names = BTreeMap::new();
    let mut ids = BTreeMap::new();
    for (role, node) in nodes {
        let name = node.name(*role);
        if let Some(other) = ids.insert(node.id, name.clone()) {
            bail!("nodes {other} and {name} have the same id, {}", node.id);
        }
        if let Some(other) = names.insert(name.clone(), node.id) {
            bail!("nodes {other} and {} have the same name, {name}", node.id);
        }
    }
    Ok(())
}

/// The data that all nodes of the cluster share.
struct NewCluster<'a> {
    args: &'a Args,
    authority: Authority,
    cookie: String,
    workflow_partitions: PartitionCount,
    /// Whether this run has made the cookie. A later run gives no permit, since the cluster may exist by then.
    is_first_run: bool,
}

impl<'a> NewCluster<'a> {
    /// Reads the authority and the cookie, or makes them, and the administrator's certificate.
    fn open(args: &'a Args) -> Result<Self> {
        let ca = &args.ca;
        let authority =
            if ca.join("ca.key").exists() { Authority::load(ca) } else { Authority::create(ca, &args.name) }?;
        ensure!(
            authority.cluster() == args.name,
            "{} has the authority of cluster {:?}, not of {:?}; hint: name another directory with --ca",
            ca.display(),
            authority.cluster(),
            args.name
        );
        let is_first_run = !ca.join(COOKIE_FILE).exists();
        let workflow_partitions = if is_first_run { record_partitions(args) } else { recall_partitions(args) }?;

        let cluster = Self { args, authority, cookie: cookie(ca)?, workflow_partitions, is_first_run };
        if !ca.join(format!("{ADMINISTRATOR}.key")).exists() {
            let identity = cluster.identity(0, ADMINISTRATOR, Role::Admin);
            cluster.authority.issue(identity)?.write(ca)?;
        }
        Ok(cluster)
    }

    fn identity(&self, id: u64, name: &str, role: Role) -> Identity {
        Identity { node: NodeId(id), name: name.to_owned(), role, cluster: self.args.name.clone() }
    }

    /// Writes a node's directory. The configuration comes last, so that a directory that has it is complete.
    fn write_node(&self, role: Role, node: &NodeAddress, dir: &Path) -> Result<()> {
        let issued = self.authority.issue(self.identity(node.id, &node.name(role), role))?;
        fs::create_dir_all(dir).with_context(|| format!("directory {} can't be made", dir.display()))?;
        let owner = self.args.owner;
        if let Some(Owner { user, group }) = owner {
            chown(dir, Some(user), Some(group))
                .with_context(|| format!("directory {} can't be given to user {user}", dir.display()))?;
        }
        let write = |name: &str, text: &str, mode| write(&dir.join(name), text, mode, owner);
        write("ca.pem", self.authority.pem(), 0o644)?;
        write("node.pem", &issued.certificate, 0o644)?;
        write("node.key", &issued.key, 0o600)?;

        if self.args.cores.iter().any(|founder| founder.id == node.id) {
            write(MARK_FILE, "", 0o644)?;
            if self.is_first_run {
                write(PERMIT_FILE, "", 0o644)?;
            }
        }

        let mounted_at = self.args.mounted_at.clone().map_or_else(|| dir.canonicalize(), Ok)?;
        write("node.toml", &self.config(&issued.identity, node.at.port(), &mounted_at), 0o600)
    }

    fn config(&self, identity: &Identity, port: u16, dir: &Path) -> String {
        let path = |name: &str| Value::String(dir.join(name).display().to_string());
        let Identity { node, name, role, cluster } = identity;
        // A socket of IPv4 can't send to an IPv6 address, which is written in brackets.
        let has_ipv6 = self.args.cores.iter().any(|node| node.at.to_string().starts_with('['));
        let any = if has_ipv6 { "[::]" } else { "0.0.0.0" };
        let cores = self.args.cores.iter().map(|node| format!("{} = \"{}\"", node.id, node.at));
        let count = self.workflow_partitions;
        let partitions =
            if count == PartitionCount::DEFAULT { String::new() } else { format!("workflow_partitions = {count}\n") };

        format!(
            "# Written by tiebeam cluster init; configs/core.toml explains every key.\n\
             [node]\nid = {}\nname = \"{name}\"\nrole = \"{role}\"\ndir = {}\n\n\
             [listen]\nquic = \"{any}:{port}\"\n\n\
             [tls]\nca = {}\ncert = {}\nkey = {}\n\n\
             [cluster]\nname = \"{cluster}\"\ncookie = \"{}\"\ncores = {{ {} }}\n{partitions}",
            node.0,
            path("data"),
            path("ca.pem"),
            path("node.pem"),
            path("node.key"),
            self.cookie,
            cores.collect::<Vec<_>>().join(", "),
        )
    }
}

/// Returns the number of partitions for a new cluster, and keeps it for the nodes that later runs write.
fn record_partitions(args: &Args) -> Result<PartitionCount> {
    let Some(chosen) = &args.workflow_partitions else { return recall_partitions(args) };
    write(&args.ca.join(PARTITIONS_FILE), chosen, 0o644, None)?;
    parse_partitions(chosen)
}

/// Returns the number of partitions that the first run has chosen, and refuses another one.
fn recall_partitions(args: &Args) -> Result<PartitionCount> {
    let path = args.ca.join(PARTITIONS_FILE);
    let mut recorded = PartitionCount::DEFAULT;
    if path.exists() {
        let unreadable = || format!("file {} can't be read", path.display());
        let text = input::read_file(&path).with_context(unreadable)?;
        recorded = parse_partitions(input::value(&text)).with_context(unreadable)?;
    }

    if let Some(chosen) = &args.workflow_partitions {
        ensure!(
            parse_partitions(chosen)? == recorded,
            "the earlier nodes of this cluster were written with {recorded} partitions of workflows, not {chosen}; \
             hint: omit the option, or write the cluster's real number to {}",
            path.display()
        );
    }
    Ok(recorded)
}

fn parse_partitions(text: &str) -> Result<PartitionCount> {
    text.parse().ok().and_then(PartitionCount::new).context("expected 16, 32, 64, 128 or 256")
}

/// Returns the cluster's cookie. Creates it the first time, from the system's entropy.
fn cookie(ca: &Path) -> Result<String> {
    let path = ca.join(COOKIE_FILE);
    if path.exists() {
        let cookie = input::read_file(&path).with_context(|| format!("cookie {} can't be read", path.display()))?;
        return Ok(input::value(&cookie).to_owned());
    }
    let mut secret = [0; 32];
    File::open("/dev/urandom").and_then(|mut file| file.read_exact(&mut secret)).context("no entropy")?;
    let cookie = hex::encode(secret);
    write(&path, &cookie, 0o600, None)?;
    Ok(cookie)
}

/// Writes a file atomically: after a crash it is complete or missing.
fn write(path: &Path, text: &str, mode: u32, owner: Option<Owner>) -> Result<()> {
    let part = path.with_extension("part");
    let attempt = || {
        let mut file = File::options().write(true).create(true).truncate(true).mode(mode).open(&part)?;
        if let Some(Owner { user, group }) = owner {
            fchown(&file, Some(user), Some(group))?;
        }
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        fs::rename(&part, path)
    };
    attempt().with_context(|| format!("file {} can't be written", path.display()))
}
