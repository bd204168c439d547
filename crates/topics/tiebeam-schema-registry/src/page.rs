//! The dashboard's pages of subjects and their schemas.

use futures::FutureExt as _;
use maud::{Html, html};
use serde_json::{Value, json};
use tiebeam_admin::Access;
use tiebeam_api::Role;
use tiebeam_dashboard::elements::{choice, data, empty};
use tiebeam_dashboard::{
    Actions, Address, Context, Done, Fields, Group, Page, PageError, Pages, ResourceKind, View, link, resource,
};
use tiebeam_schemas::Compatibility;

use crate::error::Error;
use crate::registry::Registry;
use crate::stored::{StoredSchema, Version};

/// The choice by which a subject follows the registry's level of compatibility.
const DEFAULT: &str = "default";

const LEVELS: &[&str] =
    &[DEFAULT, "NONE", "BACKWARD", "BACKWARD_TRANSITIVE", "FORWARD", "FORWARD_TRANSITIVE", "FULL", "FULL_TRANSITIVE"];

const SCHEMAS: ResourceKind = ResourceKind::new("schemas").with_link(|name| Some(link("schema", &[("name", name)])));

pub(crate) fn pages(registry: &Registry) -> Pages {
    Pages::from_iter([
        Page::with_state("schemas", Access::VIEWER, registry, |registry, _, at| list(registry, at).boxed())
            .in_navigation(Group::Messaging, "Schemas", None),
        Page::with_state("schema", Access::VIEWER, registry, |registry, context, at| {
            detail(registry, context, at).boxed()
        })
        .on_submit_with_state(Access::OPERATOR, registry, |registry, context, at, fields| {
            change(registry, context, at, fields).boxed()
        }),
    ])
    .with_kinds(&[SCHEMAS])
    .with_hidden_kinds(&["schemas"])
}

impl From<Error> for PageError {
    fn from(error: Error) -> Self {
        let reason = error.to_string();
        match error {
            Error::NoSubject(_) | Error::NoVersion(_) | Error::NoSchema => Self::NotFound(reason),
            Error::Incompatible(_) | Error::Referenced(_) | Error::NotPermitted(_) => Self::Conflict(reason),
            Error::Unavailable(_) => Self::Unavailable(reason),
            _ => Self::Invalid(reason),
        }
    }
}

async fn list(registry: Registry, address: &Address) -> Result<View, PageError> {
    let mut subjects = registry.subjects().await?;
    for (_, versions) in &mut subjects {
        versions.retain(|version| !version.deleted);
    }
    subjects.retain(|(_, versions)| !versions.is_empty());
    let subjects = resource::listing(address, subjects, |(subject, _)| subject.clone(), table)?;
    Ok(View::new("schemas", "Schemas").part("schemas", subjects))
}

fn table(subjects: &[(String, Vec<Version>)]) -> Html {
    if subjects.is_empty() {
        return empty(
            "No schemas",
            html! { "Serializers register them, and so does " code { "tiebeam apply PATH" } "." },
        );
    }
    html! {
        div.scroll { table.narrow {
            thead { tr { th { "Subject" } th.n { "Versions" } th.n { "Newest version" } th.n { "Its id" } } }
            tbody { @for (subject, versions) in subjects { tr data-key=(subject) {
                td { (SCHEMAS.name_link(subject)) }
                td.n { (versions.len()) }
                @if let Some(newest) = versions.last() { td.n { (newest.version) } td.n { (newest.id) } }
            } } }
        } }
    }
}

async fn detail(registry: Registry, context: &Context, address: &Address) -> Result<View, PageError> {
    let subject = address.require("name")?;
    let versions = registry.versions(subject, false).await?;
    let shown = registry.version(subject, address.get("version").unwrap_or("latest"), false).await?;
    let own_level = registry.compatibility(subject).await?;
    let default_level = registry.compatibility("").await?.unwrap_or_default();
    let mode = registry.mode(subject).await?;
    let schema = registry.cache.get(shown.id).await?;
    let schema = &schema.stored;

    let facts = html! {
        dl.facts {
            dt { "Version" } dd { @for other in versions.iter().rev() {
                @if *other == shown { b { "v" (other.version) } } @else { a href=(version_link(subject, other.version)) { "v" (other.version) } }
                " "
            } }
            dt { "Id" } dd { (shown.id) }
            dt { "Format" } dd { (schema.format) }
            dt { "Compatibility" } dd { @if let Some(level) = own_level { (level) } @else { (default_level) span.soft { " (default)" } } }
            dt { "Mode" } dd { (mode) }
            @for to in &schema.references {
                dt { "Refers to" } dd { a href=(version_link(&to.subject, to.version)) { (to.subject) " v" (to.version) } " as " code { (to.name) } }
            }
        }
    };

    // An update would change the version to which an open form applies.
    Ok(View::of("schemas", subject)
        .part("facts", facts)
        .part("actions", actions(context, version_link(subject, shown.version), schema, own_level))
        .part("spec", html! { h2 { "Schema" } (data(schema.text.as_bytes())) })
        .without_live_updates())
}

fn version_link(subject: &str, version: u32) -> String {
    link("schema", &[("name", subject), ("version", &version.to_string())])
}

fn actions(context: &Context, to: String, schema: &StoredSchema, level: Option<Compatibility>) -> Html {
    let mut actions = Actions::new(context, to);
    let register = html! {
        label { "Schema, with the same format and references" textarea name="schema" rows="12" required { (schema.text) } }
        button.main { "Register this version" }
    };
    actions.offer_to(Role::Operator, "register", "New version", register);
    let level = level.map(|level| level.to_string()).unwrap_or_default();
    let set = html! { (choice("Level", "level", LEVELS, &level)) button.main { "Set the compatibility" } };
    actions.offer_to(Role::Administrator, "compatibility", "Compatibility", set);
    let delete = html! {
        p { "Deletes all its versions. Stored records stay readable." }
        (resource::delete_button("subject"))
    };
    actions.offer_to(Role::Administrator, "delete", "Delete", delete);
    actions.render()
}

async fn change(registry: Registry, context: &Context, address: &Address, fields: &Fields) -> Result<Done, PageError> {
    let subject = address.require("name")?;
    match address.require("do")? {
        "register" => register(&registry, subject, address.require("version")?, fields.require("schema")?).await?,
        _ if !context.has_role(Role::Administrator) => {
            return Err(PageError::Forbidden("this needs the role administrator".to_owned()));
        }
        "compatibility" => {
            let level =
                if fields.get("level") == DEFAULT { None } else { Some(fields.parse::<Compatibility>("level")?) };
            registry.set_compatibility(subject, level).await?;
        }
        "delete" => {
            resource::check_unused(context, fields, "schemas", subject).await?;
            registry.delete(subject, None, false).await?;
            return Ok(Done::new(link("schemas", &[]), resource::DELETED));
        }
        other => return Err(PageError::unknown_action(other)),
    }
    Ok(Done::new(link("schema", &[("name", subject)]), resource::STORED))
}

/// Registers `text` with the format and the references of the version `base`.
async fn register(registry: &Registry, subject: &str, base: &str, text: &str) -> Result<(), Error> {
    let base = registry.version(subject, base, false).await?;
    let StoredSchema { format, references, .. } = registry.cache.get(base.id).await?.stored.clone();
    let references: Vec<Value> =
        references.iter().map(|to| json!({ "name": to.name, "subject": to.subject, "version": to.version })).collect();
    // Browsers end the lines of a text area with CRLF.
    let request = json!({ "schema": text.replace("\r\n", "\n"), "schemaType": format, "references": references });
    let request = serde_json::from_value(request).map_err(|error| Error::InvalidRequest(error.to_string()))?;
    let draft = registry.draft(request).await?;
    registry.register(subject, &draft).await.map(drop)
}
