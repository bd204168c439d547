//! Durable actors, as operators see them. Times are in milliseconds since 1970.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The durable actors of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Overview {
    /// The kinds that have stored anything or that a node offers, in order.
    pub kinds: Vec<KindView>,
    /// The destinations for which committed effects wait, in order.
    pub outboxes: Vec<OutboxView>,
}

/// The actors of one kind.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct KindView {
    /// The name of the kind.
    pub kind: String,
    /// The number of actors that have stored something.
    pub actors: u64,
    /// The number of messages that wait in their mailboxes.
    pub messages: u64,
    /// The number of their timers.
    pub timers: u64,
    /// The number of their dead letters.
    pub dead_letters: u64,
    /// The ids of the nodes that have their code.
    pub nodes: Vec<u64>,
}

/// The effects that are committed, and wait to be sent to one destination.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct OutboxView {
    /// The destination: `actors`, `topic NAME` or `workflow NAME`.
    pub to: String,
    /// The number of messages, records or starts.
    pub waiting: u64,
    /// Why the last attempt has failed.
    pub problem: Option<String>,
}

/// An actor in a list.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ActorSummary {
    /// The key that identifies the actor among those of its kind.
    pub key: String,
    /// The version of its state.
    pub version: u32,
    /// The size of its state.
    pub bytes: u64,
    /// The number of its events.
    pub event_count: u64,
    /// When it was last changed.
    pub changed_ms: i64,
}

/// An actor with up to 100 of each of its messages, timers, rows and events.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ActorView {
    /// The kind of the actor, which selects the code that handles its messages.
    pub kind: String,
    /// The key that identifies the actor among those of its kind.
    pub key: String,
    /// Its stored state; null if it only has messages.
    pub state: Value,
    /// The version of that state.
    pub version: Option<u32>,
    /// When that state was stored.
    pub changed_ms: Option<i64>,
    /// The number of messages that wait for it.
    pub message_count: u64,
    /// The first of them.
    pub messages: Vec<MessageView>,
    /// Its timers, in the order of their names.
    pub timers: Vec<TimerView>,
    /// Its rows, in the order of their keys.
    pub rows: Vec<RowView>,
    /// Whether further rows follow.
    pub has_more_rows: bool,
    /// The number of its events.
    pub event_count: u64,
    /// Its events, the latest first.
    pub events: Vec<EventView>,
}

/// A message that waits, or the one that a timer will send.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct MessageView {
    /// The method that handles it.
    pub method: String,
    /// The arguments by name.
    pub arguments: Value,
    /// How often it has failed.
    pub attempts: u32,
    /// Why it has failed the last time.
    pub error: Option<String>,
}

/// A timer of an actor.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TimerView {
    /// The name by which the actor sets and cancels the timer.
    pub name: String,
    /// When it is due next.
    pub due_ms: i64,
    /// The time between two ticks, if it repeats.
    pub period_ms: Option<i64>,
    /// The message that the actor gets when the timer is due.
    pub message: MessageView,
}

/// A row of an actor.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RowView {
    /// The key that identifies the row within its actor.
    pub key: String,
    /// The value that the actor has stored under that key, as JSON.
    pub value: Value,
}

/// An event of an actor.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct EventView {
    /// Its number in the history of the actor, from 1.
    pub number: u64,
    /// When it was emitted.
    pub at_ms: i64,
    /// The data that the actor emitted, as JSON.
    pub event: Value,
}

/// A message or a timer that has failed too often, or a workflow whose start was refused.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DeadLetter {
    /// The number by which the dead letter is retried or discarded.
    pub id: u64,
    /// The key of its actor.
    pub key: String,
    /// Its method, or what else it is.
    pub what: String,
    /// Its arguments or its input.
    pub data: Value,
    /// Why it has failed the last time.
    pub error: String,
    /// When it became a dead letter.
    pub at_ms: i64,
}

impl Overview {
    /// Adds the numbers of another part of the cluster.
    #[doc(hidden)]
    pub fn add(&mut self, other: Self) {
        for mut new in other.kinds {
            if let Ok(index) = self.kinds.binary_search_by(|known| known.kind.cmp(&new.kind)) {
                let old = self.kinds.remove(index);
                new.actors += old.actors;
                new.messages += old.messages;
                new.timers += old.timers;
                new.dead_letters += old.dead_letters;
                new.nodes.extend(old.nodes);
            }
            new.nodes.sort_unstable();
            new.nodes.dedup();
            self.kinds.insert(self.kinds.partition_point(|known| known.kind < new.kind), new);
        }

        for mut new in other.outboxes {
            if let Ok(index) = self.outboxes.binary_search_by(|known| known.to.cmp(&new.to)) {
                let old = self.outboxes.remove(index);
                new.waiting += old.waiting;
                new.problem = new.problem.or(old.problem);
            }
            self.outboxes.insert(self.outboxes.partition_point(|known| known.to < new.to), new);
        }
    }
}

/// Turns the integers of more than 64 bits in a JSON text into strings, since a [`Value`] would round them.
#[doc(hidden)]
#[must_use]
pub fn quote_large_integers(json: &str) -> String {
    let mut quoted = String::with_capacity(json.len());
    let mut rest = json;
    while let Some(start) = rest.find(|c: char| matches!(c, '"' | '-' | '0'..='9')) {
        quoted.push_str(&rest[..start]);
        let (token, after) = rest[start..].split_at(token_bytes(&rest[start..]));
        let is_integer = token.bytes().all(|byte| byte == b'-' || byte.is_ascii_digit());
        if is_integer && token.parse::<i64>().is_err() && token.parse::<u64>().is_err() {
            quoted.extend(["\"", token, "\""]);
        } else {
            quoted.push_str(token);
        }
        rest = after;
    }
    quoted + rest
}

/// Returns the length of the string or the number with which `json` begins.
fn token_bytes(json: &str) -> usize {
    if !json.starts_with('"') {
        return json.find(|c: char| !matches!(c, '0'..='9' | '-' | '+' | '.' | 'e' | 'E')).unwrap_or(json.len());
    }
    let mut is_escaped = false;
    for (index, byte) in json.bytes().enumerate().skip(1) {
        if byte == b'"' && !is_escaped {
            return index + 1;
        }
        is_escaped = byte == b'\\' && !is_escaped;
    }
    json.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_integers_that_a_value_would_round_are_quoted() {
        let exact =
            r#"[18446744073709551615,-9223372036854775808,1e-300,0.18446744073709551616,"é\"18446744073709551616"]"#;
        assert_eq!(quote_large_integers(exact), exact);
        assert_eq!(
            quote_large_integers(r#"{"\\":[18446744073709551616,-9223372036854775809]}"#),
            r#"{"\\":["18446744073709551616","-9223372036854775809"]}"#
        );
    }
}
