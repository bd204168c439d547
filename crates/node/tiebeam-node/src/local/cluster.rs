//! Runs the nodes of a local cluster as child processes.

use std::fs::{self, File};
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};

use tiebeam_wire::NodeId;

use super::{LocalError, LocalNode, file_error};

/// The number of bytes at the end of a log file in which to find its last lines.
const LAST_LINES_BYTES_MAX: u64 = 16 * 1024;

/// The prepared nodes of a local cluster, as child processes. Dropping it kills the nodes that still run.
///
/// A node also stops by itself when this process ends for any reason, because its standard input closes. Signals from a
/// terminal, as for Ctrl-C, don't reach the nodes.
#[derive(Debug)]
pub struct LocalCluster {
    nodes: Vec<LocalNode>,
    /// The child process of each node, in the order of `nodes`; none for a node that doesn't run.
    children: Vec<Option<Child>>,
    logs: PathBuf,
    /// The program of each node, in the order of `nodes`.
    programs: Vec<PathBuf>,
}

/// A node whose process ended by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EndedNode {
    /// Its index in [`LocalCluster::nodes`].
    pub index: usize,
    /// The exit status of its process.
    pub status: ExitStatus,
}

impl LocalCluster {
    /// Takes the nodes that [`lay_out`](super::lay_out) returned for `dir`, without starting them. `program` must run a
    /// node when it is called as `PROGRAM node run --exit-with-stdin --config FILE`, as the command `tiebeam` and
    /// every program that calls [`NodeBuilder::run`](crate::NodeBuilder::run) do.
    ///
    /// # Errors
    /// Returns [`LocalError::File`] if the directory for log files can't be created.
    pub fn new(dir: &Path, nodes: Vec<LocalNode>, program: PathBuf) -> Result<Self, LocalError> {
        let logs = dir.join("logs");
        fs::create_dir_all(&logs).map_err(file_error(&logs))?;
        let children = nodes.iter().map(|_| None).collect();
        let programs = vec![program; nodes.len()];
        Ok(Self { nodes, children, logs, programs })
    }

    /// Returns the nodes in order of id, cores first.
    #[must_use]
    pub fn nodes(&self) -> &[LocalNode] {
        &self.nodes
    }

    /// Returns the index of the node with this id.
    #[must_use]
    pub fn position(&self, id: NodeId) -> Option<usize> {
        self.nodes.iter().position(|node| node.id == id)
    }

    /// Returns the directory of the log files.
    #[must_use]
    pub fn logs(&self) -> &Path {
        &self.logs
    }

    /// Returns the log file of node `index`.
    #[must_use]
    pub fn log(&self, index: usize) -> PathBuf {
        self.logs.join(format!("{}.log", self.nodes[index].name))
    }

    /// Returns the process id of node `index`, if it runs.
    #[must_use]
    pub fn pid(&self, index: usize) -> Option<u32> {
        self.children[index].as_ref().map(Child::id)
    }

    /// Starts node `index` unless it runs already. Its output is appended to its log file.
    ///
    /// # Errors
    /// Returns [`LocalError`] if the log file can't be written or the process can't be started.
    pub fn start(&mut self, index: usize) -> Result<(), LocalError> {
        if self.children[index].is_some() {
            return Ok(());
        }

        let node = &self.nodes[index];
        let log = self.log(index);
        let log = File::options().create(true).append(true).open(&log).map_err(file_error(&log))?;

        let mut command = Command::new(&self.programs[index]);
        if node.role == tiebeam_wire::Role::Edge {
            // The variables are for all nodes, and an edge refuses this one.
            command.env_remove("TIEBEAM_STORAGE_LOGS");
        }

        let child = command
            .args(["node", "run", "--exit-with-stdin", "--config"])
            .arg(&node.config)
            // Microsoft's builds of ONNX Runtime otherwise report their start.
            .env("ORT_DISABLE_TELEMETRY", "1")
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(log)
            .process_group(0)
            .spawn()
            .map_err(|source| LocalError::Process { name: node.name.clone(), source })?;

        self.children[index] = Some(child);
        Ok(())
    }

    /// Starts all nodes that don't run.
    ///
    /// # Errors
    /// Fails as [`start`](Self::start) does, for the first node that can't be started.
    pub fn start_all(&mut self) -> Result<(), LocalError> {
        (0..self.nodes.len()).try_for_each(|index| self.start(index))
    }

    /// Stops node `index` gracefully, without waiting. Later [`take_ended`](Self::take_ended) returns it.
    pub fn stop(&mut self, index: usize) {
        if let Some(child) = &mut self.children[index] {
            drop(child.stdin.take());
        }
    }

    /// Stops node `index` gracefully, and starts it again with `program`, for example with that of another release.
    /// Takes as long as the node takes to stop.
    ///
    /// # Errors
    /// Fails as [`start`](Self::start) does. The node doesn't run then.
    pub fn replace(&mut self, index: usize, program: &Path) -> Result<(), LocalError> {
        self.stop(index);
        if let Some(mut child) = self.children[index].take() {
            let name = self.nodes[index].name.clone();
            child.wait().map_err(|source| LocalError::Process { name, source })?;
        }
        program.clone_into(&mut self.programs[index]);
        self.start(index)
    }

    /// Kills all of `nodes` with SIGKILL, and then waits until their processes have ended.
    ///
    /// # Errors
    /// Returns the error of the operating system.
    pub fn kill(&mut self, nodes: &[usize]) -> io::Result<()> {
        for index in nodes {
            if let Some(child) = &mut self.children[*index] {
                child.kill()?;
            }
        }
        for index in nodes {
            if let Some(mut child) = self.children[*index].take() {
                child.wait()?;
            }
        }
        Ok(())
    }

    /// Returns the nodes whose processes have ended since the last call, except those killed by [`kill`](Self::kill).
    ///
    /// # Errors
    /// Returns the error of the operating system.
    pub fn take_ended(&mut self) -> io::Result<Vec<EndedNode>> {
        let mut ended = Vec::new();
        for (index, child) in self.children.iter_mut().enumerate() {
            let Some(running) = child else { continue };
            if let Some(status) = running.try_wait()? {
                *child = None;
                ended.push(EndedNode { index, status });
            }
        }
        Ok(ended)
    }

    /// Returns the last `count` lines of a node's log file, for error messages.
    #[must_use]
    pub fn last_lines(&self, index: usize, count: usize) -> String {
        let mut text = Vec::new();
        let read = File::open(self.log(index)).and_then(|mut log| {
            let length = log.metadata()?.len();
            log.seek(SeekFrom::Start(length.saturating_sub(LAST_LINES_BYTES_MAX)))?;
            log.read_to_end(&mut text)
        });
        if let Err(error) = read {
            return format!("log file can't be read: {error}");
        }
        let text = String::from_utf8_lossy(&text);
        let lines: Vec<&str> = text.lines().collect();
        lines[lines.len().saturating_sub(count)..].join("\n")
    }
}

impl Drop for LocalCluster {
    fn drop(&mut self) {
        let all: Vec<usize> = (0..self.nodes.len()).collect();
        // Errors can't be reported here.
        let _ = self.kill(&all);
    }
}
