//! Keeps track of how many more bytes of records each core can store, so that leaders refuse records in time.
//!
//! A follower can't refuse what its leader has appended, so each core asks the others. Between two reports it subtracts
//! what it admits itself. The reserve of each volume takes what other leaders admit meanwhile.
//!
//! An overloaded leader refuses all records. An overloaded follower matters only if the records stay in its memory.

mod report;

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{join, join_all};
use tiebeam_cluster::{Cluster, Service};
use tiebeam_layout::LayoutManager;
use tiebeam_metrics::Scrape;
use tiebeam_resources::ResourceMonitor;
use tiebeam_topics::catalog::PartitionMeta;
use tiebeam_topics::partition::Room;
use tiebeam_wire::{ClusterVersion, NodeId, Role};
use tiebeam_world::ReadMostly;

pub(crate) use self::report::{CoreStorage, REPORT_REQUEST};
use self::report::{Report, RoomBytes};
use crate::pace::{are_many, paced};
use crate::volume::Volume;

/// The shortest pause between reports. Pauses shrink with the room.
const INTERVAL_MIN: Duration = Duration::from_millis(100);
/// The longest pause between reports.
const INTERVAL_MAX: Duration = Duration::from_secs(1);
/// The fastest rate at which a disk is expected to fill. The room must last for a pause at this rate.
const BYTES_PER_SECOND_MAX: f64 = 4e9;

/// How long a core may take for its report. After that, its previous one stays in force.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(500);

/// A batch is written to the shared log and to a segment.
const COPIES: u64 = 2;

/// The latest reports of this node and of the cores that it reaches. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct Rooms(Arc<ReadMostly<BTreeMap<NodeId, Report>>>);

impl Rooms {
    /// Keeps the reports up to date. Never returns.
    pub(crate) async fn follow(self, cluster: Cluster, storage: CoreStorage) {
        let mut was_full = false;
        let mut unmoved = storage.unmoved();
        let mut counted = tiebeam_world::now();
        loop {
            let now = tiebeam_world::now();
            if !are_many(&storage.partitions) || now.since(counted) >= paced(INTERVAL_MAX, &storage.partitions) {
                unmoved = storage.unmoved();
                counted = now;
            }
            join(self.measure_own(cluster.node(), storage.clone(), unmoved.clone()), self.ask_others(&cluster)).await;

            match (was_full, self.full_volume(cluster.node())) {
                (false, Some(volume)) => tracing::error!("records are refused: {}", refusal(&volume, cluster.node())),
                (true, None) => tracing::info!("node has room for records again"),
                _ => {}
            }
            was_full = self.full_volume(cluster.node()).is_some();

            // The memory for topics is so small that it would always shorten the pauses.
            let on_disk = |(volume, bytes): (&Volume, &RoomBytes)| (*volume != Volume::Memory).then(|| bytes.left());
            let least = self.0.read().values().flat_map(|report| &report.room_bytes).filter_map(on_disk).min();
            let lasts = Duration::from_secs_f64(least.unwrap_or(u64::MAX) as f64 / BYTES_PER_SECOND_MAX);
            tiebeam_world::tick(lasts.clamp(INTERVAL_MIN, INTERVAL_MAX)).await;
        }
    }

    async fn measure_own(&self, node: NodeId, storage: CoreStorage, unmoved: BTreeMap<Volume, u64>) {
        if let Ok(report) = tiebeam_world::blocking(move || Report::measure(&storage, &unmoved)).await {
            self.0.write().insert(node, report);
        }
    }

    async fn ask_others(&self, cluster: &Cluster) {
        let is_asked = cluster.version() >= ClusterVersion::V3;
        let cores = cluster.members().into_iter().filter(|member| is_asked && member.live && member.role == Role::Core);
        let others: Vec<NodeId> = cores.map(|core| core.node).filter(|node| *node != cluster.node()).collect();
        // A node that is down gets no records, so it must not hold up the others.
        self.0.write().retain(|node, _| *node == cluster.node() || others.contains(node));
        let ask = async |node: NodeId| {
            let answer = cluster.request(node, Service::TOPICS, REPORT_REQUEST.into(), ANSWER_TIMEOUT).await;
            match answer {
                Ok(answer) => {
                    if let Some(report) = Report::decode(&answer) {
                        self.0.write().insert(node, report);
                    }
                }
                Err(error) => tracing::debug!(%node, %error, "core doesn't report its room, so its last report stays"),
            }
        };
        join_all(others.into_iter().map(ask)).await;
    }

    /// Returns the answer of this `node` to a [`REPORT_REQUEST`].
    pub(crate) fn answer(&self, node: NodeId) -> Vec<u8> {
        self.0.read().get(&node).map_or_else(|| Report::default().encode(), Report::encode)
    }

    /// Writes the metric of this `node`.
    pub(crate) fn measure(&self, node: NodeId, scrape: &mut Scrape) {
        let help = "1 while records are refused, because a volume or the memory for topics has only its reserve left.";
        scrape.gauge("tiebeam_topics_storage_full", help, u32::from(self.full_volume(node).is_some()));
    }

    /// Returns the room for a partition whose records are on `volume`.
    pub(crate) fn of(&self, partition: &PartitionMeta, volume: Volume, context: RoomContext) -> Arc<dyn Room> {
        Arc::new(PartitionRoom { rooms: self.clone(), partition: partition.clone(), volume, context })
    }

    /// Returns how many more bytes of records the data directory of `node` can take, if that is known.
    pub(crate) fn disk_room_bytes(&self, node: NodeId) -> Option<u64> {
        self.0.read().get(&node)?.room_bytes.get(&Volume::Data).map(RoomBytes::left)
    }

    /// Returns the first volume of `node` that has no room for records.
    pub(crate) fn full_volume(&self, node: NodeId) -> Option<Volume> {
        let reports = self.0.read();
        reports.get(&node)?.room_bytes.iter().find(|(_, bytes)| bytes.left() == 0).map(|(volume, _)| volume.clone())
    }

    /// Takes room for an append of `bytes` on all `replicas`. The last append may exceed the room, since a large one
    /// would otherwise be refused by a node that doesn't report itself as full.
    fn take(&self, replicas: &[NodeId], volume: &Volume, bytes: u64) -> Result<(), NoRoom> {
        let reports = self.0.read();
        let known = || replicas.iter().filter_map(|node| Some((*node, reports.get(node)?)));
        // A node whose log is blocked takes no entries. Like a node that is down, it matters only to the majority.
        let has_majority = 2 * known().filter(|(_, report)| report.is_blocked).count() < replicas.len();
        let is_needed = |report: &Report| !(report.is_blocked && has_majority);

        for (node, report) in known().filter(|(_, report)| is_needed(report)) {
            let is_full = |volume: &&Volume| report.room_bytes.get(volume).is_some_and(|room| room.left() == 0);
            if let Some(full) = volume.written().find(is_full) {
                return Err(refusal(full, node));
            }
            if let Some(why) = report.overload.as_ref().filter(|_| *volume == Volume::Memory) {
                return Err(overload(node, why));
            }
        }

        for (node, report) in known() {
            for volume in volume.written() {
                let Some(room) = report.room_bytes.get(volume) else { continue };
                // Another partition may have taken the rest since the check. The next report corrects the other rooms.
                if !room.take(COPIES * bytes) && is_needed(report) {
                    return Err(refusal(volume, node));
                }
            }
        }
        Ok(())
    }
}

/// Why a node takes no records now. The text is sent to producers.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
enum NoRoom {
    #[error("the {volume} of node {node} has only its reserve left; hint: delete a topic, or lower its limits")]
    Full { volume: Volume, node: u64 },
    #[error("node {node} is overloaded: {why}; hint: try again later")]
    Overloaded { node: u64, why: String },
}

/// Returns the error for producers if `volume` of `node` is full.
fn refusal(volume: &Volume, NodeId(node): NodeId) -> NoRoom {
    NoRoom::Full { volume: volume.clone(), node }
}

/// Returns the error for producers if `node` refuses new work.
fn overload(NodeId(node): NodeId, why: impl Display) -> NoRoom {
    NoRoom::Overloaded { node, why: why.to_string() }
}

/// The parts of its node that the room of a partition needs.
#[derive(Clone, Debug)]
pub(crate) struct RoomContext {
    pub(crate) node: NodeId,
    pub(crate) layout: LayoutManager,
    pub(crate) resources: ResourceMonitor,
}

#[derive(Debug)]
struct PartitionRoom {
    rooms: Rooms,
    partition: PartitionMeta,
    volume: Volume,
    context: RoomContext,
}

impl Room for PartitionRoom {
    fn take(&self, bytes: u64) -> Result<(), String> {
        let RoomContext { node, layout, resources } = &self.context;
        resources.admit().map_err(|error| overload(*node, error.alarm).to_string())?;
        let replicas = layout.layout().replica_nodes(self.partition.group, &self.partition.replicas);
        self.rooms.take(&replicas, &self.volume, bytes).map_err(|error| error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

    /// Returns the reports of nodes with this room in their data directories, and whether their logs are blocked.
    fn rooms(nodes: [(u64, bool); 3]) -> Rooms {
        let reports = nodes.map(|(bytes, is_blocked)| Report {
            is_blocked,
            room_bytes: [(Volume::Data, RoomBytes::new(bytes))].into(),
            overload: None,
        });
        Rooms(Arc::new(ReadMostly::new(NODES.into_iter().zip(reports).collect())))
    }

    #[test]
    fn fullest_replica_limits_the_appends_between_two_reports() {
        let rooms = rooms([(1_000, false), (1_000, false), (50, false)]);
        let taken = [(); 4].map(|()| rooms.take(&NODES, &Volume::Data, 10));
        assert_eq!(taken, [Ok(()), Ok(()), Ok(()), Err(refusal(&Volume::Data, NodeId(3)))]);
        assert_eq!(rooms.take(&NODES[..2], &Volume::Data, 10), Ok(()), "node 3 has no replica of this partition");
        assert_eq!(rooms.take(&NODES, &Volume::Memory, 10), Ok(()));
        assert!(rooms.take(&NODES, &Volume::Directory("cold".to_owned()), 10).is_err(), "it needs the shared log");
    }

    #[test]
    fn concurrent_appends_take_no_more_room_than_one_after_the_other() {
        let rooms = rooms([(20_000, false); 3]);
        let append = || (0..1_000).filter(|_| rooms.take(&NODES, &Volume::Data, 10).is_ok()).count();
        let taken =
            std::thread::scope(|scope| [(); 8].map(|()| scope.spawn(append)).map(|thread| thread.join().unwrap()));
        assert_eq!(taken.iter().sum::<usize>(), 1_000);
    }

    #[test]
    fn overloaded_follower_stops_only_topics_in_memory() {
        let rooms = rooms([(99, false); 3]);
        rooms.0.write().get_mut(&NodeId(3)).unwrap().overload = Some("why".to_owned());
        assert_eq!(rooms.take(&NODES, &Volume::Memory, 1), Err(overload(NodeId(3), "why")));
        assert_eq!(rooms.take(&NODES, &Volume::Data, 1), Ok(()));
    }

    #[test]
    fn blocked_minority_does_not_stop_a_partition() {
        assert_eq!(rooms([(99, false), (99, false), (0, true)]).take(&NODES, &Volume::Data, 10), Ok(()));
        assert!(rooms([(99, false), (0, true), (0, true)]).take(&NODES, &Volume::Data, 10).is_err());
    }
}
