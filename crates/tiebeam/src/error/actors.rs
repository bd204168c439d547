//! The error of actors.

use tiebeam_actor::event_manager::HandlerError;
use tiebeam_actor::pool::PoolError;
use tiebeam_actor::registry::RegistryError;
use tiebeam_actor::task::TaskError;
use tiebeam_actor::{CallError, ChildError, ExitReason, ParsePidError, RegisterError, SpawnError};
use tiebeam_ports::PortError;

use super::advice::{Advice, ask};
use super::area::area_error;

area_error! {
    /// Any error of actors, supervisors, pools, tasks and ports. `?` converts each of them into it.
    pub enum ActorError {
        /// A call got no reply.
        Call(error: CallError) => ask!(error),
        /// An actor didn't start, or has ended.
        Exit(_: ExitReason) => Advice::UNKNOWN,
        /// Another node didn't spawn an actor.
        Spawn(error: SpawnError) => Advice {
            is_retryable: error.is_retryable(),
            may_have_been_done: matches!(error, SpawnError::NoConnection(_)),
        },
        /// A supervisor didn't start, stop or remove a child.
        Child(error: ChildError) => of_child(error),
        /// An actor didn't get a name.
        Register(_: RegisterError) => Advice::REFUSED,
        /// A request to a registry failed.
        Registry(error: RegistryError) => match error {
            RegistryError::Call(call) => ask!(call),
            _ => Advice::REFUSED,
        },
        /// A request to an event manager failed.
        Handler(error: HandlerError) => match error {
            HandlerError::Call(call) => ask!(call),
            HandlerError::Crashed { .. } => Advice::UNKNOWN,
            _ => Advice::REFUSED,
        },
        /// A pool had no worker, or its worker didn't reply.
        Pool(error: PoolError) => ask!(error),
        /// A task has no result.
        Task(error: TaskError) => match error {
            TaskError::Timeout => ask!(CallError::Timeout),
            TaskError::Start(child) => of_child(child),
            _ => Advice::UNKNOWN,
        },
        /// A request to an outside program failed.
        Port(error: PortError) => ask!(error),
        /// A text isn't a process id.
        ParsePid(_: ParsePidError) => Advice::REFUSED,
    }
}

fn of_child(error: &ChildError) -> Advice {
    match error {
        ChildError::Call(call) => ask!(call),
        _ => Advice::REFUSED,
    }
}
