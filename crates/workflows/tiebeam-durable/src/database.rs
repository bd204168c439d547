//! The changes to the rows of one partition. They are seen at once, and committed with the next batch.

mod attempts;
mod cleaning;
mod history;
mod queries;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tiebeam_topics::item::ItemId;
use tiebeam_wire::codec;

pub(crate) use self::attempts::{Cause, Failure};
pub(crate) use self::cleaning::Cleaner;
pub(crate) use self::queries::page;
use crate::effects::{ActorId, Destination, Effects, Message, Timer};
use crate::job::{Reply, Snapshot};
use crate::limits::{OUTBOX_MAX, PARTITIONS, millis};
use crate::overlay::Overlay;
use crate::tables::{
    ACTORS, ActorRow, Attempts, COUNTER, Counts, DEAD_LETTERS, DUE, DeadLetterRow, EVENTS, EventRow, GARBAGE,
    Invocation, KINDS, Key, MAILBOXES, MESSAGES, Mailbox, OUTBOXES, OUTGOING, Outbox, Outgoing, RECEIVED, ROW_VERSION,
    ROWS, ReplyRow, TIMERS, TimerRow,
};
use crate::trigger::{self, Trigger};

/// The tables of one partition, with the small ones in memory.
pub(crate) struct Database {
    pub(crate) rows: Overlay,
    pub(crate) partition: u32,
    /// The number of partitions in the cluster.
    partition_count: u32,
    /// The time of the current round, on which the cores agree.
    pub(crate) now_ms: i64,
    pub(crate) kinds: BTreeMap<String, Kind>,
    pub(crate) outboxes: BTreeMap<Destination, Outbox>,
    /// The actors whose empty mailbox has got a message. The engine queues them, or calls [`Database::rescan`].
    pub(crate) woken: Vec<(ActorId, Key)>,
    /// The size of the rows that the next batch deletes for good.
    pub(crate) garbage_bytes: u64,
    pub(crate) has_garbage: bool,
    last_number: u64,
    changed: Changed,
}

/// The rows in memory that the next batch must have.
#[derive(Default)]
struct Changed {
    counter: bool,
    kinds: BTreeSet<String>,
    outboxes: BTreeSet<Destination>,
}

pub(crate) struct Kind {
    pub(crate) counts: Counts,
    /// The key in [`DUE`] before which all work is queued. A scan from there passes no tombstone twice.
    cursor: Key,
    /// No work from the cursor on is due before this time.
    pub(crate) due_ms: i64,
}

/// A mailbox or a timer of an actor.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Stored {
    Mailbox,
    Timer(String),
}

impl Database {
    pub(crate) fn open(rows: Overlay, partition: u32, partition_count: u32) -> Self {
        let kind = |(key, counts): (Key, Counts)| {
            let name = key.text_after(&Key::of(KINDS), 0);
            let cursor = Key::of(DUE).text(&name);
            (name, Kind { counts, cursor, due_ms: 0 })
        };
        let outbox = |(key, outbox): (Key, Outbox)| Some((codec::decode(ROW_VERSION, &key.0[1..]).ok()?, outbox));

        Self {
            partition,
            partition_count,
            now_ms: 0,
            kinds: rows.all(KINDS).into_iter().map(kind).collect(),
            outboxes: rows.all(OUTBOXES).into_iter().filter_map(outbox).collect(),
            woken: Vec::new(),
            garbage_bytes: 0,
            has_garbage: true,
            last_number: rows.get(&Key::of(COUNTER)).unwrap_or(0),
            changed: Changed::default(),
            rows,
        }
    }

    /// Returns whether the next batch would have any rows.
    pub(crate) fn has_changes(&self) -> bool {
        let Changed { counter, kinds, outboxes } = &self.changed;
        *counter || !kinds.is_empty() || !outboxes.is_empty() || self.rows.pending_bytes() > 0
    }

    /// Adds the rows in memory that have changed to the next batch. Returns the outboxes among them.
    pub(crate) fn flush(&mut self) -> BTreeSet<Destination> {
        let Changed { counter, kinds, outboxes } = std::mem::take(&mut self.changed);
        if counter {
            self.rows.put(Key::of(COUNTER), &self.last_number);
        }
        for kind in &kinds {
            self.rows.put(Key::of(KINDS).rest(kind), &self.kinds[kind].counts);
        }
        for to in &outboxes {
            self.rows.put(Key::destination(OUTBOXES, to), &self.outboxes[to]);
        }
        outboxes
    }

    pub(crate) fn actor(&self, actor: &ActorId) -> Option<ActorRow> {
        self.rows.get(&Key::actor(ACTORS, actor))
    }

    pub(crate) fn mailbox(&self, actor: &ActorId) -> Option<Mailbox> {
        self.rows.get(&Key::actor(MAILBOXES, actor))
    }

    pub(crate) fn timer(&self, number: u64, name: &str) -> Option<TimerRow> {
        self.rows.get(&Key::of(TIMERS).number(number).rest(name))
    }

    /// Returns the id of the message that has `index` others before it in an actor's mailbox.
    pub(crate) fn message_id(&self, actor: &ActorId, index: u64) -> Option<ItemId> {
        let mailbox = self.mailbox(actor)?;
        self.rows.id(&Key::of(MESSAGES).number(mailbox.number).number(mailbox.first + index))
    }

    /// Identifies the next time that a timer fires.
    pub(crate) fn tick_id(&self, actor: &ActorId, number: u64, name: &str) -> Option<ItemId> {
        let TimerRow { timer, .. } = self.timer(number, name)?;
        Some(trigger::tick_id(actor, name, &timer, self.timer_id(number, name)))
    }

    fn timer_id(&self, number: u64, name: &str) -> Option<ItemId> {
        self.rows.id(&Key::of(TIMERS).number(number).rest(name))
    }

    /// Returns the full outboxes as a job names them. Code knows only 16 partitions, so with more of them, an actor also
    /// waits for a full outbox whose number has the same remainder as its receiver's.
    pub(crate) fn full_outboxes(&self) -> Vec<Destination> {
        let as_named_in_jobs = |to: &Destination| match to {
            Destination::Partition(number) => Destination::Partition(number % PARTITIONS),
            other => other.clone(),
        };
        self.outboxes
            .iter()
            .filter(|(_, outbox)| outbox.end - outbox.first >= OUTBOX_MAX)
            .map(|(to, _)| as_named_in_jobs(to))
            .collect()
    }

    /// Returns the number of a new actor.
    pub(crate) fn create(&mut self, actor: &ActorId) -> u64 {
        self.counts(&actor.kind).actors += 1;
        self.next_number()
    }

    pub(crate) fn store(&self, actor: &ActorId, number: u64, event_count: u64, snapshot: Snapshot) {
        self.rows.put(Key::actor(ACTORS, actor), &ActorRow { number, changed_ms: self.now_ms, event_count, snapshot });
    }

    /// Deletes the state of an actor. Its other rows are unreachable then, and are removed later.
    pub(crate) fn delete(&mut self, actor: &ActorId, number: u64) {
        let key = Key::actor(ACTORS, actor);
        self.garbage_bytes += self.rows.get_sized::<ActorRow>(&key).map_or(0, |(_, bytes)| bytes as u64);
        self.rows.delete(key);
        self.counts(&actor.kind).actors -= 1;
        self.add_garbage(actor, number);
    }

    /// Deletes an actor with its waiting messages. Returns whether there was anything.
    pub(crate) fn delete_with_mailbox(&mut self, actor: &ActorId) -> bool {
        let row = self.actor(actor);
        let mailbox = self.mailbox(actor);
        if let Some(row) = &row {
            self.delete(actor, row.number);
        }
        if let Some(mailbox) = &mailbox {
            self.counts(&actor.kind).messages -= mailbox.end - mailbox.first;
            self.rows.delete(Key::due(&actor.kind, mailbox.attempts.due_ms, mailbox.number, ""));
            self.rows.delete(Key::actor(MAILBOXES, actor));
            self.add_garbage(actor, mailbox.number);
        }
        row.is_some() || mailbox.is_some()
    }

    /// Carries out the effects of a method of the actor with `number`, which had `event_count` events before. They get
    /// ids if there is a `trigger`.
    pub(crate) fn apply(
        &mut self,
        actor: &ActorId,
        (number, event_count): (u64, u64),
        trigger: Option<Trigger>,
        effects: Effects,
    ) {
        let Effects { messages, records, workflows, signals, timers, rows, events, .. } = effects;

        for (index, message) in (0..).zip(messages) {
            let id = trigger.map(|trigger| trigger.of_message(index, &message));
            self.send(Outgoing::message(message, id));
        }
        for (index, record) in (0..).zip(records) {
            let kind = actor.kind.clone();
            let at_ms = self.now_ms;
            match trigger.map(|trigger| trigger.of_record(index, &record)) {
                Some(id) => self.send(Outgoing::Item { kind, at_ms, record, id: id.to_bytes() }),
                None => self.send(Outgoing::Record { kind, at_ms, record }),
            }
        }
        for start in workflows {
            self.send(Outgoing::Workflow { from: actor.clone(), start });
        }
        for (index, signal) in (0..).zip(signals) {
            let id = trigger.map_or_else(ItemId::random, |trigger| trigger.of_signal(index, &signal));
            let key = [(u128::from_be_bytes(id.to_bytes()) >> 64) as u64, id.to_u64()];
            self.send(Outgoing::Signal { from: actor.clone(), key, signal });
        }

        for (name, timer) in timers {
            let id = trigger.zip(timer.as_ref()).map(|(trigger, timer)| trigger.of_timer(&name, timer));
            let row = timer.map(|timer| TimerRow { attempts: Attempts::first_at(timer.due_ms), timer });
            self.set_timer(actor, number, &name, row, id);
        }

        for (key, json) in rows {
            let key = Key::of(ROWS).number(number).rest(&key);
            match json {
                Some(json) => self.rows.put(key, &json),
                None => {
                    self.garbage_bytes += key.0.len() as u64;
                    self.rows.delete(key);
                }
            }
        }

        for (event, json) in (event_count + 1..).zip(events) {
            self.rows.insert(Key::of(EVENTS).number(number).number(event), &EventRow { at_ms: self.now_ms, json });
        }
    }

    pub(crate) fn record_reply(&self, key: Key, tag: u64, retention: Duration, reply: Reply) {
        self.rows.put(key, &ReplyRow { tag, expires_ms: self.now_ms.saturating_add(millis(retention)), reply });
    }

    /// Puts a message into its mailbox if that is in this partition, and else into an outbox.
    fn send(&mut self, outgoing: Outgoing) {
        let to = outgoing.destination(self.partition_count);
        let is_local = to == Destination::Partition(self.partition);
        match outgoing {
            Outgoing::Message(message) if is_local => self.receive(message, None),
            Outgoing::IdentifiedMessage { message, id } if is_local => self.receive(message, Some(id)),
            outgoing => {
                let outbox = self.outboxes.entry(to.clone()).or_default();
                self.rows.insert(Key::destination(OUTGOING, &to).number(outbox.end), &outgoing);
                outbox.end += 1;
                self.changed.outboxes.insert(to);
            }
        }
    }

    /// Removes the rows of an outbox before `first`. `rejected` has those that become dead letters, with the reasons.
    pub(crate) fn sent(&mut self, to: Destination, first: u64, written: Vec<u64>, rejected: Vec<(Outgoing, String)>) {
        let outbox = self.outboxes.entry(to.clone()).or_default();
        (outbox.first..first).for_each(|number| self.rows.delete(Key::destination(OUTGOING, &to).number(number)));
        outbox.first = first;
        outbox.written = written;
        self.changed.outboxes.insert(to);
        for (content, error) in rejected {
            self.add_dead_letter(content, None, error);
        }
    }

    /// Takes those messages of another partition that haven't arrived before.
    pub(crate) fn deliver(&mut self, source: u32, first: u64, messages: Vec<(Message, Option<[u8; 16]>)>) {
        let key = Key::of(RECEIVED).number(source.into());
        let expected = self.rows.get(&key).filter(|_| !tiebeam_world::mutation("deliver-twice")).unwrap_or(0);
        let end = first + messages.len() as u64;
        if end > expected {
            // A sender never leaves a gap. A recovery from a lost majority may, and then the rest must go on.
            (first..)
                .zip(messages)
                .filter(|(number, _)| *number >= expected)
                .for_each(|(_, (message, id))| self.receive(message, id));
            self.rows.put(key, &end);
        }
    }

    fn receive(&mut self, Message { to, method, arguments, .. }: Message, id: Option<[u8; 16]>) {
        self.counts(&to.kind).messages += 1;
        let key = Key::actor(MAILBOXES, &to);
        let before = self.mailbox(&to);
        let is_new = before.is_none();
        let attempts = Attempts::first_at(self.now_ms);
        let mut mailbox = before.unwrap_or_else(|| Mailbox { number: self.next_number(), first: 0, end: 0, attempts });
        let place = Key::of(MESSAGES).number(mailbox.number).number(mailbox.end);
        self.rows.insert_with_id(place, &Invocation { method, arguments }, id.map(ItemId::from_bytes));
        mailbox.end += 1;
        if is_new {
            let due = Key::due(&to.kind, self.now_ms, mailbox.number, "");
            self.rows.insert(key, &mailbox);
            self.rows.insert(due.clone(), &to.key);
            self.woken.push((to, due));
        } else {
            self.rows.put(key, &mailbox);
        }
    }

    /// Removes the first `count` messages of an actor's mailbox.
    pub(crate) fn consume(&mut self, actor: &ActorId, count: u64) {
        let Some(mut mailbox) = self.mailbox(actor).filter(|_| count > 0) else { return };
        let numbers = mailbox.first..mailbox.first + count;
        numbers.for_each(|number| self.rows.delete(Key::of(MESSAGES).number(mailbox.number).number(number)));
        mailbox.first += count;
        self.counts(&actor.kind).messages -= count;
        self.set_mailbox(actor, mailbox, Attempts::first_at(self.now_ms));
    }

    /// Records that the first message of a mailbox, or a timer, has failed.
    pub(crate) fn fail(&mut self, actor: &ActorId, what: &Stored, failure: Failure) {
        let (Invocation { method, arguments }, id, timer) = match what {
            Stored::Mailbox => {
                let Some(mailbox) = self.mailbox(actor) else { return };
                if let Some(next) = mailbox.attempts.after(&failure, self.now_ms) {
                    return self.set_mailbox(actor, mailbox, next);
                }

                let key = Key::of(MESSAGES).number(mailbox.number).number(mailbox.first);
                let Some(invocation) = self.rows.get(&key) else { return };
                let id = self.rows.id(&key);
                self.consume(actor, 1);
                (invocation, id, None)
            }
            Stored::Timer(name) => {
                let Some(ActorRow { number, .. }) = self.actor(actor) else { return };
                let Some(TimerRow { timer, attempts }) = self.timer(number, name) else { return };
                let id = self.timer_id(number, name);
                if let Some(attempts) = attempts.after(&failure, self.now_ms) {
                    return self.set_timer(actor, number, name, Some(TimerRow { timer, attempts }), id);
                }

                // Only a timer with an id shows that all cores can read one in its letter.
                let id = id.map(|id| trigger::tick_id(actor, name, &timer, Some(id)));
                self.tick(actor, number, name, self.now_ms);
                (Invocation { method: timer.method, arguments: timer.arguments }, id, Some(name.clone()))
            }
        };

        let message = Message::new(actor.clone(), method, arguments);
        self.add_dead_letter(Outgoing::message(message, id), timer, failure.error);
    }

    /// Removes a timer that was handled at `at_ms`, or moves it to its first tick after that time.
    pub(crate) fn tick(&mut self, actor: &ActorId, number: u64, name: &str, at_ms: i64) {
        let next = self.timer(number, name).and_then(|TimerRow { timer, .. }| {
            let ticks = i64::try_from(missed_ticks(&timer, at_ms)).ok()? + 1;
            let due_ms = timer.due_ms.saturating_add(timer.period_ms?.saturating_mul(ticks));
            let mut timer = timer;
            timer.due_ms = due_ms;
            Some(TimerRow { timer, attempts: Attempts::first_at(due_ms) })
        });
        let id = next.as_ref().and_then(|_| self.timer_id(number, name));
        self.set_timer(actor, number, name, next, id);
    }

    /// Removes a dead letter, and sends it again if it is to be retried. Returns false if there is none.
    pub(crate) fn resolve(&mut self, kind: &str, number: u64, retries: bool) -> bool {
        let key = Key::of(DEAD_LETTERS).text(kind).number(number);
        let Some(DeadLetterRow { content, .. }) = self.rows.get(&key) else { return false };
        self.rows.delete(key);
        self.counts(kind).dead_letters -= 1;
        if retries {
            self.send(content);
        }
        true
    }

    /// Returns up to `count` mailboxes and timers of a kind that are due and weren't returned before.
    pub(crate) fn take_due(&mut self, kind: &str, count: usize) -> Vec<(ActorId, Stored)> {
        let (Some(kind_state), prefix) = (self.kinds.get_mut(kind), Key::of(DUE).text(kind)) else { return Vec::new() };
        let (rows, is_last) = self.rows.scan::<String>(&prefix, &kind_state.cursor, (count, usize::MAX));
        kind_state.due_ms = if is_last { i64::MAX } else { 0 };
        let mut due = Vec::new();
        for (key, actor) in rows {
            let due_ms = key.number_after(&prefix).cast_signed();
            if due_ms > self.now_ms {
                kind_state.due_ms = due_ms;
                break;
            }
            let name = key.text_after(&prefix, 2);
            due.push((ActorId::new(kind, actor), if name.is_empty() { Stored::Mailbox } else { Stored::Timer(name) }));
            kind_state.cursor = key.successor();
        }
        due
    }

    /// Makes [`Database::take_due`] find the work from `key` on again, and look for it at `due_ms`.
    pub(crate) fn rescan(&mut self, kind: &str, key: Key, due_ms: i64) {
        if let Some(kind_state) = self.kinds.get_mut(kind) {
            kind_state.due_ms = kind_state.due_ms.min(due_ms);
            if key < kind_state.cursor {
                kind_state.cursor = key;
            }
        }
    }

    fn set_mailbox(&mut self, actor: &ActorId, mailbox: Mailbox, attempts: Attempts) {
        self.rows.delete(Key::due(&actor.kind, mailbox.attempts.due_ms, mailbox.number, ""));
        if mailbox.first == mailbox.end {
            return self.rows.delete(Key::actor(MAILBOXES, actor));
        }
        self.schedule(actor, attempts.due_ms, mailbox.number, "");
        self.rows.put(Key::actor(MAILBOXES, actor), &Mailbox { attempts, ..mailbox });
    }

    fn set_timer(&mut self, actor: &ActorId, number: u64, name: &str, row: Option<TimerRow>, id: Option<ItemId>) {
        let key = Key::of(TIMERS).number(number).rest(name);
        if let Some(before) = self.timer(number, name) {
            self.rows.delete(Key::due(&actor.kind, before.attempts.due_ms, number, name));
            self.rows.delete(key.clone());
            self.counts(&actor.kind).timers -= 1;
        }
        if let Some(row) = row {
            self.counts(&actor.kind).timers += 1;
            self.schedule(actor, row.attempts.due_ms, number, name);
            self.rows.insert_with_id(key, &row, id);
        }
    }

    fn schedule(&mut self, actor: &ActorId, due_ms: i64, number: u64, name: &str) {
        let key = Key::due(&actor.kind, due_ms, number, name);
        self.rows.insert(key.clone(), &actor.key);
        self.rescan(&actor.kind, key, due_ms);
    }

    fn add_dead_letter(&mut self, content: Outgoing, timer: Option<String>, error: String) {
        let kind = content.kind().to_owned();
        let number = self.next_number();
        tracing::warn!(kind, error, "message of a durable actor is a dead letter; hint: tiebeam durable dead-letters");
        self.counts(&kind).dead_letters += 1;
        let row = DeadLetterRow { at_ms: self.now_ms, error, timer, content };
        self.rows.insert(Key::of(DEAD_LETTERS).text(&kind).number(number), &row);
    }

    fn add_garbage(&mut self, actor: &ActorId, number: u64) {
        self.rows.insert(Key::of(GARBAGE).number(number), &actor.kind);
        self.has_garbage = true;
    }

    /// Returns the counts of a kind, for a change.
    fn counts(&mut self, kind: &str) -> &mut Counts {
        if !self.changed.kinds.contains(kind) {
            self.changed.kinds.insert(kind.to_owned());
            let new = || Kind { counts: Counts::default(), cursor: Key::of(DUE).text(kind), due_ms: i64::MAX };
            self.kinds.entry(kind.to_owned()).or_insert_with(new);
        }
        &mut self.kinds.get_mut(kind).expect("it was added with its first change").counts
    }

    const fn next_number(&mut self) -> u64 {
        self.changed.counter = true;
        self.last_number += 1;
        self.last_number
    }
}

/// Returns how many further ticks of a timer are due at `at_ms`.
pub(crate) fn missed_ticks(timer: &Timer, at_ms: i64) -> u64 {
    let ticks = timer.period_ms.and_then(|period_ms| at_ms.saturating_sub(timer.due_ms).checked_div(period_ms));
    ticks.map_or(0, |ticks| ticks.try_into().unwrap_or(0))
}
