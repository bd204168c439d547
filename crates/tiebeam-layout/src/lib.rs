//! Decides which core nodes vote and hold replicas, and changes that while the cluster runs.
//!
//! # Contract
//!
//! The [`Layout`] is stored under one key of the group `meta`. A command changes it in one transaction. The nodes then
//! carry out the change step by step, and continue after any interruption:
//!
//! - Every node ([`LayoutManager::follow`]) polls the layout every second, adopts its voters, finds groups at their
//!   current nodes, and refuses removed nodes.
//! - Every replica of `meta` ([`LayoutManager::reconcile`]) changes the members of the groups that it leads to those of
//!   the layout.
//! - A node that is leaving ([`LayoutManager::leave_when_unneeded`]) records that it has left as soon as no group needs
//!   it; for a node that is down, the leader of `meta` does so.
//! - The leader of `meta` ([`LayoutManager::reconcile`]) adds or removes one voter at a time, and only after a majority
//!   knows of the previous change. It also replaces a lost core with a spare one.
//!
//! # Invariants
//!
//! - Majorities of two consecutive sets of voters have a node in common, so a lease never has two holders.
//! - A change that would cost a group its majority is refused with an error that names the group.
//! - The id of a removed node is never accepted again.
//!
//! # What it does not do
//!
//! This crate opens no replicas. `tiebeam-node` does, since it knows what each group contains.

mod departures;
mod deprecated;
mod layout;
mod manager;

#[allow(deprecated, reason = "programs written against a release use these names")]
pub use deprecated::{CORES_MAX, Duty, FIRST_TOPIC, Keeper, Refusal};
pub use layout::{CORE_NODES_MAX, Change, FIRST_TOPIC_GROUP, InvalidChange, Layout, VoterStatus, workflow_group};
pub use manager::{ChangeError, LayoutManager};
