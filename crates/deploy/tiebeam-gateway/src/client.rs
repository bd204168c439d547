//! Calls a deployment: selects instances, repeats calls where that is safe, and waits for an instance.

mod attempts;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tiebeam_actor::Supervisor;
use tiebeam_cluster::services::{Instance, Policy, ServiceClient};
use tiebeam_wire::Instant;
use tokio::sync::Mutex;

pub(crate) use self::attempts::Attempts;
use crate::error::DeploymentCallError as Error;
use crate::message::{BODY_BYTES_MAX, Failure, HEAD_BYTES_MAX, Request, Response};
use crate::traffic::Traffic;
use crate::transport::Transport;

/// How long a call may take by default, with the wait for an instance.
pub const CALL_TIMEOUT: Duration = Duration::from_secs(30);

/// How long a proxied answer or connection may be silent by default.
const IDLE_TIMEOUT: Duration = Duration::from_secs(3600);

/// How long a call waits before it looks for an instance again.
const WAIT_INTERVAL: Duration = Duration::from_millis(50);

/// How often the waiting calls of a node wake their deployment.
const WAKE_INTERVAL: Duration = Duration::from_secs(1);

/// The maximum number of bytes of an HTTP response that an error quotes.
const QUOTE_BYTES_MAX: usize = 500;

/// Tells the orchestrator that calls wait for an instance of a deployment.
pub type Wake = Arc<dyn Fn(String) -> BoxFuture<'static, Result<(), WakeError>> + Send + Sync>;

/// Describes why a deployment wasn't woken.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WakeError {
    /// There is no such deployment.
    Unknown,
    /// The deployment is meant to have no instance.
    Stopped,
    /// The orchestrator gave no answer, for this reason. Calls continue to wait.
    Unavailable(String),
}

/// Calls the instances of one deployment. Cheap to clone.
#[derive(Clone)]
pub struct DeploymentClient {
    pub(crate) route: Arc<Route>,
    pub(crate) timeout: Duration,
    pub(crate) idle_timeout: Duration,
    /// The part of the timeout for which a call may wait for an instance.
    wait_timeout: Duration,
    is_idempotent: bool,
    /// Whether the proxy reads a body of unknown length first, so that the instance gets its length.
    pub(crate) buffers_chunked_requests: bool,
}

/// The state that all clients of a deployment on one node share.
pub(crate) struct Route {
    pub(crate) service: String,
    pub(crate) transport: Arc<Transport>,
    pub(crate) traffic: Traffic,
    /// Only selects instances, so its type of actor doesn't matter.
    balancer: ServiceClient<Supervisor>,
    wake: Wake,
    woken: Mutex<Option<(Instant, Result<(), WakeError>)>>,
}

impl Route {
    pub(crate) fn new(service: &str, transport: Arc<Transport>, wake: Wake) -> Self {
        // If near instances were preferred, one entry node would send all its calls to one instance, however many ran.
        let policy = Policy { near_percent_min: None, ..Policy::default() };
        let balancer = transport.cluster.services().client(service, policy);
        Self {
            service: service.to_owned(),
            transport,
            traffic: Traffic::new(),
            balancer,
            wake,
            woken: Mutex::default(),
        }
    }

    /// Wakes the deployment, or returns the recent result. Only a success is kept for the whole interval, so that a
    /// call right after `deploy apply` isn't refused.
    async fn wake(&self) -> Result<(), WakeError> {
        let asked = tiebeam_world::now();
        let mut woken = self.woken.lock().await;
        match &*woken {
            Some((at, result)) if *at > asked => result.clone(),
            Some((at, result @ (Ok(()) | Err(WakeError::Unavailable(_))))) if *at + WAKE_INTERVAL > asked => {
                result.clone()
            }
            _ => {
                let result = (self.wake)(self.service.clone()).await;
                *woken = Some((tiebeam_world::now(), result.clone()));
                result
            }
        }
    }

    /// Returns when an instance can be selected, but not at once: the instances may just have refused the call.
    async fn instance_appears(&self) {
        loop {
            tiebeam_world::sleep(WAIT_INTERVAL).await;
            if self.balancer.choose(b"").is_ok() {
                return;
            }
        }
    }

    /// Wakes the deployment again and again, until that shows that waiting is useless. Notes other errors in `reason`.
    async fn keep_waking(&self, reason: &mut Option<String>) -> Error {
        let service = self.service.clone();
        loop {
            match self.wake().await {
                Ok(()) => {}
                Err(WakeError::Unavailable(why)) => *reason = Some(format!("the orchestrator can't be asked: {why}")),
                Err(WakeError::Unknown) => return Error::Unknown { service },
                Err(WakeError::Stopped) => {
                    let reason = format!("its count is 0; hint: tiebeam deploy scale {service} 1");
                    return Error::NoInstance { service, reason };
                }
            }
            tiebeam_world::sleep(WAKE_INTERVAL).await;
        }
    }
}

impl DeploymentClient {
    pub(crate) const fn new(route: Arc<Route>) -> Self {
        Self {
            route,
            timeout: CALL_TIMEOUT,
            idle_timeout: IDLE_TIMEOUT,
            wait_timeout: CALL_TIMEOUT,
            is_idempotent: false,
            buffers_chunked_requests: false,
        }
    }

    /// Sets how long a call may take, with all repetitions and the wait for an instance. Default: [`CALL_TIMEOUT`].
    #[must_use]
    pub fn timeout(self, timeout: Duration) -> Self {
        Self { timeout, wait_timeout: timeout, ..self }
    }

    /// Sets the timeout without lengthening the wait for an instance.
    pub(crate) fn answer_timeout(self, timeout: Duration) -> Self {
        Self { timeout, wait_timeout: self.wait_timeout.min(timeout), ..self }
    }

    /// Sets how long a proxied answer, a WebSocket or a TCP connection may be silent. Default: one hour.
    #[must_use]
    #[doc(hidden)]
    pub fn idle_timeout(self, idle_timeout: Duration) -> Self {
        Self { idle_timeout, ..self }
    }

    /// States that it is harmless if a call is handled twice. A call whose instance is lost then goes to another one.
    #[must_use]
    pub fn idempotent(self) -> Self {
        Self { is_idempotent: true, ..self }
    }

    /// Sends `request` as JSON, and decodes the answer. An instance that speaks HTTP gets `POST /`. Dropping the future
    /// stops waiting; the call may still be handled.
    ///
    /// # Errors
    /// [`DeploymentCallError`](crate::DeploymentCallError), which says whether the call may have been handled. An HTTP
    /// status other than 2xx is an error of the worker.
    pub async fn call<R: DeserializeOwned>(&self, request: &(impl Serialize + Sync + ?Sized)) -> Result<R, Error> {
        tiebeam_world::consume_budget().await;
        let body = serde_json::to_vec(request).map_err(|error| Error::Invalid {
            service: self.route.service.clone(),
            reason: format!("it can't be written as JSON: {error}"),
        })?;
        let (instance, answer) = self.call_instance(body.into()).await?;
        let failure = |error| Failure::Worker(format!("its answer can't be decoded: {error}"));
        serde_json::from_slice(&answer).map_err(|error| self.error(&instance, failure(error)))
    }

    /// Sends any bytes, and returns those of the answer. For programs that read lines or frames.
    ///
    /// # Errors
    /// As for [`DeploymentClient::call`].
    pub async fn call_bytes(&self, request: Bytes) -> Result<Bytes, Error> {
        Ok(self.call_instance(request).await?.1)
    }

    /// Sends an HTTP request, whose address is only a path and a query. A response with any status is a response.
    /// Requests with an idempotent method or the header `Idempotency-Key` are [idempotent](Self::idempotent).
    ///
    /// # Errors
    /// As for [`DeploymentClient::call`].
    pub async fn request(&self, request: http::Request<Bytes>) -> Result<http::Response<Bytes>, Error> {
        let is_idempotent = request.method().is_idempotent() || request.headers().contains_key("idempotency-key");
        let client = Self { is_idempotent: self.is_idempotent || is_idempotent, ..self.clone() };
        Ok(client.send(request.into()).await?.1.into())
    }

    /// Waits until the deployment has a healthy instance, and wakes it if it is scaled to zero. For callers that send
    /// their own messages to deployed actors.
    ///
    /// # Errors
    /// `Unknown` or `NoInstance`.
    pub async fn wait_for_instance(&self) -> Result<(), Error> {
        tiebeam_world::consume_budget().await;
        if self.route.balancer.choose(b"").is_ok() {
            return Ok(());
        }
        self.wait(tiebeam_world::now() + self.wait_timeout, None).await
    }

    async fn call_instance(&self, body: Bytes) -> Result<(Instance, Bytes), Error> {
        match self.send(Request::call(body)).await? {
            (instance, Response { status: 200..300, body, .. }) => Ok((instance, body)),
            (instance, Response { status, body, .. }) => {
                let quote = String::from_utf8_lossy(&body[..body.len().min(QUOTE_BYTES_MAX)]);
                Err(self.error(&instance, Failure::Worker(format!("status {status}: {}", quote.trim()))))
            }
        }
    }

    fn send(&self, request: Request) -> BoxFuture<'_, Result<(Instance, Response), Error>> {
        let began = tiebeam_world::now();
        let answer = async move {
            tiebeam_world::consume_budget().await;
            self.check_size(&request)?;
            let mut attempts = Attempts::new(self);
            loop {
                let attempt = attempts.begin().await?;
                let reply = self.route.transport.send(&attempt.instance, request.clone(), attempts.deadline).await;
                match reply {
                    Ok(response) => return Ok((attempt.succeed(), response)),
                    Err(failure) => attempts.fail(attempt, failure)?,
                }
            }
        };
        Box::pin(answer.inspect(move |result: &Result<(Instance, Response), Error>| {
            self.route.traffic.record(began, result.as_ref().map(|(_, response)| response.status));
        }))
    }

    /// Waits until an instance can be selected. `reason` says why the last one didn't take the call.
    async fn wait(&self, deadline: Instant, mut reason: Option<String>) -> Result<(), Error> {
        tokio::select! {
            biased;
            () = tiebeam_world::sleep_until(deadline) => {}
            () = self.route.instance_appears() => return Ok(()),
            error = self.route.keep_waking(&mut reason) => return Err(error),
        }
        let service = self.route.service.clone();
        let reason = reason.unwrap_or_else(|| format!("none became healthy within {:?}", self.wait_timeout));
        Err(Error::NoInstance { reason: format!("{reason}; hint: tiebeam deploy status {service}"), service })
    }

    fn check_size(&self, request: &Request) -> Result<(), Error> {
        let sizes = [("body", request.body.len(), BODY_BYTES_MAX), ("head", request.head_bytes(), HEAD_BYTES_MAX)];
        match sizes.into_iter().find(|(_, size, limit)| size > limit) {
            Some((part, _, limit)) => Err(Error::TooLarge { service: self.route.service.clone(), part, limit }),
            None => Ok(()),
        }
    }

    pub(crate) fn error(&self, target: &Instance, failure: Failure) -> Error {
        let service = self.route.service.clone();
        let instance = target.id.clone();
        let node = target.node;
        match failure {
            Failure::Busy(reason) | Failure::Unreachable(reason) => Error::NoInstance { service, reason },
            Failure::Lost(reason) => Error::Lost { service, instance, node, reason },
            Failure::Timeout => Error::Timeout { service, instance, node, timeout: self.timeout },
            Failure::Invalid(reason) => Error::Invalid { service, reason },
            Failure::Worker(reason) => Error::Worker { service, instance, node, reason },
        }
    }
}

impl fmt::Debug for DeploymentClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "DeploymentClient({:?})", self.route.service)
    }
}
