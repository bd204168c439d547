//! Actors of which the cluster runs exactly one, as long as a majority of the voters is connected.
//!
//! ```
//! # use tiebeam_actor::{Actor, Ctx, ExitReason, Handler, MessageTable};
//! # use serde::{Deserialize, Serialize};
//! # use tiebeam_cluster::Cluster;
//! # use tiebeam_cluster::leases::Fence;
//! # use tiebeam_cluster::singletons::Singleton;
//! # use tiebeam_cluster::virtual_actors::VirtualError;
//! # struct Scheduler;
//! # #[derive(Serialize, Deserialize)]
//! # struct Plan;
//! # impl Actor for Scheduler {
//! #     type Args = Fence;
//! #     async fn init(_: Fence, _: &mut Ctx<Self>) -> Result<Self, ExitReason> { Ok(Self) }
//! #     fn table() -> MessageTable<Self> { MessageTable::new().call::<Plan>(1) }
//! # }
//! # impl Handler<Plan> for Scheduler {
//! #     type Reply = u32;
//! #     async fn handle(&mut self, _: Plan, _: &mut Ctx<Self>) -> u32 { 0 }
//! # }
//! const SCHEDULER: Singleton<Scheduler> = Singleton::new("scheduler");
//!
//! # async fn example(cluster: &Cluster) -> Result<(), Box<dyn std::error::Error>> {
//! // On every node that may run it:
//! cluster.singletons().host(&SCHEDULER, None, |fence| fence).await?;
//! // On any node:
//! let planned = cluster.singletons().actor_ref(&SCHEDULER).call(Plan).await?;
//! # let _ = planned;
//! # Ok(())
//! # }
//! ```
//!
//! A singleton is a [virtual actor](crate::virtual_actors) with the same guarantees, but it runs without being called,
//! never becomes idle, and stays on its node as long as the node lives and reaches a majority. After the end of its
//! node it starts elsewhere as soon as its lease has expired, at most `cluster.lease_ms` (4 s by default) plus a short
//! retry delay later. After [`Singletons::withdraw`] or a graceful stop of its node it starts elsewhere at once. If it
//! ends by itself or fails to start, it is restarted after 500 ms.

pub use tiebeam_placement::singletons::{Singleton, Singletons};
