//! Topics: a record is published once, stored on several nodes, and handled by each consumer group.
//!
//! [`Topics`] is the API, on a node ([`Handle::topics`](crate::Handle::topics)) and in an external client
//! ([`Client::topics`](crate::Client::topics)):
//!
//! ```no_run
//! # async fn example(topics: tiebeam::topics::Topics) -> tiebeam::Result<()> {
//! use tiebeam::topics::Record;
//!
//! topics.create("orders", 3).await?;
//! topics.publish("orders", Record::new("two pears").with_key("ada")).await?;
//! let billing = topics
//!     .consume("orders", "billing", |record| async move {
//!         println!("{:?} buys {:?}", record.key, record.value);
//!         Ok(())
//!     })
//!     .await?;
//! # billing.stop().await;
//! # Ok(())
//! # }
//! ```
//!
//! `docs/guides/topics.md` shows how to publish and read, also from a terminal and over HTTP. `consumer-groups.md`,
//! `queues.md` and `transactions.md` in the same folder show the rest.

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
#[doc(inline)]
pub use tiebeam_node::topics::transaction::{
    ID_EXPIRATION, TIMEOUT_MAX, Transaction, TransactionError, TransactionalProducer,
};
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
