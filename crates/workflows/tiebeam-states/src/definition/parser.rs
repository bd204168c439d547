//! Parses definitions.

mod compensation;

use std::sync::Arc;

use super::attributes::{self, SEARCH_ATTRIBUTES};
use super::choice::Rule;
use super::fields::{Fields, Problems};
use super::links;
use super::map::Map;
use super::max_events::{self, MAX_EVENTS};
use super::problem::{Location, Problem, ProblemCode, Severity};
use super::reference::reference_text;
use super::resource::Resource;
use super::template::{Expected, Operand, QueryLanguage, Source, Template};
use super::{Catcher, Flow, Retrier, Selector, State, StateKind, StateMachine, Task, Wait};
use crate::limits::{STATE_NAME_CHARS_MAX, VALUE_BYTES_MAX};
use crate::value::Value;

/// The longest time that a field in seconds can hold: 100,000,000 seconds are three years.
const SECONDS_MAX: u64 = 99_999_999;

impl StateMachine {
    /// Reads a definition.
    ///
    /// # Errors
    /// All problems of the definition.
    pub fn new(definition: &Value) -> Result<Self, Vec<Problem>> {
        let mut problems = Problems::default();
        let machine = machine(definition, &mut problems);
        match machine {
            Some(machine) if problems.found.iter().all(|problem| problem.severity < Severity::Error) => Ok(machine),
            _ => Err(problems.found),
        }
    }
}

fn machine(definition: &Value, problems: &mut Problems) -> Option<StateMachine> {
    if definition.expanded_bytes() > VALUE_BYTES_MAX {
        let message = format!("The definition takes more than {VALUE_BYTES_MAX} bytes of memory");
        problems.schema(&Location::default(), message);
        return None;
    }

    let fields = Fields::new(definition, &Location::default(), problems)?;
    let known =
        ["States", "StartAt", "QueryLanguage", "TimeoutSeconds", "Version", "Comment", SEARCH_ATTRIBUTES, MAX_EVENTS];
    fields.refuse_others(&known, "a state machine", problems);

    attributes::parse(&fields, problems);
    max_events::parse(&fields, problems);
    if let Some(version) = fields.text("Version", problems)
        && &*version != "1.0"
    {
        problems.schema(&fields.at("Version"), format!("The version '{version}' is not supported; use '1.0'"));
    }

    let language = language(&fields, problems).unwrap_or_default();
    let flow = FlowParser { machine: language, problems }.flow(&fields, &[])?;
    Some(StateMachine {
        comment: fields.text("Comment", problems),
        timeout_seconds: fields.integer("TimeoutSeconds", 1, SECONDS_MAX, problems),
        flow,
    })
}

fn language(fields: &Fields<'_>, problems: &mut Problems) -> Option<QueryLanguage> {
    match &*fields.text("QueryLanguage", problems)? {
        "JSONPath" => Some(QueryLanguage::JsonPath),
        "JSONata" => Some(QueryLanguage::Jsonata),
        other => {
            let message = format!("The query language '{other}' is not supported; use 'JSONPath' or 'JSONata'");
            problems.schema(&fields.at("QueryLanguage"), message);
            None
        }
    }
}

struct FlowParser<'p> {
    /// The language of the whole machine.
    machine: QueryLanguage,
    problems: &'p mut Problems,
}

/// Type, fields that its states may have in both languages, in JSONPath, and in JSONata.
type KnownFields = (&'static str, &'static [&'static str], &'static [&'static str], &'static [&'static str]);

#[rustfmt::skip]
const KNOWN_FIELDS: [KnownFields; 8] = [
    ("Task",
        &["Assign", "Next", "End", "Retry", "Catch", "Resource", "TimeoutSeconds", "HeartbeatSeconds", "Credentials",
          "Compensate"],
        &["InputPath", "OutputPath", "Parameters", "ResultSelector", "ResultPath", "TimeoutSecondsPath",
          "HeartbeatSecondsPath"],
        &["Arguments", "Output"]),
    ("Pass",
        &["Assign", "Next", "End"],
        &["InputPath", "OutputPath", "Parameters", "ResultPath", "Result"],
        &["Output"]),
    ("Choice", &["Assign", "Choices", "Default"], &["InputPath", "OutputPath"], &["Output"]),
    ("Wait",
        &["Assign", "Next", "End", "Seconds", "Timestamp"],
        &["InputPath", "OutputPath", "SecondsPath", "TimestampPath"],
        &["Output"]),
    ("Succeed", &[], &["InputPath", "OutputPath"], &["Output"]),
    ("Fail", &["Error", "Cause"], &["ErrorPath", "CausePath"], &[]),
    ("Parallel",
        &["Assign", "Next", "End", "Retry", "Catch", "Branches"],
        &["InputPath", "OutputPath", "Parameters", "ResultSelector", "ResultPath"],
        &["Arguments", "Output"]),
    ("Map",
        &["Assign", "Next", "End", "Retry", "Catch", "ItemProcessor", "Iterator", "ItemSelector", "ItemReader",
          "ItemBatcher", "ResultWriter", "MaxConcurrency", "ToleratedFailureCount", "ToleratedFailurePercentage",
          "Label"],
        &["InputPath", "OutputPath", "Parameters", "ResultSelector", "ResultPath", "ItemsPath", "MaxConcurrencyPath",
          "ToleratedFailureCountPath", "ToleratedFailurePercentagePath"],
        &["Items", "Output"]),
];

impl FlowParser<'_> {
    /// Reads the states of a machine, a branch or a processor. `more` are further fields that it may have.
    fn flow(&mut self, fields: &Fields<'_>, more: &[&str]) -> Option<Arc<Flow>> {
        if !fields.location.0.is_empty() {
            let known: Vec<&str> = ["States", "StartAt"].into_iter().chain(more.iter().copied()).collect();
            fields.refuse_others(&known, "a branch", self.problems);
        }
        fields.require(&["States", "StartAt"], self.problems);

        let start_at = fields.text("StartAt", self.problems);
        let states = fields.get("States")?;
        let location = fields.at("States");
        let named = Fields::new(states, &location, self.problems)?;

        let mut parsed = indexmap::IndexMap::new();
        let mut complete = true;
        for (name, state) in states.as_object()? {
            let location = named.at(name);
            let length = name.chars().count();
            if length > STATE_NAME_CHARS_MAX || name.is_empty() {
                let message =
                    format!("The name of a state must have 1 to {STATE_NAME_CHARS_MAX} characters, not {length}");
                self.problems.schema(&location, message);
            }
            match Fields::new(state, &location, self.problems).and_then(|fields| self.state(name, &fields)) {
                Some(state) => drop(parsed.insert(Arc::clone(name), Arc::new(state))),
                None => complete = false,
            }
        }

        let flow = Flow { start_at: start_at?, states: parsed };
        // A state that can't be parsed still exists, so links to it are valid.
        if complete {
            links::check(&flow, fields, self.problems);
        }
        Some(Arc::new(flow))
    }

    fn state(&mut self, name: &Arc<str>, fields: &Fields<'_>) -> Option<State> {
        fields.require(&["Type"], self.problems);
        let kind = fields.text("Type", self.problems)?;
        let Some((_, both, json_path, jsonata)) = KNOWN_FIELDS.iter().find(|(known, ..)| *known == &*kind) else {
            let known = "Task, Wait, Pass, Succeed, Fail, Choice, Parallel, Map";
            self.problems
                .schema(&fields.at("Type"), format!("The field 'Type' should have one of these values: [{known}]"));
            return None;
        };

        let language = match language(fields, self.problems) {
            Some(QueryLanguage::JsonPath) if self.machine == QueryLanguage::Jsonata => {
                let message = "'QueryLanguage' can not be 'JSONPath' if set to 'JSONata' for whole state machine";
                self.problems.schema(&fields.location, message);
                QueryLanguage::JsonPath
            }
            language => language.unwrap_or(self.machine),
        };

        let (own, language_name) = match language {
            QueryLanguage::JsonPath => (json_path, "JSONPath"),
            QueryLanguage::Jsonata => (jsonata, "JSONata"),
        };
        let known: Vec<&str> = both.iter().chain(*own).copied().chain(["Type", "QueryLanguage"]).collect();
        fields.refuse_others(&known, &format!("a {kind} state with query language {language_name}"), self.problems);
        if known.contains(&"End") {
            self.transition(fields);
        }

        let kind = self.kind(&kind, fields, language)?;
        // A map's parameters are for each item, not for the state.
        let parameters = match &kind {
            StateKind::Map(_) => None,
            _ if language == QueryLanguage::Jsonata => self.template(fields, "Arguments", language),
            _ => self.template(fields, "Parameters", language),
        };

        let retry = fields.objects("Retry", self.problems);
        let catch = fields.objects("Catch", self.problems);
        Some(State {
            name: Arc::clone(name),
            comment: fields.text("Comment", self.problems),
            language,
            kind,
            input_path: self.selector(fields, "InputPath"),
            parameters,
            result_selector: self.template(fields, "ResultSelector", language),
            result_path: self.result_path(fields),
            output_path: self.selector(fields, "OutputPath"),
            output: self.template(fields, "Output", language),
            assign: self.assign(fields, language),
            retry: retry.iter().filter_map(|fields| self.retrier(fields)).collect(),
            catch: catch.iter().filter_map(|fields| self.catcher(fields, language)).collect(),
            next: fields.text("Next", self.problems),
        })
    }

    fn transition(&mut self, fields: &Fields<'_>) {
        fields.require_at_most_one(&["Next", "End"], self.problems);
        let ends = fields.boolean("End", self.problems);
        if !fields.has("Next") && ends != Some(true) {
            self.problems.schema(&fields.location, "A state needs 'Next' with the name of a state, or 'End': true");
        }
    }

    fn template(&mut self, fields: &Fields<'_>, name: &str, language: QueryLanguage) -> Option<Template> {
        Template::field(fields, name, language, self.problems)
    }

    fn assign(&mut self, fields: &Fields<'_>, language: QueryLanguage) -> Option<Template> {
        let value = fields.get("Assign")?;
        let names = Fields::new(value, &fields.at("Assign"), self.problems)?;
        for name in value.as_object()?.keys() {
            let plain = name.strip_suffix(".$").unwrap_or(name);
            if plain == "states" {
                self.problems.schema(&names.at(name), "The variable 'states' is reserved");
            }
        }
        self.template(fields, "Assign", language)
    }

    fn selector(&mut self, fields: &Fields<'_>, name: &str) -> Selector {
        match fields.get(name) {
            None => Selector::All,
            Some(Value::Null) => Selector::Nothing,
            Some(_) => {
                let text = fields.text(name, self.problems);
                let source = text.and_then(|text| Source::parse(&text, &fields.at(name), self.problems));
                source.map_or(Selector::All, Selector::Source)
            }
        }
    }

    fn result_path(&mut self, fields: &Fields<'_>) -> Option<Source> {
        let location = fields.at("ResultPath");
        match fields.get("ResultPath") {
            Some(Value::Null) => return None,
            Some(_) => {
                if let Some(text) = fields.text("ResultPath", self.problems) {
                    return Source::parse_reference(&text, &location, self.problems);
                }
            }
            None => {}
        }
        Source::parse_reference("$", &location, self.problems)
    }

    fn errors(&mut self, fields: &Fields<'_>) -> Vec<Arc<str>> {
        fields.require(&["ErrorEquals"], self.problems);
        let names = fields.array("ErrorEquals", self.problems).unwrap_or_default();
        if fields.has("ErrorEquals") && names.is_empty() {
            self.problems
                .schema(&fields.at("ErrorEquals"), "The field 'ErrorEquals' needs at least one name of an error");
        }
        let named: Vec<Arc<str>> = names.iter().filter_map(Value::as_str).map(Arc::from).collect();
        if named.len() != names.len() {
            self.problems.schema(&fields.at("ErrorEquals"), "The field 'ErrorEquals' must hold names of errors only");
        }
        if named.len() > 1 && named.iter().any(|name| &**name == "States.ALL") {
            self.problems.schema(&fields.at("ErrorEquals"), "States.ALL must be the only name in 'ErrorEquals'");
        }
        named
    }

    fn retrier(&mut self, fields: &Fields<'_>) -> Option<Retrier> {
        let known =
            ["ErrorEquals", "IntervalSeconds", "MaxAttempts", "BackoffRate", "MaxDelaySeconds", "JitterStrategy"];
        fields.refuse_others(&known, "a retrier", self.problems);

        let error_equals = self.errors(fields);
        let jitter = fields.text("JitterStrategy", self.problems);
        if let Some(other) = jitter.as_deref().filter(|strategy| !["FULL", "NONE"].contains(strategy)) {
            let message = format!("The strategy '{other}' is unknown; use 'FULL' or 'NONE'");
            self.problems.schema(&fields.at("JitterStrategy"), message);
        }

        Some(Retrier {
            error_equals,
            // The specification demands a positive interval, but AWS accepts 0.
            interval_seconds: fields.integer("IntervalSeconds", 0, SECONDS_MAX, self.problems).unwrap_or(1),
            max_attempts: fields.integer("MaxAttempts", 0, SECONDS_MAX, self.problems).unwrap_or(3),
            backoff_rate: fields.number("BackoffRate", 1.0, self.problems).unwrap_or(2.0),
            max_delay_seconds: fields.integer("MaxDelaySeconds", 1, 31_622_400, self.problems),
            full_jitter: jitter.as_deref() == Some("FULL"),
        })
    }

    fn catcher(&mut self, fields: &Fields<'_>, language: QueryLanguage) -> Option<Catcher> {
        let own: &[&str] = if language == QueryLanguage::Jsonata { &["Output"] } else { &["ResultPath"] };
        let known: Vec<&str> = ["ErrorEquals", "Next", "Assign"].iter().chain(own).copied().collect();
        fields.refuse_others(&known, "a catcher", self.problems);
        fields.require(&["Next"], self.problems);
        let error_equals = self.errors(fields);
        Some(Catcher {
            error_equals,
            next: fields.text("Next", self.problems)?,
            result_path: self.result_path(fields),
            output: self.template(fields, "Output", language),
            assign: self.assign(fields, language),
        })
    }

    /// Reads a string operand: a literal, a path or an expression.
    fn text(
        &mut self,
        fields: &Fields<'_>,
        names: (&'static str, &'static str),
        language: QueryLanguage,
    ) -> Option<Operand> {
        let check = |value: &Value| value.as_str().map(drop).ok_or(Expected::Text);
        Operand::parse(fields, names, language, self.problems, check)
    }

    fn seconds(
        &mut self,
        fields: &Fields<'_>,
        names: (&'static str, &'static str),
        language: QueryLanguage,
        min: i64,
    ) -> Option<Operand> {
        Operand::parse(fields, names, language, self.problems, |value| {
            let valid = value.as_i64().is_some_and(|number| number >= min && number.unsigned_abs() <= SECONDS_MAX);
            if valid { Ok(()) } else { Err(Expected::Integer { min, max: SECONDS_MAX }) }
        })
    }

    fn kind(&mut self, kind: &str, fields: &Fields<'_>, language: QueryLanguage) -> Option<StateKind> {
        Some(match kind {
            "Pass" => StateKind::Pass { result: fields.get("Result").cloned() },
            "Task" => StateKind::Task(Box::new(self.task(fields, language)?)),
            "Choice" => {
                let rules = self.required_objects(fields, "Choices");
                StateKind::Choice {
                    rules: rules.iter().filter_map(|fields| Rule::parse(fields, language, self.problems)).collect(),
                    default: fields.text("Default", self.problems),
                }
            }
            "Wait" => self.wait(fields, language)?,
            "Succeed" => StateKind::Succeed,
            "Fail" => StateKind::Fail {
                error: self.text(fields, ("Error", "ErrorPath"), language),
                cause: self.text(fields, ("Cause", "CausePath"), language),
            },
            "Parallel" => {
                let branches = self.required_objects(fields, "Branches");
                StateKind::Parallel { branches: branches.iter().filter_map(|fields| self.flow(fields, &[])).collect() }
            }
            _ => {
                let name = if fields.has("Iterator") { "Iterator" } else { "ItemProcessor" };
                fields.require(&[name], self.problems);

                let processor = Fields::new(fields.get(name)?, &fields.at(name), self.problems)?;
                let processor = self.flow(&processor, &["ProcessorConfig"])?;
                StateKind::Map(Box::new(Map::parse(fields, processor, language, self.problems)))
            }
        })
    }

    /// Reads an array of objects, and reports it if it is missing or empty.
    fn required_objects<'f>(&mut self, fields: &Fields<'f>, name: &str) -> Vec<Fields<'f>> {
        fields.require(&[name], self.problems);
        let objects = fields.objects(name, self.problems);
        if fields.has(name) && objects.is_empty() {
            self.problems.schema(&fields.at(name), "Value cannot be empty");
        }
        objects
    }

    fn task(&mut self, fields: &Fields<'_>, language: QueryLanguage) -> Option<Task> {
        fields.require(&["Resource"], self.problems);
        let resource = match fields.get("Resource").and_then(reference_text) {
            Some(text) => Resource::new(&text),
            None => Resource::new(&fields.text("Resource", self.problems)?),
        };
        if let Some(name_problem) = resource.name_problem() {
            self.problems.schema(&fields.at("Resource"), name_problem);
        }

        let timeout_seconds = self.seconds(fields, ("TimeoutSeconds", "TimeoutSecondsPath"), language, 1);
        let heartbeat_seconds = self.seconds(fields, ("HeartbeatSeconds", "HeartbeatSecondsPath"), language, 1);

        if let Some(value) = fields.get("Credentials")
            && let Some(credentials) = Fields::new(value, &fields.at("Credentials"), self.problems)
            && matches!(resource, Resource::Service { .. } | Resource::Lambda(_) | Resource::Activity(_))
            && !credentials.has("RoleArn")
            && !credentials.has("RoleArn.$")
        {
            let message = "The field 'RoleArn' is required but was missing";
            self.problems.schema(&credentials.location, message);
        }

        let credentials = self.template(fields, "Credentials", language);
        let compensation = self.compensation(fields, language);
        Some(Task { resource, timeout_seconds, heartbeat_seconds, credentials, compensation })
    }

    fn wait(&mut self, fields: &Fields<'_>, language: QueryLanguage) -> Option<StateKind> {
        let names = ["Seconds", "SecondsPath", "Timestamp", "TimestampPath"];
        fields.require_at_most_one(&names, self.problems);
        if let Some(seconds) = self.seconds(fields, ("Seconds", "SecondsPath"), language, 0) {
            return Some(StateKind::Wait(Wait::Seconds(seconds)));
        }
        let time = self.text(fields, ("Timestamp", "TimestampPath"), language);
        if time.is_none() && !names.iter().any(|name| fields.has(name)) {
            let message = "A Wait state needs one of these fields: [Seconds, SecondsPath, Timestamp, TimestampPath]";
            self.problems.add(ProblemCode::SchemaValidationFailed, &fields.location, message);
        }
        time.map(|time| StateKind::Wait(Wait::Timestamp(time)))
    }
}
