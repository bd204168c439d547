//! Events: the history of the cluster and of its programs.
//!
//! [`Events`] is the API ([`Handle::events`](crate::Handle::events)). `docs/guides/watching.md` has an example.

#[doc(inline)]
pub use tiebeam_node::events::{
    CLUSTER_TOPIC, Event, EventCounts, EventOrder, EventPage, EventStream, EventView, Events, FollowEvents,
    InvalidEvent, ListEvents, QueryError, RESERVED_KINDS, StoreError, USER_TOPIC,
};
