//! Topics: a record is published once, stored on several nodes, and handled by each consumer group.
//!
//! [`Topics`] is the API, on a node ([`Handle::topics`](crate::Handle::topics)) and in an external client
//! ([`Client::topics`](crate::Client::topics)). This program creates a topic with three partitions, publishes an order,
//! and consumes it in the group `billing`:
//!
//! ```
//! use tiebeam::Node;
//!
//! #[derive(serde::Serialize, serde::Deserialize)]
//! struct Order {
//!     cents: u64,
//! }
//!
//! #[tokio::main]
//! async fn main() -> tiebeam::Result<()> {
//!     let node = Node::builder().in_memory().start().await?;
//!     let topics = node.handle().topics();
//!     topics.create("orders", 3).await?;
//!
//!     let orders = topics.typed::<Order>("orders");
//!     orders.publish(&Order { cents: 450 }).key("ada").await?;
//!
//!     let (bills, mut billed) = tokio::sync::mpsc::channel(16);
//!     let billing = orders
//!         .consume("billing", move |order| {
//!             // The future of each record needs its own clone.
//!             let bills = bills.clone();
//!             async move {
//!                 bills.send(order.cents).await?;
//!                 Ok(())
//!             }
//!         })
//!         .await?;
//!
//!     assert_eq!(billed.recv().await, Some(450));
//!     billing.stop().await;
//!     node.stop().await;
//!     Ok(())
//! }
//! ```
//!
//! - [`Topics::create`] changes nothing if the topic exists with the same values, so call it at each start.
//! - Records with the same key go to the same partition, and keep their order. There is no order between partitions.
//! - A consumer runs in the background until its [`Consumption`] is stopped or dropped, so keep that value. Consumers
//!   with the same group share the partitions, and a new group begins with the oldest record.
//! - Each record is handled **at least once**, so make the handler idempotent. A handler that fails is retried, and the
//!   record finally becomes a [dead letter](dead_letter_topic). A [`PermanentError`] skips the retries.
//!
//! A [`TypedTopic`] stores values as JSON. For bytes and headers, use a [`Record`]:
//!
//! ```no_run
//! # async fn example(topics: tiebeam::topics::Topics) -> tiebeam::Result<()> {
//! use tiebeam::topics::Record;
//!
//! topics.publish("notes", Record::new("two pears").with_key("ada")).await?;
//! let printer = topics
//!     .consume("notes", "printer", async |record| Ok(println!("{:?}", record.value)))
//!     .await?;
//! # Ok(())
//! # }
//! ```
//!
//! The manual has guides to [topics], [consumer groups], [queues] and [transactions].
//!
#![doc = concat!("[topics]: ", env!("TIEBEAM_MANUAL"), "guides/topics.md")]
#![doc = concat!("[consumer groups]: ", env!("TIEBEAM_MANUAL"), "guides/consumer-groups.md")]
#![doc = concat!("[queues]: ", env!("TIEBEAM_MANUAL"), "guides/queues.md")]
#![doc = concat!("[transactions]: ", env!("TIEBEAM_MANUAL"), "guides/transactions.md")]

#[doc(inline)]
pub use tiebeam_node::topics::batch::{Header, PushError, Record};
#[doc(inline)]
pub use tiebeam_node::topics::catalog::{CatalogError, PartitionMeta, Retention, TopicEntry, TopicError, TopicMeta};
#[doc(inline)]
pub use tiebeam_node::topics::consumer::{BoxProcessor, ConsumerSpec, ProcessError, Processor, TopicPartition};
#[doc(inline)]
pub use tiebeam_node::topics::delay::{DELAY_MAX, delay_topic};
#[doc(inline)]
pub use tiebeam_node::topics::group::{
    BreakerConfig, ConsumeError, ConsumeOptions, Consumption, Delivery, GroupStart, JoinError, PermanentError,
    dead_letter_topic,
};
#[doc(inline)]
pub use tiebeam_node::topics::internal::InternalError;
#[doc(inline)]
pub use tiebeam_node::topics::loss::{Loss, Reader, ReaderKind};
#[doc(inline)]
pub use tiebeam_node::topics::partition::Extent;
#[doc(inline)]
pub use tiebeam_node::topics::queue::{
    InvalidReceipt, Job, JobCounts, Outcome, Queue, QueueError, QueueOptions, QueuePartition, QueueStatus, Receipt,
    TakeOptions, TypedQueue, WorkOptions, Worker,
};
#[doc(inline)]
pub use tiebeam_node::topics::schema::SchemaError;
#[doc(inline)]
pub use tiebeam_node::topics::settings::{
    Compression, Preset, SETTINGS, Setting, SettingChanges, SettingError, Storage, TimestampType, TopicConfig,
    TopicSettings, Values, WhenFull,
};
#[doc(hidden)]
pub use tiebeam_node::topics::transaction::ID_EXPIRATION;
#[doc(inline)]
pub use tiebeam_node::topics::transaction::{TIMEOUT_MAX, Transaction, TransactionError};
#[doc(inline)]
pub use tiebeam_node::topics::{
    Cursor, GroupError, GroupOffset, GroupStatus, Offset, Page, PartitionStatus, Position, Publication, PublishError,
    ReadError, ReadOptions, Start, TopicCreation, TopicStatus, TopicUpdate, Topics, TypedTopic, producer,
};
#[cfg(feature = "protobuf")]
#[doc(inline)]
pub use tiebeam_topics::ProtobufFormat;
#[doc(inline)]
pub use tiebeam_topics::{JsonFormat, ValueDecoder, ValueEncoder};

pub use crate::error::topics::Error;

// The argument of the deprecated `Topics::create_with`.
#[doc(hidden)]
pub use tiebeam_node::topics::catalog::NewTopic;

/// Writes records and the offsets of a consumer together, so that each input has its output exactly once.
///
/// ```no_run
/// # async fn example(topics: tiebeam::topics::Topics) -> tiebeam::Result<()> {
/// use std::time::Duration;
/// use tiebeam::topics::{ReadOptions, Record};
///
/// let timeout = Duration::from_secs(60);
/// let mut producer = topics.transactional_producer("billing", timeout).await?;
/// let cursor = producer.committed("billing", "orders").await?;
/// let page = topics.read("orders", &cursor, &ReadOptions::default()).await?;
///
/// let mut transaction = producer.begin().await?;
/// for (_, order) in &page.records {
///     let bill = Record::new(format!("bill for {}", order.offset));
///     transaction.publish("bills", bill).await?;
/// }
/// transaction.commit_offsets("billing", "orders", &page.next).await?;
/// transaction.commit().await?;
/// # Ok(())
/// # }
/// ```
///
/// # Details
#[doc(inline)]
pub use tiebeam_node::topics::transaction::TransactionalProducer;
