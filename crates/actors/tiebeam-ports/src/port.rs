use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tiebeam_actor::{Actor, ChildSpec, Ctx, Deferred, ExitReason, Handler, Info, MessageTable, ReplyTo};
use tokio::io::AsyncWriteExt;
use tokio::process::ChildStdin;
use tokio::sync::{oneshot, watch};

use crate::calls::Calls;
use crate::config::PortConfig;
use crate::driver::Driver;
use crate::error::PortError;
use crate::process_group::{Pipes, ProcessGroup, Signaller};

/// How long a port waits for the exit reason of a program that was killed, or whose input has broken.
const EXIT_WAIT: Duration = Duration::from_secs(3);

/// How much of its write buffer a port keeps after a large request.
const BUFFER_BYTES_KEPT: usize = 64 * 1024;

/// An actor that runs an outside program, as its [`PortConfig`] says.
///
/// The port ends when the program ends: with [`ExitReason::Normal`] after status 0, and otherwise with an
/// [`ExitReason::Other`] that names the status or signal. Stopping the port stops the program gracefully, and killing
/// the port kills it. Calls in flight then fail with the port's exit reason.
pub struct Port {
    config: PortConfig,
    os_pid: u32,
    /// `None` without a protocol, and once it is closed.
    stdin: Option<ChildStdin>,
    buffer: Vec<u8>,
    last_call: u64,
    calls: Arc<Calls>,
    is_writing: Arc<AtomicBool>,
    signaller: Signaller,
    stop: Option<oneshot::Sender<()>>,
    /// The exit reason, once the program has ended.
    ended: watch::Receiver<Option<ExitReason>>,
}

/// Calls the program of a [`Port`], whose answer is the reply. [`PortClient`](crate::PortClient) is more convenient.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request(pub Bytes);

/// Sends a one-way message to the program of a [`Port`]. If it is called instead of cast, the reply says whether the
/// message was written to the program's input.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Message(pub Bytes);

/// Closes the input of a [`Port`]'s program, for programs that read all of it before they write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CloseInput;

impl Port {
    /// Describes a port as a permanent child, whose supervisor waits as long as the program may take to stop.
    #[must_use]
    pub fn child_spec(id: impl Into<String>, config: PortConfig) -> ChildSpec {
        ChildSpec::actor::<Self>(id, config)
    }

    fn encode(&mut self, call: Option<u64>, body: &[u8]) -> Result<(), PortError> {
        let bytes_max = self.config.message_bytes_max;
        if body.len() > bytes_max {
            return Err(PortError::TooLarge { bytes: body.len(), bytes_max });
        }
        self.buffer.clear();
        self.config.protocol.encode(call, body, &mut self.buffer)?;
        match self.stdin {
            Some(_) => Ok(()),
            None => Err(PortError::InvalidRequest("its input is closed".to_owned())),
        }
    }

    /// Writes the buffer, and then waits until the program may get another call. Waiting here, not before the next
    /// call, keeps a pool from lending a port that is full.
    ///
    /// # Errors
    /// The reason with which the port must end.
    async fn write(&mut self) -> Result<(), ExitReason> {
        let Self { stdin, buffer, calls, is_writing, ended, config, .. } = self;
        let stdin = stdin.as_mut().expect("`encode` has checked the input");

        let write = async {
            is_writing.store(true, Ordering::Relaxed);
            let written = stdin.write_all(buffer).await;
            is_writing.store(false, Ordering::Relaxed);
            buffer.clear();
            buffer.shrink_to(BUFFER_BYTES_KEPT);

            if let Err(error) = written {
                tracing::debug!(program = &*config.name, %error, "can't write to the program, waiting for its end");
                // Usually the program has ended, and its status is the better reason.
                tiebeam_world::sleep(EXIT_WAIT).await;
                return Err(ExitReason::Other(format!("{} has closed its standard input", config.name)));
            }
            calls.wait_for_room().await;
            Ok(())
        };

        tokio::select! {
            biased;
            written = write => written,
            reason = exit_reason(ended) => Err(reason),
        }
    }
}

impl Actor for Port {
    type Args = PortConfig;

    fn time_to_stop(config: &PortConfig) -> Option<Duration> {
        let steps = if config.main_signal.is_some() { 2 } else { 1 };
        Some(config.stop_timeout.saturating_mul(steps).saturating_add(EXIT_WAIT))
    }

    async fn init(config: PortConfig, ctx: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        config.check()?;

        let program = config.clone();
        let (group, Pipes { stdin, stdout, stderr }) =
            tiebeam_world::blocking_io(move || ProcessGroup::spawn(&program))
                .await
                .map_err(|error| ExitReason::Other(format!("could not start {}: {error}", config.name)))?;

        ctx.trap_exit();
        let os_pid = group.os_pid();
        let signaller = group.signaller();
        let addr = ctx.addr();
        let driver = Driver::new(config.clone(), ctx.pid(), os_pid, stdout, stderr);
        let calls = driver.calls();
        let is_writing = driver.is_writing();

        let (stop, stop_request) = oneshot::channel();
        let (end, ended) = watch::channel(None);
        tiebeam_world::spawn("port.driver", async move {
            let reason = driver.run(group, stop_request, end).await;
            // Fails if the port has ended first.
            drop(addr.stop(reason).await);
        });

        let buffer = Vec::new();
        let stop = Some(stop);
        Ok(Self { config, os_pid, stdin, buffer, last_call: 0, calls, is_writing, signaller, stop, ended })
    }

    async fn info(&mut self, info: Info, ctx: &mut Ctx<Self>) {
        // The port traps exits only to stop its program gracefully.
        if let Info::Exit { reason, .. } = info
            && reason != ExitReason::Normal
        {
            ctx.stop(reason);
        }
    }

    async fn terminate(&mut self, _: &ExitReason, _: &mut Ctx<Self>) {
        self.stdin = None;
        if let Some(stop) = self.stop.take() {
            // Fails if the program has ended.
            let _ = stop.send(());
        }
        exit_reason(&mut self.ended).await;
    }

    fn format_status(&self) -> Option<String> {
        Some(format!("{} as process {}, {} calls in flight", self.config.name, self.os_pid, self.calls.len()))
    }

    fn table() -> MessageTable<Self> {
        MessageTable::new().call_deferred::<Request>(1).call_deferred::<Message>(2).cast::<CloseInput>(3)
    }
}

impl Deferred<Request> for Port {
    type Reply = Result<Bytes, PortError>;

    async fn handle_call(&mut self, Request(body): Request, reply_to: ReplyTo<Self::Reply>, ctx: &mut Ctx<Self>) {
        self.last_call += 1;
        if let Err(error) = self.encode(Some(self.last_call), &body) {
            return reply_to.send(Err(error));
        }
        self.calls.add(self.last_call, reply_to);
        if let Err(reason) = self.write().await {
            ctx.stop(reason);
        }
    }
}

impl Deferred<Message> for Port {
    type Reply = Result<(), PortError>;

    async fn handle_call(&mut self, Message(body): Message, reply_to: ReplyTo<Self::Reply>, ctx: &mut Ctx<Self>) {
        if let Err(error) = self.encode(None, &body) {
            if !reply_to.is_awaited() {
                tracing::warn!(program = &*self.config.name, os_pid = self.os_pid, %error, "dropped a message");
            }
            return reply_to.send(Err(error));
        }
        match self.write().await {
            Ok(()) => reply_to.send(Ok(())),
            Err(reason) => ctx.stop(reason),
        }
    }
}

impl Handler<CloseInput> for Port {
    type Reply = ();

    async fn handle(&mut self, _: CloseInput, _: &mut Ctx<Self>) {
        self.stdin = None;
    }
}

impl Drop for Port {
    fn drop(&mut self) {
        // Here and not in the driver, so that the signal is sent before a supervisor starts the next program.
        self.signaller.kill();
        self.calls.clear();
    }
}

impl fmt::Debug for Port {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Port").field("config", &self.config).field("os_pid", &self.os_pid).finish_non_exhaustive()
    }
}

/// Waits until the program has ended.
async fn exit_reason(ended: &mut watch::Receiver<Option<ExitReason>>) -> ExitReason {
    let reason = ended.wait_for(Option::is_some).await.ok().and_then(|reason| reason.clone());
    // The driver is dropped without a reason when the runtime shuts down.
    reason.unwrap_or(ExitReason::Killed)
}
