//! State machines: deployed definitions.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::json;
use tiebeam_workflow::{Definition, DefinitionSummary, DeployError};
use tiebeam_workflow_host::catalog::{self, MACHINES, Machine, MachineType, Qualifier, Tags};
use tiebeam_world::wall_clock_ms;

use crate::api::Api;
use crate::arn;
use crate::definition;
use crate::fault::{Answer, Fault, compact, time};
use crate::parameters::{Description, Included, Page, Text};
use crate::settings::{self, Encryption, Logging, Tracing, with_settings};
use crate::tags::{self, Tag};

async fn deploy(api: &Api, name: &str, source: &str, machine_type: MachineType) -> Result<u32, Fault> {
    if machine_type == MachineType::Express {
        definition::check_express(api.workflows.check_definition(name, source).await?).await?;
    }
    Ok(api.workflows.deploy(name, source).await?.version)
}

/// Returns whether `source`, with the cluster's substitutions, is the text of `deployed`.
async fn is_deployed(api: &Api, source: &str, deployed: &Definition) -> Result<bool, Fault> {
    match api.workflows.check_definition(&deployed.name, source).await {
        Err(DeployError::Invalid { .. }) => Ok(false),
        filled => Ok(filled? == deployed.source),
    }
}

async fn check_publishing(api: &Api, name: &str, publish: bool, description: Option<&str>) -> Result<(), Fault> {
    match (publish, description) {
        (true, _) => api.require_finalized(name, "publishing a version").await,
        (false, Some(_)) => Err(Fault::invalid("Version description can only be set when publish is true")),
        (false, None) => Ok(()),
    }
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct Create {
    name: String,
    definition: String,
    role_arn: Option<Text<0, 256>>,
    #[serde(default)]
    r#type: MachineType,
    #[serde(default)]
    tags: Vec<Tag>,
    #[serde(default)]
    publish: bool,
    version_description: Option<Description>,
    logging_configuration: Option<Logging>,
    tracing_configuration: Option<Tracing>,
    encryption_configuration: Option<Encryption>,
}

/// Creates a state machine. As in AWS, a repeated request succeeds and changes neither the role nor the tags.
pub(crate) async fn create(api: &Api, request: Create) -> Answer {
    let Create { logging_configuration: logging, tracing_configuration: tracing, name, .. } = &request;
    settings::check(logging.as_ref(), tracing.as_ref(), request.encryption_configuration.as_ref())?;
    let description = request.version_description.as_deref();
    check_publishing(api, name, request.publish, description).await?;
    tags::extend(&mut Tags::new(), &request.tags)?;

    let exists =
        || Fault::new("StateMachineAlreadyExists", format!("State Machine Already Exists: '{}'", arn::machine(name)));
    match api.workflows.definition(name, None).await? {
        Some(existing) if !is_deployed(api, &request.definition, &existing).await? => return Err(exists()),
        Some(_) => {}
        // A program may have removed an earlier definition of this name.
        None if api.machine(name).await? != Machine::default() => api.forget_machine(name).await?,
        None => {}
    }

    let deployed = deploy(api, name, &request.definition, request.r#type).await?;
    let create = |machine: &mut Machine| {
        if machine.created_ms.is_none() {
            machine.first_revision = machine.revision(deployed);
            machine.r#type = request.r#type;
            request.role_arn.as_deref().unwrap_or_default().clone_into(&mut machine.role_arn);
            tags::extend(&mut machine.tags, &request.tags)?;
        } else if machine.r#type != request.r#type {
            return Err(exists());
        }

        let created_ms = *machine.created_ms.get_or_insert_with(wall_clock_ms);
        let version = request.publish.then(|| machine.publish(deployed, description, wall_clock_ms())).transpose()?;
        Ok(compact(json!({
            "stateMachineArn": arn::machine(name),
            "creationDate": time(created_ms),
            "stateMachineVersionArn": version.map(|number| arn::qualified(name, number)),
        })))
    };
    api.change(&catalog::key(name), create).await
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct Update {
    state_machine_arn: String,
    definition: Option<String>,
    role_arn: Option<Text<0, 256>>,
    #[serde(default)]
    publish: bool,
    version_description: Option<Description>,
    logging_configuration: Option<Logging>,
    tracing_configuration: Option<Tracing>,
    encryption_configuration: Option<Encryption>,
}

pub(crate) async fn update(api: &Api, request: Update) -> Answer {
    let name = arn::parse_unqualified(&request.state_machine_arn)?;
    let existing = api.definition(name).await?;
    let logging = request.logging_configuration.as_ref();
    let tracing = request.tracing_configuration.as_ref();
    let encryption = request.encryption_configuration.as_ref();
    let description = request.version_description.as_deref();

    let has_setting = logging.is_some() || tracing.is_some() || encryption.is_some();
    if request.definition.is_none() && request.role_arn.is_none() && !has_setting {
        let message = "Either the definition, the role ARN, the LoggingConfiguration, or the TracingConfiguration \
                       must be specified";
        return Err(Fault::new("MissingRequiredParameter", message));
    }
    settings::check(logging, tracing, encryption)?;
    check_publishing(api, name, request.publish, description).await?;

    let deployed = match &request.definition {
        Some(source) => deploy(api, name, source, api.machine(name).await?.r#type).await?,
        None => existing.version,
    };
    let update = |machine: &mut Machine| {
        if let Some(role_arn) = request.role_arn.as_deref().filter(|role_arn| *role_arn != machine.role_arn) {
            role_arn.clone_into(&mut machine.role_arn);
            machine.role_changes += 1;
        }

        let now_ms = wall_clock_ms();
        let version = request.publish.then(|| machine.publish(deployed, description, now_ms)).transpose()?;
        Ok(compact(json!({
            "updateDate": time(now_ms),
            "revisionId": machine.revision(deployed),
            "stateMachineVersionArn": version.map(|number| arn::qualified(name, number)),
        })))
    };
    api.change(&catalog::key(name), update).await
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct Delete {
    state_machine_arn: String,
}

/// Deletes a state machine with its versions and aliases. Its running executions continue.
pub(crate) async fn delete(api: &Api, request: Delete) -> Answer {
    let name = arn::parse_unqualified(&request.state_machine_arn)?;
    api.workflows.undeploy(name).await?;
    api.forget_machine(name).await?;
    Ok(json!({}))
}

/// Returns the text of a definition, or the empty object that AWS gives in its place.
pub(crate) fn included_source(definition: &Definition, included: Included) -> &str {
    if included == Included::AllData { &definition.source } else { "{}" }
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct Describe {
    state_machine_arn: String,
    #[serde(default)]
    included_data: Included,
}

pub(crate) async fn describe(api: &Api, request: Describe) -> Answer {
    let (name, qualifier) = arn::parse_machine(&request.state_machine_arn)?;
    if let Qualifier::Alias(_) = qualifier {
        return Err(Fault::invalid(format!(
            "'{}' is an alias; use DescribeStateMachineAlias",
            request.state_machine_arn
        )));
    }

    let mut definition = api.definition(name).await?;
    let machine = api.machine(name).await?;
    let selected = machine.select(name, qualifier, 0)?;
    if selected.deployed.is_some() {
        let older = api.workflows.definition(name, selected.deployed).await?;
        definition = older.ok_or_else(|| Fault::no_machine(&request.state_machine_arn))?;
    }

    let version = selected.published.and_then(|number| machine.versions.get(&number));
    let created_ms = version.map(|version| version.created_ms).or(machine.created_ms);
    Ok(with_settings(compact(json!({
        "stateMachineArn": request.state_machine_arn,
        "name": name,
        "status": "ACTIVE",
        "definition": included_source(&definition, request.included_data),
        "roleArn": version.map_or(&machine.role_arn, |version| &version.role_arn),
        "type": machine.r#type,
        "creationDate": time(created_ms.unwrap_or(definition.deployed_ms)),
        "revisionId": version.map_or_else(|| machine.revision(definition.version), |version| version.revision.clone()),
        "description": version.and_then(|version| version.description.as_ref()),
    }))))
}

pub(crate) async fn list(api: &Api, page: Page) -> Answer {
    let all = api.workflows.definitions().await?;
    let pairs = api.kv.list(MACHINES).await?;
    let machines = pairs.iter().map(|pair| Ok((&pair.key[MACHINES.len()..], catalog::decode(pair)?)));
    let machines: BTreeMap<&str, Machine> = machines.collect::<Result<_, Fault>>()?;
    let show = |DefinitionSummary { name, deployed_ms, .. }: &DefinitionSummary| {
        let machine = machines.get(name.as_str());
        json!({
            "stateMachineArn": arn::machine(name),
            "name": name,
            "type": machine.map(|machine| machine.r#type).unwrap_or_default(),
            "creationDate": time(machine.and_then(|machine| machine.created_ms).unwrap_or(*deployed_ms)),
        })
    };
    page.of("stateMachines", all.iter().map(|summary| (summary.name.clone(), summary)), show)
}
