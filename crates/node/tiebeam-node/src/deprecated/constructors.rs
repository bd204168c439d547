//! The functions that started and reloaded a node before [`Node::builder`].

use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures::future::BoxFuture;

use super::config::Config;
use crate::app::Application;
use crate::builder::NodeBuilder;
use crate::config::ConfigError;
use crate::embedded::PEERS_MAX;
use crate::error::{ReloadError, StartError};
use crate::local::LocalError;
use crate::node::{Node, start_with_config};

/// Why an embedded node can't start.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
#[doc(hidden)]
#[deprecated(since = "0.1.5", note = "`NodeBuilder::start` returns `StartError`")]
pub enum EmbeddedError {
    /// The node's certificate or configuration can't be made.
    #[error(transparent)]
    Local(#[from] LocalError),
    /// The node's configuration can't be read, or the environment overrides it with an invalid value.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The node can't start.
    #[error(transparent)]
    Start(StartError),
    /// There is no embedded node to join.
    #[error("directory {} holds no embedded node to join", dir.display())]
    NoNode {
        /// The directory that was given to join, in which no embedded node has left its files.
        dir: PathBuf,
    },
    /// The embedded node doesn't run, or can't be reached.
    #[error("the node in {} can't be reached; hint: start the program that embeds it", dir.display())]
    Unreachable {
        /// The directory of the embedded node that doesn't answer.
        dir: PathBuf,
    },
    /// As many nodes as possible have joined.
    #[error("{PEERS_MAX} nodes have already joined the node in {}, which is the limit", dir.display())]
    TooMany {
        /// The directory of the embedded node that has no id left for another one.
        dir: PathBuf,
    },
}

impl From<StartError> for EmbeddedError {
    fn from(error: StartError) -> Self {
        match error {
            StartError::Local(error) => Self::Local(error),
            StartError::Config(error) => Self::Config(error),
            StartError::NoNode { dir } => Self::NoNode { dir },
            StartError::Unreachable { dir } => Self::Unreachable { dir },
            StartError::TooMany { dir, .. } => Self::TooMany { dir },
            error => Self::Start(error),
        }
    }
}

impl Node {
    /// Starts a node with `config`, and with those of `apps` for which the configuration has a section.
    #[doc(hidden)]
    #[deprecated(since = "0.1.5", note = "use `Node::builder().config_file(path).start()`")]
    pub fn start(config: Config, apps: Vec<Arc<dyn Application>>) -> BoxFuture<'static, Result<Self, StartError>> {
        start_with_config(config.into(), apps)
    }

    /// Starts a node that keeps its data in `dir`.
    #[doc(hidden)]
    #[deprecated(since = "0.1.5", note = "use `Node::builder().dir(dir).start()`")]
    pub async fn embedded(dir: impl AsRef<Path>) -> Result<Self, EmbeddedError> {
        Self::embedded_with(dir, Vec::new()).await
    }

    /// Starts a node that keeps its data in `dir`, and runs `apps` on it.
    #[doc(hidden)]
    #[deprecated(since = "0.1.5", note = "use `Node::builder().app(app).dir(dir).start()`")]
    pub async fn embedded_with(dir: impl AsRef<Path>, apps: Vec<Arc<dyn Application>>) -> Result<Self, EmbeddedError> {
        Ok(builder_with(apps).dir(dir.as_ref()).start().await?)
    }

    /// Starts a node that keeps its data in memory.
    #[doc(hidden)]
    #[deprecated(since = "0.1.5", note = "use `Node::builder().in_memory().start()`")]
    pub async fn in_memory() -> Result<Self, EmbeddedError> {
        Self::in_memory_with(Vec::new()).await
    }

    /// Starts a node that keeps its data in memory, and runs `apps` on it.
    #[doc(hidden)]
    #[deprecated(since = "0.1.5", note = "use `Node::builder().app(app).in_memory().start()`")]
    pub async fn in_memory_with(apps: Vec<Arc<dyn Application>>) -> Result<Self, EmbeddedError> {
        Ok(builder_with(apps).in_memory().start().await?)
    }

    /// Starts a node that joins the embedded node in `dir`.
    #[doc(hidden)]
    #[deprecated(since = "0.1.5", note = "use `Node::builder().join(dir).start()`")]
    pub async fn join_embedded(dir: impl AsRef<Path>) -> Result<Self, EmbeddedError> {
        Ok(Self::builder().join(dir.as_ref()).start().await?)
    }

    /// Applies what a running node can change of `config`.
    #[doc(hidden)]
    #[deprecated(since = "0.1.5", note = "use `Node::reload_config`")]
    pub fn reload(&self, config: Config) -> BoxFuture<'_, Result<(), ReloadError>> {
        self.apply_config(config.into())
    }

    /// Reloads the configuration at each SIGHUP, until this future is dropped.
    #[doc(hidden)]
    #[deprecated(since = "0.1.5", note = "use `Node::serve`")]
    pub async fn reload_on_hangup(&self, read: impl Fn() -> Result<Config, ConfigError>) -> Infallible {
        self.apply_at_each_hangup(move || read().map(Into::into)).await
    }
}

fn builder_with(apps: Vec<Arc<dyn Application>>) -> NodeBuilder {
    apps.into_iter().fold(Node::builder(), NodeBuilder::app)
}
