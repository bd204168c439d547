use std::path::PathBuf;

/// Why a model can't be loaded, or can't process a text.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OnnxError {
    /// The library is missing or too old.
    #[error("ONNX Runtime can't be loaded: {0}; hint: install it, and set models.onnx_runtime to its library")]
    Library(String),
    /// A file of the model is missing or invalid.
    #[error("{} can't be loaded: {reason}", path.display())]
    File {
        /// The path that the node has tried to load.
        path: PathBuf,
        /// What is wrong with the file, as the end of the message.
        reason: String,
    },
    /// A text has more tokens than the model takes.
    #[error("it has more than {0} tokens, the limit of the model")]
    TooLong(usize),
    /// The tokenizer or the model has failed.
    #[error("{0}")]
    Failed(String),
}

impl<R> From<ort::Error<R>> for OnnxError {
    fn from(error: ort::Error<R>) -> Self {
        Self::Failed(error.to_string())
    }
}
