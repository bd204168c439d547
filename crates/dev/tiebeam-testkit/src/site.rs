//! Prepares nodes one by one, for tests that choose their ids, certificates or founders.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Stdio;

use tempfile::TempDir;
use tiebeam_node::Identity;
use tiebeam_node::ca::Authority;
use tiebeam_node::wire::{NodeId, Role};
use tiebeam_world::testkit::claim_loopback_address;

use crate::node_file::{CLUSTER, COOKIE, NodeFile, set_founders};
use crate::process::Process;

/// A directory with an authority of its own.
#[derive(Debug)]
pub struct Site {
    /// The directory, which is removed when the site is dropped.
    pub dir: TempDir,
    /// The authority, whose files are in `ca`.
    pub authority: Authority,
}

impl Default for Site {
    fn default() -> Self {
        Self::new()
    }
}

impl Site {
    /// Creates a temporary directory and its authority.
    pub fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let authority = Authority::create(&dir.path().join("ca"), CLUSTER).unwrap();
        Self { dir, authority }
    }

    /// Issues a certificate, writes its files, and returns the configuration of a node that uses it. A core node is its
    /// cluster's only core, and an edge node knows no cores.
    pub fn node(&self, id: u64, role: Role) -> NodeFile {
        self.named_node(id, &format!("{role}-{id}"), role)
    }

    /// As [`Site::node`], with any name.
    pub fn named_node(&self, id: u64, name: &str, role: Role) -> NodeFile {
        let name = name.to_owned();
        let cluster = CLUSTER.to_owned();
        let issued = self.authority.issue(Identity { node: NodeId(id), name: name.clone(), role, cluster }).unwrap();
        issued.write(&self.path("certs")).unwrap();
        let host = claim_loopback_address();
        let quic = SocketAddr::from((host, 4400));
        let http = SocketAddr::from((host, 4000));
        NodeFile {
            id,
            role,
            dir: self.path(&name),
            quic,
            http,
            ca: self.path("ca/ca.pem"),
            cert: self.path(&format!("certs/{name}.pem")),
            key: self.path(&format!("certs/{name}.key")),
            cookie: COOKIE.to_owned(),
            cores: (role == Role::Core).then_some((id, quic)).into_iter().collect(),
            name,
        }
    }

    /// As [`Site::node`], for a confined edge.
    pub fn confined_edge(&self, id: u64) -> NodeFile {
        let file = self.node(id, Role::Edge);
        let identity =
            Identity { node: NodeId(id), name: file.name.clone(), role: Role::Edge, cluster: CLUSTER.to_owned() };
        self.authority.issue_confined(identity).unwrap().write(&self.path("certs")).unwrap();
        file
    }

    /// Prepares cores 1 to `N`, of which the first `founders` found the cluster.
    pub fn cores<const N: usize>(&self, founders: usize) -> [NodeFile; N] {
        let mut files: [NodeFile; N] = std::array::from_fn(|index| self.node(index as u64 + 1, Role::Core));
        set_founders(&mut files, founders);
        files
    }

    /// Issues an administrator's certificate, and writes it to `ca/NAME.pem` and `ca/NAME.key`.
    pub fn issue_admin(&self, name: &str) {
        let identity =
            Identity { node: NodeId(0), name: name.to_owned(), role: Role::Admin, cluster: CLUSTER.to_owned() };
        self.authority.issue(identity).unwrap().write(&self.path("ca")).unwrap();
    }

    /// Returns the path of `name` in the site's directory.
    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Writes a file in the site's directory, and returns its path as an argument for a command.
    pub fn write_file(&self, name: &str, text: &str) -> String {
        let path = self.path(name);
        std::fs::write(&path, text).unwrap();
        path.display().to_string()
    }

    /// Writes a node's configuration file; returns its path.
    pub fn write(&self, text: &str) -> PathBuf {
        let id = text.lines().find_map(|line| line.strip_prefix("id = ")?.parse::<u64>().ok());
        let other = id.filter(|id| *id > 1).map(|id| format!("-{id}")).unwrap_or_default();
        let path = self.path(&format!("node{other}.toml"));
        std::fs::write(&path, text).unwrap();
        path
    }

    /// Starts a node on `text`.
    pub fn start(&self, text: &str) -> Process {
        let config = self.write(text);
        let ready = Process::start(&config);
        ready.until("node started");
        ready
    }

    /// Starts a node that must fail with status 1, and returns its error output.
    pub fn refused(&self, text: &str) -> String {
        let config = self.write(text);
        // Without standard input a node that starts nevertheless ends by itself, and with success.
        let output = Process::command(&config).env("TIEBEAM_TRACE", "error").stdin(Stdio::null()).output().unwrap();
        let text = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(1), "{text}");
        text.replace(&self.dir.path().display().to_string(), "DIR")
    }
}
