//! Topics: partitioned logs of records, published and consumed by name.

mod announced;
mod compactor;
mod coordinator;
mod fetch_service;
mod hosted_partition;
mod retention;
mod staged;

use std::sync::Arc;

use tiebeam_cluster::Cluster;
use tiebeam_kv::Kv;
use tiebeam_log::Client;
use tiebeam_net::AdminConnector;
pub use tiebeam_topics::*;

pub(crate) use self::compactor::compact;
use self::coordinator::KvCoordinator;
use self::fetch_service::ClientTransport;
pub(crate) use self::fetch_service::serve;
pub(crate) use self::hosted_partition::{HostedPartition, measure};
pub(crate) use self::retention::enforce;
use crate::catalog::Catalog;

/// Makes the topics of the node called `name`.
pub(crate) fn of_node(name: &str, client: &Client, cluster: &Cluster, catalog: &Catalog) -> Topics {
    let coordinator = Arc::new(KvCoordinator::new(catalog.kv().clone(), name));
    let (transport, catalog) = (Arc::new(cluster.clone()), Arc::new(catalog.clone()));
    Topics::new(client.clone(), transport, catalog, coordinator, format!("node/{name}"))
}

/// Makes the topics of a client, which isn't a node.
pub(crate) fn of_client(name: &str, kv: Kv, client: Client, connector: Arc<AdminConnector>) -> Topics {
    // Several programs may use the same certificate at once, so a producer named after it would fence the others.
    let producer = format!("{}{:016x}", partition::TEMPORARY_PREFIX, tiebeam_world::random());
    let coordinator = Arc::new(KvCoordinator::new(kv.clone(), name));
    let transport = Arc::new(ClientTransport { connector });
    let catalog = Arc::new(Catalog::of_client(kv, transport.clone()));
    Topics::new(client, transport, catalog, coordinator, producer)
}
