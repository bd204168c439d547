//! Identifies the effects of a method by the work that has caused them, since a restore makes that work run again.
//!
//! A call has the id of its request. A message and a timer get theirs from the method that made them, and keep it in
//! their rows. The content of an effect counts too: the same work may meet another state after a restore, and callers
//! may use an idempotency key for other work once it has expired.

use tiebeam_topics::item::ItemId;

use crate::effects::{ActorId, Message, Publication, Timer, WorkflowSignal};

/// The work for which a method has run. Needs cluster version 5.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Trigger {
    Call(ItemId),
    /// A message or a timer.
    Stored(ItemId),
}

impl Trigger {
    pub(crate) fn of_record(self, index: u64, Publication { topic, key, value, .. }: &Publication) -> ItemId {
        self.derive("publication", index, &[topic, key, value])
    }

    pub(crate) fn of_message(self, index: u64, Message { to, method, arguments, .. }: &Message) -> ItemId {
        self.derive("message", index, &[&to.kind, &to.key, method, arguments])
    }

    pub(crate) fn of_signal(self, index: u64, WorkflowSignal { id, name, payload, .. }: &WorkflowSignal) -> ItemId {
        self.derive("signal", index, &[id, name, payload])
    }

    /// Messages and timers can set timers in an endless cycle. Its rounds after a restore are new work, and must not
    /// pass for the lost ones. So the time counts, unless a call has set the timer.
    pub(crate) fn of_timer(self, name: &str, timer: &Timer) -> ItemId {
        let due_ms = match self {
            Self::Call(_) => 0,
            Self::Stored(_) => timer.due_ms,
        };
        self.derive("timer", due_ms.cast_unsigned(), &[name, &timer.method, &timer.arguments])
    }

    fn derive(self, kind: &str, number: u64, content: &[&str]) -> ItemId {
        let (Self::Call(id) | Self::Stored(id)) = self;
        let id = id.to_bytes();
        let number = number.to_be_bytes();
        let mut parts: Vec<&[u8]> = vec![&id, &number];
        parts.extend(content.iter().map(|text| text.as_bytes()));
        ItemId::derive(kind, &parts)
    }
}

/// Identifies the next time that a timer fires. One from before cluster version 5 has no `id`.
pub(crate) fn tick_id(actor: &ActorId, name: &str, timer: &Timer, id: Option<ItemId>) -> ItemId {
    let due_ms = timer.due_ms.to_be_bytes();
    match id {
        Some(id) if timer.period_ms.is_none() => id,
        Some(id) => ItemId::derive("tick", &[&id.to_bytes(), &due_ms]),
        None => ItemId::derive("tick", &[actor.kind.as_bytes(), actor.key.as_bytes(), name.as_bytes(), &due_ms]),
    }
}
