use std::io;
use std::process::ExitStatus;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::{OptionFuture, join};
use tiebeam_actor::{ExitReason, Pid};
use tiebeam_world::{Task, lock, now, sleep, spawn, timeout};
use tokio::process::{ChildStderr, ChildStdout};
use tokio::sync::{oneshot, watch};

use crate::calls::{Calls, Progress};
use crate::config::PortConfig;
use crate::deliveries::Deliveries;
use crate::failure::ProgramFailure;
use crate::observer::OutputStream;
use crate::output::Output;
use crate::process_group::ProcessGroup;
use crate::protocol::{Decoder, Protocol};

/// The shortest time between two checks for a hung program.
const CHECK_INTERVAL_MIN: Duration = Duration::from_millis(10);
/// The longest time between two checks for a hung program.
const CHECK_INTERVAL_MAX: Duration = Duration::from_secs(1);

/// How much of a program's last error its exit reason quotes.
const LAST_ERROR_BYTES_MAX: usize = 256;

/// Watches a program until it has ended. Runs in a task that outlives the port, so that the program of a killed port is
/// reaped, and its last output is logged.
pub(crate) struct Driver {
    config: PortConfig,
    output: Arc<Output>,
    /// Set while the port writes to the program.
    is_writing: Arc<AtomicBool>,
    /// `None` once its result was taken.
    stdout: Option<Task<Result<(), ProgramFailure>>>,
    stderr: Task<Result<(), ProgramFailure>>,
    deliveries: Option<Task<()>>,
}

impl Driver {
    /// Starts to read the program's output. Each stream has a task, so that a reply wakes no other work.
    pub(crate) fn new(config: PortConfig, port: Pid, os_pid: u32, stdout: ChildStdout, stderr: ChildStderr) -> Self {
        let observer = config.observer.clone().unwrap_or_default();
        observer.record_start(os_pid);
        tracing::info!(program = &*config.name, os_pid, %port, "program started");

        let (queue, deliveries) = config.receiver.clone().map(|receiver| Deliveries::start(port, receiver)).unzip();
        let output = Arc::new(Output {
            name: Arc::clone(&config.name),
            os_pid,
            calls: Arc::new(Calls::new(config.calls_max, observer.clone())),
            deliveries: queue,
            observer,
            redact: Arc::clone(&config.redact),
            last_error: Mutex::default(),
        });

        let reader = Arc::clone(&output);
        let decoder = Decoder::new(config.protocol, config.message_bytes_max);
        let stdout = spawn("port.stdout", async move { reader.read(OutputStream::Stdout, stdout, decoder).await });

        let reader = Arc::clone(&output);
        let decoder = Decoder::new(Protocol::None, config.message_bytes_max);
        let stderr = spawn("port.stderr", async move { reader.read(OutputStream::Stderr, stderr, decoder).await });

        Self { config, output, is_writing: Arc::default(), stdout: Some(stdout), stderr, deliveries }
    }

    pub(crate) fn calls(&self) -> Arc<Calls> {
        Arc::clone(&self.output.calls)
    }

    pub(crate) fn is_writing(&self) -> Arc<AtomicBool> {
        Arc::clone(&self.is_writing)
    }

    /// Stops the program when `stop` arrives. Publishes the exit reason in `ended` once the group is gone and its
    /// output is read, and returns it once the receiver has the last messages, too.
    pub(crate) async fn run(
        mut self,
        mut group: ProcessGroup,
        stop: oneshot::Receiver<()>,
        ended: watch::Sender<Option<ExitReason>>,
    ) -> ExitReason {
        let failure = self.watch(&mut group, stop).await.err();
        if group.has_missed_deadline() {
            tracing::debug!(
                program = &*self.config.name,
                os_pid = self.output.os_pid,
                "program has missed its deadline"
            );
            self.output.observer.record_missed_deadline();
        }

        let status = group.kill().await;
        let failure = failure.or(self.drain().await.err());

        let Self { config, output, deliveries, .. } = self;
        output.observer.record_exit(output.os_pid, status.as_ref().ok().copied());
        let failure = failure.map(|failure| failure.to_string());
        let reason = match failure.or_else(|| describe_failure(&status, lock(&output.last_error).take())) {
            Some(failure) => ExitReason::Other(format!("{} {failure}", config.name)),
            None => ExitReason::Normal,
        };
        tracing::info!(program = &*config.name, os_pid = output.os_pid, %reason, "program ended");

        ended.send_replace(Some(reason.clone()));
        drop(output);
        if let Some(deliveries) = deliveries {
            // A stuck receiver must not prevent a restart. The delivery continues without the port.
            if timeout(config.hang_timeout, deliveries).await.is_err() {
                tracing::debug!(program = &*config.name, "receiver hasn't taken the last messages, ending without it");
            }
        }
        reason
    }

    /// Waits until the program has ended or was stopped.
    ///
    /// # Errors
    /// Why the program must be killed.
    async fn watch(&mut self, group: &mut ProcessGroup, mut stop: oneshot::Receiver<()>) -> Result<(), ProgramFailure> {
        let PortConfig { protocol, stop_timeout, hang_timeout, .. } = self.config;
        loop {
            tokio::select! {
                biased;
                Some(read) = OptionFuture::from(self.stdout.as_mut()) => {
                    self.stdout = None;
                    read.map_err(ProgramFailure::ReaderTask)??;
                }
                status = group.wait() => {
                    let is_daemon = status.is_ok_and(|status| status.success()) && group.kill_descendants().await;
                    return if is_daemon { Err(ProgramFailure::Daemon) } else { Ok(()) };
                }
                stop = &mut stop => {
                    let program = &*self.config.name;
                    let os_pid = self.output.os_pid;
                    tracing::debug!(program, os_pid, is_graceful = stop.is_ok(), "port ends, stopping its program");

                    let before_signal = if protocol == Protocol::None { Duration::ZERO } else { stop_timeout / 2 };
                    // Without a request to stop, the port has ended abruptly and has killed the group.
                    if stop.is_ok() && timeout(stop_timeout, group.terminate(before_signal)).await.is_err() {
                        tracing::warn!(program, os_pid, ?stop_timeout, "program did not stop in time: killing it");
                        group.terminate_rest(stop_timeout).await;
                    }
                    return Ok(());
                }
                () = sleep(hang_timeout.clamp(CHECK_INTERVAL_MIN, CHECK_INTERVAL_MAX)) => self.check_progress()?,
            }
        }
    }

    fn check_progress(&self) -> Result<(), ProgramFailure> {
        let PortConfig { name, hang_timeout, .. } = &self.config;
        let blocked_for = self.output.deliveries.as_ref().and_then(Deliveries::blocked_for);
        let progress = self.output.calls.check(now(), *hang_timeout);
        let is_blocked_too_long = blocked_for.is_some_and(|blocked_for| blocked_for >= *hang_timeout);
        let is_deadlocked = is_blocked_too_long && self.is_writing.load(Ordering::Relaxed);
        if is_deadlocked || (progress == Progress::Hung && blocked_for.is_some()) {
            return Err(ProgramFailure::Blocked { hang_timeout: *hang_timeout });
        }

        match progress {
            Progress::Normal => {}
            Progress::NeverAnswered => tracing::warn!(
                program = &**name,
                os_pid = self.output.os_pid,
                "a caller gave up, and the program has never answered: check that it flushes its output"
            ),
            Progress::Hung => return Err(ProgramFailure::Hung { hang_timeout: *hang_timeout }),
        }
        Ok(())
    }

    /// Reads what the program wrote before it ended, such as its last replies.
    async fn drain(&mut self) -> Result<(), ProgramFailure> {
        if let Some(deliveries) = &self.output.deliveries {
            deliveries.make_room_for_rest();
        }

        let both = join(OptionFuture::from(self.stdout.as_mut()), &mut self.stderr);
        let read = timeout(self.config.drain_timeout, both).await;
        if let Some(stdout) = &self.stdout {
            stdout.abort();
        }
        self.stderr.abort();

        match read {
            Ok((Some(Ok(result)), _)) => result,
            _ => Ok(()),
        }
    }
}

/// Describes how a program has ended, unless it succeeded.
fn describe_failure(status: &io::Result<ExitStatus>, last_error: Option<String>) -> Option<String> {
    let status = match status {
        Ok(status) if status.success() => return None,
        Ok(status) => status,
        Err(error) => return Some(format!("ended with an unknown status: {error}")),
    };
    Some(match (status.code(), last_error) {
        (Some(code), Some(line)) => {
            let line = &line[..line.floor_char_boundary(LAST_ERROR_BYTES_MAX)];
            format!("exited with status {code}; its last line on standard error is {line:?}")
        }
        (Some(code), None) => format!("exited with status {code}"),
        // The standard library knows the names, and writes "signal: 9 (SIGKILL)".
        (None, _) => format!("was ended by {}", status.to_string().replacen(':', "", 1)),
    })
}
