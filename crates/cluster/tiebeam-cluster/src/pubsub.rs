//! Publish/subscribe on all connected nodes. Messages reach current subscribers only and are not stored; for stored
//! messages, use topics of records.
//!
//! ```
//! # use serde::{Deserialize, Serialize};
//! # use tiebeam_cluster::Cluster;
//! # use tiebeam_cluster::pubsub::SubscribeError;
//! #[derive(Clone, Serialize, Deserialize)]
//! struct Price(u64);
//! # async fn example(cluster: &Cluster) -> Result<(), SubscribeError> {
//! let prices = cluster.pubsub().topic::<Price>("prices");
//! let mut reader = prices.stream(1024)?;
//! prices.publish(&Price(7));
//! let Some(Price(price)) = reader.next().await else { return Ok(()) };
//! assert_eq!((price, reader.dropped()), (7, 0));
//! # Ok(())
//! # }
//! ```
//!
//! **Delivery.** Each subscription receives a message at most once, and messages of one publisher in order. An actor
//! is one publisher; all code of a node outside of actors is another. A message is sent in one frame to each node that
//! has subscribers. Subscribers on the publisher's own node get clones without encoding. A new subscription receives
//! messages of its own node at once, and those of connected nodes after about 50 ms.
//!
//! A stream drops its oldest messages when its buffer is full, and an actor misses messages that don't fit into its
//! mailbox. Messages are also lost with a connection. [`Subscriber::recv`] and [`Subscription::monitor`] report each
//! such gap as [`Missed`]. Subscriptions last while their node drains.
//!
//! **Limits.** Topic names have up to 255 bytes. A node has up to 524,288 subscriptions. A message must fit into a
//! frame. A node that doesn't read its frames for long loses its connection.
//!
//! Each node with subscribers of a topic is a member of a process group in scope [`SCOPE`], with all properties of
//! [process groups](crate::groups).

pub use tiebeam_registry::pubsub::{
    Message, Missed, PubSub, Published, SCOPE, SUBSCRIPTIONS_MAX, SubscribeError, Subscriber, Subscription, Topic,
};
