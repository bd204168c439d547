//! Virtual actors: they are addressed by key, started by the first message, and each runs on one node at a time.
//!
//! A [`Kind`] stands for actors of one type, and each key identifies one of them. The nodes that
//! [host](VirtualActors::host) a kind divide its keys among each other. Every node can get a
//! [reference](VirtualActors::actor_ref) to any of them.
//!
//! ```
//! # use std::time::Duration;
//! # use serde::{Deserialize, Serialize};
//! # use tiebeam_actor::{Actor, Ctx, ExitReason, Handler, MessageTable};
//! # use tiebeam_cluster::Cluster;
//! # use tiebeam_cluster::virtual_actors::{Activation, HostingConfig, Kind};
//! const CARTS: Kind<Cart> = Kind::new("carts");
//!
//! struct Cart { of: Activation, items: u32 }
//!
//! #[derive(Serialize, Deserialize)]
//! struct Put(u32);
//!
//! impl Actor for Cart {
//!     type Args = Activation;
//!     async fn init(of: Activation, _: &mut Ctx<Self>) -> Result<Self, ExitReason> {
//!         // Every write elsewhere carries `of.fence`.
//!         Ok(Self { of, items: 0 })
//!     }
//!     fn table() -> MessageTable<Self> { MessageTable::new().call::<Put>(1) }
//! }
//!
//! impl Handler<Put> for Cart {
//!     type Reply = u32;
//!     async fn handle(&mut self, Put(items): Put, _: &mut Ctx<Self>) -> u32 {
//!         self.items += items;
//!         self.items
//!     }
//! }
//!
//! # async fn example(cluster: &Cluster) -> Result<(), Box<dyn std::error::Error>> {
//! // On every node that may hold carts:
//! cluster.virtual_actors().host(&CARTS, HostingConfig::default(), |activation| activation).await?;
//! // On any node:
//! let cart = cluster.virtual_actors().actor_ref(&CARTS, "customer 7");
//! let items = cart.call(Put(2)).timeout(Duration::from_secs(1)).await?;
//! # let _ = items;
//! # Ok(())
//! # }
//! ```
//!
//! **Mutual exclusion.** Keys belong to 256 shards. A node runs actors of a shard only while it holds the shard's
//! [lease](crate::leases), so that nothing runs where no majority of the voters is connected. After the lease has
//! expired, no actor handles a message, not even after a pause: its [deadline](tiebeam_actor::Deadline) is checked
//! before each message, and before a handler resumes after an await. A handler that is computing at that moment
//! continues to its next await. It has an eighth of the lease time for that before another node can start the actor.
//! Its effects outside the cluster need the [fence](Activation::fence), which is higher for each new lease.
//!
//! **Placement.** A consistent hash ring over the connected hosts assigns each shard to a node. If the ring assigns a
//! shard to another node for a second, the current one hands it over: it accepts no more messages for the shard, lets
//! its actors handle the messages they have, shuts them down, and releases the lease. In the meantime messages wait at
//! the new host, up to 1,024 for each shard. An actor that doesn't end within 5 s is killed. If a host dies or loses
//! the majority, its shards move after one lease time (`cluster.lease_ms`).
//!
//! **Activation.** An actor that has had no message for [`HostingConfig::idle`] is shut down, as by
//! [`Addr::stop`](tiebeam_actor::Addr). The next message starts it again, also after a crash. Each activation begins
//! with a new state; what must survive belongs in a log or a key.
//!
//! **Delivery.** At most once. A message that no actor has received is sent again, to the right node, until its
//! timeout. A message that may have been received is not, and [`VirtualError::may_have_been_done`] returns which is the
//! case. A cast returns when the message is in the mailbox. So messages of one sender are handled in order if it
//! awaits each before the next, also across a handover. Concurrent messages have no order. When an actor dies, an
//! earlier message may be lost although a later one is handled.
//!
//! **Limits.** Keys have up to 255 bytes. [`HostingConfig`] limits the waiting messages and the actors of a kind on a
//! node. Beyond that, callers get [`VirtualError::Overloaded`].
//!
//! Further reading: "Orleans: Distributed Virtual Actors" (Bernstein et al., 2014); Akka's cluster sharding.

pub use tiebeam_placement::virtual_actors::{
    Activation, HostError, HostingConfig, Kind, SCOPE, SHARDS, VirtualActors, VirtualCall, VirtualCast, VirtualError,
    VirtualRef,
};

#[doc(hidden)]
pub use crate::deprecated::virtual_actors::*;
