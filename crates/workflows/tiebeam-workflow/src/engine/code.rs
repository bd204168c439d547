//! Runs the code of one instance, beside its leader or on a host.

use std::sync::Arc;

use tokio::sync::watch;

use crate::partition::{Inbox, LoadedInstance};
use crate::registry::Registry;
use crate::wf::{Code, Exit, NodeParts, Run, RunFuture, Wf, Write, drive};

/// Runs the code until the instance ends or sleeps.
pub(super) async fn run_code(code: &mut Code, mut inbox: watch::Receiver<Inbox>, write: Write) -> Exit {
    let run = Arc::clone(code.run());
    let listen = async {
        while inbox.changed().await.is_ok() {
            run.replace_inbox(inbox.borrow_and_update().clone());
        }
        std::future::pending::<Exit>().await
    };
    tokio::select! {
        // Update the inbox first, so that the code finds the new messages.
        biased;
        exit = listen => exit,
        exit = drive(code, write) => exit,
    }
}

/// Returns the parts of a node that its runs use.
pub(super) fn node_parts(registry: &Registry) -> NodeParts {
    NodeParts {
        workflows: registry.workflows().cloned(),
        child_waits: registry.dispatcher().child_waits().clone(),
        allows_hash_order: registry.declines_replay_checks(),
        stream_sink: registry.stream_sink.clone(),
        ..NodeParts::default()
    }
}

/// Returns the code of an instance, at its beginning.
pub(super) fn begin_code(registry: &Registry, load: &LoadedInstance, run: &Arc<Run>) -> Code {
    Code::new(Arc::clone(run), function(registry, load, Wf::new(Arc::clone(run)), run))
}

fn function(registry: &Registry, load: &LoadedInstance, wf: Wf, run: &Arc<Run>) -> RunFuture {
    let name = load.start.definition.clone();
    let input = load.start.input.clone();
    if let Some(definition) = registry.find(&name) {
        let definition = Arc::clone(definition);
        // Called within the future, so that a panic of the call itself is caught as one of the code.
        return Box::pin(async move { definition(wf, input).await });
    }
    let run = Arc::clone(run);
    Box::pin(async move { run.halt(format!("definition {name} is not registered on this node")).await })
}
