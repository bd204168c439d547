//! Sends the events and audit entries of an edge without an event store to a core.
//!
//! They wait in memory until a core has taken them. If its answer is lost, they are stored twice.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use tiebeam_cluster::{Cluster, Readiness, Service};
use tiebeam_events::{EventRecorder, FORWARD_FORMAT, Pending, Taken};
use tiebeam_net::Tier;
use tiebeam_subsystem::{Branch, Subsystem, Tree, task};
use tiebeam_wire::{Role, codec};
use tokio::sync::Mutex;

/// The size at which a request takes no further event.
const BATCH_BYTES: usize = 256 * 1024;

/// How long a core may take to answer. It waits up to two seconds for its disk.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);

/// The pause after no core has taken the events.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// No core has taken the events.
#[derive(Debug, thiserror::Error)]
#[error(
    "this node lacks the feature `durable` and reaches no core that stores its audit entries; hint: send the request \
     to a core, and upgrade the cores if they run an earlier release"
)]
pub(crate) struct NoEventStore;

/// The subsystem that takes the place of the event store. Cheap to clone.
#[derive(Clone)]
pub(crate) struct EventForwarder {
    cluster: Cluster,
    recorder: EventRecorder,
    /// Outlives a child that is killed.
    in_flight: Arc<Mutex<Option<Taken>>>,
    /// Whether the cores that were last connected store the events of no node.
    cores_lack_store: Arc<AtomicBool>,
}

impl EventForwarder {
    /// Returns `None` unless the node is an edge whose `tier` has no event store.
    pub(super) fn new(tier: Tier, cluster: &Cluster, recorder: &EventRecorder) -> Option<Self> {
        if tier >= Tier::Durable || cluster.role() != Role::Edge {
            return None;
        }
        recorder.expect_writer();
        Some(Self {
            cluster: cluster.clone(),
            recorder: recorder.clone(),
            in_flight: Arc::default(),
            cores_lack_store: Arc::default(),
        })
    }

    /// Fails if an audit entry wouldn't reach the cluster's store now.
    pub(crate) async fn check(&self) -> Result<(), NoEventStore> {
        self.remember(self.cluster.tier_of_cores());
        if self.cores_lack_store.load(Ordering::Relaxed) {
            return Ok(());
        }
        self.send(&[]).await
    }

    /// Makes one attempt to send the events that still wait. The tree must have stopped.
    pub(crate) async fn close(&self) {
        let are_sent = matches!(tiebeam_world::timeout(ANSWER_TIMEOUT, self.send_waiting()).await, Ok(Ok(())));
        if !are_sent && !self.cores_lack_store.load(Ordering::Relaxed) {
            tracing::warn!("last events of this node are lost: no core has taken them");
        }
    }

    async fn run(self) {
        loop {
            match self.send_waiting().await {
                Ok(()) => self.recorder.cluster_buffer().wait().await,
                Err(NoEventStore) => tiebeam_world::sleep(RETRY_PAUSE).await,
            }
        }
    }

    async fn send_waiting(&self) -> Result<(), NoEventStore> {
        let buffer = self.recorder.cluster_buffer();
        let mut in_flight = self.in_flight.lock().await;
        loop {
            if in_flight.is_none() {
                *in_flight = buffer.take(BATCH_BYTES);
            }
            let Some(taken) = in_flight.as_mut() else { return Ok(()) };
            self.send(&taken.events).await?;
            buffer.complete(taken.end);
            for waiter in taken.events.drain(..).filter_map(|event| event.waiter) {
                // The caller may have stopped waiting.
                let _ = waiter.send(None);
            }
            *in_flight = None;
        }
    }

    fn remember(&self, tier_of_cores: Option<Tier>) {
        if let Some(tier) = tier_of_cores {
            self.cores_lack_store.store(tier == Tier::Cluster, Ordering::Relaxed);
        }
    }

    async fn send(&self, events: &[Pending]) -> Result<(), NoEventStore> {
        let tier_of_cores = self.cluster.tier_of_cores();
        self.remember(tier_of_cores);
        // Cores that are away may return with a store, so events wait for them.
        if tier_of_cores == Some(Tier::Cluster) {
            return Ok(());
        }

        let request = encode(events);
        let mut cores = self.cluster.members();
        cores.retain(|member| member.live && member.role == Role::Core);
        // A core that is stopping may have closed its store.
        cores.sort_by_key(|core| core.info.readiness != Readiness::Ready);

        for core in cores {
            match self.cluster.request(core.node, Service::EVENTS, request.clone(), ANSWER_TIMEOUT).await {
                Ok(_) => return Ok(()),
                Err(error) => tracing::debug!(core = core.name, %error, "core hasn't taken this node's events"),
            }
        }
        Err(NoEventStore)
    }
}

impl Subsystem for EventForwarder {
    fn supervise(&mut self, tree: &Tree) {
        let forwarder = self.clone();
        tree.branch(Branch::Foundation).child(task("events", move || forwarder.clone().run()));
    }
}

fn encode(events: &[Pending]) -> Bytes {
    let records: Vec<&[u8]> = events.iter().map(|event| &event.json[..]).collect();
    codec::encode(FORWARD_FORMAT, &records).into()
}

#[cfg(test)]
mod tests {
    use tiebeam_event_store::ListEvents;
    use tiebeam_events::Event;
    use tiebeam_testkit::{configs_with_one_founder, start_config};
    use tiebeam_world::{ClusterClock, sleep, timeout};

    use super::*;

    #[test]
    fn request_matches_golden_bytes() {
        let event = Pending { json: Bytes::from("{}"), is_audit: false, waiter: None };
        assert_eq!(encode(&[event]), b"\xf1\x01\x02{}"[..]);
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn audit_entry_of_a_small_edge_is_stored_and_changes_are_refused_without_a_core() {
        let dir = tempfile::tempdir().unwrap();
        let [core, edge] = configs_with_one_founder(dir.path(), 1, 1);
        let core = start_config(&core).await;
        let edge = start_config(&edge).await;
        let recorder = EventRecorder::new("small", ClusterClock::default());
        let forwarder = EventForwarder::new(Tier::Cluster, edge.handle().cluster(), &recorder).unwrap();
        let stored = async {
            recorder.record_audit(Event::new("audit.change")).await;
            let mut query = ListEvents::new();
            query.node = Some("small".to_owned());
            while !core.handle().events().query(query.clone()).await.is_ok_and(|page| !page.events.is_empty()) {
                sleep(RETRY_PAUSE).await;
            }
        };
        tokio::select! {
        biased;
        result = timeout(Duration::from_secs(90), stored) => result.unwrap(),
        () = forwarder.clone().run() => unreachable!("the forwarder never returns"),
        }
        forwarder.check().await.unwrap();
        core.stop().await;
        assert!(forwarder.check().await.unwrap_err().to_string().contains("feature `durable`"));
        edge.stop().await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn edge_that_is_cut_off_takes_changes_if_its_last_cores_stored_no_events() {
        let dir = tempfile::tempdir().unwrap();
        let [_, edge] = configs_with_one_founder(dir.path(), 1, 1);
        let edge = start_config(&edge).await;
        let recorder = EventRecorder::new("small", ClusterClock::default());
        let forwarder = EventForwarder::new(Tier::Cluster, edge.handle().cluster(), &recorder).unwrap();
        forwarder.remember(Some(Tier::Cluster));
        forwarder.check().await.unwrap();
        recorder.record_audit(Event::new("audit.change")).await;
        assert!(forwarder.send_waiting().await.is_err(), "the entry doesn't wait for the cores");
        forwarder.remember(Some(Tier::Node));
        assert!(forwarder.check().await.unwrap_err().to_string().contains("upgrade the cores"));
        edge.stop().await;
    }
}
