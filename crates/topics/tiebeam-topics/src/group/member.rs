//! A member of a group: starts and stops a worker for each partition that the coordinator assigns.

use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use tiebeam_resilience::Backoff;
use tiebeam_world::{TaskGuard, error_chain};
use tokio::sync::{mpsc, watch};
use tracing::Instrument as _;

use super::context::Context;
use super::coordinator::{Assignment, Member};
use super::redrive::REDRIVE_POLL_INTERVAL;
use super::source::Source;
use super::worker::{self, wait_until_stopped};

/// Pauses before a worker that failed begins again.
const RETRY: Backoff = Backoff { first: Duration::from_millis(100), max: Duration::from_secs(30) };

/// After this time without a failure, pauses start from the shortest again.
const BACKOFF_RESET_AFTER: Duration = Duration::from_mins(1);

/// A partition that a worker of this member consumes.
struct Assigned {
    stop: watch::Sender<bool>,
    _task: TaskGuard,
}

/// Consumes the assigned partitions until `stopped`, then drains and leaves the group.
pub(super) async fn consume_assigned(member: Member, context: Arc<Context>, mut stopped: watch::Receiver<bool>) {
    let Member { mut assignments, released } = member;
    let mut workers: BTreeMap<u32, Assigned> = BTreeMap::new();
    let (ended, mut ends) = mpsc::channel(64);

    loop {
        tokio::select! {
            () = wait_until_stopped(&mut stopped) => break,
            assignment = assignments.recv() => match assignment {
                Some(Assignment::Assigned(partition)) => {
                    workers.insert(partition, start(&context, partition, ended.clone()));
                }
                Some(Assignment::Revoked(partition)) => match workers.get(&partition) {
                    Some(worker) => _ = worker.stop.send_replace(true),
                    // An error means that the coordinator has ended. The next assignment reports that.
                    None => _ = released.send(partition).await,
                },
                Some(Assignment::Lost) => {
                    tracing::warn!(
                        topic = context.topic, group = context.group,
                        "partitions lost, joining the group again"
                    );
                    workers.clear();
                }
                None => return tracing::error!(
                    topic = context.topic, group = context.group, "coordinator of the group ended"
                ),
            },
            Some(partition) = ends.recv() => {
                // A partition that was lost meanwhile may belong to another member, so it must not be released.
                if workers.remove(&partition).is_some() {
                    let _ = released.send(partition).await;
                }
            }
        }
    }

    tracing::debug!(topic = context.topic, group = context.group, workers = workers.len(), "leaving the group");
    workers.values().for_each(|worker| _ = worker.stop.send_replace(true));
    while !workers.is_empty() {
        let Some(partition) = ends.recv().await else { break };
        workers.remove(&partition);
    }

    drop(released);
    while assignments.recv().await.is_some() {}
}

fn start(context: &Arc<Context>, partition: u32, ended: mpsc::Sender<u32>) -> Assigned {
    let (stop, stopped) = watch::channel(false);
    let context = Arc::clone(context);
    let span = tracing::debug_span!(parent: None, "partition", topic = context.topic, partition);
    let consume = async move {
        let dead_letters = async {
            if partition == 0 {
                handle_dead_letters(&context, stopped.clone()).await;
            }
        };
        tokio::join!(supervise(&context, partition, stopped.clone()), dead_letters);
        // An error means that the member is gone.
        let _ = ended.send(partition).await;
    };

    let task = tiebeam_world::spawn("topics.group.partition", consume.instrument(span));
    Assigned { stop, _task: task.into_guard() }
}

/// Runs a worker until it is stopped. Restarts it when it fails.
async fn supervise(context: &Arc<Context>, partition: u32, mut stopped: watch::Receiver<bool>) {
    let Context { topic, group, .. } = &**context;
    tracing::info!(topic, group, partition, "consuming partition");

    let mut failures = 0;
    loop {
        let begun = tiebeam_world::now();
        let worker =
            async { worker::run(context, &Source::partition(context, partition).await?, stopped.clone()).await };
        let reason = match AssertUnwindSafe(worker).catch_unwind().await {
            Ok(Ok(())) => break,
            Ok(Err(error)) => error_chain(&error),
            Err(panic) => format!("panicked: {}", tiebeam_world::panic_message(&*panic)),
        };

        if tiebeam_world::now().since(begun) >= BACKOFF_RESET_AFTER {
            failures = 0;
        }
        let pause = RETRY.delay(failures, tiebeam_world::random());
        tracing::warn!(topic, group, partition, reason, ?pause, "consuming failed, trying again");
        failures = failures.saturating_add(1);

        if tiebeam_world::timeout(pause, wait_until_stopped(&mut stopped)).await.is_ok() {
            break;
        }
    }

    tracing::info!(topic, group, partition, "stopped consuming partition");
}

/// Handles the dead letters that are sent again, until it is stopped.
async fn handle_dead_letters(context: &Arc<Context>, mut stopped: watch::Receiver<bool>) {
    let Context { topic, group, .. } = &**context;
    loop {
        let pending = tokio::select! {
            biased;
            () = wait_until_stopped(&mut stopped) => return,
            pending = Source::dead_letters(context) => pending,
        };
        if let Some(source) = pending {
            tracing::info!(topic, group, "handling dead letters again");
            let Err(error) = worker::run(context, &source, stopped.clone()).await else { continue };
            tracing::warn!(topic, group, reason = error_chain(&error), "dead letters can't be handled, trying again");
        }
        // The next turn notices a stop.
        let _ = tiebeam_world::timeout(REDRIVE_POLL_INTERVAL, wait_until_stopped(&mut stopped)).await;
    }
}
