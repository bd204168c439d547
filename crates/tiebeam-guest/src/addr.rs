use std::fmt;
use std::future::{Ready, ready};
use std::marker::PhantomData;
use std::time::Duration;

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use tiebeam_wire::message::{Format, Schema};

use crate::node::{Request, timeout_ms};
use crate::reply::IS_PROBING;
use crate::{Actor, CallError, Dispatch, Pid};

/// How long a call waits for its reply by default.
pub const CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// Addresses one actor on any node, in a module or native. `A` needs only the same tags and types of messages.
pub struct Addr<A> {
    pid: Pid,
    actor: PhantomData<fn() -> A>,
}

/// Calls an actor when it is awaited.
#[derive(Debug)]
pub struct Call<'a, A, M, Mode> {
    to: &'a Addr<A>,
    message: M,
    timeout: Duration,
    mode: PhantomData<Mode>,
}

/// Sends a message when it is awaited, and waits while the mailbox is full. A cast to an actor that has ended is dropped.
#[derive(Debug)]
pub struct Cast<'a, A, M, Mode> {
    to: &'a Addr<A>,
    message: M,
    mode: PhantomData<Mode>,
}

impl<A> Addr<A> {
    /// Returns the address of `pid` as an `A`. If it has other messages, calls fail with [`CallError::Incompatible`].
    #[must_use]
    pub const fn new(pid: Pid) -> Self {
        Self { pid, actor: PhantomData }
    }

    /// Returns the actor's pid.
    #[must_use]
    pub const fn pid(&self) -> Pid {
        self.pid
    }
}

impl<A: Actor> Addr<A> {
    /// Prepares a call.
    #[must_use = "a call does nothing until it is awaited"]
    pub const fn call<M, Mode>(&self, message: M) -> Call<'_, A, M, Mode>
    where
        A: Dispatch<M, Mode>,
    {
        Call { to: self, message, timeout: CALL_TIMEOUT, mode: PhantomData }
    }

    /// Prepares a message that expects no reply.
    #[must_use = "a cast does nothing until it is awaited"]
    pub const fn cast<M, Mode>(&self, message: M) -> Cast<'_, A, M, Mode>
    where
        A: Dispatch<M, Mode>,
    {
        Cast { to: self, message, mode: PhantomData }
    }

    /// Sends a message without waiting.
    ///
    /// # Errors
    /// [`CallError::Overloaded`] if the mailbox is full, and [`CallError::NoProc`].
    pub fn try_cast<M: Serialize + 'static, Mode>(&self, message: M) -> Result<(), CallError>
    where
        A: Dispatch<M, Mode>,
    {
        let (tag, body, _) = Self::encode(&message)?;
        Request::Cast { to: self.pid, tag, wait: false }.try_ask(&body).map(drop)
    }

    /// Returns the tag, the bytes, and the schema of the reply.
    fn encode<M: Serialize + 'static>(message: &M) -> Result<(u32, Vec<u8>, Schema), CallError> {
        let table = A::table();
        let entry = table.entry_of::<M>().ok_or(CallError::Incompatible)?;
        let (schema, reply) = entry.schemas();
        let body = schema.encode(Format::Checked, message).inspect_err(|error| crate::log!("tiebeam: {error}"));
        Ok((entry.tag, body.map_err(|_| CallError::Incompatible)?, reply))
    }
}

impl<A, M, Mode> Call<'_, A, M, Mode> {
    /// Waits at most `timeout` for the reply.
    #[must_use = "a call does nothing until it is awaited"]
    pub fn timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }
}

impl<A: Dispatch<M, Mode>, M: Serialize + 'static, Mode> IntoFuture for Call<'_, A, M, Mode> {
    type Output = Result<A::Answer, CallError>;
    type IntoFuture = Ready<Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        ready(Addr::<A>::encode(&self.message).and_then(|(tag, body, schema)| {
            let reply = Request::Call { to: self.to.pid, tag, timeout_ms: timeout_ms(self.timeout) }.try_ask(&body)?;
            schema.decode_whole(&reply).map_err(|_| CallError::Unanswered)
        }))
    }
}

impl<A: Dispatch<M, Mode>, M: Serialize + 'static, Mode> IntoFuture for Cast<'_, A, M, Mode> {
    type Output = ();
    type IntoFuture = Ready<()>;

    fn into_future(self) -> Ready<()> {
        if let Ok((tag, body, _)) = Addr::<A>::encode(&self.message) {
            let _ = Request::Cast { to: self.to.pid, tag, wait: true }.send(&body);
        }
        ready(())
    }
}

impl<A> Serialize for Addr<A> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.pid.serialize(serializer)
    }
}

impl<'de, A> Deserialize<'de> for Addr<A> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let pid = Pid::deserialize(deserializer)?;
        if IS_PROBING.get() { Err(serde::de::Error::custom("a sample is no address")) } else { Ok(Self::new(pid)) }
    }
}

impl<A> Clone for Addr<A> {
    fn clone(&self) -> Self {
        Self::new(self.pid)
    }
}

impl<A> PartialEq for Addr<A> {
    fn eq(&self, other: &Self) -> bool {
        self.pid == other.pid
    }
}

impl<A> Eq for Addr<A> {}

impl<A> fmt::Debug for Addr<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Addr({})", self.pid)
    }
}
