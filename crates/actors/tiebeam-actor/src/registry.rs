//! Finds processes by keys of any type, and stores a value with each entry. For names that are created at run time, and
//! for groups of processes.
//!
//! - A [`Registry`] is a handle for any number of readers. Its process, the [`Registrar`], is the only writer. Reads
//!   access a shared table and don't wait for the process.
//! - When [`register`](Registry::register) returns, all readers see the entry.
//! - A process that has ended is never found. Its keys are free at the same moment, before other processes learn of its
//!   end.
//! - When the registry's process restarts, the registry is empty, although the processes that were registered still
//!   run. Elixir's registry ends its processes in that case; link them to the [`Registrar`] for the same effect.
//!
//! ```
//! # use tiebeam_actor::registry::{Keys, RegistryConfig, RegistryError};
//! # use tiebeam_actor::{Actor, Addr, Agent, Ctx, Registry, System};
//! # async fn example<A: Actor>(ctx: &Ctx<A>, system: &System) -> Result<(), RegistryError> {
//! let rooms = Registry::<(u32, String), u8>::new(system, RegistryConfig::default());
//! // Once `rooms.child_spec("rooms")` runs under a supervisor:
//! rooms.register(ctx.pid(), (7, "lobby".to_owned()), 1).await?;
//! let lobby = rooms.via::<Agent<u64>>((7, "lobby".to_owned()));
//! let visitors = lobby.addr().get(|visitors| *visitors).await?;
//! # Ok(())
//! # }
//! ```
//!
//! A registry knows only processes of its own node. Entries with the same key are in the order of their registration.
//!
//! Further reading: `Registry` of Elixir.

mod registrar;
mod table;
mod via;

use std::borrow::Borrow;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, RwLock, RwLockReadGuard, RwLockWriteGuard};

pub use registrar::Registrar;
use tiebeam_world::{lock, read_lock, write_lock};
pub use via::Via;

use crate::{Actor, Addr, CallError, ChildSpec, ExitReason, Pid, Starter, System};
use registrar::{Register, Unregister, UpdateValue};
use table::Table;

/// Selects how many processes can have the same key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Keys {
    /// One. A key is a name.
    Unique,
    /// Any number, and a process can have the same key several times. A key is a topic.
    Duplicate,
}

/// Configures a [`Registry`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RegistryConfig {
    /// Default [`Keys::Unique`].
    pub keys: Keys,
    /// The largest number of entries. Default 1,048,576.
    pub entries_max: u64,
}

/// Finds processes by keys. Clones refer to the same registry.
pub struct Registry<K: Key, V: Value = ()> {
    shared: Arc<Shared<K, V>>,
}

/// A type that can be a key. Implemented for all suitable types.
pub trait Key: Ord + Clone + Send + Sync + 'static {}

impl<K: Ord + Clone + Send + Sync + 'static> Key for K {}

/// A type that can be stored with an entry. Implemented for all suitable types.
pub trait Value: Clone + Send + Sync + 'static {}

impl<V: Clone + Send + Sync + 'static> Value for V {}

struct Shared<K: Key, V: Value> {
    system: System,
    config: RegistryConfig,
    table: RwLock<Table<K, V>>,
    registrar: Mutex<Option<Pid>>,
}

/// Explains why an operation on a registry failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RegistryError {
    /// Keys are unique, and a running process has this one. It may be the process that was to be registered.
    #[error("key is taken by {holder}")]
    Taken {
        /// The process that has the key.
        holder: Pid,
    },
    /// The process does not exist on this node.
    #[error("{pid} is not a process of this node")]
    NoProc {
        /// The process that was to be registered.
        pid: Pid,
    },
    /// The process is not registered under this key.
    #[error("{pid} is not registered under this key")]
    Missing {
        /// The process whose entry was looked for.
        pid: Pid,
    },
    /// The registry has reached its limit of entries.
    #[error("registry has reached its limit of {limit} entries")]
    TooMany {
        /// The largest number of entries, over all keys.
        limit: u64,
    },
    /// The registry's process does not run, or did not reply.
    #[error("registry did not reply")]
    Call(#[from] CallError),
}

impl Default for RegistryConfig {
    fn default() -> Self {
        Self { keys: Keys::Unique, entries_max: 1 << 20 }
    }
}

impl<K: Key, V: Value> Registry<K, V> {
    /// Creates a registry. Processes can be registered once its own process runs; start that with
    /// [`start`](Self::start) or [`child_spec`](Self::child_spec).
    #[must_use]
    pub fn new(system: &System, config: RegistryConfig) -> Self {
        let table = RwLock::default();
        let registrar = Mutex::default();
        Self { shared: Arc::new(Shared { system: system.clone(), config, table, registrar }) }
    }

    /// Starts the registry's process.
    ///
    /// # Errors
    /// The reason why it did not start, usually because it already runs.
    pub async fn start(&self, starter: Starter) -> Result<Addr<Registrar<K, V>>, ExitReason> {
        starter.spawn(self.clone()).await
    }

    /// Describes the registry's process as a child of a supervisor.
    pub fn child_spec(&self, id: impl Into<String>) -> ChildSpec {
        ChildSpec::actor::<Registrar<K, V>>(id, self.clone())
    }

    /// Registers a process under a key, with a value. The entry is removed when the process ends.
    ///
    /// # Errors
    /// [`RegistryError::Taken`], [`RegistryError::NoProc`], [`RegistryError::TooMany`] or [`RegistryError::Call`].
    pub async fn register(&self, pid: Pid, key: K, value: V) -> Result<(), RegistryError> {
        tiebeam_world::consume_budget().await;
        self.registrar()?.call(Register { pid, key, value }).await?
    }

    /// Removes all entries of a process under a key.
    ///
    /// # Errors
    /// [`RegistryError::Missing`] or [`RegistryError::Call`].
    pub async fn unregister(&self, pid: Pid, key: K) -> Result<(), RegistryError> {
        tiebeam_world::consume_budget().await;
        self.registrar()?.call(Unregister { pid, key }).await?
    }

    /// Replaces the value in all entries of a process under a key.
    ///
    /// # Errors
    /// [`RegistryError::Missing`] or [`RegistryError::Call`].
    pub async fn update_value(&self, pid: Pid, key: K, value: V) -> Result<(), RegistryError> {
        tiebeam_world::consume_budget().await;
        self.registrar()?.call(UpdateValue { pid, key, value }).await?
    }

    /// Returns the processes under a key with their values.
    #[must_use]
    pub fn lookup<Q: Ord + ?Sized>(&self, key: &Q) -> Vec<(Pid, V)>
    where
        K: Borrow<Q>,
    {
        let entries: Vec<_> = self.table().entries_of_key(key).cloned().collect();
        entries.into_iter().filter(|(pid, _)| self.is_alive(*pid)).collect()
    }

    /// Returns the process under a key, or the one that was registered first if there are several.
    #[must_use]
    pub fn whereis<Q: Ord + ?Sized>(&self, key: &Q) -> Option<Pid>
    where
        K: Borrow<Q>,
    {
        self.table().entries_of_key(key).map(|(pid, _)| *pid).find(|pid| self.is_alive(*pid))
    }

    /// Calls `act` for each process under a key, for example to cast a message to all subscribers of a topic. Runs in
    /// the caller. Processes that are registered during the call may be missed.
    pub fn dispatch<Q: Ord + ?Sized>(&self, key: &Q, mut act: impl FnMut(Pid, V))
    where
        K: Borrow<Q>,
    {
        for (pid, value) in self.lookup(key) {
            act(pid, value);
        }
    }

    /// Returns the keys of a process, in order and without duplicates.
    #[must_use]
    pub fn keys(&self, pid: Pid) -> Vec<K> {
        if self.is_alive(pid) { self.table().keys(pid) } else { Vec::new() }
    }

    /// Returns the number of entries. Includes those of processes that have just ended.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.table().len()
    }

    /// Returns an address that looks up the key for each message.
    #[must_use]
    pub fn via<A: Actor>(&self, key: K) -> Via<A, K, V> {
        Via::new(self.clone(), key)
    }

    fn registrar(&self) -> Result<Addr<Registrar<K, V>>, CallError> {
        let registrar = *self.registrar_slot();
        registrar.map(|pid| self.shared.system.addr(pid)).ok_or(CallError::NoProc)
    }

    fn registrar_slot(&self) -> MutexGuard<'_, Option<Pid>> {
        lock(&self.shared.registrar)
    }

    fn is_alive(&self, pid: Pid) -> bool {
        self.shared.system.is_alive(pid)
    }

    fn table(&self) -> RwLockReadGuard<'_, Table<K, V>> {
        read_lock(&self.shared.table)
    }

    fn table_mut(&self) -> RwLockWriteGuard<'_, Table<K, V>> {
        write_lock(&self.shared.table)
    }
}

impl<K: Key, V: Value> Clone for Registry<K, V> {
    fn clone(&self) -> Self {
        Self { shared: Arc::clone(&self.shared) }
    }
}

impl<K: Key, V: Value> fmt::Debug for Registry<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Registry").field("config", &self.shared.config).field("count", &self.count()).finish()
    }
}
