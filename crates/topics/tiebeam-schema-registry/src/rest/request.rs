//! Reads the queries and the bodies of requests.

use axum::Json;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tiebeam_schemas::Format;

use crate::cache::Parsed;
use crate::error::Error;

pub(super) type Answer = Result<Json<Value>, Error>;

/// The query of any request. Clients send most of these whether or not they matter.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(super) struct Parameters {
    #[serde(default)]
    pub(super) deleted: Flag,
    #[serde(default, alias = "deleted_only")]
    deleted_only: Flag,
    #[serde(default)]
    pub(super) permanent: Flag,
    #[serde(default)]
    pub(super) default_to_global: Flag,
    #[serde(default)]
    pub(super) latest_only: Flag,
    #[serde(default)]
    pub(super) force: Flag,
    #[serde(default)]
    subject_prefix: String,
    #[serde(default)]
    offset: usize,
    limit: Option<isize>,
    format: Option<String>,
    /// Schemas are always compared without their layout, reasons are always given, and ids are the same in all
    /// subjects.
    #[serde(rename = "normalize")]
    _normalize: Option<Flag>,
    #[serde(rename = "verbose")]
    _verbose: Option<Flag>,
    #[serde(rename = "subject")]
    _subject: Option<String>,
    #[serde(rename = "fetchMaxId")]
    _fetch_max_id: Option<Flag>,
    /// No subject has an alias.
    #[serde(rename = "aliases")]
    _aliases: Option<Flag>,
}

/// A boolean in any case, since Python writes `True`.
#[derive(Clone, Copy, Default, Deserialize)]
#[serde(try_from = "String")]
pub(super) struct Flag(pub(super) bool);

impl TryFrom<String> for Flag {
    type Error = std::str::ParseBoolError;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.to_lowercase().parse().map(Self)
    }
}

impl Parameters {
    pub(super) const fn lists(&self, is_deleted: bool) -> bool {
        if is_deleted { self.deleted.0 || self.deleted_only.0 } else { !self.deleted_only.0 }
    }

    /// Returns whether `subject` has the prefix. That may begin with all contexts or the default one, the only one
    /// here.
    pub(super) fn selects(&self, subject: &str) -> bool {
        let prefix = self.subject_prefix.as_str();
        subject.starts_with(prefix.strip_prefix(":*:").or_else(|| prefix.strip_prefix(":.:")).unwrap_or(prefix))
    }

    pub(super) fn page(&self, all: impl Iterator<Item = impl Into<Value>>) -> Json<Value> {
        Json(self.window(all).into_iter().collect())
    }

    /// Applies the offset and the limit.
    pub(super) fn window<T>(&self, all: impl Iterator<Item = T>) -> Vec<T> {
        let limit = self.limit.and_then(|limit| usize::try_from(limit).ok()).unwrap_or(usize::MAX);
        all.skip(self.offset).take(limit).collect()
    }

    pub(super) fn text(&self, Parsed { stored, schema }: &Parsed) -> Result<String, Error> {
        match (self.format.as_deref(), schema.format()) {
            (Some("serialized"), Format::Protobuf) => Ok(schema.canonical().to_owned()),
            // Each statement of a `.proto` file has a character that a descriptor in base64 lacks.
            (None | Some("" | "serialized"), _) => Ok((!stored.text.contains([';', '{']))
                .then(|| schema.outline())
                .flatten()
                .unwrap_or_else(|| stored.text.clone())),
            (Some(other), _) => Err(Error::InvalidRequest(format!("the only format is serialized, not {other:?}"))),
        }
    }
}

/// Reads a body whatever its content type is, since Confluent has several.
pub(super) fn read<T: DeserializeOwned>(body: &[u8]) -> Result<T, Error> {
    serde_json::from_slice(body).map_err(|error| Error::InvalidRequest(error.to_string()))
}
