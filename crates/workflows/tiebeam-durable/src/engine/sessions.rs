//! The sessions through which nodes get the changes of the actors that they follow. This module does no IO.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use tiebeam_wire::Instant;
use tokio::sync::oneshot;

use crate::effects::ActorId;
use crate::position::Position;
use crate::protocol::{ActorChange, Change, Response};

/// How long a session lasts without a poll.
const SESSION_TIMEOUT: Duration = Duration::from_secs(10);

/// The size of the changes that may wait for one node. Beyond it the session ends, and the node reads what it lacks.
const QUEUE_BYTES_MAX: usize = 16 * 1024 * 1024;

/// The size at which the response to a poll ends.
const RESPONSE_BYTES: usize = 512 * 1024;

#[derive(Default)]
pub(super) struct Sessions {
    sessions: BTreeMap<u64, Session>,
    followed: BTreeMap<ActorId, Followed>,
}

/// An actor with followers.
pub(super) struct Followed {
    /// The position of its last event, which may not be committed yet.
    pub(super) head: Position,
    sessions: BTreeSet<u64>,
}

/// A change that waits for the commit of its batch.
pub(super) struct PendingChange {
    pub(super) actor: ActorId,
    pub(super) change: Change,
    /// The one session that gets it; `None` for all that follow the actor.
    pub(super) only: Option<u64>,
}

struct Session {
    actors: BTreeSet<ActorId>,
    last_watch: u64,
    queue: VecDeque<ActorChange>,
    queue_bytes: usize,
    /// The sequence of the last poll that was answered, and the answer, which may have been lost.
    answered: (u64, String),
    /// The poll that waits, with its sequence.
    poll: Option<(u64, oneshot::Sender<Response>)>,
    /// When that poll is answered in any case; without one, when the session ends.
    deadline: Instant,
}

impl Sessions {
    pub(super) fn open(&mut self, id: u64, now: Instant) {
        let session = Session {
            actors: BTreeSet::new(),
            last_watch: 0,
            queue: VecDeque::new(),
            queue_bytes: 0,
            answered: (0, String::new()),
            poll: None,
            deadline: now + SESSION_TIMEOUT,
        };
        self.sessions.insert(id, session);
    }

    /// Returns whether a `Watch` with `sequence` is new, and `None` if there is no such session.
    pub(super) fn admit_watch(&mut self, id: u64, sequence: u64) -> Option<bool> {
        let session = self.sessions.get_mut(&id)?;
        let is_new = sequence > session.last_watch;
        session.last_watch = session.last_watch.max(sequence);
        Some(is_new)
    }

    /// Lets a session follow an actor. Returns the change that tells it where the history ends.
    pub(super) fn add(&mut self, id: u64, actor: ActorId, head: impl FnOnce(&ActorId) -> Position) -> PendingChange {
        if let Some(session) = self.sessions.get_mut(&id) {
            session.actors.insert(actor.clone());
        }
        let new = |actor: &ActorId| Followed { head: head(actor), sessions: BTreeSet::new() };
        let followed = self.followed.entry(actor.clone()).or_insert_with_key(new);
        followed.sessions.insert(id);
        PendingChange { actor, change: Change::Head(followed.head), only: Some(id) }
    }

    pub(super) fn remove(&mut self, id: u64, actor: &ActorId) {
        if let Some(session) = self.sessions.get_mut(&id) {
            session.actors.remove(actor);
        }
        if let Some(followed) = self.followed.get_mut(actor) {
            followed.sessions.remove(&id);
            if followed.sessions.is_empty() {
                self.followed.remove(actor);
            }
        }
    }

    pub(super) fn followed(&mut self, actor: &ActorId) -> Option<&mut Followed> {
        self.followed.get_mut(actor)
    }

    /// Answers a poll as soon as there are changes, and after `hold` without any.
    pub(super) fn poll(
        &mut self,
        id: u64,
        sequence: u64,
        reply: oneshot::Sender<Response>,
        now: Instant,
        hold: Duration,
    ) {
        let Some(session) = self.sessions.get_mut(&id) else { return drop(reply.send(Ok("null".to_owned()))) };
        let (last, answer) = &session.answered;
        if sequence <= *last {
            // Nobody waits for an attempt that is older than the last one.
            return drop(reply.send(Ok(answer.clone())));
        }

        session.poll = Some((sequence, reply));
        session.deadline = now + hold;
        if !session.queue.is_empty() {
            session.answer(now);
        }
    }

    /// Hands committed changes to the sessions.
    pub(super) fn publish(&mut self, changes: Vec<PendingChange>, now: Instant) {
        if changes.is_empty() {
            return;
        }

        for PendingChange { actor, change, only } in changes {
            let receivers = self.followed.get(&actor).into_iter().flat_map(|followed| &followed.sessions);
            for id in receivers.filter(|id| only.is_none_or(|only| only == **id)) {
                let Some(session) = self.sessions.get_mut(id) else { continue };
                session.queue_bytes += size(&actor, &change);
                session.queue.push_back((actor.clone(), change.clone()));
            }
        }

        for session in self.sessions.values_mut().filter(|session| !session.queue.is_empty()) {
            session.answer(now);
        }
        self.close_if("its node is too slow", |session| session.queue_bytes > QUEUE_BYTES_MAX);
    }

    /// Answers the polls and ends the sessions whose time has come. Returns the time until the next such moment.
    pub(super) fn handle_timeouts(&mut self, now: Instant) -> Duration {
        for session in self.sessions.values_mut().filter(|session| session.deadline <= now) {
            session.answer(now);
        }
        self.close_if("its node has stopped polling", |session| session.deadline <= now);
        self.sessions.values().map(|session| session.deadline.since(now)).min().unwrap_or(Duration::MAX)
    }

    fn close_if(&mut self, reason: &str, has_ended: impl Fn(&Session) -> bool) {
        let ended: Vec<(u64, Session)> = self.sessions.extract_if(.., |_, session| has_ended(session)).collect();
        for (id, session) in ended {
            tracing::debug!(session = id, actors = session.actors.len(), reason, "session of followers ends");
            for actor in &session.actors {
                self.remove(id, actor);
            }
        }
    }
}

impl Session {
    /// Answers the poll that waits, if there is one.
    fn answer(&mut self, now: Instant) {
        let Some((sequence, reply)) = self.poll.take() else { return };

        let mut changes = Vec::new();
        let mut bytes = 0;
        while bytes < RESPONSE_BYTES
            && let Some((actor, change)) = self.queue.pop_front()
        {
            bytes += size(&actor, &change);
            changes.push((actor, change));
        }
        self.queue_bytes -= bytes;

        let answer = serde_json::to_string(&changes).expect("changes have only texts and numbers");
        drop(reply.send(Ok(answer.clone())));
        self.answered = (sequence, answer);
        self.deadline = now + SESSION_TIMEOUT;
    }
}

const fn size(actor: &ActorId, change: &Change) -> usize {
    actor.kind.len() + actor.key.len() + change.bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOLD: Duration = Duration::from_secs(1);

    fn room() -> ActorId {
        ActorId::new("room", "a")
    }

    /// Returns sessions of which those with `ids` follow the room.
    fn following(ids: &[u64], now: Instant) -> Sessions {
        let mut sessions = Sessions::default();
        for id in ids {
            sessions.open(*id, now);
            sessions.add(*id, room(), |_| Position::START);
        }
        sessions
    }

    fn notify(sessions: &mut Sessions, json: String, now: Instant) {
        sessions.publish(vec![PendingChange { actor: room(), change: Change::Notice(json), only: None }], now);
    }

    fn poll(sessions: &mut Sessions, id: u64, sequence: u64, now: Instant) -> oneshot::Receiver<Response> {
        let (reply, response) = oneshot::channel();
        sessions.poll(id, sequence, reply, now, HOLD);
        response
    }

    #[tokio::test]
    async fn repeated_poll_gets_the_answer_that_was_lost() {
        let now = tiebeam_world::now();
        let mut sessions = following(&[1], now);
        drop(poll(&mut sessions, 1, 1, now));
        notify(&mut sessions, "1".to_owned(), now);
        notify(&mut sessions, "2".to_owned(), now);

        let expected = |json| Ok(format!(r#"[[{{"kind":"room","key":"a"}},{{"Notice":"{json}"}}]]"#));
        assert_eq!(poll(&mut sessions, 1, 1, now).try_recv().unwrap(), expected(1));
        assert_eq!(poll(&mut sessions, 1, 2, now).try_recv().unwrap(), expected(2));
    }

    #[tokio::test]
    async fn node_that_stops_polling_loses_its_session_and_holds_up_no_other() {
        let now = tiebeam_world::now();
        let mut sessions = following(&[1, 2], now);
        for sequence in 1..=100 {
            let mut response = poll(&mut sessions, 1, sequence, now);
            notify(&mut sessions, "x".repeat(200_000), now);
            assert!(response.try_recv().unwrap().unwrap().len() > 200_000);
        }
        assert_eq!(poll(&mut sessions, 2, 1, now).try_recv().unwrap(), Ok("null".to_owned()));

        let mut idle = poll(&mut sessions, 1, 101, now);
        assert_eq!(sessions.handle_timeouts(now + HOLD), SESSION_TIMEOUT);
        assert_eq!(idle.try_recv().unwrap(), Ok("[]".to_owned()));
        sessions.handle_timeouts(now + HOLD + SESSION_TIMEOUT);
        assert!(sessions.followed.is_empty() && sessions.sessions.is_empty());
    }
}
