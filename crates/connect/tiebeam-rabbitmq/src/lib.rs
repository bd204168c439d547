//! Reads queues of RabbitMQ and publishes to its exchanges.
//!
//! [`RabbitMq`] runs declared bridges. Programs connect to a [`Broker`] themselves: [`source`] is a pipeline stage
//! that reads a queue, and a [`Destination`] opens a sink.
//!
//! | In a message | In a record |
//! |---|---|
//! | body | value |
//! | exchange, routing key | the headers `amqp-exchange` and `amqp-routing-key`; the routing key is also the key |
//! | properties | headers with text, such as `amqp-message-id` and `amqp-content-type` |
//! | headers | headers with text or JSON; `amqp-types` has the types of those that are not strings |
//!
//! # Contract
//!
//! - A message is acknowledged after its record is committed. A record counts as written after the broker's confirm.
//! - An inbound bridge stores a message with an id once within its window. Each run fences all earlier runs, and then
//!   recovers the window from the end of the topic.
//! - A message that one side will never take becomes a dead letter, and doesn't hold up the others.
//! - A message doesn't return to a topic or an exchange through which it has passed.

mod broker;
mod connection;
mod connector;
mod destination;
mod field;
mod import;
mod letters;
mod loops;
mod message;
mod message_ids;
mod publisher;
mod refusals;
mod relay;
mod repair;
mod settings;
mod source;
mod tls;
mod window;

pub use self::broker::Broker;
pub use self::connector::RabbitMq;
pub use self::destination::{Destination, RabbitSink};
pub use self::source::source;
