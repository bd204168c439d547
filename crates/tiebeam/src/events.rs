//! Events: the history of the cluster and of its programs.
//!
//! [`Events`] is the API ([`Handle::events`](crate::Handle::events)). The [guide] has an example.
//!
#![doc = concat!("[guide]: ", env!("TIEBEAM_MANUAL"), "guides/watching.md")]

#[doc(hidden)]
pub use tiebeam_node::events::RESERVED_KINDS;
#[doc(inline)]
pub use tiebeam_node::events::{
    CLUSTER_TOPIC, Event, EventCounts, EventOrder, EventPage, EventStream, EventView, Events, FollowEvents,
    InvalidEvent, ListEvents, QueryError, StoreError, USER_TOPIC,
};
