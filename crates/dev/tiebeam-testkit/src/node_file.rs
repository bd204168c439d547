//! Writes the configuration of a node, and runs commands against that node.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Output;

use tiebeam_node::wire::Role;
use tiebeam_wait::{Wait, poll_until};

use crate::process::tiebeam_command;

/// The cluster's name in each [`NodeFile`].
pub const CLUSTER: &str = "tests";

/// The cookie of a new [`NodeFile`].
pub const COOKIE: &str = "a secret of the tests";

/// The values of a configuration file.
#[derive(Clone, Debug)]
pub struct NodeFile {
    /// The value of `node.id`.
    pub id: u64,
    /// The value of `node.name`.
    pub name: String,
    /// The value of `node.role`.
    pub role: Role,
    /// The data directory.
    pub dir: PathBuf,
    /// The address for other nodes.
    pub quic: SocketAddr,
    /// The address of the admin API and the dashboard.
    pub http: SocketAddr,
    /// The file with the authority's certificate.
    pub ca: PathBuf,
    /// The file with the node's certificate.
    pub cert: PathBuf,
    /// The file with the node's private key.
    pub key: PathBuf,
    /// The cluster's secret.
    pub cookie: String,
    /// The QUIC addresses of the cores that found the cluster, by id.
    pub cores: BTreeMap<u64, SocketAddr>,
}

impl NodeFile {
    /// Returns the text of the file, which ends in section `[cluster]`.
    pub fn text(&self) -> String {
        let Self { id, name, role, dir, quic, http, ca, cert, key, cookie, cores } = self;
        let cores: Vec<String> = cores.iter().map(|(id, at)| format!("{id} = \"{at}\"")).collect();
        format!(
            "[node]\nid = {id}\nname = \"{name}\"\nrole = \"{role}\"\ndir = {dir:?}\n\
             [listen]\nquic = \"{quic}\"\nhttp = \"{http}\"\n\
             [tls]\nca = {ca:?}\ncert = {cert:?}\nkey = {key:?}\n\
             [cluster]\nname = \"{CLUSTER}\"\ncookie = \"{cookie}\"\ncores = {{ {} }}\n",
            cores.join(", ")
        )
    }

    /// Runs a command against the node; returns its status and all that it wrote.
    pub fn tiebeam(&self, arguments: &[&str]) -> (i32, String) {
        let mut command = tiebeam_command();
        command.args(arguments).env("TIEBEAM_NODE", self.http.to_string());
        let Output { status, stdout, stderr } = command.output().unwrap();
        (status.code().unwrap(), String::from_utf8(stdout).unwrap() + &String::from_utf8(stderr).unwrap())
    }

    /// Runs a command once, asserts that it exits with `code` and prints `text`, and returns all that it wrote.
    #[track_caller]
    pub fn expect(&self, arguments: &[&str], code: i32, text: &str) -> String {
        let (found, printed) = self.tiebeam(arguments);
        assert!(found == code && printed.contains(text), "{arguments:?} exits with {found}: {printed}");
        printed
    }

    /// Repeats a command until it succeeds, and returns what it wrote then.
    #[track_caller]
    pub fn until_ok(&self, arguments: &[&str]) -> String {
        poll_until(|| self.tiebeam(arguments), |(code, _)| *code == 0).1
    }

    /// Repeats a command until it prints `text`, whatever its status.
    #[track_caller]
    pub fn until_printed(&self, arguments: &[&str], text: &str) {
        poll_until(|| self.tiebeam(arguments).1, |printed| printed.contains(text));
    }

    /// Returns the table of `cluster status`. The machine of the tests may be low on disk, which adds warnings.
    pub fn cluster_status(&self) -> String {
        without_resource_warnings(&self.run_ok(&["cluster", "status"]))
    }

    /// Waits until the rows of `cluster status` satisfy `condition`.
    pub fn until_cluster_status(&self, condition: impl Fn(&[&str]) -> bool) {
        let wait = Wait::secs(60).every_ms(200);
        wait.block_until_value(
            "the expected state of the cluster",
            || self.cluster_status(),
            |printed| {
                let groups: Vec<&str> = printed.lines().skip(2).collect();
                !groups.is_empty() && condition(&groups)
            },
        );
    }

    /// Runs a command and returns its output. Tries up to four times, since an election can be slow on a busy machine.
    pub fn run_ok(&self, arguments: &[&str]) -> String {
        let mut printed = String::new();
        for _ in 0..4 {
            let code;
            (code, printed) = self.tiebeam(arguments);
            if code == 0 {
                return printed;
            }
        }
        panic!("{arguments:?} failed: {printed}");
    }
}

/// Removes the warnings that depend on the machine of the tests.
pub fn without_resource_warnings(printed: &str) -> String {
    let is_warning = |line: &&str| line.starts_with("warning: ") && line.contains(" is low on resources: ");
    printed.split_inclusive('\n').filter(|line| !is_warning(line)).collect()
}

/// Makes one cluster of `files`, of which the first `founders` found it. They get permits, as from `tiebeam cluster init`.
pub fn set_founders(files: &mut [NodeFile], founders: usize) {
    for founder in &files[..founders] {
        std::fs::write(founder.cert.with_extension("founding-permit"), "").unwrap();
    }

    let cores: BTreeMap<_, _> = files[..founders].iter().map(|file| (file.id, file.quic)).collect();
    for file in files {
        file.cores.clone_from(&cores);
    }
}
