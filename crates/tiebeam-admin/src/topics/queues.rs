//! Queues and their jobs as JSON.

use std::time::Duration;

use axum::http::StatusCode;
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use tiebeam_api::operations::{
    AcknowledgeJobs, CreateQueue, DeleteQueue, ExtendJobs, GetQueue, ListQueues, PostponeJobs, RedriveQueue,
    RejectJobs, ReleaseJobs, TakeJobs,
};
use tiebeam_api::{Deleted, JobCountsView, JobView, QueuePartitionView, QueueView, Receipts, RecordCount};
use tiebeam_topics::Topics;
use tiebeam_topics::catalog::TopicError;
use tiebeam_topics::group::GroupStart;
use tiebeam_topics::loss::Reader;
use tiebeam_topics::queue::{Job, JobCounts, Outcome, QueueError, QueueOptions, QueuePartition, Receipt, TakeOptions};
use tiebeam_world::error_chain;

use super::records;
use crate::call::Call;
use crate::operation_set::Operations;
use crate::problem::Problem;

/// How many topics are asked for their queues at a time.
const TOPICS_AT_ONCE: usize = 32;

/// The default delay of a postponed job. Without one, a worker would spin for the whole outage.
const POSTPONE_DELAY: Duration = Duration::from_secs(1);

pub(super) fn operations() -> Operations {
    let queues = Operations::default().with(list).with(describe).with(create).with(delete).with(redrive);
    queues.with(take).with(acknowledge).with(extend).with(release).with(postpone).with(reject)
}

async fn list(call: Call, request: ListQueues) -> Result<Vec<QueueView>, Problem> {
    let topics = call.source().topics();
    let names = match request.topic {
        Some(topic) => vec![topics.find(&topic).await?.name],
        // Unlike `Topics::list`, this has the topics of events.
        None => topics.admin().list().await?.into_iter().map(|topic| topic.name).collect(),
    };
    let of_topics: Vec<_> = names.iter().map(|topic| views(&topics, topic).boxed()).collect();
    Ok(stream::iter(of_topics).buffered(TOPICS_AT_ONCE).try_concat().await?)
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

async fn describe(call: Call, GetQueue { topic, queue, .. }: GetQueue) -> Result<QueueView, Problem> {
    Ok(view(&call.source().topics(), &topic, queue).await?)
}

async fn create(
    call: Call,
    CreateQueue { topic, queue, options: change, .. }: CreateQueue,
) -> Result<QueueView, Problem> {
    let mut options =
        QueueOptions::default().start(if change.from_end { GroupStart::End } else { GroupStart::Beginning });
    (options.lease, options.deliveries_max) = (change.lease_ms.map(Duration::from_millis), change.deliveries_max);
    let topics = call.source().topics();
    topics.queue(&topic, &queue).create(options).await?;
    Ok(view(&topics, &topic, queue).await?)
}

async fn delete(call: Call, DeleteQueue { topic, queue, .. }: DeleteQueue) -> Result<Deleted, Problem> {
    call.source().topics().queue(&topic, &queue).delete().await?;
    Ok(Deleted { deleted: queue })
}

async fn redrive(call: Call, RedriveQueue { topic, queue, .. }: RedriveQueue) -> Result<RecordCount, Problem> {
    Ok(RecordCount { records: call.source().topics().queue(&topic, &queue).redrive().await? })
}

async fn take(call: Call, request: TakeJobs) -> Result<Vec<JobView>, Problem> {
    let TakeJobs { topic, queue, limit, wait_ms, lease_ms, .. } = request;
    let mut options = TakeOptions::default().jobs_max(limit.unwrap_or(1));
    (options.wait, options.lease) = (Duration::from_millis(wait_ms.unwrap_or(0)), lease_ms.map(Duration::from_millis));
    let view = |Job { record, partition, deliveries, receipt, lease, .. }| {
        JobView::new(receipt.to_string(), deliveries, milliseconds(lease), records::view(partition, record))
    };
    Ok(call.source().topics().queue(&topic, &queue).take(options).await?.into_iter().map(view).collect())
}

async fn acknowledge(call: Call, request: AcknowledgeJobs) -> Result<RecordCount, Problem> {
    settle(&call, &request.topic, &request.queue, request.receipts, Outcome::Acknowledge).await
}

async fn extend(call: Call, request: ExtendJobs) -> Result<RecordCount, Problem> {
    let outcome = Outcome::Extend { lease: request.lease_ms.map(Duration::from_millis) };
    settle(&call, &request.topic, &request.queue, request.receipts, outcome).await
}

async fn release(call: Call, request: ReleaseJobs) -> Result<RecordCount, Problem> {
    let error = request.error.unwrap_or_else(|| "job was released".to_owned());
    let outcome = Outcome::Release { delay: Duration::from_millis(request.delay_ms.unwrap_or(0)), error };
    settle(&call, &request.topic, &request.queue, request.receipts, outcome).await
}

async fn postpone(call: Call, request: PostponeJobs) -> Result<RecordCount, Problem> {
    let outcome = Outcome::Postpone { delay: request.delay_ms.map_or(POSTPONE_DELAY, Duration::from_millis) };
    settle(&call, &request.topic, &request.queue, request.receipts, outcome).await
}

async fn reject(call: Call, request: RejectJobs) -> Result<RecordCount, Problem> {
    let outcome = Outcome::Reject { error: request.error.unwrap_or_else(|| "job was rejected".to_owned()) };
    settle(&call, &request.topic, &request.queue, request.receipts, outcome).await
}

async fn settle(
    call: &Call,
    topic: &str,
    queue: &str,
    texts: Receipts,
    outcome: Outcome,
) -> Result<RecordCount, Problem> {
    let receipts: Result<Vec<Receipt>, _> = texts.receipts.iter().map(|text| text.parse()).collect();
    let receipts = receipts.map_err(Problem::invalid)?;
    call.source().topics().queue(topic, queue).settle(&receipts, outcome).await?;
    Ok(RecordCount { records: receipts.len() as u64 })
}

impl From<QueueError> for Problem {
    fn from(error: QueueError) -> Self {
        let status = match error {
            QueueError::Topic(error) => return error.into(),
            QueueError::Invalid(_) => StatusCode::BAD_REQUEST,
            QueueError::NotFound { .. } => StatusCode::NOT_FOUND,
            QueueError::Stale(_) | QueueError::Upgrade(_) => StatusCode::CONFLICT,
            _ => StatusCode::SERVICE_UNAVAILABLE,
        };
        Self::new(status, error_chain(&error))
    }
}

async fn view(topics: &Topics, topic: &str, queue: String) -> Result<QueueView, QueueError> {
    let lost = crate::losses::with_dead_letters(topics, topic, Reader::queue(&queue));
    let (status, lost) = futures::future::join(topics.queue(topic, &queue).status(), lost).await;
    let status = status?;
    let mut view = QueueView::default();
    view.lost = lost;
    (view.topic, view.queue) = (topic.to_owned(), queue);
    (view.lease_ms, view.deliveries_max) = (milliseconds(status.lease), status.deliveries_max);
    (view.jobs, view.oldest_age_ms) = (counts_view(status.counts), status.oldest_age.map(milliseconds));
    view.partitions = status.partitions.into_iter().map(partition_view).collect();
    Ok(view)
}

fn partition_view(found: QueuePartition) -> QueuePartitionView {
    let mut view = QueuePartitionView::default();
    (view.topic, view.partition) = (found.topic, found.partition);
    view.oldest_age_ms = found.oldest_age.map(milliseconds);
    match found.counts {
        Ok(counts) => view.jobs = Some(counts_view(counts)),
        Err(error) => view.error = error,
    }
    view
}

fn counts_view(counts: JobCounts) -> JobCountsView {
    let mut view = JobCountsView::default();
    (view.ready, view.leased, view.delayed, view.failed) = (counts.ready, counts.leased, counts.delayed, counts.failed);
    (view.dead_letters, view.acknowledged, view.skipped) = (counts.dead_letters, counts.acknowledged, counts.skipped);
    view
}

fn milliseconds(duration: Duration) -> u64 {
    duration.as_millis().try_into().unwrap_or(u64::MAX)
}
