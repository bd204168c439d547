//! Calls of methods, with types and with JSON.

use std::convert::Infallible;
use std::fmt;
use std::marker::PhantomData;
use std::time::Duration;

use futures::future::BoxFuture;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::Value;
use tiebeam_views::durable::quote_large_integers;

use super::DurableActors;
use super::follow::Follow;
use crate::actor::Durable;
use crate::effects::ActorId;
use crate::error::DurableError;
use crate::job::{Input, Origin};
use crate::json::{self, ArgumentWriter};
use crate::limits::{CALL_TIMEOUT, CALL_TIMEOUT_MAX, KEY_BYTES_MAX, NAME_BYTES_MAX, check_length};
use crate::protocol::{Action, Response};

/// The durable actors of the type `A`. Cheap to clone.
pub struct Actors<A> {
    client: DurableActors,
    actor: PhantomData<fn() -> A>,
}

/// The part of a generated handle that is the same for all types.
#[derive(Clone, Debug)]
pub struct ActorRef {
    client: DurableActors,
    actor: ActorId,
}

/// A call of a method that returns `T` or the error `E`. It is sent when it is awaited.
///
/// It is repeated until it has an answer or its timeout has passed, and takes effect at most once. If the future is
/// dropped, it may still take effect.
#[must_use = "a call is sent only when it is awaited"]
pub struct Call<T, E = Infallible> {
    request: Untyped,
    decode_error: fn(&str) -> Result<E, ReplyError>,
    reply: PhantomData<fn() -> T>,
}

/// A call whose arguments, reply and error are JSON.
pub type JsonCall = Call<Value, Value>;

#[derive(Debug)]
struct Untyped {
    to: ActorRef,
    method: String,
    arguments: Result<String, String>,
    origin: Origin,
    idempotency_key: Option<String>,
    timeout: Duration,
}

/// Why a reply or an error doesn't fit the types of the caller.
#[derive(Debug, thiserror::Error)]
enum ReplyError {
    #[error(transparent)]
    Json(serde_json::Error),
    /// The caller's version of the method returns no `Result`.
    #[error("it is the error {json}")]
    UnexpectedError { json: String },
}

impl<A: Durable> Actors<A> {
    /// Returns the handle of the actor with `key`. This sends nothing: every key has an actor.
    pub fn get(&self, key: impl Into<String>) -> A::Ref
    where
        A::Ref: From<ActorRef>,
    {
        ActorRef { client: self.client.clone(), actor: ActorId::new(A::KIND, key) }.into()
    }

    /// Follows the events and notices of the actor with `key`, from the moment at which the result is awaited.
    pub fn follow(&self, key: impl Into<String>) -> Follow<A::Event> {
        Follow::of_actor(self.client.clone(), ActorId::new(A::KIND, key))
    }
}

impl DurableActors {
    /// Returns the actors of the type `A`.
    #[must_use]
    pub fn of<A: Durable>(&self) -> Actors<A> {
        Actors { client: self.clone(), actor: PhantomData }
    }

    /// Calls a method that has opted in with `#[call(http)]`. `arguments` is a JSON object with its arguments by name,
    /// or empty.
    pub fn call(&self, kind: &str, key: &str, method: &str, arguments: &[u8]) -> JsonCall {
        let to = ActorRef { client: self.clone(), actor: ActorId::new(kind, key) };
        Call::new(to, method, checked_arguments(arguments), Origin::Outside, decode_untyped)
    }

    /// Calls any method for code that has the actor's type, and has encoded the arguments. The reply and the error are
    /// JSON.
    #[doc(hidden)]
    pub fn call_encoded(
        &self,
        actor: ActorId,
        (method, arguments): (String, &[u8]),
        idempotency_key: Option<String>,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<String, DurableError<String>>> {
        let to = ActorRef { client: self.clone(), actor };
        let arguments = checked_arguments(arguments);
        Untyped { to, method, arguments, origin: Origin::Typed, idempotency_key, timeout }.send()
    }
}

/// As [`DurableActors::call`], for the bearer of a token that names `caller`.
#[doc(hidden)]
pub fn call_with_token(
    client: &DurableActors,
    actor: ActorId,
    method: &str,
    arguments: &[u8],
    caller: &str,
) -> JsonCall {
    let to = ActorRef { client: client.clone(), actor };
    Call::new(to, method, checked_arguments(arguments), Origin::Token { caller: caller.to_owned() }, decode_untyped)
}

impl ActorRef {
    /// Prepares the call of a method that can't fail.
    pub fn call<T>(&self, method: &str, arguments: ArgumentWriter) -> Call<T> {
        let unexpected = |json: &str| Err(ReplyError::UnexpectedError { json: json.to_owned() });
        Call::new(self.clone(), method, arguments.finish(), Origin::Typed, unexpected)
    }

    /// Prepares the call of a method that returns a `Result`.
    pub fn try_call<T, E: DeserializeOwned>(&self, method: &str, arguments: ArgumentWriter) -> Call<T, E> {
        Call::new(self.clone(), method, arguments.finish(), Origin::Typed, decode)
    }
}

impl<T, E> Call<T, E> {
    fn new(
        to: ActorRef,
        method: &str,
        arguments: Result<String, String>,
        origin: Origin,
        decode_error: fn(&str) -> Result<E, ReplyError>,
    ) -> Self {
        let method = method.to_owned();
        let request = Untyped { to, method, arguments, origin, idempotency_key: None, timeout: CALL_TIMEOUT };
        Self { request, decode_error, reply: PhantomData }
    }

    /// Makes all calls of this actor with this key take effect once, whoever sends them, for 24 hours. The later ones
    /// get the first reply. After a panic the method runs again, since its code may have been repaired.
    pub fn idempotency_key(mut self, key: impl Into<String>) -> Self {
        self.request.idempotency_key = Some(key.into());
        self
    }

    /// Sets how long the call is repeated. Default: 30 s.
    pub const fn timeout(mut self, timeout: Duration) -> Self {
        self.request.timeout = timeout;
        self
    }
}

impl<T: DeserializeOwned + 'static, E: 'static> IntoFuture for Call<T, E> {
    type Output = Result<T, DurableError<E>>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        let decode_reply: fn(&str) -> Result<T, ReplyError> =
            if self.request.origin.is_outside() { decode_untyped } else { decode };
        let response = self.request.send();
        let decode_error = self.decode_error;
        let bad_reply = |error| DurableError::BadReply(json::shortened(format!("the reply can't be read: {error}")));
        Box::pin(async move {
            match response.await {
                Ok(json) => decode_reply(&json).map_err(bad_reply),
                Err(error) => {
                    Err(error.on_refusal(|json| decode_error(&json).map_or_else(bad_reply, DurableError::Refused)))
                }
            }
        })
    }
}

impl JsonCall {
    /// Sends the call, and returns the reply as the actor has written it.
    #[doc(hidden)]
    pub fn text(self) -> BoxFuture<'static, Result<String, DurableError<Value>>> {
        let response = self.request.send();
        let refused = |json: String| match decode_untyped::<Value>(&json) {
            Ok(error) => DurableError::Refused(error),
            Err(unreadable) => DurableError::BadReply(unreadable.to_string()),
        };
        Box::pin(async move { response.await.map_err(|error| error.on_refusal(refused)) })
    }
}

impl Untyped {
    fn send(self) -> BoxFuture<'static, Response> {
        let Self { to: ActorRef { client, actor }, method, arguments, origin, idempotency_key, timeout } = self;
        Box::pin(async move {
            tiebeam_world::consume_budget().await;
            let checked = check_length("the name of a method", &method, NAME_BYTES_MAX).and_then(|()| {
                if let Some(key) = &idempotency_key {
                    check_length("the idempotency key", key, KEY_BYTES_MAX)?;
                }
                if timeout > CALL_TIMEOUT_MAX {
                    return Err(format!("the timeout is {timeout:?}, more than the limit of {CALL_TIMEOUT_MAX:?}"));
                }
                arguments
            });
            let input = Input { method, arguments: checked.map_err(DurableError::Invalid)?, origin };
            client.request_actor(actor, Action::Call(input), idempotency_key, timeout).await
        })
    }
}

/// A caller may ignore fields of a reply, since it stores nothing.
fn decode<T: DeserializeOwned>(json: &str) -> Result<T, ReplyError> {
    serde_json::from_str(json).map_err(ReplyError::Json)
}

/// Reads a [`Value`], which has integers of more than 64 bits as strings.
fn decode_untyped<T: DeserializeOwned>(json: &str) -> Result<T, ReplyError> {
    decode(&quote_large_integers(json))
}

fn checked_arguments(bytes: &[u8]) -> Result<String, String> {
    let text = str::from_utf8(bytes).map_err(|_| "the arguments are not UTF-8".to_owned())?;
    let json = text.trim_start_matches('\u{feff}').trim();
    let json = if matches!(json, "" | "null") { "{}" } else { json };
    json::check_size("the arguments' object", json)?;
    serde_json::from_str::<IgnoredAny>(json).map_err(|error| format!("the arguments are not JSON: {error}"))?;
    let example = r#"the arguments must be an object with their names, such as {"cents": 5}"#;
    if json.starts_with('{') { Ok(json.to_owned()) } else { Err(example.to_owned()) }
}

impl<A> Clone for Actors<A> {
    fn clone(&self) -> Self {
        Self { client: self.client.clone(), actor: PhantomData }
    }
}

impl<A: Durable> fmt::Debug for Actors<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Actors").field(&A::KIND).finish()
    }
}

impl<T, E> fmt::Debug for Call<T, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Untyped { to, method, .. } = &self.request;
        f.debug_struct("Call").field("actor", &to.actor).field("method", method).finish_non_exhaustive()
    }
}
