//! Lists the partitions that ought to exist, for the cluster's health.

use std::time::Duration;

use futures::future::join;
use tiebeam_api::ExpectedGroup;
use tiebeam_kv::KvState;
use tiebeam_layout::LayoutManager;
use tiebeam_log::Group;
use tiebeam_topics::Topics;
use tiebeam_wire::ClusterVersion;

use crate::catalog::{self, Catalog, Replication, preferred_first};

/// How long a node waits for the catalog if it has no current copy.
const LIST_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns the partitions of all topics. `meta` is this node's replica of the key store, which needs no majority.
pub(crate) async fn partitions(
    topics: &Topics,
    catalog: &Catalog,
    layout: &LayoutManager,
    meta: Option<Group<KvState>>,
) -> Vec<ExpectedGroup> {
    let (listed, stored) = if meta.as_ref().is_some_and(Group::has_caught_up) {
        (None, None)
    } else {
        let listed = tiebeam_world::timeout(LIST_TIMEOUT, topics.admin().list());
        let (listed, wanted) = join(listed, tiebeam_world::timeout(LIST_TIMEOUT, catalog.read_wanted())).await;
        (listed.ok().and_then(Result::ok), wanted.ok().flatten())
    };
    let all = listed.or_else(|| Some(meta.as_ref()?.read(catalog::topics).topics)).unwrap_or_default();

    let layout = layout.layout();
    // Only the controller adds replicas, and only a current replica of the keys knows their number.
    let meta = meta.filter(|meta| meta.cluster_version() >= ClusterVersion::V3 && meta.has_caught_up());

    let mut expected = Vec::new();
    for topic in all {
        let replication = match &meta {
            Some(meta) => meta.read(|keys| Replication::read(keys, &layout, &topic)),
            None => stored.as_ref().map(|stored| stored.of(&layout, &topic)).unwrap_or_default(),
        };
        for (number, partition) in topic.partitions.iter().enumerate() {
            let (replicas, _) = topics.replicas(partition);
            let nodes = preferred_first(replicas, partition.group, replication.pins.get(number));
            let nodes = nodes.into_iter().map(|node| node.0);
            let mut group = ExpectedGroup::of_topic(partition.group.0, &topic.name, number as u32, nodes);
            group.wanted = replication.wanted(number).min(layout.cores.len());
            expected.push(group);
        }
    }
    expected
}
