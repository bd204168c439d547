//! The run of a workflow's function within a program.

use std::future::pending;
use std::time::Duration;

use serde_json::value::RawValue;
use tiebeam_workflow::ForeignWf;

use crate::connection::{Connection, Ended, NoticeSink};
use crate::error::SessionEnd;
use crate::limits::CRASHES_MAX;
use crate::protocol::turns::{AttemptReply, CheckReply, Turn};
use crate::protocol::{NodeMessage, Request};
use crate::suspects::{Admission, Work};

/// The program keeps the run until this is dropped. Compensations hold it, since they outlast the function.
///
/// If the connection ends, no method returns: an error would fail an attempt, or make the instance stuck. The session
/// ends the host of the instance instead, and its leader hands it out again.
#[derive(Debug)]
pub(super) struct RemoteRun {
    connection: Connection,
    admission: Admission,
    number: u64,
}

impl RemoteRun {
    pub(super) const fn new(connection: Connection, admission: Admission, number: u64) -> Self {
        Self { connection, admission, number }
    }

    pub(super) const fn number(&self) -> u64 {
        self.number
    }

    /// Runs the turn that follows the outcome of `operation`.
    pub(super) async fn take_turn(&self, wf: &ForeignWf, operation: u64, request: &Request<'_>) -> Turn {
        let work = Work::Turn(wf.wf().id().to_owned(), operation);
        if self.admission.take_failure(&work) {
            return wf
                .refuse_deadly_code(&format!("{CRASHES_MAX} times at the same place; hint: see the program's log"))
                .await;
        }

        let _turn = wf.open_turn();
        let admitted = self.admission.admit(vec![work]).await;
        if self.connection.has_ended() {
            admitted.withdraw();
            return lose_turn(wf).await;
        }

        match self.connection.ask(request, "turn").await {
            Ok(turn) => {
                admitted.finish();
                turn
            }
            Err(Ended) => {
                drop(admitted);
                lose_turn(wf).await
            }
        }
    }

    /// Returns why the code can't read the payload of a signal. This is a turn, so that no timer overtakes the signal.
    pub(super) async fn check(&self, wf: &ForeignWf, operation: u64, payload: &RawValue) -> Option<String> {
        let _turn = wf.open_turn();
        let request = Request::Check { run: self.number, operation, payload };
        match self.connection.ask::<CheckReply>(&request, "reply to check").await {
            Ok(reply) => reply.error,
            Err(Ended) => lose_turn(wf).await,
        }
    }

    /// Ends the connection because of a turn. Nothing of that turn is recorded.
    pub(super) async fn end_in_turn<T>(&self, wf: &ForeignWf, reason: SessionEnd) -> T {
        let _turn = wf.open_turn();
        self.connection.end(reason);
        lose_turn(wf).await
    }

    pub(super) const fn admission(&self) -> &Admission {
        &self.admission
    }

    /// Makes an attempt of `step`, or of its compensation.
    pub(super) async fn attempt(
        &self,
        step: &Work,
        request: &Request<'_>,
        notices: NoticeSink,
        time_limit: Duration,
    ) -> AttemptReply {
        // A step that the program never gets is no suspect.
        if self.connection.has_ended() {
            return pending().await;
        }

        if let Ok(reply) = self.connection.attempt(request, notices, time_limit).await {
            self.admission.note_answered_step(step);
            return reply;
        }
        self.admission.note_lost_step(step);
        pending().await
    }
}

impl Drop for RemoteRun {
    fn drop(&mut self) {
        self.connection.tell(&NodeMessage::Evict { run: self.number });
    }
}

async fn lose_turn<T>(wf: &ForeignWf) -> T {
    wf.lose_turn();
    pending().await
}
