//! Describes the children of all supervisors, with the load of the actors below each.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::System;
use crate::process::Process;
use crate::{ChildState, ChildStatus, Pid, ProcessStatus};

/// The largest number of times that each actor is sampled.
const SAMPLES_MAX: usize = 25;
/// The number of samples of all actors together. A node with more actors samples each of them once.
const SAMPLES_TOTAL: usize = 1_000_000;

/// A child of a supervisor, with sums over its process and all actors below it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Supervised {
    /// The process that starts and restarts the child.
    pub supervisor: Pid,
    /// The child, with its restarts.
    pub child: ChildStatus,
    /// The sums. They are zero while the child doesn't run.
    pub load: Load,
}

/// Sums over an actor and all actors below it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Load {
    /// The number of actors.
    pub actors: u64,
    /// The number of waiting messages.
    pub queue_len: u64,
    /// The share of the time in which the actors handled messages. One actor that is never idle counts as 100.
    pub busy_percent: u64,
    /// The number of restarts that the supervisors among these actors have made.
    pub restarts: u64,
}

impl Load {
    const fn add(&mut self, other: Self) {
        self.actors += other.actors;
        self.queue_len += other.queue_len;
        self.busy_percent += other.busy_percent;
        self.restarts += other.restarts;
    }
}

impl System {
    /// Returns the children of a [`Supervisor`](crate::Supervisor) of this node in start order, without sending it a
    /// message. The list is empty for other actors.
    #[must_use]
    pub fn children(&self, supervisor: Pid) -> Vec<ChildStatus> {
        self.process(supervisor).map(|process| children(&*process)).unwrap_or_default()
    }

    /// Samples the actors of this node for the duration `watched`, and returns the children of all its
    /// [`Supervisor`](crate::Supervisor)s. Supervisors are in start order, and so are the children of each.
    pub async fn supervised(&self, watched: Duration) -> Vec<Supervised> {
        let all = self.inner.processes.all();
        let busy = busy_percent(&all, watched).await;

        let mut loads: BTreeMap<Pid, Load> = BTreeMap::new();
        let mut supervised = Vec::new();
        // Children start after their parents. Going backwards, the sums of a process are complete when it is reached.
        for (process, busy_percent) in all.iter().zip(busy).rev() {
            let supervisor = process.pid();
            let children = children(&**process);
            let restarts = children.iter().map(|child| child.restarts).sum();

            let total = loads.entry(supervisor).or_default();
            total.add(Load { actors: 1, queue_len: process.queue_len() as u64, busy_percent, restarts });
            let total = *total;
            if let Some(parent) = process.parent() {
                loads.entry(parent).or_default().add(total);
            }

            supervised.extend(children.into_iter().rev().map(|child| {
                let load = match child.info.state {
                    ChildState::Running(pid) => loads.get(&pid).copied().unwrap_or_default(),
                    ChildState::Restarting | ChildState::Stopped => Load::default(),
                };
                Supervised { supervisor, child, load }
            }));
        }

        supervised.reverse();
        supervised
    }
}

fn children(process: &dyn Process) -> Vec<ChildStatus> {
    process.with_existing_relations(|relations| relations.children.clone()).unwrap_or_default()
}

/// Returns for each process the share of samples in which it was busy. Sampling costs the actors nothing, unlike a
/// reading of the clock in each turn.
async fn busy_percent(all: &[Arc<dyn Process>], watched: Duration) -> Vec<u64> {
    let samples = (SAMPLES_TOTAL / all.len().max(1)).clamp(1, SAMPLES_MAX) as u32;
    let mut busy = vec![0; all.len()];
    for _ in 0..samples {
        tiebeam_world::sleep(watched / samples).await;
        for (process, busy) in all.iter().zip(&mut busy) {
            *busy += u64::from(process.handling().is_some() || process.status() == ProcessStatus::Running);
        }
    }
    busy.into_iter().map(|busy| busy * 100 / u64::from(samples)).collect()
}
