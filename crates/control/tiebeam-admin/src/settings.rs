//! Reads and changes the cluster's settings as JSON.

use serde_json::Value;
use tiebeam_api::operations::{
    GetLiveSetting, ListSettingVersions, RemoveSchema, RemoveSetting, RollBackSetting, SetSchema, SetSetting,
};
use tiebeam_api::{SettingVersion, SettingView, StoredSetting};
use tiebeam_kv_client::KvError;
use tiebeam_kv_client::settings::{Setting, SettingsError};
use tiebeam_kv_client::table::TableError;

use crate::call::Call;
use crate::operation_set::Operations;
use crate::problem::Problem;

/// Returns the operations on settings and their schemas.
#[must_use]
pub fn operations() -> Operations {
    let reads = Operations::default().with(versions).with(live_value);
    reads.with(set).with(remove).with(roll_back).with(set_schema).with(remove_schema)
}

async fn versions(call: Call, request: ListSettingVersions) -> Result<Vec<SettingView>, Problem> {
    let ListSettingVersions { path, node, .. } = request;
    let versions = call.keys().versions(node.as_deref(), &path).await?;
    let view =
        |Setting { path, node, version, value, by, at_ms }| SettingView { path, node, version, value, by, at_ms };
    Ok(versions.into_iter().map(view).collect())
}

async fn live_value(call: Call, GetLiveSetting { path, node, .. }: GetLiveSetting) -> Result<Value, Problem> {
    if let Some(node) = node
        && call.source().member(Some(&node))? != call.source().member(None)?
    {
        return Err(Problem::not_found(format!("this node doesn't have the values of {node:?}; hint: ask that node")));
    }
    call.keys().live_value(&path)
}

async fn set(call: Call, SetSetting { path, node, by, or, value, .. }: SetSetting) -> Result<StoredSetting, Problem> {
    let or = or.as_deref().map(serde_json::from_str).transpose();
    let or = or.map_err(|error| Problem::invalid(format!("parameter or is not valid JSON: {error}")))?;
    let values: Vec<_> = std::iter::once(value).chain(or).map(Some).collect();
    let (version, value) = call.keys().set(node.as_deref(), &path, &values, &author(&call, by)).await?;
    Ok(StoredSetting { version, value })
}

async fn remove(call: Call, RemoveSetting { path, node, by, .. }: RemoveSetting) -> Result<SettingVersion, Problem> {
    let (version, _) = call.keys().set(node.as_deref(), &path, &[None], &author(&call, by)).await?;
    if node.is_none() {
        call.disown("settings", &path).await?;
    }
    Ok(SettingVersion { version })
}

async fn roll_back(call: Call, request: RollBackSetting) -> Result<SettingVersion, Problem> {
    let RollBackSetting { path, version, node, by, .. } = request;
    let version = call.keys().roll_back(node.as_deref(), &path, version, &author(&call, by)).await?;
    Ok(SettingVersion { version })
}

async fn set_schema(call: Call, request: SetSchema) -> Result<(), Problem> {
    call.keys().set_schema(&request.path, Some(request.schema)).await
}

async fn remove_schema(call: Call, request: RemoveSchema) -> Result<(), Problem> {
    call.keys().set_schema(&request.path, None).await
}

/// Returns the name that a change is recorded under: the one in the request, or else the caller's.
fn author(call: &Call, by: Option<String>) -> String {
    by.filter(|by| !by.is_empty()).unwrap_or_else(|| call.caller().name().to_owned())
}

impl From<SettingsError> for Problem {
    fn from(error: SettingsError) -> Self {
        match error {
            SettingsError::Table(TableError::Kv(KvError::Invalid(cause))) => Self::too_large(cause),
            SettingsError::Table(TableError::Kv(cause @ KvError::Refused(_))) => cause.into(),
            SettingsError::Table(_) => Self::unavailable(error),
            SettingsError::Version { .. } => Self::not_found(error),
            _ => Self::invalid(error),
        }
    }
}
