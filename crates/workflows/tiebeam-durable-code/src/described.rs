//! Reads the effects that a program in another language describes as JSON.
//!
//! This is part of the protocol for such programs. Unlike the wire format, it names its fields, and its values are
//! JSON within the document. Nothing here is checked against the limits: [`Outcome::check`](crate::job::Outcome) does.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::value::RawValue;

use crate::effects::{ActorId, Destination, Effects, Message, Publication, Timer, WorkflowSignal, WorkflowStart};

type Json = Box<RawValue>;

/// The effects of one method.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct DescribedEffects {
    messages: Vec<DescribedMessage>,
    records: Vec<DescribedRecord>,
    starts: Vec<DescribedStart>,
    signals: Vec<DescribedSignal>,
    timers: BTreeMap<String, Option<DescribedTimer>>,
    rows: BTreeMap<String, Json>,
    deleted_rows: Vec<String>,
    events: Vec<Json>,
    notices: Vec<Json>,
    deletes: bool,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct DescribedMessage {
    kind: String,
    key: String,
    method: String,
    arguments: Json,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct DescribedRecord {
    topic: String,
    key: String,
    value: Json,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct DescribedStart {
    workflow: String,
    is_definition: bool,
    id: String,
    input: Json,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct DescribedSignal {
    workflow: String,
    id: String,
    name: String,
    payload: Json,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct DescribedTimer {
    due_ms: i64,
    period_ms: Option<i64>,
    method: String,
    arguments: Json,
}

/// The topic to which an actor publishes its events.
#[derive(Clone, Copy, Debug)]
pub struct EventTopic<'a> {
    /// The name of the topic.
    pub topic: &'a str,
    /// The key of the actor.
    pub key: &'a str,
    /// The number of events that the actor had before the method.
    pub event_count: u64,
}

impl DescribedEffects {
    /// Converts them, and adds a record for each event if there is a topic.
    pub fn into_effects(self, event_topic: Option<EventTopic<'_>>) -> Effects {
        let mut effects = Effects { deletes: self.deletes, ..Effects::default() };
        effects.events = self.events.into_iter().map(text).collect();
        effects.notices = self.notices.into_iter().map(text).collect();

        for DescribedMessage { kind, key, method, arguments } in self.messages {
            effects.messages.push(Message { to: ActorId::new(kind, key), method, arguments: text(arguments) });
        }
        for DescribedStart { workflow, is_definition, id, input } in self.starts {
            effects.workflows.push(WorkflowStart {
                name: workflow,
                is_deployed: is_definition,
                id,
                input: text(input),
            });
        }
        for DescribedSignal { workflow, id, name, payload } in self.signals {
            effects.signals.push(WorkflowSignal { workflow, id, name, payload: text(payload) });
        }

        for DescribedRecord { topic, key, value } in self.records {
            effects.records.push(Publication { topic, key, value: text(value), event: None });
        }
        if let Some(EventTopic { topic, key, event_count }) = event_topic {
            for (number, event) in (event_count + 1..).zip(&effects.events) {
                let topic = topic.to_owned();
                let key = key.to_owned();
                effects.records.push(Publication { topic, key, value: event.clone(), event: Some(number) });
            }
        }

        effects.timers = self.timers.into_iter().map(|(name, timer)| (name, timer.map(Timer::from))).collect();
        effects.rows.extend(self.deleted_rows.into_iter().map(|key| (key, None)));
        effects.rows.extend(self.rows.into_iter().map(|(key, value)| (key, Some(text(value)))));
        effects
    }
}

impl From<DescribedTimer> for Timer {
    fn from(DescribedTimer { due_ms, period_ms, method, arguments }: DescribedTimer) -> Self {
        Self { due_ms, period_ms, method, arguments: text(arguments) }
    }
}

/// Returns the first outbox among `full` to which `effects` add something.
pub fn full_outbox(effects: &Effects, full: &[Destination]) -> Option<Destination> {
    effects.destinations().find(|to| full.contains(to))
}

fn text(json: Json) -> String {
    Box::<str>::from(json).into()
}
