//! Lets a replacement compute the same values as the execution that it replaces.
//!
//! An expression can read an *environment* that differs between two executions: random numbers, the time, the id of the
//! execution, and the token of a task. A replay of the old execution records the environment of each evaluation that
//! depends on one. The replacement evaluates the same expression over the same data in that environment again.
//!
//! Both recognise an evaluation by its *site*: a hash of the state's name and of the result in a fixed environment.

use std::collections::{BTreeMap, VecDeque};

use serde::{Deserialize, Serialize};

use crate::encoding::encoded_struct;
use crate::value::Value;

/// The fields of the context object that belong to an environment, with their JSON text in the fixed one.
pub(super) const CONTEXT_FIELDS: [(&str, &str, &str); 6] = [
    ("Execution", "Id", r#""arn:aws:states:local:000000000000:execution:m:e""#),
    ("Execution", "Name", r#""e""#),
    ("Execution", "StartTime", r#""1970-01-01T00:00:00.000Z""#),
    ("Execution", "RedriveCount", "0"),
    ("State", "EnteredTime", r#""1970-01-01T00:00:00.000Z""#),
    ("State", "RetryCount", "0"),
];

/// The random numbers, the time and the ids that one evaluation has read. The order of the fields is part of the format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[doc(hidden)]
pub struct Environment {
    pub(super) site: u64,
    pub(super) random: (u64, u64),
    pub(super) now_ms: i64,
    /// The JSON text of each of [`CONTEXT_FIELDS`]; empty if the context has no such field.
    pub(super) context: Vec<String>,
    /// The token of a callback, if it belongs to an idempotency key.
    pub(super) token: Option<String>,
}

/// The environments that an execution has inherited, and those that it records.
#[derive(Debug, Default)]
pub(super) struct Environments {
    /// By their site, in the order in which they were used.
    pub(super) unclaimed: BTreeMap<u64, VecDeque<Environment>>,
    /// The environment for the next attempt of each task that has asked for one, by the entry into its state.
    claimed: BTreeMap<u64, Option<Environment>>,
    pub(super) recorded: Option<Recorded>,
}

#[derive(Debug, Default)]
pub(super) struct Recorded {
    /// That of the last attempt of each task, by the entry into its state.
    pub(super) requests: BTreeMap<u64, Environment>,
    pub(super) others: Vec<Environment>,
}

encoded_struct!(Environment: site, random, now_ms, context, token);
encoded_struct!(Environments: unclaimed, claimed; default recorded);

/// Says which data belongs to the site of an evaluation besides its result.
///
/// A result such as `{"id": UUID}` doesn't show what it stands for, and other data must not get the same id.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Subject {
    /// None, since the result is the request of a task, which is all that its service knows.
    Request,
    /// The variables and the item of a map.
    Item,
    /// The variables, the item of a map, and the state's input.
    Input,
}

impl Environment {
    pub(super) fn fixed() -> Self {
        let context = CONTEXT_FIELDS.iter().map(|(.., text)| (*text).to_owned()).collect();
        Self { site: 0, random: (0, 0), now_ms: 0, context, token: Some(String::new()) }
    }

    /// Returns `context` with the fields of this environment.
    pub(super) fn apply_to(&self, context: &Value) -> Value {
        let mut objects = context.as_object().cloned().unwrap_or_default();
        for ((object, field, _), text) in CONTEXT_FIELDS.iter().zip(&self.context) {
            if let Some(mut fields) = objects.get(*object).and_then(Value::as_object).cloned()
                && let Ok(value) = Value::parse(text)
            {
                fields.insert((*field).into(), value);
                objects.insert((*object).into(), fields.into());
            }
        }
        objects.into()
    }
}

impl Environments {
    /// Returns the inherited token of the callback in the state entry `entry`.
    pub(super) fn token(&self, entry: u64) -> Option<&str> {
        self.claimed.get(&entry)?.as_ref()?.token.as_deref()
    }

    /// Makes the further attempts of a task use the execution's own environment.
    pub(super) fn release(&mut self, entry: u64) {
        self.claimed.entry(entry).and_modify(|environment| *environment = None);
    }

    /// Forgets the tasks whose entries `is_open` doesn't select.
    pub(super) fn retain_claims(&mut self, is_open: impl Fn(&u64) -> bool) {
        self.claimed.retain(|entry, _| is_open(entry));
    }

    /// Takes the next inherited environment of a site. All attempts of a task get the same one.
    pub(super) fn claim(&mut self, site: u64, subject: Subject, entry: u64) -> Option<Environment> {
        let mut next = || self.unclaimed.get_mut(&site)?.pop_front();
        if subject == Subject::Request { self.claimed.entry(entry).or_insert_with(next).clone() } else { next() }
    }

    pub(super) fn record(&mut self, environment: Environment, subject: Subject, entry: u64) {
        let Some(recorded) = &mut self.recorded else { return };
        if subject == Subject::Request {
            recorded.requests.insert(entry, environment);
        } else {
            recorded.others.push(environment);
        }
    }
}
