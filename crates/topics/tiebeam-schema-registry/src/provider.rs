//! Schemas in the files of an application. One resource is the latest version of a subject.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use futures::future::try_join_all;
use serde_json::{Value, json};
use tiebeam_admin::{Call, Problem};
use tiebeam_api::Role;
use tiebeam_api::declared::{AppliedResource, Relation, SchemaFormat, SchemaSpec};
use tiebeam_declared::provider::{Draft, KindInfo, Outcome, Provider, Reference, Resources, Specs, parse};
use tiebeam_schemas::{Compatibility, Format, Schema, Source};

use crate::cache::{REFERENCES_MAX, blocking};
use crate::error::Error;
use crate::registry::Registry;
use crate::stored::{StoredSchema, Version, check_subject};

/// How many subjects are read at the same time.
const READS_AT_ONCE: usize = 64;

pub(crate) struct SchemaProvider(pub(crate) Registry);

impl Provider for SchemaProvider {
    fn kind(&self) -> KindInfo {
        KindInfo::new::<SchemaSpec>("schemas").changed_by_operators().deleted_by_administrators()
    }

    fn list(&self) -> Outcome<'_, Specs> {
        Box::pin(async move {
            let subjects = self.0.subjects().await?;
            let mut specs = Specs::new();
            for chunk in subjects.chunks(READS_AT_ONCE) {
                let reads: Vec<_> = chunk.iter().map(|(subject, versions)| self.latest(subject, versions)).collect();
                let found = try_join_all(reads).await?;
                specs.extend(found.into_iter().flatten());
            }
            Ok(specs)
        })
    }

    fn normalize<'a>(&'a self, draft: Draft<'a>) -> Outcome<'a, Value> {
        Box::pin(async move {
            check_subject(draft.name)?;
            let mut spec: SchemaSpec = parse(draft.spec)?;
            spec.compatibility = level(&spec)?.map(|level| level.to_string());
            if draft.current.is_some_and(|current| current["source"] != spec.source) {
                // The registry keeps the first spelling of a schema.
                let version = self.0.version(draft.name, "latest", false).await?;
                let latest = self.0.cache.get(version.id).await?;
                let new = self.0.cache.parse(StoredSchema { text: spec.source.clone(), ..latest.stored.clone() }).await;
                if new.is_ok_and(|new| new.schema.canonical() == latest.schema.canonical()) {
                    spec.source.clone_from(&latest.stored.text);
                }
            }
            Ok(json!(spec))
        })
    }

    fn references(&self, _: &str, spec: &Value, _: &Resources) -> Vec<Reference> {
        let imports = spec["references"].as_object().into_iter().flatten();
        let subjects = imports.filter_map(|(_, subject)| subject.as_str());
        subjects.map(|subject| Reference::new("references", Relation::Uses, "schemas", subject)).collect()
    }

    fn check<'a>(&'a self, draft: Draft<'a>) -> Outcome<'a, ()> {
        Box::pin(async move {
            let spec: SchemaSpec = parse(draft.spec)?;
            let own_level = level(&spec)?;
            if self.0.compatibility(draft.name).await? != own_level {
                draft.caller.require_role(Role::Administrator)?;
            }
            let sources = imports(&spec, draft.planned.of("schemas"))?;
            let parsed = blocking(move || Schema::parse(format_of(&spec), &spec.source, &sources)).await?;
            let schema = parsed.map_err(|error| Problem::invalid(format!("source: {error}")))?;
            if draft.current.is_none() {
                return Ok(());
            }
            let default_level = self.0.compatibility("").await?.unwrap_or_default();
            self.check_successor(draft.name, Arc::new(schema), own_level.unwrap_or(default_level)).await
        })
    }

    fn apply<'a>(&'a self, call: &'a Call, name: &'a str, spec: &'a Value) -> Outcome<'a, AppliedResource> {
        Box::pin(async move {
            let spec: SchemaSpec = parse(spec)?;
            // As in Confluent's registry, a version keeps the versions of its imports. So a schema takes the latest
            // ones only when it is applied with a change of its own.
            let reference =
                |(name, subject): (&String, &String)| json!({ "name": name, "subject": subject, "version": -1 });
            let references: Vec<Value> = spec.references.iter().map(reference).collect();
            let new =
                json!({ "schema": spec.source, "schemaType": format_of(&spec).as_str(), "references": references });
            let draft = self.0.draft(parse(&new)?).await?;
            let level = level(&spec)?;
            if self.0.compatibility(name).await? != level {
                call.caller().require_role(Role::Administrator)?;
                self.0.set_compatibility(name, level).await?;
            }
            self.0.make_latest(name, &draft).await?;
            Ok(AppliedResource::default())
        })
    }

    fn delete<'a>(&'a self, _: &'a Call, name: &'a str) -> Outcome<'a, ()> {
        Box::pin(async move {
            // The versions are only marked as deleted, so that stored records stay readable.
            self.0.delete(name, None, false).await?;
            Ok(())
        })
    }
}

impl SchemaProvider {
    async fn latest(&self, subject: &str, versions: &[Version]) -> Result<Option<(String, Value)>, Error> {
        let Some(version) = versions.iter().rfind(|version| !version.deleted) else { return Ok(None) };
        let level = self.0.compatibility(subject).await?;
        let parsed = self.0.cache.get(version.id).await?;
        let StoredSchema { format, text, references } = &parsed.stored;
        let mut spec = json!({ "format": format.to_lowercase(), "source": text });
        for reference in references {
            spec["references"][&reference.name] = json!(reference.subject);
        }
        if let Some(level) = level {
            spec["compatibility"] = level.to_string().into();
        }
        Ok(Some((subject.to_owned(), spec)))
    }

    /// Checks that `schema` is the latest version of the subject, or can become it.
    async fn check_successor(&self, subject: &str, schema: Arc<Schema>, level: Compatibility) -> Result<(), Problem> {
        let versions = self.0.versions(subject, false).await?;
        for (age, Version { version, id, .. }) in versions.into_iter().rev().take(level.versions_compared()).enumerate()
        {
            let earlier = self.0.cache.get(id).await?;
            if age == 0 && earlier.schema.canonical() == schema.canonical() {
                break;
            }
            let schema = Arc::clone(&schema);
            let reasons = blocking(move || schema.conflicts_with(&earlier.schema, level)).await?;
            if let Some(reason) = reasons.first() {
                return Err(Problem::conflict(format!("source: it violates {level} with version {version}: {reason}")));
            }
        }
        Ok(())
    }
}

/// Returns the texts of all direct and indirect imports. Of two with one name, the nearer one wins.
fn imports(spec: &SchemaSpec, planned: &Specs) -> Result<Vec<Source>, Problem> {
    let mut texts = BTreeMap::new();
    let mut wanted: VecDeque<_> = spec.references.clone().into_iter().collect();
    while let Some((name, subject)) = wanted.pop_front() {
        if texts.len() >= REFERENCES_MAX {
            return Err(Problem::invalid(format!("references: it refers to more than {REFERENCES_MAX} schemas")));
        }
        let unseen = planned.get(&subject).filter(|_| !texts.contains_key(&name));
        if let Some(Ok(imported)) = unseen.map(parse::<SchemaSpec>) {
            texts.insert(name, imported.source);
            wanted.extend(imported.references);
        }
    }
    Ok(texts.into_iter().map(|(name, text)| Source { name, text }).collect())
}

fn format_of(spec: &SchemaSpec) -> Format {
    match spec.format {
        SchemaFormat::Avro => Format::Avro,
        SchemaFormat::Protobuf => Format::Protobuf,
        _ => Format::Json,
    }
}

fn level(spec: &SchemaSpec) -> Result<Option<Compatibility>, Problem> {
    spec.compatibility.as_deref().map(str::parse::<Compatibility>).transpose().map_err(Problem::invalid)
}
