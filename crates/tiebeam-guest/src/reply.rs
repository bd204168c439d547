use std::cell::Cell;
use std::fmt;
use std::marker::PhantomData;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use tiebeam_wire::message::{Format, Schema};

use crate::node::Request;
use crate::state::IS_MIGRATING;

thread_local! {
    /// Whether the structure of a type is being examined. Native addresses can't be decoded then, and fingerprints agree
    /// only if those here can't either.
    pub(crate) static IS_PROBING: Cell<bool> = const { Cell::new(false) };
}

pub(crate) fn schema_of<T: DeserializeOwned>() -> Schema {
    IS_PROBING.set(true);
    let schema = Schema::of::<T>();
    IS_PROBING.set(false);
    schema
}

/// The form in which a caller has sent its message, and expects the reply.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) enum Form {
    Plain,
    Checked,
    Json,
}

impl Form {
    pub(crate) fn encode<R: Serialize>(self, schema: impl FnOnce() -> Schema, reply: &R) -> Vec<u8> {
        let encoded = match self {
            Self::Json => serde_json::to_vec(reply).map_err(|error| error.to_string()),
            Self::Plain => schema().encode(Format::Plain, reply).map_err(|error| error.to_string()),
            Self::Checked => schema().encode(Format::Checked, reply).map_err(|error| error.to_string()),
        };
        // The handler has run, so a refusal would mislead the caller.
        encoded.unwrap_or_else(|error| panic!("a reply can't be encoded: {error}"))
    }
}

/// Sends the reply to a call, also after the handler has returned. Dropping it fails the call.
///
/// It can be part of the actor's state, and so survives upgrades. It can't be part of a message.
pub struct ReplyTo<R> {
    call: u64,
    form: Form,
    reply: PhantomData<fn(R)>,
}

impl<R> ReplyTo<R> {
    pub(crate) const fn new(call: u64, form: Form) -> Self {
        Self { call, form, reply: PhantomData }
    }

    /// Sends the reply. If the caller no longer waits, it is discarded.
    pub fn send(self, reply: R)
    where
        R: Serialize + DeserializeOwned,
    {
        let _ = Request::Reply(self.call).send(&self.form.encode(schema_of::<R>, &reply));
        std::mem::forget(self);
    }
}

impl<R> Drop for ReplyTo<R> {
    fn drop(&mut self) {
        Request::DropReply(self.call).tell();
    }
}

const ONLY_IN_STATE: &str = "a ReplyTo belongs to its actor, and can't be part of a message";

impl<R> Serialize for ReplyTo<R> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if IS_MIGRATING.get() {
            (self.call, self.form).serialize(serializer)
        } else {
            Err(serde::ser::Error::custom(ONLY_IN_STATE))
        }
    }
}

impl<'de, R> Deserialize<'de> for ReplyTo<R> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if !IS_MIGRATING.get() {
            return Err(serde::de::Error::custom(ONLY_IN_STATE));
        }
        Deserialize::deserialize(deserializer).map(|(call, form)| Self::new(call, form))
    }
}

impl<R> fmt::Debug for ReplyTo<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReplyTo").field("call", &self.call).finish_non_exhaustive()
    }
}
