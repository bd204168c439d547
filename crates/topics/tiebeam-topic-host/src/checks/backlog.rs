//! Sums up what waits for one reader in all partitions of a topic.

use super::offsets::committed;
use super::report::QueueReport;
use super::survey::{PartitionSurvey, TopicSurvey};

#[derive(Debug, Default)]
pub(super) struct Backlog {
    /// The records that wait, or the jobs that are ready.
    pub(super) waiting: u64,
    /// Those that a group would have committed by now if it kept up.
    pub(super) due: u64,
    pub(super) old: u64,
    /// The partitions with due records in which a group has never committed, and the records that wait there.
    pub(super) unread_partitions: usize,
    pub(super) unread: u64,
    /// Whether a group has had time to commit everywhere since its first commit.
    pub(super) is_established: bool,
    /// Whether retention will soon delete a record that the reader hasn't finished.
    pub(super) is_expiring: bool,
    /// Whether a group is known to work, or a worker holds a job.
    pub(super) is_active: bool,
    /// The age of a queue's oldest job, by its timestamp.
    pub(super) oldest_age_ms: u64,
    /// The dead letters of a queue.
    pub(super) dead_letters: u64,
}

impl Backlog {
    pub(super) fn of_group(topic: &TopicSurvey, group: &str) -> Self {
        let mut backlog = Self::default();
        for PartitionSurvey { status, report, lags } in &topic.partitions {
            let committed = committed(status, group);
            let joined_at = topic.kafka_groups.get(group).and_then(|ends| ends.get(&status.partition)).copied();
            let position = committed.or(joined_at).unwrap_or(0).max(status.start_offset);
            let end = report.as_ref().and_then(|report| report.records_end).unwrap_or(status.end_offset);
            let open = lags.get(group).copied().unwrap_or(u64::MAX);
            let waiting_before = |offset: u64| offset.min(end).saturating_sub(position).min(open);
            backlog.waiting += waiting_before(end);

            let Some(report) = report else { continue };
            backlog.due += waiting_before(report.due_before);
            backlog.old += waiting_before(report.old_before);
            backlog.is_expiring |= waiting_before(report.expiring_before) > 0;
            backlog.is_active |= report.active_groups.contains(group);
            backlog.is_established |= committed.is_some() && !report.new_groups.contains(group);
            if committed.is_none() && waiting_before(report.due_before) > 0 {
                backlog.unread_partitions += 1;
                backlog.unread += waiting_before(end);
            }
        }
        backlog
    }

    pub(super) fn of_queue(topic: &TopicSurvey, queue: &str) -> Self {
        let mut backlog = Self::default();
        for PartitionSurvey { status, report, .. } in &topic.partitions {
            let Some(report) = report else { continue };
            // A partition that is newer than the queue has no state of it before the first take.
            let ready = status.end_offset.saturating_sub(status.start_offset);
            let untouched = QueueReport { ready, oldest: Some(status.start_offset), ..QueueReport::default() };
            let jobs = report.queues.get(queue).unwrap_or(&untouched);
            backlog.add_jobs(jobs);
            let Some(oldest) = jobs.oldest else { continue };
            // Jobs are taken in order, so the ready ones are the last. One that a worker holds for long doesn't wait.
            let first_ready = status.end_offset.saturating_sub(jobs.ready).max(oldest);
            backlog.old += report.old_before.saturating_sub(first_ready);
            backlog.is_expiring |= oldest < report.expiring_before;
        }
        backlog
    }

    /// Adds the dead letters of a queue, whose state in the topic `letters` has the name `state`.
    pub(super) fn add_letters(&mut self, letters: &TopicSurvey, state: &str) {
        for PartitionSurvey { status, report, .. } in &letters.partitions {
            let Some(report) = report else { continue };
            match report.queues.get(state) {
                Some(jobs) => self.add_jobs(jobs),
                None => self.dead_letters += status.end_offset.saturating_sub(status.start_offset),
            }
        }
    }

    fn add_jobs(&mut self, jobs: &QueueReport) {
        self.waiting += jobs.ready;
        self.dead_letters += jobs.dead_letters;
        self.is_active |= jobs.leased > 0;
        self.oldest_age_ms = self.oldest_age_ms.max(jobs.oldest_age_ms);
    }
}
