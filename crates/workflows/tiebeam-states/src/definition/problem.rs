//! Problems of definitions, with their locations.

use std::fmt;
use std::sync::Arc;

/// A problem of a definition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// Which kind, as AWS Step Functions names it.
    pub code: ProblemCode,
    /// Whether this is an error or only a warning.
    pub severity: Severity,
    /// The location in the definition.
    pub location: Location,
    /// The problem, and how to fix it.
    pub message: String,
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {} at {}", self.code, self.message, self.location)
    }
}

/// The kinds of problems.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum ProblemCode {
    /// A field is missing, unknown or has a wrong value.
    SchemaValidationFailed,
    /// A named state doesn't exist, or a state isn't reachable.
    MissingTransitionTarget,
    /// No state ends the flow.
    MissingEndState,
    /// A path or an intrinsic function can't be parsed.
    InvalidJsonPath,
    /// A JSONata expression can't be parsed.
    InvalidJsonata,
}

impl ProblemCode {
    /// The code as text.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::SchemaValidationFailed => "SCHEMA_VALIDATION_FAILED",
            Self::MissingTransitionTarget => "MISSING_TRANSITION_TARGET",
            Self::MissingEndState => "MISSING_END_STATE",
            Self::InvalidJsonPath => "INVALID_JSON_PATH",
            Self::InvalidJsonata => "INVALID_JSONATA",
        }
    }
}

impl fmt::Display for ProblemCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The severity of a problem.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// Informational.
    Note,
    /// Likely a mistake.
    Warning,
    /// The definition is refused.
    Error,
}

/// A location within a definition, written `/States/Decide/Choices[0]/Next`.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Location(pub Vec<Step>);

/// One step of a [`Location`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Step {
    /// Into a field.
    Field(Arc<str>),
    /// Into an array.
    Index(usize),
}

impl Location {
    /// Returns the location of a field within this one.
    #[must_use]
    pub fn field(&self, name: &str) -> Self {
        self.with(Step::Field(name.into()))
    }

    /// Returns the location of an item within this one.
    #[must_use]
    pub fn index(&self, index: usize) -> Self {
        self.with(Step::Index(index))
    }

    fn with(&self, step: Step) -> Self {
        Self(self.0.iter().cloned().chain([step]).collect())
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_empty() {
            return f.write_str("/");
        }
        self.0.iter().try_for_each(|step| match step {
            Step::Field(name) => write!(f, "/{name}"),
            Step::Index(index) => write!(f, "[{index}]"),
        })
    }
}
