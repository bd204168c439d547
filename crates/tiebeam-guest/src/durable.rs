//! Durable actors, whose state the cluster stores with each call. Their kinds must be in `module.allow.durable`.

use std::convert::Infallible;
use std::future::{Ready, ready};
use std::marker::PhantomData;
use std::time::Duration;

use serde::de::DeserializeOwned;
pub use tiebeam_durable_code::actor::{Durable, NoEvent};
pub use tiebeam_durable_code::effects::{ActorId, Effects, Message, Publication, Timer, WorkflowSignal, WorkflowStart};
pub use tiebeam_durable_code::error::DurableError;
pub use tiebeam_durable_code::limits;
pub use tiebeam_durable_code::runner::DurableCode;
pub use tiebeam_durable_code::tx::{SignalName, Tx, WorkflowName};

use self::__private::{ActorRef, ArgumentWriter};
use crate::node::{ClusterRequest, Request, parse, timeout_ms};

/// Returns the handle through which a plain actor calls a durable one: `durable::get::<Account>("ada").credit(5).await`.
pub fn get<A: Durable<Ref: From<ActorRef>>>(key: impl Into<String>) -> A::Ref {
    ActorRef(ActorId::new(A::KIND, key)).into()
}

/// A call of a method that returns `T` or the error `E`. It is repeated until its timeout, and takes effect at most once.
#[derive(Debug)]
#[must_use = "a call is sent only when it is awaited"]
pub struct Call<T, E = Infallible> {
    to: ActorId,
    method: String,
    arguments: Result<String, String>,
    idempotency_key: Option<String>,
    timeout: Duration,
    read_error: fn(&str) -> Option<E>,
    reply: PhantomData<fn() -> T>,
}

impl<T, E> Call<T, E> {
    fn new(to: &ActorRef, method: &str, arguments: ArgumentWriter, read_error: fn(&str) -> Option<E>) -> Self {
        Self {
            to: to.0.clone(),
            method: method.to_owned(),
            arguments: arguments.finish(),
            idempotency_key: None,
            timeout: limits::CALL_TIMEOUT,
            read_error,
            reply: PhantomData,
        }
    }

    /// Makes all calls of this actor with this key take effect once, for 24 hours.
    pub fn idempotency_key(self, key: impl Into<String>) -> Self {
        Self { idempotency_key: Some(key.into()), ..self }
    }

    /// Sets how long the call is repeated. Default: 30 s.
    pub fn timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }
}

impl<T: DeserializeOwned, E> IntoFuture for Call<T, E> {
    type Output = Result<T, DurableError<E>>;
    type IntoFuture = Ready<Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        let Self { to, method, .. } = &self;
        let timeout_ms = timeout_ms(self.timeout);
        let kind = &*to.kind;
        let key = &*to.key;
        let idempotency_key = self.idempotency_key.as_deref();
        let request = Request::Cluster(ClusterRequest::CallDurable { kind, key, method, idempotency_key, timeout_ms });

        let bad_reply = |what| DurableError::BadReply(format!("the reply can't be read: {what}"));
        let refusal = |json: String| (self.read_error)(&json).map_or_else(|| bad_reply(json), DurableError::Refused);
        ready(match self.arguments.as_ref().map(|arguments| request.send(arguments.as_bytes())) {
            Ok(Ok(reply)) => serde_json::from_slice(&reply).map_err(|error| bad_reply(error.to_string())),
            // The node's own refusal is only a text.
            Ok(Err(error)) => {
                let error = serde_json::from_slice(&error).unwrap_or_else(|_| DurableError::Invalid(parse(&error)));
                Err(error.on_refusal(refusal))
            }
            Err(reason) => Err(DurableError::Invalid(reason.clone())),
        })
    }
}

/// The items that generated code uses.
#[doc(hidden)]
pub mod __private {
    pub use serde_json::Value;
    pub use tiebeam_durable_code::actor::{Fallible, IsResult, Method, NotResult, Signature, reply, try_reply};
    pub use tiebeam_durable_code::json::{ArgumentReader, ArgumentWriter, Rejection};
    pub use tiebeam_durable_code::tx::Envelope;

    use super::{ActorId, Call, DeserializeOwned};

    #[derive(Clone, Debug)]
    pub struct ActorRef(pub(super) ActorId);

    impl ActorRef {
        pub fn call<T>(&self, method: &str, arguments: ArgumentWriter) -> Call<T> {
            Call::new(self, method, arguments, |_| None)
        }

        pub fn try_call<T, E: DeserializeOwned>(&self, method: &str, arguments: ArgumentWriter) -> Call<T, E> {
            Call::new(self, method, arguments, |json| serde_json::from_str(json).ok())
        }
    }
}
