//! The Kubernetes operator of Tiebeam. `docs/operations/kubernetes.md` is its manual.
//!
//! - [`resource`] has the custom resources.
//! - [`cluster`] runs the nodes of a `TiebeamCluster` and its pools.
//! - [`declared`] keeps topics, workflows, users and backups as their resources declare them.
//! - [`election`] lets one operator work at a time.
//!
//! The operator keeps nothing in memory that it can't read again, so it may be killed at any moment.

mod cluster;
mod connections;
mod context;
mod controller;
mod declared;
mod election;
mod error;
mod installations;
mod json;
mod metrics;
mod platform;
mod resource;
mod secret;
mod stall;

use std::io::Write as _;
use std::net::SocketAddr;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use clap::{Args, Parser};
use tiebeam_world::error_chain;
use tokio::signal::unix::{SignalKind, signal};
use tracing_subscriber::EnvFilter;

use crate::context::Context;
use crate::election::Election;
use crate::metrics::Metrics;
use crate::platform::Platform;

const METRICS_PORT: u16 = 8080;

/// Runs Tiebeam clusters on Kubernetes.
#[derive(Parser)]
#[command(version)]
enum Command {
    /// Keep the clusters, pools, topics, workflows, users and backups as their resources declare them
    Run(Options),
    /// Print the definitions of the custom resources
    Crds,
}

#[derive(Args)]
struct Options {
    /// Watch all namespaces instead of the operator's own
    #[arg(long)]
    all_namespaces: bool,
    /// The address of /metrics and /healthz. Default: port 8080 of all addresses
    #[arg(long)]
    listen: Option<SocketAddr>,
    /// Listen at IPv6 addresses, in all pods. Default: if the Service of Kubernetes' API has one
    #[arg(long)]
    ipv6: bool,
    /// Leave the user and the group of pods to Kubernetes
    #[arg(long)]
    platform_assigns_users: bool,
    /// The name of the operator's pod, for the election of a leader
    #[arg(long, env = "POD_NAME")]
    pod: String,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let filter = std::env::var("TIEBEAM_TRACE").unwrap_or_else(|_| "warn,tiebeam_operator=info".to_owned());
    let logger = tracing_subscriber::fmt().with_env_filter(EnvFilter::new(filter));
    logger.with_ansi(false).with_writer(std::io::stderr).init();
    let ended = match Command::parse() {
        Command::Run(options) => Box::pin(run(options)).await,
        Command::Crds => writeln!(std::io::stdout(), "{:#}", resource::definitions()).map_err(FatalError::Output),
    };
    ended.inspect_err(|error| tracing::error!("{error}")).map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
}

/// Why the operator ends with a failure.
#[derive(Debug, thiserror::Error)]
enum FatalError {
    #[error("SIGTERM can't be handled: {0}")]
    Signal(std::io::Error),
    #[error("Kubernetes can't be found: {}", error_chain(.error))]
    Config { error: Box<kube::config::InferConfigError> },
    #[error("Kubernetes can't be used: {}", error_chain(.error))]
    Client { error: Box<kube::Error> },
    #[error("address {address} can't be used: {error}")]
    Listen { address: SocketAddr, error: std::io::Error },
    #[error("{0} are no longer reconciled")]
    Stalled(&'static str),
    #[error("this operator no longer leads, or can't confirm that it does")]
    Deposed,
    #[error("Kubernetes doesn't answer")]
    ResignTimedOut,
    #[error(transparent)]
    Resign(error::Error),
    #[error(transparent)]
    Output(std::io::Error),
}

async fn run(Options { all_namespaces, listen, ipv6, platform_assigns_users, pod }: Options) -> Result<(), FatalError> {
    let platform = Platform { is_ipv6: ipv6 || platform::detect_ipv6(), assigns_users: platform_assigns_users };
    let listen = listen.unwrap_or_else(|| platform.any_address(METRICS_PORT));
    let mut terminate = signal(SignalKind::terminate()).map_err(FatalError::Signal)?;
    let mut config = kube::Config::infer().await.map_err(|error| FatalError::Config { error: Box::new(error) })?;
    // The client would repeat an eviction that a disruption budget refuses for minutes. Reconciliations are repeated
    // anyway.
    config.default_retry = false;
    let client = kube::Client::try_from(config);
    let client = client.map_err(|error| FatalError::Client { error: Box::new(error) })?;
    let listener = tokio::net::TcpListener::bind(listen).await;
    let listener = listener.map_err(|error| FatalError::Listen { address: listen, error })?;
    let metrics = Arc::new(Metrics::new());
    let _server = tiebeam_world::spawn("operator.metrics", Arc::clone(&metrics).serve(listener)).into_guard();

    let election = Election::new(client.clone(), pod.clone());
    let confirmed = tokio::select! {
        confirmed = election.win() => confirmed,
        _ = terminate.recv() => return Ok(()),
    };
    tracing::info!(pod, "this operator leads");
    metrics.is_leader.store(true, Ordering::Relaxed);
    let namespace = (!all_namespaces).then(|| client.default_namespace().to_owned());
    let context = Arc::new(Context::new(client, namespace, &pod, metrics, platform));
    // Dropping the controllers cancels their reconciliations.
    tokio::select! {
        () = cluster::run(&context) => return Err(FatalError::Stalled("clusters")),
        () = declared::run(&context) => return Err(FatalError::Stalled("declared objects")),
        () = election.lost(confirmed) => return Err(FatalError::Deposed),
        _ = terminate.recv() => {}
    }
    let resigned = tiebeam_world::timeout(Duration::from_secs(5), election.resign()).await;
    resigned.map_err(|_| FatalError::ResignTimedOut)?.map_err(FatalError::Resign)
}
