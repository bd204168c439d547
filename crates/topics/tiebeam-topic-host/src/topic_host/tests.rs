use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use tiebeam_kv::Kv;
use tiebeam_log::testkit::Mesh;
use tiebeam_log::{Client, Route};
use tiebeam_topics::Topics;
use tiebeam_topics::fetch::FetchTransport;
use tiebeam_wire::{GroupId, NodeId, Role};

use crate::catalog::Catalog;
use crate::coordinator::KvCoordinator;

struct NoPeers;

impl FetchTransport for NoPeers {
    fn fetch(&self, _: NodeId, _: Bytes, _: Duration) -> BoxFuture<'static, Result<Bytes, String>> {
        Box::pin(std::future::pending())
    }
}

fn unconnected_topics() -> Topics {
    let client = Client::new(Mesh::default().of(NodeId(1), Role::Core));
    let kv = Kv::new(client.clone(), Route { group: GroupId::META, replicas: vec![NodeId(1)] });
    let catalog = Arc::new(Catalog::of_client(
        kv.clone(),
        client.clone(),
        Arc::new(NoPeers),
        tiebeam_layout::WORKFLOW_PARTITIONS,
    ));
    let coordinator = Arc::new(KvCoordinator::new(kv, catalog.clone(), "test"));
    Topics::new(client, Arc::new(NoPeers), catalog, coordinator, "test".to_owned())
}

#[tokio::test]
async fn declarations_are_consistent() {
    let events = tiebeam_events::EventRecorder::new("test", tiebeam_world::ClusterClock::default());
    crate::operations(&unconnected_topics(), &events).assert_consistent();
}

#[cfg(feature = "dashboard")]
#[tokio::test]
async fn pages_need_a_viewer_and_forms_an_operator() {
    crate::pages(&unconnected_topics()).assert_usual_access();
}
