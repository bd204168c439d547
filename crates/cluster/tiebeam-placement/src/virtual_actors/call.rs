//! Sends messages to virtual actors: finds their host, and retries while no actor has received the message.

use std::fmt;
use std::future::IntoFuture;
use std::marker::PhantomData;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use tiebeam_actor::message_types::{describe_for, note_mismatch};
use tiebeam_actor::{Actor, CallError, Dispatch, MessageTable};
use tiebeam_registry::replicated::NAME_BYTES_MAX;
use tiebeam_wire::message::Format;
use tiebeam_wire::{Instant, NodeId};
use tiebeam_world::lock;
use tokio::sync::oneshot;

use super::gateway::{Deliver, Gateway, Mode, Refusal};
use super::host::IncomingMessage;
use super::ring::shard_of;
use super::{VirtualError, VirtualRef};

/// The first delay before a message is sent again that no host accepted. It doubles with each attempt.
const RETRY_DELAY_MIN: Duration = Duration::from_millis(2);
/// The delay at which the doubling ends.
const RETRY_DELAY_MAX: Duration = Duration::from_millis(100);

/// A call to a virtual actor, made when this is awaited. It returns the response or a [`VirtualError`].
///
/// Dropping the future abandons the response. The actor may still handle the message.
pub struct VirtualCall<'a, A: Actor, M, Mode> {
    to: &'a VirtualRef<A>,
    message: M,
    timeout: Duration,
    mode: PhantomData<fn() -> Mode>,
}

/// A message without a response, sent when this is awaited. The future completes when the message is in the actor's
/// mailbox.
///
/// If the future is dropped earlier, the message may still be delivered.
pub struct VirtualCast<'a, A: Actor, M, Mode> {
    to: &'a VirtualRef<A>,
    message: M,
    timeout: Duration,
    mode: PhantomData<fn() -> Mode>,
}

impl<'a, A: Actor, M, Mode> VirtualCall<'a, A, M, Mode> {
    pub(super) const fn new(to: &'a VirtualRef<A>, message: M, timeout: Duration) -> Self {
        Self { to, message, timeout, mode: PhantomData }
    }

    /// Sets the timeout for finding a host and getting the response.
    #[must_use = "a call does nothing until it is awaited"]
    pub fn timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }
}

impl<'a, A: Actor, M, Mode> VirtualCast<'a, A, M, Mode> {
    pub(super) const fn new(to: &'a VirtualRef<A>, message: M, timeout: Duration) -> Self {
        Self { to, message, timeout, mode: PhantomData }
    }

    /// Sets the timeout.
    #[must_use = "a cast does nothing until it is awaited"]
    pub fn timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }
}

impl<'a, A, M, Of> IntoFuture for VirtualCall<'a, A, M, Of>
where
    A: Dispatch<M, Of>,
    M: Send + 'static,
    Of: 'static,
{
    type Output = Result<A::Answer, VirtualError>;
    type IntoFuture = BoxFuture<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        let to = self.to;
        let encode = encoder::<A, M>(self.message);
        let timeout = self.timeout;
        async move {
            let (host, answer) = to.send(Mode::Call, encode, timeout).await?;
            MessageTable::<A>::decode_answer::<M, Of>(&answer).ok_or_else(|| {
                tracing::warn!(
                    kind = to.kind,
                    reply = std::any::type_name::<A::Answer>(),
                    "could not decode a response"
                );
                note_mismatch(to.node.system(), std::any::type_name::<A::Answer>(), host);
                // Not `Incompatible`, which promises that the handler didn't run.
                VirtualError::Unanswered
            })
        }
        .boxed()
    }
}

impl<'a, A, M, Of> IntoFuture for VirtualCast<'a, A, M, Of>
where
    A: Dispatch<M, Of>,
    M: Send + 'static,
    Of: 'static,
{
    type Output = Result<(), VirtualError>;
    type IntoFuture = BoxFuture<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        let to = self.to;
        let encode = encoder::<A, M>(self.message);
        let timeout = self.timeout;
        async move { to.send(Mode::Cast, encode, timeout).await.map(drop) }.boxed()
    }
}

impl<A: Actor> VirtualRef<A> {
    async fn send(&self, mode: Mode, encode: Encode, timeout: Duration) -> Result<Answer, VirtualError> {
        let sent = self.send_to_host(mode, encode, timeout).await;
        // Not at the start, where a yield would let later messages overtake this one.
        tiebeam_world::consume_budget().await;
        sent
    }

    /// Sends a message to the actor's host, and repeats that while no host accepts it.
    async fn send_to_host(&self, mode: Mode, mut encode: Encode, timeout: Duration) -> Result<Answer, VirtualError> {
        let (tag, checked) = encode(Format::Checked).ok_or(VirtualError::Incompatible)?;
        let size = self.key.len();
        if size > NAME_BYTES_MAX {
            return Err(VirtualError::KeyTooLong { size, limit: NAME_BYTES_MAX });
        }
        if self.node.voters().now().nodes.is_empty() {
            return Err(VirtualError::NoVoters);
        }

        let until = tiebeam_world::now() + timeout;
        let checked = Bytes::from(checked);
        let shard = shard_of(&self.key);
        let owner_key = (self.kind, shard);
        let hosts = self.node.virtual_actors();
        let mut owner_hint = lock(&hosts.last_owners).get(&owner_key).copied();
        let mut pause = RETRY_DELAY_MIN;

        loop {
            let ring = hosts.ring(&*self.node, self.kind);
            let hinted_owner = owner_hint.take().filter(|node| ring.gateway(*node).is_some());
            let host = hinted_owner.or_else(|| ring.owner(self.kind, shard)).ok_or(VirtualError::NoHost(self.kind))?;
            if tiebeam_world::now() >= until {
                tracing::debug!(kind = self.kind, shard, %host, "giving up: no host has taken the message in time");
                return Err(VirtualError::NotTaken);
            }

            let mut body = match self.node.system().format_for([host]) {
                Format::Checked => checked.clone(),
                Format::Plain => encode(Format::Plain).ok_or(VirtualError::Incompatible)?.1.into(),
            };
            let sent = match ring.gateway(host).filter(|_| host != self.node.me().node) {
                Some(gateway) => {
                    describe_for(self.node.system(), &[host], &mut body);
                    let deliver = Deliver {
                        kind: self.kind.to_owned(),
                        key: self.key.clone(),
                        mode,
                        tag,
                        body,
                        timeout_ms: millis(until),
                    };
                    let gateway = self.node.system().addr::<Gateway>(gateway);
                    gateway.call(deliver).timeout(until.since(tiebeam_world::now())).await
                }
                None => self.send_local(mode, tag, body, until).await,
            };

            match self.classify(sent, host)? {
                Attempt::Answered(answer) => {
                    lock(&hosts.last_owners).insert(owner_key, host);
                    return Ok((host, answer));
                }
                Attempt::Elsewhere(node) => {
                    tracing::debug!(
                        kind = self.kind,
                        shard,
                        %host,
                        hint = ?node,
                        ?pause,
                        "host doesn't have the shard, retrying"
                    );

                    lock(&hosts.last_owners).remove(&owner_key);
                    owner_hint = node;
                }
            }

            tiebeam_world::sleep(pause / 2 + jitter(pause / 2)).await;
            pause = (pause * 2).min(RETRY_DELAY_MAX);
        }
    }

    /// Distinguishes final results from those after which the message is sent again.
    fn classify(&self, sent: Result<Result<Bytes, Refusal>, CallError>, host: NodeId) -> Result<Attempt, VirtualError> {
        match sent {
            Ok(Ok(answer)) => Ok(Attempt::Answered(answer)),
            Ok(Err(Refusal::Moved(node))) => Ok(Attempt::Elsewhere(node)),
            // The message wasn't handled, or the gateway belongs to an earlier incarnation.
            Ok(Err(Refusal::NoKind | Refusal::Call(CallError::NoProc))) | Err(CallError::NoProc) => {
                Ok(Attempt::Elsewhere(None))
            }
            Ok(Err(Refusal::Overloaded)) => Err(VirtualError::Overloaded),
            Ok(Err(Refusal::Start(reason))) => Err(VirtualError::Start(reason)),
            Ok(Err(Refusal::Call(error))) | Err(error) => Err(VirtualError::from_call(error, host)),
        }
    }

    async fn send_local(
        &self,
        mode: Mode,
        tag: u32,
        body: Bytes,
        until: Instant,
    ) -> Result<Result<Bytes, Refusal>, CallError> {
        let (answer, answered) = oneshot::channel();
        // The caller may have stopped waiting.
        let answer = Box::new(move |result| drop(answer.send(result)));
        super::host::deliver(
            &self.node,
            self.kind,
            &self.key,
            IncomingMessage { from: self.node.me().node, mode, tag, body, deadline: until, answer },
        );
        let left = until.since(tiebeam_world::now());
        match tiebeam_world::timeout(left, answered).await {
            Ok(Ok(result)) => Ok(result),
            Ok(Err(_)) => Err(CallError::Unanswered),
            Err(_) => Err(CallError::Timeout),
        }
    }
}

/// Returns the tag and the bytes of a message. The format depends on the host, which may change between attempts.
type Encode = Box<dyn FnMut(Format) -> Option<(u32, Vec<u8>)> + Send>;

fn encoder<A: Actor, M: Send + 'static>(message: M) -> Encode {
    Box::new(move |format| MessageTable::<A>::encode_as(format, &message))
}

/// The node that has answered, and its encoded reply.
type Answer = (NodeId, Bytes);

enum Attempt {
    Answered(Bytes),
    /// Nothing was done. Contains the node that runs the actor, if it is known.
    Elsewhere(Option<NodeId>),
}

fn millis(until: Instant) -> u32 {
    u32::try_from(until.since(tiebeam_world::now()).as_millis()).unwrap_or(u32::MAX)
}

/// Returns a random duration below `limit`, so that refused callers don't retry together.
fn jitter(limit: Duration) -> Duration {
    let nanos = u64::try_from(limit.as_nanos()).unwrap_or(u64::MAX).max(1);
    Duration::from_nanos(tiebeam_world::random() % nanos)
}

impl<A: Actor, M, Mode> fmt::Debug for VirtualCall<'_, A, M, Mode> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let message = std::any::type_name::<M>();
        f.debug_struct("VirtualCall").field("to", &self.to).field("message", &message).finish_non_exhaustive()
    }
}

impl<A: Actor, M, Mode> fmt::Debug for VirtualCast<'_, A, M, Mode> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let message = std::any::type_name::<M>();
        f.debug_struct("VirtualCast").field("to", &self.to).field("message", &message).finish_non_exhaustive()
    }
}
