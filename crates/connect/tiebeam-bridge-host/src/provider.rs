//! Bridges in the files of an application.

use serde_json::Value;
use tiebeam_admin::{Call, Problem};
use tiebeam_api::SECRETS_PREFIX;
use tiebeam_api::bridge::BridgeSpec;
use tiebeam_api::declared::{AppliedResource, Relation};
use tiebeam_declared::provider::{Draft, KindInfo, Outcome, Provider, Reference, Resources, Specs, named, unnamed};

use crate::bridges::{Bridges, check_change};
use crate::status;
use crate::stored::{self, StoredBridge};

pub(crate) struct BridgeProvider(pub(crate) Bridges);

impl Provider for BridgeProvider {
    fn kind(&self) -> KindInfo {
        // A new route begins at the end of its topic, so it must exist before a bridge fills that.
        KindInfo::new::<BridgeSpec>("bridges").after(&["topics", "routes"])
    }

    fn list(&self) -> Outcome<'_, Specs> {
        Box::pin(async move {
            let records = self.0.store().list::<StoredBridge>().await?.readable;
            Ok(records.into_iter().map(|(name, record)| (name, unnamed(&record.spec))).collect())
        })
    }

    fn normalize<'a>(&'a self, draft: Draft<'a>) -> Outcome<'a, Value> {
        Box::pin(async move { Ok(unnamed(&validate(draft.name, draft.spec)?)) })
    }

    fn references(&self, name: &str, spec: &Value, _: &Resources) -> Vec<Reference> {
        let mut references = secrets_in(spec);

        // A plan has null in place of an invalid spec.
        let bridge = named(name, spec).ok().and_then(|spec| serde_json::from_value::<BridgeSpec>(spec).ok());
        let Some(bridge) = bridge else { return references };

        for (key, end, relation) in [("from", &bridge.from, Relation::Reads), ("to", &bridge.to, Relation::Feeds)] {
            if let Some(topic) = stored::topic(end) {
                references.push(Reference::new(&format!("{key}.topic"), relation, "topics", topic));
            } else if !end.is_local() {
                let system = format!("{} of {name}", end.kind());
                references.push(Reference::new(key, relation, "external", &system).optional());
            }
        }
        references
    }

    fn check<'a>(&'a self, draft: Draft<'a>) -> Outcome<'a, ()> {
        Box::pin(async move {
            let spec = validate(draft.name, draft.spec)?;
            let Bridges(runner) = &self.0;
            let secrets = self.0.check_spec(&spec).await?.secrets;
            runner.read_secrets(secrets).await.map_err(|error| Problem::invalid(error.0))?;
            match draft.current {
                Some(current) => check_change(&validate(draft.name, current)?, &spec),
                None => Ok(()),
            }
        })
    }

    fn destroys_data<'a>(&'a self, name: &'a str, after: Option<&'a Value>) -> Outcome<'a, bool> {
        Box::pin(async move {
            let Bridges(runner) = &self.0;
            let bridge = stored::get(&runner.context, name).await?;
            if after.is_some() || !bridge.spec.from.is_local() {
                return Ok(false);
            }
            // The position in the source is lost, so the records that wait would never be delivered.
            Ok(status::views(runner, &[bridge]).await?.iter().any(|view| view.lag != Some(0)))
        })
    }

    fn apply<'a>(&'a self, call: &'a Call, name: &'a str, spec: &'a Value) -> Outcome<'a, AppliedResource> {
        Box::pin(async move {
            self.0.apply(validate(name, spec)?, call.caller().name()).await?;
            Ok(AppliedResource::default())
        })
    }

    fn delete<'a>(&'a self, call: &'a Call, name: &'a str) -> Outcome<'a, ()> {
        Box::pin(async move { self.0.delete(name, call.caller().name()).await.map(drop) })
    }
}

fn validate(name: &str, spec: &Value) -> Result<BridgeSpec, Problem> {
    BridgeSpec::from_json(&named(name, spec)?).map_err(Problem::invalid)
}

/// Only a connector knows its keys, so any path of a secret counts as a use. The check asks the connector.
fn secrets_in(value: &Value) -> Vec<Reference> {
    match value {
        Value::String(path) if path.starts_with(SECRETS_PREFIX) => vec![Reference::secret("", path).optional()],
        Value::Object(keys) => keys.values().flat_map(secrets_in).collect(),
        _ => Vec::new(),
    }
}
