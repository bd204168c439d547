//! The file of a model.

use std::collections::BTreeMap;
use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::deployment::{Memory, PlacementSpec, TimeSpan};

/// A model. It has either `onnx` or `server` as its engine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct ModelSpec {
    /// The name by which requests select it.
    pub name: String,
    /// Any text. Changing it loads the model again, for example after the files in its folder were replaced.
    /// Default: `1`.
    #[serde(default = "default_version")]
    pub version: String,
    /// What it does.
    pub task: ModelTask,
    /// The part of a node's budget that one replica reserves.
    pub memory: Memory,
    /// On how many nodes it is loaded while it is in use. Default: 1.
    #[serde(default = "one")]
    pub replicas: u32,
    /// Whether its replicas stay loaded even if other models need their room.
    #[serde(default)]
    pub pinned: bool,
    /// The deadline of a request that names none. Default: 60 s.
    #[serde(default = "default_timeout")]
    pub timeout: TimeSpan,
    /// The model that gets the requests which this one can't answer in time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fallback: Option<String>,
    /// Where its files are. A server may have none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub files: Option<ModelFiles>,
    /// Runs it with ONNX Runtime, in a child process of the node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub onnx: Option<OnnxSpec>,
    /// Runs it in a program that serves OpenAI's API.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub server: Option<ServerSpec>,
    /// The nodes that may load it. Default: all.
    #[serde(default, skip_serializing_if = "is_anywhere")]
    pub placement: PlacementSpec,
    /// The environment variables of its server.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub env: BTreeMap<String, String>,
}

/// What a model does with its input.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum ModelTask {
    /// It turns each text into a vector.
    Embedding,
    /// It assigns a label to each text.
    Classification,
    /// It answers messages, or continues a prompt.
    Chat,
}

/// The files of a model: either `folder`, or `repository` with `include`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct ModelFiles {
    /// The absolute path of a folder on the nodes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub folder: Option<String>,
    /// A repository of the Hugging Face Hub, such as `Xenova/all-MiniLM-L6-v2`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub repository: Option<String>,
    /// A branch, tag or commit of the repository. Default: `main`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revision: Option<String>,
    /// The files of the repository that a server needs. The engine `onnx` knows its own.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub include: Vec<String>,
}

/// The settings of the engine that runs ONNX models. The model's folder must also have `tokenizer.json`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
#[non_exhaustive]
pub struct OnnxSpec {
    /// The model's file. Default: `onnx/model.onnx`.
    pub file: String,
    /// How the vectors of the tokens become that of the text. Default: as the model's files say, or else `mean`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pooling: Option<Pooling>,
    /// The number of tokens of a text. Default: 512.
    pub tokens_max: u32,
    /// Whether a longer text is cut. Otherwise its request is refused.
    pub truncate: bool,
    /// The threads that compute one batch. Default 0: one for each of the node's cores.
    pub threads: u32,
    /// The limits of a batch.
    pub batch: BatchSpec,
}

/// The way from the vectors of tokens to that of their text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Pooling {
    /// The mean of all tokens.
    Mean,
    /// The vector of the first token, which models like BERT call `[CLS]`.
    Cls,
}

/// The limits of a batch of texts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
#[non_exhaustive]
pub struct BatchSpec {
    /// The number of texts. Default: 32.
    pub size_max: u32,
    /// How long an idle engine waits for further texts. Default 0: batches form only while it is busy.
    pub wait: TimeSpan,
}

/// A program that serves OpenAI's API, such as `llama-server`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct ServerSpec {
    /// The program and its arguments, in which `${PORT}`, `${FILES}` and `${NAME}` are replaced.
    pub command: Vec<String>,
    /// The number of requests that it gets at a time. Default: 1.
    #[serde(default = "one")]
    pub concurrency: u32,
    /// The path that answers with a success once the model is loaded. Default: `/health`.
    #[serde(default = "default_health")]
    pub health: String,
    /// How long it may take until then. Default: 5 min.
    #[serde(default = "default_start_timeout")]
    pub start_timeout: TimeSpan,
}

impl ModelSpec {
    /// Returns `onnx` or `server`.
    #[must_use]
    pub const fn engine(&self) -> &'static str {
        if self.onnx.is_some() { "onnx" } else { "server" }
    }
}

impl Default for OnnxSpec {
    fn default() -> Self {
        let file = "onnx/model.onnx".to_owned();
        let batch = BatchSpec::default();
        Self { file, pooling: None, tokens_max: 512, truncate: false, threads: 0, batch }
    }
}

impl Default for BatchSpec {
    fn default() -> Self {
        Self { size_max: 32, wait: TimeSpan { ms: 0 } }
    }
}

impl fmt::Display for ModelTask {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Embedding => "embedding",
            Self::Classification => "classification",
            Self::Chat => "chat",
        })
    }
}

fn is_anywhere(placement: &PlacementSpec) -> bool {
    *placement == PlacementSpec::default()
}

const fn one() -> u32 {
    1
}

fn default_version() -> String {
    "1".to_owned()
}

const fn default_timeout() -> TimeSpan {
    TimeSpan::from_secs(60)
}

fn default_health() -> String {
    "/health".to_owned()
}

const fn default_start_timeout() -> TimeSpan {
    TimeSpan::from_secs(300)
}
