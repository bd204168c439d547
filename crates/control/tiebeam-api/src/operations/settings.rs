use serde_json::Value;

use crate::operation::format::{Json, NoContent};
use crate::{SettingVersion, SettingView, StoredSetting};

crate::operations! {
    tag = "settings";

    /// Lists the versions of a setting, the newest first.
    ListSettingVersions: GET "/api/config/{*path}" -> Json<Vec<SettingView>> {
        role: Viewer,
        path {
            /// The path of the setting.
            path: String,
        }
        optional {
            /// The name of the node to which the setting applies. Default: all nodes.
            node: String,
            /// Has no effect. It is accepted because the commands of earlier versions send it.
            by: String,
        }
    }

    /// Returns the value that applies to this node, from its memory. That needs no majority, and may be outdated.
    GetLiveSetting: GET "/api/live-config/{*path}" -> Json<Value> {
        role: Viewer,
        path {
            /// The path of the setting.
            path: String,
        }
        optional {
            /// The name of the node whose value is wanted. Any other node answers with status 404.
            node: String,
        }
    }

    /// Sets a setting.
    ///
    /// Settings below `tiebeam/secrets/` are secrets. Only administrators read and change them, and lists for other
    /// roles leave them out.
    SetSetting: PUT "/api/config/{*path}" -> Json<StoredSetting> {
        role: Operator,
        path {
            /// The path of the setting.
            path: String,
        }
        optional {
            /// The name of the node to which the setting applies. Default: all nodes.
            node: String,
            /// The author of the change. Default: the caller.
            by: String,
            /// Another value in JSON, which is stored if the schema doesn't allow the one in the body.
            or: String,
        }
        body {
            /// The new value in JSON. It must match the schemas at and above the path.
            value: Value as Json,
        }
    }

    /// Removes a setting.
    RemoveSetting: DELETE "/api/config/{*path}" -> Json<SettingVersion> {
        role: Operator,
        path {
            /// The path of the setting.
            path: String,
        }
        optional {
            /// The name of the node to which the setting applies. Default: all nodes.
            node: String,
            /// The author of the change. Default: the caller.
            by: String,
        }
    }

    /// Restores an earlier version of a setting, as a new version.
    RollBackSetting: POST "/api/config/{*path}" -> Json<SettingVersion> {
        role: Operator,
        path {
            /// The path of the setting.
            path: String,
        }
        required {
            /// The version to restore.
            version: u64,
        }
        optional {
            /// The name of the node to which the setting applies. Default: all nodes.
            node: String,
            /// The author of the change. Default: the caller.
            by: String,
        }
    }

    /// Requires the settings at and below a path to match a schema.
    SetSchema: PUT "/api/schemas/{*path}" -> NoContent {
        role: Operator,
        path {
            /// The path of the settings to which the schema applies, including those below it.
            path: String,
        }
        body {
            /// The schema, in a subset of JSON Schema.
            schema: Value as Json,
        }
    }

    /// Removes the schema of a path.
    RemoveSchema: DELETE "/api/schemas/{*path}" -> NoContent {
        role: Operator,
        path {
            /// The path at which the schema was set.
            path: String,
        }
    }
}
