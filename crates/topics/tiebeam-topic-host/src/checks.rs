//! Finds the problems of topics and their readers.
//!
//! ```text
//! statuses of the nodes: offsets ───────────────┐
//! reports of the cores: ages, limits, queues ───┼─▶ Survey ─▶ rules ─▶ problems
//! keys: members, routes and bridges ────────────┘
//! ```
//!
//! All facts about a partition come from the memory of its leader, so a quiesced partition stays so.

mod backlog;
mod group_lags;
mod joins;
mod offsets;
mod report;
mod reporter;
mod rules;
mod survey;
mod transactions;

use std::sync::{Arc, Mutex};

use tiebeam_subsystem::Check;
use tiebeam_world::{lock, now};

pub(crate) use self::group_lags::GroupLags;
use self::joins::Joins;
pub use self::offsets::{OfflinePartition, ReportedOffsets};
pub(crate) use self::report::{LAGS_REQUEST, READERS_REQUEST};
pub(crate) use self::reporter::Reporter;
pub use self::rules::{LAG_MAX, redrive_or_discard};
use self::survey::Survey;
#[cfg(feature = "dashboard")]
pub(crate) use self::survey::collect_lags;
use crate::node_topics::NodeTopics;

pub(crate) fn all(node: &NodeTopics, lags: GroupLags) -> Vec<Check> {
    let topics = node.topics().clone();
    let node = node.clone();
    let joins = Arc::new(Mutex::new(Joins::default()));
    let readers = Check::of_cluster("readers", rules::TYPES, move |state| {
        let node = node.clone();
        let joins = Arc::clone(&joins);
        let lags = lags.clone();
        async move {
            let mut survey = Survey::take(&node, &state).await?;
            lock(&joins).complete(&mut survey, now());
            lags.update(&survey, now());
            Ok(rules::problems(&survey))
        }
    });
    vec![readers, Check::of_cluster("transactions", transactions::TYPES, move |_| transactions::check(topics.clone()))]
}

#[cfg(test)]
mod tests;
