//! Joins a group again when its topic has more partitions, since the number of partitions is fixed when a member joins.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tiebeam_resilience::Backoff;
use tokio::sync::watch;

use super::context::Context;
use super::coordinator::Member;
use super::member;
use super::worker::wait_until_stopped;

/// How often a member looks for new partitions.
const POLL_INTERVAL: Duration = Duration::from_secs(10);

/// Pauses while the group can't be joined again.
const RETRY: Backoff = Backoff { first: Duration::from_millis(100), max: Duration::from_secs(5) };

/// Consumes the partitions of a member until `stopped`, then drains and leaves the group. `partitions` is their number
/// when it joined.
pub(super) async fn consume_and_rejoin(
    mut member: Member,
    context: Arc<Context>,
    mut partitions: u32,
    mut stopped: watch::Receiver<bool>,
) {
    loop {
        let (leave, left) = watch::channel(false);
        let mut running = pin!(member::consume_assigned(member, Arc::clone(&context), left));
        tokio::select! {
            () = &mut running => return,
            () = wait_until_stopped(&mut stopped) => {
                leave.send_replace(true);
                return running.await;
            }
            count = wait_for_more_partitions(&context, partitions) => partitions = count,
        }

        let Context { topic, group, .. } = &*context;
        tracing::info!(topic, group, partitions, "topic has more partitions, joining the group again");
        leave.send_replace(true);
        running.await;

        let mut attempt = 0;
        member = loop {
            match context.topics.inner.coordinator.join(topic, group, partitions).await {
                Ok(member) => break member,
                Err(error) => tracing::warn!(topic, group, %error, "group can't be joined again yet"),
            }
            let pause = RETRY.delay(attempt, tiebeam_world::random());
            if tiebeam_world::timeout(pause, wait_until_stopped(&mut stopped)).await.is_ok() {
                return;
            }
            attempt = attempt.saturating_add(1);
        };
    }
}

/// Waits until the topic has more than `partitions`; returns how many.
async fn wait_for_more_partitions(context: &Context, partitions: u32) -> u32 {
    loop {
        tiebeam_world::sleep(POLL_INTERVAL).await;
        // After an error, the loop tries again.
        if let Ok(topic) = context.topics.find(&context.topic).await
            && topic.partitions.len() as u32 > partitions
        {
            return topic.partitions.len() as u32;
        }
    }
}
