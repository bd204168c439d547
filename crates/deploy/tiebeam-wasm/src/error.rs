//! Why a module can't be used, why a call into it has ended, and why an actor keeps its code.

use tiebeam_actor::Pid;
use tiebeam_wire::codec::VALUE_BYTES_MAX;

use crate::abi::ENTRY;

/// Why a sandbox can't be made, or has ended a call. After the latter, its memory must not be relied on.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SandboxError {
    #[error("the node runs {running} actors of modules, its limit; hint: raise vm.max_map_count")]
    TooManyActors { running: usize },
    #[error("it exports no memory")]
    NoMemory,
    #[error("{}: {reason}", ENTRY)]
    InvalidEntry { reason: String },
    #[error("its input exceeds 4 GiB")]
    InputTooLarge,
    /// The engine has stopped the code, also for exceeding its time or memory.
    #[error("{reason}")]
    Trap { reason: String },
    #[error("{message}")]
    Panic { message: String },
    #[error("it has returned the unknown status {0}")]
    UnknownStatus(u32),
    #[error("only the handlers of a plain actor can send messages, use keys or topics, or wait")]
    EffectOutsideHandler,
    #[error("it has more than {limit} {what}")]
    TooManyOpen { limit: usize, what: &'static str },
    #[error("it has cast to its own full mailbox")]
    OwnMailboxFull,
    #[error("it has cast more than {} bytes", VALUE_BYTES_MAX)]
    CastTooLarge,
    #[error("the module may not reach the actor {0}; see module.allow.services and module.allow.any_actor")]
    Unreachable(Pid),
}

/// A module has asked for something that its grants don't cover.
#[derive(Debug, thiserror::Error)]
#[error("the module may not {action} {name:?}; see module.allow.{list}")]
pub(crate) struct Denied {
    action: &'static str,
    name: String,
    /// The key in `module.allow` that lacks `name`.
    list: &'static str,
}

impl Denied {
    pub(crate) fn new(action: &'static str, name: &str, list: &'static str) -> Self {
        Self { action, name: name.to_owned(), list }
    }
}

/// The cause of an [`InvalidModule`](crate::InvalidModule).
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum LoadError {
    #[error("this node can't run WebAssembly: {reason}")]
    NoEngine { reason: String },
    #[error("its compilation has failed: {reason}")]
    Compilation { reason: String },
    #[error("it isn't valid: {reason}")]
    Malformed { reason: String },
    #[error(
        "it imports {name:?} from {from:?}; hint: build it for wasm32-unknown-unknown, without crates that need WASI \
         or JavaScript"
    )]
    ForeignImport { name: String, from: String },
    #[error("it doesn't export {}; hint: name its actors in tiebeam::export!", ENTRY)]
    NoEntry,
    /// Its imports don't match the functions that the node offers.
    #[error("{reason}")]
    Link { reason: String },
    #[error(transparent)]
    Sandbox(#[from] SandboxError),
    #[error("it doesn't describe itself")]
    NoDescription,
    #[error("its description can't be read: {reason}")]
    UnreadableDescription { reason: String },
    #[error("it has durable actors of the kind {kind:?}; hint: add that to module.allow.durable")]
    KindNotAllowed { kind: String },
    #[error("it has no actors")]
    NoActors,
}

/// Why the state of an actor hasn't reached the new code.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum MigrationError {
    #[error("it had only durable actors, so there is no first actor; hint: delete the deployment first")]
    NoFirstActor,
    #[error("the new module has no actor of this name")]
    UnknownActor,
    /// The old code can't export the state, or the new code can't import it.
    #[error("{reason}")]
    Refused { reason: String },
    #[error("it has returned no result")]
    NoResult,
    #[error(transparent)]
    Sandbox(#[from] SandboxError),
}

/// Says why actors keep their code.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(transparent)]
pub struct UpgradeError(pub(crate) UpgradeFailure);

/// The cause of an [`UpgradeError`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum UpgradeFailure {
    #[error(transparent)]
    Sandbox(SandboxError),
    #[error("{actor} can't be migrated: {cause}")]
    Migration { actor: String, cause: MigrationError },
    #[error("another upgrade has begun")]
    Superseded,
    #[error(
        "its first actor is {new} instead of {old}; hint: keep the first actor of tiebeam::export!, or delete the \
         deployment first"
    )]
    OtherFirstActor { new: String, old: String },
    #[error("it couldn't start again with module.args: {reason}")]
    Arguments { reason: String },
}

impl UpgradeError {
    pub(crate) const fn of_sandbox(error: SandboxError) -> Self {
        Self(UpgradeFailure::Sandbox(error))
    }
}
