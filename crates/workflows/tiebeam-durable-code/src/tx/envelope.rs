use std::fmt;

use super::{Transaction, valid};
use crate::effects::{ActorId, Message, Timer};
use crate::json::ArgumentWriter;

/// A message or a timer that still lacks its method.
#[doc(hidden)]
pub struct Envelope<'a> {
    tx: &'a mut Transaction,
    to: Receiver,
}

#[derive(Debug)]
pub(super) enum Receiver {
    Actor(ActorId),
    Timer { name: String, due_ms: i64, period_ms: Option<i64> },
}

impl<'a> Envelope<'a> {
    pub(super) const fn new(tx: &'a mut Transaction, to: Receiver) -> Self {
        Self { tx, to }
    }

    /// Adds the message or the timer to the effects.
    pub fn send(self, method: &str, arguments: ArgumentWriter) {
        let method = method.to_owned();
        let arguments = valid(arguments.finish());
        match self.to {
            Receiver::Actor(to) => {
                self.tx.count(&[&to.kind, &to.key, &method], arguments.len());
                self.tx.effects.messages.push(Message { to, method, arguments });
            }
            Receiver::Timer { name, due_ms, period_ms } => {
                self.tx.count(&[&name, &method], arguments.len());
                self.tx.effects.timers.insert(name, Some(Timer { due_ms, period_ms, method, arguments }));
            }
        }
    }
}

impl fmt::Debug for Envelope<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.to.fmt(f)
    }
}
