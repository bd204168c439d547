//! Workflow definitions in the files of an application.

use futures::future::try_join_all;
use serde::Deserialize as _;
use serde_json::{Value, json};
use tiebeam_admin::{Call, Problem};
use tiebeam_api::binding::Bindings;
use tiebeam_api::declared::{AppliedResource, DefinitionSpec, Relation};
use tiebeam_api::operations::{DeployDefinition, RemoveDefinition};
use tiebeam_declared::provider::{
    Draft, KindInfo, Outcome, Provider, Reference, Resources, Specs, applied_with, parse,
};
use tiebeam_states::source::Document;
use tiebeam_workflow::binding::{connection_name, resolve_references, substitute, used_bindings};
use tiebeam_workflow::{
    CODE_QUALIFIER, Workflows, check_definition, definition_name_problem, parse_definition, placeholder_warnings,
};

use crate::operations::definitions::{deploy, undeploy};

/// How many definitions are read at the same time.
const READS_AT_ONCE: usize = 64;

pub(crate) struct DefinitionProvider(pub(crate) Workflows);

impl Provider for DefinitionProvider {
    fn kind(&self) -> KindInfo {
        KindInfo::new::<DefinitionSpec>("definitions")
            .after(&["bindings", "connections", "substitutions"])
            .changed_by_operators()
    }

    fn list(&self) -> Outcome<'_, Specs> {
        Box::pin(async move {
            let summaries = self.0.definitions().await.map_err(Problem::unavailable)?;
            let mut specs = Specs::new();
            for chunk in summaries.chunks(READS_AT_ONCE) {
                let reads: Vec<_> = chunk.iter().map(|summary| self.0.definition(&summary.name, None)).collect();
                let definitions = try_join_all(reads).await.map_err(Problem::unavailable)?;
                for definition in definitions.into_iter().flatten() {
                    specs.insert(definition.name, spec_with_source(definition.source));
                }
            }
            Ok(specs)
        })
    }

    fn normalize<'a>(&'a self, draft: Draft<'a>) -> Outcome<'a, Value> {
        Box::pin(async move {
            let spec: DefinitionSpec = parse(draft.spec)?;
            let values = draft.planned.decoded("substitutions");
            let source = substitute(&spec.source, &values);
            // A checkout on another system may change the byte-order mark and the ends of lines.
            let stored = draft.current.and_then(source_of);
            let source = match stored {
                Some(stored) if stored.trim_start_matches('\u{feff}').lines().eq(source.lines()) => stored,
                _ => resolve_references(&source, &values).unwrap_or(source),
            };
            Ok(spec_with_source(source))
        })
    }

    fn references(&self, name: &str, spec: &Value, all: &Resources) -> Vec<Reference> {
        let source = source_of(spec).unwrap_or_default();
        let mut references = Vec::new();
        if source.contains("Arn")
            && let Ok(document) = Document::parse(&source)
        {
            add_arns(name, &serde_json::from_str(&document.value.to_string()).unwrap_or_default(), &mut references);
        }

        if !all.of("bindings").is_empty()
            && let Ok(machine) = parse_definition(&source)
        {
            for pattern in used_bindings(&machine, &bindings_in(all)) {
                references.push(Reference::new("source", Relation::Feeds, "bindings", pattern));
            }
        }
        references
    }

    fn check<'a>(&'a self, draft: Draft<'a>) -> Outcome<'a, ()> {
        Box::pin(async move {
            if let Some(problem) = definition_name_problem(draft.name) {
                return Err(Problem::invalid(problem));
            }
            let spec: DefinitionSpec = parse(draft.spec)?;
            // A refused binding has its own error, and must not also seem to be missing.
            if ["bindings", "connections"].iter().any(|kind| draft.planned.of(kind).values().any(Value::is_null)) {
                return Ok(());
            }

            let bindings = bindings_in(draft.planned);
            let source = substitute(&spec.source, &bindings.substitutions);
            let Err(problems) = check_definition(&source, &bindings) else { return Ok(()) };
            let lines: Vec<String> = problems.iter().map(|problem| format!("source: {problem}")).collect();
            Err(Problem::invalid(lines.join("\n")))
        })
    }

    /// Old removals are forgotten, so each version that someone else deploys counts as a new definition.
    fn incarnation<'a>(&'a self, name: &'a str) -> Outcome<'a, Option<u64>> {
        Box::pin(async move {
            let latest = self.0.definition(name, None).await.map_err(Problem::unavailable)?;
            Ok(latest.map(|definition| definition.deployed_ms.unsigned_abs()))
        })
    }

    fn apply<'a>(&'a self, call: &'a Call, name: &'a str, spec: &'a Value) -> Outcome<'a, AppliedResource> {
        Box::pin(async move {
            let spec: DefinitionSpec = parse(spec)?;
            let deployed = deploy(self.0.clone(), call.clone(), DeployDefinition::new(name, spec.source)).await?;
            let stored = self.0.definition(name, Some(deployed.version)).await.map_err(Problem::unavailable)?;
            let warnings = stored.iter().flat_map(|stored| placeholder_warnings(&stored.source));
            Ok(applied_with(warnings.map(|warning| warning.to_string()).collect()))
        })
    }

    fn delete<'a>(&'a self, call: &'a Call, name: &'a str) -> Outcome<'a, ()> {
        Box::pin(async move { undeploy(self.0.clone(), call.clone(), RemoveDefinition::new(name)).await })
    }
}

/// Returns the text of a definition, or `None` for a spec that isn't valid, which a plan has as null.
fn source_of(spec: &Value) -> Option<String> {
    DefinitionSpec::deserialize(spec).ok().map(|spec| spec.source)
}

fn spec_with_source(source: String) -> Value {
    let mut spec = DefinitionSpec::default();
    spec.source = source;
    json!(spec)
}

fn bindings_in(all: &Resources) -> Bindings {
    let mut bindings = Bindings::default();
    bindings.bindings = all.decoded("bindings");
    bindings.connections = all.decoded("connections");
    bindings.substitutions = all.decoded("substitutions");
    bindings
}

/// Adds the child workflows and the connections that a part of the definition `name` names by a fixed text.
fn add_arns(name: &str, part: &Value, references: &mut Vec<Reference>) {
    let arn = |field: &str| part[field].as_str().filter(|arn| !arn.starts_with("{%"));
    if let Some(arn) = arn("StateMachineArn") {
        let qualified = arn.rsplit(":stateMachine:").next().unwrap_or_default();
        let child = qualified.split(':').next().unwrap_or_default();
        if qualified.strip_prefix(child).and_then(|rest| rest.strip_prefix(':')) == Some(CODE_QUALIFIER) {
            references.push(Reference::new("source", Relation::Feeds, "workflow-code", child).optional());
        } else if child != name {
            references.push(Reference::new("source", Relation::Feeds, "definitions", child).optional());
        }
    }
    if let Some(arn) = arn("ConnectionArn") {
        references.push(Reference::new("source", Relation::Uses, "connections", connection_name(arn)).optional());
    }

    match part {
        Value::Array(items) => {
            for item in items {
                add_arns(name, item, references);
            }
        }
        Value::Object(fields) => {
            for field in fields.values() {
                add_arns(name, field, references);
            }
        }
        _ => {}
    }
}
