//! Polls workflow code and writes its events to the journal.
//!
//! Events are written when the code can't continue without waiting. All events since the last time become one record.
//! So the start of a step shares a record with the completion of the step before it, and the end of the instance with
//! the last completion.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use futures::future::BoxFuture;

use super::code::Code;
use super::run::{Record, Run};
use crate::command::Reply;
use crate::proposer::OutcomeUnknown;
use crate::query::Status;

/// The size of the events after which a record is complete, in bytes. The other events go into the next record.
const RECORD_BYTES_MAX: usize = 1024 * 1024;

/// The result of a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Exit {
    /// The instance has finished or is stuck, because of this run or another one.
    Ended,
    /// Another run has written to the journal, the journal can't be written, or it has a patch that this node's code
    /// lacks. If this node still leads, the instance must be loaded again.
    MustReload(String),
}

/// Writes a record. The future is `'static`, because it is polled beside the run that it belongs to.
pub(crate) type Write = Box<dyn Fn(Record) -> BoxFuture<'static, Result<Reply, OutcomeUnknown>> + Send>;

/// Runs `code` until its instance has ended or sleeps, and all events are written.
///
/// A panic of the code makes the instance stuck. The code runs only while the future is polled, and the journal keeps
/// all written events.
pub(crate) async fn drive(code: &mut Code, write: Write) -> Exit {
    let mut driver = Driver { run: Arc::clone(code.run()), code, write, pending_write: None };
    poll_fn(|cx| driver.poll(cx)).await
}

struct Driver<'a> {
    run: Arc<Run>,
    code: &'a mut Code,
    write: Write,
    pending_write: Option<PendingWrite>,
}

struct PendingWrite {
    sent: SentRecord,
    reply: BoxFuture<'static, Result<Reply, OutcomeUnknown>>,
}

/// A record that is being written.
#[derive(Clone, Copy)]
struct SentRecord {
    position: u32,
    count: u32,
    /// Whether the instance sleeps once the record is written.
    sleeps: bool,
}

impl Driver<'_> {
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Exit> {
        loop {
            if let Some(reason) = self.code.poll(cx) {
                if self.run.state().lacks_patch {
                    // During a rolling deployment, newer code has run the instance and will get it again.
                    return Poll::Ready(Exit::MustReload(reason));
                }
                tracing::warn!(instance = self.run.id(), reason, "workflow is stuck");
                self.run.set_stuck(reason);
            }

            if self.pending_write.is_none() {
                let Some(record) = self.run.next_record(RECORD_BYTES_MAX) else {
                    return if self.code.is_running() { Poll::Pending } else { Poll::Ready(Exit::Ended) };
                };
                let count =
                    u32::try_from(record.events.len()).expect("a record has far fewer than four billion events");
                let sent = SentRecord { position: record.position, count, sleeps: record.sleep.is_some() };
                self.pending_write = Some(PendingWrite { sent, reply: (self.write)(record) });
            }

            let Some(pending_write) = self.pending_write.as_mut() else { return Poll::Pending };
            let Poll::Ready(reply) = pending_write.reply.as_mut().poll(cx) else { return Poll::Pending };
            let sent = pending_write.sent;
            self.pending_write = None;
            if let Some(exit) = self.handle_reply(sent, reply, cx.waker()) {
                return Poll::Ready(exit);
            }
        }
    }

    /// Handles the reply to a record.
    fn handle_reply(
        &mut self,
        SentRecord { position, count, sleeps }: SentRecord,
        reply: Result<Reply, OutcomeUnknown>,
        waker: &Waker,
    ) -> Option<Exit> {
        match reply {
            Ok(Reply::Recorded { position: after }) if after == position.saturating_add(count) => {
                self.run.record_written(after, waker);
                sleeps.then_some(Exit::Ended)
            }
            Ok(Reply::Ended { status: Status::Stuck }) => Some(Exit::Ended),
            Ok(Reply::Ended { status }) => {
                tracing::debug!(instance = self.run.id(), ?status, "instance was ended by another run");
                Some(Exit::Ended)
            }

            // The record broke a limit, so the instance becomes stuck with that reason.
            Ok(Reply::Refused(refusal)) if count > 1 || self.code.is_running() => {
                tracing::debug!(
                    instance = self.run.id(),
                    position,
                    %refusal,
                    "record refused, so the instance is stuck"
                );
                self.code.abandon();
                self.run.set_stuck_at(position, refusal.to_string());
                None
            }
            Ok(other) => Some(Exit::MustReload(format!("record at {position} was answered with {other:?}"))),
            Err(lost) => Some(Exit::MustReload(lost.to_string())),
        }
    }
}
