//! Records the [environments](super::environment) of an execution, and evaluates in those that it has inherited.

use std::fmt::Write as _;

use tiebeam_expressions::work::Work;

use super::Execution;
use super::branch::{Branch, BranchId};
use super::environment::{CONTEXT_FIELDS, Environment, Recorded, Subject};
use super::request::{fnv1a, has_idempotency_key};
use super::states::AttemptValues;
use crate::definition::StateKind;
use crate::evaluation::ExpressionScope;
use crate::failure::Failure;
use crate::random::Random;
use crate::value::{Value, canonical};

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
    if let StateKind::Task(task) = &branch.state().kind
        && subject == Subject::Request
    {
        let _ = write!(text, "/{}", task.resource.name());
    }
    if subject != Subject::Request {
        let item = branch.map.as_ref().and_then(|map| map.get("Item")?.get("Value"));
        let variables = canonical(&Value::from(branch.variables.clone()));
        let _ = write!(text, "/{variables}/{}", item.map(canonical).unwrap_or_default());
    }
    if subject == Subject::Input {
        let _ = write!(text, "/{}", canonical(&branch.input));
    }
    fnv1a(&text)
}
