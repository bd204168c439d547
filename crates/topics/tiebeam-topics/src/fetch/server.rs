use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use tiebeam_cluster::{Cluster, Service};
use tiebeam_log::{BatchingGuard, Group};
use tiebeam_wire::{GroupId, codec};
use tiebeam_world::ReadMostly;
use tokio::sync::watch;

use super::leader_service;
use super::protocol::{COMPACTION_PROBE, View};
use super::queue_watch::{QUEUE_WATCH, QueueWatch, Replica};
use super::record_cache::RecordCache;
use super::{FetchError, FetchReply, FetchRequest, blocking, is_quick_to_read, read_bytes, wait_for};
use crate::partition::Partition;

/// The partitions of which this node holds a replica; serves their records to others. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct FetchServer {
    groups: Arc<ReadMostly<BTreeMap<GroupId, Served>>>,
    /// The records that the leaders on this node have read for takes.
    records: Arc<RecordCache>,
}

/// The partitions of a [`FetchServer`], for a client that may outlive the node.
#[derive(Clone, Debug)]
pub(crate) struct LocalReplicas(Weak<ReadMostly<BTreeMap<GroupId, Served>>>);

impl LocalReplicas {
    pub(crate) fn of(server: &FetchServer) -> Self {
        Self(Arc::downgrade(&server.groups))
    }

    pub(crate) fn find(&self, group: GroupId) -> Option<Group<Partition>> {
        let groups = self.0.upgrade()?;
        groups.read().get(&group).map(|served| served.group.clone())
    }
}

#[derive(Debug)]
struct Served {
    group: Group<Partition>,
    /// Dropping it ends the fetches that wait for a record.
    present: watch::Sender<()>,
    /// Dropping it ends the answers to requests for the leader.
    _leader_service: BatchingGuard,
}

impl FetchServer {
    /// Serves `group` from now on.
    pub fn insert(&self, group: Group<Partition>) {
        let mut groups = self.groups.write();
        let present = groups.remove(&group.id()).map_or_else(|| watch::Sender::new(()), |served| served.present);
        let service = leader_service::serve(&group, Arc::clone(&self.records));
        groups.insert(group.id(), Served { group, present, _leader_service: service });
    }

    /// Stops serving the group. Fetches that wait for a record are answered with [`FetchReply::NotHere`].
    pub fn remove(&self, group: GroupId) {
        self.groups.write().remove(&group);
    }

    /// The replica of `group` on this node.
    #[must_use]
    pub fn find(&self, group: GroupId) -> Option<Group<Partition>> {
        self.groups.read().get(&group).map(|served| served.group.clone())
    }

    /// All partitions of which this node holds a replica, in order of group.
    #[must_use]
    pub fn groups(&self) -> Vec<Group<Partition>> {
        self.groups.read().values().map(|served| served.group.clone()).collect()
    }

    /// Returns the number of these partitions.
    #[must_use]
    pub fn count(&self) -> usize {
        self.groups.read().len()
    }

    fn subscribe(&self, group: GroupId) -> Option<Replica> {
        self.groups.read().get(&group).map(|served| (served.group.clone(), served.present.subscribe()))
    }

    /// Returns whether the request `body` waits for a job, or for a record that this node's replica doesn't have.
    #[must_use]
    pub fn is_waiting(&self, body: &[u8]) -> bool {
        let Ok((request, view)) = FetchRequest::decode_with_view(body) else {
            return body.first() == Some(&QUEUE_WATCH);
        };
        let is_at_end = |partition: &Partition| {
            partition.watermarks().limit(view.isolation()) <= request.offset.max(partition.start())
        };
        request.wait_ms > 0 && self.find(request.group).is_some_and(|group| group.read(is_at_end))
    }

    /// Answers the topics service of `cluster`. Every member may read all topics.
    pub fn serve_on(&self, cluster: &Cluster) {
        let server = self.clone();
        cluster.serve(Service::TOPICS, Arc::new(move |_, body| server.clone().answer(body).boxed()));
    }

    /// Answers one request.
    ///
    /// # Errors
    /// A message for the client if `body` is not a valid request.
    pub fn answer(self, body: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        Box::pin(async move {
            if let Ok(group) = codec::decode(COMPACTION_PROBE, &body) {
                let segments = self.find(group).and_then(|group| group.read(Partition::segments));
                let end = segments.map(|(segments, moved)| segments.compacted_to(moved.start));
                return Ok(codec::encode(COMPACTION_PROBE, &end.unwrap_or_default()).into());
            }
            if let Ok(watch) = codec::decode::<QueueWatch>(QUEUE_WATCH, &body) {
                return Ok(watch.answer(watch.groups.iter().map(|group| self.subscribe(*group)).collect()).await);
            }

            let (request, view) =
                FetchRequest::decode_with_view(&body).map_err(|e| format!("fetch request can't be decoded: {e}"))?;
            let found = self.subscribe(request.group);
            let Some((group, mut present)) = found else { return Ok(FetchReply::NotHere.encode()) };

            // Records before the start are deleted, so this waits for the first one after it.
            let from = request.offset.max(group.read(Partition::start));
            let end = tokio::select! {
                biased;
                end = wait_for(&group, from, request.wait(), view.isolation()) => end,
                _ = present.changed() => return Ok(FetchReply::NotHere.encode()),
            };

            let replica = group.clone();
            let read = move || read_bytes(&replica, from, request.bytes_max as usize, view);
            let read = if is_quick_to_read(&group, from) { read() } else { blocking(read).await };

            let reply = match read {
                Ok((bytes, status)) => {
                    let start = status.watermarks.start;
                    let leader = group.leader();
                    let reply = if request.offset < start {
                        FetchReply::Trimmed { start, leader, bytes }
                    } else {
                        FetchReply::Batches { end, leader, bytes }
                    };
                    return Ok(reply.encode_with((view != View::Records).then_some(&status)));
                }
                Err(error) => {
                    tracing::error!(
                        group = %request.group, error = &error as &dyn std::error::Error,
                        "records can't be read"
                    );
                    FetchReply::Failed(describe(&error, &group))
                }
            };
            Ok(reply.encode())
        })
    }
}

/// Words the error for the reader. Without a segment, the replica still has the later records in its log.
fn describe(error: &FetchError, group: &Group<Partition>) -> String {
    let (segments, end) = group.read(|partition| (partition.segments(), partition.end()));
    match (error, segments) {
        (FetchError::Segment(_), Some((_, moved))) if moved.end < end => {
            format!("{error}, but the log has the records from offset {} on", moved.end.get())
        }
        _ => error.to_string(),
    }
}
