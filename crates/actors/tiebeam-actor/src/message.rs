//! The kinds of messages in a mailbox, and the table of those that other nodes may send.

use std::any::{Any, TypeId};
use std::cell::Cell;
use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::hash::{BuildHasherDefault, Hasher};
use std::marker::PhantomData;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, RwLock};

use serde::Serialize;
use serde::de::DeserializeOwned;
use tiebeam_wire::codec::DecodeError;
use tiebeam_wire::message::{EncodeError, Format, Schema, remove_shape};
use tiebeam_wire::{NodeId, TraceContext};
use tiebeam_world::{read_lock, write_lock};

use crate::actor::{DeferredReply, Dispatch, ImmediateReply};
use crate::process::{Encoded, EncodedInbox, InboundMessage};
use crate::raw::body::Body;
use crate::raw::envelope::{Envelope, Payload};
use crate::raw::transfer;
use crate::remote::runtime_calls::RESERVED_TAGS_MIN;
use crate::{Actor, CallError, Ctx, Deferred, Handler, ReplyTo};

/// A message that expects a reply.
pub(crate) struct CallMessage<A: Dispatch<M, Mode>, M: Send + 'static, Mode: 'static> {
    pub(crate) message: M,
    pub(crate) reply_to: ReplyTo<A::Answer>,
}

impl<A: Dispatch<M, Mode>, M: Send + 'static, Mode: 'static> Payload<A> for CallMessage<A, M, Mode> {
    #[inline]
    fn handle<'a>(self, actor: &'a mut A, ctx: &'a mut Ctx<A>) -> impl Future<Output = ()> + Send + 'a {
        actor.dispatch(self.message, self.reply_to, ctx)
    }

    fn is_wanted(&mut self) -> bool {
        self.reply_to.is_wanted()
    }

    fn refuse(self, error: CallError) {
        self.reply_to.refuse(error);
    }

    fn name() -> &'static str {
        std::any::type_name::<M>()
    }
}

/// A message that expects no reply.
pub(crate) struct CastMessage<A: Dispatch<M, Mode>, M: Send + 'static, Mode: 'static> {
    message: M,
    to: PhantomData<fn() -> (A, Mode)>,
}

impl<A: Dispatch<M, Mode>, M: Send + 'static, Mode: 'static> CastMessage<A, M, Mode> {
    #[inline]
    pub(crate) const fn new(message: M) -> Self {
        Self { message, to: PhantomData }
    }
}

impl<A: Dispatch<M, Mode>, M: Send + 'static, Mode: 'static> Payload<A> for CastMessage<A, M, Mode> {
    const IS_ALWAYS_WANTED: bool = true;

    #[inline]
    fn handle<'a>(self, actor: &'a mut A, ctx: &'a mut Ctx<A>) -> impl Future<Output = ()> + Send + 'a {
        actor.dispatch_cast(self.message, ctx)
    }

    fn is_wanted(&mut self) -> bool {
        true
    }

    fn refuse(self, _: CallError) {}

    fn name() -> &'static str {
        std::any::type_name::<M>()
    }
}

/// A message that was sent through an alias.
pub(crate) struct AliasMessage<P> {
    pub(crate) message: P,
    pub(crate) active: Arc<AtomicBool>,
}

impl<A: Actor, P: Payload<A>> Payload<A> for AliasMessage<P> {
    fn handle<'a>(self, actor: &'a mut A, ctx: &'a mut Ctx<A>) -> impl Future<Output = ()> + Send + 'a {
        self.message.handle(actor, ctx)
    }

    fn is_wanted(&mut self) -> bool {
        self.active.load(Ordering::Acquire) && self.message.is_wanted()
    }

    fn refuse(self, error: CallError) {
        self.message.refuse(error);
    }

    fn name() -> &'static str {
        P::name()
    }
}

/// A closure that reads or changes an actor's state between two messages.
pub(crate) struct StateAccess<F>(pub(crate) F);

impl<A: Actor, F: FnOnce(&mut A) + Send + 'static> Payload<A> for StateAccess<F> {
    async fn handle<'a>(self, actor: &'a mut A, _: &'a mut Ctx<A>) {
        (self.0)(actor);
    }

    fn is_wanted(&mut self) -> bool {
        true
    }

    fn refuse(self, _: CallError) {}

    fn name() -> &'static str {
        "inspection"
    }
}

/// Decodes a message from another node.
pub(crate) type Decode<A> = fn(&[u8], Schemas, ReplyTo<()>) -> Result<Envelope<A>, DecodeError>;

/// A message from another node. The receiver decodes it in its own turn, so that decoding doesn't block the lane.
pub(crate) struct EncodedMessage<A: Actor> {
    pub(crate) entry: &'static Entry<A>,
    pub(crate) from: NodeId,
    pub(crate) body: Body,
    pub(crate) reply_to: ReplyTo<()>,
    /// The span that sent the message, if its request is traced.
    pub(crate) trace: Option<Box<TraceContext>>,
}

/// Lists the messages that an actor accepts from other nodes, each with a permanent tag.
///
/// As in `MessageTable::new().call::<Reserve>(1).cast::<Note>(2).call_deferred::<Audit>(3)`. Tags are part of the wire
/// format, so never reuse a tag for another type.
///
/// A message and its reply may gain fields with a default, and optional arguments at their end. After any other change,
/// give the message a new tag: it is refused with [`CallError::Incompatible`] by nodes that have the former types.
pub struct MessageTable<A: Actor> {
    by_tag: BTreeMap<u32, Entry<A>>,
    by_type: TypeIdMap<u32>,
    /// Set if the actor takes the messages of all other tags as [`Encoded`].
    others: Option<(Entry<A>, EncodedInbox)>,
}

/// Describes one message type. Its functions are type-erased, so that local calls don't require serde.
pub(crate) struct Entry<A: Actor> {
    pub(crate) tag: u32,
    pub(crate) name: &'static str,
    pub(crate) schemas: Schemas,
    pub(crate) decode: Decode<A>,
    encode: Encode,
    /// Decodes the reply.
    pub(crate) decode_reply: DecodeReply,
}

/// The schemas of a message and of its reply.
#[derive(Clone, Copy)]
pub(crate) struct Schemas {
    pub(crate) message: Schema,
    pub(crate) reply: Schema,
}

/// Encodes messages of one type, whatever actor receives them.
#[derive(Clone, Copy)]
pub(crate) struct Encoder {
    pub(crate) tag: u32,
    pub(crate) schema: Schema,
    name: &'static str,
    encode: Encode,
}

impl<A: Actor> Entry<A> {
    pub(crate) const fn encoder(&self) -> Encoder {
        Encoder { tag: self.tag, schema: self.schemas.message, name: self.name, encode: self.encode }
    }
}

impl Encoder {
    /// Encodes the message, or logs why that is impossible.
    #[inline]
    pub(crate) fn encode(&self, format: Format, message: &dyn Any) -> Option<Vec<u8>> {
        let encoded = (self.encode)(self.schema, format, message)?;
        encoded
            .inspect_err(|error| tracing::warn!(name = self.name, %error, "could not send a message to another node"))
            .ok()
    }
}

/// Encodes a message. Returns `None` if it has another type.
type Encode = fn(Schema, Format, &dyn Any) -> Option<Result<Vec<u8>, EncodeError>>;
pub(crate) type DecodeReply = fn(Schema, &[u8]) -> Result<Box<dyn Any + Send>, DecodeError>;

impl<A: Actor> MessageTable<A> {
    /// Creates an empty table: the actor accepts no messages from other nodes.
    #[must_use]
    pub fn new() -> Self {
        Self { by_tag: BTreeMap::new(), by_type: TypeIdMap::default(), others: None }
    }

    /// Adds messages of type `M`, which the actor's [`Handler`] handles, under `tag`. They can be called and cast.
    ///
    /// # Panics
    /// If the table already contains the tag or the type, or if the tag is one of the last sixteen, which are reserved
    /// for the runtime.
    #[must_use]
    pub fn call<M>(self, tag: u32) -> Self
    where
        A: Handler<M>,
        M: Serialize + DeserializeOwned + Send + 'static,
        A::Reply: Serialize + DeserializeOwned,
    {
        self.add::<M, ImmediateReply>(tag)
    }

    /// Adds messages of type `M`, which the actor's [`Deferred`] handles, under `tag`.
    ///
    /// # Panics
    /// As [`MessageTable::call`].
    #[must_use]
    pub fn call_deferred<M>(self, tag: u32) -> Self
    where
        A: Deferred<M>,
        M: Serialize + DeserializeOwned + Send + 'static,
        A::Reply: Serialize + DeserializeOwned,
    {
        self.add::<M, DeferredReply>(tag)
    }

    /// Adds messages of type `M` without a reply under `tag`.
    ///
    /// # Panics
    /// As [`MessageTable::call`].
    #[must_use]
    pub fn cast<M>(self, tag: u32) -> Self
    where
        A: Handler<M, Reply = ()>,
        M: Serialize + DeserializeOwned + Send + 'static,
    {
        self.add::<M, ImmediateReply>(tag)
    }

    /// Turns off the comparison of types for the messages added so far, and always encodes them by position. For a
    /// protocol that stays compatible by other means, for example by adding variants only at the end of its enums.
    #[must_use]
    pub fn unchecked(mut self) -> Self {
        for entry in self.by_tag.values_mut() {
            entry.schemas = Schemas { message: Schema::STABLE, reply: Schema::STABLE };
        }
        self
    }

    /// Returns the tag and the plain encoding of a message for actors of type `A`. Returns `None` if their table doesn't
    /// contain the type. For code that sends one message to many actors.
    #[must_use]
    pub fn encode<M: Send + 'static>(message: &M) -> Option<(u32, Vec<u8>)> {
        Self::encode_as(Format::Plain, message)
    }

    /// Encodes like [`MessageTable::encode`], in the format that [`System::format_for`](crate::System::format_for)
    /// returns for the receivers. Also returns `None` if that format can't represent the message.
    #[must_use]
    #[doc(hidden)]
    pub fn encode_as<M: Send + 'static>(format: Format, message: &M) -> Option<(u32, Vec<u8>)> {
        let encoder = table_of::<A>().entry_of::<M>()?.encoder();
        Some((encoder.tag, encoder.encode(format, message)?))
    }

    /// Decodes the reply of an actor of type `A` to a message of type `M`. Returns `None` if the actor's table doesn't
    /// contain `M`, or if the bytes are invalid.
    #[must_use]
    pub fn decode_answer<M, Mode>(answer: &[u8]) -> Option<A::Answer>
    where
        A: Dispatch<M, Mode>,
        M: Send + 'static,
        Mode: 'static,
    {
        let entry = table_of::<A>().entry_of::<M>()?;
        (entry.decode_reply)(entry.schemas.reply, answer).ok()?.downcast().ok().map(|answer| *answer)
    }

    fn add<M, Mode>(mut self, tag: u32) -> Self
    where
        A: Dispatch<M, Mode>,
        M: Serialize + DeserializeOwned + Send + 'static,
        Mode: 'static,
        A::Answer: Serialize + DeserializeOwned,
    {
        let name = std::any::type_name::<M>();
        assert!(
            tag < RESERVED_TAGS_MIN,
            "tag {tag} of {name} is reserved: the runtime uses all tags from {RESERVED_TAGS_MIN} on"
        );

        let reply = schema_of::<A::Answer>();
        let entry = Entry {
            tag,
            name,
            schemas: Schemas { message: schema_of::<M>().with_reply(reply), reply },
            decode: decode::<A, M, Mode>,
            encode: |schema, format, message| message.downcast_ref::<M>().map(|message| schema.encode(format, message)),
            decode_reply: |schema, body| Ok(Box::new(schema.decode_whole::<A::Answer>(body)?)),
        };

        let previous = self.by_tag.insert(tag, entry);
        assert!(previous.is_none(), "tag {tag} of {name} is already in the table of {}", std::any::type_name::<A>());
        let previous = self.by_type.insert(TypeId::of::<M>(), tag);
        assert!(previous.is_none(), "message {name} is already in the table of {}", std::any::type_name::<A>());
        self
    }

    /// Lets the actor take the messages of all other tags as they are encoded.
    pub(crate) fn with_others(self, inbox: EncodedInbox) -> Self
    where
        A: Deferred<Encoded, Reply = Vec<u8>>,
    {
        let entry = Entry {
            tag: 0,
            name: std::any::type_name::<Encoded>(),
            schemas: Schemas { message: Schema::STABLE, reply: Schema::STABLE },
            decode: |bytes, _, reply_to| {
                let (tag, body) = bytes.split_first_chunk().ok_or(DecodeError::Empty)?;
                let message = Encoded { tag: u32::from_le_bytes(*tag), body: body.to_vec() };
                Ok(Envelope::message(CallMessage::<A, _, DeferredReply> { message, reply_to: reply_to.encoded() }))
            },
            encode: |_, _, _| None,
            decode_reply: |_, _| Err(DecodeError::OtherType),
        };
        Self { others: Some((entry, inbox)), ..self }
    }

    /// Returns the entry for a tag that has none of its own. It stands for many tags, so the body then begins with the tag.
    #[cold]
    pub(crate) fn entry_of_others(&self, message: &mut InboundMessage) -> Option<&Entry<A>> {
        let (entry, _) = self.others.as_ref().filter(|_| message.tag < RESERVED_TAGS_MIN)?;
        // Such an actor may have been built before there were shapes.
        remove_shape(&mut message.body);
        message.body = [&message.tag.to_le_bytes(), &*message.body].concat().into();
        Some(entry)
    }

    pub(crate) fn encoded_inbox(&self) -> Option<&EncodedInbox> {
        self.others.as_ref().map(|(_, inbox)| inbox)
    }

    pub(crate) fn entry(&self, tag: u32) -> Option<&Entry<A>> {
        self.by_tag.get(&tag)
    }

    pub(crate) fn entry_of<M: 'static>(&self) -> Option<&Entry<A>> {
        self.by_tag.get(self.by_type.get(&TypeId::of::<M>())?)
    }
}

impl<A: Actor> Default for MessageTable<A> {
    fn default() -> Self {
        Self::new()
    }
}

impl<A: Actor> fmt::Debug for MessageTable<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.by_tag.iter().map(|(tag, entry)| (tag, entry.name))).finish()
    }
}

/// A map from types to values.
type TypeIdMap<T> = HashMap<TypeId, T, BuildHasherDefault<TypeIdHasher>>;

/// Uses a `TypeId` as its own hash, since it already is one. Each message to or from another node needs a lookup.
#[derive(Default)]
struct TypeIdHasher(u64);

impl Hasher for TypeIdHasher {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write_u64(&mut self, hash: u64) {
        self.0 ^= hash;
    }

    /// In case a future `TypeId` is hashed differently.
    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.0 = self.0.rotate_left(8) ^ u64::from(*byte);
        }
    }
}

type AnyTable = &'static (dyn Any + Send + Sync);

/// Returns the table of `A`. Each table is created once and never dropped; their number is bounded by the number of
/// actor types.
#[inline]
pub(crate) fn table_of<A: Actor>() -> &'static MessageTable<A> {
    thread_local! {
        /// The table that this thread used last. One process often handles many messages in a row.
        static LAST: Cell<Option<(TypeId, AnyTable)>> = const { Cell::new(None) };
    }
    let id = TypeId::of::<A>();
    let table = match LAST.get() {
        Some((last, table)) if last == id => table,
        _ => {
            let table = find_table::<A>(id);
            LAST.set(Some((id, table)));
            table
        }
    };
    table.downcast_ref().expect("a table is stored under the id of its actor type")
}

fn find_table<A: Actor>(id: TypeId) -> AnyTable {
    static TABLES: RwLock<Option<TypeIdMap<AnyTable>>> = RwLock::new(None);
    let known = read_lock(&TABLES).as_ref().and_then(|tables| tables.get(&id).copied());
    known.unwrap_or_else(|| {
        // Created without the lock, because `A::table` is user code and may panic.
        let table = Box::new(A::table());
        let mut tables = write_lock(&TABLES);
        *tables.get_or_insert_default().entry(id).or_insert_with(|| Box::leak(table))
    })
}

/// Returns the schema of a message or a reply.
pub(crate) fn schema_of<T: DeserializeOwned + 'static>() -> Schema {
    // Addresses decode only within a transfer, so the fingerprint would depend on who asks first.
    transfer::leave(Schema::of::<T>)
}

fn decode<A, M, Mode>(body: &[u8], schemas: Schemas, reply_to: ReplyTo<()>) -> Result<Envelope<A>, DecodeError>
where
    A: Dispatch<M, Mode>,
    M: Serialize + DeserializeOwned + Send + 'static,
    Mode: 'static,
    A::Answer: Serialize,
{
    match schemas.message.decode_whole::<M>(body) {
        Ok(message) => {
            let reply_to = reply_to.with_encoding::<A::Answer>(schemas.reply, Format::of(body));
            Ok(Envelope::message(CallMessage::<A, M, Mode> { message, reply_to }))
        }
        Err(error) => {
            reply_to.refuse(CallError::Incompatible);
            Err(error)
        }
    }
}
