//! Runs a node as a child process, and reads its log output.

use std::cell::RefCell;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, ChildStdin, Command, ExitStatus, Stdio};
use std::sync::mpsc;
use std::time::Duration;

/// Longest wait for a line. It only affects how long a failing test takes.
pub const TIMEOUT: Duration = Duration::from_secs(60);

/// How many lines a failure prints. CI shows only the first 90 lines of a failure, and the end of a log says most.
const TAIL_LINES: usize = 60;

/// A running node; killed when dropped.
#[derive(Debug)]
pub struct Process {
    child: Child,
    lines: mpsc::Receiver<String>,
    unmatched: RefCell<Vec<String>>,
    stdin: Option<ChildStdin>,
}

impl Process {
    pub(crate) fn command(config: &Path) -> Command {
        let mut command = tiebeam_command();
        command.args(["node", "run", "--exit-with-stdin", "--config"]).arg(config);
        command
    }

    /// Starts a node from a configuration file, without waiting for it.
    pub fn start(config: &Path) -> Self {
        Self::run(&mut Self::command(config))
    }

    /// Starts a node that has no file, with this environment.
    pub fn start_without_file(environment: &[(&str, String)]) -> Self {
        let environment = environment.iter().map(|(name, value)| (name, value));
        Self::run(tiebeam_command().args(["node", "run", "--exit-with-stdin"]).envs(environment))
    }

    /// Starts any command, and collects the lines of its error output.
    pub fn run(command: &mut Command) -> Self {
        let mut child = command.stdin(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        let (tx, lines) = mpsc::channel();
        let stderr = BufReader::new(child.stderr.take().unwrap());
        std::thread::spawn(move || stderr.lines().map_while(Result::ok).try_for_each(|line| tx.send(line)));
        let stdin = child.stdin.take();
        Self { child, lines, unmatched: RefCell::default(), stdin }
    }

    /// Waits for a log line that contains `text`, and returns it; each line is returned once. Other lines are kept for
    /// later calls, since the order of lines can differ from that of the calls.
    pub fn until(&self, text: &str) -> String {
        let mut unmatched = self.unmatched.borrow_mut();
        if let Some(found) = unmatched.iter().position(|line| line.contains(text)) {
            return unmatched.remove(found);
        }
        loop {
            match self.lines.recv_timeout(TIMEOUT) {
                Ok(line) if line.contains(text) => return line,
                Ok(line) => unmatched.push(line),
                Err(error) => panic!("no line has {text:?} ({error}); the log ends with:\n{}", tail(&unmatched)),
            }
        }
    }

    /// Returns the process id.
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Waits until the process has ended.
    pub fn wait(&mut self) -> ExitStatus {
        self.child.wait().unwrap()
    }

    /// Sends SIGHUP, which makes the node reload its configuration.
    pub fn send_sighup(&self) {
        signal("-HUP", self.id());
    }

    /// Asks the node to stop and waits until it has.
    pub fn stop(mut self) -> ExitStatus {
        drop(self.stdin.take());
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

fn tail(lines: &[String]) -> String {
    lines[lines.len().saturating_sub(TAIL_LINES)..].join("\n")
}

/// Sends a signal, which is named as for `kill`: `-INT`, for example.
pub fn signal(name: &str, pid: u32) {
    let status = Command::new("kill").args([name, &pid.to_string()]).status().unwrap();
    assert!(status.success(), "can't send {name} to process {pid}");
}

/// Returns the command `tiebeam`, which Cargo builds only for the tests of `tiebeam-cli`.
pub(crate) fn tiebeam_command() -> Command {
    if let Some(program) = std::env::var_os("CARGO_BIN_EXE_tiebeam") {
        return Command::new(program);
    }
    // Not every test runner sets the variable.
    built_program("tiebeam")
}

/// Returns a program that Cargo has built with this test, such as `examples/pipeline`.
///
/// # Panics
/// If it doesn't exist. Cargo builds examples with the tests, unless only one kind of target is selected.
#[must_use]
pub fn built_program(path: &str) -> Command {
    // Tests lie below the directory of the programs, at a depth that depends on Cargo's version.
    let test = std::env::current_exe().unwrap();
    let program = test.ancestors().map(|dir| dir.join(path)).find(|program| program.is_file());
    Command::new(program.unwrap_or_else(|| panic!("{path} is missing; build it first")))
}
