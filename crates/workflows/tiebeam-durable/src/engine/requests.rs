//! Accepts requests, and recognises those that are repeated.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Serialize;
use tiebeam_topics::item::ItemId;
use tokio::sync::oneshot;

use super::jobs::Work;
use super::{Engine, fingerprint};
use crate::effects::ActorId;
use crate::error::DurableError;
use crate::job::Reply;
use crate::limits::{CALL_TIMEOUT_MAX, KEY_RETENTION, WAITING_CALLS_MAX, millis};
use crate::protocol::{Action, Query, Request, RequestId, Response};
use crate::tables::{Key, ReplyRow};

/// How long the last reply of a session is kept. No client repeats a request for that long.
const SESSION_RETENTION: Duration = CALL_TIMEOUT_MAX.saturating_mul(2);

pub(super) struct Command {
    pub(super) request: Request,
    pub(super) reply: oneshot::Sender<Response>,
}

/// Identifies a request.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Ticket {
    /// The key of its [`ReplyRow`].
    key: Key,
    /// Its number in a session; `None` if it has an idempotency key instead.
    sequence: Option<u64>,
}

/// The requests that are queued, each with its [tag](ReplyRow::tag) and the attempts that wait for it.
pub(super) type OpenRequests = BTreeMap<Ticket, (u64, Vec<oneshot::Sender<Response>>)>;

impl Ticket {
    const fn retention(&self) -> Duration {
        if self.sequence.is_some() { SESSION_RETENTION } else { KEY_RETENTION }
    }

    /// Returns an id that covers the actor and the idempotency key, or the session and the number in it.
    pub(super) fn item(&self) -> ItemId {
        match self.sequence {
            Some(sequence) => ItemId::derive("call", &[&self.key.0, &sequence.to_be_bytes()]),
            None => ItemId::derive("call", &[&self.key.0]),
        }
    }

    /// Returns whether repetitions get this reply. A panic has changed nothing, and the code may be repaired before a
    /// caller repeats its idempotency key.
    const fn keeps(&self, reply: &Reply) -> bool {
        self.sequence.is_some() || !matches!(reply, Reply::Failed(_))
    }
}

impl Engine {
    pub(super) fn accept(&mut self, Command { request, reply }: Command) {
        let (needed, feature) = request.needs();
        if let Err(error) = self.group.cluster_version().require(needed, feature) {
            return drop(reply.send(Err(DurableError::NeedsUpgrade(error.to_string()))));
        }

        let response = match request {
            Request::Actor { actor, id, action } => return self.queue_request(actor, &id, action, reply),
            Request::Follow(request) => return self.accept_follower(request, reply),
            Request::Deliver { source, first, messages } => {
                self.database.deliver(source, first, messages.into_iter().map(|message| (message, None)).collect());
                Ok(String::new())
            }
            Request::DeliverIdentified { source, first, messages } => {
                self.database.deliver(source, first, messages);
                Ok(String::new())
            }
            Request::Resolve { kind, number, retries } => Ok(self.database.resolve(&kind, number, retries).to_string()),
            Request::Query(Query::Overview) => json(&self.overview()),
            Request::Query(Query::List { kind, after, limit }) => json(&self.database.list(&kind, &after, limit)),
            Request::Query(Query::Show { actor, events_before, rows_after }) => {
                json(&self.database.show(&actor, events_before, rows_after.as_deref()))
            }
            Request::Query(Query::DeadLetters { kind, first, limit }) => {
                json(&self.database.dead_letters(&kind, first, limit))
            }
        };
        self.waiting.push(reply, response);
    }

    fn queue_request(&mut self, actor: ActorId, id: &RequestId, action: Action, reply: oneshot::Sender<Response>) {
        let (sequence, tag) = match id {
            RequestId::Session { sequence, .. } => (Some(*sequence), *sequence),
            RequestId::Key(_) => (None, fingerprint::of(&action, self.group.cluster_version())),
        };
        let ticket = Ticket { key: Key::reply(&actor, id), sequence };
        let is_repetition =
            |first: u64| first == tag || (sequence.is_none() && fingerprint::is_repetition(&action, first));
        let reused = || DurableError::KeyReused(format!("{actor} has had another call with this idempotency key"));

        if let Some((open, attempts)) = self.open_requests.get_mut(&ticket) {
            attempts.retain(|attempt| !attempt.is_closed());
            return if is_repetition(*open) { attempts.push(reply) } else { drop(reply.send(Err(reused()))) };
        }

        let recorded =
            self.database.rows.get::<ReplyRow>(&ticket.key).filter(|_| !tiebeam_world::mutation("forget-reply"));
        match recorded.filter(|row| ticket.keeps(&row.reply)) {
            Some(row) if is_repetition(row.tag) => {
                tracing::debug!(%actor, "request is a repetition, answering with its recorded reply");
                let reply = self.hold_repetition(reply, row.expires_ms - millis(ticket.retention()));
                return self.waiting.push(reply, response(row.reply));
            }
            Some(_) if sequence.is_none() => return self.waiting.push(reply, Err(reused())),
            // The client has got its answer and gone on. This is an attempt that was delayed.
            Some(row) if row.tag > tag => {
                tracing::debug!(%actor, "request is older than the last of its session, dropping it");
                return;
            }
            _ => {}
        }

        let is_full = self.open_requests.len() >= WAITING_CALLS_MAX;
        let overload = is_full.then(|| format!("{WAITING_CALLS_MAX} calls wait in the partition of {actor}"));
        // A deletion may be what ends an overload.
        if let Some(reason) = overload.or_else(|| (self.shared.overload)().filter(|_| action != Action::Delete)) {
            tracing::debug!(%actor, reason, "call refused because of an overload");
            return drop(reply.send(Err(DurableError::Unavailable(reason))));
        }

        self.open_requests.insert(ticket.clone(), (tag, vec![reply]));
        match action {
            Action::Call(input) => self.queue(actor, Work::Call(ticket, input)),
            Action::Delete => self.queue(actor, Work::Delete(ticket)),
        }
    }

    /// Answers a request that has changed something or was refused, and records the reply for its repetitions.
    pub(super) fn answer_for_good(&mut self, ticket: Ticket, reply: Reply) {
        if let Some((tag, _)) = self.open_requests.get(&ticket)
            && ticket.keeps(&reply)
        {
            self.database.record_reply(ticket.key.clone(), *tag, ticket.retention(), reply.clone());
        }
        self.answer(&ticket, response(reply));
    }

    /// Answers a request that has changed nothing, so that a repetition may run again.
    pub(super) fn answer(&mut self, ticket: &Ticket, response: Response) {
        let Some((_, mut attempts)) = self.open_requests.remove(ticket) else { return };
        self.waiting.calls += 1;
        let last = attempts.pop();
        for attempt in attempts {
            self.waiting.push(attempt, response.clone());
        }
        if let Some(last) = last {
            self.waiting.push(last, response);
        }
    }
}

pub(super) fn response(reply: Reply) -> Response {
    match reply {
        Reply::Value(json) => Ok(json),
        Reply::Refused(json) => Err(DurableError::Refused(json)),
        Reply::Failed(reason) => Err(DurableError::Failed(reason)),
    }
}

pub(super) fn json(view: &impl Serialize) -> Response {
    serde_json::to_string(view).map_err(|error| DurableError::Failed(error.to_string()))
}
