//! Models in the files of an application.

use serde_json::Value;
use tiebeam_admin::{Call, Problem};
use tiebeam_api::declared::{AppliedResource, Relation};
use tiebeam_api::model::ModelSpec;
use tiebeam_declared::provider::{Draft, KindInfo, Outcome, Provider, Reference, Resources, Specs, named, unnamed};
use tiebeam_models::declaration::Declaration;

use crate::catalog::Catalog;
use crate::operations::change_problem;
use crate::placement;

pub(crate) struct ModelProvider(pub(crate) Catalog);

impl Provider for ModelProvider {
    fn kind(&self) -> KindInfo {
        KindInfo::new::<ModelSpec>("models")
    }

    fn list(&self) -> Outcome<'_, Specs> {
        Box::pin(async move {
            let records = self.0.store().list::<Declaration>().await?.readable;
            Ok(records.into_iter().map(|(name, record)| (name, unnamed(&record.spec))).collect())
        })
    }

    fn normalize<'a>(&'a self, draft: Draft<'a>) -> Outcome<'a, Value> {
        Box::pin(async move { Ok(unnamed(&validate(draft.name, draft.spec)?)) })
    }

    fn references(&self, _: &str, spec: &Value, _: &Resources) -> Vec<Reference> {
        Reference::at(spec, "fallback", Relation::Uses, "models").into_iter().collect()
    }

    fn check<'a>(&'a self, draft: Draft<'a>) -> Outcome<'a, ()> {
        Box::pin(async move {
            let spec = validate(draft.name, draft.spec)?;
            for (name, other) in draft.planned.of("models") {
                let Some(other) = decode_normalized(name, other) else { continue };
                let is_related = other.fallback.as_deref() == Some(draft.name) || spec.fallback.as_ref() == Some(name);
                if is_related && other.task != spec.task {
                    return Err(Problem::invalid(format!(
                        "task: a fallback links it to {name}, which has another task"
                    )));
                }
            }

            let reports = self.0.reports().await;
            let has_node = reports.by_node.iter().any(|(_, report)| placement::mismatch(&spec, report).is_none());
            if !has_node && reports.unanswered.is_empty() {
                return Err(Problem::invalid("placement: no node that is up serves models and matches this one"));
            }
            Ok(())
        })
    }

    fn apply<'a>(&'a self, call: &'a Call, name: &'a str, spec: &'a Value) -> Outcome<'a, AppliedResource> {
        Box::pin(async move {
            let progress = self.0.add(validate(name, spec)?, call.caller().name()).await.map_err(change_problem)?;
            let mut applied = AppliedResource::default();
            applied.in_progress = !progress.done;
            Ok(applied)
        })
    }

    fn delete<'a>(&'a self, _: &'a Call, name: &'a str) -> Outcome<'a, ()> {
        Box::pin(async move { self.0.remove(name).await.map_err(change_problem) })
    }
}

fn validate(name: &str, spec: &Value) -> Result<ModelSpec, Problem> {
    ModelSpec::from_json(&named(name, spec)?).map_err(Problem::invalid)
}

/// Returns `None` for the null that takes the place of an invalid spec.
fn decode_normalized(name: &str, spec: &Value) -> Option<ModelSpec> {
    serde_json::from_value(named(name, spec).ok()?).ok()
}
