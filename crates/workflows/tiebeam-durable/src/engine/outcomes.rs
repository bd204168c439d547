//! Turns the outcomes of jobs into changes and answers.

use std::sync::atomic::Ordering;

use tiebeam_actor::Pid;
use tiebeam_topics::item::ItemId;
use tiebeam_wire::ClusterVersion;

use super::jobs::{Returned, Started, Work};
use super::requests::response;
use super::{Engine, PAUSE};
use crate::database::{Cause, Failure, Stored, page};
use crate::effects::{ActorId, Destination, Effects};
use crate::error::DurableError;
use crate::job::{JOB_BYTES, Mismatch, Obstacle, Outcome, Page, Reply, Snapshot, Step};
use crate::json::shortened;
use crate::limits::{OUTBOX_MAX, READ_BYTES_MAX, millis};
use crate::tables::{DUE, Key};
use crate::trigger::Trigger;

/// A host that asks for one row gets up to this many, since methods often read neighbours.
const PREFETCHED_ROWS: u32 = 32;

/// The prefetched rows end at about this size.
const PREFETCHED_BYTES: usize = 16 * 1024;

impl Engine {
    pub(super) fn returned(&mut self, Returned(host, jobs, outcomes): Returned) {
        self.free(host);
        // A host that runs no job at all would be asked for ever.
        let is_down = outcomes.as_ref().is_none_or(Vec::is_empty);
        let mut outcomes = outcomes.into_iter().flatten();
        for started in jobs {
            match outcomes.next() {
                Some(outcome) => self.integrate(started, outcome),
                None => {
                    if let Some(activation) = self.active.get_mut(&started.actor).filter(|_| is_down) {
                        tracing::debug!(
                            actor = %started.actor,
                            node = %host.node,
                            "host has run no job, trying another"
                        );
                        activation.attempt.skip(started.host, None);
                    }
                    self.release(started.actor);
                }
            }
        }
    }

    pub(super) fn integrate(&mut self, started: Started, Outcome { steps, snapshot, obstacle }: Outcome) {
        let Started { actor, host, at_ms, number, mut event_count } = started;
        if !self.admit_signals(&actor, &steps) {
            return self.release(actor);
        }

        let number = number.or_else(|| snapshot.as_ref().map(|_| self.database.create(&actor)));
        let stored = match self.active[&actor].queue.front() {
            Some(Work::Stored(what)) => Some(what.clone()),
            _ => None,
        };

        let has_steps = !steps.is_empty();
        let mut handled = 0;
        let mut failure = None;
        let mut deletes = false;
        for (index, mut step) in (0..).zip(steps) {
            let notices = step.take_notices();
            let is_read = matches!(step, Step::Read(_));
            let (reply, effects) = match step {
                Step::Done { reply, effects } => (Reply::Value(reply), Some(effects)),
                Step::Read(reply) | Step::Rejected(reply) => (reply, None),
                Step::Notified { reply, .. } => (Reply::Value(reply), None),
            };
            self.shared.counters.of(&reply).fetch_add(1, Ordering::Relaxed);

            let trigger = effects.as_ref().and_then(|effects| self.trigger(&actor, number, index, effects));
            if let (Some(Stored::Timer(name)), Some(number), Reply::Value(_)) = (&stored, number, &reply) {
                // This comes first, since the method may replace its timer.
                self.database.tick(&actor, number, name, at_ms);
            }
            if let Some((effects, number)) = effects.zip(number) {
                deletes = effects.deletes;
                event_count = self.apply(&actor, (number, event_count), trigger, *effects);
            }
            self.announce_notices(&actor, notices);

            match (&stored, reply) {
                (None, reply) => self.answer_call(&actor, reply, is_read),
                (Some(_), Reply::Value(_)) => handled += 1,
                (Some(_), Reply::Refused(error)) => failure = Some(shortened(format!("it returned the error {error}"))),
                (Some(_), Reply::Failed(error)) => failure = Some(error),
            }
        }

        match (number, snapshot) {
            (Some(number), _) if deletes => {
                self.database.delete(&actor, number);
                self.announce_deletion(&actor);
            }
            (Some(number), Some(snapshot)) => self.store_state(&actor, number, event_count, snapshot),
            _ => {}
        }

        if let Some(what) = stored.filter(|_| has_steps) {
            // The rest of a mailbox is due again, and so waits behind the calls that have come meanwhile.
            self.pop(&actor);
            self.database.consume(&actor, if what == Stored::Mailbox { handled } else { 0 });
            if let Some(error) = failure {
                self.fail_stored(&actor, &what, Failure { error, cause: Cause::Error });
            }
        } else if let Some(obstacle) = obstacle.filter(|_| !has_steps) {
            self.handle_obstacle(&actor, host, number, obstacle);
        }
        self.release(actor);
    }

    /// Carries out the effects of a method of the actor with `number`. Returns its new number of events.
    fn apply(
        &mut self,
        actor: &ActorId,
        (number, event_count): (u64, u64),
        trigger: Option<Trigger>,
        effects: Effects,
    ) -> u64 {
        let events = effects.events.len() as u64;
        let outboxes = effects.workflows.iter().map(|start| Destination::Workflow(start.name.clone())).collect();

        self.announce_events(actor, number, &effects.events);
        self.database.apply(actor, (number, event_count), trigger, effects);
        self.hold_current_call(actor, outboxes);
        event_count + events
    }

    /// Identifies the work of the step at `index` of a job, if its `effects` need ids and all cores can read those.
    fn trigger(&self, actor: &ActorId, number: Option<u64>, index: u64, effects: &Effects) -> Option<Trigger> {
        let Effects { messages, records, signals, timers, .. } = effects;
        let needs_no_id = messages.is_empty() && records.is_empty() && signals.is_empty() && timers.is_empty();
        if needs_no_id || self.group.cluster_version() < ClusterVersion::V5 {
            return None;
        }

        match self.active.get(actor)?.queue.front()? {
            Work::Call(ticket, _) => Some(Trigger::Call(ticket.item())),
            Work::Stored(Stored::Mailbox) => {
                // A message from before cluster version 5 has no id, but those that follow from it need one.
                Some(Trigger::Stored(self.database.message_id(actor, index).unwrap_or_else(ItemId::random)))
            }
            Work::Stored(Stored::Timer(name)) => self.database.tick_id(actor, number?, name).map(Trigger::Stored),
            Work::Delete(_) => None,
        }
    }

    /// Returns false if a step has a signal, which the cores of an older cluster couldn't read from its outbox. The
    /// steps before it run again without it, since an outcome has only their last state.
    fn admit_signals(&mut self, actor: &ActorId, steps: &[Step]) -> bool {
        let Some(first) = steps.iter().position(Step::has_signals) else { return true };
        let version = self.group.cluster_version();
        let Err(error) = version.require(ClusterVersion::V4, "a signal from a durable actor") else { return true };
        if first == 0 {
            self.fail_first(actor, DurableError::Failed(format!("{actor} can't signal: {error}")), Cause::Wait);
        } else if let Some(activation) = self.active.get_mut(actor) {
            activation.attempt.allowed_inputs = Some(first);
        }
        false
    }

    /// Stores a state, unless it is being rebuilt and lacks events.
    fn store_state(&mut self, actor: &ActorId, number: u64, event_count: u64, snapshot: Snapshot) {
        let Some(activation) = self.active.get_mut(actor) else { return };
        activation.attempt.rebuilt = None;
        if snapshot.event_count < event_count {
            activation.attempt.rebuilt = Some(snapshot);
        } else {
            self.database.store(actor, number, event_count, snapshot);
        }
    }

    fn answer_call(&mut self, actor: &ActorId, reply: Reply, is_read: bool) {
        let Some(Work::Call(ticket, input)) = self.pop(actor) else { return };
        let reply = match reply {
            Reply::Failed(reason) => Reply::Failed(format!("{} of {actor} has failed: {reason}", input.method)),
            reply => reply,
        };
        if is_read { self.answer(&ticket, response(reply)) } else { self.answer_for_good(ticket, reply) }
    }

    /// Prepares the next job for the first work of an actor, or fails that work.
    fn handle_obstacle(&mut self, actor: &ActorId, host: Option<Pid>, number: Option<u64>, obstacle: Obstacle) {
        let Some(attempt) = self.active.get_mut(actor).map(|activation| &mut activation.attempt) else { return };
        match obstacle {
            Obstacle::Mismatch(mismatch) => {
                // The text of the mismatch may quote the state or the arguments.
                tracing::debug!(%actor, ?host, "code of a host doesn't fit the actor, trying another");
                attempt.skip(host, Some(mismatch));
            }
            Obstacle::NeedsRows(mut range) => {
                let sent: usize = attempt.pages.iter().map(Page::bytes).sum();
                if sent > 2 * READ_BYTES_MAX {
                    let error = format!("a method of {actor} needs more than {READ_BYTES_MAX} bytes of rows");
                    return self.fail_first(actor, DurableError::Failed(error), Cause::Error);
                }

                let mut bytes = JOB_BYTES;
                if range.count == 1 && sent < READ_BYTES_MAX / 2 {
                    range.count = PREFETCHED_ROWS;
                    range.prefix = String::new();
                    bytes = PREFETCHED_BYTES;
                }
                attempt.pages.push(page(&self.database.rows, number.unwrap_or(0), &range, bytes));
            }
            Obstacle::OutboxFull(to) => {
                tracing::debug!(%actor, %to, "outbox is full, so the actor must wait");
                let error = format!("{actor} must wait, since {OUTBOX_MAX} rows wait in the outbox for {to}");
                self.fail_first(actor, DurableError::Unavailable(error), Cause::Wait);
            }
        }
    }

    /// Fails the first work of an actor, since no host is left that could do it.
    pub(super) fn give_up(&mut self, actor: ActorId) {
        let Some(activation) = self.active.get_mut(&actor) else { return };
        let method = match activation.queue.front() {
            Some(Work::Call(_, input)) => &input.method,
            _ => "the message",
        };

        let mismatch = activation.attempt.mismatch.take().filter(|_| !activation.attempt.has_silent_host);
        if let Some(Mismatch::Data(reason) | Mismatch::Newer(reason)) = &mismatch {
            self.shared.unreadable.fetch_add(1, Ordering::Relaxed);
            // A caller gets the reason as its answer.
            if matches!(activation.queue.front(), Some(Work::Stored(_))) {
                tracing::warn!(%actor, reason, "message waits, since no code can read its durable actor");
            }
        }

        let (error, cause) = match mismatch {
            Some(Mismatch::Data(why)) => {
                (DurableError::Unreadable(format!("{actor} can't be used: {why}")), Cause::Wait)
            }
            Some(Mismatch::Arguments(why)) => {
                (DurableError::Invalid(format!("{actor} can't take {method}: {why}")), Cause::Mismatch)
            }
            Some(Mismatch::Method(why)) => {
                (DurableError::NotFound(format!("{actor} has no method for {method}: {why}")), Cause::Mismatch)
            }
            Some(Mismatch::Newer(why)) => {
                (DurableError::Unavailable(format!("{actor} waits for a node with newer code: {why}")), Cause::Wait)
            }
            None if matches!(activation.queue.front(), Some(Work::Stored(_))) => {
                // This isn't an attempt. The work is found again when a host answers.
                self.pop(&actor);
                let due_ms = self.database.now_ms.saturating_add(millis(PAUSE));
                self.database.rescan(&actor.kind, Key::of(DUE).text(&actor.kind), due_ms);
                return self.release(actor);
            }
            None => (DurableError::Unavailable(format!("no node that answers has the code of {actor}")), Cause::Wait),
        };

        tracing::debug!(%actor, ?cause, "no host is left that can run the actor, giving up");
        self.fail_first(&actor, error, cause);
        self.release(actor);
    }

    fn fail_first(&mut self, actor: &ActorId, error: DurableError<String>, cause: Cause) {
        match self.pop(actor) {
            Some(Work::Call(ticket, _) | Work::Delete(ticket)) => self.answer(&ticket, Err(error)),
            Some(Work::Stored(what)) => self.fail_stored(actor, &what, Failure { error: error.to_string(), cause }),
            None => {}
        }
    }

    fn fail_stored(&mut self, actor: &ActorId, what: &Stored, failure: Failure) {
        tracing::debug!(%actor, ?what, "message of a durable actor has failed");
        self.database.fail(actor, what, failure);
    }
}
