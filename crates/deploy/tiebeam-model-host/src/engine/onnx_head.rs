//! Decides from a model's files what is made of its outputs.
//!
//! The library sentence-transformers lists a model's layers in `modules.json`. An export to ONNX has either all of
//! them, with the output `sentence_embedding`, or only the first one.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tiebeam_api::model::{Pooling, is_relative_path};
use tiebeam_net::input::ReadError;
use tiebeam_onnx::{Head, PoolingMode, SENTENCE_EMBEDDING};
use tiebeam_world::error_chain;

/// Why a model's files don't say what to make of its outputs.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HeadError {
    #[error("{}", error_chain(.error))]
    Unreadable { error: ReadError },
    #[error("{} is not valid: {error}", .path.display())]
    Malformed { path: PathBuf, error: serde_json::Error },
    #[error(
        "it needs {}, but its graph has no output {}; hint: export all its layers, with \
     `optimum-cli export onnx --library-name sentence_transformers`",
    .layers.join(" and "),
    SENTENCE_EMBEDDING
)]
    MissingLayers { layers: Vec<String> },
    #[error("its output {} is pooled already; hint: remove onnx.pooling", SENTENCE_EMBEDDING)]
    PooledAlready,
    #[error("its files ask for another pooling, {0:?}; hint: remove onnx.pooling")]
    OtherPooling(PoolingMode),
}

/// The part of a classifier's `config.json` that matters.
#[derive(Deserialize)]
struct Classes {
    id2label: BTreeMap<usize, String>,
    problem_type: Option<String>,
}

/// An entry of `modules.json`.
#[derive(Deserialize)]
struct Module {
    path: String,
    #[serde(rename = "type")]
    class: String,
}

/// What the files of an embedding model say about the layers after its transformer.
#[derive(Default)]
struct Layers {
    pooling: Option<PoolingMode>,
    /// None without `modules.json`.
    normalizes: Option<bool>,
    /// Describes the layers that only the graph can compute.
    unsupported: Vec<String>,
}

/// Returns the head of a classifier, and its labels.
pub(super) fn of_classifier(folder: &Path) -> Result<(Head, Vec<String>), HeadError> {
    let Classes { id2label, problem_type } = read_json(&folder.join("config.json"))?;
    let is_multi_label = problem_type.as_deref() == Some("multi_label_classification");
    Ok((if is_multi_label { Head::Sigmoid } else { Head::Softmax }, id2label.into_values().collect()))
}

/// Returns the head that gives the model's own embeddings, or why there is none.
pub(super) fn of_embedding(folder: &Path, outputs: &[String], setting: Option<Pooling>) -> Result<Head, HeadError> {
    let layers = Layers::read(folder)?;
    let is_complete = outputs.iter().any(|name| name == SENTENCE_EMBEDDING);
    if !is_complete && !layers.unsupported.is_empty() {
        return Err(HeadError::MissingLayers { layers: layers.unsupported });
    }

    if setting.is_some() && layers.pooling != Some(mode_of(setting)) {
        if is_complete {
            return Err(HeadError::PooledAlready);
        }
        if let Some(own) = layers.pooling {
            return Err(HeadError::OtherPooling(own));
        }
    }

    if is_complete {
        return Ok(Head::SentenceEmbedding { normalizes: layers.normalizes.unwrap_or(false) });
    }
    let mode = layers.pooling.unwrap_or_else(|| mode_of(setting));
    Ok(Head::Pooled { mode, normalizes: layers.normalizes.unwrap_or(true) })
}

/// Returns the head of a model that was added before cluster version 4.
pub(super) const fn of_setting(setting: Option<Pooling>) -> Head {
    Head::Pooled { mode: mode_of(setting), normalizes: true }
}

const fn mode_of(setting: Option<Pooling>) -> PoolingMode {
    if matches!(setting, Some(Pooling::Cls)) { PoolingMode::Cls } else { PoolingMode::Mean }
}

/// How sentence-transformers prepares a text for the model's tokenizer.
#[derive(Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub(super) struct TextRules {
    pub(super) max_seq_length: Option<usize>,
    pub(super) do_lower_case: bool,
}

impl TextRules {
    pub(super) fn read(folder: &Path) -> Result<Self, HeadError> {
        let path = folder.join("sentence_bert_config.json");
        if path.exists() { read_json(&path) } else { Ok(Self::default()) }
    }
}

impl Layers {
    fn read(folder: &Path) -> Result<Self, HeadError> {
        let mut layers = Self::default();
        let list = folder.join("modules.json");
        if !list.exists() {
            let usual = folder.join("1_Pooling/config.json");
            if usual.exists() {
                layers.read_pooling(&usual)?;
            }
            return Ok(layers);
        }

        layers.normalizes = Some(false);
        for (index, Module { path, class }) in read_json::<Vec<Module>>(&list)?.into_iter().enumerate() {
            let name = class.strip_prefix("sentence_transformers.").and_then(|rest| rest.rsplit('.').next());
            match name {
                _ if index == 0 => {}
                Some("Pooling") if is_relative_path(&path) => {
                    layers.read_pooling(&folder.join(path).join("config.json"))?;
                }
                Some("Normalize") => layers.normalizes = Some(true),
                // It acts only in training.
                Some("Dropout") => {}
                _ => layers.unsupported.push(format!("the layer {class}")),
            }
        }
        Ok(layers)
    }

    /// The file either names its modes in `pooling_mode`, or has a flag for each.
    fn read_pooling(&mut self, path: &Path) -> Result<(), HeadError> {
        let config: BTreeMap<String, Value> = read_json(path)?;
        let modes: Vec<&str> = match config.get("pooling_mode") {
            Some(Value::String(mode)) => vec![mode.as_str()],
            Some(Value::Array(modes)) => modes.iter().filter_map(Value::as_str).collect(),
            _ => {
                let set = config.iter().filter(|(_, value)| value.as_bool() == Some(true));
                set.filter_map(|(key, _)| key.strip_prefix("pooling_mode_")).collect()
            }
        };

        self.pooling = match modes[..] {
            ["mean" | "mean_tokens"] => Some(PoolingMode::Mean),
            ["cls" | "cls_token"] => Some(PoolingMode::Cls),
            ["max" | "max_tokens"] => Some(PoolingMode::Max),
            ["lasttoken"] => Some(PoolingMode::LastToken),
            ["weightedmean" | "weightedmean_tokens"] => Some(PoolingMode::WeightedMean),
            ["mean_sqrt_len_tokens"] => Some(PoolingMode::MeanSqrtLength),
            _ => {
                self.unsupported.push(format!("the pooling {modes:?}"));
                None
            }
        };
        Ok(())
    }
}

fn read_json<T: DeserializeOwned>(path: &Path) -> Result<T, HeadError> {
    let text = tiebeam_net::input::read_file(path).map_err(|error| HeadError::Unreadable { error })?;
    serde_json::from_str(&text).map_err(|error| HeadError::Malformed { path: path.to_owned(), error })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const CLS: &str = r#"{"pooling_mode_cls_token": true, "pooling_mode_mean_tokens": false, "include_prompt": true}"#;

    /// Decides for a model with these `layers` after its pooling, whose graph has `output`.
    fn head(pooling: &str, layers: &[&str], output: &str, setting: Option<Pooling>) -> Result<Head, String> {
        let folder = tempfile::tempdir().unwrap();
        let module = |name: &&str| json!({ "path": name, "type": format!("sentence_transformers.models.{name}") });
        let modules: Value = ["Transformer", "Pooling"].iter().chain(layers).map(module).collect();
        std::fs::write(folder.path().join("modules.json"), format!("\u{feff}{modules}\r\n")).unwrap();
        std::fs::create_dir(folder.path().join("Pooling")).unwrap();
        std::fs::write(folder.path().join("Pooling/config.json"), pooling).unwrap();
        of_embedding(folder.path(), &[output.to_owned()], setting).map_err(|error| error.to_string())
    }

    #[test]
    fn rules_for_texts_are_optional() {
        let folder = tempfile::tempdir().unwrap();
        assert_eq!(TextRules::read(folder.path()).unwrap(), TextRules::default());
        let json = r#"{"max_seq_length": 256, "do_lower_case": true}"#;
        std::fs::write(folder.path().join("sentence_bert_config.json"), json).unwrap();
        assert_eq!(
            TextRules::read(folder.path()).unwrap(),
            TextRules { max_seq_length: Some(256), do_lower_case: true }
        );
    }

    #[test]
    fn files_decide_the_pooling_and_the_length() {
        let cls = Ok(Head::Pooled { mode: PoolingMode::Cls, normalizes: true });
        assert_eq!(head(CLS, &["Normalize"], "tokens", None), cls);
        assert_eq!(head(CLS, &["Normalize"], "tokens", Some(Pooling::Cls)), cls);
        let last = Ok(Head::Pooled { mode: PoolingMode::LastToken, normalizes: false });
        assert_eq!(head(r#"{"pooling_mode": "lasttoken"}"#, &[], "tokens", None), last);
        assert!(head(CLS, &[], "tokens", Some(Pooling::Mean)).unwrap_err().contains("another pooling, Cls"));
    }

    #[test]
    fn other_layers_are_in_the_graph_or_the_model_is_refused() {
        assert_eq!(head(CLS, &["Dense"], SENTENCE_EMBEDDING, None), Ok(Head::SentenceEmbedding { normalizes: false }));
        assert!(head(CLS, &["Dense"], "tokens", Some(Pooling::Cls)).unwrap_err().contains("models.Dense"));
        let two = r#"{"pooling_mode": ["cls", "max"]}"#;
        assert!(head(two, &[], "tokens", None).unwrap_err().contains(r#"the pooling ["cls", "max"]"#));
    }

    #[test]
    fn without_files_the_setting_takes_effect_or_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        let head = |output: &str| {
            of_embedding(folder.path(), &[output.to_owned()], Some(Pooling::Cls)).map_err(|error| error.to_string())
        };
        assert_eq!(head("tokens"), Ok(Head::Pooled { mode: PoolingMode::Cls, normalizes: true }));
        assert!(head(SENTENCE_EMBEDDING).unwrap_err().contains("pooled already"));
    }
}
