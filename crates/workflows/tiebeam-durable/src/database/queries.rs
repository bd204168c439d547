//! Describes actors in the types of the admin API.

use serde_json::Value;
use tiebeam_views::durable::{
    ActorSummary, ActorView, DeadLetter, EventView, MessageView, RowView, TimerView, quote_large_integers,
};

use super::Database;
use crate::effects::ActorId;
use crate::job::{JOB_BYTES, Page, RowRange};
use crate::overlay::Overlay;
use crate::tables::{
    ACTORS, ActorRow, Attempts, DEAD_LETTERS, DeadLetterRow, EVENTS, EventRow, Invocation, Key, MESSAGES, Outgoing,
    ROWS, TIMERS, TimerRow,
};

/// The number of messages, timers, rows and events that a view has of each.
const SHOWN: usize = 100;

/// Reads rows of the actor with `number`, until they exceed `bytes`.
pub(crate) fn page(rows: &Overlay, number: u64, RowRange { prefix, from, count }: &RowRange, bytes: usize) -> Page {
    let key = |rest: &str| Key::of(ROWS).number(number).rest(rest);
    let (found, is_last) = rows.scan::<String>(&key(prefix), &key(from), (*count as usize, bytes));
    let all = key("");
    let rows = found.into_iter().map(|(key, json)| (key.text_after(&all, 0), json)).collect();
    Page { prefix: prefix.clone(), from: from.clone(), rows, is_last }
}

impl Database {
    /// Returns the actors of a kind that follow the key `after`, and whether they are the last.
    pub(crate) fn list(&self, kind: &str, after: &str, limit: u32) -> (Vec<ActorSummary>, bool) {
        let prefix = Key::of(ACTORS).text(kind);
        let from = prefix.clone().rest(after).successor();
        let (rows, is_last) = self.rows.scan::<ActorRow>(&prefix, &from, (limit as usize, 4 * JOB_BYTES));
        (rows.iter().map(|(key, row)| summary(key.text_after(&prefix, 0), row)).collect(), is_last)
    }

    pub(crate) fn show(
        &self,
        actor: &ActorId,
        events_before: Option<u64>,
        rows_after: Option<&str>,
    ) -> Option<ActorView> {
        let row = self.actor(actor);
        let mailbox = self.mailbox(actor);
        let mut view = ActorView { kind: actor.kind.clone(), key: actor.key.clone(), ..ActorView::default() };
        if let Some(mailbox) = &mailbox {
            let prefix = Key::of(MESSAGES).number(mailbox.number);
            let (messages, _) = self.rows.scan(&prefix, &prefix.clone().number(mailbox.first), (SHOWN, JOB_BYTES));
            let mut attempts = Some(mailbox.attempts.clone());
            let each = messages.into_iter().map(|(_, invocation)| message(invocation, attempts.take()));
            view.message_count = mailbox.end - mailbox.first;
            view.messages = each.collect();
        }
        let Some(ActorRow { number, changed_ms, event_count, snapshot }) = row else { return mailbox.map(|_| view) };
        view.state = value(&snapshot.json);
        view.version = Some(snapshot.version);
        view.changed_ms = Some(changed_ms);

        let prefix = Key::of(TIMERS).number(number);
        let (timers, _) = self.rows.scan::<TimerRow>(&prefix, &prefix, (SHOWN, JOB_BYTES));
        let timer = |(key, TimerRow { timer, attempts }): (Key, TimerRow)| TimerView {
            name: key.text_after(&prefix, 0),
            due_ms: attempts.due_ms,
            period_ms: timer.period_ms,
            message: message(Invocation { method: timer.method, arguments: timer.arguments }, Some(attempts)),
        };
        view.timers = timers.into_iter().map(timer).collect();

        let from = rows_after.map_or_else(String::new, |after| format!("{after}\0"));
        let range = RowRange { prefix: String::new(), from, count: SHOWN as u32 };
        let Page { rows, is_last, .. } = page(&self.rows, number, &range, JOB_BYTES);
        view.rows = rows.into_iter().map(|(key, json)| RowView { key, value: value(&json) }).collect();
        view.has_more_rows = !is_last;
        view.event_count = event_count;

        let end = events_before.unwrap_or(u64::MAX).min(event_count + 1);
        let mut bytes = 0;
        let event = |event: u64| {
            let EventRow { at_ms, json } = self.rows.get(&Key::of(EVENTS).number(number).number(event))?;
            bytes += json.len();
            (bytes <= JOB_BYTES).then(|| EventView { number: event, at_ms, event: value(&json) })
        };
        view.events = (1..end).rev().take(SHOWN).map_while(event).collect();
        Some(view)
    }

    /// Returns the dead letters of a kind from the id `first` on, and whether they are the last.
    pub(crate) fn dead_letters(&self, kind: &str, first: u64, limit: u32) -> (Vec<DeadLetter>, bool) {
        let prefix = Key::of(DEAD_LETTERS).text(kind);
        let partitions = u64::from(self.partition_count);
        let from = prefix.clone().number(first.saturating_sub(self.partition.into()).div_ceil(partitions));
        let (rows, is_last) = self.rows.scan(&prefix, &from, (limit as usize, JOB_BYTES));

        let letter = |(key, DeadLetterRow { at_ms, error, timer, content })| {
            let id = Key::number_after(&key, &prefix) * partitions + u64::from(self.partition);
            let (key, what, json) = match content {
                Outgoing::Message(message) | Outgoing::IdentifiedMessage { message, .. } => {
                    let cause = timer.map(|name| format!(" of the timer {name}")).unwrap_or_default();
                    (message.to.key, format!("{}{cause}", message.method), message.arguments)
                }
                Outgoing::Record { record, .. } | Outgoing::Item { record, .. } => {
                    (record.key, format!("record for {}", record.topic), record.value)
                }
                Outgoing::Workflow { from, start } => (from.key, format!("start of {}", start.name), start.input),
                Outgoing::Signal { from, signal, .. } => {
                    (from.key, format!("signal {} for {}", signal.name, signal.id), signal.payload)
                }
            };
            DeadLetter { id, key, what, data: value(&json), error, at_ms }
        };
        (rows.into_iter().map(letter).collect(), is_last)
    }
}

fn summary(key: String, row: &ActorRow) -> ActorSummary {
    let version = row.snapshot.version;
    let bytes = row.snapshot.json.len() as u64;
    ActorSummary { key, version, bytes, event_count: row.event_count, changed_ms: row.changed_ms }
}

fn message(Invocation { method, arguments }: Invocation, attempts: Option<Attempts>) -> MessageView {
    let (attempts, error) = attempts.map_or((0, None), |attempts| (attempts.failed, attempts.error));
    MessageView { method, arguments: value(&arguments), attempts, error }
}

/// Returns JSON as a value, or as a string if it is nested too deeply to be a part of a view.
fn value(json: &str) -> Value {
    let wrapped = format!("[[[[[[{json}]]]]]]");
    let fits = serde_json::from_str::<Value>(&wrapped).is_ok();
    fits.then(|| serde_json::from_str(&quote_large_integers(json)).ok()).flatten().unwrap_or_else(|| json.into())
}
