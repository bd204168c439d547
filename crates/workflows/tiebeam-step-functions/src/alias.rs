//! Aliases, which route the executions of a state machine to one or two of its published versions.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::{Value, json};
use tiebeam_workflow_host::catalog::{self, Alias, Machine, Qualifier, Routes};
use tiebeam_world::wall_clock_ms;

use crate::api::Api;
use crate::arn;
use crate::fault::{Answer, Fault, compact, time};
use crate::parameters::{Description, Page, Text};
use crate::version::List;

/// Maximum number of aliases of a state machine. If exceeded: another one is refused.
const ALIASES_MAX: usize = 100;

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Route {
    state_machine_version_arn: String,
    weight: u8,
}

/// Returns the name of the state machine, and its versions with their weights.
fn read_routes(given: &[Route]) -> Result<(&str, Routes), Fault> {
    let versions = given.iter().map(|route| arn::parse_version(&route.state_machine_version_arn));
    let versions = versions.collect::<Result<Vec<_>, _>>()?;
    let name = match versions[..] {
        [(name, _)] => name,
        [(name, first), (other, second)] if name == other && first != second => name,
        _ => return Err(Fault::invalid("routingConfiguration needs one version, or two of the same state machine")),
    };
    match given.iter().map(|route| u32::from(route.weight)).sum() {
        100_u32 => Ok((name, versions.iter().zip(given).map(|((_, number), route)| (*number, route.weight)).collect())),
        sum => Err(Fault::invalid(format!("the weights of routingConfiguration add up to {sum}, but must to 100"))),
    }
}

fn check_published(machine: &Machine, name: &str, routes: &[(u32, u8)]) -> Result<(), Fault> {
    let missing = routes.iter().find(|(number, _)| !machine.versions.contains_key(number));
    missing.map_or(Ok(()), |(number, _)| Err(Fault::no_resource(&arn::qualified(name, number))))
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct Create {
    name: Text<1, 80>,
    routing_configuration: Vec<Route>,
    description: Option<Description>,
}

pub(crate) async fn create(api: &Api, request: Create) -> Answer {
    let alias = &*request.name;
    let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || b"_-.".contains(&byte);
    if !alias.bytes().all(is_legal) || alias.bytes().all(|byte| byte.is_ascii_digit()) {
        let message = format!("Invalid Name: '{alias}' may have letters, digits and _-. but must not be a number");
        return Err(Fault::new("InvalidName", message));
    }

    let (name, routes) = read_routes(&request.routing_configuration)?;
    let new = Alias::new(routes, request.description.map(|text| text.0), wall_clock_ms());
    let create = |machine: &mut Machine| {
        check_published(machine, name, &new.routes)?;
        let stored = machine.aliases.entry(alias.to_owned()).or_insert_with(|| new.clone());
        if (&stored.routes, &stored.description) != (&new.routes, &new.description) {
            let message = format!("alias {alias} of {name} exists with other routes or another description");
            return Err(Fault::new("ConflictException", message));
        }

        let created = summary(name, alias, stored);
        if machine.aliases.len() > ALIASES_MAX {
            return Err(Fault::new("ServiceQuotaExceededException", format!("{name} has {ALIASES_MAX} aliases")));
        }
        Ok(created)
    };
    api.change(&catalog::key(name), create).await
}

fn summary(name: &str, alias: &str, stored: &Alias) -> Value {
    json!({ "stateMachineAliasArn": arn::qualified(name, alias), "creationDate": time(stored.created_ms) })
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct Update {
    state_machine_alias_arn: String,
    routing_configuration: Option<Vec<Route>>,
    description: Option<Description>,
}

pub(crate) async fn update(api: &Api, request: Update) -> Answer {
    let (name, alias) = arn::parse_alias(&request.state_machine_alias_arn)?;
    let routes = match request.routing_configuration.as_deref().map(read_routes).transpose()? {
        Some((other, _)) if other != name => {
            return Err(Fault::invalid(format!("an alias of {name} can't route to versions of {other}")));
        }
        None if request.description.is_none() => {
            return Err(Fault::invalid("either description or routingConfiguration must be specified"));
        }
        routes => routes.map(|(_, routes)| routes),
    };

    let update = |machine: &mut Machine| {
        check_published(machine, name, routes.as_deref().unwrap_or_default())?;
        let stored = machine.aliases.get_mut(alias).ok_or_else(|| Fault::no_resource(&arn::qualified(name, alias)))?;
        if let Some(routes) = &routes {
            stored.routes.clone_from(routes);
        }
        if let Some(description) = &request.description {
            stored.description = Some(description.0.clone());
        }
        stored.updated_ms = wall_clock_ms();
        Ok(json!({ "updateDate": time(stored.updated_ms) }))
    };
    api.change(&catalog::key(name), update).await
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct One {
    state_machine_alias_arn: String,
}

pub(crate) async fn describe(api: &Api, request: One) -> Answer {
    let (name, alias) = arn::parse_alias(&request.state_machine_alias_arn)?;
    let machine = api.machine(name).await?;
    let stored = machine.aliases.get(alias).ok_or_else(|| Fault::no_resource(&request.state_machine_alias_arn))?;
    let route = |(number, weight): &(u32, u8)| {
        let version_arn = arn::qualified(name, number);
        json!({ "stateMachineVersionArn": version_arn, "weight": weight })
    };
    Ok(compact(json!({
        "stateMachineAliasArn": arn::qualified(name, alias),
        "name": alias,
        "description": stored.description,
        "routingConfiguration": stored.routes.iter().map(route).collect::<Value>(),
        "creationDate": time(stored.created_ms),
        "updateDate": time(stored.updated_ms),
    })))
}

pub(crate) async fn delete(api: &Api, request: One) -> Answer {
    let (name, alias) = arn::parse_alias(&request.state_machine_alias_arn)?;
    api.change(&catalog::key(name), |machine: &mut Machine| Ok(machine.aliases.remove(alias))).await?;
    Ok(json!({}))
}

/// Lists the aliases of a state machine, or those that route to a version, the newest first.
pub(crate) async fn list(api: &Api, List { state_machine_arn, max_results, next_token }: List) -> Answer {
    let (name, qualifier) = arn::parse_machine(&state_machine_arn)?;
    api.definition(name).await?;
    let machine = api.machine(name).await?;
    let version = match qualifier {
        Qualifier::None => None,
        Qualifier::Version(number) if machine.versions.contains_key(&number) => Some(number),
        Qualifier::Version(_) => return Err(Fault::no_resource(&state_machine_arn)),
        _ => return Err(arn::invalid(&state_machine_arn, "a state machine or a version")),
    };
    let listed = machine.aliases.iter().filter(|(_, stored)| version.is_none_or(|number| stored.routes_to(number)));
    let sorted: BTreeMap<_, _> =
        listed.map(|(alias, stored)| ((Reverse(stored.created_ms), alias.clone()), (alias, stored))).collect();
    Page { max_results, next_token }.of("stateMachineAliases", sorted, |(alias, stored)| summary(name, alias, stored))
}
