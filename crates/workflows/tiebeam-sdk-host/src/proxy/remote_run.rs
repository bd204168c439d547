//! The run of a workflow's function within a program.

use std::future::pending;
use std::time::Duration;

use serde::de::DeserializeOwned;
use tiebeam_workflow::ForeignWf;

use crate::connection::{Connection, NoticeSink};
use crate::error::SessionEnd;
use crate::protocol::turns::AttemptReply;
use crate::protocol::{NodeMessage, Request};

/// The program keeps the run until this is dropped. Compensations hold it, since they outlast the function.
///
/// If the connection ends, no method returns: an error would fail an attempt, or make the instance stuck. The session
/// ends the host of the instance instead, and its leader hands it out again.
#[derive(Debug)]
pub(super) struct RemoteRun {
    connection: Connection,
    number: u64,
}

impl RemoteRun {
    pub(super) const fn new(connection: Connection, number: u64) -> Self {
        Self { connection, number }
    }

    pub(super) const fn number(&self) -> u64 {
        self.number
    }

    /// Sends a request during which the engine must leave the instance alone.
    pub(super) async fn ask_in_turn<T: DeserializeOwned>(
        &self,
        wf: &ForeignWf,
        request: &Request<'_>,
        what: &'static str,
    ) -> T {
        let _turn = wf.open_turn();
        if let Ok(reply) = self.connection.ask(request, what).await {
            return reply;
        }
        pending().await
    }

    /// Ends the connection because of a turn. Nothing of that turn is recorded.
    pub(super) async fn end_in_turn<T>(&self, wf: &ForeignWf, reason: SessionEnd) -> T {
        let _turn = wf.open_turn();
        self.connection.end(reason);
        pending().await
    }

    pub(super) async fn attempt(
        &self,
        request: &Request<'_>,
        notices: NoticeSink,
        time_limit: Duration,
    ) -> AttemptReply {
        if let Ok(reply) = self.connection.attempt(request, notices, time_limit).await {
            return reply;
        }
        pending().await
    }
}

impl Drop for RemoteRun {
    fn drop(&mut self) {
        self.connection.tell(&NodeMessage::Evict { run: self.number });
    }
}
