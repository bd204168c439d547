//! Schedules in the files of an application.

use serde::Deserialize as _;
use serde_json::Value;
use tiebeam_admin::{Call, Problem};
use tiebeam_api::declared::{AppliedResource, DefinitionSpec, Relation};
use tiebeam_api::schedule::ScheduleSpec;
use tiebeam_declared::provider::{
    Draft, KindInfo, Outcome, Provider, Reference, Resources, Specs, applied_with, named, unnamed,
};

use crate::commands;
use crate::schedules::Schedules;
use crate::store::StoredSchedule;
use crate::timetable::Timetable;

pub(crate) struct ScheduleProvider(pub(crate) Schedules);

impl Provider for ScheduleProvider {
    fn kind(&self) -> KindInfo {
        KindInfo::new::<ScheduleSpec>("schedules")
            .after(&["definitions", "routes", "deployments"])
            .changed_by_operators()
    }

    fn list(&self) -> Outcome<'_, Specs> {
        Box::pin(async move {
            let mut specs = Specs::new();
            for (name, mut record) in self.0.store().list::<StoredSchedule>().await?.readable {
                record.spec.paused = record.pause.is_some().then_some(true);
                specs.insert(name, unnamed(&record.spec));
            }
            Ok(specs)
        })
    }

    fn normalize<'a>(&'a self, draft: Draft<'a>) -> Outcome<'a, Value> {
        Box::pin(async move {
            let mut spec = validate(draft.name, draft.spec)?;
            // A file without this key doesn't end an operator's pause.
            let current = draft.current.and_then(|current| decode_stored(draft.name, current));
            let is_paused = current.is_some_and(|current| current.paused == Some(true));
            spec.paused = spec.paused.unwrap_or(is_paused).then_some(true);
            Ok(unnamed(&spec))
        })
    }

    fn references(&self, _: &str, spec: &Value, _: &Resources) -> Vec<Reference> {
        let definition = Reference::at(spec, "workflow", Relation::Feeds, "definitions");
        let code = Reference::at(spec, "workflow_code", Relation::Feeds, "workflow-code");
        let deployment = Reference::at(spec, "deployment", Relation::Feeds, "deployments");
        definition.into_iter().chain(code.map(Reference::optional)).chain(deployment).collect()
    }

    fn check<'a>(&'a self, draft: Draft<'a>) -> Outcome<'a, ()> {
        Box::pin(async move {
            let spec = validate(draft.name, draft.spec)?;
            commands::check_caller(draft.caller, &spec)?;
            Timetable::new(&spec)?.check_not_empty()?;
            if spec.alias.is_some() {
                crate::alias::select_version(&self.0.context.kv, &spec).await?;
            }

            let Some((name, version)) = spec.workflow.as_deref().zip(spec.version) else { return Ok(()) };
            let workflows = &self.0.workflows;
            let planned = draft.planned.of("definitions").get(name);
            let planned = planned.and_then(|spec| DefinitionSpec::deserialize(spec).ok()).map(|spec| spec.source);
            let planned_version = match workflows.definition(name, None).await.map_err(Problem::unavailable)? {
                Some(latest) => latest.version + u32::from(planned != Some(latest.source)),
                None => 1,
            };

            let stored = workflows.definition(name, Some(version)).await.map_err(Problem::unavailable)?;
            if stored.is_none() && version != planned_version {
                return Err(Problem::invalid(format!("version: definition {name} would have no version {version}")));
            }
            Ok(())
        })
    }

    fn apply<'a>(&'a self, call: &'a Call, name: &'a str, spec: &'a Value) -> Outcome<'a, AppliedResource> {
        Box::pin(async move {
            let spec = validate(name, spec)?;
            commands::check_caller(call.caller(), &spec)?;
            let applied = self.0.by(call.caller().name()).apply(spec).await?;
            Ok(applied_with(applied.warnings))
        })
    }

    fn delete<'a>(&'a self, call: &'a Call, name: &'a str) -> Outcome<'a, ()> {
        Box::pin(async move { Ok(self.0.by(call.caller().name()).delete(name).await?) })
    }
}

/// Reads a spec that the cluster has. It isn't checked, since another release may have accepted it.
fn decode_stored(name: &str, spec: &Value) -> Option<ScheduleSpec> {
    ScheduleSpec::deserialize(&named(name, spec).ok()?).ok()
}

fn validate(name: &str, spec: &Value) -> Result<ScheduleSpec, Problem> {
    ScheduleSpec::from_json(&named(name, spec)?).map_err(Problem::invalid)
}
