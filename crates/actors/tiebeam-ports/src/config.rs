use std::ffi::OsString;
use std::fmt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use rustix::process::Signal;
use tiebeam_actor::{Addr, Deadline, ExitReason, Handler};

use crate::deliveries::{PortMessage, Receiver};
use crate::observer::PortObserver;
use crate::protocol::Protocol;
use crate::setup::{Setup, User};

/// The default size limit of a request, reply or message, in bytes.
pub const MESSAGE_BYTES_MAX: usize = 16 * 1024 * 1024;

/// The highest size limit. Text that is mistaken for the length of a frame exceeds it, even if it begins with a tab.
const MESSAGE_BYTES_LIMIT_MAX: usize = 128 * 1024 * 1024;

/// The default number of calls in flight. Further ones wait.
const CALLS_MAX: usize = 1024;

pub(crate) type Redact = Arc<dyn Fn(String) -> String + Send + Sync>;

/// Describes the program of a [`Port`](crate::Port), and how the port talks to it.
#[derive(Clone)]
#[must_use]
pub struct PortConfig {
    pub(crate) name: Arc<str>,
    pub(crate) program: OsString,
    args: Vec<OsString>,
    env: Vec<(OsString, OsString)>,
    inherits_env: bool,
    pub(crate) directory: Option<PathBuf>,
    pub(crate) protocol: Protocol,
    pub(crate) calls_max: usize,
    pub(crate) message_bytes_max: usize,
    pub(crate) stop_timeout: Duration,
    pub(crate) drain_timeout: Duration,
    pub(crate) hang_timeout: Duration,
    pub(crate) receiver: Option<Receiver>,
    pub(crate) observer: Option<PortObserver>,
    pub(crate) redact: Redact,
    pub(crate) deadline: Option<Deadline>,
    /// The signal that the program alone gets at a stop, before its group gets SIGTERM.
    pub(crate) main_signal: Option<Signal>,
    pub(crate) setup: Setup,
}

impl PortConfig {
    /// Describes a program without arguments and without a protocol. A name without a slash is looked up in `PATH`. No
    /// shell is involved.
    pub fn new(program: impl Into<OsString>) -> Self {
        let program = program.into();
        Self {
            name: Path::new(&program).file_name().unwrap_or(&program).to_string_lossy().into(),
            program,
            args: Vec::new(),
            env: Vec::new(),
            inherits_env: true,
            directory: None,
            protocol: Protocol::None,
            calls_max: CALLS_MAX,
            message_bytes_max: MESSAGE_BYTES_MAX,
            stop_timeout: Duration::from_secs(4),
            drain_timeout: Duration::from_secs(1),
            hang_timeout: Duration::from_secs(30),
            receiver: None,
            observer: None,
            redact: Arc::new(std::convert::identity),
            deadline: None,
            main_signal: None,
            setup: Setup::default(),
        }
    }

    /// Names the program in the log and in exit reasons. The default is the name of its file.
    pub fn name(self, name: impl Into<String>) -> Self {
        Self { name: name.into().into(), ..self }
    }

    /// Adds an argument.
    pub fn arg(self, arg: impl Into<OsString>) -> Self {
        self.args([arg])
    }

    /// Adds arguments.
    pub fn args(mut self, args: impl IntoIterator<Item = impl Into<OsString>>) -> Self {
        self.args.extend(args.into_iter().map(Into::into));
        self
    }

    /// Sets an environment variable. The port never shows its value.
    pub fn env(mut self, name: impl Into<OsString>, value: impl Into<OsString>) -> Self {
        self.env.push((name.into(), value.into()));
        self
    }

    /// Keeps the program from inheriting the environment of this process. Variables of [`env`](Self::env) stay.
    pub fn without_inherited_env(self) -> Self {
        Self { inherits_env: false, ..self }
    }

    /// Sets the program's working directory. The default is that of this process.
    pub fn current_dir(self, directory: impl Into<PathBuf>) -> Self {
        Self { directory: Some(directory.into()), ..self }
    }

    /// Sets how calls and messages are written to the standard streams. The default is [`Protocol::None`].
    pub fn protocol(self, protocol: Protocol) -> Self {
        Self { protocol, ..self }
    }

    /// Limits the calls that the program has received and not answered; further ones wait in the port's mailbox. The
    /// default is 1,024. With 1, a [`Pool`](tiebeam_actor::Pool) doesn't lend a port that still works on a call whose
    /// caller has given up.
    pub fn calls_max(self, calls_max: usize) -> Self {
        Self { calls_max, ..self }
    }

    /// Limits the size of a request, reply or message, up to 128 MiB. The default is [`MESSAGE_BYTES_MAX`].
    pub fn message_bytes_max(self, message_bytes_max: usize) -> Self {
        Self { message_bytes_max, ..self }
    }

    /// Sets the time between the beginning of a stop and SIGKILL. The port first closes the program's input, and sends
    /// SIGTERM after half of this time; without a protocol it sends SIGTERM at once. The default is 4 s.
    pub fn stop_timeout(self, stop_timeout: Duration) -> Self {
        Self { stop_timeout, ..self }
    }

    /// Sets how long a call may stay unanswered after its caller has given up. If the program answers nothing in that
    /// time, it counts as hung and is killed, unless the caller of an earlier call still waits; otherwise the port
    /// forgets the call. The same time limits how long the program and the receiver of its messages may wait for each
    /// other. The default is 30 s.
    pub fn hang_timeout(self, hang_timeout: Duration) -> Self {
        Self { hang_timeout, ..self }
    }

    /// Casts the program's messages to an actor. Without a receiver they are logged.
    pub fn messages_to<A: Handler<PortMessage>>(self, receiver: Addr<A>) -> Self {
        self.on_message(move |message| {
            let receiver = receiver.clone();
            async move { receiver.cast(message).await }
        })
    }

    /// Passes the program's messages to `receive`, one after the other. While it is slow, the program has to wait.
    pub fn on_message<F>(self, receive: impl Fn(PortMessage) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = ()> + Send + 'static,
    {
        Self { receiver: Some(Arc::new(move |message| Box::pin(receive(message)))), ..self }
    }

    /// Reports the program's status and output to `observer`.
    pub fn observer(self, observer: PortObserver) -> Self {
        Self { observer: Some(observer), ..self }
    }

    /// Passes each line of the program's output through `redact`, for example to hide secrets, before it reaches the
    /// log, the observer or an exit reason. Answers and delivered messages stay as they are.
    pub fn redact(self, redact: impl Fn(String) -> String + Send + Sync + 'static) -> Self {
        Self { redact: Arc::new(redact), ..self }
    }

    /// Kills the program when `deadline` passes, even if this process is stopped then. Extend the deadline at least
    /// 100 ms before that. The kernel's timer may be late by an eighth of the time that was left. The port starts only
    /// on Linux, and runs `dd` as a helper process.
    pub fn kill_at(self, deadline: Deadline) -> Self {
        Self { deadline: Some(deadline), ..self }
    }

    /// Sends the SIGTERM of a stop only to the program itself, so that its children can finish their work. The rest of
    /// its process group gets the signal once the program has ended, or else after the stop timeout, 2 s before
    /// SIGKILL; the children of a shell then have the stop timeout again. By default all get it at once.
    pub fn signal_main_first(self) -> Self {
        Self { main_signal: Some(Signal::TERM), ..self }
    }

    /// As [`signal_main_first`](Self::signal_main_first), but the program itself gets SIGINT, as for Ctrl-C.
    pub fn interrupt_main_first(self) -> Self {
        Self { main_signal: Some(Signal::INT), ..self }
    }

    /// As [`signal_main_first`](Self::signal_main_first), but the program itself gets SIGQUIT, at which nginx stops
    /// gracefully.
    pub fn quit_main_first(self) -> Self {
        Self { main_signal: Some(Signal::QUIT), ..self }
    }

    /// Runs the program with these ids of a user, its group and its supplementary groups. The port starts only on
    /// Linux, and this process needs the capabilities `CAP_SETUID`, `CAP_SETGID` and `CAP_KILL`, which root has.
    pub fn user(mut self, uid: u32, gid: u32, groups: Vec<u32>) -> Self {
        self.setup.user = Some(User { uid, gid, groups });
        self
    }

    /// Starts the program in the control group with this directory, which must exist. The port starts only on Linux.
    pub fn cgroup(mut self, directory: impl Into<PathBuf>) -> Self {
        self.setup.cgroup = Some(directory.into());
        self
    }

    /// Sets how long the pipes of an ended program are read. They stay open if a child of it has left the group. The
    /// default is 1 s.
    pub fn drain_timeout(self, drain_timeout: Duration) -> Self {
        Self { drain_timeout, ..self }
    }

    /// Marks the program's descendants, so that those outside of its process group are killed with it too. No other
    /// process of the machine may have this mark.
    #[doc(hidden)]
    pub fn mark(mut self, mark: u64) -> Self {
        self.setup.mark = Some(mark);
        self
    }

    pub(crate) fn check(&self) -> Result<(), ExitReason> {
        let problem = if self.calls_max == 0 {
            "calls_max must be at least 1".to_owned()
        } else if !(1..=MESSAGE_BYTES_LIMIT_MAX).contains(&self.message_bytes_max) {
            format!("message_bytes_max is {}, but must be from 1 to {MESSAGE_BYTES_LIMIT_MAX}", self.message_bytes_max)
        } else if self.receiver.is_some() && self.protocol == Protocol::None {
            "it has a receiver for messages, but no protocol".to_owned()
        } else {
            return Ok(());
        };
        Err(ExitReason::Other(format!("could not start {}: {problem}", self.name)))
    }

    pub(crate) fn command(&self) -> Command {
        let mut command = Command::new(&self.program);
        if !self.inherits_env {
            command.env_clear();
        }
        // Servers such as PostgreSQL would tell systemd of their own start and stop, as if they were the node.
        command.env_remove("NOTIFY_SOCKET");
        // Python would otherwise keep replies and log lines in a buffer until the program flushes.
        command.env("PYTHONUNBUFFERED", "1").envs(self.env.iter().cloned()).args(&self.args);
        if let Some(directory) = &self.directory {
            command.current_dir(directory);
        }
        let input = if self.protocol == Protocol::None { Stdio::null() } else { Stdio::piped() };
        command.stdin(input).stdout(Stdio::piped()).stderr(Stdio::piped());
        command
    }
}

impl fmt::Debug for PortConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut debug = f.debug_struct("PortConfig");
        debug.field("program", &self.program).field("args", &self.args).field("protocol", &self.protocol);
        debug.finish_non_exhaustive()
    }
}
