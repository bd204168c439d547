//! Process groups on all connected nodes, like OTP's `pg`.
//!
//! A group has a name within a scope and exists while it has members. Any actor may join any group, also several
//! times, and is then counted as often. Scopes are independent of each other.
//!
//! ```
//! # use serde::{Deserialize, Serialize};
//! # use tiebeam_actor::{Actor, Addr, Ctx, ExitReason, Handler, MessageTable};
//! # use tiebeam_cluster::{Cluster, ClusterRegistryError};
//! # struct Room;
//! #[derive(Clone, Serialize, Deserialize)]
//! struct Say(String);
//! # impl Actor for Room {
//! #     type Args = ();
//! #     async fn init((): (), _: &mut Ctx<Self>) -> Result<Self, ExitReason> { Ok(Self) }
//! #     fn table() -> MessageTable<Self> { MessageTable::new().cast::<Say>(1) }
//! # }
//! # impl Handler<Say> for Room {
//! #     type Reply = ();
//! #     async fn handle(&mut self, _: Say, _: &mut Ctx<Self>) {}
//! # }
//! # fn example(cluster: &Cluster, room: &Addr<Room>) -> Result<(), ClusterRegistryError> {
//! let lobby = cluster.groups().scope("chat").group::<Room>("lobby");
//! lobby.join(room)?;
//! lobby.broadcast(Say("hello".to_owned()));
//! # Ok(())
//! # }
//! ```
//!
//! **Consistency.** A change by this node's actors is visible here at once, and on connected nodes within about 50 ms.
//! Connected nodes agree once changes stop; until then their views may differ. When a node is lost, its members
//! disappear here at once; when it returns, so do they. An actor that ends leaves its groups shortly afterwards. A
//! restarted node begins without members.
//!
//! **Delivery.** [`Group::broadcast`] sends one frame to each node that has members, and each member there receives
//! the message at most once, like any cast. Broadcasts of one sender reach a member in order, whichever groups they
//! address. They are not ordered relative to messages that the sender sends to that member directly.
//!
//! **Limits.** Names have up to 255 bytes. All groups together have up to 10,000 memberships in each of 64 shards;
//! beyond that [`Group::join`] fails.
//!
//! Groups can't guarantee a size or a single member: that needs consensus. See [singletons](crate::singletons).
//!
//! Further reading: `pg` of OTP.

pub use tiebeam_registry::groups::{
    Broadcast, Broadcastable, DEFAULT_SCOPE, Group, GroupEvent, GroupEvents, Groups, LeaveError, Scope,
};
