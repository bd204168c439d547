//! The engine that passes requests to a program with OpenAI's API, which runs behind a port.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, TcpListener};
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, Shared};
use futures::{FutureExt as _, StreamExt as _, stream};
use http::{StatusCode, header};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Incoming;
use serde_json::Value;
use serde_json::value::{RawValue, to_raw_value};
use tiebeam_actor::{Addr, ExitReason, System};
use tiebeam_api::deployment::TimeSpan;
use tiebeam_api::model::{ModelSpec, ServerSpec};
use tiebeam_http::HttpClient;
use tiebeam_models::request::{Endpoint, Request};
use tiebeam_models::{ModelError, ModelErrorKind};
use tiebeam_ports::{Port, PortConfig, PortObserver};
use tiebeam_world::{error_chain, sleep, timeout};
use tokio::sync::mpsc;

use super::{Engine, Part, Prepared};
use crate::queue::Limits;

/// The variables that a server inherits. Others may hold the node's cookie or keys.
const INHERITED: [&str; 9] =
    ["PATH", "HOME", "USER", "LANG", "LC_ALL", "TZ", "TMPDIR", "LD_LIBRARY_PATH", "CUDA_VISIBLE_DEVICES"];

/// The size of an answer that isn't streamed. A larger one fails the request.
const ANSWER_BYTES_MAX: usize = 128 * 1024 * 1024;

/// How often a server that starts is asked whether it is ready.
const START_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A server is killed when this many checks of its health in a row fail or take this long.
const HEALTH_FAILURES_MAX: u32 = 3;
const HEALTH_INTERVAL: Duration = Duration::from_secs(5);

/// How long a server may take to exit after it has broken a connection.
const EXIT_WAIT: Duration = Duration::from_secs(2);

/// Servers close idle connections after 5 s, and a request that meets such a close would fail.
const IDLE_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) struct Server {
    name: String,
    spec: ServerSpec,
    url: String,
    client: HttpClient,
    system: System,
    port: Addr<Port>,
    /// Says how the program has ended.
    exit: Shared<BoxFuture<'static, String>>,
}

pub(crate) struct Work {
    request: Request,
    parts: mpsc::Sender<Result<Part, ModelError>>,
}

/// Why a server hasn't become ready.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StartError {
    #[error("no TCP port is free: {0}")]
    NoPort(std::io::Error),
    #[error("{0}")]
    Spawn(ExitReason),
    #[error("{reason}")]
    Ended { reason: String },
    #[error("its server gave no success at {path} within {timeout}")]
    TimedOut { path: String, timeout: TimeSpan },
}

/// Returns the words of a server's command, except for its port.
pub(crate) fn command(name: &str, spec: &ServerSpec, folder: &Path) -> Vec<String> {
    spec.command.iter().map(|word| substitute(word, name, folder)).collect()
}

/// Returns the variables of a server, except for its port.
pub(crate) fn variables(model: &ModelSpec, folder: &Path) -> BTreeMap<String, String> {
    model.env.iter().map(|(name, value)| (name.clone(), substitute(value, &model.name, folder))).collect()
}

/// Lets a program inherit only the variables that hold no secret.
pub(super) fn without_secrets(config: PortConfig) -> PortConfig {
    let mut config = config.without_inherited_env();
    for name in INHERITED {
        if let Some(value) = std::env::var_os(name) {
            config = config.env(name, value);
        }
    }
    config
}

fn substitute(text: &str, name: &str, folder: &Path) -> String {
    text.replace("${NAME}", name).replace("${FILES}", &folder.to_string_lossy())
}

impl Server {
    /// Starts the program, and waits until it is ready. Dropping the future kills it.
    pub(crate) async fn start(
        system: &System,
        model: &ModelSpec,
        spec: ServerSpec,
        folder: &Path,
    ) -> Result<Self, StartError> {
        let name = model.name.as_str();
        let address = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).and_then(|listener| listener.local_addr());
        let address = address.map_err(StartError::NoPort)?;

        let mut words =
            command(name, &spec, folder).into_iter().map(|word| word.replace("${PORT}", &address.port().to_string()));
        let observer = PortObserver::new();
        let config =
            PortConfig::new(words.next().unwrap_or_default()).args(words).name(format!("server of model {name}"));
        let mut config = without_secrets(config);
        for (name, value) in variables(model, folder) {
            config = config.env(name, value.replace("${PORT}", &address.port().to_string()));
        }

        let port = system.spawn::<Port>(config.observer(observer)).await.map_err(StartError::Spawn)?;
        let exit = system.wait(port.pid()).map(|reason| match reason {
            ExitReason::Normal | ExitReason::NoProc => "its server has ended".to_owned(),
            reason => reason.to_string(),
        });

        let client = HttpClient::for_local_instance(IDLE_TIMEOUT);
        let name = name.to_owned();
        let url = format!("http://{address}");
        let system = system.clone();
        let server = Self { name, spec, url, client, system, port, exit: exit.boxed().shared() };

        let ready = async {
            while !server.is_healthy().await {
                sleep(START_POLL_INTERVAL).await;
            }
        };
        let ServerSpec { health, start_timeout, .. } = &server.spec;
        let failure = tokio::select! {
            reason = server.exit.clone() => Some(StartError::Ended { reason }),
            ready = timeout(start_timeout.duration(), ready) => {
                ready.err().map(|_| StartError::TimedOut { path: health.clone(), timeout: *start_timeout })
            }
        };

        let Some(reason) = failure else { return Ok(server) };
        server.stop().await;
        Err(reason)
    }

    async fn is_healthy(&self) -> bool {
        let Ok(url) = format!("{}{}", self.url, self.spec.health).parse() else { return false };
        let answer = timeout(HEALTH_INTERVAL, self.client.get(url)).await;
        matches!(answer, Ok(Ok(response)) if response.status().is_success())
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.system.exit(self.port.pid(), ExitReason::Kill);
    }
}

impl Engine for Server {
    type Work = Work;

    fn limits(&self) -> Limits {
        let concurrency = self.spec.concurrency as usize;
        Limits { concurrency, batch_size_max: 1, batch_wait: Duration::ZERO, batch_cost: 0, is_preemptible: true }
    }

    fn warm_up(&self) -> Option<(u64, Duration)> {
        None
    }

    fn prepare(&self, request: Request) -> BoxFuture<'static, Result<Prepared<Work>, ModelError>> {
        let prepared = name_model(&self.name, request).map(|(request, cost)| {
            let (parts, mut receiver) = mpsc::channel(64);
            let answer = stream::poll_fn(move |context| receiver.poll_recv(context)).boxed();
            Prepared { work: Work { request, parts }, costs: vec![cost], answer }
        });
        std::future::ready(prepared).boxed()
    }

    fn run(&self, batch: Vec<(Arc<Work>, Range<usize>)>) -> BoxFuture<'static, Result<(), ModelError>> {
        let client = self.client.clone();
        let url = self.url.clone();

        Box::pin(async move {
            for (work, _) in batch {
                // The connection closes with this future, at which the server stops computing.
                let forwarded = tokio::select! {
                    biased;
                    forwarded = forward(&client, &url, &work) => forwarded,
                    () = work.parts.closed() => return Err(ModelErrorKind::Timeout.because("the caller has gone")),
                };

                if forwarded.as_ref().is_err_and(|error| error.kind() == ModelErrorKind::Engine) {
                    // The server may be ending, and must get no further request until that is known.
                    sleep(EXIT_WAIT).await;
                }
                forwarded??;
            }
            Ok(())
        })
    }

    fn ended(&self) -> BoxFuture<'_, String> {
        let hangs = async {
            let mut failures = 0;
            while failures < HEALTH_FAILURES_MAX {
                sleep(HEALTH_INTERVAL).await;
                failures = if self.is_healthy().await { 0 } else { failures + 1 };
                if failures > 0 {
                    tracing::debug!(model = %self.name, failures, "server has failed a check of its health");
                }
            }
            format!("its server has failed {HEALTH_FAILURES_MAX} checks at {}", self.spec.health)
        };
        futures::future::select(self.exit.clone(), hangs.boxed()).map(|first| first.factor_first().0).boxed()
    }

    fn stop(&self) -> BoxFuture<'_, ()> {
        self.port.stop(ExitReason::Normal).map(drop).boxed()
    }
}

/// Sets the request's member `model`, which may be missing or name the model whose fallback this is. Returns its cost.
fn name_model(name: &str, request: Request) -> Result<(Request, u32), ModelError> {
    let invalid = |error| ModelErrorKind::Invalid.because(format!("the request is not valid: {error}"));
    // The members stay as they are: the order of the properties in a schema decides that of the answer.
    let mut members: BTreeMap<String, &RawValue> = serde_json::from_slice(&request.body).map_err(invalid)?;
    let limit = ["max_completion_tokens", "max_tokens", "max_output_tokens"]
        .iter()
        .find_map(|name| members.get(*name)?.get().parse().ok());
    // Most answers end long before their limit.
    let cost = match request.endpoint {
        Endpoint::Chat | Endpoint::Completions | Endpoint::Responses => 16 + limit.unwrap_or(u32::MAX).min(240),
        Endpoint::Embeddings | Endpoint::Classify => 16 + request.body.len() as u32 / 4,
    };

    let name = to_raw_value(name).map_err(invalid)?;
    members.insert("model".to_owned(), &name);
    Ok((Request { body: serde_json::to_vec(&members).map_err(invalid)?.into(), ..request }, cost))
}

/// The outer error is one of the connection, and the inner one is the server's answer.
async fn forward(client: &HttpClient, url: &str, work: &Work) -> Result<Result<(), ModelError>, ModelError> {
    let Request { endpoint, body, .. } = &work.request;
    let mut response = post(client, format!("{url}{}", endpoint.path()), body.clone()).await?;
    let has_no_route = matches!(response.status(), StatusCode::NOT_FOUND | StatusCode::METHOD_NOT_ALLOWED);
    if has_no_route && *endpoint == Endpoint::Classify {
        // OpenAI has no classifiers, so servers differ. This is vLLM's route.
        response = post(client, format!("{url}/classify"), body.clone()).await?;
    }

    let (head, mut body) = response.into_parts();
    let mut last = Bytes::new();
    if work.request.is_stream && head.status.is_success() {
        while let Some(frame) = body.frame().await {
            let data = frame.map_err(|error| failed(&error))?.into_data().unwrap_or_default();
            drop(work.parts.send(Ok(Part::More(data))).await);
        }
    } else {
        last = Limited::new(body, ANSWER_BYTES_MAX).collect().await.map_err(|error| failed(&*error))?.to_bytes();
    }

    if !head.status.is_success() {
        return Ok(Err(refusal(head.status, &last)));
    }
    drop(work.parts.send(Ok(Part::Last(last))).await);
    Ok(Ok(()))
}

async fn post(client: &HttpClient, url: String, body: Bytes) -> Result<http::Response<Incoming>, ModelError> {
    let request = http::Request::post(url).header(header::CONTENT_TYPE, "application/json").body(Full::new(body));
    match client.request(request.map_err(|error| failed(&error))?).await {
        Err(error) if error.is_connect() => Err(ModelErrorKind::Unavailable.because(error)),
        response => response.map_err(|error| failed(&error)),
    }
}

fn failed(error: &dyn std::error::Error) -> ModelError {
    ModelErrorKind::Engine.because(format!("its server has failed: {}", error_chain(error)))
}

fn refusal(status: StatusCode, body: &[u8]) -> ModelError {
    let json: Value = serde_json::from_slice(body).unwrap_or_default();
    let message = [&json["error"]["message"], &json["error"], &json["message"]].into_iter().find_map(Value::as_str);
    let message: String = message.unwrap_or(&String::from_utf8_lossy(body)).chars().take(1_000).collect();
    let kind = match status.as_u16() {
        429 | 503 => ModelErrorKind::Overloaded,
        501 => ModelErrorKind::Invalid,
        _ if status.is_client_error() => ModelErrorKind::Invalid,
        _ => ModelErrorKind::Engine,
    };

    // Some servers have no member `error`, and some repeat the status as a number in `code`.
    let object = json.get("error").unwrap_or(&json);
    let text = |name: &str| object[name].as_str().map(|text| text.chars().take(200).collect::<String>());
    kind.because(format!("its server answered {status}: {message}")).with_details(text("code"), text("param"))
}
