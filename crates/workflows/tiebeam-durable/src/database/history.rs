//! Reads the events of an actor for its followers.

use super::Database;
use crate::effects::ActorId;
use crate::position::Position;
use crate::protocol::{EventPage, StoredEvent};
use crate::tables::{EVENTS, EventRow, Key};

/// The most events of a page, and the size at which it ends. Each follower that is behind holds one.
const PAGE_EVENTS: usize = 512;
const PAGE_BYTES: usize = 128 * 1024;

impl Database {
    /// Returns the position of an actor's last event.
    pub(crate) fn head(&self, actor: &ActorId) -> Position {
        self.actor(actor).map_or(Position::START, |row| self.position(row.number, row.event_count))
    }

    /// Returns the events that follow `after`. Without such a position in the history, returns the `last` ones.
    pub(crate) fn events(&self, actor: &ActorId, after: Option<Position>, last: u64) -> EventPage {
        let (life, count) = self.actor(actor).map_or((0, 0), |row| (row.number, row.event_count));
        let known =
            after.and_then(|after| Some(self.position(life, after.number())).filter(|found| after.names(*found)));
        let start = known.unwrap_or_else(|| self.position(life, count.saturating_sub(last)));

        let mut events = Vec::new();
        if start.number() < count {
            let prefix = Key::of(EVENTS).number(life);
            let first = prefix.clone().number(start.number() + 1);
            let (rows, _) = self.rows.scan::<EventRow>(&prefix, &first, (PAGE_EVENTS, PAGE_BYTES));
            for (key, EventRow { at_ms, json }) in rows {
                let position = Position::of_event(life, key.number_after(&prefix), at_ms, &json);
                events.push(StoredEvent { position, at_ms, json });
            }
        }

        let has_more = start.number() + (events.len() as u64) < count;
        EventPage { is_reset: after.is_some() && known.is_none(), start, events, has_more }
    }

    /// Returns the position of an event, or the start if there is no such event.
    fn position(&self, life: u64, number: u64) -> Position {
        let row = self.rows.get::<EventRow>(&Key::of(EVENTS).number(life).number(number));
        row.map_or(Position::START, |EventRow { at_ms, json }| Position::of_event(life, number, at_ms, &json))
    }
}
