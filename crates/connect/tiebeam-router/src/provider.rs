//! Routes in the files of an application.

use serde_json::Value;
use tiebeam_admin::{Call, Problem};
use tiebeam_api::declared::{AppliedResource, Relation};
use tiebeam_api::route::{RouteSource, RouteSpec, RouteTarget};
use tiebeam_declared::provider::{
    Draft, KindInfo, Outcome, Provider, Reference, Resources, Specs, applied_with, named, unnamed,
};
use tiebeam_topics::group::dead_letter_topic;
use tiebeam_topics::internal::InternalTopic;

use crate::routes::{Routes, check_change, check_writable};
use crate::rule::Rule;
use crate::stored::{self, ROUTES, StoredRoute};
use crate::{kinds, status};

pub(crate) struct RouteProvider(pub(crate) Routes);

impl Provider for RouteProvider {
    fn kind(&self) -> KindInfo {
        KindInfo::new::<RouteSpec>("routes").after(&["topics", "queues", "definitions", "models", "deployments"])
    }

    fn list(&self) -> Outcome<'_, Specs> {
        Box::pin(async move {
            let records = self.0.context.store(&ROUTES).list::<StoredRoute>().await?.readable;
            Ok(records.into_iter().map(|(name, record)| (name, to_spec(&record.spec))).collect())
        })
    }

    fn normalize<'a>(&'a self, draft: Draft<'a>) -> Outcome<'a, Value> {
        Box::pin(async move {
            let mut spec = validate(draft.name, draft.spec)?;
            // A file without this key doesn't end an operator's pause.
            if draft.spec.get("paused").is_none() {
                let current = draft.current.and_then(|current| read(draft.name, current));
                spec.paused = current.is_some_and(|current| current.paused);
            }
            Ok(to_spec(&spec))
        })
    }

    fn references(&self, name: &str, spec: &Value, all: &Resources) -> Vec<Reference> {
        let Some(route) = read(name, spec) else { return Vec::new() };

        let secrets = route.secrets.iter().map(|(header, path)| Reference::secret(&format!("secrets.{header}"), path));
        let mut references: Vec<_> = secrets.collect();
        if let RouteSource::Topic(topic) = &route.from {
            references.extend(source_topic(topic, all));
        }
        references.extend(required_targets(&route.to));
        if let RouteSource::Events(kinds) = &route.from {
            for kind in kinds {
                references.push(Reference::new("from.events", Relation::Reads, "events", kind).optional());
            }
        }
        references.extend(optional_target(&route.to));

        // A route can be paused while its source or its target is missing.
        if route.paused { references.into_iter().map(Reference::optional).collect() } else { references }
    }

    fn check<'a>(&'a self, draft: Draft<'a>) -> Outcome<'a, ()> {
        Box::pin(async move {
            let spec = validate(draft.name, draft.spec)?;
            Rule::new(spec.clone(), 0).map_err(Problem::invalid)?;
            kinds::check(&spec.from).map_err(Problem::invalid)?;
            check_writable(&spec.to)?;

            let mut routes = Vec::new();
            for (name, planned) in draft.planned.of("routes") {
                let other = if name == draft.name { draft.current } else { Some(planned) };
                routes.extend(other.and_then(|other| validate(name, other).ok()));
            }
            check_change(&spec, &routes)?;

            // Routes change in the order of their names, and are pruned last, so some former ones still run by then.
            let mut former = stored::connections(&self.0.context).await?;
            former.retain(|route| route.name > spec.name || !draft.planned.of("routes").contains_key(&route.name));
            routes.retain(|route| route.name < spec.name);
            routes.extend(former);
            let hint = "change or prune the other route in an earlier run";
            check_change(&spec, &routes).map_err(|problem| Problem::conflict(format!("{problem}; hint: {hint}")))?;

            // The plan may still create the other targets, and a deployment may bring the code of a workflow.
            let is_known_now = match spec.to {
                RouteTarget::Webhook(_) => true,
                RouteTarget::WorkflowCode(_) => !draft.planned.of("deployments").values().any(has_code),
                _ => false,
            };
            if is_known_now && !spec.paused {
                self.0.check_target(&spec).await?;
            }
            Ok(())
        })
    }

    fn destroys_data<'a>(&'a self, name: &'a str, after: Option<&'a Value>) -> Outcome<'a, bool> {
        Box::pin(async move {
            let route = stored::get(&self.0.context, name).await?;
            if after.and_then(|after| read(name, after)).is_some_and(|after| after.from == route.spec.from) {
                return Ok(false);
            }
            // The position in the source is lost, so the records that wait would never be delivered.
            let views = status::views(&self.0.context, &self.0.targets.topics, vec![route]).await;
            Ok(views.iter().any(|view| view.lag != Some(0)))
        })
    }

    fn apply<'a>(&'a self, call: &'a Call, name: &'a str, spec: &'a Value) -> Outcome<'a, AppliedResource> {
        Box::pin(async move {
            let keeps_pause = spec.get("paused").is_none();
            let mut spec = validate(name, spec)?;
            if keeps_pause {
                let current: Option<StoredRoute> = self.0.context.store(&ROUTES).read(name).await?.decode()?;
                spec.paused = current.is_some_and(|route| route.spec.paused);
            }

            if matches!(spec.to, RouteTarget::WorkflowCode(_)) && !spec.paused {
                // The deployment with the code may still be starting, so the caller should try again.
                self.0.check_target(&spec).await.map_err(Problem::unavailable)?;
            }
            Ok(applied_with(self.0.apply(spec, call.caller().name()).await?.warnings))
        })
    }

    fn delete<'a>(&'a self, _: &'a Call, name: &'a str) -> Outcome<'a, ()> {
        Box::pin(async move { self.0.delete(name).await.map(drop) })
    }
}

fn validate(name: &str, spec: &Value) -> Result<RouteSpec, Problem> {
    RouteSpec::from_json(&named(name, spec)?).map_err(Problem::invalid)
}

/// Reads a normalized or stored spec without checking it again. A plan has null in place of an invalid one.
fn read(name: &str, spec: &Value) -> Option<RouteSpec> {
    serde_json::from_value(named(name, spec).ok()?).ok()
}

/// Leaves out `paused = false`, with which an exported file would end each later pause.
fn to_spec(route: &RouteSpec) -> Value {
    let mut spec = unnamed(route);
    if !route.paused
        && let Some(keys) = spec.as_object_mut()
    {
        keys.remove("paused");
    }
    spec
}

/// Returns the reference to the topic that a route reads, unless the cluster itself creates that.
fn source_topic(topic: &str, all: &Resources) -> Option<Reference> {
    if InternalTopic::of(topic).is_some() {
        return None;
    }

    let source = Reference::new("from.topic", Relation::Reads, "topics", topic);
    let mut queues = all.of("queues").keys().filter_map(|name| name.split_once('/'));
    let is_created_by_queue = queues.any(|(jobs, queue)| dead_letter_topic(jobs, queue) == topic);
    Some(if is_created_by_queue { source.optional() } else { source })
}

/// Returns the references to the declared resources without which a route can't send.
fn required_targets(target: &RouteTarget) -> Vec<Reference> {
    let feeds = |key: &str, kind: &str, name: &str| Reference::new(key, Relation::Feeds, kind, name);
    match target {
        RouteTarget::Topic(topic) => vec![feeds("to.topic", "topics", topic)],
        RouteTarget::Workflow(name) => vec![feeds("to.workflow", "definitions", name)],
        RouteTarget::Model { name, topic } => {
            vec![feeds("to.model.name", "models", name), feeds("to.model.topic", "topics", topic)]
        }
        _ => Vec::new(),
    }
}

/// Returns whether the instances of a deployment may offer workflows.
fn has_code(deployment: &Value) -> bool {
    deployment["process"]["node"] == true || deployment["process"]["code"] == true
}

/// Returns the reference to a target that needn't be a declared resource.
fn optional_target(target: &RouteTarget) -> Option<Reference> {
    let first_part = |path: &str| path.split('/').next().unwrap_or_default().to_owned();
    let (kind, name) = match target {
        RouteTarget::Service(path) => ("deployments", first_part(path)),
        RouteTarget::Actor(path) => ("actors", first_part(path)),
        RouteTarget::WorkflowCode(name) => ("workflow-code", name.clone()),
        // This leaves out the path of the URL, which may hold a token.
        RouteTarget::Webhook(_) => ("external", target.to_string()),
        _ => return None,
    };
    Some(Reference::new("to", Relation::Feeds, kind, &name).optional())
}
