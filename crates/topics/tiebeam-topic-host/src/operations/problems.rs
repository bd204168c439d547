//! Gives each error of topics its status in HTTP.

use axum::http::StatusCode;
use tiebeam_admin::Problem;
use tiebeam_topics::catalog::TopicError;
use tiebeam_topics::queue::QueueError;
use tiebeam_topics::{GroupError, PublishError, ReadError};
use tiebeam_world::error_chain;

/// Answers a request that failed in the catalog: 400, 404, 409, or 503 if a retry can help.
#[must_use]
pub fn topic_problem(error: TopicError) -> Problem {
    Problem::new(status_of(&error), error_chain(&error))
}

/// Answers a request about a consumer group that failed: 400, 404, 409, or 503 if a retry can help.
#[must_use]
pub fn group_problem(error: GroupError) -> Problem {
    let status = match &error {
        GroupError::Read(ReadError::Topic(error)) => status_of(error),
        GroupError::Read(ReadError::Partition { .. }) => StatusCode::BAD_REQUEST,
        GroupError::NotFound { .. } => StatusCode::NOT_FOUND,
        GroupError::Active { .. }
        | GroupError::Conflict { .. }
        | GroupError::Partition { .. }
        | GroupError::NotSkipped { .. }
        | GroupError::Upgrade(_)
        | GroupError::Internal(_) => StatusCode::CONFLICT,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    };
    Problem::new(status, error_chain(&error))
}

pub(crate) fn queue_problem(error: QueueError) -> Problem {
    let status = match error {
        QueueError::Topic(error) => return topic_problem(error),
        QueueError::Invalid(_) => StatusCode::BAD_REQUEST,
        QueueError::NotFound { .. } => StatusCode::NOT_FOUND,
        QueueError::Stale(_) | QueueError::Upgrade(_) => StatusCode::CONFLICT,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    };
    Problem::new(status, error_chain(&error))
}

/// Answers a request that failed to read records: 400, 404, or 503 if a retry can help.
#[must_use]
pub fn read_problem(error: ReadError) -> Problem {
    let status = match &error {
        ReadError::Topic(error) => status_of(error),
        ReadError::Partition { .. } => StatusCode::BAD_REQUEST,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    };
    Problem::new(status, error_chain(&error))
}

pub(super) fn publish_problem(error: PublishError) -> Problem {
    let status = match &error {
        PublishError::Topic(error) => status_of(error),
        PublishError::Record { .. } | PublishError::Partition { .. } | PublishError::Delay(_) => {
            StatusCode::BAD_REQUEST
        }
        PublishError::Schema { source, .. } if !source.is_retryable() => StatusCode::BAD_REQUEST,
        PublishError::Upgrade(_) => StatusCode::CONFLICT,
        PublishError::Full { .. } => StatusCode::INSUFFICIENT_STORAGE,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    };
    Problem::new(status, error_chain(&error))
}

fn status_of(error: &TopicError) -> StatusCode {
    match error {
        TopicError::Invalid(_) | TopicError::Setting(_) => StatusCode::BAD_REQUEST,
        TopicError::Exists(_) => StatusCode::CONFLICT,
        TopicError::NotFound(_) => StatusCode::NOT_FOUND,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    }
}
