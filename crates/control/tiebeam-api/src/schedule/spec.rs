use std::fmt;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::deployment::check::{InvalidSpec, check_name, check_size, read, require};
use crate::deployment::{CommandSpec, TimeSpan};
use crate::nesting::has_depth_within;

/// The longest interval: ten years.
const EVERY_MAX: TimeSpan = TimeSpan::from_secs(87_660 * 3_600);

/// The longest name of a workflow.
const WORKFLOW_BYTES_MAX: usize = 128;

/// The deepest nesting of an input. Readers of JSON refuse more than 128 levels, and records and answers add a few.
/// Deeper nesting is refused.
const INPUT_DEPTH_MAX: usize = 100;

/// Describes a schedule: which workflow or command it starts, and when.
///
/// It has one of `workflow`, `workflow_code` and `deployment`, and either `cron` or `every`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct ScheduleSpec {
    /// The name of the schedule: 1 to 63 lower-case letters, digits, `-` and `_`, beginning with a letter or a digit.
    pub name: String,
    /// The deployed definition that each run starts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub workflow: Option<String>,
    /// The version of that definition. Default: the newest one at the time of each run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<u32>,
    /// Instead of `version`: an alias of the Step Functions API, which chooses the version at the time of each run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub alias: Option<String>,
    /// The workflow in Python or Rust that each run starts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub workflow_code: Option<String>,
    /// Instead of a workflow: the deployment with whose environment each run starts `command`. Needs cluster version 5.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deployment: Option<String>,
    /// The program and its arguments. In them, `{{scheduled_time}}` is replaced by the time at which the run is due.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub command: Option<Vec<String>>,
    /// How long `command` may run. Default: 1h.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeout: Option<TimeSpan>,
    /// The input of each run. In its strings, `{{scheduled_time}}` is replaced by the time at which the run is due.
    /// Default: an empty object.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub input: Option<Value>,
    /// Instead of `input`: the input as JSON text, which each run gets as it is written. `input` rounds numbers that
    /// fit neither a 64-bit integer nor a double.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub input_json: Option<String>,
    /// A cron expression: minute, hour, day of the month, month and day of the week. It may also be
    /// `cron(...)` or `rate(...)` as in Amazon EventBridge.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cron: Option<String>,
    /// The time zone of `cron`, such as `Europe/Vienna`. Default: UTC.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time_zone: Option<String>,
    /// An interval of whole seconds. It counts from `starts_at`, or else from the beginning of 1970 in UTC.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub every: Option<TimeSpan>,
    /// The earliest time of a run, as in RFC 3339. Without an offset it is a time in `time_zone`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub starts_at: Option<String>,
    /// The latest time of a run, in the same form.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ends_at: Option<String>,
    /// The policy for a run that is due while the one before hasn't finished. Default: skip it.
    #[serde(default)]
    pub overlap: Overlap,
    /// The policy for runs that were due while the cluster was down. Default: start the latest one.
    #[serde(default)]
    pub missed: MissedRuns,
    /// The age beyond which a missed run is skipped in any case. Default: none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub missed_within: Option<TimeSpan>,
    /// Pauses or resumes the schedule. Default: a new one is active, and an existing one stays as it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub paused: Option<bool>,
}

/// The policy for a run that is due while the one before hasn't finished.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Overlap {
    /// The run is skipped.
    #[default]
    Skip,
    /// The run waits, unless another one waits already.
    QueueOne,
    /// All runs wait, and start one after the other.
    QueueAll,
    /// The former run is cancelled, and the new one starts when that has ended.
    Cancel,
    /// The run starts at once.
    Allow,
}

/// The policy for runs that the cluster notices more than a minute after they were due.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum MissedRuns {
    /// They are skipped.
    Skip,
    /// A missed run starts unless a later one is due too.
    #[default]
    Latest,
    /// They all start, the oldest one first. This needs the overlap policy `queue_all` or `allow`.
    All,
}

impl ScheduleSpec {
    /// Describes a schedule with a cron expression. It still needs a workflow.
    #[must_use]
    pub fn cron(name: impl Into<String>, expression: impl Into<String>, time_zone: impl Into<String>) -> Self {
        Self { name: name.into(), cron: Some(expression.into()), time_zone: Some(time_zone.into()), ..Self::default() }
    }

    /// Describes a schedule with an interval. It still needs a workflow.
    #[must_use]
    pub fn every(name: impl Into<String>, interval: Duration) -> Self {
        let ms = interval.as_millis().try_into().unwrap_or(u64::MAX);
        Self { name: name.into(), every: Some(TimeSpan { ms }), ..Self::default() }
    }

    /// Lets it start a deployed definition.
    #[must_use]
    pub fn workflow(self, definition: impl Into<String>) -> Self {
        Self { workflow: Some(definition.into()), ..self }
    }

    /// Lets an alias of its definition choose the version of each run.
    #[must_use]
    pub fn alias(self, alias: impl Into<String>) -> Self {
        Self { alias: Some(alias.into()), ..self }
    }

    /// Lets it start the workflow that is registered under `name`.
    #[must_use]
    pub fn workflow_code(self, name: impl Into<String>) -> Self {
        Self { workflow_code: Some(name.into()), ..self }
    }

    /// Lets it run a command with the environment of a deployment.
    #[must_use]
    pub fn command(self, deployment: impl Into<String>, command: impl IntoIterator<Item = impl Into<String>>) -> Self {
        Self { deployment: Some(deployment.into()), command: Some(CommandSpec::new(command).command), ..self }
    }

    /// Returns the command that it runs, with its timeout.
    #[must_use]
    pub fn command_spec(&self) -> Option<CommandSpec> {
        let mut spec = CommandSpec::new(self.command.as_ref()?);
        if let Some(timeout) = self.timeout {
            spec.timeout = timeout;
        }
        Some(spec)
    }

    /// Sets the input of each run.
    #[must_use]
    pub fn input(self, input: impl Into<Value>) -> Self {
        Self { input: Some(input.into()), ..self }
    }

    /// Sets the input of each run as JSON text, whose numbers keep all their digits.
    #[must_use]
    pub fn input_json(self, json: impl Into<String>) -> Self {
        Self { input_json: Some(json.into()), ..self }
    }

    /// Returns the input as JSON text, in whichever way it is given.
    #[must_use]
    pub fn input_text(&self) -> Option<String> {
        self.input_json.clone().or_else(|| self.input.as_ref().map(ToString::to_string))
    }

    /// Sets the policy for overlapping runs.
    #[must_use]
    pub fn overlap(self, overlap: Overlap) -> Self {
        Self { overlap, ..self }
    }

    /// Sets the policy for missed runs.
    #[must_use]
    pub fn missed(self, missed: MissedRuns) -> Self {
        Self { missed, ..self }
    }

    /// Returns the name of the workflow that it starts, or of the deployment whose command it runs.
    #[must_use]
    pub fn target(&self) -> &str {
        self.workflow.as_deref().or(self.workflow_code.as_deref()).or(self.deployment.as_deref()).unwrap_or_default()
    }

    /// Describes what it starts, as in `report` or `python3 cleanup.py in deployment shop`.
    #[must_use]
    pub fn describe_target(&self) -> String {
        match &self.command {
            Some(command) => format!("{} in deployment {}", command.join(" "), self.target()),
            None => self.target().to_owned(),
        }
    }

    /// Describes its times, as in `0 2 * * * in Europe/Vienna` or `every 15m`.
    #[must_use]
    pub fn timing(&self) -> String {
        let cron = self.cron.as_deref().unwrap_or_default();
        let zone = self.time_zone.as_deref().unwrap_or("UTC");
        let mut text = self.every.map_or_else(|| format!("{cron} in {zone}"), |every| format!("every {every}"));
        text.extend(self.starts_at.iter().map(|at| format!(", from {at}")));
        text.extend(self.ends_at.iter().map(|at| format!(", until {at}")));
        text
    }

    /// Reads and [checks](Self::check) a spec.
    ///
    /// # Errors
    /// Names the first key that is unknown, missing or invalid.
    pub fn from_json(json: &Value) -> Result<Self, InvalidSpec> {
        let spec: Self = read(json)?;
        spec.check().map(|()| spec)
    }

    /// Checks that each key is within its limits, and takes effect together with the others. The node also checks the
    /// cron expression, the time zone, the times and the definition.
    ///
    /// # Errors
    /// Names the first key that doesn't.
    pub fn check(&self) -> Result<(), InvalidSpec> {
        let is_shallow = self.input.as_ref().is_none_or(|input| has_depth_within(input, INPUT_DEPTH_MAX));
        require!(is_shallow, "input", "it is nested more than {INPUT_DEPTH_MAX} levels deep");
        check_size(self)?;
        if let Some(json) = &self.input_json {
            require!(self.input.is_none(), "input_json", "expected either input or input_json");
            let error = serde_json::from_str::<Value>(json).err().map(|error| error.to_string());
            require!(error.is_none(), "input_json", "it is no JSON: {}", error.unwrap_or_default());
        }
        check_name(&self.name)?;
        self.check_command()?;
        let targets = [&self.workflow, &self.workflow_code, &self.deployment];
        require!(
            targets.into_iter().flatten().count() == 1,
            "workflow",
            "expected either workflow, a definition, or workflow_code, a workflow in Python or Rust, \
             or deployment with a command"
        );
        let key = if self.workflow.is_some() { "workflow" } else { "workflow_code" };
        let is_name = (1..=WORKFLOW_BYTES_MAX).contains(&self.target().len());
        require!(is_name, key, "expected a name of 1 to {WORKFLOW_BYTES_MAX} bytes");
        require!(self.version.is_none() || self.workflow.is_some(), "version", "only definitions have versions");
        let is_qualified = self.workflow.as_ref().is_some_and(|name| name.contains(':'));
        require!(!is_qualified, "workflow", "expected only the name of a definition; hint: set alias or version");
        if self.alias.is_some() {
            require!(self.workflow.is_some(), "alias", "only definitions have aliases");
            require!(self.version.is_none(), "alias", "expected either alias or version");
        }

        let has_timing = self.cron.is_some() != self.every.is_some();
        require!(has_timing, "cron", "expected either cron, such as \"0 2 * * *\", or every, such as \"15m\"");
        if let Some(every) = self.every {
            let is_valid = every.ms > 0 && every.ms.is_multiple_of(1_000) && every <= EVERY_MAX;
            require!(is_valid, "every", "{every} is not a whole number of seconds between 1s and {EVERY_MAX}");
            require!(self.time_zone.is_none(), "time_zone", "an interval ignores local time; hint: use cron");
        }

        let keeps_all = matches!(self.overlap, Overlap::QueueAll | Overlap::Allow);
        let hint = "set overlap to \"queue_all\" or \"allow\"";
        require!(self.missed != MissedRuns::All || keeps_all, "missed", "missed runs overlap each other; hint: {hint}");
        if let Some(within) = self.missed_within {
            require!(self.missed != MissedRuns::Skip, "missed_within", "it has no effect, since missed is \"skip\"");
            require!(within > TimeSpan::from_secs(60), "missed_within", "runs count as missed only after 1m");
        }
        Ok(())
    }

    fn check_command(&self) -> Result<(), InvalidSpec> {
        let Some(command) = self.command_spec() else {
            require!(self.deployment.is_none(), "deployment", "it needs a command");
            require!(self.timeout.is_none(), "timeout", "only a command has a timeout");
            return Ok(());
        };

        require!(self.deployment.is_some(), "command", "it needs a deployment, whose environment it gets");
        if let Some(name) = &self.deployment {
            check_name(name).map_err(|error| InvalidSpec { key: "deployment".to_owned(), ..error })?;
        }
        let key = if self.input.is_some() { "input" } else { "input_json" };
        require!(self.input_text().is_none(), key, "a command has no input; hint: pass arguments");
        command.check()
    }
}

impl fmt::Display for Overlap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

impl fmt::Display for MissedRuns {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn with(changes: Value) -> Result<ScheduleSpec, String> {
        let mut spec = json!({ "name": "a", "workflow": "report", "cron": "0 2 * * *" });
        changes.as_object().unwrap().iter().for_each(|(key, value)| spec[key] = value.clone());
        ScheduleSpec::from_json(&spec).map_err(|error| error.to_string())
    }

    fn nested(levels: usize) -> Value {
        (0..levels).fold(Value::Null, |inner, _| json!([inner]))
    }

    #[test]
    fn values_at_the_limits_are_accepted() {
        let spec = with(json!({ "cron": null, "every": "87660h", "input": nested(INPUT_DEPTH_MAX) })).unwrap();
        assert_eq!(serde_json::from_str::<[[ScheduleSpec; 1]; 1]>(&json!([[spec]]).to_string()).unwrap(), [[spec]]);
    }

    #[test]
    fn days_are_read_and_then_written_as_hours() {
        let spec = with(json!({ "cron": null, "every": "7d" })).unwrap();
        assert_eq!(json!(spec)["every"], "168h");
    }

    #[test]
    fn keys_that_would_have_no_effect_are_refused_by_name() {
        for (changes, expected) in [
            (json!({ "timezone": "UTC" }), "timezone: unknown key; did you mean time_zone?"),
            (json!({ "name": "A b" }), "name: \"A b\" is not a name"),
            (json!({ "workflow_code": "b" }), "workflow: expected either workflow"),
            (json!({ "workflow": null }), "workflow: expected either workflow"),
            (json!({ "workflow": null, "workflow_code": "" }), "workflow_code: expected a name of 1 to 128 bytes"),
            (json!({ "workflow": null, "workflow_code": "b", "version": 2 }), "version: only definitions"),
            (json!({ "workflow": null, "workflow_code": "b", "alias": "live" }), "alias: only definitions"),
            (json!({ "alias": "live", "version": 2 }), "alias: expected either alias or version"),
            (json!({ "workflow": "report:live" }), "workflow: expected only the name"),
            (json!({ "deployment": "shop", "command": ["a"] }), "workflow: expected either workflow"),
            (json!({ "workflow": null, "deployment": "shop" }), "deployment: it needs a command"),
            (json!({ "workflow": null, "deployment": "A b", "command": ["a"] }), "deployment: \"A b\" is not a name"),
            (json!({ "workflow": null, "deployment": "shop", "command": [] }), "command: it is empty"),
            (json!({ "workflow": null, "deployment": "shop", "command": ["a"], "input": 1 }), "input: a command has"),
            (json!({ "command": ["a"] }), "command: it needs a deployment"),
            (json!({ "timeout": "1m" }), "timeout: only a command"),
            (json!({ "every": "1h" }), "cron: expected either cron"),
            (json!({ "cron": null, "every": "0s" }), "every: 0ms is not a whole number of seconds"),
            (json!({ "cron": null, "every": "1500ms" }), "every: 1500ms is not a whole number of seconds"),
            (json!({ "cron": null, "every": "87661h" }), "every: 87661h is not a whole number of seconds"),
            (json!({ "cron": null, "every": "24h", "time_zone": "Europe/Vienna" }), "time_zone: an interval ignores"),
            (json!({ "missed": "all" }), "missed: missed runs overlap each other"),
            (json!({ "missed": "skip", "missed_within": "1h" }), "missed_within: it has no effect"),
            (json!({ "missed_within": "30s" }), "missed_within: runs count as missed only after 1m"),
            (json!({ "input": nested(INPUT_DEPTH_MAX + 1) }), "input: it is nested more than 100 levels deep"),
            (json!({ "input": 1, "input_json": "1" }), "input_json: expected either input or input_json"),
            (json!({ "input_json": "{" }), "input_json: it is no JSON: EOF"),
            (json!({ "input": "a".repeat(40_000) }), "the file: it has 40"),
        ] {
            let error = with(changes).unwrap_err();
            assert!(error.starts_with(expected), "{error}");
        }
    }
}
