//! Stops instances when their node is cut off, and restarts them when it reaches a majority again. Their supervisors
//! do both.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::future::join_all;
use tiebeam_actor::{Addr, CallError, ChildError, ChildState, ExitReason, Pid, Supervisor};
use tiebeam_resilience::Backoff;
use tokio::sync::watch;

use crate::context::ServicesContext;

/// Children by supervisor and id.
type Children = BTreeMap<(Pid, String), Addr<Supervisor>>;

/// The delay before the start of a child is tried again.
const RESTART_BACKOFF: Backoff = Backoff { first: Duration::from_millis(100), max: Duration::from_secs(5) };

/// Stops and restarts children whenever `majority` says whether this node reaches a majority of the voters. Runs for
/// ever.
pub fn run(node: Arc<dyn ServicesContext>, mut majority: watch::Receiver<bool>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        // The children stopped here. There are at most as many as were registered at one time, because they are
        // restarted before more are stopped.
        let mut stopped = Children::new();
        let mut failures = 0;

        loop {
            let is_majority = *majority.borrow_and_update();
            if is_majority {
                stopped = start(stopped).await;
            } else {
                stopped.extend(stop(node.local_instances().stopped_when_cut_off()).await);
                // Forget the children of a supervisor that was itself restarted: the new one starts its own.
                stopped.retain(|(supervisor, _), _| node.system().is_alive(*supervisor));
            }

            failures = if is_majority && !stopped.is_empty() { failures + 1 } else { 0 };
            let again = async {
                match failures {
                    0 => std::future::pending().await,
                    _ => tiebeam_world::sleep(RESTART_BACKOFF.delay(failures - 1, tiebeam_world::random())).await,
                }
            };

            tokio::select! {
                // The sender lives as long as the node.
                _ = majority.changed() => {}
                () = node.local_instances().wait_for_registration() => {}
                () = again => {}
            }
        }
    })
}

/// Stops actors through their supervisors. Returns the children to restart later.
async fn stop(actors: BTreeMap<Pid, Addr<Supervisor>>) -> Children {
    let stops = actors.into_iter().map(|(actor, supervisor)| async move {
        // Ask the supervisor instead of reading its state: a child that registers while it starts isn't listed yet.
        let children = supervisor.which_children().await.ok()?;
        let child = children.into_iter().find(|child| child.state == ChildState::Running(actor))?.id;
        tracing::warn!(child, "cut off, child is stopped until a majority of the voters is reached");
        if let Err(error) = supervisor.stop_child(&child).await {
            tracing::error!(child, %error, "child of a node that is cut off can't be stopped");
        }
        Some(((supervisor.pid(), child), supervisor))
    });
    join_all(stops).await.into_iter().flatten().collect()
}

/// Restarts children. Returns those that didn't start and must be tried again.
async fn start(stopped: Children) -> Children {
    let starts = stopped.into_iter().map(|((pid, child), supervisor)| async move {
        let again = match supervisor.restart_child(&child).await {
            Ok(_) => {
                tracing::info!(child, "a majority of the voters is reached, child runs again");
                false
            }
            // The child was restarted by other code, or chose not to run.
            Err(ChildError::Running { .. } | ChildError::Start { reason: ExitReason::Ignore }) => false,
            Err(error @ (ChildError::Missing { .. } | ChildError::Call(CallError::NoProc))) => {
                tracing::info!(child, %error, "stopped child no longer exists");
                false
            }
            Err(error) => {
                tracing::warn!(child, %error, "child does not start, retrying");
                true
            }
        };
        again.then_some(((pid, child), supervisor))
    });

    join_all(starts).await.into_iter().flatten().collect()
}
