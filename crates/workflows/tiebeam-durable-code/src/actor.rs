//! The trait that `#[durable]` implements, and the items that its code needs.

use std::marker::PhantomData;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::json::{self, Rejection};
use crate::tx::{Envelope, Tx};

/// The state of a durable actor. The attribute `#[tiebeam::durable]` implements this trait.
///
/// An actor that has stored nothing has the default state.
pub trait Durable: Default + Serialize + DeserializeOwned + 'static {
    /// The name under which the actors are stored.
    const KIND: &'static str;

    /// The version of the state.
    const VERSION: u32;

    /// The type of its events; [`NoEvent`] if it has none.
    type Event: Serialize + DeserializeOwned;

    /// The handle through which one actor is called.
    type Ref;

    /// The handle through which a method sends a message or sets a timer.
    type Sender<'a>: From<Envelope<'a>>;

    #[doc(hidden)]
    const METHODS: &'static [Method];

    #[doc(hidden)]
    const EVENTS_TOPIC: Option<&'static str>;

    /// The method with `#[fold]`.
    #[doc(hidden)]
    const FOLD: Option<fn(&mut Self, Self::Event)>;

    /// The function `migrate`.
    #[doc(hidden)]
    const MIGRATE: Option<Migrate<Self>>;

    /// Calls one of [`Self::METHODS`], and returns its reply.
    #[doc(hidden)]
    fn handle(&mut self, tx: &mut Tx<Self>, method: &str, arguments: &str) -> Result<String, Rejection>;
}

/// Makes the state from that of an earlier version.
#[doc(hidden)]
pub type Migrate<A> = fn(u32, serde_json::Value) -> Result<A, String>;

/// The event of an actor that has neither `emits` nor a method with `#[fold]`. No value of this type exists.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub enum NoEvent {}

/// A method that can be called.
#[derive(Clone, Copy, Debug)]
pub struct Method {
    /// The name by which calls, messages and timers select the method.
    pub name: &'static str,
    /// Whether it can change nothing.
    pub is_read: bool,
    /// The description for callers without the Rust type, if they may use the method.
    pub http: Option<Signature<&'static str>>,
}

/// Describes a method for other languages. The order of fields is part of the wire format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Signature<T> {
    /// The doc comment of the method.
    pub docs: T,
    /// The JSON Schema of the object with its arguments.
    pub arguments: T,
    /// The JSON Schema of its reply.
    pub reply: T,
}

/// A method with `#[call(http)]`, as a host lists it. The order of fields is part of the wire format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(clippy::exhaustive_structs, reason = "its fields are a wire format")]
pub struct HttpMethod {
    /// The kind of the actors that have the method.
    pub kind: String,
    /// The last segment of the method's URL.
    pub name: String,
    /// The types that the method takes and returns.
    pub signature: Signature<String>,
}

/// Encodes the reply of a method that can't fail.
pub fn reply<T: Serialize>(value: T) -> Result<String, Rejection> {
    json::encode("the reply", &value).map_err(Rejection::Failed)
}

/// Encodes the reply of a method that returns a `Result`.
pub fn try_reply<T: Serialize, E: Serialize>(result: Result<T, E>) -> Result<String, Rejection> {
    result.map_or_else(|error| Err(Rejection::Refused(reply(error)?)), reply)
}

/// Names the parts of a `Result`, also through an alias.
pub trait Fallible {
    /// The type of a success.
    type Value;
    /// The type of an error.
    type Error;
}

impl<T, E> Fallible for Result<T, E> {
    type Value = T;
    type Error = E;
}

/// Finds a `Result` behind an alias with another name, whose error would otherwise be committed as a success. An
/// inherent constant hides that of [`NotResult`].
#[derive(Debug)]
pub struct IsResult<T>(PhantomData<T>);

impl<T, E> IsResult<Result<T, E>> {
    /// The answer for a `Result`.
    pub const VALUE: bool = true;
}

/// See [`IsResult`].
pub trait NotResult {
    /// The answer for all other types.
    const VALUE: bool = false;
}

impl<T> NotResult for IsResult<T> {}
