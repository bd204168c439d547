//! The subsystem that places the instances of deployments, and serves their operations.
//!
//! # Contract
//!
//! - Every node serves the admin operations and the pages. A change is one transaction on the deployment's record, so
//!   it doesn't need the orchestrator. From cluster version 3 on.
//! - The orchestrator runs on the leader of `meta`. In each round it gives records, reports and lags to the
//!   [`Planner`](tiebeam_deployments::Planner), and stores the changes that this returns. It makes no decisions itself.
//! - Each of its transactions compares its fence, so an orchestrator that was deposed changes nothing.
//! - It alone makes the tokens of instances valid, with the rights of the version that it has assigned.
//! - A question about the state is answered after a round that began later. The answer therefore includes every
//!   change that was acknowledged before, and nothing that isn't stored.
//! - A cluster without deployments gets no key from this crate.

mod backup;
mod client;
mod confined;
mod decision_log;
mod events;
mod files;
mod inbox;
mod lag;
mod leader;
mod logs;
mod modules;
mod operations;
mod orchestrator;
mod pages;
mod problems;
mod provider;
mod records;
mod runs;
mod store;
mod tokens;

pub use self::client::wake;
pub use self::orchestrator::Orchestrator;
pub use self::runs::command_runner;
