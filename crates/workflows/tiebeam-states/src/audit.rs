//! Finds errors and likely mistakes in definitions without running them.

use std::collections::{BTreeMap, BTreeSet};

use crate::definition::{Flow, Location, ProblemCode, Severity, State, StateKind, StateMachine};
#[doc(hidden)]
pub use crate::deprecated::audit::*;
use crate::value::Value;

/// The strictness of an audit. Each level includes all previous ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Strictness {
    /// Reports errors and likely mistakes.
    #[default]
    Normal,
    /// Also requires timeouts and retries of tasks, and small choices.
    Strict,
    /// Also requires that every error is handled and that everything has a timeout. For critical workflows.
    Paranoid,
    /// A choice without a default is an error.
    Pedantic,
}

impl Strictness {
    /// The number of options above which a choice is reported.
    #[must_use]
    pub const fn options_max(self) -> usize {
        match self {
            Self::Normal => 5,
            Self::Strict => 4,
            Self::Paranoid | Self::Pedantic => 3,
        }
    }
}

/// A finding of an audit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// Which of the [`RULES`].
    pub rule: &'static str,
    /// Whether this is an error or only a warning.
    pub severity: Severity,
    /// The location in the definition.
    pub location: Location,
    /// The problem, and how to fix it.
    pub message: String,
}

/// The names of all rules, with their descriptions.
pub const RULES: [(&str, &str); 16] = [
    ("syntax", "The file is neither JSON nor YAML."),
    ("schema", "A field is missing, unknown or has a wrong value."),
    ("missing-target", "A state is named that doesn't exist, or nothing leads to a state."),
    ("missing-end", "No state ends the flow."),
    ("json-path", "A path or an intrinsic function can't be parsed."),
    ("jsonata", "A JSONata expression can't be parsed."),
    ("choice-without-default", "A choice fails if none of its rules holds."),
    ("too-many-options", "A choice has so many options that it is hard to follow."),
    ("loop-without-exit", "States lead only to each other, so the execution never ends."),
    ("task-without-timeout", "A task can hang forever."),
    ("task-without-retry", "A task fails at the first transient error."),
    ("task-without-catch", "No error of a task is handled."),
    ("machine-without-timeout", "An execution can run forever."),
    ("catch-misses-errors", "Errors that no catcher names end the execution."),
    ("resource", "A task names a resource that can't be called, or lacks a binding or a connection."),
    ("placeholder", "A placeholder has no value, and stays in the definition as it is."),
];

/// Audits a definition.
#[must_use]
pub fn audit(definition: &Value, strictness: Strictness) -> Vec<Finding> {
    let machine = match StateMachine::new(definition) {
        Ok(machine) => machine,
        Err(problems) => {
            let finding = |problem: crate::definition::Problem| Finding {
                rule: rule(problem.code),
                severity: problem.severity,
                location: problem.location,
                message: problem.message,
            };
            return problems.into_iter().map(finding).collect();
        }
    };

    let mut findings = Findings(Vec::new());
    if strictness >= Strictness::Paranoid && machine.timeout_seconds.is_none() {
        let message = "The state machine has no 'TimeoutSeconds': an execution that hangs is never noticed";
        findings.add("machine-without-timeout", Severity::Warning, Location::default(), message);
    }

    for (location, flow) in machine.flows() {
        let states = location.field("States");
        check_loops(flow, &states, &mut findings);
        for (name, state) in &flow.states {
            let location = states.field(name);
            match &state.kind {
                StateKind::Choice { rules, default } => {
                    check_choice(state, &location, rules.len(), default.is_some(), strictness, &mut findings);
                }
                StateKind::Task(task) => {
                    if strictness >= Strictness::Strict
                        && task.timeout_seconds.is_none()
                        && task.heartbeat_seconds.is_none()
                    {
                        let message = format!("The task '{name}' has neither 'TimeoutSeconds' nor 'HeartbeatSeconds'");
                        findings.add("task-without-timeout", Severity::Warning, location.clone(), message);
                    }
                    check_error_handling(state, &location, strictness, &mut findings);
                }
                _ => {}
            }
        }
    }

    findings.0
}

const fn rule(code: ProblemCode) -> &'static str {
    match code {
        ProblemCode::SchemaValidationFailed => "schema",
        ProblemCode::MissingTransitionTarget => "missing-target",
        ProblemCode::MissingEndState => "missing-end",
        ProblemCode::InvalidJsonPath => "json-path",
        ProblemCode::InvalidJsonata => "jsonata",
    }
}

struct Findings(Vec<Finding>);

impl Findings {
    fn add(&mut self, rule: &'static str, severity: Severity, location: Location, message: impl Into<String>) {
        self.0.push(Finding { rule, severity, location, message: message.into() });
    }
}

fn check_choice(
    state: &State,
    location: &Location,
    rules: usize,
    default: bool,
    strictness: Strictness,
    findings: &mut Findings,
) {
    let name = &state.name;
    if !default {
        let severity = if strictness == Strictness::Pedantic { Severity::Error } else { Severity::Warning };
        let message = format!("The choice '{name}' has no 'Default': the execution fails if no rule holds");
        findings.add("choice-without-default", severity, location.clone(), message);
    }
    let options = rules + usize::from(default);
    let options_limit = strictness.options_max();
    if options > options_limit {
        let message = format!("The choice '{name}' has {options} options, more than {options_limit}: split it in two");
        findings.add("too-many-options", Severity::Warning, location.field("Choices"), message);
    }
}

/// Checks how the errors of a task are handled.
fn check_error_handling(state: &State, location: &Location, strictness: Strictness, findings: &mut Findings) {
    let name = &state.name;
    if strictness >= Strictness::Strict && state.retry.is_empty() {
        let message = format!("The task '{name}' has no 'Retry': a transient error of the service fails it");
        findings.add("task-without-retry", Severity::Warning, location.clone(), message);
    }
    if strictness < Strictness::Paranoid {
        return;
    }
    if state.catch.is_empty() {
        let message = format!("The task '{name}' has no 'Catch': its errors end the execution");
        findings.add("task-without-catch", Severity::Warning, location.clone(), message);
    } else if !state.catch.iter().any(|catcher| catcher.error_equals.iter().any(|error| &**error == "States.ALL")) {
        let message =
            format!("No catcher of the task '{name}' is for States.ALL: errors without a name here end the execution");
        findings.add("catch-misses-errors", Severity::Warning, location.field("Catch"), message);
    }
}

/// Reports the first of all states from which no end can be reached.
fn check_loops(flow: &Flow, states: &Location, findings: &mut Findings) {
    let mut predecessors: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (name, state) in &flow.states {
        for (_, target) in state.targets() {
            predecessors.entry(target).or_default().push(name);
        }
    }

    let mut ending: BTreeSet<&str> = BTreeSet::new();
    let ends = flow.states.iter().filter(|(_, state)| state.is_end());
    let mut open: Vec<&str> = ends.map(|(name, _)| &**name).collect();
    while let Some(name) = open.pop() {
        if ending.insert(name) {
            open.extend(predecessors.get(name).into_iter().flatten().copied());
        }
    }

    let stuck: Vec<&str> = flow.states.keys().map(|name| &**name).filter(|name| !ending.contains(name)).collect();
    if let Some(first) = stuck.first() {
        let names = stuck.iter().map(|name| format!("'{name}'")).collect::<Vec<_>>().join(", ");
        let message = format!("No end can be reached from {names}: the execution loops forever");
        findings.add("loop-without-exit", Severity::Error, states.field(first), message);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(definition: &str, strictness: Strictness) -> Vec<String> {
        let findings = audit(&Value::parse(definition).unwrap(), strictness);
        findings.iter().map(|finding| format!("{:?} {} {}", finding.severity, finding.rule, finding.location)).collect()
    }

    #[test]
    fn each_level_finds_more() {
        let definition = r#"{"StartAt":"A","States":{
            "A":{"Type":"Task","Resource":"charge","Next":"B"},
            "B":{"Type":"Choice","Choices":[{"Variable":"$.a","IsNull":true,"Next":"C"},{"Variable":"$.b","IsNull":true,
                "Next":"C"},{"Variable":"$.c","IsNull":true,"Next":"C"},{"Variable":"$.d","IsNull":true,"Next":"C"}]},
            "C":{"Type":"Succeed"}}}"#;
        assert_eq!(found(definition, Strictness::Normal), ["Warning choice-without-default /States/B"]);
        let strict = [
            "Warning task-without-timeout /States/A",
            "Warning task-without-retry /States/A",
            "Warning choice-without-default /States/B",
        ];
        assert_eq!(found(definition, Strictness::Strict), strict);
        let paranoid = [
            "Warning machine-without-timeout /",
            "Warning task-without-timeout /States/A",
            "Warning task-without-retry /States/A",
            "Warning task-without-catch /States/A",
            "Warning choice-without-default /States/B",
            "Warning too-many-options /States/B/Choices",
        ];
        assert_eq!(found(definition, Strictness::Paranoid), paranoid);
        assert!(found(definition, Strictness::Pedantic).contains(&"Error choice-without-default /States/B".to_owned()));
    }

    #[test]
    fn loop_without_exit_is_found_even_if_the_flow_has_an_end() {
        let definition = r#"{"StartAt":"A","States":{
            "A":{"Type":"Choice","Choices":[{"Variable":"$.a","IsNull":true,"Next":"B"}],"Default":"End"},
            "B":{"Type":"Pass","Next":"C"},"C":{"Type":"Wait","Seconds":1,"Next":"B"},"End":{"Type":"Succeed"}}}"#;
        assert_eq!(found(definition, Strictness::Normal), ["Error loop-without-exit /States/B"]);
    }

    #[test]
    fn every_rule_that_is_reported_is_described() {
        let codes = [
            ProblemCode::SchemaValidationFailed,
            ProblemCode::MissingTransitionTarget,
            ProblemCode::MissingEndState,
            ProblemCode::InvalidJsonPath,
            ProblemCode::InvalidJsonata,
        ];
        assert!(codes.map(rule).iter().all(|rule| RULES.iter().any(|(known, _)| known == rule)));
    }
}
