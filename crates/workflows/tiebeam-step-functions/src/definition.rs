//! Checks a definition without deploying it.

use serde::Deserialize;
use serde_json::{Value, json};
use tiebeam_states::audit::{Strictness, audit};
use tiebeam_states::aws_rules;
use tiebeam_states::definition::{Location, Problem, ProblemCode, Severity, StateKind, StateMachine};
use tiebeam_states::source::Document;
use tiebeam_workflow::{DefinitionProblem, DeployError, parse_definition};
use tiebeam_workflow_host::catalog::MachineType;

use crate::api::Api;
use crate::fault::{Answer, Fault};

/// The maximum number of diagnostics in one answer.
const DIAGNOSTICS_MAX: usize = 100;

/// Runs work on a definition, which may be large, outside of the threads that serve requests.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Fault> + Send + 'static,
) -> Result<T, Fault> {
    tiebeam_world::blocking(work).await.map_err(Fault::unavailable)?
}

/// Refuses a definition with tasks that an express state machine can't have.
pub(crate) async fn check_express(source: String) -> Result<(), Fault> {
    let first = blocking(move || Ok(express_problems(&source).into_iter().next())).await?;
    first.map_or(Ok(()), |problem| Err(Fault::new("InvalidDefinition", problem)))
}

fn express_problems(source: &str) -> Vec<Problem> {
    parse_definition(source).map(|machine| machine.express_problems()).unwrap_or_default()
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
enum Level {
    #[default]
    Error,
    Warning,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct Validate {
    definition: String,
    #[serde(default)]
    r#type: MachineType,
    #[serde(default)]
    severity: Level,
    #[serde(default)]
    max_results: usize,
}

fn diagnostic(severity: &str, code: &str, location: &Location, message: &str) -> Value {
    json!({ "severity": severity, "code": code, "message": message, "location": location.to_string() })
}

const fn aws_code(code: ProblemCode) -> &'static str {
    match code {
        ProblemCode::InvalidJsonPath => ProblemCode::SchemaValidationFailed.as_str(),
        ProblemCode::InvalidJsonata => "INVALID_JSONATA_EXPRESSION",
        same => same.as_str(),
    }
}

/// Returns the problems for which a deployment is refused, with the codes of AWS.
fn errors(document: Option<&Document>, problems: &[DefinitionProblem]) -> Vec<Value> {
    let coded = document.and_then(|document| StateMachine::new(&document.value).err()).unwrap_or_default();
    let other = if document.is_some() { "INVALID_RESOURCE" } else { "INVALID_JSON_DESCRIPTION" };
    let error = |DefinitionProblem { location, message, .. }: &DefinitionProblem| {
        let same = coded.iter().find(|problem| problem.location == *location && problem.message == *message);
        diagnostic("ERROR", same.map_or(other, |same| aws_code(same.code)), location, message)
    };
    problems.iter().map(error).collect()
}

/// Returns the errors and then the warnings that AWS has for a definition which the interpreter can run.
fn aws_diagnostics(document: &Document, machine_type: MachineType) -> Vec<Value> {
    let Ok(machine) = StateMachine::new(&document.value) else { return Vec::new() };
    let mut all = Vec::new();
    for (location, flow) in machine.flows().into_iter().filter(|_| machine_type == MachineType::Express) {
        let maps = flow.states.values().filter(|state| matches!(&state.kind, StateKind::Map(map) if map.distributed));
        all.extend(maps.map(|state| {
            let message = "Express state machine does not support the mode DISTRIBUTED";
            diagnostic("ERROR", "SCHEMA_VALIDATION_FAILED", &location.field("States").field(&state.name), message)
        }));
    }
    for found in aws_rules::check(document) {
        let severity = if found.severity == Severity::Error { "ERROR" } else { "WARNING" };
        all.push(diagnostic(severity, found.code, &found.location, found.message));
    }
    all
}

pub(crate) async fn validate(api: &Api, request: Validate) -> Answer {
    let limit = match request.max_results {
        0 => DIAGNOSTICS_MAX,
        limit @ ..=DIAGNOSTICS_MAX => limit,
        limit => return Err(Fault::invalid(format!("maxResults is {limit}, but must be at most {DIAGNOSTICS_MAX}"))),
    };

    let (source, problems) = match api.workflows.check_definition("", &request.definition).await {
        Err(DeployError::Invalid { problems, .. }) => (request.definition, problems),
        filled => (filled?, Vec::new()),
    };

    blocking(move || {
        let document = Document::parse(&source).ok();
        let mut diagnostics = errors(document.as_ref(), &problems);
        if request.r#type == MachineType::Express {
            let error =
                |problem: &Problem| diagnostic("ERROR", problem.code.as_str(), &problem.location, &problem.message);
            diagnostics.extend(express_problems(&source).iter().map(error));
        }
        diagnostics.extend(document.iter().flat_map(|document| aws_diagnostics(document, request.r#type)));

        let is_error = |diagnostic: &Value| diagnostic["severity"] == "ERROR";
        let result = if diagnostics.iter().any(is_error) { "FAIL" } else { "OK" };
        if request.severity == Level::Error {
            diagnostics.retain(is_error);
        }
        if let Some(document) = document.filter(|_| request.severity == Level::Warning) {
            let findings = audit(&document.value, Strictness::Normal);
            let warnings = findings.iter().filter(|finding| finding.severity == Severity::Warning);
            for warning in warnings {
                let code = warning.rule.to_uppercase().replace('-', "_");
                diagnostics.push(diagnostic("WARNING", &code, &warning.location, &warning.message));
            }
        }

        let truncated = diagnostics.len() > limit;
        diagnostics.truncate(limit);
        Ok(json!({ "result": result, "diagnostics": diagnostics, "truncated": truncated }))
    })
    .await
}
