//! Runs an instance as a program behind a port.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::os::unix::process::ExitStatusExt as _;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::{self, BoxStream};
use futures::{FutureExt as _, StreamExt as _};
use tiebeam_actor::{Addr, Deadline, Starter};
use tiebeam_api::deployment::{ProgramSpec, Protocol};
use tiebeam_gateway::{Backend, Failure};
use tiebeam_ports::{Port, PortClient as _, PortConfig, PortError, PortObserver};
use tiebeam_resources::CpuMeter;
use tiebeam_sdk_host::Listener;

use crate::code;
use crate::error::PrepareError;
use crate::host::Host;
use crate::instance::Instance;
use crate::launch::{self, Launch, ReadExitStatus, Started};
use crate::program_setup::ProgramSetup;
use crate::run::{CLEANUP_WAIT, POLL_INTERVAL};
use crate::usage::Reading;
use crate::variables::Variables;

/// The variables that a program inherits. Others may hold the node's cookie or keys.
const INHERITED: [&str; 7] = ["PATH", "HOME", "USER", "LANG", "LC_ALL", "TZ", "TMPDIR"];

const CPU_INTERVAL: Duration = Duration::from_secs(1);

/// How long the last output of a command is read. A busy node needs seconds for a pipe that is full of short lines.
const COMMAND_DRAIN_TIMEOUT: Duration = Duration::from_secs(20);

/// `deadline` is that of the lease of an exclusive instance.
pub(crate) fn launch(
    instance: &Arc<Instance>,
    program: &ProgramSpec,
    setup: &ProgramSetup,
    variables: &Variables,
    deadline: Option<Deadline>,
) -> Result<Launch, PrepareError> {
    let listens_at = instance.spec.has_port().then(free_address).transpose();
    let listens_at = listens_at.map_err(PrepareError::NoPort)?;
    let listener = instance.spec.process.code.then(Listener::bind).transpose().map_err(PrepareError::NoPort)?;

    let observer = PortObserver::new();
    let mut config =
        config(instance, program, setup, variables, listens_at, listener.as_ref()).observer(observer.clone());
    if let Some(deadline) = deadline {
        config = config.kill_at(deadline);
    }
    if instance.is_command() {
        config = config.drain_timeout(COMMAND_DRAIN_TIMEOUT);
    }

    let server = listens_at.map(|address| launch::backend(&instance.spec, address));
    let takes_calls = instance.spec.serves_messages();
    let starting = Arc::clone(instance);
    let exit_status = Some(exit_status(observer.clone()));
    let start = move |starter: Starter| {
        async move {
            let port = starter.spawn::<Port>(config).await?;
            let code = match listener {
                Some(listener) => Some(code::offer(&starting, listener, port.clone()).await?),
                None => None,
            };

            let backend = match server {
                Some(server) => server,
                None if takes_calls => calls(port.clone()),
                None => Backend::none(),
            };
            Ok(Started { pid: port.pid(), backend, listens_at, code, exit_status, background: None })
        }
        .boxed()
    };

    let usage = usage(Arc::clone(&instance.host), observer.clone());
    let output = output(observer.clone());
    let cleanup = reaped(observer.clone()).boxed();
    Ok(Launch { start: Box::new(start), output, usage, observer: Some(observer), cleanup: Some(cleanup) })
}

/// Waits for a limited time, because a process that hangs in the kernel after SIGKILL never runs its own code again.
async fn reaped(observer: PortObserver) {
    let reaped = async {
        while observer.status().os_pid.is_some() {
            tiebeam_world::sleep(POLL_INTERVAL).await;
        }
    };
    if tiebeam_world::timeout(CLEANUP_WAIT, reaped).await.is_err() {
        tracing::warn!(os_pid = observer.status().os_pid, waited = ?CLEANUP_WAIT, "a killed process still exists");
    }
}

fn config(
    instance: &Instance,
    program: &ProgramSpec,
    setup: &ProgramSetup,
    variables: &Variables,
    listens_at: Option<SocketAddr>,
    listener: Option<&Listener>,
) -> PortConfig {
    let port = listens_at.map(|address| address.port().to_string());
    let with_paths = |text: &String| setup.with_paths(&instance.spec, text);
    let with_port = |word: String| match &port {
        Some(port) => word.replace("${PORT}", port),
        None => word,
    };

    let mut words = program.command.iter().map(with_paths);
    let protocol = match program.protocol {
        Protocol::None | Protocol::Http => tiebeam_ports::Protocol::None,
        Protocol::JsonLines => tiebeam_ports::Protocol::JsonLines,
        Protocol::Lines => tiebeam_ports::Protocol::Lines,
        Protocol::Frames => tiebeam_ports::Protocol::Frames,
    };
    let mut config = PortConfig::new(words.next().unwrap_or_default())
        .args(words.map(with_port))
        .name(instance.to_string())
        .protocol(protocol)
        .stop_timeout(instance.spec.update.stop_timeout.duration())
        .redact(instance.hide_secrets())
        .without_inherited_env();

    let inherited = INHERITED.into_iter().filter_map(|name| Some((name, std::env::var(name).ok()?)));
    let own = [("PORT", port.clone()), ("TIEBEAM_NODE", instance.host.url.get().cloned())];
    let own = own.into_iter().filter_map(|(name, value)| Some((name, value?)));
    for (name, value) in inherited.chain(own) {
        config = config.env(name, value);
    }

    config = setup.configure(&instance.spec, config);
    if let Some(listener) = listener {
        config = code::configure(config, listener);
    }
    for (name, value) in variables.environment() {
        // Secrets stay as they are.
        config = config.env(name, instance.spec.env.get(name).map(with_paths).map_or(value, with_port));
    }
    config
}

/// If another process takes the port first, the program fails, and its restart gets a new one.
fn free_address() -> std::io::Result<SocketAddr> {
    TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()
}

fn calls(port: Addr<Port>) -> Backend {
    Backend::calls(move |body, left| {
        let port = port.clone();
        async move {
            port.request(body, left).await.map_err(|error| match error {
                PortError::Call(error) => error.into(),
                PortError::Program(text) => Failure::Worker(text),
                error if error.may_have_been_done() => Failure::Worker(error.to_string()),
                error => Failure::Invalid(error.to_string()),
            })
        }
    })
}

fn exit_status(observer: PortObserver) -> ReadExitStatus {
    Box::new(move || {
        let status = observer.status().last_exit?;
        status.code().or_else(|| status.signal().map(|signal| 128 + signal))
    })
}

fn output(observer: PortObserver) -> BoxStream<'static, String> {
    let batches = stream::unfold((observer, 0), async |(observer, after)| {
        let lines = observer.wait_for_lines_after(after).await;
        let last = lines.last()?.number;

        let dropped = lines.first()?.number - after - 1;
        let gap = (dropped > 0).then(|| format!("tiebeam: {dropped} lines came too quickly, and were dropped"));
        let texts = gap.into_iter().chain(lines.into_iter().map(|line| line.text));
        Some((stream::iter(texts), (observer, last)))
    });
    batches.flatten().boxed()
}

fn usage(host: Arc<Host>, observer: PortObserver) -> BoxStream<'static, Reading> {
    let next = async |(host, observer, mut meter): (Arc<Host>, PortObserver, CpuMeter)| {
        tiebeam_world::sleep(CPU_INTERVAL).await;
        let reading = match host.program_usage(observer.status().os_pid?).await {
            Some((at, used)) => {
                Reading { cpu_millis: meter.update(at, used.cpu_time), memory_bytes: used.memory_bytes }
            }
            None => Reading::default(),
        };
        Some((reading, (host, observer, meter)))
    };
    stream::unfold((host, observer, CpuMeter::default()), next).boxed()
}
