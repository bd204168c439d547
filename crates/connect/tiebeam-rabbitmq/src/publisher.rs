//! Publishes many messages at a time, and finds out what has become of each.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::TryFutureExt;
use futures::future::maybe_done;
use lapin::message::BasicReturnMessage;
use lapin::options::{BasicPublishOptions, ConfirmSelectOptions};
use lapin::protocol::{AMQPErrorKind, AMQPSoftError};
use lapin::types::ShortString;
use lapin::{Channel, Confirmation, ErrorKind};
use tiebeam_bridge::{BridgeError, Rejection};
use tiebeam_world::lock;

use crate::connection::{Connection, failed};
use crate::message::Message;
use crate::refusals::{FullQueue, Refusals};

/// The pause between two looks at a full queue.
const FULL_PAUSE: Duration = Duration::from_millis(100);

/// The size up to which every broker is expected to take a body.
const USUAL_BODY_BYTES: usize = 64 * 1024;

/// A message with the index of its record.
pub(crate) type Numbered = (usize, Message);

/// The only queue that gets the messages. Unlike those behind an exchange, it can be watched without publishing.
pub(crate) struct OnlyQueue {
    pub(crate) name: String,
    /// Is set from a refusal until the queue takes a message. It outlives a connection.
    pub(crate) full: Arc<Mutex<Option<FullQueue>>>,
}

/// Publishes to one exchange.
pub(crate) struct Publisher {
    exchange: ShortString,
    queue: Option<OnlyQueue>,
    /// `None` after an error or a cancelled call, whose confirms and returns could be taken for those of later ones.
    channel: Option<Channel>,
    /// The largest body that the broker has taken. It doesn't tell its limit, and closes the channel at a larger one.
    /// So a larger one is sent alone, and no other message has to be repeated.
    body_bytes_taken: usize,
}

enum Outcome {
    /// There is a confirmation for each message, in order.
    Confirmed(Vec<Confirmation>),
    /// The broker has closed the channel because of one of the messages. It may have those before it.
    Invalid(String),
}

impl Publisher {
    pub(crate) const fn new(exchange: ShortString, queue: Option<OnlyQueue>) -> Self {
        Self { exchange, queue, channel: None, body_bytes_taken: USUAL_BODY_BYTES }
    }

    /// Returns when the broker has confirmed each message, will never take it, or has refused it too often.
    pub(crate) async fn publish_all(
        &mut self,
        connection: &Connection,
        mut waiting: VecDeque<Numbered>,
    ) -> Result<Vec<Rejection>, BridgeError> {
        let broker = &connection.broker;
        let mut rejections = Vec::new();
        let mut count_max = usize::MAX;
        let mut progress_at = tiebeam_world::now();
        let mut refusals = Refusals::default();

        while !waiting.is_empty() {
            while self.is_still_full(connection).await? {
                if tiebeam_world::now().since(progress_at) >= broker.timeout {
                    return Err(self.full(connection));
                }
                tiebeam_world::sleep(FULL_PAUSE).await;
            }

            let usual =
                waiting.iter().take(count_max).take_while(|(_, message)| message.body.len() <= self.body_bytes_taken);
            let sent: Vec<_> = waiting.drain(..usual.count().max(1)).collect();
            let count = sent.len();

            let again = match self.publish(connection, &sent).await? {
                Outcome::Invalid(reason) if count == 1 => {
                    rejections.push(Rejection { index: sent[0].0, reason });
                    Vec::new()
                }
                Outcome::Invalid(_) => {
                    tracing::debug!(%broker, count, "broker refuses one of the messages, looking for it");
                    sent
                }
                Outcome::Confirmed(confirmations) => {
                    let refused = settle(sent, confirmations, &mut rejections)?;
                    if refused.len() < count {
                        self.set_full(None);
                    }
                    if !refused.is_empty() && !self.note_if_full(connection).await? {
                        let exchange = self.exchange.as_str();
                        let indexes: Vec<usize> = refused.iter().map(|(index, _)| *index).collect();
                        let Some(pause) = refusals.count(indexes, broker.timeout) else {
                            tracing::debug!(%broker, exchange, "messages were refused too often, rejecting them");
                            waiting.extend(refused);
                            self.reject_refused(&mut waiting, &refusals, &mut rejections);
                            count_max = usize::MAX;
                            continue;
                        };
                        tracing::debug!(%broker, exchange, ?pause, "a queue has refused messages, retrying");
                        tiebeam_world::sleep(pause).await;
                    }
                    refused
                }
            };

            if again.len() < count {
                progress_at = tiebeam_world::now();
            }
            // Begins again with one message, and doubles their number while the broker takes them.
            count_max = if again.is_empty() { count_max.saturating_mul(2) } else { 1 };
            for message in again.into_iter().rev() {
                waiting.push_front(message);
            }
        }
        Ok(rejections)
    }

    /// Gives up all messages that were refused. Attempts for each in turn would hold up the other queues for hours.
    fn reject_refused(&self, waiting: &mut VecDeque<Numbered>, refusals: &Refusals, rejections: &mut Vec<Rejection>) {
        for (index, message) in waiting.iter().filter(|(index, _)| refusals.contains(*index)) {
            let reason = format!(
                "a queue behind exchange {:?} refuses routing key {:?}, and other queues may have the message; hint: it \
                 is full, or has lost its leader",
                self.exchange.as_str(),
                message.routing_key.as_str()
            );
            rejections.push(Rejection { index: *index, reason });
        }
        waiting.retain(|(index, _)| !refusals.contains(*index));
    }

    /// Notes the length of the only queue after a refusal. Returns whether it has messages whose departure makes room.
    async fn note_if_full(&mut self, connection: &Connection) -> Result<bool, BridgeError> {
        let length = self.queue_length(connection).await?;
        if length == 0 {
            self.set_full(None);
            return Ok(false);
        }

        let queue = self.queue.as_ref().map(|queue| queue.name.as_str());
        tracing::debug!(
            broker = %connection.broker,
            queue,
            length,
            "queue seems full, waiting for its length to change"
        );
        self.set_full(Some(FullQueue::after_refusal(self.full_queue(), length, tiebeam_world::now())));
        Ok(true)
    }

    async fn is_still_full(&mut self, connection: &Connection) -> Result<bool, BridgeError> {
        match self.full_queue() {
            Some(full) if !full.is_probe_due(tiebeam_world::now()) => {
                Ok(self.queue_length(connection).await? == full.length)
            }
            _ => Ok(false),
        }
    }

    fn full_queue(&self) -> Option<FullQueue> {
        self.queue.as_ref().and_then(|queue| *lock(&queue.full))
    }

    fn set_full(&self, full: Option<FullQueue>) {
        if let Some(queue) = &self.queue {
            *lock(&queue.full) = full;
        }
    }

    /// Returns the number of ready messages in the only queue; 0 if there may be several queues.
    async fn queue_length(&mut self, connection: &Connection) -> Result<u32, BridgeError> {
        let Some(name) = self.queue.as_ref().map(|queue| queue.name.clone()) else { return Ok(0) };
        let channel = self.take_channel(connection).await?;
        let length = connection.find_queue(&channel, &name).await?.message_count();
        self.channel = Some(channel);
        Ok(length)
    }

    async fn take_channel(&mut self, connection: &Connection) -> Result<Channel, BridgeError> {
        if let Some(channel) = self.channel.take() {
            return Ok(channel);
        }
        let channel = connection.channel().await?;
        connection.call("can't publish", channel.confirm_select(ConfirmSelectOptions::default())).await?;
        Ok(channel)
    }

    async fn publish(&mut self, connection: &Connection, messages: &[Numbered]) -> Result<Outcome, BridgeError> {
        let channel = self.take_channel(connection).await?;
        let answers = connection.call("can't publish", async { Ok(self.send(&channel, messages).await) }).await?;

        let mut errors = answers.iter().filter_map(|answer| answer.as_ref().err());
        // Messages that were sent after the channel had closed have an error that doesn't say why.
        if let Some(error) = errors.clone().find(|error| error.is_amqp_error()).or_else(|| errors.next()) {
            return match error.kind() {
                ErrorKind::ProtocolError(refusal)
                    if *refusal.kind() == AMQPErrorKind::Soft(AMQPSoftError::PRECONDITIONFAILED) =>
                {
                    Ok(Outcome::Invalid(format!("broker refuses the message: {}", refusal.get_message())))
                }
                _ => Err(failed(&connection.broker, "can't publish", error)),
            };
        }

        self.channel = Some(channel);
        self.body_bytes_taken =
            messages.iter().map(|(_, message)| message.body.len()).fold(self.body_bytes_taken, usize::max);
        Ok(Outcome::Confirmed(answers.into_iter().flatten().collect()))
    }

    async fn send(&self, channel: &Channel, messages: &[Numbered]) -> Vec<lapin::Result<Confirmation>> {
        let options = BasicPublishOptions { mandatory: true, immediate: false };
        let mut in_flight = Vec::with_capacity(messages.len());
        for (_, Message { routing_key, properties, body }) in messages {
            let exchange = self.exchange.clone();
            let routing_key = routing_key.clone();
            let written = channel.basic_publish(exchange, routing_key, options, body, properties.clone());
            let mut confirmed = Box::pin(maybe_done(written.try_flatten()));
            // The first poll queues the frames, and so fixes their order.
            let _ = futures::poll!(&mut confirmed);
            in_flight.push(confirmed);
        }

        let mut answers = Vec::with_capacity(messages.len());
        for mut confirmed in in_flight {
            confirmed.as_mut().await;
            answers.extend(confirmed.as_mut().take_output());
        }
        answers
    }

    fn full(&self, connection: &Connection) -> BridgeError {
        let broker = &connection.broker;
        BridgeError(format!(
            "broker {broker}: queue {:?} has refused messages for {:?}; hint: it is full, and the bridge continues when \
             its length changes",
            self.queue.as_ref().map_or("", |queue| queue.name.as_str()),
            broker.timeout
        ))
    }
}

/// Adds the returned messages to `rejections`, and returns those that a queue can't take now.
fn settle(
    sent: Vec<Numbered>,
    confirmations: Vec<Confirmation>,
    rejections: &mut Vec<Rejection>,
) -> Result<Vec<Numbered>, BridgeError> {
    let mut taken = VecDeque::new();
    let mut refused = Vec::new();
    let mut returns = Vec::new();
    for (message, confirmation) in sent.into_iter().zip(confirmations) {
        if confirmation.is_ack() {
            taken.push_back(message);
        } else {
            refused.push(message);
        }
        returns.extend(confirmation.take_message());
    }

    // A return doesn't say which message it is, and the client attaches it to whichever confirmation comes next.
    for returned in returns {
        let unknown = || BridgeError("the broker has returned a message that was not sent".to_owned());
        let (index, message) =
            find(&taken, &returned).and_then(|position| taken.remove(position)).ok_or_else(unknown)?;
        let exchange = returned.exchange.as_str();
        let routing_key = message.routing_key.as_str();
        let reason = format!("exchange {exchange:?} has no queue for routing key {routing_key:?}");
        rejections.push(Rejection { index, reason: format!("{reason}: {}", returned.reply_text) });
    }
    Ok(refused)
}

/// Equal messages have equal routes, so any of them will do. A broker may add and remove headers.
fn find(sent: &VecDeque<Numbered>, returned: &BasicReturnMessage) -> Option<usize> {
    let mut similar = sent.iter().map(|(_, message)| message).enumerate().filter(|(_, message)| {
        message.routing_key == returned.routing_key
            && message.properties.message_id() == returned.properties.message_id()
            && message.body == returned.data
    });
    let equal = similar.clone().find(|(_, message)| message.properties == returned.properties);
    equal.or_else(|| similar.next()).map(|(position, _)| position)
}
