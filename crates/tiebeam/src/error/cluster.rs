//! The error of clusters.

use tiebeam_node::cluster::groups::LeaveError;
use tiebeam_node::cluster::inspect::InspectError;
use tiebeam_node::cluster::leases::LeaseError;
use tiebeam_node::cluster::names::RegisterNameError;
use tiebeam_node::cluster::presence::TrackError;
use tiebeam_node::cluster::pubsub::SubscribeError;
use tiebeam_node::cluster::rpc::RpcError;
use tiebeam_node::cluster::services::{RegisterError, ServiceError};
use tiebeam_node::cluster::tasks::{OfferError, RemoteTaskError};
use tiebeam_node::cluster::virtual_actors::{HostError, VirtualError};
use tiebeam_node::cluster::{ClusterRegistryError, RequestError, WatchError};
use tiebeam_node::shared_data::SharedDataError;

use super::advice::{Advice, ask, without_effect};
use super::area::area_error;

area_error! {
    /// Any error of a cluster's names, groups, services and other registries. `?` converts each of them into it.
    pub enum Error {
        /// A function on another node has no result.
        Rpc(error: RpcError) => ask!(error),
        /// A call to a service failed.
        Service(error: ServiceError) => ask!(error),
        /// A call to a virtual actor failed.
        Virtual(error: VirtualError) => ask!(error),
        /// A task on another node has no result.
        Task(error: RemoteTaskError) => ask!(error),
        /// A request to another node failed.
        Request(error: RequestError) => ask!(error),
        /// An entry wasn't shared with the other nodes.
        Registry(error: ClusterRegistryError) => without_effect!(error),
        /// An actor didn't get a name in the cluster.
        RegisterName(error: RegisterNameError) => without_effect!(error),
        /// An actor didn't become an instance of a service.
        RegisterService(error: RegisterError) => without_effect!(error),
        /// This node didn't become a host of virtual actors.
        Host(error: HostError) => without_effect!(error),
        /// This node didn't offer a task.
        Offer(error: OfferError) => without_effect!(error),
        /// An actor didn't leave a group.
        Leave(error: LeaveError) => without_effect!(error),
        /// A presence wasn't tracked, changed or removed.
        Track(error: TrackError) => without_effect!(error),
        /// A subscription was refused.
        Subscribe(error: SubscribeError) => without_effect!(error),
        /// A monitor was refused.
        Watch(error: WatchError) => without_effect!(error),
        /// A lease wasn't granted.
        Lease(error: LeaseError) => without_effect!(error),
        /// Shared data wasn't changed.
        SharedData(error: SharedDataError) => without_effect!(error),
        /// An actor on another node wasn't inspected.
        Inspect(error: InspectError) => without_effect!(error),
    }
}
