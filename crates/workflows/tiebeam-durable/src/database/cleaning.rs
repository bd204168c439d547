//! Removes the rows of deleted actors and the replies that have expired, a few at a time.

use std::time::Duration;

use super::Database;
use crate::limits::millis;
use crate::tables::{EVENTS, GARBAGE, Key, MESSAGES, REPLIES, ROWS, ReplyRow, TIMERS, TimerRow};

/// The rows that one step looks at.
const STEP_ROWS: usize = 256;

/// The time between two searches for expired replies.
const REPLIES_INTERVAL: Duration = Duration::from_secs(30 * 60);

/// The time until the first such search, for each partition.
const FIRST_PAUSE: Duration = Duration::from_secs(5);

/// The tables whose keys begin with the number of an actor or a mailbox, in order.
const OWNED: [u8; 4] = [MESSAGES, TIMERS, ROWS, EVENTS];

/// Remembers where the searches continue, since they would otherwise pass the same tombstones again and again.
#[derive(Default)]
pub(crate) struct Cleaner {
    garbage_from: Option<Key>,
    owned_from: Option<Key>,
    replies_from: Option<Key>,
    replies_due_ms: Option<i64>,
}

impl Cleaner {
    /// Does a little work. Returns when there is more.
    pub(crate) fn step(&mut self, database: &mut Database) -> i64 {
        for _ in 0..STEP_ROWS / 8 {
            if database.has_garbage && !self.remove_garbage(database) {
                break;
            }
        }
        let next_ms = database.now_ms.saturating_add(millis(REPLIES_INTERVAL));
        // The first search comes early, since the leader may change more often than that. Partitions take turns.
        let first_ms = database.now_ms.saturating_add(millis(FIRST_PAUSE * (database.partition + 1)));
        if *self.replies_due_ms.get_or_insert(first_ms) <= database.now_ms && self.remove_replies(database) {
            self.replies_due_ms = Some(next_ms);
        }
        if database.has_garbage { 0 } else { self.replies_due_ms.unwrap_or(next_ms) }
    }

    /// Removes rows of one deleted actor or mailbox. Returns whether it had only few.
    fn remove_garbage(&mut self, database: &mut Database) -> bool {
        let table = Key::of(GARBAGE);
        let from = self.garbage_from.take();
        let (mut found, _) = database.rows.scan::<String>(&table, from.as_ref().unwrap_or(&table), (1, usize::MAX));
        let Some((key, kind)) = found.pop() else {
            // Actors with lower numbers may have been deleted since the search began.
            database.has_garbage = from.is_some();
            return false;
        };

        let number = key.number_after(&table);
        let mut removed = 0;
        self.garbage_from = Some(key.clone());
        for prefix in OWNED.map(|table| Key::of(table).number(number)) {
            let from = self.owned_from.as_ref().unwrap_or(&prefix);
            for (row, bytes) in database.rows.keys(&prefix, from, STEP_ROWS) {
                if prefix.0[0] == TIMERS
                    && let Some(TimerRow { attempts, .. }) = database.rows.get(&row)
                {
                    database.rows.delete(Key::due(&kind, attempts.due_ms, number, &row.text_after(&prefix, 0)));
                    database.counts(&kind).timers -= 1;
                }

                database.garbage_bytes += bytes as u64;
                database.rows.delete(row.clone());
                removed += 1;
                if removed == STEP_ROWS {
                    self.owned_from = Some(row);
                    return false;
                }
            }
        }

        self.owned_from = None;
        database.rows.delete(key);
        removed < 8
    }

    /// Looks at the next replies. Returns whether they were the last.
    fn remove_replies(&mut self, database: &mut Database) -> bool {
        let table = Key::of(REPLIES);
        let from = self.replies_from.take().unwrap_or_else(|| table.clone());
        let (rows, is_last) = database.rows.scan::<ReplyRow>(&table, &from, (STEP_ROWS, 1024 * 1024));
        self.replies_from = rows.last().filter(|_| !is_last).map(|(key, _)| key.clone().successor());
        for (key, _) in rows.into_iter().filter(|(_, row)| row.expires_ms <= database.now_ms) {
            database.garbage_bytes += key.0.len() as u64;
            database.rows.delete(key);
        }
        is_last
    }
}
