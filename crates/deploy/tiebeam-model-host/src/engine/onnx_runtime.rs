//! Runs ONNX Runtime for one model behind a port, so that a crash of the library ends only that replica.

use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::{BoxFuture, Shared};
use serde::de::DeserializeOwned;
use tiebeam_actor::{Addr, ExitReason, System};
use tiebeam_onnx::{CHILD_VARIABLE, Command, Head, OnnxError, Worker};
use tiebeam_ports::{Port, PortClient as _, PortConfig, PortError, Protocol};
use tiebeam_world::{TaskError, blocking, lock, timeout};
use tokio::sync::Notify;

use super::server::without_secrets;

/// How long a load or a run may take before the process counts as hung.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(600);

/// How long a process that gave no reply may take to end.
const EXIT_WAIT: Duration = Duration::from_secs(5);

/// This many of the longest texts fit into a frame of this size.
const TEXTS_PER_COMMAND: usize = 128;
const FRAME_BYTES: usize = 128 * 1024 * 1024;

/// The prefixes of the variables that configure the library and its threads.
const LIBRARY_VARIABLES: [&str; 4] = ["ORT_", "OMP_", "MKL_", "MALLOC_"];

pub(super) enum Runtime {
    Child(Child),
    /// For a node without a [`tiebeam_onnx::child_program`].
    InNode {
        worker: Arc<Mutex<Worker>>,
        panicked: Notify,
    },
}

/// Why ONNX Runtime hasn't carried out a command.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RuntimeError {
    #[error("{0}")]
    Start(ExitReason),
    /// The process has answered with an error of the library.
    #[error("{reason}")]
    Refused { reason: String },
    #[error("{reason}")]
    Ended { reason: String },
    /// The process gave no reply, and still runs.
    #[error(transparent)]
    Port(PortError),
    #[error(transparent)]
    Library(#[from] OnnxError),
    #[error(transparent)]
    Thread(#[from] TaskError),
}

/// Dropping it kills the process.
pub(super) struct Child {
    system: System,
    port: Addr<Port>,
    /// Says how the process has ended.
    exit: Shared<BoxFuture<'static, String>>,
}

impl Runtime {
    pub(super) async fn start(system: &System, model: &str) -> Result<Self, RuntimeError> {
        if let Some(program) = blocking(tiebeam_onnx::child_program).await? {
            return Child::start(system, program, model).await.map(Self::Child);
        }
        tracing::warn!(
            model,
            "this program can't start a copy of itself, so a crash of ONNX Runtime would end the node"
        );
        Ok(Self::InNode { worker: Arc::default(), panicked: Notify::new() })
    }

    /// Returns the names of the model's outputs.
    pub(super) async fn load(&self, library: &Path, file: &Path, threads: usize) -> Result<Vec<String>, RuntimeError> {
        self.call(Command::Load { library: library.into(), file: file.into(), threads }).await
    }

    /// Returns a vector for each text.
    pub(super) async fn infer(&self, head: Head, texts: Vec<Vec<u32>>) -> Result<Vec<Vec<f32>>, RuntimeError> {
        let mut vectors = Vec::with_capacity(texts.len());
        for texts in texts.chunks(TEXTS_PER_COMMAND) {
            let part: Vec<Vec<f32>> = self.call(Command::Infer { head, texts: texts.to_vec() }).await?;
            vectors.extend(part);
        }
        Ok(vectors)
    }

    /// Waits until it has crashed, and returns the reason.
    pub(super) async fn ended(&self) -> String {
        match self {
            Self::Child(child) => child.exit.clone().await,
            Self::InNode { panicked, .. } => {
                panicked.notified().await;
                "its engine has panicked".to_owned()
            }
        }
    }

    /// Ends it, and waits until its memory is free.
    pub(super) async fn stop(&self) {
        match self {
            Self::Child(child) => drop(child.port.stop(ExitReason::Normal).await),
            Self::InNode { worker, .. } => {
                let worker = Arc::clone(worker);
                let _ = blocking(move || lock(&worker).unload()).await;
            }
        }
    }

    async fn call<R: DeserializeOwned>(&self, command: Command) -> Result<R, RuntimeError> {
        let command = command.encode();
        let reply = match self {
            Self::Child(child) => child.call(command).await?,
            Self::InNode { worker, panicked } => {
                let worker = Arc::clone(worker);
                let handled = blocking(move || lock(&worker).handle(&command)).await;
                let reply = handled.inspect_err(|_| panicked.notify_one())?;
                Bytes::from(reply?)
            }
        };
        Ok(tiebeam_onnx::decode(&reply)?)
    }
}

impl Child {
    async fn start(system: &System, program: &Path, model: &str) -> Result<Self, RuntimeError> {
        let port = system.spawn::<Port>(port_config(program, model)).await.map_err(RuntimeError::Start)?;
        let exit = system.wait(port.pid()).map(|reason| match reason {
            ExitReason::Normal | ExitReason::NoProc => "the process of ONNX Runtime has ended".to_owned(),
            reason => reason.to_string(),
        });
        Ok(Self { system: system.clone(), port, exit: exit.boxed().shared() })
    }

    async fn call(&self, command: Vec<u8>) -> Result<Bytes, RuntimeError> {
        match self.port.request(command, COMMAND_TIMEOUT).await {
            Ok(reply) => Ok(reply),
            Err(PortError::Program(reason)) => Err(RuntimeError::Refused { reason }),
            // The wait also keeps the next batch away from a process that is ending.
            Err(error) => match timeout(EXIT_WAIT, self.exit.clone()).await {
                Ok(reason) => Err(RuntimeError::Ended { reason }),
                Err(_) => Err(RuntimeError::Port(error)),
            },
        }
    }
}

impl Drop for Child {
    fn drop(&mut self) {
        self.system.exit(self.port.pid(), ExitReason::Kill);
    }
}

fn port_config(program: &Path, model: &str) -> PortConfig {
    let mut config = without_secrets(PortConfig::new(program))
        .name(format!("ONNX Runtime of model {model}"))
        // The arguments only name the process in `ps`.
        .args(["tiebeam-onnx", model])
        .env(CHILD_VARIABLE, "1")
        // Microsoft's builds otherwise report their start.
        .env("ORT_DISABLE_TELEMETRY", "1")
        .protocol(Protocol::Frames)
        .message_bytes_max(FRAME_BYTES)
        .hang_timeout(EXIT_WAIT / 2);

    for (name, value) in std::env::vars_os() {
        if LIBRARY_VARIABLES.iter().any(|prefix| name.to_string_lossy().starts_with(*prefix)) {
            config = config.env(name, value);
        }
    }
    config
}
