//! Runs the nodes of a cluster as processes on loopback, for benchmarks and tests of a whole cluster.
//!
//! Each node is the calling program, started again with `--node FILE`, in which case it must call [`be`]. One more edge
//! node is configured but not started: the program can [`start`] it in its own process, to observe the cluster from
//! within.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
pub use nix::sys::signal::Signal;
use nix::sys::signal::kill;
use nix::unistd::Pid;
use tempfile::TempDir;
use tiebeam_node::ca::Authority;
use tiebeam_node::wire::{NodeId, Role};
use tiebeam_node::{Application, Config, Identity, Node};
use tokio::signal::unix::{SignalKind, signal};

/// The processes, and the folder with all that they need. Dropping it kills what still runs and removes the folder.
#[derive(Debug)]
pub struct Nodes {
    folder: TempDir,
    cores: usize,
    quic: Vec<SocketAddr>,
    http: Vec<SocketAddr>,
    children: Vec<Option<Child>>,
}

/// Starts a node in this process from a configuration file.
///
/// # Errors
/// Returns the errors of [`Config::load`] and [`Node::start`].
pub async fn start(config: &Path, apps: Vec<Arc<dyn Application>>) -> anyhow::Result<Node> {
    Ok(tiebeam_node::start_with_config(Config::load(config, None)?, apps).await?)
}

/// Runs a node until SIGTERM, and then stops it gracefully.
///
/// # Errors
/// As [`start`].
pub async fn be(config: &Path, apps: Vec<Arc<dyn Application>>) -> anyhow::Result<()> {
    // As `tiebeam node run` does.
    tiebeam_node::disable_huge_pages();
    let mut terminate = signal(SignalKind::terminate())?;
    let node = start(config, apps).await?;
    terminate.recv().await;
    node.stop().await;
    Ok(())
}

impl Nodes {
    /// Makes certificates and configurations of cores, of edges, and of the observer, in a new folder in `parent`.
    /// Those of the processes end with `sections`.
    ///
    /// # Errors
    /// Returns errors of the operating system.
    pub fn lay_out(parent: &Path, cores: usize, edges: usize, sections: &str) -> anyhow::Result<Self> {
        let count = cores + edges;
        let folder = TempDir::new_in(parent)?;
        let authority = Authority::create(&folder.path().join("ca"), CLUSTER)?;

        // Held until all are known, so that no port is taken twice.
        let sockets: Vec<_> = (0..=count).map(|_| UdpSocket::bind(LOOPBACK)).collect::<Result<_, _>>()?;
        let listeners: Vec<_> = (0..=count).map(|_| TcpListener::bind(LOOPBACK)).collect::<Result<_, _>>()?;
        let quic: Vec<_> = sockets.iter().map(UdpSocket::local_addr).collect::<Result<_, _>>()?;
        let http: Vec<_> = listeners.iter().map(TcpListener::local_addr).collect::<Result<_, _>>()?;

        let core_entries: Vec<_> = (0..cores).map(|i| format!("{} = \"{}\"", i + 1, quic[i])).collect();
        let core_entries = core_entries.join(", ");
        for i in 0..=count {
            let node = NodeId(i as u64 + 1);
            let name = name(cores, i);
            let role = if i < cores { Role::Core } else { Role::Edge };
            let identity = Identity { node, name: name.clone(), role, cluster: CLUSTER.to_owned() };
            authority.issue(identity)?.write(&folder.path().join("certs"))?;
            if role == Role::Core {
                fs::write(folder.path().join(format!("certs/{name}.founding-permit")), "")?;
            }

            let root = folder.path().display();
            let text = format!(
                "[node]\nid = {}\nname = \"{name}\"\nrole = \"{role}\"\ndir = \"{root}/{name}\"\n\n\
                 [listen]\nquic = \"{}\"\nhttp = \"{}\"\n\n\
                 [tls]\nca = \"{root}/ca/ca.pem\"\ncert = \"{root}/certs/{name}.pem\"\nkey = \"{root}/certs/{name}.key\"\n\n\
                 [cluster]\nname = \"{CLUSTER}\"\ncookie = \"a secret of the testbed\"\ncores = {{ {core_entries} }}\n\n{}",
                node.0,
                quic[i],
                http[i],
                if i < count { sections } else { "" },
            );
            fs::write(folder.path().join(format!("{name}.toml")), text)?;
        }
        Ok(Self { folder, cores, quic, http, children: (0..count).map(|_| None).collect() })
    }

    /// How many processes there are.
    #[must_use]
    pub fn count(&self) -> usize {
        self.children.len()
    }

    /// Returns the configuration file of the observer, the edge node that this process can run.
    #[must_use]
    pub fn observer(&self) -> PathBuf {
        self.config(self.children.len())
    }

    /// The name of node `i`, cores first.
    #[must_use]
    pub fn name(&self, i: usize) -> String {
        name(self.cores, i)
    }

    /// Where node `i` serves HTTP.
    #[must_use]
    pub fn page(&self, i: usize) -> SocketAddr {
        self.http[i]
    }

    /// Where node `i` is reached by the others; the last is the observer's.
    #[must_use]
    pub fn quic(&self, i: usize) -> SocketAddr {
        self.quic[i]
    }

    /// Where node `i` keeps its data.
    #[must_use]
    pub fn data(&self, i: usize) -> PathBuf {
        self.folder.path().join(self.name(i))
    }

    /// Returns the configuration file of node `i`, with which this process can run that node.
    #[must_use]
    pub fn config(&self, i: usize) -> PathBuf {
        self.folder.path().join(format!("{}.toml", self.name(i)))
    }

    /// Starts all processes.
    ///
    /// # Errors
    /// Returns errors of the operating system.
    pub fn start_all(&mut self) -> anyhow::Result<()> {
        (0..self.children.len()).try_for_each(|i| self.start(i))
    }

    /// Starts node `i`.
    ///
    /// # Errors
    /// Returns errors of the operating system.
    pub fn start(&mut self, i: usize) -> anyhow::Result<()> {
        let mut command = Command::new(std::env::current_exe()?);
        command.arg("--node").arg(self.config(i)).stdin(Stdio::null()).stdout(Stdio::null());
        self.children[i] = Some(command.spawn().with_context(|| format!("node {} can't be started", self.name(i)))?);
        Ok(())
    }

    /// The process of node `i`.
    ///
    /// # Errors
    /// Fails if the node isn't running.
    pub fn process(&self, i: usize) -> anyhow::Result<u32> {
        let child = self.children[i].as_ref().with_context(|| format!("node {} doesn't run", self.name(i)))?;
        Ok(child.id())
    }

    /// Sends a signal to node `i`, and doesn't wait for what it does.
    ///
    /// # Errors
    /// Fails if the node isn't running.
    pub fn signal(&self, i: usize, signal: Signal) -> anyhow::Result<()> {
        Ok(kill(Pid::from_raw(self.process(i)?.try_into()?), signal)?)
    }

    /// Ends node `i` by a signal; returns how long it took.
    ///
    /// # Errors
    /// Fails if the node isn't running, or if it exits with an error after SIGTERM.
    #[expect(clippy::disallowed_methods, reason = "measured on real time")]
    pub async fn end(&mut self, i: usize, by: Signal) -> anyhow::Result<Duration> {
        let began = Instant::now();
        self.signal(i, by)?;
        let mut child = self.children[i].take().context("the node has no process")?;
        let ended = tokio::task::spawn_blocking(move || child.wait()).await??;
        if by == Signal::SIGTERM && !ended.success() {
            bail!("node {} ended with {ended} after SIGTERM", self.name(i));
        }
        Ok(began.elapsed())
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        for child in self.children.iter_mut().flatten() {
            // Errors can't be reported from `drop`.
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

fn name(cores: usize, i: usize) -> String {
    if i < cores { format!("core-{}", i + 1) } else { format!("edge-{}", i + 1 - cores) }
}

const CLUSTER: &str = "testbed";
const LOOPBACK: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 0);
