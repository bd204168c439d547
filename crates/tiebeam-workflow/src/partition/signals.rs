//! Keeps the idempotency keys of signals, and the signals that a finished instance hasn't read. Both stay until the
//! instance is removed, and need cluster version 4.

use bytes::Bytes;
use tiebeam_wire::checksum::crc32c;

use super::checks::check_size;
use super::inbox::Inbox;
use super::instance::Instance;
use super::keys::{self, Key};
use super::{Partition, rows};
use crate::command::{Message, Refusal, Reply, TaskReport};
use crate::event::Event;
use crate::execution::UPDATE_MAP_RUN;
use crate::limits::SIGNAL_KEY_BYTES_MAX;
use crate::signal::{self, DROPPED_ATTRIBUTE, UNREAD_ATTRIBUTE, UnreadCounts, UnreadSignal};

impl Partition {
    /// Returns how many signals have had no effect since the cluster has version 4.
    #[must_use]
    #[doc(hidden)]
    pub const fn unread_counts(&self) -> UnreadCounts {
        self.unread
    }

    /// Returns the unread signals of an instance, finished or not; `None` if there is no such instance.
    pub(super) fn unread_signals(&self, id: &str) -> Option<Vec<UnreadSignal>> {
        if let Some(instance) = self.instances.get(id) {
            return Some(instance.inbox.signals());
        }
        self.instances.finished(id)?;
        Some(self.kept_inbox(id).unwrap_or_default().signals())
    }

    /// Sends a signal, unless the instance has had one with this name and key.
    pub(super) fn signal_once(&mut self, id: &str, message_id: u64, name: String, payload: Bytes, key: &str) -> Reply {
        if let Err(refusal) = check_size("idempotency key", key.len(), 1, SIGNAL_KEY_BYTES_MAX) {
            return Reply::Refused(refusal);
        }
        let row = Key::signal_key(id, &name, key);
        let checksum = crc32c(&payload);
        match rows::get::<u32>(&self.instances.store, &row) {
            Some(first) if first == checksum => return Reply::Sent,
            Some(_) => return Reply::Refused(Refusal::KeyReused),
            None => {}
        }
        let reply = self.send(id, message_id, Message::Signal { name, payload });
        if reply == Reply::Sent {
            // This row spares the removal of all other instances a scan.
            rows::put(&mut self.instances.store, Key::signal_keys(id), &());
            rows::put(&mut self.instances.store, row, &checksum);
        }
        reply
    }

    /// Moves the signals of an instance that finishes now to a row, from which a retry takes them.
    pub(super) fn keep_signals(&mut self, id: &str) {
        if !self.has_version_4 || tiebeam_world::mutation("forget-signals") {
            return;
        }
        let Some(instance) = self.instances.get_mut(id) else { return };
        let mut inbox = std::mem::take(&mut instance.inbox);
        inbox.retain(|message| matches!(message, Message::Signal { name, .. } if name != UPDATE_MAP_RUN));
        if inbox.messages().is_empty() {
            return;
        }
        instance.attributes.insert(UNREAD_ATTRIBUTE.to_owned(), true.to_string());
        self.unread.finished += inbox.messages().len() as u64;
        rows::put(&mut self.instances.store, Key::of(keys::UNREAD, id), &inbox);
    }

    /// Keeps the signal that makes a definition fail with this record, because a retry undoes the event that has read it.
    pub(super) fn keep_last_signal(&mut self, id: &str, events: &[Event], received: &[u64]) {
        if !self.has_version_4 || !matches!(events, [.., Event::TaskSucceeded { .. }, Event::Failed { .. }]) {
            return;
        }
        let Some(inbox) = self.inbox(id) else { return };
        // In a record, the outcomes of calls precede the events of messages. Only heartbeats are discarded afterwards.
        let last = received
            .iter()
            .rev()
            .filter_map(|number| inbox.messages().iter().find(|message| message.number == *number))
            .find(|last| !matches!(last.message, Message::ReportTask { report: TaskReport::Alive, .. }))
            .cloned();
        if let Some(last) = last.filter(|last| matches!(last.message, Message::Signal { .. })) {
            rows::put(&mut self.instances.store, Key::of(keys::LAST_SIGNAL, id), &last);
        }
    }

    /// Gives an instance that runs again the signals that it hasn't read before the position `undone_from`.
    pub(super) fn return_signals(&mut self, id: &str, instance: &mut Instance, undone_from: u32) {
        if let Some(inbox) = self.kept_inbox(id) {
            self.instances.store.delete(Key::of(keys::UNREAD, id).0);
            self.unread.finished = self.unread.finished.saturating_sub(inbox.messages().len() as u64);
            instance.attributes.remove(UNREAD_ATTRIBUTE);
            instance.inbox = inbox;
        }
        let row = Key::of(keys::LAST_SIGNAL, id);
        if let Some(last) = rows::get(&self.instances.store, &row) {
            self.instances.store.delete(row.0);
            // A redrive undoes nothing.
            if undone_from < instance.position() {
                instance.inbox.put_back(last);
            }
        }
    }

    /// Counts the signals that the code of an instance drops with `events`.
    pub(super) fn count_dropped_signals(&mut self, id: &str, events: &[Event]) {
        let dropped = events.iter().filter(|event| signal::is_dropped_by(event)).count();
        if self.has_version_4
            && dropped > 0
            && let Some(instance) = self.instances.get_mut(id)
        {
            instance.attributes.insert(DROPPED_ATTRIBUTE.to_owned(), true.to_string());
            self.unread.dropped += dropped as u64;
        }
    }

    /// Deletes the signals and the keys of an instance if it was removed, so that a new one with its id has none.
    pub(super) fn forget_signals(&mut self, id: &str) {
        if !self.has_version_4 || self.status(id).is_some() {
            return;
        }
        let store = &mut self.instances.store;
        let Key(prefix) = Key::signal_keys(id);
        let mut found = Vec::new();
        for table in [keys::UNREAD, keys::LAST_SIGNAL] {
            let Key(key) = Key::of(table, id);
            if let Some(value) = store.get(&key) {
                found.push((Bytes::from(key), value));
            }
        }
        if store.get(&prefix).is_some() {
            found.extend(store.scan(&prefix));
        }
        for (key, value) in found {
            store.count_garbage((key.len() + value.len()) as u64);
            store.delete(key);
        }
    }

    fn kept_inbox(&self, id: &str) -> Option<Inbox> {
        rows::get(&self.instances.store, &Key::of(keys::UNREAD, id))
    }
}
