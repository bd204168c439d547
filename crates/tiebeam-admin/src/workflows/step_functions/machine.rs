//! State machines: deployed definitions.

use serde_json::{Value, json};
use tiebeam_workflow::{Definition, DefinitionProblem, DeployError, Workflows, parse_definition};

use super::{ARN, Fault, now, page, text, time};

const KIND: &str = "stateMachine:";

pub(super) fn arn(name: &str) -> String {
    format!("{ARN}{KIND}{name}")
}

/// Returns the name and the version in a resource name.
pub(super) fn parse(arn: &str) -> Result<(&str, Option<u32>), Fault> {
    let invalid = || Fault::new("InvalidArn", format!("{arn:?} is not the ARN of a state machine"));
    let name = arn.split_once(KIND).map(|(_, name)| name).ok_or_else(invalid)?;
    match name.split_once(':') {
        Some((name, version)) => Ok((name, Some(version.parse().map_err(|_| invalid())?))),
        None => Ok((name, None)),
    }
}

pub(super) async fn find(workflows: &Workflows, arn: &str) -> Result<Definition, Fault> {
    let (name, version) = parse(arn)?;
    let definition = workflows.definition(name, version).await.map_err(Fault::unavailable)?;
    definition.ok_or_else(|| missing(arn))
}

pub(super) fn missing(arn: &str) -> Fault {
    Fault::new("StateMachineDoesNotExist", format!("State Machine Does Not Exist: '{arn}'"))
}

async fn deploy(workflows: &Workflows, name: &str, definition: &str) -> Result<u32, Fault> {
    match workflows.deploy(name, definition).await {
        Ok(deployed) => Ok(deployed.version),
        Err(error @ DeployError::Name(_)) => Err(Fault::new("InvalidName", error)),
        Err(DeployError::Workflows(error)) => Err(Fault::unavailable(error)),
        Err(error) => Err(Fault::new("InvalidDefinition", error)),
    }
}

pub(super) async fn create(workflows: &Workflows, parameters: &Value) -> Result<Value, Fault> {
    let (name, definition) = (text(parameters, "name")?, text(parameters, "definition")?);
    if parameters["type"] == "EXPRESS" {
        let message = "express workflows are not supported; leave the type out";
        return Err(Fault::new("StateMachineTypeNotSupported", message));
    }
    let existing = workflows.definition(name, None).await.map_err(Fault::unavailable)?;
    if existing.is_some_and(|existing| existing.source != definition) {
        return Err(Fault::new("StateMachineAlreadyExists", format!("State Machine Already Exists: '{}'", arn(name))));
    }
    deploy(workflows, name, definition).await?;
    Ok(json!({ "stateMachineArn": arn(name), "creationDate": now() }))
}

pub(super) async fn update(workflows: &Workflows, parameters: &Value) -> Result<Value, Fault> {
    let existing = find(workflows, text(parameters, "stateMachineArn")?).await?;
    let given = |name: &str| !parameters[name].is_null();
    if !["definition", "roleArn", "loggingConfiguration", "tracingConfiguration"].into_iter().any(given) {
        let message = "Either the definition, the role ARN, the LoggingConfiguration, or the TracingConfiguration must be specified";
        return Err(Fault::new("MissingRequiredParameter", message));
    }
    if let Some(definition) = parameters["definition"].as_str() {
        deploy(workflows, &existing.name, definition).await?;
    }
    Ok(json!({ "updateDate": now() }))
}

/// Deletes a state machine. Its running executions continue. Does nothing if it doesn't exist.
pub(super) async fn delete(workflows: &Workflows, parameters: &Value) -> Result<Value, Fault> {
    let arn = text(parameters, "stateMachineArn")?;
    let (name, version) = parse(arn)?;
    if version.is_some() {
        let message = format!("'{arn}' is one version; only a state machine with all its versions can be deleted");
        return Err(Fault::new("ValidationException", message));
    }
    workflows.undeploy(name).await.map_err(Fault::unavailable)?;
    Ok(json!({}))
}

pub(super) async fn describe(workflows: &Workflows, parameters: &Value) -> Result<Value, Fault> {
    let arn = text(parameters, "stateMachineArn")?;
    let Definition { name, source, deployed_ms, .. } = find(workflows, arn).await?;
    Ok(json!({
        "stateMachineArn": arn,
        "name": name,
        "status": "ACTIVE",
        "definition": source,
        "roleArn": "",
        "type": "STANDARD",
        "creationDate": time(deployed_ms),
    }))
}

/// Returns the problems of a definition, without deploying it.
pub(super) fn validate(parameters: &Value) -> Result<Value, Fault> {
    let problems = parse_definition(text(parameters, "definition")?).err().unwrap_or_default();
    let diagnostic = |problem: &DefinitionProblem| {
        let location = problem.location.to_string();
        json!({ "severity": "ERROR", "code": "INVALID_DEFINITION", "message": problem.message, "location": location })
    };
    let result = if problems.is_empty() { "OK" } else { "FAIL" };
    Ok(json!({ "result": result, "diagnostics": problems.iter().map(diagnostic).collect::<Vec<_>>() }))
}

pub(super) async fn list(workflows: &Workflows, parameters: &Value) -> Result<Value, Fault> {
    let all = workflows.definitions().await.map_err(Fault::unavailable)?;
    let machine = |of: &tiebeam_workflow::DefinitionSummary| {
        let (arn, at) = (arn(&of.name), time(of.deployed_ms));
        json!({ "stateMachineArn": arn, "name": of.name, "type": "STANDARD", "creationDate": at })
    };
    page(parameters, "stateMachines", all.iter().map(machine).collect())
}
