use std::future::Future;

use crate::raw::actor_cell::Initialize;
use crate::raw::envelope::{Envelope, Payload};
use crate::raw::oneshot::{Sender, channel};
use crate::{Actor, Addr, CallError, Ctx, ExitReason, Starter};

/// The encoded state of an actor, from which another actor can start, possibly one with newer code.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExportedState {
    /// The version of the format, from [`CodeChange::VERSION`].
    pub version: u32,
    /// The state, in a format that only the actor's type knows.
    pub state: Vec<u8>,
}

/// An actor whose state can be transferred to newer code, as with OTP's `code_change`. Native code can't be replaced in
/// a running process, so a new actor starts with the state of the old one.
pub trait CodeChange: Actor {
    /// The version of the format that [`export`](CodeChange::export) writes.
    const VERSION: u32;

    /// Encodes the state.
    fn export(&self) -> Vec<u8>;

    /// Creates an actor from a state that this version or an earlier one exported. Runs instead of [`Actor::init`].
    ///
    /// # Errors
    /// The reason why the actor can't start, as for [`Actor::init`].
    fn import(
        exported: ExportedState,
        args: Self::Args,
        ctx: &mut Ctx<Self>,
    ) -> impl Future<Output = Result<Self, ExitReason>> + Send;
}

impl<A: CodeChange> Addr<A> {
    /// Encodes the actor's state between two messages. To prevent later changes, call
    /// [`System::suspend`](crate::System::suspend) first.
    ///
    /// # Errors
    /// As [`Addr::with_state`].
    pub async fn export(&self) -> Result<ExportedState, CallError> {
        self.with_state(|actor| ExportedState { version: A::VERSION, state: actor.export() }).await
    }

    /// Lets the actor handle the messages that wait now, encodes its state, and stops it with [`ExitReason::Shutdown`].
    /// It handles nothing after the export. Works only on the actor's own node, and doesn't wait for the end.
    ///
    /// # Errors
    /// [`CallError::NoProc`] if the actor ends before the export, or is on another node.
    pub async fn export_and_stop(&self) -> Result<ExportedState, CallError> {
        tiebeam_world::consume_budget().await;
        let cell = self.local_cell().ok_or(CallError::NoProc)?;
        let (sender, exported) = channel();
        cell.credits.take_beyond_limit()?;
        cell.push(Envelope::message(ExportAndStop(sender))).map_err(|_| CallError::NoProc)?;
        exported.await.ok_or(CallError::NoProc)
    }
}

struct ExportAndStop(Sender<ExportedState>);

impl<A: CodeChange> Payload<A> for ExportAndStop {
    async fn handle<'a>(self, actor: &'a mut A, ctx: &'a mut Ctx<A>) {
        self.0.send(ExportedState { version: A::VERSION, state: actor.export() });
        ctx.stop(ExitReason::Shutdown);
    }

    fn is_wanted(&mut self) -> bool {
        true
    }

    fn refuse(self, _: CallError) {}

    fn name() -> &'static str {
        "export"
    }
}

impl Starter {
    /// Starts an actor from an exported state. Otherwise works as [`Starter::spawn`].
    ///
    /// # Errors
    /// As [`Starter::spawn`].
    pub async fn import<A: CodeChange>(self, exported: ExportedState, args: A::Args) -> Result<Addr<A>, ExitReason> {
        self.spawn_with(Import(exported, args)).await
    }
}

struct Import<A: Actor>(ExportedState, A::Args);

impl<A: CodeChange> Initialize<A> for Import<A> {
    fn initialize(self, ctx: &mut Ctx<A>) -> impl Future<Output = Result<A, ExitReason>> + Send {
        A::import(self.0, self.1, ctx)
    }
}
