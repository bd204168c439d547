//! Commands that run once with the environment of a deployment, and the views of their runs.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::check::{InvalidSpec, is_name, require};
use super::quantity::TimeSpan;

/// The size of a command in JSON. A larger one is refused.
const COMMAND_BYTES_MAX: usize = 8 * 1024;

/// The longest time for which a command may run. A longer timeout is refused.
const COMMAND_TIMEOUT_MAX: TimeSpan = TimeSpan::from_secs(24 * 3_600);

/// The length of the id of a run. A longer one is refused.
const RUN_ID_BYTES_MAX: usize = 100;

/// A command that runs once, with the files, variables, secrets and user of a deployment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct CommandSpec {
    /// The program and its arguments. No shell reads them. In a container, they replace the image's command.
    pub command: Vec<String>,
    /// How long it may run until it is stopped and has failed. Default: 1h.
    #[serde(default = "default_timeout")]
    pub timeout: TimeSpan,
}

impl CommandSpec {
    /// Describes a command with the default timeout.
    #[must_use]
    pub fn new(command: impl IntoIterator<Item = impl Into<String>>) -> Self {
        Self { command: command.into_iter().map(Into::into).collect(), timeout: default_timeout() }
    }

    /// Checks that the command and its timeout are within their limits.
    ///
    /// # Errors
    /// Names the key that isn't.
    pub fn check(&self) -> Result<(), InvalidSpec> {
        let has_program = self.command.first().is_some_and(|first| !first.is_empty());
        require!(has_program, "command", "it is empty; write it like [\"python3\", \"manage.py\", \"migrate\"]");
        require!(!self.command.concat().contains('\0'), "command", "it contains a NUL character");

        let bytes = serde_json::to_vec(&self.command).map_or(usize::MAX, |json| json.len());
        require!(
            bytes <= COMMAND_BYTES_MAX,
            "command",
            "it has {bytes} bytes in JSON, and the limit is {COMMAND_BYTES_MAX}; hint: deliver a script with [files]"
        );

        let timeout = self.timeout;
        let is_in_range = (TimeSpan::from_secs(1)..=COMMAND_TIMEOUT_MAX).contains(&timeout);
        require!(is_in_range, "timeout", "{timeout} is not between 1s and {COMMAND_TIMEOUT_MAX}");
        Ok(())
    }
}

const fn default_timeout() -> TimeSpan {
    TimeSpan::from_secs(3_600)
}

/// Checks an id that a caller has chosen for a run. Only the cluster's own ids have a dot.
///
/// # Errors
/// Says what an id may contain.
pub fn check_run_id(id: &str) -> Result<(), InvalidSpec> {
    require!(
        is_name(id, "-_") && id.len() <= RUN_ID_BYTES_MAX,
        "id",
        "{id:?} is not the id of a run; use 1 to {RUN_ID_BYTES_MAX} letters, digits, - and _, \
         and begin with a letter or a digit"
    );
    Ok(())
}

/// One run of a command of a deployment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct CommandRunView {
    /// Its id within the deployment. The command in `[pre_deploy]` of version 3 has `pre-deploy.3`.
    pub id: String,
    /// The first word of its command. The arguments are left out, since they may be private.
    pub program: String,
    /// The caller or the schedule that asked for it.
    pub by: String,
    /// When that was, in milliseconds since 1970.
    pub at_ms: i64,
    /// Whether the run has ended, and how.
    pub state: CommandRunState,
    /// Why the run is waiting, or why it has failed.
    pub reason: String,
    /// The name of its node, once it has one.
    pub node: Option<String>,
    /// The version whose files and variables it has, once it has a node.
    pub version: Option<u64>,
    /// The status with which the command has ended by itself. A signal appears as 128 plus its number.
    pub exit_status: Option<i32>,
    /// The number of lines that it has added to the deployment's log, once it has ended.
    pub lines: u64,
}

/// The state of a run of a command.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum CommandRunState {
    /// It has no node yet.
    #[default]
    Waiting,
    /// Its node prepares or runs it.
    Running,
    /// The command has exited with status 0.
    Succeeded,
    /// The command has another status, couldn't start, has exceeded its timeout, or was lost with its node.
    Failed,
    /// It was cancelled before it had a result.
    Cancelled,
}

impl CommandRunState {
    /// Returns whether this state is final.
    #[must_use]
    pub const fn has_ended(self) -> bool {
        !matches!(self, Self::Waiting | Self::Running)
    }
}

impl fmt::Display for CommandRunState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}
