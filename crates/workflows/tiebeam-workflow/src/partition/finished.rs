//! A finished instance, without its history.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::instance::Instance;
use super::listing::Listing;
use crate::event::Event;
use crate::limits::{ERROR_BYTES_MAX, RESULT_KEPT_BYTES_MAX};
use crate::query::{InstanceDetails, InstanceView, Status};
use crate::search::Attributes;

/// The row of a finished instance. The order of the fields is part of the format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Finished {
    pub(super) outcome: Outcome,
    pub(super) attributes: Attributes,
    /// Counts the ends in the partition.
    pub(super) number: u64,
    /// The number of rows of its history; 0 if that was removed.
    pub(super) chunks: u32,
    /// The approximate size of those rows.
    pub(super) bytes: u64,
}

/// How an instance has ended. Snapshots of version 2 have these fields in this order, too.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Outcome {
    pub(super) definition: String,
    pub(super) version: u32,
    pub(super) status: Status,
    pub(super) position: u32,
    pub(super) attempts: u32,
    /// Empty if it is larger than [`RESULT_KEPT_BYTES_MAX`]; then only the history has it.
    pub(super) result: Bytes,
    pub(super) error: String,
    pub(super) started_ms: i64,
    pub(super) finished_ms: i64,
    /// The note of the operator who resolved it after it failed.
    pub(super) resolution: Option<String>,
}

impl Outcome {
    /// Returns the outcome of an instance whose last event, its end, isn't in a row yet.
    pub(super) fn of(instance: &Instance) -> Self {
        let (result, error) = match instance.tail.events().last() {
            Some(Event::Completed { result }) if result.len() <= RESULT_KEPT_BYTES_MAX => (result.clone(), ""),
            Some(Event::Compensated { error } | Event::Failed { error } | Event::Cancelled { reason: error }) => {
                (Bytes::new(), &error[..error.floor_char_boundary(ERROR_BYTES_MAX)])
            }
            _ => (Bytes::new(), ""),
        };

        Self {
            definition: instance.start.definition.clone(),
            version: instance.start.version,
            status: instance.status,
            position: instance.position(),
            attempts: instance.attempts,
            result,
            error: error.to_owned(),
            started_ms: instance.start.at_ms,
            finished_ms: instance.last_ms,
            resolution: None,
        }
    }
}

impl Finished {
    pub(super) fn listing(&self) -> Listing {
        Listing {
            definition: self.outcome.definition.clone(),
            status: self.outcome.status,
            is_resolved: self.outcome.resolution.is_some(),
            started_ms: self.outcome.started_ms,
            attributes: self.attributes.clone(),
            sleeps_until_ms: None,
            end: Some((self.number, self.outcome.finished_ms)),
        }
    }

    /// Returns the details without the input and the result.
    pub(super) fn details(&self, id: &str) -> InstanceDetails {
        let Outcome {
            definition, version, status, position, attempts, error, started_ms, finished_ms, resolution, ..
        } = self.outcome.clone();
        InstanceDetails {
            view: InstanceView {
                id: id.to_owned(),
                definition,
                status,
                position,
                attempts,
                result: Bytes::new(),
                error,
            },
            version,
            input: Bytes::new(),
            started_ms,
            finished_ms,
            sleeps_until_ms: None,
            has_history: self.chunks > 0,
            resolution,
        }
    }
}
