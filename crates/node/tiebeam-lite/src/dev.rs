//! `tiebeam dev`: a local cluster whose nodes can be stopped, killed and started again from another terminal.
//!
//! The nodes are children of the process that runs `tiebeam dev`. The other commands send requests to that process, so
//! it is the parent of every node, and no node outlives it.

mod control;
mod python;
mod readiness;
mod services;

use std::cell::OnceCell;
use std::io::Write as _;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use clap::{Args, Subcommand};
use tiebeam_commands::deploy::Watch;
use tiebeam_commands::health;
use tiebeam_commands::output::table;
use tiebeam_node::local::{self, LocalCluster, LocalError, LocalNode, Ports};
use tiebeam_node::wire::Role;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{UnixListener, UnixStream};
use tokio::signal::unix::{Signal, SignalKind, signal};

use self::control::{Control, LINE_TIMEOUT, NodeStatus, Request, Response};

/// The cluster's directory if `--dir` isn't given.
const DEFAULT_DIR: &str = ".tiebeam/dev";

/// How many cores and edges a new cluster has.
const DEFAULT_NODE_COUNTS: (usize, usize) = (3, 2);

/// The port at which Kafka's clients reach the first core. The other cores take the next ones.
const KAFKA_PORT: u16 = 9092;

/// The longest time that a node may take to stop gracefully before it is killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);

/// How long `tiebeam dev start` waits for the node's first answer.
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// How long ports may still be in use at the start: by nodes whose parent was killed a moment ago, and which stop now.
const PORTS_TIMEOUT: Duration = Duration::from_secs(10);

/// How often to check again for changes that send no notification.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// How many lines of a node's log are printed when it failed.
const LOG_LINES: usize = 3;

#[derive(Debug, Args)]
pub(crate) struct DevArgs {
    /// Nodes that vote. Default: as many as the directory has, 3 in a new one.
    #[arg(long)]
    cores: Option<usize>,
    /// Nodes that host services. Default: as many as the directory has, 2 in a new one.
    #[arg(long)]
    edges: Option<usize>,
    /// Where the nodes keep their data.
    #[arg(long, default_value = DEFAULT_DIR, global = true)]
    dir: PathBuf,
    /// Take another loopback address than 127.0.0.1 for a new cluster, so that several can run at once.
    #[arg(long)]
    free_ports: bool,
    /// Let tiebeam chaos start kill actors and connections of the nodes.
    #[arg(long)]
    chaos: bool,
    /// Let deployments run the commands that begin with these words, such as 'python3 worker.py'. A word may end in *.
    #[arg(long, value_name = "WORDS")]
    allow_program: Vec<String>,
    /// Let deployments run this image, such as 'nginx:*'.
    #[arg(long, value_name = "IMAGE")]
    allow_image: Vec<String>,
    /// Let the nodes run ONNX models with this library of ONNX Runtime.
    #[arg(long, value_name = "FILE")]
    onnx_runtime: Option<PathBuf>,
    /// The memory that the models of each node may reserve, such as 2GiB. Default: half of the machine's.
    #[arg(long, value_name = "SIZE")]
    model_memory: Option<String>,
    /// Build and deploy a WebAssembly module at each save: its deployment's file, or a directory with a deployment.toml.
    #[arg(long, value_name = "PATH")]
    watch: Vec<PathBuf>,
    #[command(subcommand)]
    command: Option<DevCommand>,
}

#[derive(Debug, Subcommand)]
enum DevCommand {
    /// Print the nodes of the running cluster, with their process ids.
    #[command(after_help = "Example: tiebeam dev status")]
    Status,
    /// Start a node that was stopped or killed, or that failed, and wait until it answers, even if it isn't ready.
    /// Fails if the node ends, or hasn't answered after 30 s.
    #[command(after_help = "Example: tiebeam dev start core-2")]
    Start { node: String },
    /// Stop a node gracefully, and wait until it has stopped.
    #[command(after_help = "Example: tiebeam dev stop core-2")]
    Stop { node: String },
    /// Kill a node with SIGKILL, as a crash would.
    #[command(after_help = "Example: tiebeam dev kill core-2")]
    Kill { node: String },
}

pub(crate) fn run(args: &DevArgs) -> Result<()> {
    let Some(command) = &args.command else { return start(args) };

    let allows = !args.allow_program.is_empty() || !args.allow_image.is_empty();
    let has_models = args.onnx_runtime.is_some() || args.model_memory.is_some();
    let has_shape = args.cores.is_some() || args.edges.is_some() || args.free_ports;
    if has_shape || args.chaos || allows || has_models || !args.watch.is_empty() {
        bail!(
            "--cores, --edges, --free-ports, --chaos, --allow-program, --allow-image, --onnx-runtime, \
             --model-memory and --watch are for tiebeam dev without a command, which starts the cluster"
        );
    }

    let nodes = match command {
        DevCommand::Status => control::send_request(&args.dir, &Request::Status)?,
        DevCommand::Start { node } => {
            let nodes = control::send_request(&args.dir, &Request::Start { node: node.clone() })?;
            wait_until_started(&args.dir, node, nodes)?
        }
        DevCommand::Kill { node } => control::send_request(&args.dir, &Request::Kill { node: node.clone() })?,
        DevCommand::Stop { node } => {
            let nodes = control::send_request(&args.dir, &Request::Stop { node: node.clone() })?;
            wait_until_stopped(&args.dir, node, nodes)?
        }
    };

    print(&nodes);
    Ok(())
}

fn wait_until_stopped(dir: &Path, name: &str, mut nodes: Vec<NodeStatus>) -> Result<Vec<NodeStatus>> {
    let began = tiebeam_node::world::now();
    while nodes.iter().any(|node| node.name == name && node.pid.is_some()) {
        if tiebeam_node::world::now().since(began) > STOP_TIMEOUT {
            bail!("node {name} still runs after {STOP_TIMEOUT:?}; hint: tiebeam dev kill {name}");
        }
        nodes = next_status(dir)?;
    }
    Ok(nodes)
}

/// Waits for an answer, since a node listens before it opens its data. Doesn't wait until the node is ready, since that
/// may need other nodes, which are started after it.
fn wait_until_started(dir: &Path, name: &str, mut nodes: Vec<NodeStatus>) -> Result<Vec<NodeStatus>> {
    let began = tiebeam_node::world::now();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    while let Some(node) = nodes.iter().find(|node| node.name == name) {
        let address = node.http.trim_start_matches("http://").trim_end_matches('/').parse()?;
        if runtime.block_on(health::readiness(address)).is_some() {
            break;
        }
        check_still_starting(node, tiebeam_node::world::now().since(began))?;
        nodes = next_status(dir)?;
    }
    Ok(nodes)
}

/// Fails if a node that hasn't answered yet has ended, or has had its time.
fn check_still_starting(node: &NodeStatus, waited: Duration) -> Result<()> {
    let NodeStatus { name, state, .. } = node;
    if node.pid.is_none() {
        bail!("node {name} didn't start: {state}; hint: the terminal of tiebeam dev shows why");
    }
    if waited > START_TIMEOUT {
        let seconds = START_TIMEOUT.as_secs();
        bail!("node {name} runs, but hasn't answered within {seconds} s; hint: see the terminal of tiebeam dev");
    }
    Ok(())
}

/// Pauses for [`POLL_INTERVAL`], and asks for the nodes again.
fn next_status(dir: &Path) -> Result<Vec<NodeStatus>> {
    #[expect(clippy::disallowed_methods, reason = "a command is a plain thread, outside every runtime")]
    std::thread::sleep(POLL_INTERVAL);
    control::send_request(dir, &Request::Status)
}

fn print(nodes: &[NodeStatus]) {
    let mut table = table(&["node", "state", "pid", "dashboard", "kafka"]);
    for NodeStatus { name, state, pid, http, kafka } in nodes {
        let pid = pid.map(|pid| pid.to_string()).unwrap_or_default();
        table.add_row([name.clone(), state.clone(), pid, http.clone(), kafka.clone()]);
    }
    // The cluster must continue if the terminal is closed.
    let _ = writeln!(std::io::stdout(), "{table}");
}

/// Prints a note. Ignores errors, since the terminal may be closed.
fn note(text: &str) {
    let _ = writeln!(std::io::stderr(), "{text}");
}

fn start(args: &DevArgs) -> Result<()> {
    let program = std::env::current_exe().context("own executable can't be found")?;
    python::activate_environment(&program)?;

    let (found_cores, found_edges) = local::laid_out(&args.dir).unwrap_or(DEFAULT_NODE_COUNTS);
    let cores = args.cores.unwrap_or(found_cores);
    let edges = args.edges.unwrap_or(found_edges);
    let ports = if args.free_ports { Ports::Free } else { Ports::Default };
    let services = services::section(&args.allow_program, &args.allow_image, edges)?
        + &services::models(args.onnx_runtime.as_deref(), args.model_memory.as_deref())?;
    let watches = args.watch.iter().map(|path| Watch::new(path)).collect::<Result<_>>()?;

    std::fs::create_dir_all(&args.dir).with_context(|| format!("directory {} can't be made", args.dir.display()))?;
    let control = Control::claim(&args.dir)?;

    let chaos = if args.chaos { "[chaos]\nallowed = true\n\n" } else { "" };
    let services = |name: &str| if edges == 0 || name.starts_with("edge") { services.as_str() } else { "" };
    let chosen = OnceCell::new();
    let listener_address = |node: &LocalNode| *chosen.get_or_init(|| services::listener_address(node.http.ip()));
    let sections = |node: &LocalNode| match node.id.0 {
        1 => kafka_section(node) + chaos + &services::with_listener(services(&node.name), listener_address(node)),
        _ => kafka_section(node) + chaos + services(&node.name),
    };

    let nodes = local::lay_out_with(&args.dir, cores, edges, ports, sections)?;
    let services_address = listener_address(&nodes[0]);

    let cluster = LocalCluster::new(&args.dir, nodes, program)?;
    let states = cluster.nodes().iter().map(|_| State::Stopped).collect();

    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(Dev { cluster, states, dir: args.dir.clone(), services_address }.run(&control, watches))
}

/// Returns the address at which Kafka's clients reach `node`. Each core is a broker, so that clients survive the loss of
/// one.
fn kafka_address(node: &LocalNode) -> Option<SocketAddr> {
    // The ids of cores begin with 1.
    let port = KAFKA_PORT + u16::try_from(node.id.0 - 1).ok()?;
    (node.role == Role::Core).then_some(SocketAddr::new(node.http.ip(), port))
}

/// Returns the section for Kafka's clients. If another program has the port, the node starts without it.
fn kafka_section(node: &LocalNode) -> String {
    let section = |address| format!("[kafka]\nlisten = \"{address}\"\nrequired = false\n\n");
    kafka_address(node).map(section).unwrap_or_default()
}

/// The last event of a node. Its process shows whether it still runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Running,
    /// It got a signal to stop, and may still run.
    Stopping,
    Stopped,
    Killed,
    /// It ended without a request.
    Failed(ExitStatus),
}

/// The nodes that `tiebeam dev` runs as child processes, and what has become of each.
struct Dev {
    cluster: LocalCluster,
    /// In the order of the cluster's nodes.
    states: Vec<State>,
    dir: PathBuf,
    /// Where the first core offers exposed deployments.
    services_address: SocketAddr,
}

/// Signals that concern the cluster.
struct Signals {
    child: Signal,
    interrupt: Signal,
    terminate: Signal,
    hang_up: Signal,
}

impl Signals {
    fn new() -> std::io::Result<Self> {
        Ok(Self {
            child: signal(SignalKind::child())?,
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
            hang_up: signal(SignalKind::hangup())?,
        })
    }
}

impl Dev {
    async fn run(mut self, control: &Control, mut watches: Vec<Watch>) -> Result<()> {
        self.wait_for_ports().await?;
        // Registered before the first node starts, so that no exit is missed.
        let mut signals = Signals::new()?;

        let listener = control.listen().and_then(UnixListener::from_std);
        if let Err(error) = &listener {
            note(&format!(
                "tiebeam dev status, start, stop and kill won't work: no socket can be made in {} ({error})",
                self.dir.display()
            ));
        }
        let listener = listener.ok();

        for index in 0..self.states.len() {
            self.start(index)?;
        }

        let mut unready = std::pin::pin!(readiness::wait(self.cluster.nodes().to_vec()));
        let mut is_starting = true;
        loop {
            tokio::select! {
                unready = &mut unready, if is_starting => {
                    is_starting = false;
                    self.print_banner(&unready)?;
                    watches.drain(..).for_each(|watch| self.follow(watch));
                }
                _ = signals.child.recv() => self.report_ended()?,
                stream = accept(listener.as_ref()) => {
                    // Errors and timeouts of a client must not affect the cluster.
                    let _ = tiebeam_node::world::timeout(LINE_TIMEOUT, self.serve(stream)).await;
                }
                _ = signals.interrupt.recv() => break,
                _ = signals.terminate.recv() => break,
                _ = signals.hang_up.recv() => break,
            }
        }

        self.stop_all(&mut signals).await
    }

    fn follow(&self, watch: Watch) {
        let address = self.cluster.nodes()[0].http;
        std::thread::spawn(move || watch.run(address).map_err(|error| note(&format!("--watch has ended: {error:#}"))));
    }

    fn print_banner(&self, unready: &[LocalNode]) -> Result<()> {
        print(&self.status());
        for LocalNode { name, http, .. } in unready {
            note(&format!("{name} isn't ready; hint: tiebeam node health --node {http}"));
        }
        note(&format!("exposed services: http://{}/", self.services_address));
        // The printed command must work from any directory.
        let dir = self.dir.canonicalize()?;
        note(&format!(
            "logs: {}\nin another terminal: tiebeam dev status|start|stop|kill --dir {}\nCtrl-C stops all nodes",
            self.cluster.logs().display(),
            dir.display()
        ));
        Ok(())
    }

    /// Waits until no node's port is in use.
    async fn wait_for_ports(&self) -> Result<(), LocalError> {
        let began = tiebeam_node::world::now();
        let mut noted = false;
        while let Err(error) = self.cluster.nodes().iter().try_for_each(LocalNode::check_ports) {
            if tiebeam_node::world::now().since(began) > PORTS_TIMEOUT {
                return Err(error);
            }
            if !std::mem::replace(&mut noted, true) {
                note(&format!("{error}; waiting until it is free, {PORTS_TIMEOUT:?} at most"));
            }
            tiebeam_node::world::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    fn start(&mut self, index: usize) -> Result<(), LocalError> {
        self.cluster.start(index)?;
        self.states[index] = State::Running;
        Ok(())
    }

    /// Reports the nodes that have ended.
    fn report_ended(&mut self) -> Result<()> {
        for ended in self.cluster.take_ended()? {
            let name = &self.cluster.nodes()[ended.index].name;
            let again = format!("start it again with: tiebeam dev start {name}{}", self.dir_option());

            let state = &mut self.states[ended.index];
            if *state == State::Stopping {
                *state = State::Stopped;
                note(&format!("{name} has stopped; {again}"));
                continue;
            }

            *state = State::Failed(ended.status);
            note(&format!("{name} ended by itself ({}); {again}", ended.status));
            // A node that was killed has logged no reason.
            if ended.status.code().is_some_and(|code| code != 0) {
                let log = self.cluster.log(ended.index);
                note(&format!("{} ends with:\n{}", log.display(), self.cluster.last_lines(ended.index, LOG_LINES)));
            }
        }
        Ok(())
    }

    /// Answers one request.
    async fn serve(&mut self, stream: UnixStream) -> Result<()> {
        let mut stream = BufReader::new(stream);
        let mut line = String::new();
        stream.read_line(&mut line).await?;
        let response: Response = match serde_json::from_str(&line) {
            Ok(request) => self.handle_request(&request).map(|()| self.status()).map_err(|error| format!("{error:#}")),
            Err(error) => Err(format!("request can't be read ({error}); is it from another version of tiebeam?")),
        };
        let mut line = serde_json::to_string(&response)?;
        line.push('\n');
        Ok(stream.write_all(line.as_bytes()).await?)
    }

    fn handle_request(&mut self, request: &Request) -> Result<()> {
        self.report_ended()?;

        match request {
            Request::Status => {}
            Request::Start { node } => {
                let index = self.find(node)?;
                if let Some(pid) = self.cluster.pid(index) {
                    bail!("node {node} runs already, as process {pid}");
                }
                self.cluster.nodes()[index].check_ports()?;
                self.start(index)?;
                note(&format!("{node} was started"));
            }
            Request::Stop { node } => {
                let index = self.find_running(node)?;
                self.states[index] = State::Stopping;
                self.cluster.stop(index);
            }
            Request::Kill { node } => {
                let index = self.find_running(node)?;
                self.cluster.kill(&[index])?;
                self.states[index] = State::Killed;
                note(&format!("{node} was killed; start it again with: tiebeam dev start {node}{}", self.dir_option()));
            }
        }
        Ok(())
    }

    fn find(&self, name: &str) -> Result<usize> {
        let nodes = self.cluster.nodes();
        nodes.iter().position(|node| node.name == name).with_context(|| {
            let names: Vec<&str> = nodes.iter().map(|node| &*node.name).collect();
            format!("there is no node {name}; the nodes are {}", names.join(", "))
        })
    }

    fn find_running(&self, name: &str) -> Result<usize> {
        let index = self.find(name)?;
        if self.cluster.pid(index).is_none() {
            bail!("node {name} doesn't run; start it with: tiebeam dev start {name}{}", self.dir_option());
        }
        Ok(index)
    }

    fn status(&self) -> Vec<NodeStatus> {
        let nodes = self.cluster.nodes().iter().enumerate().zip(&self.states);
        let status = |((index, node), state): ((usize, &LocalNode), &State)| NodeStatus {
            name: node.name.clone(),
            state: match state {
                State::Running => "running".to_owned(),
                State::Stopping => "stopping".to_owned(),
                State::Stopped => "stopped".to_owned(),
                State::Killed => "killed".to_owned(),
                State::Failed(status) => format!("ended ({status})"),
            },
            pid: self.cluster.pid(index),
            http: format!("http://{}/", node.http),
            kafka: kafka_address(node).map(|address| address.to_string()).unwrap_or_default(),
        };
        nodes.map(status).collect()
    }

    /// Returns the option with which commands find this cluster.
    fn dir_option(&self) -> String {
        if self.dir == Path::new(DEFAULT_DIR) { String::new() } else { format!(" --dir {}", self.dir.display()) }
    }

    /// Stops the edges, then the cores, which serve the edges until these are gone. A second Ctrl-C kills what still
    /// runs.
    async fn stop_all(mut self, signals: &mut Signals) -> Result<()> {
        let stopped = tokio::select! {
            stopped = tiebeam_node::world::timeout(STOP_TIMEOUT, self.stop_by_role(&mut signals.child)) => stopped,
            _ = signals.interrupt.recv() => {
                note("nodes that still run are killed");
                return Ok(());
            }
        };
        stopped.unwrap_or_else(|_| {
            note(&format!("nodes that still run after {STOP_TIMEOUT:?} are killed"));
            Ok(())
        })
    }

    async fn stop_by_role(&mut self, child: &mut Signal) -> Result<()> {
        for role in [Role::Edge, Role::Core] {
            let of_role = |index: &usize| self.cluster.nodes()[*index].role == role;
            let nodes: Vec<usize> = (0..self.states.len()).filter(of_role).collect();
            for index in &nodes {
                self.cluster.stop(*index);
            }
            while nodes.iter().any(|index| self.cluster.pid(*index).is_some()) {
                child.recv().await;
                self.cluster.take_ended()?;
            }
        }
        Ok(())
    }
}

/// Waits for a command. Never returns without a socket.
async fn accept(listener: Option<&UnixListener>) -> UnixStream {
    let Some(listener) = listener else { return std::future::pending().await };
    loop {
        match listener.accept().await {
            Ok((stream, _)) => return stream,
            // The error may be temporary, such as a lack of file descriptors.
            Err(_) => tiebeam_node::world::sleep(POLL_INTERVAL).await,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn start_fails_if_the_node_does_not_answer_in_time() {
        let node = NodeStatus {
            name: "core-1".into(),
            state: "running".into(),
            pid: Some(7),
            http: String::new(),
            kafka: String::new(),
        };
        assert!(check_still_starting(&node, START_TIMEOUT).is_ok());
        let error = check_still_starting(&node, 2 * START_TIMEOUT).unwrap_err().to_string();
        assert!(error.starts_with("node core-1 runs, but hasn't answered within 30 s"), "{error}");
    }
}
