//! Turns the error of an actor's `init` into the reason of its exit.

use std::error::Error;

use tiebeam_actor::ExitReason;

use crate::actors::ActorError;

/// An error that `init` may return. The compiler infers `Bounds`, which only keeps the implementations from overlapping.
#[diagnostic::on_unimplemented(message = "`init` can't fail with `{Self}`, which is not an error")]
pub trait InitError<Bounds> {
    /// Returns an [`ExitReason`] as it is, also from an [`ActorError`], and any other error as text with its causes.
    fn into_reason(self) -> ExitReason;
}

impl InitError<()> for Box<dyn Error> {
    fn into_reason(self) -> ExitReason {
        if let Some(ActorError::Exit(reason)) = self.downcast_ref() {
            return reason.clone();
        }
        self.downcast().map_or_else(|other| ExitReason::Other(tiebeam_world::error_chain(&*other)), |reason| *reason)
    }
}

impl<E: Into<Box<dyn Error + Send + Sync>>> InitError<Box<dyn Send>> for E {
    fn into_reason(self) -> ExitReason {
        let error: Box<dyn Error + Send + Sync> = self.into();
        InitError::<()>::into_reason(error as Box<dyn Error>)
    }
}
