use std::path::Path;
use std::sync::{Mutex, PoisonError};

use ort::environment::Environment;
use ort::session::Session;
use ort::value::Tensor;
use serde::{Deserialize, Serialize};

use crate::error::OnnxError;
use crate::pooling::{self, PoolingMode};
use crate::runs;

/// The output that has passed all layers of a model of sentence-transformers.
pub const SENTENCE_EMBEDDING: &str = "sentence_embedding";

/// The inputs that the exports of text models have.
const INPUTS: [&str; 3] = ["input_ids", "attention_mask", "token_type_ids"];

/// A process can have only one.
static ENVIRONMENT: Mutex<Option<Environment>> = Mutex::new(None);

/// What is made of a model's outputs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Head {
    /// The first output, which is pooled unless it has one vector for each text.
    Pooled {
        /// How it is pooled.
        mode: PoolingMode,
        /// Whether the result is scaled to the length 1.
        normalizes: bool,
    },
    /// The output [`SENTENCE_EMBEDDING`].
    SentenceEmbedding {
        /// Whether it is scaled to the length 1.
        normalizes: bool,
    },
    /// The probabilities of classes that exclude each other.
    Softmax,
    /// The probabilities of independent classes.
    Sigmoid,
}

/// A loaded model.
#[derive(Debug)]
pub(crate) struct Model {
    session: Session,
}

impl Model {
    /// Loads the model in `file`, which computes with `threads` threads. The first call also loads `library`.
    ///
    /// # Errors
    /// [`OnnxError::Library`] or [`OnnxError::File`].
    pub(crate) fn load(library: &Path, file: &Path, threads: usize) -> Result<Self, OnnxError> {
        let environment = environment(library)?;
        // Threads that spin between batches would take the processor from the node and from other models.
        let mut builder = Session::builder(&environment)?.with_intra_threads(threads)?.with_intra_op_spinning(false)?;
        let invalid = |reason: String| OnnxError::File { path: file.to_owned(), reason };
        let session = builder.commit_from_file(file).map_err(|error| invalid(error.to_string()))?;
        if let Some(input) = session.inputs().iter().find(|input| !INPUTS.contains(&input.name())) {
            return Err(invalid(format!("it has the input {:?}, and a text model has only {INPUTS:?}", input.name())));
        }
        Ok(Self { session })
    }

    pub(crate) fn outputs(&self) -> Vec<String> {
        self.session.outputs().iter().map(|output| output.name().to_owned()).collect()
    }

    /// Returns a vector for each of `texts`, which are tokens from a [`Tokenizer`](crate::Tokenizer).
    ///
    /// # Errors
    /// [`OnnxError::Failed`].
    pub(crate) fn infer(&mut self, head: Head, texts: &[Vec<u32>]) -> Result<Vec<Vec<f32>>, OnnxError> {
        let mut vectors = vec![Vec::new(); texts.len()];
        for indexes in runs::divide(&texts.iter().map(|text| text.len()).collect::<Vec<_>>()) {
            let run: Vec<_> = indexes.iter().map(|index| texts[*index].as_slice()).collect();
            indexes.into_iter().zip(self.run(head, &run)?).for_each(|(index, vector)| vectors[index] = vector);
        }
        Ok(vectors)
    }

    /// Runs the tokens of `texts` as one batch, padded to the longest, and returns a vector for each text.
    fn run(&mut self, head: Head, texts: &[&[u32]]) -> Result<Vec<Vec<f32>>, OnnxError> {
        let length = texts.iter().map(|text| text.len()).max().unwrap_or(0);
        let tensor = |name: &str| {
            let value = |token: &u32| match name {
                "input_ids" => i64::from(*token),
                "attention_mask" => 1,
                _ => 0,
            };
            let rows = texts.iter().flat_map(|text| (0..length).map(|at| text.get(at).map_or(0, value)));
            Ok((name.to_owned(), Tensor::from_array(([texts.len(), length], rows.collect::<Vec<_>>()))?))
        };
        let inputs = self.session.inputs().iter().map(|input| tensor(input.name()));
        let inputs = inputs.collect::<Result<Vec<_>, OnnxError>>()?;

        let outputs = self.session.run(inputs)?;
        let output =
            if matches!(head, Head::SentenceEmbedding { .. }) { &outputs[SENTENCE_EMBEDDING] } else { &outputs[0] };
        let (shape, values) = output.try_extract_tensor::<f32>()?;

        let shape: Vec<_> = shape.iter().map(|size| *size as usize).collect();
        let mode = match (head, &*shape) {
            (Head::Pooled { mode, .. }, [rows, tokens, (1..)]) if (*rows, *tokens) == (texts.len(), length) => {
                Some(mode)
            }
            (_, [rows, (1..)]) if *rows == texts.len() => None,
            _ => {
                return Err(OnnxError::Failed(format!(
                    "its output has the shape {shape:?}, which doesn't fit its task"
                )));
            }
        };

        let width = shape[shape.len() - 1];
        let vector = |(row, text): (&[f32], &&[u32])| {
            let mut vector = match mode {
                Some(mode) => mode.pool(&row[..text.len() * width], width),
                None => row.to_vec(),
            };
            match head {
                Head::Pooled { normalizes: false, .. } | Head::SentenceEmbedding { normalizes: false } => {}
                Head::Pooled { .. } | Head::SentenceEmbedding { .. } => pooling::normalize(&mut vector),
                Head::Softmax if width > 1 => pooling::softmax(&mut vector),
                Head::Softmax | Head::Sigmoid => pooling::sigmoid(&mut vector),
            }
            vector
        };
        Ok(values.chunks_exact(values.len() / texts.len()).zip(texts).map(vector).collect())
    }
}

fn environment(library: &Path) -> Result<Environment, OnnxError> {
    let mut shared = ENVIRONMENT.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(environment) = &*shared {
        return Ok(environment.clone());
    }
    let builder = ort::init_from(library).map_err(|error| OnnxError::Library(error.to_string()))?;
    Ok(shared.insert(builder.with_name("tiebeam").with_telemetry(false).build()?).clone())
}
