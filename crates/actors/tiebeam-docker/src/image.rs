mod login;
mod progress;
mod reference;

use std::sync::Arc;
use std::time::Duration;

use bollard::models::ImageInspect;
use bollard::query_parameters::{CreateImageOptions, InspectImageOptions};
use futures::TryStreamExt as _;
use futures::future::BoxFuture;
use tiebeam_world::timeout;

pub use self::login::RegistryLogin;
pub use self::progress::PullProgress;
use self::reference::Reference;
use crate::engine::{Engine, REQUEST_TIMEOUT};
use crate::error::{DockerError, ObjectKind};

/// How long a pull may take by default. Then the start fails.
const PULL_TIMEOUT: Duration = Duration::from_secs(15 * 60);

/// How long a registry may take to confirm a digest.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(5);

/// Names an image, and how the engine gets it. [`Docker::image`](crate::Docker::image) creates it.
#[derive(Clone, Debug)]
#[must_use]
pub struct Image {
    engine: Arc<Engine>,
    name: String,
    login: Option<RegistryLogin>,
    pull_timeout: Duration,
}

impl Image {
    pub(crate) fn new(engine: Arc<Engine>, name: String) -> Self {
        Self { engine, name, login: None, pull_timeout: PULL_TIMEOUT }
    }

    /// Returns the name with its tag or digest, as [`Docker::container`](crate::Docker::container) takes it.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Replaces the tag by `digest`, which begins with `sha256:`. The name then always means the same bytes.
    pub fn at_digest(self, digest: &str) -> Self {
        let name = format!("{}@{digest}", Reference::parse(&self.name).repository);
        Self { name, ..self }
    }

    /// Uses this login at the registry. By default the image uses none.
    pub fn login(self, login: RegistryLogin) -> Self {
        Self { login: Some(login), ..self }
    }

    /// Sets how long a pull may take. The default is 15 minutes.
    pub fn pull_timeout(self, pull_timeout: Duration) -> Self {
        Self { pull_timeout, ..self }
    }

    /// Returns whether the engine has the image.
    ///
    /// # Errors
    /// If the name is invalid, or the engine refuses or doesn't answer.
    pub fn exists(&self) -> BoxFuture<'_, Result<bool, DockerError>> {
        Box::pin(async { Ok(self.inspect().await?.is_some()) })
    }

    /// Returns the digest by which other engines can pull the image that this engine has under the name. An image that
    /// was built or loaded here and never pushed has none.
    ///
    /// # Errors
    /// If the name is invalid, or the engine refuses or doesn't answer.
    pub fn digest(&self) -> BoxFuture<'_, Result<Option<String>, DockerError>> {
        Box::pin(async {
            let Some(ImageInspect { id, repo_digests, .. }) = self.inspect().await? else { return Ok(None) };
            let reference = Reference::parse(&self.name);
            if let Some(digest) = reference.digest {
                return Ok(Some(digest.to_owned()));
            }
            let names = repo_digests.unwrap_or_default();
            let Some(digest) = reference.digest_among(&names) else { return Ok(None) };
            // With containerd's image store, the id is the digest, and even a local build has one.
            let is_published = id.as_deref() != Some(digest) || self.registry_has(digest).await?;
            Ok(is_published.then(|| digest.to_owned()))
        })
    }

    /// Pulls the image even if the engine has one of this name, and returns the digest that the engine reports for it.
    /// Calls `on_progress` for each message of the engine. Dropping the future cancels the pull.
    ///
    /// # Errors
    /// If the engine or the registry refuses or doesn't answer, or the pull exceeds its timeout.
    pub fn pull<'a>(
        &'a self,
        on_progress: &'a mut (dyn FnMut(&PullProgress) + Send),
    ) -> BoxFuture<'a, Result<Option<String>, DockerError>> {
        Box::pin(async move {
            ObjectKind::Image.check_name(&self.name)?;
            tracing::info!(image = self.name, "pulling an image");

            // Without a tag or a digest the engine would pull all tags.
            let tag = (Reference::parse(&self.name).repository == self.name).then(|| "latest".to_owned());
            let options = CreateImageOptions { from_image: Some(self.name.clone()), tag, ..Default::default() };
            // Longer than the pull's own, so that a slow registry isn't reported as a silent engine.
            let request_timeout = self.pull_timeout.saturating_add(REQUEST_TIMEOUT);
            let client = self.engine.client().await?.with_timeout(request_timeout);

            let credentials = self.login.as_ref().map(RegistryLogin::credentials);
            let mut progress = PullProgress::default();
            let messages = client.create_image(Some(options), None, credentials).try_for_each(|message| {
                progress.record(message);
                on_progress(&progress);
                std::future::ready(Ok(()))
            });

            let action = format!("pull the image {}", self.name);
            let pull = self.engine.request_within(request_timeout, &action, Box::pin(messages));
            let Ok(result) = timeout(self.pull_timeout, pull).await else {
                return Err(DockerError::PullTimedOut { image: self.name.clone(), timeout: self.pull_timeout });
            };
            result?;
            Ok(progress.digest)
        })
    }

    pub(crate) async fn inspect(&self) -> Result<Option<ImageInspect>, DockerError> {
        ObjectKind::Image.check_name(&self.name)?;
        let client = self.engine.client().await?;
        let inspect = client.inspect_image(&self.name, None::<InspectImageOptions>);
        self.engine.find(&format!("inspect the image {}", self.name), inspect).await
    }

    async fn registry_has(&self, digest: &str) -> Result<bool, DockerError> {
        let client = self.engine.client().await?;
        let name = self.clone().at_digest(digest).name;
        let credentials = self.login.as_ref().map(RegistryLogin::credentials);
        let answer = timeout(CONFIRM_TIMEOUT, Box::pin(client.inspect_registry_image(&name, credentials))).await;
        Ok(matches!(answer, Ok(Ok(_))))
    }
}
