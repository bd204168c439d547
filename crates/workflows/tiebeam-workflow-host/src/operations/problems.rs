//! Gives each error of workflows its HTTP status.

use axum::http::StatusCode;
use tiebeam_admin::Problem;
use tiebeam_workflow::{ForkError, HistoryError, OperateError, Refusal, StartDeployedError, StartError};
use tiebeam_world::error_chain;

pub(super) fn start_problem(id: &str, error: StartError) -> Problem {
    match &error {
        StartError::Refused { refusal: Refusal::IdTaken { .. }, .. } => Problem::conflict(error_chain(&error)),
        StartError::Refused { refusal, .. } if !refusal.is_retryable() => {
            Problem::invalid(format!("start of instance {id} is refused: {refusal}"))
        }
        _ => Problem::unavailable(error_chain(&error)),
    }
}

pub(super) fn start_deployed_problem(id: &str, error: StartDeployedError) -> Problem {
    match error {
        StartDeployedError::Workflows(_) => {
            Problem::unavailable(format!("instance {id} may have been started: {}", error_chain(&error)))
        }
        _ if error.is_retryable() => Problem::unavailable(error_chain(&error)),
        StartDeployedError::NotDeployed { .. } => Problem::not_found(error),
        StartDeployedError::Refused { refusal: Refusal::IdTaken { .. } | Refusal::Finished(_), .. } => {
            Problem::conflict(error)
        }
        StartDeployedError::Refused { refusal: Refusal::KeyReused, .. } => {
            Problem::new(StatusCode::UNPROCESSABLE_ENTITY, error)
        }
        _ => Problem::invalid(error),
    }
}

pub(super) fn fork_problem(error: ForkError) -> Problem {
    match error {
        ForkError::Workflows(error) | ForkError::History(HistoryError::Workflows(error)) => Problem::unavailable(error),
        _ if error.is_retryable() => Problem::unavailable(error_chain(&error)),
        ForkError::History(HistoryError::Unknown(_) | HistoryError::Removed(_)) => Problem::not_found(error),
        ForkError::Refused { refusal: Refusal::IdTaken { .. }, .. } => Problem::conflict(error),
        _ => Problem::invalid(error),
    }
}

pub(super) fn history_problem(error: HistoryError) -> Problem {
    match error {
        HistoryError::Unknown(_) | HistoryError::Removed(_) | HistoryError::NoDefinition { .. } => {
            Problem::not_found(error)
        }
        HistoryError::Replay { .. } => Problem::internal(error),
        _ => Problem::unavailable(error),
    }
}

pub(super) fn operate_problem(error: OperateError) -> Problem {
    match error {
        OperateError::Workflows(error) => Problem::unavailable(error),
        OperateError::Unknown(_) => Problem::not_found(error),
        OperateError::Refused { refusal: Refusal::KeyReused, .. } => {
            Problem::new(StatusCode::UNPROCESSABLE_ENTITY, error)
        }
        OperateError::Refused { .. } => Problem::invalid(error),
        OperateError::NotReplaced { .. } if error.is_retryable() => Problem::unavailable(error),
        OperateError::NotReplaced { ref reason, .. }
            if matches!(**reason, ForkError::Attribute(_) | ForkError::Refused { .. }) =>
        {
            Problem::invalid(error)
        }
        _ => Problem::conflict(error),
    }
}

pub(super) fn unknown_status(given: &str, known: &[&str]) -> Problem {
    Problem::invalid(format!("there is no status {given:?}; there are {}", known.join(", ")))
}
