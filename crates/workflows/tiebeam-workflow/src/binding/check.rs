//! Finds the bindings and connections that a definition needs and the cluster lacks.

use tiebeam_states::definition::{Location, Resource, StateMachine, Template, reference_text};
use tiebeam_states::value::Value;
use tiebeam_views::binding::{BindingTarget, Bindings, ConnectionAuth};

use super::expression::{parse_condition, parse_update};
use super::name::{TaskName, step_functions_action};
use super::substitution::placeholders;
use crate::task::{TaskSite, is_http_invoke, task_sites};

/// The fields of the input of `http:invoke`, apart from those that name its connection.
pub const HTTP_INVOKE_FIELDS: [&str; 6] =
    ["ApiEndpoint", "Method", "Headers", "QueryParameters", "RequestBody", "Transform"];

/// The fields of the input of `http:invoke` that have a `ConnectionArn`.
pub const CONNECTION_FIELDS: [&str; 2] = ["Authentication", "InvocationConfig"];

const KEY_CONDITION: [&str; 3] = ["ConditionExpression", "ExpressionAttributeNames", "ExpressionAttributeValues"];

/// A service, an action, and groups of its parameters.
type Action = (&'static str, &'static str, &'static [&'static [&'static str]]);

/// The actions that a key serves.
const KEY_ACTIONS: [Action; 4] = [
    ("dynamodb", "getItem", &[&["TableName", "Key", "ConsistentRead"]]),
    ("dynamodb", "putItem", &[&["TableName", "Item", "ReturnValues"], &KEY_CONDITION]),
    ("dynamodb", "deleteItem", &[&["TableName", "Key", "ReturnValues"], &KEY_CONDITION]),
    ("dynamodb", "updateItem", &[&["TableName", "Key", "ReturnValues", "UpdateExpression"], &KEY_CONDITION]),
];

/// The actions that a storage serves.
const STORAGE_ACTIONS: [Action; 4] = [
    ("s3", "getObject", &[&["Bucket", "Key", "VersionId"]]),
    ("s3", "putObject", &[&["Bucket", "Key", "Prefix", "Body", "ContentType"]]),
    ("s3", "deleteObject", &[&["Bucket", "Key"]]),
    ("s3", "listObjectsV2", &[&["Bucket", "Prefix", "Delimiter", "MaxKeys", "StartAfter", "ContinuationToken"]]),
];

/// Returns why a target can't do a task that has these parameters, if that is so.
#[must_use]
pub fn unserved(target: &BindingTarget, task: &TaskName, parameters: &[&str]) -> Option<String> {
    let actions: &[Action] = match target {
        BindingTarget::Key(_) => &KEY_ACTIONS,
        BindingTarget::Storage(_) => &STORAGE_ACTIONS,
        _ => return None,
    };
    let hint = "bind the task to a URL, a service or an activity";
    let Some((.., known)) =
        actions.iter().find(|(service, action, _)| task.service == *service && task.action == *action)
    else {
        let served: Vec<String> = actions.iter().map(|(service, action, _)| format!("{service}:{action}")).collect();
        return Some(format!("{task} is bound to {target}, which serves only {}; {hint}", served.join(", ")));
    };
    let unknown = parameters.iter().find(|name| !known.iter().any(|group| group.contains(name)))?;
    Some(format!("{task} is bound to {target}, which has no parameter {unknown}; {hint}"))
}

/// Returns why the `key` of a binding doesn't fit a table whose key has these attributes, if that is so.
#[must_use]
pub fn incomplete_key(key: &str, attributes: &[&str]) -> Option<String> {
    let missing = attributes.iter().find(|name| !key.contains(&format!("{{Key.{name}}}")))?;
    Some(format!("the key of the binding lacks {{Key.{missing}}}, so different items would be one"))
}

/// Returns the name in `arn:aws:events:REGION:ACCOUNT:connection/NAME/ID`. Any other text is a name itself.
#[must_use]
pub fn connection_name(arn: &str) -> &str {
    arn.split_once(":connection/").map_or(arn, |(_, rest)| rest.split('/').next().unwrap_or_default())
}

/// Returns whether the bindings of a cluster matter for a definition.
pub(crate) fn needs_bindings(machine: &StateMachine) -> bool {
    task_sites(machine).iter().any(|site| {
        TaskName::of(&site.resource, &Value::Null).is_some()
            || unfilled(site.resource.name()).is_some()
            || is_http_invoke(&site.resource) && connection(site).is_some()
    })
}

/// Returns the patterns of the bindings that the tasks of a definition use, as far as its text tells.
#[doc(hidden)]
#[must_use]
pub fn used_bindings<'a>(machine: &StateMachine, bindings: &'a Bindings) -> Vec<&'a str> {
    let mut patterns = Vec::new();
    for site in task_sites(machine) {
        let Some(mut task) = TaskName::of(&site.resource, &Value::Null) else { continue };
        let fields = task.name_fields();
        if task.name.is_empty()
            && let Some(parameters) = site.parameters
            && let Some(Template::Literal(Value::String(name))) = fields.iter().find_map(|field| parameters.part(field))
        {
            task.set_name(&name);
        }
        patterns.extend(task.find(bindings).map(|(pattern, _)| pattern));
    }
    patterns.sort_unstable();
    patterns.dedup();
    patterns
}

/// Returns each task that can't run with `bindings`, with the reason.
pub(crate) fn binding_problems(machine: &StateMachine, bindings: &Bindings) -> Vec<(Location, String)> {
    let problem = |site: TaskSite<'_>| {
        let found =
            if is_http_invoke(&site.resource) { http_problem(&site, bindings) } else { task_problem(&site, bindings) };
        Some((site.location, found?))
    };
    task_sites(machine).into_iter().filter_map(problem).collect()
}

/// Returns the tasks that call the cluster's own Step Functions API, each with its action.
pub(crate) fn unbound_api_tasks(machine: &StateMachine, bindings: &Bindings) -> Vec<(Location, String)> {
    let unbound = |site: TaskSite<'_>| {
        let action = step_functions_action(&site.resource)?.to_owned();
        let is_bound = TaskName::of(&site.resource, &Value::Null)?.find(bindings).is_some();
        (!is_bound).then_some((site.location, action))
    };
    task_sites(machine).into_iter().filter_map(unbound).collect()
}

/// Returns why the bindings can't serve a task, as a text for the user. If the task's name is computed, it is enough
/// that one matching binding can.
fn task_problem(site: &TaskSite<'_>, bindings: &Bindings) -> Option<String> {
    let mut task = TaskName::of(&site.resource, &Value::Null)?;
    let fields = if matches!(site.resource, Resource::Lambda(_)) { &[] } else { task.name_fields() };
    let mut is_computed = match site.parameters.map(|all| fields.iter().find_map(|field| all.part(field))) {
        Some(Some(Template::Literal(Value::String(name)))) => {
            if let Some(problem) = unfilled(&name) {
                return Some(problem);
            }
            task.set_name(&name);
            false
        }
        Some(Some(Template::Literal(name))) if reference_text(&name).is_some() => {
            return Some(format!("{name} is read only as a Resource; hint: write \"{}\"", reference_text(&name)?));
        }
        Some(None) => false,
        _ => !fields.is_empty(),
    };
    match task.qualifier_field(&site.resource).and_then(|field| site.parameters?.part(field)) {
        Some(Template::Literal(Value::String(qualifier))) => task.qualify(&qualifier),
        computed => is_computed |= computed.is_some(),
    }

    let parameters = site.parameters.map(Template::field_names).unwrap_or_default();
    let problem = |target: &BindingTarget| {
        unserved(target, &task, &parameters).or_else(|| {
            let BindingTarget::Key(key) = target else { return None };
            let parameters = site.parameters?;
            // Only this task would fail when it runs, after a `putItem` may have replaced other items.
            expression_problem(parameters).or_else(|| incomplete_key(key, &parameters.part("Key")?.field_names()))
        })
    };

    // A name that only the running task knows may match any binding of the action.
    let found = if is_computed {
        task.matching(bindings, 2).map(|(_, binding)| problem(&binding.to)).min()
    } else {
        task.find(bindings).map(|(_, binding)| problem(&binding.to))
    };
    found.unwrap_or_else(|| {
        if step_functions_action(&site.resource).is_some() {
            return None;
        }
        if task.service == "sfn" {
            return Some(format!("{} is no action of Step Functions, and has no binding", site.resource));
        }
        let entry = format!("[bindings.\"{task}\"] to.url = \"..\"");
        Some(format!("{task} has no binding; hint: tiebeam workflow bind FILE, with {entry}"))
    })
}

/// Returns why a key can't evaluate a constant expression of a task, if that is so.
fn expression_problem(parameters: &Template) -> Option<String> {
    let placeholders = |parameter: &str, token: &str| match parameters.part(parameter)?.part(token)? {
        Template::Literal(value) => Some(value),
        _ => Some(Value::from(token)),
    };
    ["ConditionExpression", "UpdateExpression"].into_iter().find_map(|field| {
        let Template::Literal(Value::String(text)) = parameters.part(field)? else { return None };
        let problem = match field {
            "ConditionExpression" => parse_condition(&text, &placeholders).err(),
            _ => parse_update(&text, &placeholders).err(),
        };
        unfilled(&text).or(problem).map(|problem| format!("{field} {text:?} isn't valid: {problem}"))
    })
}

fn unfilled(text: &str) -> Option<String> {
    placeholders(text).next().map(|name| format!("${{{name}}} has no value; hint: --set {name}=VALUE"))
}

/// Returns the `ConnectionArn` of an `http:invoke`, or null if it is missing in its place.
fn connection(site: &TaskSite<'_>) -> Option<Template> {
    let parameters = site.parameters?;
    let field = parameters.field_names().into_iter().find(|name| CONNECTION_FIELDS.contains(name))?;
    Some(parameters.part(field)?.part("ConnectionArn").unwrap_or(Template::Literal(Value::Null)))
}

/// Returns what is wrong with the fields or the connection of an `http:invoke` task. A connection whose name is
/// computed only needs some connection to exist.
fn http_problem(site: &TaskSite<'_>, bindings: &Bindings) -> Option<String> {
    let is_known = |name: &&str| HTTP_INVOKE_FIELDS.contains(name) || CONNECTION_FIELDS.contains(name);
    if let Some(unknown) = site.parameters?.field_names().into_iter().find(|name| !is_known(name)) {
        return Some(format!("http:invoke has no field {unknown:?}; it has {}", HTTP_INVOKE_FIELDS.join(", ")));
    }

    let arn = match connection(site)? {
        Template::Literal(Value::String(arn)) => arn,
        Template::Literal(_) => return Some("the connection of http:invoke needs the text ConnectionArn".to_owned()),
        _ if bindings.connections.is_empty() => {
            return Some(
                "there is no connection; hint: tiebeam workflow bind FILE, with [connections.NAME]".to_owned(),
            );
        }
        _ => return None,
    };

    let name = connection_name(&arn);
    unfilled(&arn).or_else(|| match bindings.connections.get(name) {
        None => Some(format!(
            "there is no connection {name:?}; hint: tiebeam workflow bind FILE, with [connections.{name}] hosts = [..]"
        )),
        Some(found) if found.auth.as_ref().is_some_and(ConnectionAuth::is_for_storage) => {
            Some(format!("connection {name:?} has an access key, which only a storage takes"))
        }
        Some(found) if found.hosts.is_empty() => {
            Some(format!("connection {name:?} lists no hosts to which http:invoke may send its credentials"))
        }
        Some(_) => None,
    })
}

#[cfg(test)]
mod tests {
    use crate::definition::check_definition;

    fn deploys(resource: &str, parameters: &str, binding: &str) -> bool {
        let task = format!(r#""Type":"Task","Resource":"arn:aws:states:::{resource}","Parameters":{parameters}"#);
        let definition = format!(r#"{{"StartAt":"A","States":{{"A":{{{task},"End":true}}}}}}"#);
        check_definition(&definition, &serde_json::from_str(&format!(r#"{{"bindings":{binding}}}"#)).unwrap()).is_ok()
    }

    #[test]
    fn every_change_of_an_item_may_compare_with_values() {
        let parameters = r#"{"TableName":"t","ConditionExpression":"n = :n","ExpressionAttributeValues":{":n":"1"}}"#;
        for action in ["putItem", "updateItem", "deleteItem"] {
            let binding = r#"{"dynamodb":{"to":{"key":"t/{Key.id}"}}}"#;
            assert!(deploys(&format!("dynamodb:{action}"), parameters, binding), "{action}");
        }
    }

    #[test]
    fn constant_expression_is_checked_if_a_key_has_to_evaluate_it() {
        let deploys_to = |target: &str, fields: &str| {
            let binding = format!(r#"{{"dynamodb":{{"to":{target}}}}}"#);
            deploys("dynamodb:updateItem", &format!(r#"{{"TableName":"t",{fields}}}"#), &binding)
        };
        for (fields, is_valid) in [
            (r#""UpdateExpression":"SET a.b[0] = :v","ExpressionAttributeValues":{":v.$":"$.v"}"#, true),
            (r##""UpdateExpression":"REMOVE #a","ExpressionAttributeNames.$":"$.names""##, true),
            (r##""UpdateExpression":"REMOVE #a, #b","ExpressionAttributeNames.$":"$.names""##, true),
            (r#""UpdateExpression":"SET a.b = c REMOVE a""#, false),
            (r#""UpdateExpression.$":"$.expression""#, true),
            (r#""UpdateExpression":"SET a = :v","ExpressionAttributeValues":{":w.$":"$.v"}"#, false),
            (r##""UpdateExpression":"REMOVE #a""##, false),
            (r#""UpdateExpression":"SET a = b * c""#, false),
            (r#""ConditionExpression":"ends_with(a, b)""#, false),
        ] {
            assert_eq!(deploys_to(r#"{"key":"t/{Key.id}"}"#, fields), is_valid, "{fields}");
            assert!(deploys_to(r#"{"activity":"a"}"#, fields), "{fields}");
        }
    }

    #[test]
    fn function_of_cloudformation_is_refused_as_a_name() {
        let deploys_with = |name: &str| {
            deploys("lambda:invoke", &format!(r#"{{"FunctionName":{name}}}"#), r#"{"lambda":{"to":{"activity":"a"}}}"#)
        };
        assert_eq!([r#""f""#, r#"{"Ref":"f"}"#].map(deploys_with), [true, false]);
    }

    #[test]
    fn qualifier_selects_the_binding_of_an_alias() {
        let deploys_with = |qualifier: &str| {
            let parameters = format!(r#"{{"FunctionName":"f",{qualifier}}}"#);
            deploys("lambda:invoke", &parameters, r#"{"lambda:invoke:f:prod":{"to":{"activity":"a"}}}"#)
        };
        let qualifiers = [r#""Qualifier":"prod""#, r#""Qualifier.$":"$.stage""#, r#""Qualifier":"dev""#];
        assert_eq!(qualifiers.map(deploys_with), [true, true, false]);
    }

    #[test]
    fn binding_without_the_sort_key_is_refused_before_anything_runs() {
        let parameters = r#"{"TableName":"t","Key":{"user":{"S.$":"$.user"},"date.$":"$.date"}}"#;
        let deploys_to =
            |key| deploys("dynamodb:getItem", parameters, &format!(r#"{{"dynamodb":{{"to":{{"key":"{key}"}}}}}}"#));
        assert_eq!(["t/{Key.user}/{Key.date}", "t/{Key.user}"].map(deploys_to), [true, false]);
    }

    #[test]
    fn only_the_actions_of_step_functions_need_no_binding() {
        let actions = [
            "sfn:listExecutions",
            "sfn:startExecution.waitForTaskToken",
            "sfn:startExecution.sync",
            "sfn:run",
            "sns:tagResource",
        ];
        let deployed = actions.map(|action| deploys(&format!("aws-sdk:{action}"), "{}", "{}"));
        assert_eq!(deployed, [true, true, false, false, false]);
    }
}
