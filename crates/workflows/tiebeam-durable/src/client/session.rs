//! Keeps a session with the engine of a partition for as long as this node has followers there.

use std::sync::Arc;
use std::time::Duration;

use serde::de::DeserializeOwned;

use super::inspect::parse;
use super::{DurableActors, Transport};
use crate::effects::ActorId;
use crate::error::DurableError;
use crate::limits::CALL_TIMEOUT;
use crate::protocol::{ActorChange, Follow, Request};
use crate::subscriptions::{Report, Subscription, Subscriptions};

/// How long an engine keeps a poll without changes. A node that forwards a request gives up after 2 s.
const HOLD: Duration = Duration::from_millis(1500);

/// The same in a test kit, where a day that is skipped should take no polls.
const HOLD_IN_MEMORY: Duration = Duration::from_secs(30 * 24 * 60 * 60);

/// The pause after a request of a session has failed.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// The session of one partition.
struct Session<'a> {
    client: &'a DurableActors,
    partition: u32,
    followers: &'a Subscriptions,
    id: u64,
}

impl DurableActors {
    pub(super) fn subscribe(&self, actor: ActorId) -> Subscription {
        let partition = self.partition_of(&actor);
        let start_task = || drop(tiebeam_world::spawn("durable.followers", self.clone().keep_session(partition)));
        self.0.followers[partition as usize].subscribe(actor, start_task)
    }

    pub(super) async fn request_follow<T: DeserializeOwned>(
        &self,
        partition: u32,
        request: Follow,
        timeout: Duration,
    ) -> Result<T, DurableError> {
        let (response, _) = self.request(partition, &Request::Follow(request), timeout).await;
        parse(response)
    }

    async fn keep_session(self, partition: u32) {
        let followers = Arc::clone(&self.0.followers[partition as usize]);
        while followers.begin_session() {
            if let Err(error) = self.run_session(partition, &followers).await {
                tracing::debug!(partition, %error, "session of followers has failed, opening another");
                tiebeam_world::sleep(RETRY_PAUSE).await;
            }
        }
    }

    /// Returns when the session is gone, or has no followers.
    async fn run_session(&self, partition: u32, followers: &Subscriptions) -> Result<(), DurableError> {
        let id = self.request_follow(partition, Follow::Open, CALL_TIMEOUT).await?;
        let session = Session { client: self, partition, followers, id };
        tokio::select! {
            biased;
            ended = session.report_actors() => ended,
            ended = session.receive_changes() => ended,
        }
    }
}

impl Session<'_> {
    async fn report_actors(&self) -> Result<(), DurableError> {
        for sequence in 1.. {
            let Some(Report { added, removed }) = self.followers.take_report() else {
                self.followers.changed.notified().await;
                continue;
            };
            let watch = Follow::Watch { session: self.id, sequence, added, removed };
            if !self.client.request_follow::<bool>(self.partition, watch, CALL_TIMEOUT).await? {
                break;
            }
        }
        Ok(())
    }

    async fn receive_changes(&self) -> Result<(), DurableError> {
        let hold = if matches!(self.client.0.transport, Transport::Memory(_)) { HOLD_IN_MEMORY } else { HOLD };
        let hold_ms = u64::try_from(hold.as_millis()).unwrap_or(u64::MAX);

        for sequence in 1.. {
            let poll = Follow::Poll { session: self.id, sequence, hold_ms };
            let response =
                self.client.request_follow::<Option<Vec<ActorChange>>>(self.partition, poll, hold + CALL_TIMEOUT);
            let Some(changes) = response.await? else {
                tracing::debug!(partition = self.partition, "engine doesn't know the session of followers any more");
                break;
            };

            for change in changes {
                self.followers.deliver(change);
                tiebeam_world::consume_budget().await;
            }
            if self.followers.is_empty() {
                break;
            }
        }
        Ok(())
    }
}
