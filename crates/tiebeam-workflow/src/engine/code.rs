//! Runs the code of one instance, beside its leader or on a host.

use std::sync::Arc;

use tokio::sync::watch;

use crate::partition::{Inbox, LoadedInstance};
use crate::registry::Registry;
use crate::wf::{Exit, Run, RunFuture, Wf, Write, drive};

/// Runs the code until the instance ends or sleeps.
pub(super) async fn run_code(
    registry: &Registry,
    load: &LoadedInstance,
    run: &Arc<Run>,
    mut inbox: watch::Receiver<Inbox>,
    write: Write,
) -> Exit {
    let code = code(registry, load, Wf::new(Arc::clone(run)), run);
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
        exit = drive(Arc::clone(run), code, write) => exit,
    }
}

fn code(registry: &Registry, load: &LoadedInstance, wf: Wf, run: &Arc<Run>) -> RunFuture {
    let (name, input) = (load.start.definition.clone(), load.start.input.clone());
    if let Some(definition) = registry.find(&name) {
        let definition = Arc::clone(definition);
        // Called within the future, so that a panic of the call itself is caught as one of the code.
        return Box::pin(async move { definition(wf, input).await });
    }
    let run = Arc::clone(run);
    Box::pin(async move { run.halt(format!("definition {name} is not registered on this node")).await })
}
