//! The key of a model: `tiebeam/models/declared/NAME`.

use serde::{Deserialize, Serialize};
use tiebeam_api::model::{ModelSpec, check_model_name};
use tiebeam_kv::{Kv, Pair};

use crate::error::{ModelError, ModelErrorKind, unavailable};

/// The prefix of the keys of models.
pub const DECLARED_PREFIX: &str = "tiebeam/models/declared/";

/// A model as it is stored, in JSON.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Declaration {
    /// A hash of everything that a loaded replica depends on. Replicas with another one are replaced.
    pub build: String,
    /// What its repository held when the model was added.
    pub snapshot: Option<Snapshot>,
    /// How long loading took then, without the download.
    pub load_ms: u64,
    /// Who has added it.
    pub by: String,
    /// When that was.
    pub at_ms: i64,
    /// The spec as it was added.
    pub spec: ModelSpec,
    /// Whether an ONNX model's embeddings pass its own pooling and last layers. Set from cluster version 4.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub uses_own_layers: bool,
}

/// The files of a model at one commit of its repository.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Snapshot {
    /// The hash of the commit, as 40 hexadecimal digits. It names the folder of the files on a node.
    pub commit: String,
    /// The files that the model needs, in the order of their paths. A node downloads no others.
    pub files: Vec<SnapshotFile>,
}

/// A file of a [`Snapshot`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotFile {
    /// Its path in the repository.
    pub path: String,
    /// The size that the hub lists. A download continues until it has this many bytes.
    pub bytes: u64,
    /// Its SHA-256 if it is a large file, and otherwise the SHA-1 by which Git names it.
    pub checksum: String,
}

impl Declaration {
    /// Returns the key of the model `name`.
    #[must_use]
    pub fn key(name: &str) -> String {
        format!("{DECLARED_PREFIX}{name}")
    }

    /// Returns the value of its key.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("the keys of its maps are strings")
    }

    /// Returns whether `spec` must go on without its own layers, as this model does. Users have stored its vectors,
    /// so only another version or other files may change them.
    #[must_use]
    pub fn keeps_embeddings(&self, spec: &ModelSpec) -> bool {
        let source = |spec: &ModelSpec| {
            (spec.task, spec.version.clone(), spec.files.clone(), spec.onnx.as_ref().map(|onnx| onnx.file.clone()))
        };
        !self.uses_own_layers && source(&self.spec) == source(spec)
    }

    /// Reads the model `name`.
    ///
    /// # Errors
    /// If there is none, or the key store doesn't answer.
    pub async fn get(kv: &Kv, name: &str) -> Result<Self, ModelError> {
        check_model_name("name", name).map_err(|_| not_found(name))?;
        Self::decode(&kv.get(&Self::key(name)).await.map_err(unavailable)?.ok_or_else(|| not_found(name))?)
    }

    /// The error doesn't quote the value, which may hold credentials. Its kind lets callers use known replicas.
    fn decode(pair: &Pair) -> Result<Self, ModelError> {
        let unreadable = |_| {
            ModelErrorKind::Unavailable.because(format!("key {} can't be read; hint: tiebeam resource list", pair.key))
        };
        serde_json::from_slice(&pair.value).map_err(unreadable)
    }
}

pub(crate) fn not_found(name: &str) -> ModelError {
    let name: String = name.chars().take(200).collect();
    ModelErrorKind::NotFound.because(format!("there is no model {name:?}; hint: tiebeam model list"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Later versions must read this key and these bytes, from the key store and from backups.
    #[test]
    fn encoding_matches_golden_bytes() {
        let golden = concat!(
            r#"{"build":"0f","snapshot":{"commit":"75","files":[{"path":"m.onnx","bytes":9,"checksum":"ab"}]},"#,
            r#""load_ms":200,"by":"local","at_ms":1000,"spec":{"name":"m","version":"1","#,
            r#""task":"embedding","memory":"1GiB","replicas":1,"pinned":false,"timeout":"1m","files":{"repository":"a/b"},"#,
            r#""onnx":{"file":"m.onnx","tokens_max":512,"truncate":false,"threads":0,"batch":{"size_max":32,"wait":"0ms"}}}}"#
        );
        let declaration: Declaration = serde_json::from_str(golden).unwrap();
        assert_eq!(String::from_utf8(declaration.encode()).unwrap(), golden);
        assert_eq!(Declaration::key("m"), "tiebeam/models/declared/m");

        let mut spec = declaration.spec.clone();
        spec.replicas = 2;
        assert!(declaration.keeps_embeddings(&spec));
        spec.version = "2".to_owned();
        assert!(!declaration.keeps_embeddings(&spec));
        let newer = Declaration { uses_own_layers: true, ..declaration };
        assert!(newer.encode().ends_with(br#"}}},"uses_own_layers":true}"#));
        assert!(!newer.keeps_embeddings(&newer.spec));
    }

    #[test]
    fn placement_and_variables_match_golden_bytes() {
        let golden = concat!(
            r#"{"name":"m","version":"1","task":"chat","memory":"1GiB","replicas":1,"pinned":false,"timeout":"1m","#,
            r#""placement":{"labels":{"gpu":"yes"},"zones":["a"]},"env":{"A":"1"}}"#
        );
        assert_eq!(serde_json::to_string(&serde_json::from_str::<ModelSpec>(golden).unwrap()).unwrap(), golden);
    }
}
