use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use serde::Serialize;
use tiebeam_wire::NodeId;
use tiebeam_wire::message::{EncodeError, Format, Schema};
use tiebeam_world::lock;

use crate::process::{Process, RemoteCaller};
use crate::raw::{current, oneshot};
use crate::signal::{FailCall, Signal};
use crate::{CallError, System};

/// Sends the reply to a call. It can be stored, moved to a task, and used after the handler has returned.
///
/// Dropping it without a reply fails the call: with [`CallError::Exit`] if the actor has ended, otherwise with
/// [`CallError::Unanswered`]. For a cast, `send` does nothing.
pub struct ReplyTo<R: Send + 'static> {
    /// Only [`ReplyTo::take_shared`] needs the lock.
    path: Mutex<ReplyPath<R>>,
    /// The process that must reply. `None` until this value leaves the handler: before that, it is the running process.
    callee: Option<Arc<dyn Process>>,
}

enum ReplyPath<R> {
    None,
    Local(oneshot::Sender<Result<R, CallError>>),
    Remote(Box<RemoteReply<R>>),
}

impl<R> ReplyPath<R> {
    /// Returns whether the caller waits, or the message is a cast.
    #[inline]
    fn is_wanted(&self) -> bool {
        match self {
            Self::None => true,
            // A caller on this node closes its end when its timeout expires.
            Self::Local(caller) => !caller.is_closed(),
            Self::Remote(remote) => tiebeam_world::now() <= remote.caller.deadline,
        }
    }
}

/// The path of a reply that is sent as bytes.
struct RemoteReply<R> {
    system: System,
    caller: RemoteCaller,
    schema: Schema,
    format: Format,
    encode: Encode<R>,
}

impl<R> RemoteReply<R> {
    fn send(self, reply: &R) {
        let encoded = (self.encode)(self.schema, self.format, reply).map_err(|error| {
            tracing::warn!(reply = std::any::type_name::<R>(), %error, "could not send a reply to another node");
            CallError::Unanswered
        });
        self.system.answer(self.caller, encoded.map(Into::into));
    }
}

/// Encodes a reply for another node.
type Encode<R> = fn(Schema, Format, &R) -> Result<Vec<u8>, EncodeError>;

impl<R: Send + 'static> ReplyTo<R> {
    /// Sends the reply. If the caller no longer waits, the reply is discarded.
    #[inline]
    pub fn send(mut self, reply: R) {
        match self.take_path() {
            ReplyPath::None => {}
            ReplyPath::Local(caller) => caller.send(Ok(reply)),
            ReplyPath::Remote(remote) => remote.send(&reply),
        }
    }

    /// Returns whether a caller still waits. Always `false` for a cast.
    #[must_use]
    pub fn is_awaited(&self) -> bool {
        let path = self.lock_path();
        !matches!(*path, ReplyPath::None) && path.is_wanted()
    }

    /// Creates a path that leads to the returned future, for a message that carries its own reply path, or for a test
    /// of a [`Deferred`](crate::Deferred) handler. The future fails with [`CallError::Unanswered`] if no reply comes.
    #[must_use = "the reply is lost if the future is dropped"]
    pub fn channel() -> (Self, impl Future<Output = Result<R, CallError>> + Send) {
        let (caller, reply) = oneshot::channel();
        (Self::local(caller), async move { reply.await.unwrap_or(Err(CallError::Unanswered)) })
    }

    /// Returns the caller's node, if the call came in encoded form.
    pub(crate) fn remote_node(&self) -> Option<NodeId> {
        match &*self.lock_path() {
            ReplyPath::Remote(remote) => Some(remote.caller.caller.node),
            ReplyPath::None | ReplyPath::Local(_) => None,
        }
    }

    /// Takes the path out of a shared value, which then has no receiver. `None` if it already had none.
    pub(crate) fn take_shared(&self) -> Option<Self> {
        let path = std::mem::replace(&mut *self.lock_path(), ReplyPath::None);
        let has_no_caller = matches!(path, ReplyPath::None);
        (!has_no_caller).then(|| Self { path: Mutex::new(path), callee: self.callee.clone() })
    }

    #[inline]
    fn path_mut(&mut self) -> &mut ReplyPath<R> {
        self.path.get_mut().unwrap_or_else(PoisonError::into_inner)
    }

    #[inline]
    fn take_path(&mut self) -> ReplyPath<R> {
        std::mem::replace(self.path_mut(), ReplyPath::None)
    }

    fn lock_path(&self) -> MutexGuard<'_, ReplyPath<R>> {
        lock(&self.path)
    }

    pub(crate) const fn without_caller() -> Self {
        Self { path: Mutex::new(ReplyPath::None), callee: None }
    }

    pub(crate) const fn local(caller: oneshot::Sender<Result<R, CallError>>) -> Self {
        Self { path: Mutex::new(ReplyPath::Local(caller)), callee: None }
    }

    /// Records the process that must reply, so that this value can leave the process's own code.
    pub(crate) fn with_callee(mut self, callee: Arc<dyn Process>) -> Self {
        if !matches!(self.path_mut(), ReplyPath::None) {
            self.callee = Some(callee);
        }
        self
    }

    /// Fails the call. Callers rely on what each error says about whether the message was handled.
    #[doc(hidden)]
    pub fn refuse(mut self, error: CallError) {
        match self.take_path() {
            ReplyPath::None => {}
            ReplyPath::Local(caller) => caller.send(Err(error)),
            ReplyPath::Remote(remote) => remote.system.answer(remote.caller, Err(error)),
        }
    }

    /// Returns whether the message is still worth handling. Takes no lock.
    #[inline]
    pub(crate) fn is_wanted(&mut self) -> bool {
        self.path_mut().is_wanted()
    }
}

/// A caller on another node, before the type of the reply is known.
impl ReplyTo<()> {
    pub(crate) fn remote(system: &System, caller: Option<RemoteCaller>) -> Self {
        let path = caller.map_or(ReplyPath::None, |caller| {
            let system = system.clone();
            let schema = Schema::STABLE;
            let format = Format::Plain;
            ReplyPath::Remote(Box::new(RemoteReply {
                system,
                caller,
                schema,
                format,
                encode: |_, _, ()| Ok(Vec::new()),
            }))
        });
        Self { path: Mutex::new(path), callee: None }
    }

    /// Returns the caller.
    pub(crate) fn into_remote(mut self) -> Option<RemoteCaller> {
        match self.take_path() {
            ReplyPath::Remote(remote) => Some(remote.caller),
            ReplyPath::None | ReplyPath::Local(_) => None,
        }
    }

    pub(crate) fn with_encoding<R: Serialize + Send + 'static>(self, schema: Schema, format: Format) -> ReplyTo<R> {
        self.with_encoder(schema, format, Schema::encode::<R>)
    }

    /// Returns the path of a reply that its sender encodes.
    pub(crate) fn encoded(self) -> ReplyTo<Vec<u8>> {
        self.with_encoder(Schema::STABLE, Format::Plain, |_, _, reply| Ok(reply.clone()))
    }

    fn with_encoder<R: Send + 'static>(mut self, schema: Schema, format: Format, encode: Encode<R>) -> ReplyTo<R> {
        let path = match self.take_path() {
            ReplyPath::Remote(remote) => {
                let RemoteReply { system, caller, .. } = *remote;
                ReplyPath::Remote(Box::new(RemoteReply { system, caller, schema, format, encode }))
            }
            ReplyPath::None | ReplyPath::Local(_) => ReplyPath::None,
        };
        ReplyTo { path: Mutex::new(path), callee: None }
    }
}

impl<R: Send + 'static> Drop for ReplyTo<R> {
    #[inline]
    fn drop(&mut self) {
        if !matches!(self.path_mut(), ReplyPath::None) {
            self.fail_unanswered();
        }
    }
}

impl<R: Send + 'static> ReplyTo<R> {
    #[cold]
    fn fail_unanswered(&mut self) {
        let refuse: FailCall = match self.take_path() {
            ReplyPath::None => return,
            ReplyPath::Local(caller) if caller.is_closed() => return,
            ReplyPath::Local(caller) => Box::new(move |error| caller.send(Err(error))),
            // The message was not handled because its deadline has passed. The caller may not have noticed that yet.
            ReplyPath::Remote(remote) if tiebeam_world::now() > remote.caller.deadline => {
                return remote.system.answer(remote.caller, Err(CallError::Timeout));
            }
            ReplyPath::Remote(remote) => Box::new(move |error| remote.system.answer(remote.caller, Err(error))),
        };
        match self.callee.take() {
            Some(callee) => report_unanswered(Some(&*callee), refuse),
            None => current::with(|callee| report_unanswered(callee, refuse)),
        }
    }
}

/// Reports to the caller that no reply will come.
///
/// Only the process itself knows whether it dropped the reply by mistake or because it is ending. So the report goes to
/// the process as a signal, and an ending process answers with its exit reason. If the process has already ended, its
/// reason is known.
fn report_unanswered(callee: Option<&dyn Process>, refuse: FailCall) {
    let Some(callee) = callee else { return refuse(CallError::NoProc) };
    if let Err(Signal::Unanswered(refuse)) = callee.signal(Signal::Unanswered(refuse)) {
        refuse(callee.exit_reason().map_or(CallError::NoProc, |reason| CallError::Exit(reason.clone())));
    }
}

impl<R: Send + 'static> fmt::Debug for ReplyTo<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let path = match &*self.lock_path() {
            ReplyPath::None => "nobody",
            ReplyPath::Local(_) => "local",
            ReplyPath::Remote(..) => "remote",
        };
        f.debug_struct("ReplyTo").field("caller", &path).finish()
    }
}
