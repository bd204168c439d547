use std::path::PathBuf;

use http::Uri;
use serde::{Deserialize, Serialize};
use tiebeam_subsystem::{InvalidValue, Section};

/// The models that this node loads. These keys apply to edges, and to cores with `services.on_core`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct ModelsSection {
    /// Memory that models may reserve together. 0 means half of what the node has.
    pub memory_bytes: u64,
    /// The library of ONNX Runtime, version 1.20 or newer. A name without a path is searched in the system's folders.
    pub onnx_runtime: PathBuf,
    /// URL of the Hugging Face Hub, or of a mirror.
    pub hub: String,
}

impl Default for ModelsSection {
    fn default() -> Self {
        Self { memory_bytes: 0, onnx_runtime: "libonnxruntime.so".into(), hub: "https://huggingface.co".to_owned() }
    }
}

impl Section for ModelsSection {
    fn check(&self) -> Result<(), InvalidValue> {
        let url = self.hub.parse::<Uri>().unwrap_or_default();
        if self.hub.contains('@') {
            let reason = "expected no user or password; hint: store a token as tiebeam/secrets/huggingface";
            return Err(InvalidValue::new("models.hub", "(hidden)", reason));
        }
        if !matches!(url.scheme_str(), Some("http" | "https")) || url.query().is_some() {
            return Err(InvalidValue::new("models.hub", &self.hub, "expected a URL such as https://huggingface.co"));
        }
        if self.onnx_runtime != Self::default().onnx_runtime && cfg!(not(feature = "onnx")) {
            let value = self.onnx_runtime.display().to_string();
            let reason = "this program was built without the feature onnx";
            return Err(InvalidValue::new("models.onnx_runtime", value, reason));
        }
        Ok(())
    }
}
