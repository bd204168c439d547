//! Models as a kind of declared resource.

use tiebeam_api::deployment::PlacementSpec;
use tiebeam_api::model::ModelSpec;
use tiebeam_declared::{Author, Content, Kind, Store};
use tiebeam_models::declaration::{DECLARED_PREFIX, Declaration};
use tiebeam_models::{ModelError, ModelErrorKind};
use tiebeam_wire::ClusterVersion;
use tiebeam_world::error_chain;

/// The number of models of a cluster. Further ones are refused.
const MODELS_MAX: usize = 1_000;

pub(crate) static MODELS: Kind = Kind::new("model", "models", ClusterVersion::V3, inspect)
    .stored_at(DECLARED_PREFIX)
    .limited_to(MODELS_MAX)
    .with_commands("tiebeam model list", "tiebeam model remove");

fn inspect(name: &str, value: &[u8]) -> Content {
    match serde_json::from_slice::<Declaration>(value) {
        Ok(record) if record.spec.name == name => Content::Readable(Some(Author::new(&record.by, record.at_ms))),
        _ => Content::Unreadable,
    }
}

/// Returns the readable models in the order of their names.
pub(crate) async fn list(store: &Store) -> Result<Vec<Declaration>, ModelError> {
    match store.list::<Declaration>().await {
        Ok(listing) => Ok(listing.into_records()),
        Err(error) => Err(ModelErrorKind::Unavailable.because(error_chain(&error))),
    }
}

/// Returns whether a spec has keys that nodes before cluster version 4 can't read.
pub(crate) fn has_placement_or_env(spec: &ModelSpec) -> bool {
    spec.placement != PlacementSpec::default() || !spec.env.is_empty()
}
