use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use tiebeam_views::EventView;
use tiebeam_world::ClusterClock;
use tokio::sync::oneshot;

use crate::buffer::{Buffer, Pending};
use crate::event::{EVENT_BYTES_MAX, Event, InvalidEvent};

/// The longest wait for an event to be stored. A failover takes less time. Then the call fails, but the node goes on
/// trying.
pub const STORE_TIMEOUT: Duration = Duration::from_secs(15);

/// The longest time for which an audit entry delays the answer to its request.
const AUDIT_TIMEOUT: Duration = Duration::from_secs(2);

/// Records the events of one node. Cheap to clone; clones share their buffers.
///
/// The default belongs to no node. It keeps its events in its buffers, where tests find them.
#[derive(Clone)]
pub struct EventRecorder(Arc<Inner>);

struct Inner {
    /// The node's name in JSON.
    node: String,
    clock: ClusterClock,
    users: Buffer,
    cluster: Buffer,
    has_writer: AtomicBool,
}

/// The reason why an event isn't known to be stored.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum StoreError {
    /// The event is refused.
    #[error(transparent)]
    Invalid(#[from] InvalidEvent),
    /// The cluster's version is too low. Nothing was recorded.
    #[error("events need cluster version 3; hint: upgrade all nodes, then run tiebeam upgrade finalize")]
    Version,
    /// Newer events have pushed the event out of the node's buffer. It isn't stored.
    #[error("event was dropped, because this node records events faster than the cluster stores them")]
    Dropped,
    /// The cluster didn't confirm in time. The node goes on trying, so recording again may store an event twice.
    #[error(
        "events were not stored within {STORE_TIMEOUT:?}, and the node goes on trying; hint: tiebeam qa shows whether \
         a majority of the cores is up and has free disk space"
    )]
    Timeout,
}

impl StoreError {
    /// Returns whether the same request can succeed later.
    #[must_use]
    pub const fn is_retryable(&self) -> bool {
        matches!(self, Self::Dropped | Self::Timeout)
    }

    /// Returns whether the event may be stored, now or later.
    #[must_use]
    pub const fn may_have_been_done(&self) -> bool {
        matches!(self, Self::Timeout)
    }
}

impl Default for EventRecorder {
    fn default() -> Self {
        Self::new("", ClusterClock::default())
    }
}

impl fmt::Debug for EventRecorder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EventRecorder").field("node", &self.0.node).finish_non_exhaustive()
    }
}

impl EventRecorder {
    /// Creates the recorder of the node `name`, whose events get their time from `clock`.
    #[must_use]
    pub fn new(name: &str, clock: ClusterClock) -> Self {
        let node = serde_json::Value::from(name).to_string();
        let has_writer = false.into();
        Self(Arc::new(Inner { node, clock, users: Buffer::default(), cluster: Buffer::default(), has_writer }))
    }

    /// Records a program's event without waiting. If the buffer is full, its oldest event is dropped and counted.
    ///
    /// # Errors
    /// [`InvalidEvent`], also for a kind that is [reserved](crate::RESERVED_KINDS).
    pub fn record(&self, event: Event) -> Result<(), InvalidEvent> {
        event.check_not_reserved()?;
        self.0.users.push(Pending { json: self.encode(&event)?, is_audit: false, waiter: None });
        Ok(())
    }

    /// Records a program's event, and returns it once it is on the disks of a majority. Dropping the future after its
    /// first poll doesn't withdraw the event.
    ///
    /// # Errors
    /// [`StoreError`].
    pub async fn store(&self, event: Event) -> Result<EventView, StoreError> {
        event.check_not_reserved()?;
        let json = self.encode(&event)?;
        let mut view: EventView =
            serde_json::from_slice(&json).map_err(|error| InvalidEvent::Data(error.to_string()))?;
        let offset = push_and_wait(&self.0.users, Pending { json, is_audit: false, waiter: None }, STORE_TIMEOUT);
        view.id = offset.await?.map(|offset| format!("u{offset}")).unwrap_or_default();
        Ok(view)
    }

    /// Records one of the cluster's own events without waiting. Details that exceed a limit are replaced by a note.
    pub fn record_system(&self, event: Event) {
        if let Ok(json) = self.encode_system(event) {
            self.0.cluster.push(Pending { json, is_audit: false, waiter: None });
        }
    }

    /// Records one of the cluster's own events, and returns once it is on the disks of a majority.
    ///
    /// # Errors
    /// [`StoreError`].
    pub async fn store_system(&self, event: Event) -> Result<(), StoreError> {
        let pending = Pending { json: self.encode_system(event)?, is_audit: false, waiter: None };
        push_and_wait(&self.0.cluster, pending, STORE_TIMEOUT).await.map(drop)
    }

    /// As [`EventRecorder::store_system`], but waits as long as the node tries. So a caller that retries after an error
    /// doesn't store the event twice.
    ///
    /// # Errors
    /// [`StoreError::Invalid`], [`StoreError::Dropped`].
    #[doc(hidden)]
    pub async fn store_system_without_timeout(&self, event: Event) -> Result<(), StoreError> {
        let (waiter, outcome) = oneshot::channel();
        self.0.cluster.push(Pending { json: self.encode_system(event)?, is_audit: false, waiter: Some(waiter) });
        outcome.await.map(drop).map_err(|_| StoreError::Dropped)
    }

    /// Records an audit entry, and returns once it is on the local disk or in the topic. If neither takes it within two
    /// seconds, this logs a warning and returns.
    pub async fn record_audit(&self, event: Event) {
        let Ok(json) = self.encode_system(event) else { return };
        self.push_audit(json).await;
    }

    /// Records an event that a node without an event store has encoded. Waits only for an audit entry, as
    /// [`EventRecorder::record_audit`] does. Logs and skips a record that is no event.
    #[doc(hidden)]
    pub async fn record_forwarded(&self, json: Bytes) {
        let event = serde_json::from_slice::<EventView>(&json).ok().filter(|_| json.len() <= EVENT_BYTES_MAX);
        match event {
            Some(event) if event.kind.starts_with("audit.") => self.push_audit(json).await,
            Some(_) => self.0.cluster.push(Pending { json, is_audit: false, waiter: None }),
            None => tracing::warn!(bytes = json.len(), "forwarded event is too large or can't be read"),
        }
    }

    async fn push_audit(&self, json: Bytes) {
        let pending = Pending { json: json.clone(), is_audit: true, waiter: None };
        if !self.0.has_writer.load(Ordering::Relaxed) {
            self.0.cluster.push(pending);
        } else if let Err(error) = push_and_wait(&self.0.cluster, pending, AUDIT_TIMEOUT).await {
            let entry = String::from_utf8_lossy(&json);
            let is_dropped = error == StoreError::Dropped;
            tracing::warn!(%entry, is_dropped, "audit entry is neither on this node's disk nor in the event store");
        }
    }

    /// Returns the record of one of the cluster's own events, for a writer that appends it to the topic itself.
    ///
    /// # Errors
    /// [`InvalidEvent::Kind`], which is logged too.
    #[doc(hidden)]
    pub fn encode_system(&self, mut event: Event) -> Result<Bytes, InvalidEvent> {
        // At most the correlation id and the details need a repair.
        for _ in 0..2 {
            match self.encode(&event) {
                Ok(json) => return Ok(json),
                Err(error) => event = event.repaired(&error),
            }
        }
        self.encode(&event).inspect_err(|error| tracing::error!(%error, "event of the cluster can't be recorded"))
    }

    /// Returns the buffer of the programs' events.
    #[doc(hidden)]
    #[must_use]
    pub fn user_buffer(&self) -> &Buffer {
        &self.0.users
    }

    /// Returns the buffer of the cluster's own events.
    #[doc(hidden)]
    #[must_use]
    pub fn cluster_buffer(&self) -> &Buffer {
        &self.0.cluster
    }

    /// Declares that a writer empties the buffers, so that audit entries wait for it.
    #[doc(hidden)]
    pub fn expect_writer(&self) {
        self.0.has_writer.store(true, Ordering::Relaxed);
    }

    /// Removes and returns the events of both buffers, first the cluster's own. For tests without a node.
    #[doc(hidden)]
    #[must_use]
    pub fn drain(&self) -> Vec<EventView> {
        let taken = [&self.0.cluster, &self.0.users].into_iter().filter_map(|buffer| buffer.take(usize::MAX));
        taken.flat_map(|taken| taken.events).filter_map(|event| serde_json::from_slice(&event.json).ok()).collect()
    }

    fn encode(&self, event: &Event) -> Result<Bytes, InvalidEvent> {
        event.encode(&self.0.node, || self.0.clock.now_ms())
    }
}

async fn push_and_wait(buffer: &Buffer, event: Pending, timeout: Duration) -> Result<Option<u64>, StoreError> {
    let (waiter, outcome) = oneshot::channel();
    buffer.push(Pending { waiter: Some(waiter), ..event });
    let outcome = tiebeam_world::timeout(timeout, outcome).await.map_err(|_| StoreError::Timeout)?;
    outcome.map_err(|_| StoreError::Dropped)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn programs_cannot_record_reserved_kinds() {
        let recorder = EventRecorder::default();
        assert_eq!(recorder.record(Event::new("audit.x")), Err(InvalidEvent::Reserved("audit.x".to_owned())));
        assert_eq!(recorder.record(Event::new("auditor.x")), Ok(()));
    }

    #[test]
    fn event_of_the_cluster_is_kept_without_the_parts_that_exceed_a_limit() {
        let recorder = EventRecorder::new("a\"", ClusterClock::default());
        recorder.record_system(Event::new("actor.crashed").correlation("").data(&"x".repeat(EVENT_BYTES_MAX)));
        let event = recorder.drain().remove(0);
        assert_eq!((&*event.kind, &*event.node, event.correlation), ("actor.crashed", "a\"", None));
        assert!(event.data["omitted"].as_str().unwrap().contains("more than the limit"));
    }

    #[tokio::test(start_paused = true)]
    async fn waits_for_a_stuck_writer_end() {
        let recorder = EventRecorder::default();
        recorder.expect_writer();
        let began = tiebeam_world::now();
        recorder.record_audit(Event::new("audit.x")).await;
        assert_eq!(tiebeam_world::now().since(began), AUDIT_TIMEOUT);
        assert_eq!(recorder.store(Event::new("x")).await, Err(StoreError::Timeout));
        assert_eq!(recorder.drain().len(), 2);
    }

    #[tokio::test]
    async fn forwarded_event_keeps_its_node_and_other_records_are_skipped() {
        let recorder = EventRecorder::default();
        recorder.record_forwarded(Bytes::from("{")).await;
        recorder.record_forwarded(Bytes::from(r#"{"kind":"audit.x","at_ms":5,"node":"a"}"#)).await;
        assert_eq!(recorder.cluster_buffer().counts().recorded, 1);
        assert_eq!(recorder.drain()[0].node, "a");
    }
}
