//! Follows the events and notices of an actor or a workflow.
//!
//! A session pushes changes, but may lose any of them. Each event names the one before it, so a follower notices a gap,
//! and reads the missing events from the store.

use std::collections::VecDeque;
use std::fmt;
use std::marker::PhantomData;
use std::sync::Mutex;
use std::time::Duration;

use futures::future::BoxFuture;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tiebeam_workflow::Workflows;

use super::DurableActors;
use crate::effects::ActorId;
use crate::error::DurableError;
use crate::json::shortened;
use crate::limits::CALL_TIMEOUT;
use crate::position::Position;
use crate::protocol::{self, Change, EventPage, StoredEvent};
use crate::stream_actor::stream_of;
use crate::subscriptions::{Received, Subscription};

/// How long one request waits for the end of a workflow, and the pause after one has failed.
const END_WAIT: Duration = Duration::from_secs(20);
const END_RETRY_PAUSE: Duration = Duration::from_secs(1);

/// A request to follow an actor or a workflow whose events have the type `E`. Awaiting it yields the [`Follower`].
///
/// By default the follower gets only what happens from then on. Following needs cluster version 5.
#[must_use = "following begins only when it is awaited"]
pub struct Follow<E> {
    client: DurableActors,
    source: Source,
    after: Option<Position>,
    last: Option<u64>,
    event: PhantomData<fn() -> E>,
}

#[derive(Debug)]
enum Source {
    Actor(ActorId),
    Workflow(Box<Workflows>, String),
}

/// Yields each event of an actor or a workflow once and in order, also across failovers, and the notices between them.
///
/// A follower that isn't read holds up nobody. It loses notices, but no event.
pub struct Follower<E> {
    text: TextFollower,
    event: PhantomData<fn() -> E>,
}

/// What a [`Follower`] yields.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Update<E, N = Value> {
    /// The next event of the history.
    Event {
        /// Its place, for [`Follow::after`].
        position: Position,
        /// When it was emitted, in milliseconds since 1970.
        at_ms: i64,
        /// The value that was emitted.
        event: E,
    },
    /// A value that isn't stored, such as "is typing".
    Notice(N),
    /// The earlier events are void, because the actor was deleted or a backup was restored. The events of the present
    /// history follow.
    Reset,
    /// The workflow has ended, and all its events were yielded. An actor never ends.
    End,
}

/// A [`Follower`] that yields JSON as it was written.
#[doc(hidden)]
pub struct TextFollower {
    client: DurableActors,
    subscription: Subscription,
    /// The position of the last event that was read from the store or the inbox.
    position: Position,
    /// How many events it gets after a reset.
    last: u64,
    ready: VecDeque<Update<String, String>>,
    is_behind: bool,
    end: End,
}

enum End {
    Never,
    /// The lock only makes a follower `Sync`.
    Awaited(Mutex<BoxFuture<'static, ()>>),
    Reached,
}

impl DurableActors {
    /// Follows an actor of any kind. Its events are JSON.
    pub fn follow(&self, kind: &str, key: &str) -> Follow<Value> {
        Follow::of_actor(self.clone(), ActorId::new(kind, key))
    }
}

/// Follows what the workflow instance `id` emits.
#[doc(hidden)]
pub fn follow_workflow<E>(client: &DurableActors, workflows: &Workflows, id: String) -> Follow<E> {
    Follow::new(client.clone(), Source::Workflow(Box::new(workflows.clone()), id))
}

/// Begins to follow without decoding anything.
#[doc(hidden)]
pub fn follow_text<E>(follow: Follow<E>) -> BoxFuture<'static, Result<TextFollower, DurableError>> {
    let Follow { client, source, after, last, .. } = follow;
    Box::pin(TextFollower::start(client, source, after, last))
}

impl<E> Follow<E> {
    pub(super) const fn of_actor(client: DurableActors, actor: ActorId) -> Self {
        Self::new(client, Source::Actor(actor))
    }

    const fn new(client: DurableActors, source: Source) -> Self {
        Self { client, source, after: None, last: None, event: PhantomData }
    }

    /// Begins with the event after `position`. With 0, that is the whole history.
    pub fn after(mut self, position: impl Into<Position>) -> Self {
        self.after = Some(position.into());
        self
    }

    /// Begins with the last `count` events, unless [`Follow::after`] names a position. It also limits the history that
    /// follows an [`Update::Reset`].
    pub const fn last(mut self, count: u64) -> Self {
        self.last = Some(count);
        self
    }
}

impl<E: 'static> IntoFuture for Follow<E> {
    type Output = Result<Follower<E>, DurableError>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        let started = follow_text(self);
        Box::pin(async move { Ok(Follower { text: started.await?, event: PhantomData }) })
    }
}

impl<E: DeserializeOwned> Follower<E> {
    /// Waits for the next update. Cancel safe.
    ///
    /// # Errors
    /// [`DurableError::BadReply`] for an event that isn't an `E`; the next call continues after it. Other errors mean
    /// that missing events couldn't be read for 30 s; the next call tries again.
    pub async fn next(&mut self) -> Result<Update<E>, DurableError> {
        Ok(match self.text.next().await? {
            Update::Event { position, at_ms, event } => {
                Update::Event { position, at_ms, event: decode(&event, format_args!("event {position}"))? }
            }
            Update::Notice(notice) => Update::Notice(decode(&notice, format_args!("a notice"))?),
            Update::Reset => Update::Reset,
            Update::End => Update::End,
        })
    }
}

impl TextFollower {
    async fn start(
        client: DurableActors,
        source: Source,
        after: Option<Position>,
        last: Option<u64>,
    ) -> Result<Self, DurableError> {
        let (actor, end) = match source {
            Source::Actor(actor) => (actor, End::Never),
            Source::Workflow(workflows, id) => {
                let stream = find_stream(&workflows, &id).await?;
                (stream, End::Awaited(Mutex::new(Box::pin(wait_for_end(*workflows, id)))))
            }
        };
        actor.check().map_err(DurableError::Invalid)?;

        let mut follower = Self {
            subscription: client.subscribe(actor),
            client,
            position: Position::START,
            last: last.unwrap_or(u64::MAX),
            ready: VecDeque::new(),
            is_behind: false,
            end,
        };
        let first_last = if after.is_some() { follower.last } else { last.unwrap_or(0) };
        follower.read(after, first_last).await?;

        // Otherwise the caller could cause a notice at once, and miss it.
        let watched = tiebeam_world::timeout(CALL_TIMEOUT, follower.subscription.wait_until_watched()).await;
        let actor = &follower.subscription.actor;
        watched.map_err(|_| DurableError::Unavailable(format!("the partition of {actor} doesn't send its changes")))?;
        Ok(follower)
    }

    /// Returns the position after which the follower continues, unless it holds updates that it hasn't yielded.
    #[must_use]
    pub fn idle_position(&self) -> Option<Position> {
        self.ready.is_empty().then_some(self.position)
    }

    /// As [`Follower::next`].
    pub async fn next(&mut self) -> Result<Update<String, String>, DurableError> {
        loop {
            tiebeam_world::consume_budget().await;
            if let Some(update) = self.ready.pop_front() {
                return Ok(update);
            }
            if self.is_behind {
                // Boxed, so that the future of an idle follower stays small.
                Box::pin(self.read(Some(self.position), self.last)).await?;
                continue;
            }

            match self.subscription.try_receive() {
                Some(Received::Change(change)) => self.apply(&change),
                Some(Received::Overflow) => self.is_behind = true,
                None if matches!(self.end, End::Reached) => return Ok(Update::End),
                None => self.wait().await,
            }
        }
    }

    async fn wait(&mut self) {
        self.ready.shrink_to(1);
        let End::Awaited(end) = &mut self.end else { return self.subscription.wait().await };
        let end = end.get_mut().unwrap_or_else(std::sync::PoisonError::into_inner);

        tokio::select! {
            biased;
            () = self.subscription.wait() => {}
            () = end => {
                // The last events are committed, but their push may still be under way.
                self.is_behind = true;
                self.end = End::Reached;
            }
        }
    }

    fn apply(&mut self, change: &Change) {
        match change {
            Change::Event { previous, event } if *previous == self.position => self.push(event.clone()),
            // It was read from the store already.
            Change::Event { event, .. } if event.position.number() <= self.position.number() => {}
            Change::Event { .. } => self.is_behind = true,
            Change::Head(head) => self.is_behind = *head != self.position,
            Change::Notice(notice) => self.ready.push_back(Update::Notice(notice.clone())),
        }
    }

    /// Reads a page of events from the store.
    async fn read(&mut self, after: Option<Position>, last: u64) -> Result<(), DurableError> {
        let actor = self.subscription.actor.clone();
        let partition = self.client.partition_of(&actor);
        let request = protocol::Follow::Read { actor, after, last };
        let EventPage { is_reset, start, events, has_more } =
            self.client.request_follow(partition, request, CALL_TIMEOUT).await?;

        if is_reset {
            tracing::debug!(actor = %self.subscription.actor, "history lacks the follower's position, so it begins anew");
            self.ready.push_back(Update::Reset);
        }
        self.position = start;
        for event in events {
            self.push(event);
        }
        self.is_behind = has_more;
        Ok(())
    }

    fn push(&mut self, StoredEvent { position, at_ms, json }: StoredEvent) {
        self.position = position;
        self.ready.push_back(Update::Event { position, at_ms, event: json });
    }
}

/// Returns the actor that holds the events of a workflow instance.
async fn find_stream(workflows: &Workflows, id: &str) -> Result<ActorId, DurableError> {
    match workflows.details(id).await {
        Ok(Some(details)) => Ok(stream_of(id, details.started_ms)),
        Ok(None) => Err(DurableError::NotFound(format!("there is no workflow instance {id:?}"))),
        Err(error) => Err(DurableError::Unavailable(format!("workflow instance {id:?} can't be read: {error}"))),
    }
}

/// Returns when the instance has ended or is gone.
async fn wait_for_end(workflows: Workflows, id: String) {
    loop {
        match workflows.wait(&id, END_WAIT).await {
            Ok(None) => return,
            Ok(Some(details)) if details.view.status.is_finished() => return,
            // A stuck instance is reported at once, and may run again.
            Ok(Some(_)) | Err(_) => tiebeam_world::sleep(END_RETRY_PAUSE).await,
        }
    }
}

/// A follower may ignore fields, since it stores nothing.
fn decode<T: DeserializeOwned>(json: &str, what: fmt::Arguments<'_>) -> Result<T, DurableError> {
    serde_json::from_str(json)
        .map_err(|error| DurableError::BadReply(shortened(format!("{what} can't be read: {error}"))))
}

impl<E> fmt::Debug for Follow<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Follow").field("source", &self.source).finish_non_exhaustive()
    }
}

impl<E> fmt::Debug for Follower<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.text.fmt(f)
    }
}

impl fmt::Debug for TextFollower {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Follower").field("actor", &self.subscription.actor).finish_non_exhaustive()
    }
}
