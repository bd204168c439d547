use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::System;
use crate::process::{MessageCounts, Process};
use crate::{ChildInfo, Pid, ProcessStatus};

/// Describes a process at one moment.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ProcessInfo {
    /// Identifies the process in the whole cluster.
    pub pid: Pid,
    /// The registered names, sorted.
    pub names: Vec<String>,
    /// The type of the actor, with its path.
    pub kind: &'static str,
    /// The actor that started it with a link, if any. It may be on another node.
    pub parent: Option<Pid>,
    /// What the process is doing.
    pub status: ProcessStatus,
    /// The number of waiting messages, without the one that is being handled.
    pub queue_len: u64,
    /// The number of messages that the actor has begun to handle.
    pub handled: u64,
    /// The number of messages that were refused because the mailbox was full.
    pub refused: u64,
    /// The number of messages that were dropped, because the mailbox was full or because the caller no longer waited.
    pub dropped: u64,
    /// The type of the message that is being handled.
    pub handling: Option<&'static str>,
    /// Whether the actor traps exits.
    pub traps_exit: bool,
    /// The linked processes, in order.
    pub links: Vec<Pid>,
    /// The processes that it monitors, one entry per monitor.
    pub monitors: Vec<Pid>,
    /// The processes that monitor it, one entry per monitor.
    pub monitored_by: Vec<Pid>,
    /// The children in start order, if it is a supervisor.
    pub children: Vec<ChildInfo>,
}

/// Selects the order of [`System::busiest`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rank {
    /// By the number of handled messages.
    Handled,
    /// By the number of waiting messages.
    QueueLen,
}

/// A process and the running processes that it started with a link, in start order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProcessTree {
    /// The process at the root of this tree.
    pub process: ProcessInfo,
    /// A tree for each running process that it started with a link, in start order.
    pub children: Vec<Self>,
}

impl System {
    /// Returns the processes of this node as trees, in start order. A process whose parent has ended, or that never had
    /// one, is a root.
    #[must_use]
    pub fn trees(&self) -> Vec<ProcessTree> {
        let mut waiting: BTreeMap<Option<Pid>, Vec<ProcessTree>> = BTreeMap::new();
        let processes = self.processes();
        let alive: BTreeSet<Pid> = processes.iter().map(|process| process.pid).collect();
        // Children start after their parents. Going backwards, the subtrees of a process are complete when it is
        // reached.
        for process in processes.into_iter().rev() {
            let mut children = waiting.remove(&Some(process.pid)).unwrap_or_default();
            children.reverse();
            let parent = process.parent.filter(|parent| alive.contains(parent));
            waiting.entry(parent).or_default().push(ProcessTree { process, children });
        }
        let mut roots = waiting.remove(&None).unwrap_or_default();
        roots.reverse();
        roots
    }

    /// Describes the processes of this node in start order. Each is described at a slightly different moment.
    #[must_use]
    pub fn processes(&self) -> Vec<ProcessInfo> {
        self.inner.processes.all().iter().map(|process| self.describe(&**process)).collect()
    }

    /// Describes up to `count` processes of this node that were started after `after`, in start order. To begin with
    /// the first process, pass a pid with serial 0.
    #[must_use]
    pub fn processes_after(&self, after: Pid, count: usize) -> Vec<ProcessInfo> {
        let all = self.inner.processes.all();
        let from = all.partition_point(|process| process.serial() <= after.serial);
        all[from..].iter().take(count).map(|process| self.describe(&**process)).collect()
    }

    /// Observes the processes of this node for the duration `watched` and returns the first `count` by `rank`. Their
    /// [`ProcessInfo::handled`] counts only the messages of that time.
    pub async fn busiest(&self, watched: Duration, rank: Rank, count: usize) -> Vec<ProcessInfo> {
        let handled = |process: &Arc<dyn Process>| process.counts().handled;
        let all = self.inner.processes.all();
        let before: BTreeMap<u64, u64> = all.iter().map(|process| (process.serial(), handled(process))).collect();
        drop(all);

        tiebeam_world::sleep(watched).await;
        let handled_since_start = |process: &Arc<dyn Process>| {
            handled(process).saturating_sub(before.get(&process.serial()).copied().unwrap_or(0))
        };
        let mut all: Vec<_> =
            self.inner.processes.all().into_iter().map(|process| (handled_since_start(&process), process)).collect();

        all.sort_by_cached_key(|(handled, process)| {
            let queue_len = process.queue_len() as u64;
            Reverse(match rank {
                Rank::Handled => (*handled, queue_len),
                Rank::QueueLen => (queue_len, *handled),
            })
        });

        all.truncate(count);
        all.iter().map(|(handled, process)| ProcessInfo { handled: *handled, ..self.describe(&**process) }).collect()
    }

    /// Describes a process; `None` if it has ended.
    #[must_use]
    pub fn process_info(&self, pid: Pid) -> Option<ProcessInfo> {
        self.process(pid).map(|process| self.describe(&*process))
    }

    /// Returns the number of processes of this node.
    #[must_use]
    pub fn process_count(&self) -> u64 {
        u64::from(self.inner.processes.count())
    }

    fn describe(&self, process: &dyn Process) -> ProcessInfo {
        let pid = process.pid();
        let names = self.names().of(pid);
        let parent = process.parent();
        let relations = process.lock_relations();
        let relations = relations.as_deref();
        let MessageCounts { handled, refused, dropped } = process.counts();

        ProcessInfo {
            pid,
            names,
            kind: process.kind(),
            parent,
            status: process.status(),
            queue_len: process.queue_len() as u64,
            handled,
            refused,
            dropped,
            handling: process.handling(),
            traps_exit: relations.is_some_and(|relations| relations.traps_exit),
            links: relations.map(|relations| relations.links.active().collect()).unwrap_or_default(),
            monitors: relations.map(|relations| relations.monitors.values().copied().collect()).unwrap_or_default(),
            monitored_by: relations.map(|relations| relations.watchers.values().copied().collect()).unwrap_or_default(),
            children: relations
                .map(|relations| relations.children.iter().map(|child| child.info.clone()).collect())
                .unwrap_or_default(),
        }
    }
}
