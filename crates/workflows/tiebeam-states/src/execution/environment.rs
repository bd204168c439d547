//! Lets a replacement compute the same values as the execution that it replaces.
//!
//! An expression can read an *environment* that differs between two executions: random numbers, the time, the id of the
//! execution, and the token of a task. A replay of the old execution records the environment of each evaluation that
//! depends on one. The replacement evaluates the same expression over the same data in that environment again.
//!
//! Both recognise an evaluation by its *site*: a hash of the state's name and of the result in a fixed environment.

use std::collections::{BTreeMap, VecDeque};
use std::fmt::Write as _;

use serde::{Deserialize, Serialize};
use tiebeam_expressions::work::Work;

use super::Execution;
use super::branch::{Branch, BranchId};
use super::keys::fnv1a;
use super::repetition::has_idempotency_key;
use super::states::AttemptValues;
use crate::definition::StateKind;
use crate::encoding::encoded_struct;
use crate::evaluation::ExpressionScope;
use crate::failure::Failure;
use crate::random::Random;
use crate::value::Value;

/// The fields of the context object that belong to an environment, with their JSON text in the fixed one.
const CONTEXT_FIELDS: [(&str, &str, &str); 6] = [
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
    site: u64,
    random: (u64, u64),
    now_ms: i64,
    /// The JSON text of each of [`CONTEXT_FIELDS`]; empty if the context has no such field.
    context: Vec<String>,
    /// The token of a callback, if it belongs to an idempotency key.
    token: Option<String>,
}

/// The environments that an execution has inherited, and those that it records.
#[derive(Debug, Default)]
pub(super) struct Environments {
    /// By their site, in the order in which they were used.
    unclaimed: BTreeMap<u64, VecDeque<Environment>>,
    /// The environment for the next attempt of each task that has asked for one, by the entry into its state.
    claimed: BTreeMap<u64, Option<Environment>>,
    recorded: Option<Recorded>,
}

#[derive(Debug, Default)]
struct Recorded {
    /// That of the last attempt of each task, by the entry into its state.
    requests: BTreeMap<u64, Environment>,
    others: Vec<Environment>,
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
    fn fixed() -> Self {
        let context = CONTEXT_FIELDS.iter().map(|(.., text)| (*text).to_owned()).collect();
        Self { site: 0, random: (0, 0), now_ms: 0, context, token: Some(String::new()) }
    }

    /// Returns `context` with the fields of this environment.
    fn apply_to(&self, context: &Value) -> Value {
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
    fn claim(&mut self, site: u64, subject: Subject, entry: u64) -> Option<Environment> {
        let mut next = || self.unclaimed.get_mut(&site)?.pop_front();
        if subject == Subject::Request { self.claimed.entry(entry).or_insert_with(next).clone() } else { next() }
    }

    fn record(&mut self, environment: Environment, subject: Subject, entry: u64) {
        let Some(recorded) = &mut self.recorded else { return };
        if subject == Subject::Request {
            recorded.requests.insert(entry, environment);
        } else {
            recorded.others.push(environment);
        }
    }
}

impl Execution {
    /// Makes the expressions of a new execution compute the values that they had in the execution that it replaces.
    #[doc(hidden)]
    pub fn inherit_environments(&mut self, environments: Vec<Environment>) {
        for environment in environments {
            self.environments.unclaimed.entry(environment.site).or_default().push_back(environment);
        }
    }

    /// Makes a new execution keep its environments for [`Execution::recorded_environments`].
    #[doc(hidden)]
    pub fn record_environments(&mut self) {
        self.environments.recorded = Some(Recorded::default());
    }

    /// Returns the environments that a replacement inherits. `is_repeated` selects the tasks that it is to repeat, by
    /// the entry into their state.
    #[doc(hidden)]
    #[must_use]
    pub fn recorded_environments(&self, is_repeated: &dyn Fn(u64) -> bool) -> Vec<Environment> {
        let mut environments = Vec::new();
        if let Some(Recorded { requests, others }) = &self.environments.recorded {
            let repeated = requests.iter().filter(|(entry, _)| is_repeated(**entry));
            environments.extend(repeated.map(|(_, environment)| environment.clone()));
            environments.extend(others.iter().cloned());
        }
        environments.extend(self.environments.unclaimed.values().flatten().cloned());
        environments
    }

    /// Returns whether `token` is that of an inherited callback which the execution hasn't reached yet.
    #[doc(hidden)]
    #[must_use]
    pub fn expects_callback(&self, token: &str) -> bool {
        self.environments.unclaimed.values().flatten().any(|environment| environment.token.as_deref() == Some(token))
    }

    /// As [`Execution::evaluate`], for a result that flows into later states or into a request. `describe` returns all
    /// of it as text.
    pub(super) fn evaluate_repeatably<T>(
        &mut self,
        id: BranchId,
        values: AttemptValues<'_>,
        subject: Subject,
        describe: fn(&T) -> String,
        evaluate: impl Fn(&mut ExpressionScope<'_>) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let random_before = self.random.seed();
        let result = self.evaluate(id, values, &evaluate)?;
        let has_environments = self.environments.recorded.is_some() || !self.environments.unclaimed.is_empty();
        let Some(branch) = self.branches.get(&id).filter(|_| has_environments) else { return Ok(result) };

        let fixed = self.evaluate_in(branch, values, &Environment::fixed(), &evaluate).ok().as_ref().map(describe);
        if self.random.seed() == random_before && fixed == Some(describe(&result)) {
            return Ok(result);
        }

        // An expression may fail in the fixed environment, for example if it takes the execution's name apart.
        let site = match &fixed {
            Some(text) => site(branch, subject, text),
            None => site(branch, Subject::Input, ""),
        };
        let entry = branch.entry;
        let Some(inherited) = self.environments.claim(site, subject, entry) else {
            let own = self.own_environment(branch, site, random_before, values.token);
            self.environments.record(own, subject, entry);
            return Ok(result);
        };

        let result = self.evaluate_in(branch, values, &inherited, &evaluate);
        self.environments.record(inherited, subject, entry);
        result
    }

    fn own_environment(&self, branch: &Branch, site: u64, random: [u64; 2], token: Option<&str>) -> Environment {
        let context = self.context(branch, None);
        let text_of = |object: &str, field: &str| Some(context.get(object)?.get(field)?.to_string());
        let context = CONTEXT_FIELDS.iter().map(|(object, field, _)| text_of(object, field).unwrap_or_default());

        let is_callback = matches!(&branch.state().kind, StateKind::Task(task)
            if task.resource.waits_for_token() && has_idempotency_key(&task.resource));
        let token = token.filter(|_| is_callback).map(str::to_owned);
        Environment { site, random: random.into(), now_ms: self.now_ms, context: context.collect(), token }
    }

    /// Evaluates without changing the execution, so that a replay which records takes the same course as the first run.
    fn evaluate_in<T>(
        &self,
        branch: &Branch,
        values: AttemptValues<'_>,
        environment: &Environment,
        evaluate: impl Fn(&mut ExpressionScope<'_>) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let token = values.token.map(|own| environment.token.as_deref().unwrap_or(own));
        let context = environment.apply_to(&self.context(branch, token));
        let mut random = Random::new(environment.random.into());
        evaluate(&mut ExpressionScope {
            context: &context,
            variables: &branch.variables,
            input: &branch.input,
            result: values.result,
            error: values.error,
            now_ms: environment.now_ms,
            random: &mut random,
            work: Work::default().with_long_numbers(self.revision.long_numbers()),
            created_bytes: 0,
        })
    }
}

fn site(branch: &Branch, subject: Subject, result: &str) -> u64 {
    // Writing to a string can't fail.
    let mut text = format!("{}/{result}", branch.state_name);
    if subject != Subject::Request {
        let item = branch.map.as_ref().and_then(|map| map.get("Item")?.get("Value"));
        let _ = write!(text, "/{}/{}", Value::from(branch.variables.clone()), item.cloned().unwrap_or_default());
    }
    if subject == Subject::Input {
        let _ = write!(text, "/{}", branch.input);
    }
    fnv1a(&text)
}
