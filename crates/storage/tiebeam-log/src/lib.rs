//! Runs many Raft groups on a node: openraft over the cluster's connections, with logs on disk and state machines of
//! other crates.
//!
//! # Contract
//!
//! | Event | Result |
//! |---|---|
//! | [`Group::propose`] on the leader | the entry is synced to the disks of a majority and applied here; returns the state machine's reply |
//! | [`Group::propose`] elsewhere | `NotLeader` with the leader, if known; nothing was done |
//! | [`Client::propose`] anywhere | finds the leader and retries until its deadline; the command may be applied twice |
//! | [`Group::linearize`], [`Client::query`] | a read that reflects everything committed before it (read index) |
//! | a [`Client`] of a program that isn't a node ([`ExternalTransport`]) | the same; any node forwards the requests ([`forward_requests`]) |
//! | a group is idle for [`GroupConfig::rest_after`] | its replicas stop their timers and send no heartbeats until the next request |
//! | it stays idle for as long again | each replica hibernates: it frees all but its state machine until the next request, which costs an election if the leader hibernates; [a few leaders](Groups::limit_idle_leaders) of each node don't |
//! | a Raft core panics | the replica is rebuilt from its log, at most 3 times a minute |
//! | the disk of a replica fails | the replica stops for good and reports the reason in its status |
//! | a replica meets an [`UnknownCommand`] | the same; it applies no later entry |
//! | a disk is full, or the process has too many open files | the replica takes no entries and transfers leadership; it continues when there is room; [`Groups::blocked`] returns the reason |
//! | a disk hangs, as [`Groups::tick`] finds | the node transfers all leaderships and accepts none, until the disk answers; [`Groups::hung_disk`] names the call |
//! | the node is out of its cluster ([`Groups::exclusions`]) | its replicas and clients refuse all requests; if it has only lost its files, they refuse commands and still serve reads |
//! | a snapshot can't be written | the log keeps its entries, and the replica tries again |
//! | a state machine has [`ExternalData`] | a replica has the data of a snapshot on its disk before it writes or installs that snapshot |
//! | a state machine is a [`StoredState`] | its rows go to files at each snapshot; the replica stops if one can't be read |
//! | a replica finds its disk empty | it doesn't vote; if the group exists already, the replica rejoins as a new member |
//! | a node gets a replica of a group a second time | the new replica never helps a stale one to a majority of an earlier membership |
//! | [`Groups::keep_in_memory`] | the replica is empty after each start, and rejoins in the same way |
//! | a disk was restored from an older copy, and another node knows of a later start | the same ([`Groups::start_verified`]) |
//! | [`Starts::mark_as_copy`] | each replica waits until a majority of the other voters has admitted the copy; they refuse the original from then on |
//! | a disk lacks entries that another node knows to be committed or acknowledged | no candidate without them gets the replica's vote, and the leader sends them again; [`Groups::outdated`] lists the group |
//! | a leader contradicts committed entries of a replica | the replica keeps them and stops; [`Groups::in_conflict`] lists the group |
//! | repeated calls of [`Groups::set_holders`] and [`Groups::move_replicas`] | exactly the named nodes become voters |
//! | [`Groups::force_voter`] | a group that has lost its majority for good continues from one replica, and loses what that one lacks |
//! | [`Groups::transfer_leadership`] | other nodes take over leadership before this node stops, so that no election is needed |
//!
//! # Invariants
//!
//! - An entry is on a majority of disks before it is acknowledged.
//! - All replicas apply the same commands in the same order.
//! - Time, random numbers and the network are accessed through `tiebeam-world` and [`Transport`].
//!
//! # What it does not do
//!
//! This crate doesn't know topics, keys or workflows. It doesn't decide which nodes hold a group; callers do.
//!
//! Further reading: Ongaro, "Consensus: Bridging Theory and Practice" (2014); openraft's own `docs` module.

mod active_replicas;
mod admission;
mod checkpoints;
mod client;
mod commit_delay;
mod compaction;
mod config;
#[doc(hidden)]
pub mod confined;
mod deprecated;
mod disk_check;
mod elections;
mod external;
mod followers;
mod founding_hold;
#[cfg(test)]
mod golden;
mod group;
mod groups;
mod heartbeats;
mod idle_leaders;
mod lag;
mod message;
mod network;
mod peek_waiters;
mod peer_log;
mod placement_rules;
mod progress;
mod raft_logging;
mod raft_wire;
mod record_file;
mod shared_state;
mod snapshot;
mod snapshot_candidates;
mod starts;
mod state_machine;
mod state_machine_adapter;
mod store;
mod stored;
mod term_starts;
#[cfg(feature = "testkit")]
pub mod testkit;
mod transport;
mod type_config;
mod verify;

pub use admission::{ADMITTED_FILE, AwaitedAdmission, COPIED_FILE};
pub use client::{Answer, Client, ClientError, Route};
pub use config::{Founding, GROUPS_MAX, GroupConfig, Snapshots};
#[allow(deprecated, reason = "programs written against a release use these names")]
pub use deprecated::{Loss, Outside, pass_on};
pub use external::{ExternalData, LogReader};
pub use founding_hold::FoundingHold;
#[doc(hidden)]
pub use group::wait_for_state;
pub use group::{
    Appended, BatchedReply, BatchingGuard, Commands, CommandsError, ForceError, ForceVoter, Group, GroupStatus,
    Holders, LedGroup, LogPosition, OpenError, ProposeError, Rejoining, Term,
};
pub use groups::{Groups, Misplaced, ReplicaLog, ReplicaLogState};
pub use lag::REPLICA_LAG_MAX;
pub use message::COMMAND_BYTES_MAX;
pub use raft_logging::show_raft_log;
pub use starts::{SECOND_FOUNDING_FILE, STARTS_FILE, Starts};
#[doc(hidden)]
pub use state_machine::CommandSequence;
pub use state_machine::{NeededLog, RestoreError, StateMachine, UnknownCommand};
pub use stored::StoredState;
pub use transport::{
    Asker, Channel, ExternalTransport, Handler, LossHandler, Transport, TransportError, forward_requests,
};
pub use verify::{VerifyDepth, find_damage};
