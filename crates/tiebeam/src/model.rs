//! Calls the cluster's models: see [`Handle::model`](crate::Handle::model).

#[doc(inline)]
pub use tiebeam_admin_client::api::model::{ModelJob, ModelJobState};
#[doc(inline)]
pub use tiebeam_models::{Model, ModelError, ModelErrorKind, Models};
