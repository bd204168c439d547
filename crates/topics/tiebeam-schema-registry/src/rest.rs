//! The part of the REST API of Confluent's Schema Registry that serializers and consoles need.
//!
//! The API of Confluent's Schema Registry is below `/schema-registry`. Reading needs the role `viewer`, and registering
//! a schema needs the role `operator`. An ACL can allow either. All other changes need the role `administrator`.

mod adapter;
mod request;
mod settings;

use std::collections::BTreeSet;

use axum::extract::{Path, Query, State};
use axum::routing::{delete, get, post, put};
use axum::{Json, Router};
use bytes::Bytes;
use serde_json::{Value, json};
use tiebeam_admin::Operations;
use tiebeam_api::operation::Role;
use tiebeam_schemas::Format;

use self::adapter::{ADAPTER, SCHEMA_REGISTRY_PATH};
use self::request::{Answer, Parameters, read};
use crate::error::Error;
use crate::registry::Registry;
use crate::scope::Scope;
use crate::stored::{Key, Version};

pub(crate) fn operations(registry: &Registry) -> Operations {
    let reads = Router::<Registry>::new()
        .route("/contexts", get(contexts))
        .route("/schemas", get(schemas))
        .route("/schemas/types", get(types))
        .route("/schemas/ids/{id}", get(schema))
        .route("/schemas/ids/{id}/versions", get(versions_of_id))
        .route("/schemas/ids/{id}/subjects", get(subjects_of_id))
        .route("/schemas/ids/{id}/schema", get(text_of_id))
        .route("/subjects", get(subjects))
        .route("/subjects/{subject}", post(find))
        .route("/subjects/{subject}/versions", get(versions))
        .route("/subjects/{subject}/versions/{version}", get(version))
        .route("/subjects/{subject}/versions/{version}/schema", get(text))
        .route("/subjects/{subject}/versions/{version}/referencedby", get(referenced_by))
        .route("/compatibility/subjects/{subject}/versions", post(check))
        .route("/compatibility/subjects/{subject}/versions/", post(check))
        .route("/compatibility/subjects/{subject}/versions/{version}", post(check_with_version))
        .route("/config", get(settings::config))
        .route("/config/{subject}", get(settings::config))
        .route("/mode", get(settings::mode))
        .route("/mode/{subject}", get(settings::mode));

    let registrations = Router::<Registry>::new().route("/subjects/{subject}/versions", post(register));
    let changes = Router::new()
        .route("/subjects/{subject}", delete(delete_subject))
        .route("/subjects/{subject}/versions/{version}", delete(delete_version))
        .route("/config", put(settings::set_config).delete(settings::delete_config))
        .route("/config/{subject}", put(settings::set_config).delete(settings::delete_config))
        .route("/mode", put(settings::set_mode))
        .route("/mode/{subject}", put(settings::set_mode).delete(settings::delete_mode));

    let nested = |routes: Router<Registry>| Router::new().nest(SCHEMA_REGISTRY_PATH, routes);
    let reads =
        nested(reads).route(SCHEMA_REGISTRY_PATH, get(root)).route(&format!("{SCHEMA_REGISTRY_PATH}/"), get(root));

    // Users without a role reach the first two, so each of their handlers takes a `Scope`.
    Operations::default()
        .with_foreign_acls(Role::Viewer, reads.with_state(registry.clone()))
        .with_foreign_acls(Role::Operator, nested(registrations).with_state(registry.clone()))
        .with_foreign(Role::Administrator, nested(changes).with_state(registry.clone()))
        .with_adapter(ADAPTER)
}

async fn describe(registry: &Registry, id: u32, parameters: &Parameters) -> Result<Value, Error> {
    let parsed = registry.cache.get(id).await?;
    let mut described = json!({ "schemaType": parsed.stored.format, "schema": parameters.text(&parsed)? });
    if !parsed.stored.references.is_empty() {
        let references = parsed.stored.references.iter();
        let references = references.map(|to| json!({ "name": to.name, "subject": to.subject, "version": to.version }));
        described["references"] = references.collect();
    }
    Ok(described)
}

async fn describe_version(registry: &Registry, subject: String, version: Version, parameters: &Parameters) -> Answer {
    let mut described = describe(registry, version.id, parameters).await?;
    described["subject"] = subject.into();
    described["id"] = version.id.into();
    described["version"] = version.version.into();
    Ok(Json(described))
}

/// Consoles ask this to see whether the registry is up.
async fn root(_: Scope) -> Json<Value> {
    Json(json!({}))
}

async fn contexts(_: Scope) -> Json<Value> {
    Json(json!(["."]))
}

async fn types(_: Scope) -> Json<[&'static str; 3]> {
    Json([Format::Json, Format::Protobuf, Format::Avro].map(Format::as_str))
}

async fn schemas(scope: Scope, Query(query): Query<Parameters>) -> Answer {
    let mut all = Vec::new();
    for (subject, mut versions) in scope.subjects().await? {
        versions.retain(|version| query.selects(&subject) && query.lists(version.deleted));
        let skipped = if query.latest_only.0 { versions.len().saturating_sub(1) } else { 0 };
        all.extend(versions.into_iter().skip(skipped).map(|version| (subject.clone(), version)));
    }
    let mut described: Vec<Value> = Vec::new();
    for (subject, version) in query.window(all.into_iter()) {
        described.push(describe_version(&scope.registry, subject, version, &query).await?.0);
    }
    Ok(Json(described.into()))
}

async fn schema(scope: Scope, Path(id): Path<u32>, Query(query): Query<Parameters>) -> Answer {
    scope.check_id(id).await?;
    describe(&scope.registry, id, &query).await.map(Json)
}

async fn text_of_id(scope: Scope, Path(id): Path<u32>, Query(query): Query<Parameters>) -> Result<String, Error> {
    scope.check_id(id).await?;
    query.text(&*scope.registry.cache.get(id).await?)
}

/// Returns the subject and the number of each version that has the schema `id`.
async fn uses(scope: &Scope, id: u32, query: &Parameters) -> Result<Vec<(String, u32)>, Error> {
    scope.check_id(id).await?;
    scope.registry.cache.get(id).await?;
    let mut uses = Vec::new();
    for (subject, mut versions) in scope.subjects().await? {
        versions.retain(|version| version.id == id && query.lists(version.deleted));
        uses.extend(versions.into_iter().map(|version| (subject.clone(), version.version)));
    }
    Ok(uses)
}

async fn versions_of_id(scope: Scope, Path(id): Path<u32>, Query(query): Query<Parameters>) -> Answer {
    let uses = uses(&scope, id, &query).await?;
    Ok(query.page(uses.into_iter().map(|(subject, version)| json!({ "subject": subject, "version": version }))))
}

async fn subjects_of_id(scope: Scope, Path(id): Path<u32>, Query(query): Query<Parameters>) -> Answer {
    let subjects: BTreeSet<_> = uses(&scope, id, &query).await?.into_iter().map(|(subject, _)| subject).collect();
    Ok(query.page(subjects.into_iter()))
}

async fn subjects(scope: Scope, Query(query): Query<Parameters>) -> Answer {
    let mut subjects = scope.subjects().await?;
    subjects
        .retain(|(name, versions)| query.selects(name) && query.lists(versions.iter().all(|version| version.deleted)));
    Ok(query.page(subjects.into_iter().map(|(name, _)| name)))
}

async fn versions(scope: Scope, Path(subject): Path<String>, Query(query): Query<Parameters>) -> Answer {
    let versions = scope.reading(&subject)?.versions(&subject, query.lists(true)).await?;
    Ok(query.page(versions.into_iter().filter(|version| query.lists(version.deleted)).map(|version| version.version)))
}

async fn version(
    scope: Scope,
    Path((subject, number)): Path<(String, String)>,
    Query(query): Query<Parameters>,
) -> Answer {
    let version = scope.version(&subject, &number, query.deleted.0).await?;
    describe_version(&scope.registry, subject, version, &query).await
}

async fn text(
    scope: Scope,
    Path((subject, number)): Path<(String, String)>,
    Query(query): Query<Parameters>,
) -> Result<String, Error> {
    let version = scope.version(&subject, &number, query.deleted.0).await?;
    query.text(&*scope.registry.cache.get(version.id).await?)
}

async fn referenced_by(
    scope: Scope,
    Path((subject, number)): Path<(String, String)>,
    Query(query): Query<Parameters>,
) -> Answer {
    let is_number = number.parse::<u32>().is_ok();
    let target = scope.version(&subject, &number, is_number).await?;
    let cache = &scope.registry.cache;

    // Consoles ask this of each version that they show, and few are referred to.
    if Key::Referenced(&subject, target.version).get::<bool>(&cache.kv).await?.0.is_none() {
        return Ok(Json(json!([])));
    }

    let mut ids = BTreeSet::new();
    for (_, mut versions) in scope.subjects().await? {
        versions.retain(|version| query.lists(version.deleted));
        for Version { id, .. } in versions {
            let parsed = cache.get(id).await?;
            if parsed.stored.references.iter().any(|to| to.subject == subject && to.version == target.version) {
                ids.insert(id);
            }
        }
    }
    Ok(query.page(ids.into_iter()))
}

async fn find(scope: Scope, Path(subject): Path<String>, Query(query): Query<Parameters>, body: Bytes) -> Answer {
    let version = scope.find(&subject, read(&body)?, query.deleted.0).await?;
    describe_version(&scope.registry, subject, version, &query).await
}

async fn register(scope: Scope, Path(subject): Path<String>, Query(query): Query<Parameters>, body: Bytes) -> Answer {
    let version = scope.register(&subject, read(&body)?).await?;
    describe_version(&scope.registry, subject, version, &query).await
}

async fn check(scope: Scope, Path(subject): Path<String>, body: Bytes) -> Answer {
    let versions = scope.reading(&subject)?.versions(&subject, false).await;
    verdict(&scope, &subject, versions, &body).await
}

async fn check_with_version(scope: Scope, Path((subject, number)): Path<(String, String)>, body: Bytes) -> Answer {
    let version = scope.reading(&subject)?.version(&subject, &number, false).await;
    verdict(&scope, &subject, version.map(|version| vec![version]), &body).await
}

async fn verdict(scope: &Scope, subject: &str, versions: Result<Vec<Version>, Error>, body: &[u8]) -> Answer {
    let versions = match versions {
        // Any schema can be the first one.
        Err(Error::NoSubject(_)) => Vec::new(),
        versions => versions?,
    };
    let conflicts = scope.registry.conflicts(subject, &scope.draft(read(body)?).await?, &versions).await?;
    Ok(Json(json!({ "is_compatible": conflicts.is_empty(), "messages": conflicts })))
}

async fn delete_subject(
    State(registry): State<Registry>,
    Path(subject): Path<String>,
    Query(query): Query<Parameters>,
) -> Answer {
    Ok(Json(registry.delete(&subject, None, query.permanent.0).await?.into()))
}

async fn delete_version(
    State(registry): State<Registry>,
    Path((subject, number)): Path<(String, String)>,
    Query(query): Query<Parameters>,
) -> Answer {
    let Version { version, .. } = registry.version(&subject, &number, query.permanent.0).await?;
    registry.delete(&subject, Some(version), query.permanent.0).await.map(|_| Json(version.into()))
}
