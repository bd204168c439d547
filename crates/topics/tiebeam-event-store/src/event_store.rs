use std::fmt;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::{BoxFuture, join, join_all};
use tiebeam_actor::{ChildSpec, Strategy};
use tiebeam_admin::Operations;
#[cfg(feature = "dashboard")]
use tiebeam_dashboard::Pages;
use tiebeam_events::{EventCounts, FORWARD_FORMAT};
use tiebeam_metrics::Scrape;
use tiebeam_net::Service;
use tiebeam_storage::disk::Disk;
use tiebeam_subsystem::{Branch, Context, Subsystem, Subtree, Tree, task};
use tiebeam_wire::{Role, codec};

use crate::appender::RETRY_PAUSE;
use crate::events::Events;
use crate::replica::{LocalReplica, Replicas};
use crate::search::VERSION;
use crate::spool::Spool;
use crate::topics::{EventTopics, Source};
use crate::writer::Writer;

/// The subsystem of events. Every node writes its own events and answers queries; a core also indexes its replicas.
/// Cheap to clone.
#[derive(Clone)]
pub struct EventStore {
    events: Events,
    writer: Arc<Writer>,
    replicas: Arc<Replicas>,
}

impl fmt::Debug for EventStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EventStore").field("events", &self.events).finish_non_exhaustive()
    }
}

impl EventStore {
    /// Makes the subsystem, and begins to answer searches. Its files are in `events` below the data directory `dir`.
    /// Blocks while it reads the spool.
    #[must_use]
    pub fn new(context: &Context, events: Events, disk: Arc<dyn Disk>, dir: &Path, replica: LocalReplica) -> Self {
        let dir = dir.join("events");
        // Zero is no stream.
        let stream = tiebeam_world::random().max(1);
        let replicas = Arc::new(Replicas::new(replica, &disk, &dir));
        let spool = Spool::open(events.recorder.clone(), disk, &dir, stream);
        let writer = Arc::new(Writer::new(events.recorder.clone(), events.topics.clone(), spool, stream));
        events.recorder.expect_writer();

        // The cluster keeps its handlers, and the replicas keep the cluster.
        let weak = Arc::downgrade(&replicas);
        let recorder = events.recorder.clone();
        let answer = move |_, body: Bytes| {
            let replicas = weak.upgrade();
            let recorder = recorder.clone();
            async move {
                let replicas = replicas.ok_or("node is stopping")?;
                if let Ok(records) = codec::decode::<Vec<Vec<u8>>>(FORWARD_FORMAT, &body) {
                    join_all(records.into_iter().map(|json| recorder.record_forwarded(json.into()))).await;
                    return Ok(Bytes::new());
                }

                let search = codec::decode(VERSION, &body).map_err(|error| error.to_string())?;
                let found = replicas.search(search).await.map_err(|error| error.to_string())?;
                Ok(codec::encode(VERSION, &found).into())
            }
            .boxed()
        };

        context.cluster.serve(Service::EVENTS, Arc::new(answer));
        Self { events, writer, replicas }
    }

    /// Stores the events that still wait, or saves them for the next start. Call it after the tree has stopped, and
    /// before the replicas do.
    pub fn close(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.writer.close())
    }

    fn child(&self, id: &str, work: for<'a> fn(&'a Self) -> BoxFuture<'a, ()>) -> ChildSpec {
        let store = self.clone();
        task(id, move || {
            let store = store.clone();
            async move { work(&store).await }
        })
    }

    /// Creates the topics if necessary, and indexes this node's replicas. Never returns.
    async fn index(&self) {
        let index = |source| async move {
            join(create(&self.events.topics, source), self.replicas.index(source)).await;
        };
        self.events.topics.wait_until_enabled().await;
        join(index(Source::Cluster), index(Source::User)).await;
    }
}

/// Makes sure that the topic of `source` exists, so that consumers find it before its first event.
async fn create(topics: &EventTopics, source: Source) {
    let mut attempt = 0_u32;
    while let Err(error) = topics.partition(source).await {
        tracing::debug!(topic = source.topic(), %error, "topic of events can't be found or created yet");
        tiebeam_world::sleep(RETRY_PAUSE.delay(attempt, tiebeam_world::random())).await;
        attempt = attempt.saturating_add(1);
    }
}

impl Subsystem for EventStore {
    fn supervise(&mut self, tree: &Tree) {
        let events = Subtree::new("events", Strategy::OneForOne);
        events
            .child(self.child("spool", |store| store.writer.spool().boxed()))
            .child(self.child("cluster-writer", |store| store.writer.write_cluster_events().boxed()))
            .child(self.child("user-writer", |store| store.writer.write_user_events().boxed()));
        if self.events.topics.cluster.role() == Role::Core {
            events.child(self.child("index", |store| store.index().boxed()));
        }
        tree.branch(Branch::Foundation).subtree(&events);
    }

    fn measure(&self, scrape: &mut Scrape) {
        let recorder = &self.events.recorder;
        let counts = [recorder.cluster_buffer().counts(), recorder.user_buffer().counts()];
        let rows = |count: fn(&EventCounts) -> u64| {
            Source::ALL.map(|source| ([source.name()], count(&counts[source as usize])))
        };
        let help = "Events that this node has recorded.";
        scrape.counters("tiebeam_events_recorded_total", help, ["source"], rows(|counts| counts.recorded));
        let help = "Events of this node that are on the disks of a majority.";
        scrape.counters("tiebeam_events_stored_total", help, ["source"], rows(|counts| counts.stored));
        let help = "Events of this node that were dropped, because its buffer or its spool was full.";
        scrape.counters("tiebeam_events_dropped_total", help, ["source"], rows(|counts| counts.dropped));
        let waiting = rows(|counts| counts.recorded - counts.stored - counts.dropped);
        scrape.gauges("tiebeam_events_waiting", "Events of this node that aren't stored yet.", ["source"], waiting);
    }

    fn operations(&self) -> Operations {
        crate::operations::operations(&self.events)
    }

    #[cfg(feature = "dashboard")]
    fn pages(&self) -> Pages {
        crate::page::pages(&self.events)
    }
}
