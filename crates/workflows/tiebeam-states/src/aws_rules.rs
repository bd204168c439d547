//! The rules of AWS Step Functions for definitions that the interpreter doesn't need.
//!
//! The parser must accept every definition that was ever deployed, so these rules are apart from it. Their sources are
//! the specification of the language, the developer guide, and the codes of `ValidateStateMachineDefinition`.

use std::collections::BTreeSet;

use tiebeam_units::timestamp;

use crate::definition::{Location, Severity};
use crate::intrinsic::Call;
use crate::jsonata::Expression;
use crate::limits::PROBLEMS_MAX;
use crate::path::Path;
use crate::source::Document;
use crate::value::Value;

/// The longest label of a map, and the longest name of a variable, that AWS accepts.
const LABEL_CHARS: usize = 40;
const VARIABLE_CHARS: usize = 80;

const BATCH_LIMITS: [&str; 4] =
    ["MaxItemsPerBatch", "MaxItemsPerBatchPath", "MaxInputBytesPerBatch", "MaxInputBytesPerBatchPath"];

/// An error or a warning of AWS about a definition.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Diagnostic {
    /// The code, such as `DUPLICATE_STATE_NAME`. An error has that of AWS.
    pub code: &'static str,
    /// The severity. AWS refuses a definition with an error.
    pub severity: Severity,
    /// The location in the definition.
    pub location: Location,
    /// The problem, and how to fix it.
    pub message: &'static str,
}

/// Returns the errors and then the warnings that AWS has for a definition which the parser accepts.
#[must_use]
pub fn check(document: &Document) -> Vec<Diagnostic> {
    let mut checker = Checker {
        document,
        states: BTreeSet::new(),
        labels: BTreeSet::new(),
        scopes: Vec::new(),
        errors: Vec::new(),
        warnings: Vec::new(),
    };
    checker.check_flow(&document.value, &Location::default());
    checker.errors.append(&mut checker.warnings);
    checker.errors
}

struct Checker<'a> {
    document: &'a Document,
    states: BTreeSet<&'a str>,
    labels: BTreeSet<&'a str>,
    /// The variables that the present flow and the flows around it assign, the outermost first.
    scopes: Vec<BTreeSet<&'a str>>,
    errors: Vec<Diagnostic>,
    warnings: Vec<Diagnostic>,
}

impl<'a> Checker<'a> {
    fn error(&mut self, code: &'static str, location: Location, message: &'static str) {
        if self.errors.len() <= PROBLEMS_MAX {
            self.errors.push(Diagnostic { code, severity: Severity::Error, location, message });
        }
    }

    fn schema_error(&mut self, location: Location, message: &'static str) {
        self.error("SCHEMA_VALIDATION_FAILED", location, message);
    }

    fn warn(&mut self, code: &'static str, location: Location, message: &'static str) {
        if self.warnings.len() <= PROBLEMS_MAX {
            self.warnings.push(Diagnostic { code, severity: Severity::Warning, location, message });
        }
    }

    fn check_flow(&mut self, flow: &'a Value, location: &Location) {
        let location = location.field("States");
        for name in self.document.field_names(&location) {
            if !self.states.insert(name) {
                let message = "The name of a state must be unique within the whole state machine";
                self.error("DUPLICATE_STATE_NAME", location.field(name), message);
            }
        }

        let mut variables = BTreeSet::new();
        for (name, state) in fields(flow.get("States")) {
            for (location, holder) in with_rules(state, &location.field(name)) {
                for (variable, _) in fields(holder.get("Assign")) {
                    let plain = variable.strip_suffix(".$").unwrap_or(variable);
                    self.check_variable(plain, location.field("Assign").field(variable));
                    variables.insert(plain);
                }
            }
        }

        self.scopes.push(variables);
        for (name, state) in fields(flow.get("States")) {
            self.check_state(state, &location.field(name));
        }
        self.scopes.pop();
    }

    fn check_variable(&mut self, name: &str, location: Location) {
        let is_legal = |next: char| next.is_alphanumeric() || next == '_' || !next.is_ascii();
        let has_length = (1..=VARIABLE_CHARS).contains(&name.chars().count());
        if !has_length || !name.chars().all(is_legal) || name.starts_with(char::is_numeric) {
            let message = "The name of a variable has 1 to 80 letters, digits and '_', and doesn't begin with a digit";
            self.error("INVALID_VARIABLE_NAME", location, message);
        } else if self.scopes.iter().any(|outer| outer.contains(name)) {
            self.error("DUPLICATE_VARIABLE_NAME", location, "The variable is also assigned in an outer scope");
        }
    }

    fn check_state(&mut self, state: &'a Value, location: &Location) {
        for field in ["Retry", "Catch"] {
            let takes_all = |rule: &Value| array(rule, "ErrorEquals").contains(&Value::from("States.ALL"));
            let rules = array(state, field);
            if let Some(index) = rules.iter().position(takes_all).filter(|index| index + 1 < rules.len()) {
                self.schema_error(location.field(field).index(index), "States.ALL must be in the last entry");
            }
        }

        let seconds = |field: &str| state.get(field).and_then(Value::as_i64);
        if seconds("HeartbeatSeconds")
            .zip(seconds("TimeoutSeconds"))
            .is_some_and(|(heartbeat, timeout)| heartbeat >= timeout)
        {
            self.schema_error(location.field("HeartbeatSeconds"), "HeartbeatSeconds must be less than TimeoutSeconds");
        }
        if text(state, "Timestamp").is_some_and(|time| !time.starts_with("{%") && timestamp::parse(time).is_none()) {
            self.schema_error(location.field("Timestamp"), "Expected a timestamp such as 2016-03-14T01:59:00Z");
        }

        if [state, &self.document.value].iter().any(|holder| text(holder, "QueryLanguage") == Some("JSONata")) {
            self.check_jsonata(state, location);
        } else {
            self.check_paths(state, location);
        }

        for (index, branch) in array(state, "Branches").iter().enumerate() {
            self.check_flow(branch, &location.field("Branches").index(index));
        }
        for field in ["ItemProcessor", "Iterator"] {
            let Some(processor) = state.get(field) else { continue };
            let config = processor.get("ProcessorConfig").cloned().unwrap_or_default();
            self.check_processor(&config, &location.field(field).field("ProcessorConfig"));
            self.check_map(state, &config, location);
            self.check_flow(processor, &location.field(field));
        }
    }

    fn check_processor(&mut self, config: &Value, location: &Location) {
        match (text(config, "Mode"), text(config, "ExecutionType")) {
            (Some("INLINE"), Some(_)) => {
                self.schema_error(location.field("ExecutionType"), "The mode INLINE has no ExecutionType");
            }
            (None | Some("INLINE"), _) | (Some("DISTRIBUTED"), Some("STANDARD" | "EXPRESS")) => {}
            (Some("DISTRIBUTED"), _) => {
                self.schema_error(location.clone(), "The mode DISTRIBUTED needs the ExecutionType STANDARD or EXPRESS");
            }
            _ => self.schema_error(location.field("Mode"), "The mode must be INLINE or DISTRIBUTED"),
        }
    }

    fn check_map(&mut self, state: &'a Value, config: &Value, location: &Location) {
        // AWS accepts such a definition, and fails its executions with `States.Runtime`.
        for field in ["ItemReader", "ItemBatcher", "ResultWriter"] {
            if state.get(field).is_some() && text(config, "Mode") != Some("DISTRIBUTED") {
                let message = "In AWS, a map with this field fails unless it has the mode DISTRIBUTED";
                self.warn("NEEDS_DISTRIBUTED_MODE", location.field(field), message);
            }
        }

        if state.get("ItemBatcher").is_some_and(|batcher| BATCH_LIMITS.iter().all(|limit| batcher.get(limit).is_none()))
        {
            self.schema_error(
                location.field("ItemBatcher"),
                "An ItemBatcher needs MaxItemsPerBatch or MaxInputBytesPerBatch",
            );
        }

        let Some(label) = text(state, "Label") else { return };
        let is_illegal =
            |next: char| next.is_whitespace() || next.is_control() || "?*<>{}[]:;,\\|^~$#%&`\"".contains(next);
        if !(1..=LABEL_CHARS).contains(&label.chars().count()) || label.contains(is_illegal) {
            let message = "A label has 1 to 40 characters, without blanks, brackets, wildcards and special characters";
            self.error("INVALID_LABEL_NAME", location.field("Label"), message);
        } else if !self.labels.insert(label) {
            self.error("DUPLICATE_LABEL_NAME", location.field("Label"), "Another map has the same label");
        }
    }

    fn check_paths(&mut self, state: &Value, location: &Location) {
        for field in ["InputPath", "OutputPath"] {
            if text(state, field).is_some_and(Call::is_call) {
                self.schema_error(location.field(field), "The field must be a path, not an intrinsic function");
            }
        }
        for field in ["ItemsPath", "SecondsPath", "TimestampPath", "TimeoutSecondsPath", "HeartbeatSecondsPath"] {
            if text(state, field).is_some_and(|path| Path::parse(path).is_ok_and(|path| !path.is_reference())) {
                self.schema_error(location.field(field), "The field must be a reference path such as $.a.b[0]");
            }
        }

        for (field, value) in fields(Some(state)) {
            let (code, message) = match field {
                "Result" => ("PASS_RESULT_IS_STATIC", "A Result isn't evaluated; use Parameters for paths"),
                "Error" | "Cause" => ("NO_PATH", "The value looks like a path, but the field doesn't end with 'Path'"),
                "Parameters" | "ResultSelector" | "ItemSelector" | "Assign" => {
                    ("NO_DOLLAR", "A value looks like a path or a function, but its field doesn't end with '.$'")
                }
                _ => continue,
            };

            let is_unevaluated =
                |name: &str, text: &str| (field == "Result" || !name.ends_with(".$")) && looks_like_path(text);
            if has_text(field, value, &is_unevaluated) {
                self.warn(code, location.field(field), message);
            }
        }
    }

    fn check_jsonata(&mut self, state: &Value, location: &Location) {
        const SKIPPED: [&str; 8] =
            ["Comment", "Retry", "ErrorEquals", "Branches", "ItemProcessor", "Iterator", "Choices", "Catch"];
        for (location, holder) in with_rules(state, location) {
            for (field, value) in fields(Some(holder)).filter(|(field, _)| !SKIPPED.contains(field)) {
                let is_output = matches!(field, "Output" | "Assign");
                let is_unavailable = |reference: &String| match reference.as_str() {
                    "$states.result" => {
                        !is_output || !matches!(text(holder, "Type"), Some("Task" | "Map" | "Parallel"))
                    }
                    "$states.errorOutput" => holder.get("ErrorEquals").is_none(),
                    "$states.input" | "$states.context" => false,
                    other => {
                        !other.starts_with('$')
                            || matches!(other.split('.').next(), Some("$" | "$$"))
                            || other.starts_with("$states.")
                    }
                };

                let is_wrong = |name: &str, text: &str| {
                    (field, name) != ("ItemReader", "CSVHeaders") && references(text).iter().any(is_unavailable)
                };
                if has_text(field, value, &is_wrong) {
                    let message = "An expression reads a value that doesn't exist here: use $states.input for the \
                                   input, $states.result only after a Task, Map or Parallel, and $states.errorOutput \
                                   in a Catch";
                    self.error("UNSUPPORTED_JSONATA_EXPRESSION", location.field(field), message);
                }
            }
        }
    }
}

fn text<'v>(object: &'v Value, field: &str) -> Option<&'v str> {
    object.get(field)?.as_str()
}

fn array<'v>(object: &'v Value, field: &str) -> &'v [Value] {
    object.get(field).and_then(Value::as_array).unwrap_or_default()
}

fn fields(object: Option<&Value>) -> impl Iterator<Item = (&str, &Value)> {
    object.and_then(Value::as_object).into_iter().flatten().map(|(name, value)| (&**name, value))
}

/// Returns a state, its choice rules and its catchers, each of which can have `Assign` and `Output`.
fn with_rules<'v>(state: &'v Value, location: &Location) -> Vec<(Location, &'v Value)> {
    let mut all = vec![(location.clone(), state)];
    for field in ["Choices", "Catch"] {
        all.extend(
            array(state, field).iter().enumerate().map(|(index, rule)| (location.field(field).index(index), rule)),
        );
    }
    all
}

/// Returns whether `test` holds for a string within a value. It gets the name of the innermost field, and the string.
fn has_text(field: &str, value: &Value, test: &dyn Fn(&str, &str) -> bool) -> bool {
    match value {
        Value::String(text) => test(field, text),
        Value::Array(items) => items.iter().any(|item| has_text(field, item, test)),
        _ => fields(Some(value)).any(|(field, value)| has_text(field, value, test)),
    }
}

fn looks_like_path(text: &str) -> bool {
    text.starts_with("$.") || text.starts_with("$$.") || (text.starts_with("States.") && text.ends_with(')'))
}

fn references(text: &str) -> Vec<String> {
    let expression = text.strip_prefix("{%").and_then(|rest| Expression::parse(rest.strip_suffix("%}")?).ok());
    expression.map(|expression| expression.references()).unwrap_or_default()
}
