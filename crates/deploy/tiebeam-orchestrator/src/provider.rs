//! Deployments in the files of an application.

use serde_json::{Value, json};
use tiebeam_admin::{Call, Problem};
use tiebeam_api::declared::{AppliedResource, Relation};
use tiebeam_api::deployment::ServiceSpec;
use tiebeam_api::operation::schemars::{JsonSchema as _, Schema, SchemaGenerator};
use tiebeam_api::operations::{ApplyServiceSpec, DeleteDeployment};
use tiebeam_declared::provider::{Draft, KindInfo, Outcome, Provider, Reference, Resources, Specs, named, unnamed};
use tiebeam_deployments::Deployment;
use tiebeam_files::FileStore;
use tiebeam_topics::Topics;

use crate::client::Client;
use crate::store::DEPLOYMENTS;
use crate::{files, modules, operations};

pub(crate) struct DeploymentProvider {
    pub(crate) client: Client,
    pub(crate) topics: Topics,
}

impl Provider for DeploymentProvider {
    fn kind(&self) -> KindInfo {
        // A program may use any of these as soon as it starts.
        KindInfo::with_schema("deployments", file_schema).after(&[
            "topics",
            "queues",
            "settings",
            "definitions",
            "acls",
            "models",
        ])
    }

    fn list(&self) -> Outcome<'_, Specs> {
        Box::pin(async move {
            let mut records = self.client.context.store(&DEPLOYMENTS).list::<Deployment>().await?.readable;
            records.retain(|_, record| !record.is_deleted);
            Ok(records.into_iter().map(|(name, record)| (name, unnamed(&record.spec()))).collect())
        })
    }

    fn normalize<'a>(&'a self, draft: Draft<'a>) -> Outcome<'a, Value> {
        Box::pin(async move { Ok(unnamed(&validate(draft.name, draft.spec)?.spec())) })
    }

    fn references(&self, name: &str, spec: &Value, _: &Resources) -> Vec<Reference> {
        let Some(typed) = decode_normalized(name, spec) else { return Vec::new() };

        let mut references = Reference::secrets(spec);
        if let Some(path) = &typed.image.login {
            references.push(Reference::secret("image.login", path));
        }
        if let Some(topic) = typed.scale.as_ref().and_then(|scale| scale.topic.as_ref()) {
            references.push(Reference::new("scale.topic", Relation::Reads, "topics", topic));
        }
        if let Some(module) = &typed.module {
            for topic in &module.allow.topics {
                references.push(Reference::new("module.allow.topics", Relation::Feeds, "topics", topic).optional());
            }
        }
        references
    }

    fn check<'a>(&'a self, draft: Draft<'a>) -> Outcome<'a, ()> {
        Box::pin(async move {
            let context = &self.client.context;
            let mut deployment = validate(draft.name, draft.spec)?;
            let spec = deployment.spec();
            if let Some(mut stored) = context.store(&DEPLOYMENTS).read(draft.name).await?.decode::<Deployment>()? {
                stored.apply(spec.clone(), "", 0).map_err(Problem::conflict)?;
            }

            if !draft.has_upload {
                modules::check_stored(&context.kv, &spec).await?;
                files::check_stored(&FileStore::new(&context.kv, &self.topics), &spec).await?;
            }

            if spec.expose.is_some() || spec.tcp.is_some() {
                // An address stays taken until the instances of its former deployment have stopped.
                let mut others = context.store(&DEPLOYMENTS).list::<Deployment>().await?.into_records();
                let planned = draft.planned.of("deployments");
                others.extend(planned.iter().filter_map(|(name, spec)| validate(name, spec).ok()));
                deployment.claim(&others).map_err(Problem::conflict)?;
            }
            Ok(())
        })
    }

    fn was_rolled_back<'a>(&'a self, name: &'a str) -> Outcome<'a, bool> {
        Box::pin(async move {
            let stored = self.client.context.store(&DEPLOYMENTS).read(name).await?.decode::<Deployment>()?;
            Ok(stored.is_some_and(|deployment| deployment.awaits_action()))
        })
    }

    fn apply<'a>(&'a self, call: &'a Call, name: &'a str, spec: &'a Value) -> Outcome<'a, AppliedResource> {
        Box::pin(async move {
            let spec = ServiceSpec::from_json(&named(name, spec)?).map_err(Problem::invalid)?;
            let state = (self.client.clone(), self.topics.clone());
            operations::apply(state, call.clone(), ApplyServiceSpec::new(spec)).await?;
            Ok(AppliedResource::default())
        })
    }

    fn delete<'a>(&'a self, call: &'a Call, name: &'a str) -> Outcome<'a, ()> {
        Box::pin(
            async move { operations::delete(self.client.clone(), call.clone(), DeleteDeployment::new(name)).await },
        )
    }
}

/// Returns the record that a new deployment with this spec would have.
fn validate(name: &str, spec: &Value) -> Result<Deployment, Problem> {
    let spec = ServiceSpec::from_json(&named(name, spec)?).map_err(Problem::invalid)?;
    Ok(Deployment::new(spec, "", 0))
}

/// Returns `None` for the null that takes the place of an invalid spec. It doesn't check limits, since a spec that an
/// earlier release has stored still uses its resources.
fn decode_normalized(name: &str, spec: &Value) -> Option<ServiceSpec> {
    serde_json::from_value(named(name, spec).ok()?).ok()
}

/// Adds the keys that name local files, which the command replaces with hashes.
fn file_schema(generator: &mut SchemaGenerator) -> Schema {
    let mut schema = ServiceSpec::json_schema(generator);
    let text = |description: &str| json!({ "type": "string", "description": description });
    if let Some(keys) = schema.get_mut("properties") {
        keys["module"]["properties"]["file"] = text("The WebAssembly module, relative to this file.");
        keys["files"]["required"] = json!([]);
        let files = &mut keys["files"]["properties"];
        files["path"] = text("The directory or the file to upload, relative to this file.");
        files["exclude"] = json!({ "type": "array", "items": text("A pattern of files to leave out.") });
    }
    schema
}
