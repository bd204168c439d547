//! Reads the queries and the bodies of requests.

use axum::Json;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tiebeam_schemas::Format;

use crate::cache::Parsed;
use crate::error::Error;

pub(super) type Answer = Result<Json<Value>, Error>;

/// The query of any request. As in Confluent's registry, other parameters are ignored, since each
/// release of its clients sends new ones.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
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
}

/// A boolean as Java reads it: `true` in any case, since Python writes `True`. Any other text is false.
#[derive(Clone, Copy, Default, Deserialize)]
#[serde(from = "String")]
pub(super) struct Flag(pub(super) bool);

impl From<String> for Flag {
    fn from(text: String) -> Self {
        Self(text.eq_ignore_ascii_case("true"))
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
            // Another text would be taken for one with the references inlined.
            (Some("resolved"), Format::Avro) if !stored.references.is_empty() => {
                Err(Error::InvalidRequest("the format resolved is not supported for a schema with references".into()))
            }
            // Each statement of a `.proto` file has a character that a descriptor in base64 lacks.
            _ => Ok((!stored.text.contains([';', '{']))
                .then(|| schema.outline())
                .flatten()
                .unwrap_or_else(|| stored.text.clone())),
        }
    }
}

/// Reads a body whatever its content type is, since Confluent has several.
pub(super) fn read<T: DeserializeOwned>(body: &[u8]) -> Result<T, Error> {
    serde_json::from_slice(body).map_err(|error| Error::InvalidRequest(error.to_string()))
}
