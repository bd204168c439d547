//! Writes the results of maps that end before their items do. The journal has no events for these writes.

use std::fmt::Display;
use std::time::Duration;

use futures::future::join_all;
use tiebeam_states::execution::TaskRequest;

use super::Runner;
use crate::binding::Dispatched;
use crate::operation::Operation;
use crate::search::UNWRITTEN_RESULTS_ATTRIBUTE;
use crate::task::TaskError;

/// How long an execution waits until the results of an unfinished map are written.
const WRITE_TIMEOUT: Duration = Duration::from_secs(120);

/// Why the files of a map weren't all written.
#[derive(Debug, thiserror::Error)]
enum WriteError {
    #[error("the writer is bound to an activity")]
    BoundToActivity,
    #[error("{}: {}", .0.error, .0.cause)]
    Failed(TaskError),
    #[error("it took more than {} s", WRITE_TIMEOUT.as_secs())]
    TimedOut,
}

impl Runner {
    /// Writes the results of the maps that the unwritten events have aborted.
    pub(super) async fn save_aborted_maps(&mut self) {
        let maps = self.execution.take_aborted_maps();
        if maps.is_empty() {
            return;
        }

        // An item that the files call pending must not be sent afterwards.
        self.stop_unneeded_requests();
        // Boxed, since few runs need it.
        Box::pin(self.save_maps(maps)).await;
    }

    /// Writes the results of all maps that run. The execution can't continue afterwards.
    pub(super) async fn abandon_maps(&mut self) {
        self.stop_requests();
        let maps = self.execution.abandon_maps();
        self.save_maps(maps).await;
    }

    async fn save_maps(&self, maps: Vec<Result<Vec<TaskRequest>, impl Display>>) {
        let mut writes = Vec::new();
        for map in maps {
            match map {
                Ok(files) => writes.push(self.save_map(files)),
                Err(error) => self.report_unsaved_map(error.to_string()).await,
            }
        }
        join_all(writes).await;
    }

    async fn save_map(&self, files: Vec<TaskRequest>) {
        tracing::debug!(instance = self.id, files = files.len(), "map ends unfinished, writing its results so far");
        let written = tiebeam_world::timeout(WRITE_TIMEOUT, self.write_files(files)).await;
        if let Err(error) = written.unwrap_or(Err(WriteError::TimedOut)) {
            self.report_unsaved_map(error.to_string()).await;
        }
    }

    /// Writes one file at a time, since the last one is the manifest.
    async fn write_files(&self, files: Vec<TaskRequest>) -> Result<(), WriteError> {
        for file in files {
            // A later task may get the number of this one, since it isn't recorded.
            let key = format!("{}/unfinished-{}", self.execution.key(&file), self.position);
            match self.call_with_key(&file, key).await.map_err(WriteError::Failed)? {
                Dispatched::Done(_) => {}
                Dispatched::Offered { .. } => return Err(WriteError::BoundToActivity),
            }
        }
        Ok(())
    }

    async fn report_unsaved_map(&self, error: String) {
        tracing::warn!(
            instance = self.id,
            error,
            "results of an unfinished map weren't written; hint: tiebeam workflow map-items lists its items"
        );

        let attributes = [(UNWRITTEN_RESULTS_ATTRIBUTE.to_owned(), true.to_string())].into();
        let operation = Operation::SetAttributes { id: self.id.clone(), attributes };
        // After an error the record fails too, so the next run comes here again.
        if let Err(error) = self.proposer.propose_operation(operation).await {
            tracing::debug!(instance = self.id, %error, "unwritten results not reported");
        }
    }
}
