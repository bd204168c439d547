//! Lets a service choose the thread for each request of another node, before a task is spawned for it.

use std::collections::BTreeMap;
use std::sync::Arc;

use tiebeam_net::Service;
use tiebeam_world::ReadMostly;
use tiebeam_world::shards::TaskGroup;

/// Returns the group that handles the request with this body; without one, the workers do. It must not wait, since it
/// runs on a thread that receives.
pub type RequestPlacer = Arc<dyn Fn(&[u8]) -> Option<TaskGroup> + Send + Sync>;

#[derive(Default)]
pub(crate) struct RequestPlacers(ReadMostly<BTreeMap<Service, RequestPlacer>>);

impl RequestPlacers {
    pub(crate) fn set(&self, service: Service, placer: RequestPlacer) {
        self.0.write().insert(service, placer);
    }

    pub(crate) fn place(&self, service: Service, body: &[u8]) -> Option<TaskGroup> {
        self.0.read().get(&service).and_then(|placer| placer(body))
    }
}
