//! The redrives and map runs of instances of deployed definitions.

use futures::future::BoxFuture;
use tiebeam_states::execution::MapRunUpdate;

use super::{OperateError, Workflows, WorkflowsError};
use crate::compaction::redrive_times;
use crate::execution::UPDATE_MAP_RUN;
use crate::history::{self, ExecutionReport, HistoryError};
use crate::search::{Attributes, REDRIVE_ATTRIBUTE};

impl Workflows {
    /// Replays an instance of a deployed definition, and returns its map runs and whether it can be redriven.
    ///
    /// # Errors
    /// [`HistoryError`]
    #[doc(hidden)]
    pub fn execution_report<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<ExecutionReport, HistoryError>> {
        Box::pin(async move {
            let (details, journal) = self.details_and_journal(id).await?;
            if details.is_code() {
                return Ok(ExecutionReport::default());
            }
            self.replay(details, journal, history::report).await
        })
    }

    /// Returns when an instance was redriven, in milliseconds since 1970, the oldest time first. Its `attributes` tell
    /// whether the journal has to be read.
    ///
    /// # Errors
    /// [`RequestError`](crate::RequestError)
    #[doc(hidden)]
    pub async fn redrive_times(&self, id: &str, attributes: &Attributes) -> Result<Vec<i64>, WorkflowsError> {
        if !attributes.contains_key(REDRIVE_ATTRIBUTE) {
            return Ok(Vec::new());
        }
        Ok(redrive_times(&self.recorded_events(id).await?))
    }

    /// Asks an instance to change the limits of one of its map runs, and waits until the request is durable. Needs
    /// [cluster version 3](Workflows::is_finalized).
    ///
    /// # Errors
    /// [`OperateError`]
    #[doc(hidden)]
    pub async fn update_map_run(&self, id: &str, update: &MapRunUpdate) -> Result<(), OperateError> {
        self.signal(id, UPDATE_MAP_RUN, serde_json::to_vec(update).expect("it has no map with other keys than text"))
            .await
    }

    /// Returns whether the cluster has version 3, so that all its nodes know redrives, map runs and published versions.
    ///
    /// # Errors
    /// [`RequestError`](crate::RequestError) for the partition of `id`.
    #[doc(hidden)]
    pub async fn is_finalized(&self, id: &str) -> Result<bool, WorkflowsError> {
        self.is_upgraded(self.partition_of(id)).await
    }
}
