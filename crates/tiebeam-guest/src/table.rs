use std::any::TypeId;
use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::fmt;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;
use tiebeam_wire::message::{Format, Schema};

use crate::actor::run;
use crate::event::EventError;
use crate::reply::{Form, schema_of};
use crate::{Ctx, Deferred, Handler, ReplyTo};

/// The reply; `None` if it comes later. An error means that no handler has run.
pub(crate) type Handled = Result<Option<Vec<u8>>, EventError>;

/// Lists the messages of an actor, each with its tag and its name. `#[actor]` makes it.
pub struct MessageTable<A>(Vec<Entry<A>>);

pub(crate) struct Entry<A> {
    pub(crate) tag: u32,
    name: &'static str,
    message: TypeId,
    /// The schemas of the message and of its reply, once they are needed.
    schemas: OnceCell<(Schema, Schema)>,
    find_schemas: fn() -> (Schema, Schema),
    handle: Handle<A>,
}

/// Takes a message and the number of its call.
type Handle<A> = fn(&Entry<A>, &mut A, (Form, &[u8]), u64) -> Handled;

impl<A> MessageTable<A> {
    /// Creates an empty table.
    #[must_use]
    pub const fn new() -> Self {
        Self(Vec::new())
    }

    /// Adds a message of a [`Handler`].
    #[must_use]
    pub fn call<M: Serialize + DeserializeOwned + 'static>(self, tag: u32) -> Self
    where
        A: Handler<M>,
    {
        self.add::<M, A::Reply>(tag, |entry, actor, (form, body), _| {
            let reply = run(actor.handle(entry.decode(form, body)?, &mut Ctx::new()));
            Ok(Some(form.encode(|| entry.schemas().1, &reply)))
        })
    }

    /// Adds a message without a reply.
    #[must_use]
    pub fn cast<M: Serialize + DeserializeOwned + 'static>(self, tag: u32) -> Self
    where
        A: Handler<M, Reply = ()>,
    {
        self.call::<M>(tag)
    }

    /// Adds a message of a [`Deferred`].
    #[must_use]
    pub fn call_deferred<M: Serialize + DeserializeOwned + 'static>(self, tag: u32) -> Self
    where
        A: Deferred<M>,
    {
        self.add::<M, A::Reply>(tag, |entry, actor, (form, body), call| {
            run(actor.handle_call(entry.decode(form, body)?, ReplyTo::new(call, form), &mut Ctx::new()));
            Ok(None)
        })
    }

    /// Sets the name that the last message has in JSON.
    #[must_use]
    pub fn named(mut self, name: &'static str) -> Self {
        if let Some(entry) = self.0.last_mut() {
            entry.name = name;
        }
        self
    }

    fn add<M: DeserializeOwned + 'static, R: DeserializeOwned>(mut self, tag: u32, handle: Handle<A>) -> Self {
        let find_schemas = || (schema_of::<M>().with_reply(schema_of::<R>()), schema_of::<R>());
        self.0.push(Entry {
            tag,
            name: "",
            message: TypeId::of::<M>(),
            schemas: OnceCell::new(),
            find_schemas,
            handle,
        });
        self
    }

    pub(crate) fn entry_of<M: 'static>(&self) -> Option<&Entry<A>> {
        self.0.iter().find(|entry| entry.message == TypeId::of::<M>())
    }

    pub(crate) fn handle(&self, actor: &mut A, tag: u32, body: &[u8], call: u64) -> Handled {
        let entry = self.0.iter().find(|entry| entry.tag == tag).ok_or(EventError::UnknownTag { tag })?;
        let form = if Format::of(body) == Format::Checked { Form::Checked } else { Form::Plain };
        (entry.handle)(entry, actor, (form, body), call)
    }

    /// Handles `"name"`, or an object whose one key is the name.
    pub(crate) fn handle_json(&self, actor: &mut A, json: &[u8], call: u64) -> Handled {
        let fields: BTreeMap<String, &RawValue> = match serde_json::from_slice(json) {
            Ok(name) => [(name, RawValue::NULL)].into(),
            Err(_) => serde_json::from_slice(json).unwrap_or_default(),
        };

        let only = fields.first_key_value().filter(|_| fields.len() == 1);
        let found = only.and_then(|(name, json)| Some((self.0.iter().find(|entry| entry.name == name)?, json.get())));
        let Some((entry, arguments)) = found else {
            let names: Vec<_> = self.0.iter().map(|entry| entry.name).collect();
            return Err(EventError::UnknownMethod { methods: names.join(", ") });
        };
        (entry.handle)(entry, actor, (Form::Json, arguments.as_bytes()), call)
    }
}

impl<A> Entry<A> {
    pub(crate) fn schemas(&self) -> (Schema, Schema) {
        *self.schemas.get_or_init(self.find_schemas)
    }

    fn decode<M: Serialize + DeserializeOwned>(&self, form: Form, body: &[u8]) -> Result<M, EventError> {
        let misfit = |cause: Box<dyn std::error::Error>| EventError::Arguments { name: self.name, cause };
        match form {
            Form::Json => serde_json::from_slice(body).map_err(|error| misfit(Box::new(error))),
            Form::Plain | Form::Checked => {
                let (schema, _) = self.schemas();
                schema.decode_whole(body).map_err(|error| misfit(Box::new(error)))
            }
        }
    }
}

impl<A> Default for MessageTable<A> {
    fn default() -> Self {
        Self::new()
    }
}

impl<A> fmt::Debug for MessageTable<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.0.iter().map(|entry| (entry.tag, entry.name))).finish()
    }
}
