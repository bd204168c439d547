use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rustix::process::{Pid, Signal, WaitOptions, kill_process_group, test_kill_process_group, waitpgid};
use tiebeam_world::{lock, sleep, timeout};
use tokio::process::{Child, ChildStderr, ChildStdin, ChildStdout, Command};

use crate::config::PortConfig;
use crate::tether::Tether;
use crate::watchdog::Watchdog;

/// How often a group whose leader has ended is checked for members. No event reports them.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// How long the port waits for killed grandchildren that it has inherited.
const REAP_TIMEOUT: Duration = Duration::from_secs(1);

/// A program and the processes that it has started. Dropping it kills them.
pub(crate) struct ProcessGroup {
    leader: Child,
    id: Pid,
    signaller: Signaller,
    _tether: Tether,
    _watchdog: Option<Watchdog>,
}

/// The standard streams of a program.
pub(crate) struct Pipes {
    /// `None` without a protocol.
    pub(crate) stdin: Option<ChildStdin>,
    pub(crate) stdout: ChildStdout,
    pub(crate) stderr: ChildStderr,
}

/// Signals a group until it was killed. After that, its id may belong to another group.
#[derive(Clone)]
pub(crate) struct Signaller(Arc<Mutex<Option<Pid>>>);

impl ProcessGroup {
    /// Starts the program. Blocks, because it forks and reads the program's file.
    pub(crate) fn spawn(config: &PortConfig) -> io::Result<(Self, Pipes)> {
        let mut command = config.command();
        let tether = Tether::attach(&mut command)?;
        let watchdog = config.deadline.clone().map(|deadline| Watchdog::start(deadline, &tether)).transpose()?;
        let mut leader = Command::from(command).spawn().map_err(|error| explain(config, error))?;
        let id = leader.id().and_then(|id| Pid::from_raw(id.cast_signed())).expect("a new child has an id");
        let (stdout, stderr) = leader.stdout.take().zip(leader.stderr.take()).expect("the output is piped");
        let pipes = Pipes { stdin: leader.stdin.take(), stdout, stderr };
        let signaller = Signaller(Arc::new(Mutex::new(Some(id))));
        Ok((Self { leader, id, signaller, _tether: tether, _watchdog: watchdog }, pipes))
    }

    pub(crate) const fn os_pid(&self) -> u32 {
        self.id.as_raw_nonzero().get().cast_unsigned()
    }

    pub(crate) fn signaller(&self) -> Signaller {
        self.signaller.clone()
    }

    /// Waits until the program itself has ended. Cancel safe.
    pub(crate) async fn wait(&mut self) -> io::Result<ExitStatus> {
        self.leader.wait().await
    }

    /// Gives the program `before_signal` to end by itself, then sends SIGTERM to the group and waits until it is empty.
    /// The program may be a shell that ends at once, while its children still clean up.
    pub(crate) async fn terminate(&mut self, before_signal: Duration) {
        if !before_signal.is_zero() {
            drop(timeout(before_signal, self.wait()).await);
        }
        self.signaller.terminate();
        drop(self.wait().await);
        while self.has_inherited_members() || test_kill_process_group(self.id).is_ok() {
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Kills what is left of the group, and returns how the program has ended.
    pub(crate) async fn kill(mut self) -> io::Result<ExitStatus> {
        self.signaller.kill();
        // The program may have moved to another group. Fails if it has ended.
        drop(self.leader.start_kill());
        let status = self.wait().await;
        let reap = async {
            while self.has_inherited_members() {
                sleep(POLL_INTERVAL).await;
            }
        };
        let _ = timeout(REAP_TIMEOUT, reap).await;
        status
    }

    /// Reaps ended grandchildren, and returns whether some still run. They become children of this process if it is the
    /// first one of a container. Call it only after the leader was reaped, whose status it would take otherwise.
    fn has_inherited_members(&self) -> bool {
        loop {
            match waitpgid(self.id, WaitOptions::NOHANG) {
                Ok(Some(_)) => {}
                Ok(None) => return true,
                Err(_) => return false,
            }
        }
    }
}

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        self.signaller.kill();
    }
}

// Signalling fails only if no member is left that this process may signal.
impl Signaller {
    fn terminate(&self) {
        if let Some(id) = *lock(&self.0) {
            let _ = kill_process_group(id, Signal::TERM);
        }
    }

    pub(crate) fn kill(&self) {
        if let Some(id) = lock(&self.0).take() {
            let _ = kill_process_group(id, Signal::KILL);
        }
    }
}

/// Says what is missing. The system reports the same error for a directory, a program and an interpreter.
fn explain(config: &PortConfig, error: io::Error) -> io::Error {
    let program = Path::new(&config.program);
    let has_path = config.program.as_encoded_bytes().contains(&b'/');
    let directory = config.directory.clone().unwrap_or_else(|| PathBuf::from("."));
    let why = match error.kind() {
        _ if !directory.is_dir() => format!("the working directory {directory:?} does not exist"),
        ErrorKind::NotFound if !has_path => format!("{program:?} was not found in PATH"),
        ErrorKind::NotFound if directory.join(program).exists() => {
            format!("the interpreter of {program:?} was not found; check its first line, which must not end with CRLF")
        }
        ErrorKind::NotFound => format!("{program:?} does not exist"),
        ErrorKind::PermissionDenied => format!("{program:?} is not an executable file for this user"),
        _ => return error,
    };
    io::Error::new(error.kind(), why)
}
