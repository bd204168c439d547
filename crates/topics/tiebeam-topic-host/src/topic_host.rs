use std::sync::Arc;

use futures::future::BoxFuture;
use tiebeam_actor::Strategy;
use tiebeam_admin::Operations;
use tiebeam_api::{ClusterHealth, ExpectedGroup, NodeStatus};
#[cfg(feature = "dashboard")]
use tiebeam_dashboard::Pages;
use tiebeam_declared::Providers;
use tiebeam_events::EventRecorder;
use tiebeam_layout::{GroupSource, LayoutManager};
use tiebeam_metrics::Scrape;
use tiebeam_pipeline::FailureObserver;
use tiebeam_resources::ResourceMonitor;
#[cfg(feature = "backup")]
use tiebeam_subsystem::backup::BackupSource;
use tiebeam_subsystem::{Branch, Check, Context, Replicas, Subsystem, Subtree, Tree, task, try_task};
use tiebeam_topics::fetch::FetchServer;
use tiebeam_topics::kafka::ReplicaAdmin;
use tiebeam_topics::partition::Partition;
use tiebeam_wire::{ClusterVersion, GroupId, NodeId};

#[cfg(feature = "backup")]
use crate::backup::TopicBackup;
use crate::catalog::provider::TopicProvider;
use crate::checks::{self, GroupLags, Reporter};
use crate::directories::Directories;
use crate::hosted_partition::HostedPartition;
use crate::kafka_replicas::KafkaReplicas;
use crate::local_settings::LocalSettings;
use crate::memory::MemoryReplicas;
use crate::node_topics::NodeTopics;
use crate::offline_partitions::OfflineServer;
use crate::partitions::Partitions;
use crate::pipelines::record_failures;
use crate::queue_provider::QueueProvider;
use crate::queues::{self, OldestJobs};
use crate::rooms::{CoreStorage, Rooms};
use crate::topic_groups::TopicGroups;
use crate::{
    compactor, dead_letters, delays, expected, fetch_service, losses, partition_status, retention, segments,
    transactions,
};

/// The subsystem of topics. Every node serves their operations and pages; a core also holds partitions.
#[derive(Debug)]
pub struct TopicHost {
    node: NodeTopics,
    layout: LayoutManager,
    /// `None` on an edge.
    storage: Option<(Replicas, Directories)>,
    fetch: FetchServer,
    rooms: Rooms,
    oldest_jobs: OldestJobs,
    group_lags: GroupLags,
    resources: ResourceMonitor,
    events: EventRecorder,
    /// The controller knows the partitions for as long as this lives.
    _groups: Arc<TopicGroups>,
    /// The [`OfflineServer`] holds them only weakly.
    _topics: Arc<tiebeam_topics::Topics>,
    _pipeline_failures: FailureObserver,
}

impl TopicHost {
    /// Makes the subsystem, and begins to answer the fetch requests of other nodes.
    #[must_use]
    pub fn new(context: &Context, storage: Option<(Replicas, Directories)>, node: NodeTopics) -> Self {
        let fetch = FetchServer::default();
        let rooms = Rooms::default();
        let topics = Arc::new(node.topics().clone());
        topics.set_local_replicas(&fetch);

        let offline = OfflineServer::new(context.cluster.clone(), context.layout.clone(), Arc::downgrade(&topics));
        let oldest_jobs = OldestJobs::default();
        let reporter = Reporter::new(context.cluster.node(), node.consumers.clone(), oldest_jobs.clone());
        fetch_service::serve(context, fetch.clone(), rooms.clone(), offline, reporter);

        let me = context.cluster.node();
        let layout = context.layout.clone();
        let groups = Arc::new(TopicGroups { node: me, layout, partitions: fetch.clone(), rooms: rooms.clone() });
        context.layout.add_source(&(Arc::clone(&groups) as Arc<dyn GroupSource>));

        Self {
            node,
            layout: context.layout.clone(),
            storage,
            fetch,
            rooms,
            oldest_jobs,
            group_lags: GroupLags::default(),
            resources: context.resources.clone(),
            events: context.events.clone(),
            _groups: groups,
            _topics: topics,
            _pipeline_failures: record_failures(context),
        }
    }

    /// Returns what the listener for Kafka's clients needs to show and to change where replicas are.
    #[must_use]
    pub fn replica_admin(&self) -> Arc<dyn ReplicaAdmin> {
        let directories = self.storage.as_ref().map(|(_, directories)| directories.clone());
        Arc::new(KafkaReplicas { node: self.node.clone(), layout: self.layout.clone(), directories })
    }

    /// Returns the partitions that this node leads. Followers are left out, so that each partition is counted once.
    fn led(&self) -> impl Iterator<Item = HostedPartition> {
        let me = self.node.cluster.node();
        self.node.consumers.partitions().into_iter().filter(move |partition| partition.group.leader() == Some(me))
    }
}

impl Subsystem for TopicHost {
    fn supervise(&mut self, tree: &Tree) {
        let Some((replicas, directories)) = &self.storage else { return };
        let catalog = self.node.catalog().clone();
        let consumers = self.node.consumers.clone();
        let layout = self.layout.clone();
        let fetch = self.fetch.clone();
        let settings = LocalSettings::default();
        let rooms = self.rooms.clone();
        let directories = directories.clone();
        let partitions = Partitions {
            node: self.node.cluster.node(),
            layout,
            resources: self.resources.clone(),
            replicas: replicas.clone(),
            catalog,
            consumers,
            fetch,
            settings,
            rooms,
            directories,
            memory: MemoryReplicas::default(),
        };

        let node = self.node.clone();
        let fetch = self.fetch.clone();
        let retention = move || retention::enforce(node.clone(), fetch.clone());
        let node = self.node.clone();
        let fetch = self.fetch.clone();
        let events = self.events.clone();
        let losses = move || losses::report(node.clone(), fetch.clone(), events.clone());
        let cluster = self.node.cluster.clone();
        let Partitions { catalog, fetch, replicas, .. } = partitions.clone();
        let compaction =
            move || compactor::compact(catalog.clone(), fetch.clone(), replicas.groups().clone(), cluster.clone());
        let Partitions { settings, replicas, catalog, .. } = partitions.clone();
        let settings = move || settings.clone().follow(replicas.clone(), catalog.clone());

        let Partitions { rooms, replicas, directories, fetch, memory, catalog, resources, .. } = partitions.clone();
        let storage = CoreStorage { groups: replicas.groups().clone(), directories, partitions: fetch, resources };
        let cluster = self.node.cluster.clone();
        let room = move || rooms.clone().follow(cluster.clone(), storage.clone());
        let memory = move || memory.clone().renew_lost(replicas.groups().clone(), catalog.clone());

        let node = self.node.clone();
        let fetch = self.fetch.clone();
        let oldest = self.oldest_jobs.clone();
        let queues = move || queues::tend(node.clone(), fetch.clone(), oldest.clone());
        let node = self.node.clone();
        let replicas = partitions.replicas.clone();
        let transactions = move || transactions::end_abandoned(node.clone(), replicas.clone());
        let node = self.node.clone();
        let replicas = partitions.replicas.clone();
        let layout = self.layout.clone();
        let letters = move || dead_letters::follow_replicas(node.clone(), replicas.clone(), layout.clone());
        let node = self.node.clone();

        // The partitions are in the node's replicas, not in these processes, so none needs another one.
        let topics = Subtree::new("topics", Strategy::OneForOne);
        topics
            .subtree(self.node.consumers.supervisor())
            .child(task("room", room))
            .subtree(&segment_tasks(partitions.node, &partitions))
            .child(try_task("partitions", move || partitions.clone().follow()))
            .child(task("settings", settings))
            .child(task("memory", memory))
            .child(task("delays", move || delays::release(node.clone())))
            .child(task("queues", queues))
            .child(task("dead-letters", letters))
            .child(task("transactions", transactions))
            .child(task("retention", retention))
            .child(task("losses", losses))
            .child(task("compaction", compaction));
        tree.branch(Branch::Messaging).subtree(&topics);
    }

    fn checks(&self) -> Vec<Check> {
        checks::all(&self.node, self.group_lags.clone())
    }

    fn measure(&self, scrape: &mut Scrape) {
        queues::register_counters(&self.node);
        self.node.topics().measure(scrape);
        self.rooms.measure(self.node.cluster.node(), scrape);
        self.node.flows.measure(scrape);
        delays::measure(self.led(), scrape);
        losses::measure(self.led(), scrape);
        self.group_lags.measure(scrape);
        self.oldest_jobs.measure(&self.node, scrape);
        partition_status::measure(self.led(), scrape);

        let rows = self.led().map(|partition| {
            let labels = [partition.name.topic.to_string(), partition.name.partition.to_string()];
            (labels, partition.group.read(|state| state.extent().bytes))
        });
        let help = "Size of the records that each replica of the partition keeps, on leaders.";
        scrape.gauges("tiebeam_topics_stored_bytes", help, ["topic", "partition"], rows);

        let rows = self.led().map(|partition| {
            let labels = [partition.name.topic.to_string(), partition.name.partition.to_string()];
            (labels, partition.group.read(|state| state.end().since(state.stable_end())))
        });
        let help = "Records that readers wait for because of an open transaction, on leaders.";
        scrape.gauges("tiebeam_topics_unstable_records", help, ["topic", "partition"], rows);

        let halted = self.led().filter(|partition| partition.group.read(Partition::is_halted)).count();
        let help = "Partitions led by this node that refuse records at their size limit (`when.full=halt`).";
        scrape.gauge("tiebeam_topics_halted_partitions", help, halted);

        let held = self.fetch.groups();
        let bytes: u64 = held.iter().filter_map(|group| Some(group.read(Partition::segments)?.0.bytes())).sum();
        scrape.gauge("tiebeam_topics_segment_bytes", "Size of the segments of this node's replicas.", bytes);
        let damaged = held.iter().filter(|group| group.read(segments::is_damaged)).count();
        let help = "Replicas on this node with a damaged or missing segment that wasn't copied again yet.";
        scrape.gauge("tiebeam_topics_damaged_replicas", help, damaged);
    }

    fn measure_cluster(&self, health: Option<&ClusterHealth>, scrape: &mut Scrape) {
        let topics = health.into_iter().flat_map(|health| &health.topics);
        let rows = topics.flat_map(|topic| {
            topic.unread.iter().map(move |unread| ([topic.topic.as_str(), unread.group.as_str()], unread.records))
        });
        let help = "Records in the partitions in which the consumer has never committed.";
        scrape.gauges("tiebeam_health_unread_records", help, ["topic", "consumer"], rows);
    }

    fn describe(&self, status: &mut NodeStatus) {
        status.partitions = self.led().map(|partition| partition_status::describe(&partition)).collect();

        status.refuses_records = self.rooms.full_volume(self.node.cluster.node()).is_some();
        let held = self.fetch.groups();
        status.damaged_replicas = held.iter().filter(|group| group.read(segments::is_damaged)).count() as u64;

        if let Some((_, directories)) =
            self.storage.as_ref().filter(|_| self.node.cluster.version() < ClusterVersion::V3)
        {
            let bytes = held.iter().map(|group| group.read(|partition| partition.extent().bytes)).sum();
            status.upgrade_lacks_bytes = directories.lack_for_migration(bytes);
        }
    }

    fn expected_groups(&self) -> BoxFuture<'_, Vec<ExpectedGroup>> {
        let meta = self.storage.as_ref().and_then(|(replicas, _)| replicas.get(GroupId::META));
        Box::pin(expected::partitions(self.node.topics(), self.node.catalog(), &self.layout, meta))
    }

    fn providers(&self) -> Providers {
        let topics = self.node.topics();
        let catalog = self.node.catalog().clone();
        let queues = QueueProvider { topics: topics.clone(), events: self.events.clone() };
        vec![Arc::new(TopicProvider { catalog, topics: topics.clone() }), Arc::new(queues)]
    }

    fn operations(&self) -> Operations {
        crate::operations::operations(self.node.topics(), &self.events)
    }

    #[cfg(feature = "backup")]
    fn backup(&self) -> Option<Arc<dyn BackupSource>> {
        Some(Arc::new(TopicBackup::new(self.node.clone())))
    }

    #[cfg(feature = "dashboard")]
    fn pages(&self) -> Pages {
        let leaders = crate::pages::Leaders(self.node.cluster.clone());
        crate::pages::pages(self.node.topics()).with_open_records(Arc::new(leaders))
    }
}

/// Returns the processes that look after the segments of `node`.
fn segment_tasks(node: NodeId, partitions: &Partitions) -> Subtree {
    let [a, b, c, d, e, f] = [(); 6].map(|()| partitions.clone());
    let repair =
        move || segments::repair(d.directories.copier.clone(), node, d.replicas.groups().clone(), d.fetch.clone());
    let tasks = Subtree::new("segments", Strategy::OneForOne);
    tasks
        .child(task("directories", move || a.directories.clone().announce(a.catalog.kv().clone(), node)))
        .child(task("fill", move || segments::fill(b.fetch.clone())))
        .child(task("deletions", move || segments::remove_topics(f.directories.clone(), f.replicas.clone())))
        .child(task("remove", move || segments::remove(c.directories.clone(), c.replicas.clone(), c.fetch.clone())))
        .child(task("repair", repair))
        .child(task("verify", move || segments::verify(e.fetch.clone())));
    tasks
}

impl Drop for TopicHost {
    fn drop(&mut self) {
        self.node.consumers.clear();
    }
}

#[cfg(test)]
mod tests;
