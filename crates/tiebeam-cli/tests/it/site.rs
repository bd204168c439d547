//! Directories, certificates and configurations for real nodes, and the processes that run on them.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, Command, ExitStatus, Output, Stdio};
use std::sync::mpsc;
use std::time::Duration;

use tempfile::TempDir;
use tiebeam_net::Identity;
use tiebeam_net::ca::Authority;
use tiebeam_node::wire::{NodeId, Role};
use tiebeam_world::testkit::claim_loopback_address;

pub(crate) const CLUSTER: &str = "tests";
pub(crate) const COOKIE: &str = "a secret of the tests";
pub(crate) const EXE: &str = env!("CARGO_BIN_EXE_tiebeam");

/// Longest wait for a line. It only affects how long a failing test takes.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);

/// A directory with an authority of its own.
pub(crate) struct Site {
    pub(crate) dir: TempDir,
    pub(crate) authority: Authority,
}

impl Site {
    pub(crate) fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let authority = Authority::create(&dir.path().join("ca"), CLUSTER).unwrap();
        Self { dir, authority }
    }

    /// Issues a certificate, writes its files, and returns the configuration of a node that uses it. A core node is its
    /// cluster's only core, and an edge node knows no cores.
    pub(crate) fn node(&self, id: u64, role: Role) -> NodeFile {
        let name = format!("{role}-{id}");
        let cluster = CLUSTER.to_owned();
        let issued = self.authority.issue(Identity { node: NodeId(id), name: name.clone(), role, cluster }).unwrap();
        issued.write(&self.path("certs")).unwrap();
        let host = claim_loopback_address();
        let (quic, http) = (SocketAddr::from((host, 4400)), SocketAddr::from((host, 4000)));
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

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Writes a node's configuration file; returns its path.
    pub(crate) fn write(&self, text: &str) -> PathBuf {
        let id = text.lines().find_map(|line| line.strip_prefix("id = ")?.parse::<u64>().ok());
        let other = id.filter(|id| *id > 1).map(|id| format!("-{id}")).unwrap_or_default();
        let path = self.path(&format!("node{other}.toml"));
        std::fs::write(&path, text).unwrap();
        path
    }

    /// Starts a node on `text`.
    pub(crate) fn start(&self, text: &str) -> Process {
        let config = self.write(text);
        let ready = Process::start(&config);
        ready.until("node started");
        ready
    }

    /// Starts a node that must fail with status 1, and returns its error output.
    pub(crate) fn refused(&self, text: &str) -> String {
        let config = self.write(text);
        // Without standard input a node that starts nevertheless ends by itself, and with success.
        let output = Process::command(&config).env("TIEBEAM_TRACE", "error").stdin(Stdio::null()).output().unwrap();
        let text = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(1), "{text}");
        text.replace(&self.dir.path().display().to_string(), "DIR")
    }
}

/// The values of a configuration file.
#[derive(Clone)]
pub(crate) struct NodeFile {
    pub(crate) id: u64,
    pub(crate) name: String,
    pub(crate) role: Role,
    pub(crate) dir: PathBuf,
    pub(crate) quic: SocketAddr,
    pub(crate) http: SocketAddr,
    pub(crate) ca: PathBuf,
    pub(crate) cert: PathBuf,
    pub(crate) key: PathBuf,
    pub(crate) cookie: String,
    pub(crate) cores: BTreeMap<u64, SocketAddr>,
}

impl NodeFile {
    pub(crate) fn text(&self) -> String {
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
}

impl NodeFile {
    /// Runs a command against the node; returns its status and all that it wrote.
    pub(crate) fn tiebeam(&self, arguments: &[&str]) -> (i32, String) {
        let mut command = Command::new(EXE);
        command.args(arguments).env("TIEBEAM_NODE", self.http.to_string());
        let Output { status, stdout, stderr } = command.output().unwrap();
        (status.code().unwrap(), String::from_utf8(stdout).unwrap() + &String::from_utf8(stderr).unwrap())
    }

    /// Returns the table of `cluster status`. The machine of the tests may be low on disk, which adds warnings.
    pub(crate) fn cluster_status(&self) -> String {
        without_resource_warnings(&self.run_ok(&["cluster", "status"]))
    }

    /// Waits until the rows of `cluster status` satisfy `condition`.
    #[expect(clippy::disallowed_methods, reason = "the test waits for real processes")]
    pub(crate) fn until_cluster_status(&self, condition: impl Fn(&[&str]) -> bool) {
        let began = std::time::Instant::now();
        loop {
            let printed = self.cluster_status();
            let groups: Vec<&str> = printed.lines().skip(2).collect();
            if !groups.is_empty() && condition(&groups) {
                return;
            }
            assert!(began.elapsed() < TIMEOUT, "cluster doesn't reach the expected state:\n{printed}");
            std::thread::sleep(Duration::from_millis(200));
        }
    }

    /// Runs a command and returns its output. Tries up to four times, since an election can be slow on a busy machine.
    pub(crate) fn run_ok(&self, arguments: &[&str]) -> String {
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
pub(crate) fn without_resource_warnings(printed: &str) -> String {
    let is_warning = |line: &&str| line.starts_with("warning: ") && line.contains(" is low on resources: ");
    printed.split_inclusive('\n').filter(|line| !is_warning(line)).collect()
}

/// A running node; killed when dropped.
pub(crate) struct Process {
    child: Child,
    lines: mpsc::Receiver<String>,
    unmatched: RefCell<Vec<String>>,
    _stdin: Option<ChildStdin>,
}

impl Process {
    fn command(config: &Path) -> Command {
        let mut command = Command::new(EXE);
        command.args(["node", "run", "--exit-with-stdin", "--config"]).arg(config);
        command
    }

    pub(crate) fn start(config: &Path) -> Self {
        Self::run(&mut Self::command(config))
    }

    /// Starts a node that has no file, with this environment.
    pub(crate) fn start_without_file(environment: &[(&str, String)]) -> Self {
        let environment = environment.iter().map(|(name, value)| (name, value));
        Self::run(Command::new(EXE).args(["node", "run", "--exit-with-stdin"]).envs(environment))
    }

    pub(crate) fn run(command: &mut Command) -> Self {
        let mut child = command.stdin(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        let (tx, lines) = mpsc::channel();
        let stderr = BufReader::new(child.stderr.take().unwrap());
        std::thread::spawn(move || stderr.lines().map_while(Result::ok).try_for_each(|line| tx.send(line)));
        let stdin = child.stdin.take();
        Self { child, lines, unmatched: RefCell::default(), _stdin: stdin }
    }

    /// Waits for a log line that contains `text`, and returns it; each line is returned once. Other lines are kept for
    /// later calls, since the order of lines can differ from that of the calls.
    pub(crate) fn until(&self, text: &str) -> String {
        let mut unmatched = self.unmatched.borrow_mut();
        if let Some(found) = unmatched.iter().position(|line| line.contains(text)) {
            return unmatched.remove(found);
        }
        loop {
            match self.lines.recv_timeout(TIMEOUT) {
                Ok(line) if line.contains(text) => return line,
                Ok(line) => unmatched.push(line),
                Err(error) => panic!("no line has {text:?} ({error}); there were:\n{}", unmatched.join("\n")),
            }
        }
    }

    pub(crate) fn id(&self) -> u32 {
        self.child.id()
    }

    /// Waits until the process has ended.
    pub(crate) fn wait(&mut self) -> ExitStatus {
        self.child.wait().unwrap()
    }

    /// Sends SIGHUP, which makes the node reload its configuration.
    pub(crate) fn send_sighup(&self) {
        let killed = Command::new("kill").args(["-HUP", &self.child.id().to_string()]).status().unwrap();
        assert!(killed.success());
    }

    /// Asks the node to stop and waits until it has.
    pub(crate) fn stop(mut self) -> ExitStatus {
        drop(self._stdin.take());
        self.child.wait().unwrap()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // An error means that it has ended.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
