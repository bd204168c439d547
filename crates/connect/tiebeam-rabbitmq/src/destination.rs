//! Writes records to an exchange or a queue.

use std::collections::VecDeque;
use std::fmt;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use futures::future::BoxFuture;
use lapin::ExchangeKind;
use lapin::options::ExchangeDeclareOptions;
use lapin::types::FieldTable;
use tiebeam_bridge::{BridgeContext, BridgeError, Outbound, Rejection, Sink};
use tiebeam_world::lock;

use crate::broker::Broker;
use crate::connection::Connection;
use crate::loops::{self, ExchangePlaces, VIA, Via};
use crate::message::{
    self, DELIVERY_MODE, EXCHANGE, EncodeError, MESSAGE_ID, Message, ROUTING_KEY, Route, USER_ID, short_string,
};
use crate::message_ids::{MessageIds, Naming};
use crate::publisher::{OnlyQueue, Publisher};
use crate::refusals::FullQueue;

/// The header for a record's key that isn't the routing key.
const KEY: &str = "tiebeam-key";

/// The header for a user that the broker would refuse as the property.
const OTHER_USER_ID: &str = "tiebeam-user-id";

/// The delivery mode of a message that a broker writes to disk.
const PERSISTENT: &str = "2";

/// An exchange or a queue to which records are published. It must exist.
#[derive(Clone, Debug)]
pub struct Destination {
    pub(crate) broker: Broker,
    /// Empty for the default exchange, whose routing keys are the names of queues.
    exchange: String,
    routing_key: Option<String>,
    impersonates: bool,
    blocked: Blocked,
    /// See [`OnlyQueue::full`].
    full: Arc<Mutex<Option<FullQueue>>>,
}

/// A connection that the broker has blocked. It is kept to learn when the alarm ends. The broker doesn't notice that a
/// blocked connection is closed, so each new one would stay open, with another copy of the same messages.
#[derive(Clone, Default)]
struct Blocked(Arc<Mutex<Option<Arc<Connection>>>>);

/// An open connection to a [`Destination`].
///
/// It waits for the broker's confirms. It rejects the records for which the exchange has no queue, and those that AMQP
/// or the broker can't carry. It waits for a full queue until the timeout. Then it fails if the destination is that
/// queue. For an exchange it rejects the refused records, since each attempt gives the other queues a copy.
pub struct RabbitSink {
    destination: Destination,
    connection: Arc<Connection>,
    publisher: tokio::sync::Mutex<Publisher>,
    /// The context and the place of a declared bridge.
    bridge: Option<(BridgeContext, String)>,
    /// Only a declared bridge gives ids to messages.
    ids: Option<MessageIds>,
}

impl Destination {
    /// Publishes to an exchange. The routing key is the header `amqp-routing-key` of a record, or else its key.
    #[must_use]
    pub fn exchange(broker: Broker, exchange: impl Into<String>) -> Self {
        Self {
            broker,
            exchange: exchange.into(),
            routing_key: None,
            impersonates: false,
            blocked: Blocked::default(),
            full: Arc::default(),
        }
    }

    /// Publishes to a queue, through the default exchange.
    #[must_use]
    pub fn queue(broker: Broker, queue: impl Into<String>) -> Self {
        Self::exchange(broker, "").with_routing_key(queue)
    }

    /// Gives all messages this routing key.
    #[must_use]
    pub fn with_routing_key(self, routing_key: impl Into<String>) -> Self {
        Self { routing_key: Some(routing_key.into()), ..self }
    }

    /// Keeps the property `user_id` of other users, for which the broker's user needs the tag `impersonator`. By
    /// default it becomes the header `tiebeam-user-id`.
    #[must_use]
    pub fn impersonating(self) -> Self {
        Self { impersonates: true, ..self }
    }

    /// Connects to the broker. `move || destination.open()` makes a stage of it with `sink_stage`.
    ///
    /// # Errors
    /// If the broker can't be reached, refuses the login, lacks the destination, or still blocks an earlier sink.
    pub fn open(&self) -> BoxFuture<'static, Result<RabbitSink, BridgeError>> {
        let destination = self.clone();
        Box::pin(async move { destination.open_as("tiebeam sink").await })
    }

    /// Connects for a bridge that reads `topic`.
    pub(crate) async fn open_for(&self, context: &BridgeContext, topic: &str) -> Result<RabbitSink, BridgeError> {
        let sink = self.open_as(&format!("tiebeam bridge {}", context.name)).await?;
        let ids = MessageIds::open(context, topic).await?;
        let place = loops::register(context, topic).await?;
        Ok(RabbitSink { bridge: Some((context.clone(), place)), ids: Some(ids), ..sink })
    }

    async fn open_as(&self, name: &str) -> Result<RabbitSink, BridgeError> {
        {
            let mut blocked = lock(&self.blocked.0);
            blocked.take_if(|connection| !connection.is_blocked());
            if blocked.is_some() {
                tracing::debug!(
                    broker = %self.broker,
                    "broker still blocks the last connection, so no new one is opened"
                );
                return Err(self.alarm());
            }
        }

        let exchange = short_string("exchange", self.exchange.as_bytes())?;
        let connection = Connection::open(&self.broker, name).await?;
        let channel = connection.channel().await?;

        if !exchange.is_empty() {
            let options = ExchangeDeclareOptions { passive: true, ..ExchangeDeclareOptions::default() };
            let find = channel.exchange_declare(exchange.clone(), ExchangeKind::Direct, options, FieldTable::default());
            connection.call("can't find the exchange", find).await?;
        } else if let Some(queue) = &self.routing_key {
            connection.find_queue(&channel, queue).await?;
        }

        let queue = self.routing_key.clone().filter(|_| self.exchange.is_empty());
        let queue = queue.map(|name| OnlyQueue { name, full: Arc::clone(&self.full) });
        let publisher = Publisher::new(exchange, queue).into();
        Ok(RabbitSink {
            destination: self.clone(),
            connection: Arc::new(connection),
            publisher,
            bridge: None,
            ids: None,
        })
    }

    fn alarm(&self) -> BridgeError {
        BridgeError(format!("broker {} blocks publishers; hint: it is low on memory or disk space", self.broker))
    }
}

impl RabbitSink {
    /// Returns `None` for a record that has come from the same exchange with the same routing key.
    fn message(
        &self,
        outbound: &Outbound,
        naming: Option<&Naming<'_>>,
        places: &mut ExchangePlaces,
    ) -> Result<Option<Message>, EncodeError> {
        let Outbound { origin, record } = outbound;
        let Destination { exchange, routing_key, impersonates, .. } = &self.destination;
        let own_key = record.header(ROUTING_KEY).or(record.key.as_ref()).map(Bytes::as_ref);
        let routing_key = routing_key.as_deref().map(str::as_bytes).or(own_key).unwrap_or_default();

        let mut via = None;
        let mut id = None;
        if let Some((context, place)) = &self.bridge {
            let mut passed = Via::of(record);
            if passed.places.contains(&places.get(exchange.as_bytes(), routing_key)) {
                context.progress.skipped(1);
                return Ok(None);
            }
            if let (None, Some(origin), Some(naming)) = (record.header(MESSAGE_ID), origin, naming) {
                let id = id.insert(naming.id_of(origin, record));
                passed = passed.with_id(record, id);
            }
            via = Some(passed.header_after(place));
        }

        // A record that was a message keeps its properties as they were.
        let is_new = record.header(EXCHANGE).is_none();
        let added = [
            (VIA, via.as_deref().map(str::as_bytes)),
            (MESSAGE_ID, id.as_deref().map(str::as_bytes)),
            (DELIVERY_MODE, (is_new && record.header(DELIVERY_MODE).is_none()).then_some(PERSISTENT.as_bytes())),
            (KEY, record.key.as_deref().filter(|key| is_new && *key != routing_key && record.header(KEY).is_none())),
        ];

        let user = self.destination.broker.user().map(str::as_bytes);
        let kept = record.headers.iter().filter(|header| via.is_none() || header.key != VIA).map(|header| {
            let value = header.value.as_deref();
            let is_other_user = header.key == USER_ID && !impersonates && value != user;
            (if is_other_user { OTHER_USER_ID } else { header.key.as_str() }, value)
        });
        let headers = kept.chain(added.into_iter().filter(|(_, value)| value.is_some()));

        let route = Route { key: routing_key, is_exclusive: self.destination.routing_key.is_some() };
        message::to_message(record, headers, route, self.connection.frame_bytes_max()).map(Some)
    }

    async fn write_all(&self, records: &[Outbound]) -> Result<Vec<Rejection>, BridgeError> {
        let naming = match &self.ids {
            Some(ids) => Some(ids.naming().await?),
            None => None,
        };

        let mut messages = VecDeque::with_capacity(records.len());
        let mut rejections = Vec::new();
        let mut places = ExchangePlaces::new(self.destination.broker.to_string());
        for (index, record) in records.iter().enumerate() {
            match self.message(record, naming.as_ref(), &mut places) {
                Ok(message) => messages.extend(message.map(|message| (index, message))),
                Err(error) => rejections.push(Rejection { index, reason: error.to_string() }),
            }
        }

        match self.publisher.lock().await.publish_all(&self.connection, messages).await {
            Ok(more) => rejections.extend(more),
            Err(_) if self.connection.is_blocked() => {
                tracing::debug!(
                    broker = %self.destination.broker,
                    "broker blocks publishers, keeping the connection to see the alarm end"
                );
                *lock(&self.destination.blocked.0) = Some(Arc::clone(&self.connection));
                return Err(self.destination.alarm());
            }
            Err(error) => return Err(error),
        }

        // The default exchange outlives a queue, and returns all of its messages.
        if let Destination { exchange, routing_key: Some(queue), .. } = &self.destination
            && exchange.is_empty()
            && !rejections.is_empty()
        {
            self.connection.find_queue(&self.connection.channel().await?, queue).await?;
        }

        rejections.sort_by_key(|rejection| rejection.index);
        Ok(rejections)
    }
}

impl Sink for RabbitSink {
    fn write<'a>(&'a self, records: &'a [Outbound]) -> BoxFuture<'a, Result<Vec<Rejection>, BridgeError>> {
        Box::pin(self.write_all(records))
    }

    fn broken(&self) -> BoxFuture<'_, BridgeError> {
        Box::pin(self.connection.broken())
    }
}

impl fmt::Debug for RabbitSink {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RabbitSink").field("destination", &self.destination).finish_non_exhaustive()
    }
}

impl fmt::Debug for Blocked {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        lock(&self.0).is_some().fmt(f)
    }
}
