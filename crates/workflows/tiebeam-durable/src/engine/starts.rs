//! Holds back a reply until the workflows that its method has started exist, so that the caller can use them at once.

use std::time::Duration;

use tokio::sync::oneshot;

use super::Engine;
use super::jobs::Work;
use crate::effects::{ActorId, Destination};
use crate::limits::START_WAIT_MAX;
use crate::protocol::Response;

type ReplyTo = oneshot::Sender<Response>;

impl Engine {
    /// Holds the reply to the first work of an actor, if that is a call, until `outboxes` have sent their present rows.
    pub(super) fn hold_current_call(&mut self, actor: &ActorId, outboxes: Vec<Destination>) {
        if outboxes.is_empty() {
            return;
        }
        let Some(Work::Call(ticket, _)) = self.active[actor].queue.front() else { return };
        let Some((ticket, (tag, attempts))) = self.open_requests.remove_entry(ticket) else { return };
        let attempts = attempts.into_iter().map(|to| self.hold(to, &outboxes, START_WAIT_MAX)).collect();
        self.open_requests.insert(ticket, (tag, attempts));
    }

    /// Holds a recorded reply. Its row doesn't name the workflows, so it waits for all of them.
    pub(super) fn hold_repetition(&mut self, to: ReplyTo, recorded_ms: i64) -> ReplyTo {
        let age = Duration::from_millis(self.database.now_ms.abs_diff(recorded_ms));
        let Some(timeout) = START_WAIT_MAX.checked_sub(age) else { return to };
        let mut outboxes = Vec::new();
        for (destination, outbox) in &self.database.outboxes {
            if matches!(destination, Destination::Workflow(_)) && outbox.first < outbox.end {
                outboxes.push(destination.clone());
            }
        }
        self.hold(to, &outboxes, timeout)
    }

    /// Returns a sender that takes the place of `to`.
    fn hold(&mut self, to: ReplyTo, outboxes: &[Destination], timeout: Duration) -> ReplyTo {
        let mut awaited = Vec::new();
        for outbox in outboxes {
            let progress = self.awaited_from.entry(outbox.clone()).or_default().subscribe();
            awaited.push((progress, self.database.outboxes[outbox].end));
        }
        let sent = async move {
            for (mut progress, end) in awaited {
                // The engine holds the sender, so this doesn't fail.
                drop(progress.wait_for(|first| *first >= end).await);
            }
        };

        let (substitute, committed) = oneshot::channel::<Response>();
        self.held_replies.push(Box::pin(async move {
            let Ok(response) = committed.await else { return };
            // The starts are committed, so the reply is true even if they are late.
            let _ = tiebeam_world::timeout(timeout, sent).await;
            drop(to.send(response));
        }));
        substitute
    }
}
