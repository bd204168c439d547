//! Keeps the idempotency keys of signals, the signals that code has dropped, and those that a finished instance hasn't
//! read. All of that needs cluster version 4.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tiebeam_durable_code::json::canonical;
use tiebeam_wire::checksum::crc32c;

use super::checks::{check_message, check_size};
use super::inbox::Inbox;
use super::instance::Instance;
use super::keys::{self, Key};
use super::received::Received;
use super::{Partition, rows};
use crate::command::{Message, Refusal, Reply, TaskReport};
use crate::compensation;
use crate::event::Event;
use crate::execution::UPDATE_MAP_RUN;
use crate::limits::{JOURNAL_BYTES_MAX, SIGNAL_KEY_BYTES_MAX};
use crate::operation::{SendSignal, SignalWithStart};
use crate::signal::{self, DROPPED_ATTRIBUTE, UNREAD_ATTRIBUTE, UnreadCounts, UnreadSignal};

/// How long an instance that continues as new keeps the idempotency key of a signal at least, in milliseconds.
const KEY_KEPT_MS: i64 = 24 * 60 * 60 * 1_000;

/// The row of an idempotency key. The order of the fields is part of the format.
#[derive(Serialize, Deserialize)]
struct KeyRow {
    /// The CRC-32C of the payload, in canonical form if it is JSON.
    checksum: u32,
    /// When the end of a run first came across the key.
    visited_ms: Option<i64>,
}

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
            let mut signals = self.dropped_signals(id).unwrap_or_default().signals();
            signals.extend(instance.inbox.signals());
            return Some(signals);
        }
        self.instances.finished(id)?;
        Some(self.kept_inbox(id).unwrap_or_default().signals())
    }

    /// Sends a signal, unless the instance has had one with this name and key.
    pub(super) fn signal(&mut self, signal: SendSignal) -> Reply {
        let SendSignal { id, message_id, name, payload, key, sent_ms } = signal;
        let Some(key) = key else {
            return self.send_at(&id, message_id, Message::Signal { name, payload }, Some(sent_ms));
        };
        if let Err(refusal) = check_size("idempotency key", key.len(), 1, SIGNAL_KEY_BYTES_MAX) {
            return Reply::Refused(refusal);
        }

        let row = Key::signal_key(&id, &name, &key);
        // A sender may write the same value in another way, as it does with a hash map.
        let checksum = match str::from_utf8(&payload) {
            Ok(text) => crc32c(canonical(text).as_bytes()),
            Err(_) => crc32c(&payload),
        };
        match rows::get::<KeyRow>(&self.instances.store, &row) {
            Some(first) if first.checksum == checksum => return Reply::Sent,
            Some(_) => return Reply::Refused(Refusal::KeyReused),
            None => {}
        }

        let reply = self.send_at(&id, message_id, Message::Signal { name, payload }, Some(sent_ms));
        if reply == Reply::Sent {
            // This row spares the removal of all other instances a scan.
            let cursor = Key::signal_keys(&id);
            if self.instances.store.get(&cursor.0).is_none() {
                rows::put(&mut self.instances.store, cursor, &Bytes::new());
            }
            rows::put(&mut self.instances.store, row, &KeyRow { checksum, visited_ms: None });
        }
        reply
    }

    /// Visits the next `limit` idempotency keys of an instance, and deletes the old ones. After the last key, the next
    /// call begins with the first.
    pub(super) fn expire_signal_keys(&mut self, id: &str, now_ms: i64, limit: usize) {
        let store = &mut self.instances.store;
        let prefix = Key::signal_keys(id);
        let Some(last) = rows::get::<Bytes>(store, &prefix) else { return };

        let Key(first) = Key([&prefix.0[..], &last[..]].concat()).next();
        let page: Vec<(Bytes, Bytes)> = store.scan_from(&prefix.0, &first).take(limit).collect();
        let cursor = match page.last() {
            Some((key, _)) if page.len() == limit => key.slice(prefix.0.len()..),
            _ => Bytes::new(),
        };
        rows::put(store, prefix, &cursor);

        for (key, value) in page {
            let Some(row) = rows::decode::<KeyRow>(store, &value) else { return };
            match row.visited_ms {
                None => rows::put(store, Key(key.to_vec()), &KeyRow { visited_ms: Some(now_ms), ..row }),
                Some(visited_ms) if now_ms.saturating_sub(visited_ms) >= KEY_KEPT_MS => {
                    store.count_garbage((key.len() + value.len()) as u64);
                    store.delete(key);
                }
                Some(_) => {}
            }
        }
    }

    /// Starts an instance unless it exists, and sends it a signal. A refusal changes nothing.
    pub(super) fn signal_with_start(&mut self, signal: SignalWithStart) -> Reply {
        let SignalWithStart { start, attributes, message_id, name, payload, key } = signal;
        let message = Message::Signal { name: name.clone(), payload: payload.clone() };
        let check_key = |key: &str| check_size("idempotency key", key.len(), 1, SIGNAL_KEY_BYTES_MAX);
        if let Err(refusal) = check_message(&message).and_then(|()| key.as_deref().map_or(Ok(()), check_key)) {
            return Reply::Refused(refusal);
        }

        let id = start.id.clone();
        let sent_ms = start.at_ms;
        let started = if let Some((found, _)) = self.find(&id) {
            let is_code = found.details.is_code();
            let view = found.details.view;
            if view.definition != start.definition || is_code != start.is_code() {
                return Reply::Refused(Refusal::IdTaken { definition: view.definition, is_code });
            }
            Reply::AlreadyStarted { status: view.status }
        } else {
            match self.start(start, attributes) {
                Reply::Started => Reply::Started,
                refused => return refused,
            }
        };

        match self.signal(SendSignal { id, message_id, name, payload, key, sent_ms }) {
            Reply::Sent => started,
            Reply::Ended { status } => Reply::Refused(Refusal::Finished(status)),
            refused => refused,
        }
    }

    /// Moves the signals of an instance that finishes now to a row, from which a retry takes them.
    pub(super) fn keep_signals(&mut self, id: &str) {
        if !self.has_version_4 || tiebeam_world::mutation("forget-signals") {
            return;
        }
        self.return_dropped_signals(id);
        let Some(instance) = self.instances.get_mut(id) else { return };
        let mut inbox = std::mem::take(&mut instance.inbox);
        let is_request = |name: &str| name == UPDATE_MAP_RUN || name == compensation::REQUEST;
        inbox.retain(|message| matches!(message, Message::Signal { name, .. } if !is_request(name)));
        if inbox.messages().is_empty() {
            return;
        }
        instance.attributes.insert(UNREAD_ATTRIBUTE.to_owned(), true.to_string());
        self.unread.finished += inbox.messages().len() as u64;
        rows::put(&mut self.instances.store, Key::of(keys::UNREAD, id), &inbox);
    }

    /// Keeps the signal that makes a definition fail with this record, because a retry undoes the event that has read
    /// it.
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

    /// Counts the signals that the code of an instance drops with this record, and copies them to a row. There they
    /// take no room from signals that the code can read.
    pub(super) fn keep_dropped_signals(&mut self, id: &str, events: &[Event], received: &[u64]) {
        if !self.has_version_4 || !events.iter().any(signal::is_dropped_by) {
            return;
        }

        let mut dropped = self.dropped_signals(id).unwrap_or_default();
        let Some(instance) = self.instances.get_mut(id) else { return };
        instance.attributes.insert(DROPPED_ATTRIBUTE.to_owned(), true.to_string());

        let messages = instance.inbox.messages();
        // Both lists of a record have the order in which the code has taken the messages.
        let mut taken: Vec<&Received> =
            received.iter().filter_map(|number| messages.iter().find(|message| message.number == *number)).collect();
        for event in events {
            let Some(awaited) = signal::name_taken_by(event) else { continue };
            let has_name = |message: &Message| matches!(message, Message::Signal { name, .. } if name == awaited);
            let Some(index) = taken.iter().position(|candidate| has_name(&candidate.message)) else { continue };
            let first = taken.remove(index);
            if signal::is_dropped_by(event) {
                dropped.add_copy(first);
                self.unread.dropped += 1;
            }
        }

        rows::put(&mut self.instances.store, Key::of(keys::DROPPED, id), &dropped);
    }

    /// Returns up to `limit` ids above `after` of unfinished instances whose code has dropped signals.
    pub(crate) fn ids_with_dropped_signals(&self, after: &str, limit: usize) -> Vec<String> {
        let Key(first) = Key::of(keys::DROPPED, after).next();
        let found = self.instances.store.scan_from(&[keys::DROPPED], &first).take(limit);
        found.map(|(key, _)| String::from_utf8_lossy(&key[1..]).into_owned()).collect()
    }

    /// Lets the code of an instance try its dropped signals again.
    pub(super) fn offer_signals(&mut self, id: &str) -> Reply {
        let Some(bytes) = self.journal_size(id).map(|size| size.bytes) else { return Reply::Unknown };
        // Each attempt is an event, and signals that no code will ever read must not fill the journal.
        if bytes <= JOURNAL_BYTES_MAX / 2 && self.return_dropped_signals(id) {
            self.messages += 1;
            if self.instances.wake(id) {
                self.requeue(id);
            }
        }
        Reply::Sent
    }

    /// Moves the dropped signals of an instance to its inbox, and returns whether it had any.
    fn return_dropped_signals(&mut self, id: &str) -> bool {
        let Some(dropped) = self.dropped_signals(id) else { return false };
        let Some(instance) = self.instances.get_mut(id) else { return false };
        self.unread.dropped = self.unread.dropped.saturating_sub(dropped.messages().len() as u64);
        instance.inbox.prepend(dropped);
        self.instances.store.delete(Key::of(keys::DROPPED, id).0);
        true
    }

    fn dropped_signals(&self, id: &str) -> Option<Inbox> {
        rows::get(&self.instances.store, &Key::of(keys::DROPPED, id))
    }

    /// Deletes the signals, keys and reports of an instance if it was removed, so that a new one with its id has none.
    pub(super) fn forget_signals(&mut self, id: &str) {
        if !self.has_version_4 || self.status(id).is_some() {
            return;
        }

        let store = &mut self.instances.store;
        let Key(prefix) = Key::signal_keys(id);
        let mut found = Vec::new();
        for table in [keys::UNREAD, keys::LAST_SIGNAL, keys::REPORTS] {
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
