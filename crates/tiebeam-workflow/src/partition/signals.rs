//! Keeps the idempotency keys of signals, and the signals that a finished instance hasn't read. Both stay until the
//! instance is removed, and need cluster version 4.

use bytes::Bytes;
use tiebeam_wire::checksum::crc32c;

use super::checks::check_size;
use super::inbox::Inbox;
use super::instance::Instance;
use super::keys::{self, Key};
use super::{Partition, rows};
use crate::command::{Message, Refusal, Reply};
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

    /// Gives an instance that runs again the signals with which it had finished.
    pub(super) fn return_signals(&mut self, id: &str, instance: &mut Instance) {
        let Some(inbox) = self.kept_inbox(id) else { return };
        self.instances.store.delete(Key::of(keys::UNREAD, id).0);
        self.unread.finished = self.unread.finished.saturating_sub(inbox.messages().len() as u64);
        instance.attributes.remove(UNREAD_ATTRIBUTE);
        instance.inbox = inbox;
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
        let Key(unread) = Key::of(keys::UNREAD, id);
        let Key(prefix) = Key::signal_keys(id);
        let mut found = Vec::new();
        if let Some(inbox) = store.get(&unread) {
            found.push((Bytes::from(unread), inbox));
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
