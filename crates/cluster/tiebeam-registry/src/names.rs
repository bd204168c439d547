//! Names of actors on all connected nodes, eventually consistent.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex};

use tiebeam_actor::{Actor, Addr, ExitReason, Handler, Pid};
use tiebeam_world::lock;

use crate::context::{NodeContext, spawn};
#[doc(hidden)]
pub use crate::deprecated::names::*;
use crate::replicated::{
    ClusterRegistryError, EntryLoss, RegistryOperations, RegistrySchema, ReplicatedRegistry, check_name,
};
use crate::visible_entries::TopicFilter;
use crate::watch::{ChangeOf, RegistryWatch, WatchError};

/// The text of the exit reason with which a losing actor ends.
pub const NAME_CONFLICT: &str = "name_conflict";

/// Registers and finds names.
#[derive(Clone)]
pub struct Names {
    node: Arc<dyn NamesContext>,
}

/// Selects what happens to an actor that loses its name to another one.
#[derive(Clone)]
pub enum OnConflict {
    /// The actor gets an exit signal with [`ExitReason::Other`] of [`NAME_CONFLICT`], which ends it unless it traps
    /// exits.
    Exit,
    /// The actor continues, and the actor given to [`OnConflict::notify`] is notified.
    Notify(ConflictNotifier),
}

/// Notifies an actor of a lost name. Created by [`OnConflict::notify`].
#[derive(Clone)]
pub struct ConflictNotifier(Arc<Notify>);

type Notify = dyn Fn(&dyn NamesContext, NameConflict) + Send + Sync;

/// Reports that an actor lost its name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NameConflict {
    /// The name that another actor has now.
    pub name: String,
    /// The actor that lost the name.
    pub loser: Pid,
    /// The actor that has the name now.
    pub winner: Pid,
}

/// Describes why an actor did not get a name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RegisterNameError {
    /// Another actor has the name, as far as this node knows.
    #[error("name {name:?} is taken by {holder}")]
    Taken {
        /// The name that was to be registered.
        name: String,
        /// The actor that has it.
        holder: Pid,
    },
    /// The registry refused the change.
    #[error(transparent)]
    Share(#[from] ClusterRegistryError),
}

impl RegisterNameError {
    /// Returns whether the same request can succeed later.
    #[must_use]
    pub const fn is_retryable(&self) -> bool {
        match self {
            Self::Share(error) => error.is_retryable(),
            Self::Taken { .. } => true,
        }
    }
}

/// Reports a change of a name's owner.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NameEvent {
    /// The name whose owner has changed.
    pub name: String,
    /// The former owner; `None` if the name was free.
    pub before: Option<Pid>,
    /// The new owner; `None` if the name is free now.
    pub after: Option<Pid>,
}

/// Yields the changes of names: first all current owners, then each change once, merged as for groups.
pub struct NameEvents {
    watch: RegistryWatch<NamesSchema>,
}

impl OnConflict {
    /// Notifies an actor of this node of the loss. The message waits while its mailbox is full.
    #[must_use]
    pub fn notify<A: Handler<NameConflict, Reply = ()>>(addr: &Addr<A>) -> Self {
        let addr = addr.clone();
        Self::Notify(ConflictNotifier(Arc::new(move |node, conflict| {
            let addr = addr.clone();
            drop(spawn(node.runtime(), "cluster.conflict", async move { addr.cast(conflict).await }));
        })))
    }
}

#[doc(hidden)]
impl OnConflict {
    /// Former name of `notify`.
    #[deprecated(note = "renamed to `notify`")]
    #[must_use]
    pub fn tell<A: Handler<NameConflict, Reply = ()>>(addr: &Addr<A>) -> Self {
        Self::notify(addr)
    }
}

impl Names {
    /// Gives access to the names that a node knows.
    #[must_use]
    #[doc(hidden)]
    pub const fn new(node: Arc<dyn NamesContext>) -> Self {
        Self { node }
    }

    /// Registers an actor of this node under a name until the actor ends, the name is unregistered, or a conflict is
    /// lost. An actor may have several names. Registering an actor again under the same name only replaces
    /// `on_conflict`.
    ///
    /// # Errors
    /// [`RegisterNameError::Taken`] if this node sees another owner. Success doesn't prove that the name is free on
    /// other nodes.
    pub fn register<A: Actor>(
        &self,
        name: &str,
        actor: &Addr<A>,
        on_conflict: OnConflict,
    ) -> Result<(), RegisterNameError> {
        let pid = actor.pid();
        let key = name.to_owned();
        check_name("name", name)?;
        if !self.node.system().is_alive(pid) {
            return Err(ClusterRegistryError::NoProc { pid }.into());
        }

        // Store this before the registration, because a conflict may follow immediately.
        let former = lock(self.node.conflicts()).insert((pid, key.clone()), on_conflict);
        let system = &self.node.system();
        let registered = self.node.names().change(&self.node, pid, &key, |state| {
            let holder = state.entries.get(&key, &()).copied();
            // An actor that has ended no longer owns the name, even if its end wasn't processed yet.
            let holder = holder.filter(|holder| holder.node != pid.node || system.is_alive(*holder));
            match holder.filter(|holder| *holder != pid) {
                Some(holder) => Err(RegisterNameError::Taken { name: key.clone(), holder }),
                None => Ok(Some(pid)),
            }
        });

        if registered.is_err() {
            let mut on_conflict = lock(self.node.conflicts());
            match former {
                Some(former) => on_conflict.insert((pid, key), former),
                None => on_conflict.remove(&(pid, key)),
            };
        }
        registered
    }

    /// Removes a name from an actor of this node. Returns whether there was one. Only its own node can remove the name
    /// of an actor.
    pub fn unregister(&self, name: &str) -> bool {
        let key = name.to_owned();
        let holder = self.node.names().read(|state| state.owner(&key));
        if let Some(holder) = holder {
            lock(self.node.conflicts()).remove(&(holder, key.clone()));
        }
        self.node.names().withdraw(&*self.node, &key)
    }

    /// Returns the actor that has a name, on any connected node, as far as this node knows.
    #[must_use]
    pub fn whereis(&self, name: &str) -> Option<Pid> {
        let holder = self.node.names().read(|state| state.entries.get(&name.to_owned(), &()).copied());
        holder.filter(|holder| holder.node != self.node.me().node || self.node.system().is_alive(*holder))
    }

    /// Returns the address of the actor that has a name, like [`Names::whereis`]. The type `A` isn't checked.
    #[must_use]
    pub fn find<A: Actor>(&self, name: &str) -> Option<Addr<A>> {
        self.whereis(name).map(|pid| self.node.system().addr(pid))
    }

    /// Returns all registered names in order.
    #[must_use]
    pub fn list(&self) -> Vec<(String, Pid)> {
        self.node.names().read(|state| {
            let holders =
                state.entries.topics().filter_map(|name| Some((name.clone(), *state.entries.get(name, &())?)));
            holders.collect()
        })
    }

    /// Subscribes to changes of a name's owner, beginning with the current one.
    ///
    /// # Errors
    /// [`WatchError::TooMany`] if this node already has 524,288 watchers of names.
    pub fn events(&self, name: &str) -> Result<NameEvents, WatchError> {
        let name = name.to_owned();
        Ok(NameEvents { watch: RegistryWatch::new(&self.node, TopicFilter::One(name))? })
    }
}

impl NameEvents {
    /// Waits for the next change, or returns `None` after the cluster was shut down. Cancel safe.
    pub async fn next(&mut self) -> Option<NameEvent> {
        let ChangeOf::<NamesSchema> { topic, before, after, .. } = self.watch.next().await?;
        Some(NameEvent { name: topic, before, after })
    }
}

impl fmt::Debug for Names {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Names").field("node", &self.node.me().node).finish_non_exhaustive()
    }
}

impl fmt::Debug for NameEvents {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NameEvents").finish_non_exhaustive()
    }
}

impl fmt::Debug for OnConflict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if matches!(self, Self::Exit) { "Exit" } else { "Notify" })
    }
}

impl fmt::Debug for ConflictNotifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ConflictNotifier")
    }
}

/// A node with names of actors.
pub trait NamesContext: NodeContext {
    /// Returns the registry of names.
    fn names(&self) -> &ReplicatedRegistry<NamesSchema>;

    /// Returns what to do for actors that lose their names.
    fn conflicts(&self) -> &ConflictActions;
}

/// What to do for each actor of this node that loses a name.
pub type ConflictActions = Mutex<BTreeMap<(Pid, String), OnConflict>>;

/// Describes the registry of names; its values are the owners.
#[derive(Debug)]
pub struct NamesSchema;

/// The operations of the registry of names.
pub static OPERATIONS: RegistryOperations<dyn NamesContext> = RegistryOperations::of::<NamesSchema>();

impl RegistrySchema for NamesSchema {
    type Key = String;
    type Value = Pid;
    type Topic = String;
    type Entry = ();
    type Node = dyn NamesContext;

    const LANE: u8 = 1;
    const NAME: &'static str = "names";

    fn locate(key: &String) -> (String, ()) {
        (key.clone(), ())
    }

    fn owner(_: &String, value: &Pid) -> Pid {
        *value
    }

    fn registry(node: &dyn NamesContext) -> &ReplicatedRegistry<Self> {
        node.names()
    }

    fn on_loss(node: &dyn NamesContext, lost: &EntryLoss<String>) {
        let on_conflict = lock(node.conflicts()).remove(&(lost.pid, lost.key.clone()));
        tracing::warn!(
            name = lost.key, loser = %lost.pid, winner = %lost.winner,
            "name conflict, the later registration wins"
        );
        match on_conflict {
            Some(OnConflict::Exit) => node.system().exit(lost.pid, ExitReason::Other(NAME_CONFLICT.to_owned())),
            Some(OnConflict::Notify(ConflictNotifier(notify))) => {
                notify(node, NameConflict { name: lost.key.clone(), loser: lost.pid, winner: lost.winner });
            }
            None => {}
        }
    }

    fn on_actor_exit(node: &dyn NamesContext, pid: Pid) {
        let mut on_conflict = lock(node.conflicts());
        // Also remove entries of names that another actor took over after this one ended.
        let of_pid = on_conflict.range((pid, String::new())..).take_while(|((holder, _), _)| *holder == pid);
        let keys: Vec<(Pid, String)> = of_pid.map(|(key, _)| key.clone()).collect();
        for key in keys {
            on_conflict.remove(&key);
        }
    }
}
