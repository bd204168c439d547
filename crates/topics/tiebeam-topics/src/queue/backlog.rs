//! Remembers the partitions whose last lease has left jobs, so that further takes go there without a search.

use std::collections::VecDeque;
use std::sync::Mutex;
use std::time::Duration;

use tiebeam_wire::Instant;
use tiebeam_world::{lock, now};
use tokio::sync::Notify;

use super::source::Source;

/// How long the number of a partition's jobs is used. Takes would otherwise go on waiting for a leader that has died.
const REMEMBERED_FOR: Duration = Duration::from_secs(1);

/// The partitions of one queue that probably have jobs, in the order of their turns. Each is there at most once.
#[derive(Default)]
pub(super) struct Backlog {
    partitions: Mutex<VecDeque<Entry>>,
    grown: Notify,
}

struct Entry {
    source: Source,
    /// The jobs for which no take was sent yet; at least 1.
    jobs: u64,
    until: Instant,
    /// The takes that were sent since its last answer.
    unanswered: u32,
}

impl Backlog {
    /// Notes how many jobs a partition has left. It keeps its place in the order.
    pub(super) fn set(&self, source: &Source, jobs: u64) {
        let mut partitions = lock(&self.partitions);
        let is_same = |entry: &Entry| entry.source.meta.group == source.meta.group;
        if jobs == 0 {
            partitions.retain(|entry| !is_same(entry));
            return;
        }

        let entry = Entry { source: source.clone(), jobs, until: now() + REMEMBERED_FOR, unanswered: 0 };
        match partitions.iter().position(is_same) {
            Some(position) => partitions[position] = entry,
            None => partitions.push_back(entry),
        }
        self.grown.notify_one();
    }

    /// Returns the first partitions that have `count` jobs together; `None` if all have fewer. Changes nothing.
    pub(super) fn covering(&self, count: usize) -> Option<Vec<Source>> {
        let mut found = Vec::new();
        let mut jobs = 0_u64;
        for entry in lock(&self.partitions).iter().filter(|entry| now() < entry.until) {
            found.push(entry.source.clone());
            jobs = jobs.saturating_add(entry.jobs);
            if jobs >= count as u64 {
                return Some(found);
            }
        }
        None
    }

    /// Waits until there are jobs, and returns the partitions for up to `count` of them. Cancel safe. Only one caller
    /// may wait at a time.
    pub(super) async fn next(&self, count: usize) -> Vec<Source> {
        loop {
            let found = self.assign(count);
            if !found.is_empty() {
                return found;
            }
            self.grown.notified().await;
        }
    }

    /// Subtracts up to `count` jobs from the first partitions, and returns those. Their next turn comes last.
    ///
    /// A partition with unanswered takes lets the others go first, or all workers would wait for a dead leader.
    fn assign(&self, count: usize) -> Vec<Source> {
        let mut partitions = lock(&self.partitions);
        partitions.retain(|entry| now() < entry.until);

        let mut found = Vec::new();
        let mut wanted = count as u64;
        while wanted > 0
            && let Some(next) = (0..partitions.len()).min_by_key(|index| partitions[*index].unanswered)
            && let Some(mut entry) = partitions.remove(next)
        {
            let share = entry.jobs.min(wanted);
            wanted -= share;
            entry.jobs -= share;
            entry.unanswered += 1;
            found.push(entry.source.clone());
            if entry.jobs > 0 {
                partitions.push_back(entry);
            }
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use tiebeam_wire::GroupId;

    use super::*;
    use crate::catalog::PartitionMeta;

    fn source(partition: u32) -> Source {
        let meta = PartitionMeta { group: GroupId(partition.into()), replicas: Vec::new() };
        Source { topic: "t".into(), partition, meta, state_name: "q".into() }
    }

    fn assign(backlog: &Backlog, count: usize) -> Vec<u32> {
        backlog.assign(count).iter().map(|source| source.partition).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn partitions_take_turns_and_get_no_more_takes_than_they_have_jobs() {
        let backlog = Backlog::default();
        backlog.set(&source(0), 9);
        backlog.set(&source(1), 2);
        backlog.set(&source(0), 3);

        let turns = [1, 1, 3, 1].map(|count| assign(&backlog, count));
        assert_eq!(turns, [vec![0], vec![1], vec![0, 1], vec![]]);
    }

    #[tokio::test(start_paused = true)]
    async fn partition_that_does_not_answer_gets_no_more_takes_than_the_others_have_open() {
        let backlog = Backlog::default();
        backlog.set(&source(0), 100);

        let turns = [(); 4].map(|()| {
            backlog.set(&source(1), 100);
            assign(&backlog, 1)
        });
        assert_eq!(turns, [[0], [1], [1], [1]]);
    }

    #[tokio::test(start_paused = true)]
    async fn partition_is_forgotten_when_it_is_empty_or_silent() {
        let backlog = Backlog::default();
        backlog.set(&source(0), 9);
        tiebeam_world::sleep(REMEMBERED_FOR).await;
        backlog.set(&source(1), 9);
        backlog.set(&source(1), 0);

        assert!(backlog.covering(1).is_none());
        assert!(assign(&backlog, 1).is_empty());
    }
}
