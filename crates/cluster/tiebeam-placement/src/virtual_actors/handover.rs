//! Moves the states of virtual actors with their shard.
//!
//! The old host sends each state to the shard's next owner, and keeps its lease until that has arrived. So the state is
//! there before the actor can start. The new host then activates the actor at once, and can hand it on in turn.
//!
//! A host that leaves first waits until the actors of all received states have started. No lease protects a state
//! before that, so the owner after it could start the actor anew.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::BoxFuture;
use tiebeam_actor::{CallError, CodeChange, ExitReason, ExportedState, Pid, Starter, System};
use tiebeam_wire::NodeId;
use tiebeam_world::{lock, now, sleep};

use super::activation::Activation;
use super::received_states::ReceivedStates;

/// How long a host looks for the next owner of a state, and how long that one waits for the shard.
pub(super) const HANDOVER_TIME_MAX: Duration = Duration::from_secs(8);

const RETRY_PAUSE: Duration = Duration::from_millis(100);

type Import = dyn Fn(Activation, Starter, ExportedState) -> BoxFuture<'static, Result<Pid, ExitReason>> + Send + Sync;

/// How the actors of a kind hand over their states, and the states that are on their way.
pub(super) struct Handover {
    pub(super) import: Box<Import>,
    export: fn(&System, Pid) -> BoxFuture<'static, Result<ExportedState, CallError>>,
    pub(super) received: ReceivedStates,
    /// The exports of the actors that are stopping.
    exports: Mutex<BTreeMap<Pid, tiebeam_world::Task<Result<ExportedState, CallError>>>>,
}

impl Handover {
    pub(super) fn of<A: CodeChange>(args: Arc<impl Fn(Activation) -> A::Args + Send + Sync + 'static>) -> Self {
        let import = move |activation, starter: Starter, state| -> BoxFuture<'static, _> {
            let args = args(activation);
            Box::pin(async move { Ok(starter.import::<A>(state, args).await?.pid()) })
        };
        let export = |system: &System, pid| -> BoxFuture<'static, _> {
            let actor = system.addr::<A>(pid);
            Box::pin(async move { actor.export_and_stop().await })
        };
        Self { import: Box::new(import), export, received: ReceivedStates::default(), exports: Mutex::default() }
    }

    /// Lets an actor export its state and stop.
    pub(super) fn stop(&self, runtime: &tokio::runtime::Handle, system: &System, pid: Pid) {
        // Locked first, so that the actor's end finds the entry.
        let mut exports = lock(&self.exports);
        exports.insert(pid, tiebeam_registry::context::spawn(runtime, "cluster.virtual", (self.export)(system, pid)));
    }

    /// Returns the state of an actor that has ended, if it was asked for one.
    pub(super) async fn exported(&self, pid: Pid) -> Option<Result<ExportedState, CallError>> {
        let export = lock(&self.exports).remove(&pid)?;
        export.await.ok()
    }

    /// Forgets an export that was asked for just when its actor ended by itself.
    pub(super) fn forget(&self, pid: Pid) {
        lock(&self.exports).remove(&pid);
    }
}

/// Describes why a state hasn't reached its next actor.
#[derive(Debug, thiserror::Error)]
pub(super) enum HandoverError {
    #[error("no other node hosts the kind")]
    NoOtherHost,
    #[error("node {node} doesn't expect the shard, or has no handover")]
    NotExpected { node: NodeId },
    #[error("{error}")]
    Call { error: CallError },
    #[error("its shard didn't arrive, or the node is overloaded")]
    NotActivated,
}

impl HandoverError {
    const fn is_retryable(&self) -> bool {
        match self {
            Self::NoOtherHost => false,
            Self::NotExpected { .. } | Self::NotActivated => true,
            // After a timeout, the actor may run there already, and must not get its old state again.
            Self::Call { error } => matches!(error, CallError::NoProc | CallError::Overloaded),
        }
    }
}

/// Repeats `attempt` while a retry can help, for at most [`HANDOVER_TIME_MAX`].
pub(super) async fn retry<F: Future<Output = Result<(), HandoverError>>>(
    attempt: impl Fn() -> F,
) -> Result<(), HandoverError> {
    let deadline = now() + HANDOVER_TIME_MAX;
    loop {
        match attempt().await {
            Err(error) if error.is_retryable() && now() < deadline => {
                tracing::debug!(%error, pause = ?RETRY_PAUSE, "handover of a state failed, retrying");
                sleep(RETRY_PAUSE).await;
            }
            result => return result,
        }
    }
}
