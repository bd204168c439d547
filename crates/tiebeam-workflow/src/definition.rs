//! Checks definitions in Amazon States Language before they are deployed.

use std::fmt;

use tiebeam_states::definition::{Location, Severity, StateMachine};
use tiebeam_states::source::{Document, Position};

use crate::limits::DEFINITION_NAME_BYTES_MAX;
use crate::task::unsupported_resources;

/// A problem of a definition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DefinitionProblem {
    /// The position in the text, if known.
    pub position: Option<Position>,
    /// Which part of the definition, written `/States/Pay/Resource`.
    pub location: Location,
    /// The problem, and how to fix it.
    pub message: String,
}

impl fmt::Display for DefinitionProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(position) = self.position {
            write!(f, "{position}: ")?;
        }
        if !self.location.0.is_empty() {
            write!(f, "{}: ", self.location)?;
        }
        f.write_str(&self.message)
    }
}

/// Reads a definition, JSON or YAML, that is to run on a cluster.
///
/// # Errors
/// All problems of the definition, at least one.
pub fn parse_definition(source: &str) -> Result<StateMachine, Vec<DefinitionProblem>> {
    let document = Document::parse(source).map_err(|error| {
        vec![DefinitionProblem { position: error.position, location: Location::default(), message: error.message }]
    })?;
    let at = |location: Location, message: String| DefinitionProblem {
        position: Some(document.position(&location)),
        location,
        message,
    };
    let machine = StateMachine::new(&document.value).map_err(|problems| {
        let errors = problems.into_iter().filter(|problem| problem.severity == Severity::Error);
        errors.map(|problem| at(problem.location, problem.message)).collect::<Vec<_>>()
    })?;
    let problems: Vec<_> =
        unsupported_resources(&machine).into_iter().map(|(location, why)| at(location, why)).collect();
    if problems.is_empty() { Ok(machine) } else { Err(problems) }
}

/// Returns the problem with the name of a definition, if there is one.
pub(crate) fn name_problem(name: &str) -> Option<String> {
    let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'-' | b'_');
    let is_valid = (1..=DEFINITION_NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(is_legal);
    (!is_valid).then(|| {
        format!(
            "name {name:?} is not valid: use 1 to {DEFINITION_NAME_BYTES_MAX} letters, digits, dots, hyphens or \
             underscores"
        )
    })
}
