use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rustix::process::{Pid, Signal, WaitOptions, kill_process, kill_process_group, test_kill_process_group, waitpgid};
use tiebeam_world::{blocking_io, lock, sleep, timeout};
use tokio::process::{Child, ChildStderr, ChildStdin, ChildStdout, Command};

use crate::config::PortConfig;
use crate::mark::kill_marked;
use crate::tether::Tether;
use crate::watchdog::Watchdog;

/// How often a group whose leader has ended is checked for members. No event reports them.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// How long the port waits for killed grandchildren that it has inherited.
const REAP_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a group has after a SIGTERM that it gets only at the end of `stop_timeout`.
const LATE_STOP_TIMEOUT: Duration = Duration::from_secs(2);

/// A program and the processes that it has started. Dropping it kills them.
pub(crate) struct ProcessGroup {
    leader: Child,
    id: Pid,
    signaller: Signaller,
    main_signal: Option<Signal>,
    mark: Option<u64>,
    _tether: Tether,
    watchdog: Option<Watchdog>,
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
        config.setup.attach(&mut command)?;
        let tether = Tether::attach(&mut command)?;
        let watchdog = config.deadline.clone().map(|deadline| Watchdog::start(deadline, &tether)).transpose()?;

        let mut leader = Command::from(command).spawn().map_err(|error| explain(config, error))?;
        let id = leader.id().and_then(|id| Pid::from_raw(id.cast_signed())).expect("a new child has an id");
        let (stdout, stderr) = leader.stdout.take().zip(leader.stderr.take()).expect("the output is piped");
        let pipes = Pipes { stdin: leader.stdin.take(), stdout, stderr };

        let signaller = Signaller(Arc::new(Mutex::new(Some(id))));
        let main_signal = config.main_signal;
        let mark = config.setup.mark;
        Ok((Self { leader, id, signaller, main_signal, mark, _tether: tether, watchdog }, pipes))
    }

    pub(crate) const fn os_pid(&self) -> u32 {
        self.id.as_raw_nonzero().get().cast_unsigned()
    }

    pub(crate) fn has_missed_deadline(&self) -> bool {
        self.watchdog.as_ref().is_some_and(Watchdog::has_expired)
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

        // Once the program is reaped, its id may belong to another process.
        if let Some(signal) = self.main_signal
            && self.leader.id().is_some()
        {
            tracing::debug!(os_pid = self.os_pid(), ?signal, "signalling the program before its group");
            let _ = kill_process(self.id, signal);
            drop(self.wait().await);
        }

        self.main_signal = None;
        tracing::debug!(os_pid = self.os_pid(), "sending SIGTERM to the program's group");
        self.signaller.terminate();
        drop(self.wait().await);
        while self.has_inherited_members() || test_kill_process_group(self.id).is_ok() {
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Gives the group its SIGTERM and a moment to end, if only the program was signalled so far. A shell defers its
    /// traps until its child has ended, so that child learns of the stop only now, and gets the whole `stop_timeout`.
    pub(crate) async fn terminate_rest(&mut self, stop_timeout: Duration) {
        if self.main_signal.take().is_some() {
            let command_line = format!("/proc/{}/cmdline", self.os_pid());
            let command_line = timeout(LATE_STOP_TIMEOUT, blocking_io(move || std::fs::read(command_line))).await;
            let wait = match command_line {
                Ok(Ok(line)) if is_shell(&line) => stop_timeout.max(LATE_STOP_TIMEOUT),
                _ => LATE_STOP_TIMEOUT,
            };
            let _ = timeout(wait, self.terminate(Duration::ZERO)).await;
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
        if timeout(REAP_TIMEOUT, reap).await.is_err() {
            tracing::debug!(os_pid = self.os_pid(), "killed members of the program's group haven't ended in time");
        }
        self.kill_descendants().await;
        status
    }

    /// Kills the processes that a marked program has left behind, and returns whether there were any. Call it only
    /// after the leader was reaped.
    pub(crate) async fn kill_descendants(&mut self) -> bool {
        let Some(mark) = self.mark.take() else { return false };
        kill_marked(mark..=mark).await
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

/// The kernel puts the interpreter of a script at the beginning of its command line.
fn is_shell(command_line: &[u8]) -> bool {
    let words = String::from_utf8_lossy(command_line);
    let name = words.split('\0').next().and_then(|program| program.rsplit('/').next());
    matches!(name, Some("sh" | "ash" | "bash" | "dash" | "ksh" | "zsh"))
}

/// Says what is missing. The system reports the same error for a directory, a program and an interpreter.
fn explain(config: &PortConfig, error: io::Error) -> io::Error {
    let program = Path::new(&config.program);
    let has_path = config.program.as_encoded_bytes().contains(&b'/');
    let directory = config.directory.clone().unwrap_or_else(|| PathBuf::from("."));

    let why = match error.kind() {
        _ if !directory.is_dir() => format!("the working directory {directory:?} does not exist"),
        ErrorKind::NotFound if !has_path && directory.join(program).is_file() => {
            format!("{program:?} was not found in PATH; hint: write {:?}", Path::new(".").join(program))
        }
        ErrorKind::NotFound if !has_path => format!("{program:?} was not found in PATH"),
        ErrorKind::NotFound if directory.join(program).exists() => {
            format!("the interpreter of {program:?} was not found; check its first line, which must not end with CRLF")
        }
        ErrorKind::NotFound => format!("{program:?} does not exist"),
        _ if config.setup.user.is_some() && error.raw_os_error() == Some(libc::EPERM) => {
            "changing its user needs root, or the capabilities CAP_SETUID, CAP_SETGID and CAP_KILL".to_owned()
        }
        ErrorKind::PermissionDenied => format!("{program:?} is not an executable file for this user"),
        _ => return error,
    };
    io::Error::new(error.kind(), why)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shell_is_recognised_by_the_first_word_alone() {
        let lines = ["/bin/bash\0./run\0", "sh\0-c\0a\0", "python3\0/bin/sh\0", "/usr/bin/ssh\0", ""];
        assert_eq!(lines.map(|line| is_shell(line.as_bytes())), [true, true, false, false, false]);
    }
}
