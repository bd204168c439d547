//! The engine that runs ONNX models. The node turns texts into tokens, and a child process computes their vectors.

use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::{FutureExt as _, StreamExt as _, stream};
use tiebeam_actor::System;
use tiebeam_api::deployment::Memory;
use tiebeam_api::model::{ModelSpec, ModelTask, OnnxSpec};
use tiebeam_models::request::Request;
use tiebeam_models::{ModelError, ModelErrorKind};
use tiebeam_onnx::{Head, LongText, OnnxError, Tokenizer};
use tiebeam_world::{TaskError, blocking, now};
use tokio::sync::mpsc;

use super::onnx_format::{self, Format};
use super::onnx_head::{HeadError, TextRules};
use super::onnx_runtime::{Runtime, RuntimeError};
use super::{Engine, Part, Prepared, onnx_head};
use crate::queue::Limits;

/// The size of a request above which reading it would hold up other tasks.
const INLINE_BYTES_MAX: usize = 16 * 1024;
/// The number of vectors above which writing the answer would hold up other tasks.
const INLINE_VECTORS_MAX: usize = 32;

/// Starting a run takes about as long as this many tokens.
const BATCH_COST: u64 = 8;

pub(crate) struct Onnx {
    texts: Arc<Texts>,
    runtime: Arc<Runtime>,
    head: Head,
    limits: Limits,
    warm_up: (u64, Duration),
}

/// What is needed before and after the model.
struct Texts {
    name: String,
    tokenizer: Tokenizer,
    labels: Vec<String>,
    width: usize,
    /// Lets one large request be read at a time, which takes many times its size.
    reading: Arc<tokio::sync::Mutex<()>>,
}

pub(crate) struct Work {
    tokens: Vec<Vec<u32>>,
    vectors: mpsc::UnboundedSender<Vec<Vec<f32>>>,
}

/// Why an ONNX model isn't loaded.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LoadError {
    #[error("{} can't be read: {error}", .file.display())]
    Unreadable { file: PathBuf, error: io::Error },
    #[error("{file} alone has {bytes} bytes, more than its memory of {memory}")]
    TooLarge { file: String, bytes: u64, memory: Memory },
    #[error(transparent)]
    Tokenizer(#[from] OnnxError),
    #[error(transparent)]
    Head(#[from] HeadError),
    #[error(transparent)]
    Runtime(#[from] RuntimeError),
    #[error(transparent)]
    Thread(#[from] TaskError),
    #[error("it fails with {tokens} tokens: {error}")]
    Probe { tokens: usize, error: RuntimeError },
    /// The probe with the longest text has failed, unlike the shorter ones.
    #[error("{0}; hint: lower onnx.tokens_max")]
    LongestText(Box<Self>),
    #[error("config.json has {labels} labels, and the model {classes} classes")]
    Labels { labels: usize, classes: usize },
}

/// A model's file, and what a node adds to it.
pub(crate) struct Setup {
    pub(crate) spec: ModelSpec,
    pub(crate) onnx: OnnxSpec,
    pub(crate) uses_own_layers: bool,
    pub(crate) library: PathBuf,
    pub(crate) folder: PathBuf,
    pub(crate) cores: usize,
    /// Whether to show that the model takes its longest text. A failure would later fail whole batches.
    pub(crate) checks_limit: bool,
}

impl Setup {
    fn check_size(&self) -> Result<(), LoadError> {
        let file = self.folder.join(&self.onnx.file);
        let bytes = std::fs::metadata(&file).map_err(|error| LoadError::Unreadable { file, error })?.len();
        if bytes > self.spec.memory.bytes {
            return Err(LoadError::TooLarge { file: self.onnx.file.clone(), bytes, memory: self.spec.memory });
        }
        Ok(())
    }

    fn read_tokenizer(&self) -> Result<Tokenizer, LoadError> {
        let rules = if self.uses_own_layers { TextRules::read(&self.folder)? } else { TextRules::default() };
        let tokens_max = rules.max_seq_length.unwrap_or(usize::MAX).min(self.onnx.tokens_max as usize);
        let long_text = if self.onnx.truncate { LongText::Truncate } else { LongText::Refuse };
        let loaded = Tokenizer::load(&self.folder.join("tokenizer.json"), tokens_max, long_text);
        // Loading takes memory for a moment, also if it fails.
        tiebeam_onnx::release_memory();
        let tokenizer = loaded?;
        Ok(if rules.do_lower_case { tokenizer.with_lower_case() } else { tokenizer })
    }

    /// Also returns a classifier's labels.
    fn read_head(&self, outputs: &[String]) -> Result<(Head, Vec<String>), LoadError> {
        if self.spec.task == ModelTask::Classification {
            return Ok(onnx_head::of_classifier(&self.folder)?);
        }
        let own = onnx_head::of_embedding(&self.folder, outputs, self.onnx.pooling);
        if self.uses_own_layers {
            return Ok((own?, Vec::new()));
        }

        let kept = onnx_head::of_setting(self.onnx.pooling);
        if own.ok() != Some(kept) {
            tracing::warn!(
                model = self.spec.name,
                "model was added before cluster version 4, and keeps embeddings that may differ from its own; hint: \
                 add it with a new version, and compute stored vectors again"
            );
        }
        Ok((kept, Vec::new()))
    }
}

impl Onnx {
    pub(crate) async fn start(system: &System, setup: Setup) -> Result<Self, LoadError> {
        let runtime = Arc::new(Runtime::start(system, &setup.spec.name).await?);
        let loaded = Self::load(Arc::clone(&runtime), Arc::new(setup)).await;
        if loaded.is_err() {
            runtime.stop().await;
        }
        loaded
    }

    async fn load(runtime: Arc<Runtime>, setup: Arc<Setup>) -> Result<Self, LoadError> {
        let Setup { spec, onnx, .. } = &*setup;
        let files = Arc::clone(&setup);
        let tokenizer = blocking(move || files.check_size().and_then(|()| files.read_tokenizer()));
        let tokenizer = tokenizer.await??;

        let threads = if onnx.threads == 0 { setup.cores } else { onnx.threads as usize };
        let outputs = runtime.load(&setup.library, &setup.folder.join(&onnx.file), threads).await?;
        let files = Arc::clone(&setup);
        let (head, labels) = blocking(move || files.read_head(&outputs)).await??;

        let token = tokenizer.encode("a")?[0];
        let tokens_max = tokenizer.tokens_max();
        let width = probe(&runtime, head, token, 4).await?;
        let began = now();
        let tokens = tokens_max.min(32);
        probe(&runtime, head, token, tokens).await?;
        let warm_up = (tokens as u64, now().since(began));

        if setup.checks_limit {
            let longest = probe(&runtime, head, token, tokens_max).await;
            longest.map_err(|error| LoadError::LongestText(Box::new(error)))?;
        }
        if spec.task == ModelTask::Classification && labels.len() != width {
            return Err(LoadError::Labels { labels: labels.len(), classes: width });
        }

        let batch_size_max = onnx.batch.size_max as usize;
        let batch_wait = onnx.batch.wait.duration();
        let limits =
            Limits { concurrency: 1, batch_size_max, batch_wait, batch_cost: BATCH_COST, is_preemptible: false };
        let texts = Arc::new(Texts { name: spec.name.clone(), tokenizer, labels, width, reading: Arc::default() });
        Ok(Self { texts, runtime, head, limits, warm_up })
    }
}

impl Engine for Onnx {
    type Work = Work;

    fn limits(&self) -> Limits {
        self.limits
    }

    fn warm_up(&self) -> Option<(u64, Duration)> {
        Some(self.warm_up)
    }

    fn prepare(&self, request: Request) -> BoxFuture<'static, Result<Prepared<Work>, ModelError>> {
        let texts = Arc::clone(&self.texts);
        Box::pin(async move {
            let reader = Arc::clone(&texts);
            let is_small = request.body.len() <= INLINE_BYTES_MAX;
            let turn = if is_small { None } else { Some(Arc::clone(&texts.reading).lock_owned().await) };
            let read = move || {
                // The turn lasts until the reading ends, even if the caller has left.
                let _turn = turn;
                reader.read(&request)
            };
            let (tokens, format) = if is_small { read()? } else { blocking(read).await.map_err(failed)?? };

            let count = tokens.len();
            let total = tokens.iter().map(Vec::len).sum();
            let (sender, mut receiver) = mpsc::unbounded_channel();
            let answer = async move {
                let mut vectors = Vec::with_capacity(count);
                while vectors.len() < count {
                    vectors.extend(receiver.recv().await?);
                }
                let write = move || onnx_format::write(&texts.name, &texts.labels, format, vectors, total);
                let bytes = if count <= INLINE_VECTORS_MAX { Ok(write()) } else { blocking(write).await };
                Some(bytes.map(|bytes| Part::Last(bytes.into())).map_err(failed))
            };

            let costs = tokens.iter().map(|text| text.len() as u32).collect();
            let answer = answer.map(stream::iter);
            Ok(Prepared { work: Work { tokens, vectors: sender }, costs, answer: answer.flatten_stream().boxed() })
        })
    }

    fn run(&self, batch: Vec<(Arc<Work>, Range<usize>)>) -> BoxFuture<'static, Result<(), ModelError>> {
        let runtime = Arc::clone(&self.runtime);
        let head = self.head;
        let mut texts = Vec::new();
        for (work, inputs) in &batch {
            texts.extend_from_slice(&work.tokens[inputs.clone()]);
        }

        Box::pin(async move {
            let vectors = runtime.infer(head, texts).await;
            let mut vectors = vectors.map_err(failed)?.into_iter();
            for (work, inputs) in &batch {
                // The caller may have given up.
                drop(work.vectors.send(vectors.by_ref().take(inputs.len()).collect()));
            }
            Ok(())
        })
    }

    fn ended(&self) -> BoxFuture<'_, String> {
        self.runtime.ended().boxed()
    }

    fn stop(&self) -> BoxFuture<'_, ()> {
        self.runtime.stop().boxed()
    }
}

impl Texts {
    fn read(&self, request: &Request) -> Result<(Vec<Vec<u32>>, Format), ModelError> {
        let (texts, format) = onnx_format::read(request, self.width)?;
        let encode = |(index, text): (usize, &String)| {
            self.tokenizer.encode(text).map_err(|error| {
                let hint =
                    if matches!(error, OnnxError::TooLong(_)) { "; hint: split it, or set onnx.truncate" } else { "" };
                ModelErrorKind::Invalid.because(format!("input {index} is refused: {error}{hint}"))
            })
        };
        Ok((texts.iter().enumerate().map(encode).collect::<Result<_, _>>()?, format))
    }
}

/// Runs a text that repeats one token, and returns the width of its vector.
async fn probe(runtime: &Runtime, head: Head, token: u32, count: usize) -> Result<usize, LoadError> {
    let vectors = runtime.infer(head, vec![vec![token; count]]).await;
    let vectors = vectors.map_err(|error| LoadError::Probe { tokens: count, error })?;
    Ok(vectors.first().map_or(0, Vec::len))
}

fn failed(error: impl std::fmt::Display) -> ModelError {
    ModelErrorKind::Engine.because(format!("its engine has failed: {error}"))
}
