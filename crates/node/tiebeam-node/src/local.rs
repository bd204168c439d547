//! Prepares local clusters: a directory with an authority, and a certificate and configuration for each node.
//!
//! Use it for development, tests and demonstrations. Nodes of different directories never communicate.

mod cluster;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use tiebeam_net::ca::{Authority, AuthorityError};
use tiebeam_net::{Identity, input};
use tiebeam_wire::{NodeId, Role};
use toml::{Table, Value};

pub use self::cluster::{EndedNode, LocalCluster};
use crate::founding_files;

/// The cluster's name.
const CLUSTER: &str = "local";

/// Lets Kafka's clients on this machine connect at their default address. If the port is taken, the node starts without
/// it.
pub const KAFKA: &str = "[kafka]\nlisten = \"127.0.0.1:9092\"\nrequired = false\n\n";

/// Lets a core run the instances of deployments, as a cluster without edges needs. A small program has none.
pub(crate) const SERVICES_ON_CORE: &str = if cfg!(feature = "node") { "[services]\non_core = true\n\n" } else { "" };

/// The beginning of each configuration, up to the checksum of what follows it.
const CONFIG_HEAD: &str = "\
# This file is generated anew at each start, which drops edits.
# Change keys with the builder's `set`, or with TIEBEAM_SECTION_KEY variables.
# Checksum: ";

/// The number of loopback addresses to try when searching for free ports.
const HOSTS_TRIED_MAX: u32 = 100;

/// The ports to assign to new nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ports {
    /// Uses 127.0.0.1, with ports from 4000 for HTTP and from 4400 for QUIC, in order of node.
    Default,
    /// Uses the same ports at an unused loopback address. At 127.0.0.1, an outgoing connection of any program could
    /// take a node's port while the node is stopped.
    Free,
}

/// A prepared node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocalNode {
    /// The node's id. Ids count from 1, first the cores and then the edges.
    pub id: NodeId,
    /// Its name, such as `core-1`.
    pub name: String,
    /// Whether the node is a core or an edge. Its name begins with the same word.
    pub role: Role,
    /// The address on which it serves HTTP.
    pub http: SocketAddr,
    /// The address on which it listens for other nodes.
    pub quic: SocketAddr,
    /// The path of its configuration, for [`NodeBuilder::config_file`](crate::NodeBuilder::config_file).
    pub config: PathBuf,
}

/// Errors of preparing and starting local nodes.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum LocalError {
    /// The number of cores or edges is out of range.
    #[error("a local cluster has 1 to 9 cores and at most 16 edges, {cores} and {edges} were asked for")]
    Shape {
        /// The requested number of cores.
        cores: usize,
        /// The requested number of edges.
        edges: usize,
    },
    /// A file or a directory can't be read or written.
    #[error("{} can't be read or written", path.display())]
    File {
        /// The file or directory on which the operation has failed.
        path: PathBuf,
        /// The error of the operating system.
        #[source]
        source: io::Error,
    },
    /// Certificates can't be created.
    #[error("certificate can't be made")]
    Authority(
        #[doc(hidden)]
        #[from]
        AuthorityError,
    ),
    /// The directory has a node with this name but another id, since it was prepared with another number of cores.
    #[error(
        "{} holds node {name} with id {found}, not {id}: it was laid out for another number of cores; \
         ask for that number, or use another directory",
        dir.display()
    )]
    Id {
        /// The directory of the local cluster.
        dir: PathBuf,
        /// The node's name.
        name: String,
        /// The id that the node has in that directory.
        found: u64,
        /// The id that it would get with the requested number of cores.
        id: u64,
    },
    /// A node can't be started as a process.
    #[error("node {name} can't be started")]
    Process {
        /// The node's name.
        name: String,
        /// The error of the operating system.
        #[source]
        source: io::Error,
    },
    /// Another program listens on a port.
    #[error("port {address} ({what}) is in use by another program")]
    InUse {
        /// The loopback address and the port that a node needs.
        address: SocketAddr,
        /// `http` or `quic`.
        what: &'static str,
        /// The error of the operating system.
        #[source]
        source: io::Error,
    },
}

/// Prepares `cores` and `edges` in `dir`, cores first, without starting them. `apps` returns the `[apps.*]` sections of
/// the configuration of the node with this name.
///
/// Nodes that already exist in the directory keep their addresses, certificates and data, whether they run or not.
/// `ports` applies only to new nodes.
///
/// # Errors
/// Returns [`LocalError`]. Files that were already written are used the next time.
pub fn lay_out(
    dir: &Path,
    cores: usize,
    edges: usize,
    ports: Ports,
    apps: impl Fn(&str) -> String,
) -> Result<Vec<LocalNode>, LocalError> {
    lay_out_with(dir, cores, edges, ports, |node| apps(&node.name))
}

/// As [`lay_out`], for further `sections` that depend on more than a node's name.
///
/// # Errors
/// Fails as [`lay_out`] does.
#[doc(hidden)]
pub fn lay_out_with(
    dir: &Path,
    cores: usize,
    edges: usize,
    ports: Ports,
    sections: impl Fn(&LocalNode) -> String,
) -> Result<Vec<LocalNode>, LocalError> {
    write_nodes(dir, cores, edges, ports, &|node| Some(sections(node)))
}

/// Prepares the edge `number`, from 1, beside one core. The configuration of the core stays as it is.
pub(crate) fn lay_out_edge(dir: &Path, number: usize) -> Result<LocalNode, LocalError> {
    let mut nodes = write_nodes(dir, 1, number, Ports::Free, &|node| (node.role == Role::Edge).then(String::new))?;
    Ok(nodes.swap_remove(number))
}

/// Writes the files of the nodes for which there are `sections`.
fn write_nodes(
    dir: &Path,
    cores: usize,
    edges: usize,
    ports: Ports,
    sections: &dyn Fn(&LocalNode) -> Option<String>,
) -> Result<Vec<LocalNode>, LocalError> {
    if !(1..=9).contains(&cores) || edges > 16 {
        return Err(LocalError::Shape { cores, edges });
    }

    fs::create_dir_all(dir).map_err(file_error(dir))?;
    let dir = dir.canonicalize().map_err(file_error(dir))?;
    let authority = Authority::load(&dir.join("ca")).or_else(|_| Authority::create(&dir.join("ca"), CLUSTER))?;

    let names = (1..=cores).map(|n| (Role::Core, n)).chain((1..=edges).map(|n| (Role::Edge, n)));
    let names: Vec<(NodeId, Role, String)> =
        (1..).map(NodeId).zip(names).map(|(id, (role, n))| (id, role, format!("{role}-{n}"))).collect();

    let found = names.iter().map(|(id, _, name)| existing_addresses(&dir, *id, name)).collect::<Result<Vec<_>, _>>()?;
    let node = |((id, role, name), (http, quic)): ((NodeId, Role, String), Addresses)| LocalNode {
        id,
        role,
        http,
        quic,
        config: dir.join(format!("{name}.toml")),
        name,
    };
    let nodes: Vec<LocalNode> = names.into_iter().zip(addresses(ports, &found)?).map(node).collect();

    let cookie = cookie(&dir)?;
    let voters: BTreeMap<u64, SocketAddr> =
        nodes.iter().filter(|n| n.role == Role::Core).map(|n| (n.id.0, n.quic)).collect();
    // With permits, several cores don't listen for an earlier cluster first, and never found a second one.
    let needs_permits = cores > 1 && nodes.iter().all(|node| !dir.join(&node.name).exists());

    for node in &nodes {
        let Some(sections) = sections(node) else { continue };
        issue(&authority, &dir.join("certs"), node)?;
        if needs_permits && node.role == Role::Core {
            let permit = founding_files::permit_beside(&dir.join(format!("certs/{}.pem", node.name)));
            fs::write(&permit, "").map_err(file_error(&permit))?;
        }

        write_config(&node.config, &(config(&dir, node, &cookie, &voters) + &sections))?;
    }
    Ok(nodes)
}

/// Writes a configuration below a head that says that it is generated.
fn write_config(path: &Path, body: &str) -> Result<(), LocalError> {
    let text = with_head(body);
    let former = fs::read_to_string(path).unwrap_or_default();
    // A running node may read its file at any time, so the file is only written if it changes.
    if former == text {
        return Ok(());
    }

    if is_edited(&former) {
        tracing::warn!(
            path = %path.display(),
            "generated configuration was edited, and the edit is dropped; hint: use the builder's `set`, or a \
             TIEBEAM_SECTION_KEY variable"
        );
    }
    write_secret(path, &text)
}

/// The checksum tells an edit from a file that was generated for another directory or with other sections.
fn with_head(body: &str) -> String {
    format!("{CONFIG_HEAD}{:08x}\n{body}", tiebeam_wire::checksum::crc32c(body.as_bytes()))
}

/// Returns whether a file has changed since it was generated. One without a head, as up to 0.1.4, counts as unchanged.
fn is_edited(text: &str) -> bool {
    let body = text.split_once(CONFIG_HEAD).and_then(|(_, rest)| rest.split_once('\n'));
    body.is_some_and(|(_, body)| with_head(body) != text)
}

/// Returns the number of cores and edges in `dir`; none if it has no local cluster.
#[must_use]
pub fn laid_out(dir: &Path) -> Option<(usize, usize)> {
    let count = |role: Role| (1..).take_while(|n| dir.join(format!("{role}-{n}.toml")).is_file()).count();
    Some((count(Role::Core), count(Role::Edge))).filter(|(cores, _)| *cores > 0)
}

impl LocalNode {
    /// Checks that the node's ports are free, so that it can be started.
    ///
    /// # Errors
    /// Returns [`LocalError::InUse`] with the port.
    pub fn check_ports(&self) -> Result<(), LocalError> {
        check_ports((self.http, self.quic))
    }
}

/// The HTTP address and the QUIC address of a node.
type Addresses = (SocketAddr, SocketAddr);

/// Returns the addresses of an existing node. A configuration that can't be read counts as missing, and will be
/// replaced.
fn existing_addresses(dir: &Path, id: NodeId, name: &str) -> Result<Option<Addresses>, LocalError> {
    let text = fs::read_to_string(dir.join(format!("{name}.toml"))).unwrap_or_default();
    let table = text.parse::<Table>().unwrap_or_default();
    let value = |section: &str, key: &str| table.get(section).and_then(|section| section.get(key));
    let found = value("node", "id").and_then(Value::as_integer).and_then(|id| u64::try_from(id).ok());
    if let Some(found) = found.filter(|found| *found != id.0) {
        return Err(LocalError::Id { dir: dir.to_owned(), name: name.to_owned(), found, id: id.0 });
    }
    let address = |key| value("listen", key).and_then(Value::as_str).and_then(|text| text.parse().ok());
    Ok(address("http").zip(address("quic")))
}

pub(crate) fn file_error(path: &Path) -> impl Fn(io::Error) -> LocalError {
    move |source| LocalError::File { path: path.to_owned(), source }
}

/// Returns the addresses of all nodes. Existing nodes keep theirs, and new ones get addresses that are free now.
fn addresses(ports: Ports, found: &[Option<Addresses>]) -> Result<Vec<Addresses>, LocalError> {
    // All nodes of a cluster use the same host.
    if let Some(IpAddr::V4(host)) = found.iter().flatten().next().map(|(http, _)| http.ip()) {
        return free_addresses(host, found);
    }
    if ports == Ports::Default {
        return free_addresses(Ipv4Addr::LOCALHOST, found);
    }

    let host = || {
        let [a, b, ..] = tiebeam_world::random().to_le_bytes();
        Ipv4Addr::new(127, a.clamp(1, 254), b, 1)
    };
    let mut addresses = free_addresses(host(), found);
    for _ in 1..HOSTS_TRIED_MAX {
        if addresses.is_ok() {
            break;
        }
        addresses = free_addresses(host(), found);
    }
    addresses
}

/// Returns the addresses of all nodes at `host`, or an error if that of a new node is in use.
fn free_addresses(host: Ipv4Addr, found: &[Option<Addresses>]) -> Result<Vec<Addresses>, LocalError> {
    let new = |index: usize| {
        let index = u16::try_from(index).expect("a few nodes at most");
        let addresses = (SocketAddr::from((host, 4000 + index)), SocketAddr::from((host, 4400 + index)));
        check_ports(addresses).map(|()| addresses)
    };
    found.iter().enumerate().map(|(index, found)| found.map_or_else(|| new(index), Ok)).collect()
}

fn check_ports((http, quic): Addresses) -> Result<(), LocalError> {
    TcpListener::bind(http).map_err(|source| LocalError::InUse { address: http, what: "http", source })?;
    UdpSocket::bind(quic).map_err(|source| LocalError::InUse { address: quic, what: "quic", source })?;
    Ok(())
}

/// Returns the cluster's secret, and creates it at first use.
fn cookie(dir: &Path) -> Result<String, LocalError> {
    let path = dir.join("cookie");
    if let Ok(cookie) = input::read_file(&path) {
        return Ok(input::value(&cookie).to_owned());
    }
    let entropy = Path::new("/dev/urandom");
    let mut secret = [0; 32];
    File::open(entropy).and_then(|mut file| file.read_exact(&mut secret)).map_err(file_error(entropy))?;
    let cookie = hex::encode(secret);
    write_secret(&path, &cookie)?;
    Ok(cookie)
}

/// Writes a file that contains the cookie. A new file is readable only by its owner.
fn write_secret(path: &Path, text: &str) -> Result<(), LocalError> {
    let file = File::options().write(true).create(true).truncate(true).mode(0o600).open(path);
    file.and_then(|mut file| file.write_all(text.as_bytes())).map_err(file_error(path))
}

fn issue(authority: &Authority, certs: &Path, node: &LocalNode) -> Result<(), LocalError> {
    if !certs.join(format!("{}.pem", node.name)).exists() {
        let name = node.name.clone();
        let role = node.role;
        let node = node.id;
        authority.issue(Identity { node, name, role, cluster: CLUSTER.to_owned() })?.write(certs)?;
    }
    Ok(())
}

fn config(dir: &Path, node: &LocalNode, cookie: &str, cores: &BTreeMap<u64, SocketAddr>) -> String {
    let LocalNode { id, name, role, http, quic, .. } = node;
    // A program may have set it for the first core alone.
    let partitions = crate::data_dir::recorded_partition_count(&dir.join("core-1"));
    let partitions = partitions.map(|count| format!("workflow_partitions = {count}\n")).unwrap_or_default();

    let dir = dir.display();
    let cores: Vec<String> = cores.iter().map(|(id, at)| format!("{id} = \"{at}\"")).collect();
    format!(
        "[node]\nid = {}\nname = \"{name}\"\nrole = \"{role}\"\ndir = \"{dir}/{name}\"\n\n\
         [listen]\nquic = \"{quic}\"\nhttp = \"{http}\"\n\n\
         [tls]\nca = \"{dir}/ca/ca.pem\"\ncert = \"{dir}/certs/{name}.pem\"\nkey = \"{dir}/certs/{name}.key\"\n\n\
         [cluster]\nname = \"{CLUSTER}\"\ncookie = \"{cookie}\"\ncores = {{ {} }}\n{partitions}\n",
        id.0,
        cores.join(", "),
    )
}
