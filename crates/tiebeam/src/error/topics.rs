//! The error of topics.

use tiebeam_topics::batch::PushError;
use tiebeam_topics::catalog::TopicError;
use tiebeam_topics::group::ConsumeError;
use tiebeam_topics::producer::{OpenError, ProducerError, SendError};
use tiebeam_topics::queue::{InvalidReceipt, QueueError};
use tiebeam_topics::schema::SchemaError;
use tiebeam_topics::settings::SettingError;
use tiebeam_topics::transaction::TransactionError;
use tiebeam_topics::{GroupError, PublishError, ReadError};

use super::advice::{Advice, ask, without_effect};
use super::area::area_error;

area_error! {
    /// Any error of topics, consumer groups, queues and transactions. `?` converts each of them into it.
    ///
    /// ```no_run
    /// use tiebeam::topics::{self, Topics};
    ///
    /// async fn announce(topics: &Topics) -> Result<(), topics::Error> {
    ///     topics.find("orders").await?;
    ///     topics.publish("orders", "two pears").await?;
    ///     Ok(())
    /// }
    /// ```
    pub enum Error {
        /// A topic wasn't found, created, changed or deleted.
        Topic(error: TopicError) => ask!(error),
        /// A topic's setting is unknown, or can't have this value.
        Setting(_: SettingError) => Advice::REFUSED,
        /// Publishing failed.
        Publish(error: PublishError) => ask!(error),
        /// A record exceeds a limit.
        Record(_: PushError) => Advice::REFUSED,
        /// A record wasn't accepted by its topic's schema.
        Schema(error: SchemaError) => without_effect!(error),
        /// Reading failed.
        Read(error: ReadError) => without_effect!(error),
        /// A consumer didn't start.
        Consume(error: ConsumeError) => without_effect!(error),
        /// A consumer group wasn't read or changed.
        Group(error: GroupError) => ask!(error),
        /// A request to a queue failed.
        Queue(error: QueueError) => ask!(error),
        /// A text isn't the receipt of a job.
        InvalidReceipt(_: InvalidReceipt) => Advice::REFUSED,
        /// A transaction didn't begin, write or end.
        Transaction(error: TransactionError) => ask!(error),
        /// A producer wasn't opened.
        OpenProducer(error: OpenError) => without_effect!(error),
        /// A producer didn't take a record.
        Send(error: SendError) => without_effect!(error),
        /// A producer has stopped.
        Producer(error: ProducerError) => ask!(error),
    }
}
