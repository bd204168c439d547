use bytes::Bytes;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::operation::format::{Json, NoContent};

/// How far the upload of an archive has come.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct UploadView {
    /// The value for `files.sha256`.
    pub sha256: String,
    /// The indexes of the parts that the cluster lacks. A spec can name the archive once there are none.
    pub missing: Vec<u32>,
}

crate::operations! {
    tag = "deployments";

    /// Begins or continues the upload of a program's files.
    ///
    /// They are a tar archive that is compressed with zstd, and cut into parts of at most 2 MiB. The cluster deletes an
    /// archive that nobody has uploaded and no version has named for 10 minutes.
    PrepareFiles: POST "/api/deployment-files" -> Json<UploadView> {
        role: Administrator,
        body {
            /// The SHA-256 of each part, in order and in hexadecimal.
            parts: Vec<String> as Json,
        }
    }

    /// Stores a part of an archive whose upload has begun. Parts may come in any order, and more than once. The status
    /// is 400 if the part has another hash.
    StoreFilesPart: PUT "/api/deployment-files/{sha256}/{index}" -> NoContent {
        role: Administrator,
        path {
            /// The hash of the archive.
            sha256: String,
            /// The index of the part, from 0.
            index: u32,
        }
        body {
            /// The bytes of the part.
            part: Bytes as Binary,
        }
    }

    /// Returns a part of a deployment's module or archive in hexadecimal digits, or an empty text after the last part.
    GetUploadPart: GET "/api/deployments/{name}/uploads/{sha256}/{index}" -> Json<String> {
        role: Administrator,
        path {
            /// The name of the deployment.
            name: String,
            /// The value of `module.sha256` or `files.sha256` in its spec.
            sha256: String,
            /// The number of the part, from 0.
            index: u32,
        }
    }
}
