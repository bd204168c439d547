//! Kills a program at a deadline even if this process can't, because it is stopped or its runtime is starved.
//!
//! Linux has no timer that signals another process, so a helper process waits for the timeout. The helper is `dd`,
//! which POSIX requires. It reads from a socket whose receive timeout (`SO_RCVTIMEO` in socket(7)) is the time that
//! is left, and each byte from this process begins a new read. When a read times out, `dd` reports that on its standard
//! error. That is the pipe of the [`Tether`], so the kernel kills the program's group. A shell's `read` or `cat` won't
//! do: some wait in `poll` or `splice`, and miss or double the timeout.

use std::io::{self, PipeWriter, Write as _};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::Stdio;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tiebeam_actor::Deadline;
use tiebeam_wire::Instant;
use tiebeam_world::{TaskGuard, lock, now, sleep, spawn, timeout};
use tokio::process::{Child, Command};

use crate::tether::Tether;

/// How often the helper learns of an extended deadline.
const INTERVAL: Duration = Duration::from_millis(100);

/// Guards the group of a [`Tether`] until it is dropped.
pub(crate) struct Watchdog {
    armed_until: Arc<Mutex<Instant>>,
    _task: TaskGuard,
}

/// The two ends of the helper's input.
struct Timer {
    reader: UnixStream,
    writer: UnixStream,
    /// The last deadline that the helper has got in time.
    armed_until: Arc<Mutex<Instant>>,
}

impl Watchdog {
    /// Starts the helper. Call it before the program starts, so that the program never runs unguarded.
    pub(crate) fn start(deadline: Deadline, tether: &Tether) -> io::Result<Self> {
        if cfg!(not(target_os = "linux")) {
            return Err(io::Error::other("only Linux can kill a program at a deadline"));
        }

        let (reader, writer) = UnixStream::pair()?;
        writer.set_nonblocking(true)?;
        let armed_until = Arc::new(Mutex::new(deadline.expires_at()));
        let timer = Timer { reader, writer, armed_until: Arc::clone(&armed_until) };
        timer.set(&deadline)?;

        let mut command = Command::new("dd");
        command.stdin(OwnedFd::from(timer.reader.try_clone()?)).stdout(Stdio::null()).stderr(tether.trigger()?);
        // In a group of its own, because a terminal stops the whole group of this process.
        let helper = command.process_group(0).kill_on_drop(true).spawn().map_err(|error| {
            io::Error::new(error.kind(), format!("dd, which kills it at its deadline, can't be started: {error}"))
        })?;

        Ok(Self {
            armed_until,
            _task: spawn("port.watchdog", extend(timer, deadline, helper, tether.trigger()?)).into_guard(),
        })
    }

    /// Returns whether the helper's time has run out. The deadline itself may have been extended, but too late.
    pub(crate) fn has_expired(&self) -> bool {
        *lock(&self.armed_until) <= now()
    }
}

impl Timer {
    /// Fails if the deadline has passed.
    fn set(&self, deadline: &Deadline) -> io::Result<()> {
        let expires_at = deadline.expires_at();
        let left = expires_at.since(now());
        if left.is_zero() {
            return Err(io::Error::other("its deadline has passed"));
        }

        self.reader.set_read_timeout(Some(left))?;
        (&self.writer).write_all(&[0])?;

        let mut armed_until = lock(&self.armed_until);
        if *armed_until <= now() {
            return Err(io::Error::other("its deadline was extended too late"));
        }
        *armed_until = expires_at;
        Ok(())
    }
}

/// Passes extensions on to the helper. Kills the program once the helper no longer guards it.
async fn extend(timer: Timer, deadline: Deadline, mut helper: Child, mut trigger: PipeWriter) {
    while timeout(INTERVAL, helper.wait()).await.is_err() && timer.set(&deadline).is_ok() {}
    tracing::debug!(has_passed = deadline.has_passed(), "deadline is no longer guarded, killing the program");

    // Repeatedly, because the program may not have started yet.
    while trigger.write_all(&[0]).is_ok() {
        sleep(INTERVAL).await;
    }
}
