//! Queues and their jobs as JSON.

use std::time::Duration;

use futures::{FutureExt, StreamExt, stream};
use tiebeam_admin::{Call, Need, Operations, Problem};
use tiebeam_api::operations::{
    AcknowledgeJobs, CreateQueue, DeleteQueue, DiscardQueueDeadLetters, ExtendJobs, GetQueue, ListQueues, PostponeJobs,
    RedriveQueue, RejectJobs, ReleaseJobs, TakeJobs,
};
use tiebeam_api::{
    Deleted, JobCountsView, JobView, Operation as _, QueuePartitionView, QueueView, Receipts, RecordCount,
};
use tiebeam_events::EventRecorder;
use tiebeam_rights::Action::{Delete, Describe, Read};
use tiebeam_rights::{Direction, ResourceType};
use tiebeam_topics::Topics;
use tiebeam_topics::catalog::TopicError;
use tiebeam_topics::group::GroupStart;
use tiebeam_topics::loss::Reader;
use tiebeam_topics::queue::{Job, JobCounts, Outcome, QueueError, QueueOptions, QueuePartition, Receipt, TakeOptions};

use super::access::on_topic;
use super::omissions::warn_of_omissions;
use super::problems::{queue_problem, topic_problem};
use super::records;
use crate::dropped_backlog::DroppedBacklog;
use crate::loss_views;

/// How many topics are asked for their queues at a time.
const TOPICS_AT_ONCE: usize = 32;

/// The default delay of a postponed job. Without one, a worker would spin for the whole outage.
const POSTPONE_DELAY: Duration = Duration::from_secs(1);

pub(super) fn operations(topics: &Topics, events: &EventRecorder) -> Operations {
    let on_queue = |action| Need::named(action, ResourceType::Group, "queue");
    let of_workers = [
        TakeJobs::DECLARATION,
        AcknowledgeJobs::DECLARATION,
        ExtendJobs::DECLARATION,
        ReleaseJobs::DECLARATION,
        PostponeJobs::DECLARATION,
        RejectJobs::DECLARATION,
    ];

    Operations::default()
        .with_state(topics, list)
        .with_state(topics, describe)
        .with_state(topics, create)
        .with_state(&(topics.clone(), events.clone()), delete)
        .with_state(topics, redrive)
        .with_state(topics, discard)
        .with_state(topics, take)
        .with_state(topics, acknowledge)
        .with_state(topics, extend)
        .with_state(topics, release)
        .with_state(topics, postpone)
        .with_state(topics, reject)
        .allow_by_acls(&[GetQueue::DECLARATION], &[on_topic(Describe), on_queue(Describe)])
        .allow_by_acls(&of_workers, &[on_topic(Read), on_queue(Read)])
        .allow_by_acls(&[DeleteQueue::DECLARATION], &[on_topic(Read), on_queue(Delete)])
        .with_quota(&[TakeJobs::DECLARATION], Direction::Fetch)
}

async fn list(topics: Topics, call: Call, request: ListQueues) -> Result<Vec<QueueView>, Problem> {
    if let Some(topic) = request.topic {
        topics.find(&topic).await.map_err(topic_problem)?;
        return views(&topics, &topic).await.map_err(queue_problem);
    }

    // Unlike `Topics::list`, this has the topics of events.
    let all = topics.admin().list().await.map_err(topic_problem)?;
    let requests: Vec<_> = all.iter().map(|topic| views(&topics, &topic.name).boxed()).collect();
    let answers: Vec<_> = stream::iter(requests).buffered(TOPICS_AT_ONCE).collect().await;

    let mut queues = Vec::new();
    let mut silent = Vec::new();
    for answer in answers {
        match answer {
            Err(QueueError::Unavailable { topic, .. }) => silent.push(topic),
            answer => queues.extend(answer.map_err(queue_problem)?),
        }
    }

    warn_of_omissions(&call, "the queues", &silent);
    Ok(queues)
}

/// Leaves out a topic or a queue that is deleted meanwhile.
async fn views(topics: &Topics, topic: &str) -> Result<Vec<QueueView>, QueueError> {
    let names = match topics.queues(topic).await {
        Err(QueueError::Topic(TopicError::NotFound(_))) => Vec::new(),
        names => names?,
    };
    let mut all = Vec::new();
    for queue in names {
        match view(topics, topic, queue).await {
            Err(QueueError::NotFound { .. } | QueueError::Topic(TopicError::NotFound(_))) => {}
            found => all.push(found?),
        }
    }
    Ok(all)
}

async fn describe(topics: Topics, _: Call, GetQueue { topic, queue, .. }: GetQueue) -> Result<QueueView, Problem> {
    view(&topics, &topic, queue).await.map_err(queue_problem)
}

async fn create(
    topics: Topics,
    _: Call,
    CreateQueue { topic, queue, options: change, .. }: CreateQueue,
) -> Result<QueueView, Problem> {
    let mut options =
        QueueOptions::default().start(if change.from_end { GroupStart::End } else { GroupStart::Beginning });
    options.lease = change.lease_ms.map(Duration::from_millis);
    options.deliveries_max = change.deliveries_max;
    topics.queue(&topic, &queue).create(options).await.map_err(queue_problem)?;
    view(&topics, &topic, queue).await.map_err(queue_problem)
}

async fn delete(
    (topics, events): (Topics, EventRecorder),
    call: Call,
    DeleteQueue { topic, queue, .. }: DeleteQueue,
) -> Result<Deleted, Problem> {
    delete_queue(&topics, &events, &call, &topic, &queue).await?;
    call.disown("queues", &format!("{topic}/{queue}")).await?;
    Ok(Deleted { deleted: queue })
}

/// Deletes a queue, and reports the jobs that it hasn't finished.
pub(crate) async fn delete_queue(
    topics: &Topics,
    events: &EventRecorder,
    call: &Call,
    topic: &str,
    queue: &str,
) -> Result<(), Problem> {
    let backlog = DroppedBacklog::of_queue(topics, topic, queue).await;
    topics.queue(topic, queue).delete().await.map_err(queue_problem)?;

    if let Some(warning) = backlog.report(events, &format!("queue {queue} was deleted")).await {
        call.warn(&warning);
    }
    Ok(())
}

async fn redrive(
    topics: Topics,
    _: Call,
    RedriveQueue { topic, queue, .. }: RedriveQueue,
) -> Result<RecordCount, Problem> {
    let records = topics.queue(&topic, &queue).redrive().await.map_err(queue_problem)?;
    Ok(RecordCount { records })
}

async fn discard(topics: Topics, _: Call, request: DiscardQueueDeadLetters) -> Result<RecordCount, Problem> {
    let records = topics.queue(&request.topic, &request.queue).discard_dead_letters().await.map_err(queue_problem)?;
    Ok(RecordCount { records })
}

async fn take(topics: Topics, _: Call, request: TakeJobs) -> Result<Vec<JobView>, Problem> {
    let TakeJobs { topic, queue, limit, wait_ms, lease_ms, .. } = request;
    let mut options = TakeOptions::default().jobs_max(limit.unwrap_or(1));
    options.wait = Duration::from_millis(wait_ms.unwrap_or(0));
    options.lease = lease_ms.map(Duration::from_millis);
    let view = |Job { record, partition, idempotency_key, deliveries, receipt, lease, .. }| {
        let record = records::view(partition, record);
        let mut view = JobView::new(receipt.to_string(), deliveries, milliseconds(lease), record);
        view.idempotency_key = idempotency_key;
        view
    };
    let jobs = topics.queue(&topic, &queue).take(options).await.map_err(queue_problem)?;
    Ok(jobs.into_iter().map(view).collect())
}

async fn acknowledge(topics: Topics, _: Call, request: AcknowledgeJobs) -> Result<RecordCount, Problem> {
    settle(&topics, &request.topic, &request.queue, request.receipts, Outcome::Acknowledge).await
}

async fn extend(topics: Topics, _: Call, request: ExtendJobs) -> Result<RecordCount, Problem> {
    let outcome = Outcome::Extend { lease: request.lease_ms.map(Duration::from_millis) };
    settle(&topics, &request.topic, &request.queue, request.receipts, outcome).await
}

async fn release(topics: Topics, _: Call, request: ReleaseJobs) -> Result<RecordCount, Problem> {
    let error = request.error.unwrap_or_else(|| "job was released".to_owned());
    let outcome = Outcome::Release { delay: Duration::from_millis(request.delay_ms.unwrap_or(0)), error };
    settle(&topics, &request.topic, &request.queue, request.receipts, outcome).await
}

async fn postpone(topics: Topics, _: Call, request: PostponeJobs) -> Result<RecordCount, Problem> {
    let outcome = Outcome::Postpone { delay: request.delay_ms.map_or(POSTPONE_DELAY, Duration::from_millis) };
    settle(&topics, &request.topic, &request.queue, request.receipts, outcome).await
}

async fn reject(topics: Topics, _: Call, request: RejectJobs) -> Result<RecordCount, Problem> {
    let outcome = Outcome::Reject { error: request.error.unwrap_or_else(|| "job was rejected".to_owned()) };
    settle(&topics, &request.topic, &request.queue, request.receipts, outcome).await
}

async fn settle(
    topics: &Topics,
    topic: &str,
    queue: &str,
    texts: Receipts,
    outcome: Outcome,
) -> Result<RecordCount, Problem> {
    let receipts: Result<Vec<Receipt>, _> = texts.receipts.iter().map(|text| text.parse()).collect();
    let receipts = receipts.map_err(Problem::invalid)?;
    topics.queue(topic, queue).settle(&receipts, outcome).await.map_err(queue_problem)?;
    Ok(RecordCount { records: receipts.len() as u64 })
}

async fn view(topics: &Topics, topic: &str, queue: String) -> Result<QueueView, QueueError> {
    let lost = loss_views::of_reader(topics, topic, Reader::queue(&queue));
    let letter_topic = tiebeam_topics::group::dead_letter_topic(topic, &queue);
    let lost_letters = loss_views::of_dead_letters(topics, &letter_topic, Reader::queue(&queue));
    let (status, lost, lost_letters) =
        futures::future::join3(topics.queue(topic, &queue).status(), lost, lost_letters).await;
    let mut status = status?;

    let shows_failure = status.partitions.iter().any(|partition| partition.topic == topic && partition.counts.is_err());
    if !lost.is_complete && !shows_failure {
        for jobs in status.partitions.iter_mut().filter(|partition| partition.topic == topic) {
            jobs.counts = Err("lost jobs can't be read; hint: try again".to_owned());
        }
    }
    if !lost_letters.is_complete {
        for letters in
            status.partitions.iter_mut().filter(|partition| partition.topic != topic && partition.counts.is_ok())
        {
            letters.counts = Err("lost dead letters can't be read; hint: try again".to_owned());
        }
    }

    let mut view = QueueView::default();
    view.lost = lost.found;
    view.lost.extend(lost_letters.found);
    view.topic = topic.to_owned();
    view.queue = queue;
    view.lease_ms = milliseconds(status.lease);
    view.deliveries_max = status.deliveries_max;
    view.jobs = counts_view(status.counts);
    view.oldest_age_ms = status.oldest_age.map(milliseconds);
    view.partitions = status.partitions.into_iter().map(partition_view).collect();
    Ok(view)
}

fn partition_view(found: QueuePartition) -> QueuePartitionView {
    let mut view = QueuePartitionView::default();
    view.topic = found.topic;
    view.partition = found.partition;
    view.oldest_age_ms = found.oldest_age.map(milliseconds);
    match found.counts {
        Ok(counts) => view.jobs = Some(counts_view(counts)),
        Err(error) => view.error = error,
    }
    view
}

fn counts_view(counts: JobCounts) -> JobCountsView {
    let mut view = JobCountsView::default();
    view.ready = counts.ready;
    view.leased = counts.leased;
    view.delayed = counts.delayed;
    view.failed = counts.failed;
    view.dead_letters = counts.dead_letters;
    view.acknowledged = counts.acknowledged;
    view.skipped = counts.skipped;
    view
}

fn milliseconds(duration: Duration) -> u64 {
    duration.as_millis().try_into().unwrap_or(u64::MAX)
}
