//! Serves the requests of followers, and collects the changes of followed actors. They leave with their batch's answers.

use std::time::Duration;

use tokio::sync::oneshot;

use super::Engine;
use super::requests::json;
use super::sessions::PendingChange;
use crate::effects::ActorId;
use crate::position::Position;
use crate::protocol::{Change, Follow, Response, StoredEvent};

impl Engine {
    pub(super) fn accept_follower(&mut self, request: Follow, reply: oneshot::Sender<Response>) {
        let now = tiebeam_world::now();
        let response = match request {
            Follow::Read { actor, after, last } => json(&self.database.events(&actor, after, last)),
            Follow::Open => {
                let session = tiebeam_world::random();
                tracing::debug!(session, "session of followers begins");
                self.sessions.open(session, now);
                json(&session)
            }
            Follow::Watch { session, sequence, added, removed } => {
                let is_new = self.sessions.admit_watch(session, sequence);
                if is_new == Some(true) {
                    self.watch(session, added, &removed);
                }
                json(&is_new.is_some())
            }
            Follow::Poll { session, sequence, hold_ms } => {
                return self.sessions.poll(session, sequence, reply, now, Duration::from_millis(hold_ms));
            }
        };
        self.waiting.push(reply, response);
    }

    fn watch(&mut self, session: u64, added: Vec<ActorId>, removed: &[ActorId]) {
        for actor in removed {
            self.sessions.remove(session, actor);
        }
        for actor in added {
            let head = self.sessions.add(session, actor, |actor| self.database.head(actor));
            self.waiting.push_change(head);
        }
    }

    /// Tells the followers of new events of the actor whose rows have the number `life`.
    pub(super) fn announce_events(&mut self, actor: &ActorId, life: u64, events: &[String]) {
        let Some(followed) = self.sessions.followed(actor) else { return };
        let at_ms = self.database.now_ms;

        for json in events {
            let previous = followed.head;
            let position = Position::of_event(life, previous.number() + 1, at_ms, json);
            followed.head = position;

            let change = Change::Event { previous, event: StoredEvent { position, at_ms, json: json.clone() } };
            self.waiting.push_change(PendingChange { actor: actor.clone(), change, only: None });
        }
    }

    pub(super) fn announce_notices(&mut self, actor: &ActorId, notices: Vec<String>) {
        if notices.is_empty() || self.sessions.followed(actor).is_none() {
            return;
        }
        for notice in notices {
            self.waiting.push_change(PendingChange {
                actor: actor.clone(),
                change: Change::Notice(notice),
                only: None,
            });
        }
    }

    pub(super) fn announce_deletion(&mut self, actor: &ActorId) {
        let Some(followed) = self.sessions.followed(actor) else { return };
        followed.head = Position::START;
        let change = Change::Head(Position::START);
        self.waiting.push_change(PendingChange { actor: actor.clone(), change, only: None });
    }
}
