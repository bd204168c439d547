//! Requests to the engine, and the labels that mark an owner's objects.

use std::collections::HashMap;
use std::future::Future;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Mutex;
use std::time::Duration;

use bollard::errors::Error as ClientError;
use bollard::models::ContainerInspectResponse;
use bollard::query_parameters::{RemoveContainerOptions, StopContainerOptions};
use bollard::{API_DEFAULT_VERSION, ClientVersion, Docker as Client};
use tiebeam_world::{error_chain, lock};

use crate::claims::Claims;
use crate::error::{DockerError, ObjectKind};

/// How long the engine may take to answer, beyond the time that a container gets to stop. Then the operation fails.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// How often a child reads the state of its object without having received an event.
pub(crate) const INSPECT_INTERVAL: Duration = Duration::from_secs(5);
/// The pause before the next attempt to reach the engine.
pub(crate) const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// How long a removal is repeated while the engine fails, beyond the time that the container gets to stop.
const REMOVAL_DURATION_MAX: Duration = Duration::from_secs(60);
/// The API of Docker 20.10.
const API_VERSION_MIN: ClientVersion = ClientVersion { major_version: 1, minor_version: 41 };

pub(crate) const LABEL_PREFIX: &str = "tiebeam.";
pub(crate) const OWNER_LABEL: &str = "tiebeam.owner";
pub(crate) const NAME_LABEL: &str = "tiebeam.name";
pub(crate) const SPEC_LABEL: &str = "tiebeam.spec";

pub(crate) type Labels = HashMap<String, String>;

#[derive(Debug)]
pub(crate) struct Engine {
    socket: PathBuf,
    pub(crate) owner: String,
    pub(crate) claims: Claims,
    /// Held from looking for a network or a volume to creating it. Engines before 25.0 create two networks of one name.
    pub(crate) creation: tokio::sync::Mutex<()>,
    /// Forgotten when the engine doesn't answer, because it may return with another version.
    client: Mutex<Option<Client>>,
}

impl Engine {
    pub(crate) fn new(socket: PathBuf, owner: String) -> Self {
        Self {
            socket,
            owner,
            claims: Claims::default(),
            creation: tokio::sync::Mutex::new(()),
            client: Mutex::new(None),
        }
    }

    /// Returns a client that uses the newest version of the API that both sides know.
    pub(crate) async fn client(&self) -> Result<Client, DockerError> {
        if let Some(client) = lock(&self.client).clone() {
            return Ok(client);
        }

        let socket = self.socket.to_string_lossy();
        let negotiate = async {
            Client::connect_with_unix(&socket, REQUEST_TIMEOUT.as_secs(), API_DEFAULT_VERSION)?
                .negotiate_version()
                .await
        };
        let client = self.request("tell its version", negotiate).await?;

        let version = client.client_version();
        if version < API_VERSION_MIN {
            let reason = format!("its API has version {version}, and {API_VERSION_MIN} (Docker 20.10) is needed");
            return Err(DockerError::Refused { action: "be used".to_owned(), reason });
        }

        tracing::debug!(%socket, %version, "connected to the engine");
        *lock(&self.client) = Some(client.clone());
        Ok(client)
    }

    /// Awaits the answer to a request. `action` completes "the Docker Engine can't ...".
    pub(crate) fn request<T>(
        &self,
        action: &str,
        request: impl Future<Output = Result<T, ClientError>>,
    ) -> impl Future<Output = Result<T, DockerError>> {
        self.request_within(REQUEST_TIMEOUT, action, Box::pin(request))
    }

    /// The request is boxed, because each future that awaits this one would otherwise hold several copies of it.
    pub(crate) async fn request_within<T>(
        &self,
        timeout: Duration,
        action: &str,
        request: Pin<Box<impl Future<Output = Result<T, ClientError>>>>,
    ) -> Result<T, DockerError> {
        // The client's own timeout doesn't cover the body of an answer.
        let reason = match tiebeam_world::timeout(timeout, request).await {
            Ok(Ok(answer)) => return Ok(answer),
            Ok(Err(
                ClientError::DockerResponseServerError { message: reason, .. }
                | ClientError::DockerStreamError { error: reason },
            )) => return Err(DockerError::Refused { action: action.to_owned(), reason }),
            Ok(Err(error)) => error_chain(&error),
            Err(_) => format!("it didn't {action} within {timeout:?}"),
        };
        tracing::debug!(action, reason, "engine doesn't answer, the next request connects again");
        *lock(&self.client) = None;
        Err(DockerError::Unreachable { socket: self.socket.clone(), reason })
    }

    /// As [`Engine::request`], and returns `None` if the object doesn't exist.
    pub(crate) async fn find<T>(
        &self,
        action: &str,
        request: impl Future<Output = Result<T, ClientError>>,
    ) -> Result<Option<T>, DockerError> {
        self.request(action, async { unless_missing(request.await) }).await
    }

    pub(crate) fn labels(&self, name: &str) -> Labels {
        Labels::from([(OWNER_LABEL.to_owned(), self.owner.clone()), (NAME_LABEL.to_owned(), name.to_owned())])
    }

    /// The name counts too, because an image that was committed from an own container passes its labels on to the
    /// containers of others.
    pub(crate) fn owns(&self, name: &str, labels: Option<&Labels>) -> bool {
        let label = |key| labels.and_then(|labels| labels.get(key)).map(String::as_str);
        label(OWNER_LABEL) == Some(&self.owner) && label(NAME_LABEL) == Some(name)
    }

    pub(crate) fn name_taken(&self, kind: ObjectKind, name: &str) -> DockerError {
        DockerError::NameTaken { kind, name: name.to_owned(), owner: self.owner.clone() }
    }

    pub(crate) async fn inspect(&self, id: &str) -> Result<Option<ContainerInspectResponse>, DockerError> {
        let client = self.client().await?;
        self.find(&format!("inspect the container {id}"), client.inspect_container(id, None)).await
    }

    /// Returns the container called `name`, and fails if it belongs to somebody else.
    pub(crate) async fn own_container(&self, name: &str) -> Result<Option<ContainerInspectResponse>, DockerError> {
        let found = self.inspect(name).await?;
        // The engine also takes a name for the beginning of an id.
        match found.filter(|found| found.name.as_deref().and_then(|path| path.strip_prefix('/')) == Some(name)) {
            Some(found) if !self.owns(name, found.config.as_ref().and_then(|config| config.labels.as_ref())) => {
                Err(self.name_taken(ObjectKind::Container, name))
            }
            found => Ok(found),
        }
    }

    /// Stops and removes the container called `name`, if it exists and is the owner's. It is killed after `grace`.
    pub(crate) async fn remove_container(&self, name: &str, grace: Duration) -> Result<(), DockerError> {
        self.remove_container_after(name, grace, std::future::ready(())).await
    }

    /// As [`Engine::remove_container`], and tries again after a failure. Returns the last error if it gives up.
    pub(crate) async fn remove_container_with_retries(&self, name: &str, grace: Duration) -> Result<(), DockerError> {
        let limit = grace.saturating_add(REMOVAL_DURATION_MAX);
        let reason = format!("it didn't remove the container {name} within {limit:?}");
        let mut last_error = DockerError::Unreachable { socket: self.socket.clone(), reason };

        let remove = async {
            while let Err(error) = self.remove_container(name, grace).await {
                tracing::debug!(container = name, %error, "can't remove a container, retrying");
                last_error = error;
                tiebeam_world::sleep(RETRY_PAUSE).await;
            }
        };
        let removed = tiebeam_world::timeout(limit, remove).await;
        removed.map_err(|_| last_error)
    }

    /// As [`Engine::remove_container`], and awaits `before_removal` once the container has stopped.
    pub(crate) async fn remove_container_after(
        &self,
        name: &str,
        grace: Duration,
        before_removal: impl Future<Output = ()>,
    ) -> Result<(), DockerError> {
        // By id from here on, because somebody else may take the name at any time.
        let id = match self.own_container(name).await {
            Ok(Some(ContainerInspectResponse { id: Some(id), .. })) => id,
            Ok(_) | Err(DockerError::NameTaken { .. }) => return Ok(()),
            Err(error) => return Err(error),
        };

        let timeout = grace + REQUEST_TIMEOUT;
        let client = self.client().await?.with_timeout(timeout);
        let options = StopContainerOptions { t: Some(whole_seconds(grace)), signal: None };
        let stop = async { unless_missing(client.stop_container(&id, Some(options)).await) };
        match self.request_within(timeout, &format!("stop the container {name}"), Box::pin(stop)).await {
            // The removal kills a container that the engine can't stop.
            Ok(_) | Err(DockerError::Refused { .. }) => before_removal.await,
            Err(error) => return Err(error),
        }

        // `v` removes only the anonymous volumes that the image declares.
        let options = RemoveContainerOptions { force: true, v: true, link: false };
        let remove = async {
            loop {
                match client.remove_container(&id, Some(options.clone())).await {
                    // Another removal is in progress.
                    Err(ClientError::DockerResponseServerError { status_code: 409, .. }) => {
                        tracing::debug!(container = name, "engine is already removing a container, waiting");
                        tiebeam_world::sleep(RETRY_PAUSE).await;
                    }
                    result => return unless_missing(result),
                }
            }
        };
        self.request(&format!("remove the container {name}"), remove).await.map(drop)
    }
}

/// Rounds up, because the engine counts timeouts in seconds.
pub(crate) fn whole_seconds(duration: Duration) -> i32 {
    i32::try_from(duration.as_millis().div_ceil(1000)).unwrap_or(i32::MAX)
}

fn unless_missing<T>(result: Result<T, ClientError>) -> Result<Option<T>, ClientError> {
    match result {
        Err(ClientError::DockerResponseServerError { status_code: 404, .. }) => Ok(None),
        result => result.map(Some),
    }
}
