//! Decides which keys hold secrets. The rules are about stored keys, since a setting can also be reached as a key.

use tiebeam_api::SECRETS_PREFIX;
use tiebeam_api::binding::BINDINGS_PREFIX;
use tiebeam_api::bridge::BRIDGES_PREFIX;
use tiebeam_api::certificate::CERTIFICATES_PREFIX;
use tiebeam_api::declared::RECORDS_PREFIX;
use tiebeam_api::model::MODELS_PREFIX;
use tiebeam_api::rights::RIGHTS_PREFIX;
use tiebeam_api::route::ROUTES_PREFIX;
use tiebeam_kv_client::settings::Setting;

/// The records and versions of deployments have their specs, with the variables and arguments.
const DEPLOYMENTS: &str = "tiebeam/deployments/";

pub(super) const CURRENT_SETTINGS: &str = "tables/settings/rows/";
const FORMER_SETTINGS: &str = "tables/settings-former/rows/";
const SCHEMAS: &str = "tables/settings-schemas/rows/";

/// The prefixes below which secret keys are mixed with others.
pub(super) const SETTING_TABLES: [&str; 3] = [CURRENT_SETTINGS, FORMER_SETTINGS, SCHEMAS];

/// Returns whether only administrators may read or change `key`.
pub(super) fn is_secret_key(key: &str) -> bool {
    // Tables escape the slashes in the keys of their rows.
    let row = |table| key.strip_prefix(table).map(|row: &str| row.replace("%2F", "/"));
    key.starts_with(DEPLOYMENTS)
        || key.starts_with(ROUTES_PREFIX)
        || key.starts_with(BINDINGS_PREFIX)
        || key.starts_with(BRIDGES_PREFIX)
        || key.starts_with(CERTIFICATES_PREFIX)
        || key.starts_with(MODELS_PREFIX)
        || key.starts_with(RECORDS_PREFIX)
        || key.starts_with(RIGHTS_PREFIX)
        || row(CURRENT_SETTINGS).or_else(|| row(FORMER_SETTINGS)).is_some_and(|row| is_secret_row(&row))
        || row(SCHEMAS).is_some_and(|path| is_schema_of_secrets(&path))
}

pub(super) fn is_secret_setting(node: Option<&str>, path: &str) -> bool {
    is_secret_row(&node.map_or_else(|| format!("all/{path}"), |node| format!("node/{node}/{path}")))
}

/// Returns whether a schema at `path` can apply to secrets. Whether it is accepted would reveal their values.
pub(super) fn is_schema_of_secrets(path: &str) -> bool {
    path.starts_with(SECRETS_PREFIX) || SECRETS_PREFIX.starts_with(&format!("{path}/"))
}

/// Returns whether `value` is a setting that claims the path of a secret. The next change of `key` would copy it into
/// the history of that secret.
pub(super) fn poses_as_secret(key: &str, value: &[u8]) -> bool {
    let is_secret = |setting: Setting| is_secret_setting(setting.node.as_deref(), &setting.path);
    key.starts_with(CURRENT_SETTINGS) && serde_json::from_slice(value).is_ok_and(is_secret)
}

fn is_secret_row(row: &str) -> bool {
    match row.strip_prefix("all/") {
        Some(path) => path.starts_with(SECRETS_PREFIX),
        // A request can name a node with slashes, so the path may begin after any of them.
        None => row.contains(&format!("/{SECRETS_PREFIX}")),
    }
}
