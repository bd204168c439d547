//! The `tiebeam` command without the integrations: run a node, start a local cluster, operate clusters.
//!
//! The integrations are features of `tiebeam-node` that need large libraries: backups, Docker, graph databases, ONNX,
//! RabbitMQ, schemas and WebAssembly. The package `tiebeam-cli` enables them all and calls [`main`]. This package's own
//! binary, `tiebeam-lite`, compiles much sooner and serves the demo.

mod access;
mod dev;
mod help;
mod join;
mod node;
mod proxy;
mod remote;
mod spellings;
mod start;
mod storage;

use std::io::Write;
use std::process::ExitCode;

use anyhow::Result;
use clap::error::ErrorKind;
use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use tiebeam_commands::exit::{FAILED, print_error};
use tiebeam_commands::global::GlobalArgs;
use tiebeam_commands::{
    actor, alerts, application, audit, backup, bench, bridge, ca, cache, certificate, chaos, cluster, config, context,
    deploy, durable, events, http, kv, logs, metrics, model, new, pipeline, qa, resource, rights, route, schedule,
    schema, secret, service, shared_data, status, task, topic, upgrade, version, workflow,
};
use tiebeam_node::StartError;

use self::remote::ConnectionArgs;
use self::storage::StorageCommand;

/// A node allocates for each message, entry and frame; with this allocator a write costs a sixth less CPU.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Lets the allocator return free memory to the system in small pieces. By default it returns only whole huge pages,
/// and so keeps nearly all that hibernating replicas have freed.
fn return_freed_memory() {
    const SPLIT_HUGE_PAGES: std::ffi::c_long = 1;
    mimalloc::option_set(mimalloc::sys::mi_option_allow_thp, SPLIT_HUGE_PAGES);
}

/// A clustered runtime with the semantics of Erlang/OTP: one binary, no database beside it.
#[derive(Debug, Parser)]
#[command(name = "tiebeam", version = env!("TIEBEAM_VERSION"), after_help = "Example: tiebeam dev --cores 3 --edges 2")]
struct Cli {
    #[command(flatten)]
    _global: GlobalArgs,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Start, run, join, check and drain a node.
    #[command(subcommand)]
    Node(node::NodeCommand),
    /// Start a local cluster as child processes, until Ctrl-C; its data stays. Stop, kill and start its nodes
    /// meanwhile.
    #[command(after_help = "Example: tiebeam dev --cores 3 --edges 2 --dir .tiebeam/dev")]
    Dev(dev::DevArgs),
    /// Stream 336,776 real flights through five nodes, kill some meanwhile, and check every result.
    #[command(after_help = "Example: CHAOS_SEED=7 DEMO_EXIT=1 tiebeam demo")]
    #[cfg(feature = "demo")]
    Demo(tiebeam_demo::Args),
    /// Make certificates.
    #[command(subcommand)]
    Ca(ca::CaCommand),
    /// Make tokens with which people and programs on other machines sign in.
    #[command(subcommand)]
    Access(access::AccessCommand),
    /// List, suspend, trace and kill the actors of the nodes.
    Actor(actor::ActorArgs),
    /// Print the alerts of all nodes, and change their rules.
    #[command(after_help = "Example: tiebeam alerts")]
    Alerts(alerts::AlertsArgs),
    /// Find what is wrong with workflow definitions in Amazon States Language before they run.
    #[command(after_help = "Example: tiebeam audit --strict order.asl.json")]
    Audit(audit::Args),
    /// Back up keys, topics and workflows, and restore them.
    Backup(backup::BackupArgs),
    /// Measure the rates and latencies of keys, topics or workflows of the running cluster.
    Bench(bench::BenchArgs),
    /// List and invalidate the caches that programs keep on the nodes.
    Cache(cache::CacheArgs),
    /// Read and change the counters, sets and maps that all nodes share.
    SharedData(shared_data::SharedDataArgs),
    /// Inject faults into the running cluster, to check that its work continues.
    Chaos(chaos::ChaosArgs),
    /// Show the members and Raft groups of the cluster, and add, replace and remove nodes.
    Cluster(cluster::ClusterArgs),
    /// Print a script that lets a shell complete commands and options.
    #[command(after_help = "Example: tiebeam completions bash > /etc/bash_completion.d/tiebeam")]
    Completions {
        /// The shell that will load the script, which goes to standard output.
        shell: clap_complete::Shell,
    },
    /// Read and change the cluster's settings.
    Config(config::ConfigArgs),
    /// Store the addresses and credentials of clusters, and choose the one that commands ask.
    Context(context::ContextArgs),
    /// Write a small application with a test, in Python or Rust.
    #[command(after_help = "Example: tiebeam new shop --language rust")]
    New(new::NewArgs),
    /// Register, check and delete the schemas of records.
    Schema(schema::SchemaArgs),
    /// Run actors, programs and containers as services on the cluster's nodes.
    Deploy(deploy::DeployArgs),
    /// Return a deployment to an earlier version, and wait until it runs. Short for tiebeam deploy roll-back.
    #[command(after_help = "Example: tiebeam rollback resize", alias = "roll-back")]
    Rollback(deploy::RollBackArgs),
    /// Print the cluster's nodes, deployments and problems, or one deployment. For an exit status, use tiebeam qa.
    #[command(after_help = "Example: tiebeam status")]
    Status(status::StatusArgs),
    /// Store, list and delete the secrets that deployments and other resources name.
    #[command(alias = "secrets")]
    Secret(secret::SecretArgs),
    /// Print what has happened in the cluster, and record events of your own.
    #[command(after_help = "Example: tiebeam events --since 03:00 --until 03:15 --kind node,leader,actor")]
    Events(events::EventsArgs),
    /// Read and change the cluster's keys.
    Kv(kv::KvArgs),
    /// Print the recent log lines of all nodes, and change their log filters.
    #[command(after_help = "Example: tiebeam logs --level warn --since 15m --follow")]
    Logs(logs::LogsArgs),
    /// List the metrics of the cluster, or print recent values of one, combined over the nodes. Standard error names
    /// the nodes that didn't answer.
    #[command(after_help = "Example: tiebeam metrics tiebeam_log_commit_seconds --percentile 99 --by node --since 15m")]
    Metrics(metrics::MetricsArgs),
    /// See the pipelines that run on a node.
    Pipeline(pipeline::PipelineArgs),
    /// Serve a node's dashboard and all commands on this machine, as an administrator with a certificate.
    #[command(after_help = "Example: tiebeam proxy --to 10.0.0.1:4400 --dir ca --name ada")]
    Proxy(proxy::Args),
    /// Run the health check of the cluster, and say what to do. The exit status is 1 if a problem is critical, or if
    /// something is unknown.
    #[command(after_help = "Example: tiebeam qa --section topics --verbose")]
    Qa(qa::QaArgs),
    #[command(flatten)]
    Rights(rights::RightsCommands),
    /// Check the files of an application, and make the cluster match them.
    #[command(after_help = "Example: tiebeam apply shop --var-file production.toml")]
    Apply(application::ApplyArgs),
    /// Show what apply would change. The exit status is 4 if the cluster differs from the files.
    #[command(after_help = "Example: tiebeam diff shop --prune")]
    Diff(application::DiffArgs),
    /// Write the cluster's resources as files that apply takes.
    #[command(after_help = "Example: tiebeam export shop --application shop")]
    Export(application::ExportArgs),
    /// List deployments, routes, schedules and all other declared resources with their authors.
    Resource(resource::ResourceArgs),
    /// Send records and events to topics, workflows, services and webhooks by stored rules.
    Route(route::RouteArgs),
    /// Copy records between topics and RabbitMQ, other Kafka brokers or a graph database.
    Bridge(bridge::BridgeArgs),
    /// Add, load and call models for embeddings, classification and chat.
    Model(model::ModelArgs),
    /// Call, show and delete durable actors.
    Durable(durable::DurableArgs),
    /// Start workflows by cron expressions and at intervals.
    Schedule(schedule::ScheduleArgs),
    /// See the cluster's services, and register some of your own.
    Service(service::ServiceArgs),
    /// List and renew the certificates that the cluster obtains for the hosts of deployments.
    Certificate(certificate::CertificateArgs),
    /// Inspect the data of a stopped node, or set it aside.
    #[command(subcommand)]
    Storage(StorageCommand),
    /// Run the engines for the tests of a program in another language. Its SDK starts this.
    #[command(after_help = "Example: tiebeam test-kit")]
    TestKit,
    /// List and cancel the background tasks of programs.
    Task(task::TaskArgs),
    #[command(flatten)]
    Topics(topic::TopicCommands),
    /// Show and raise the cluster's version during an upgrade.
    Upgrade(upgrade::UpgradeArgs),
    /// Print the version of this command. Those of the nodes are in tiebeam cluster members.
    #[command(after_help = "Example: tiebeam version")]
    Version(version::VersionArgs),
    #[command(flatten)]
    Workflows(workflow::WorkflowCommands),
}

impl Command {
    /// Whether the command sends requests to a running node, and so can be used with `--to`.
    const fn asks_node(&self) -> bool {
        match self {
            Self::Node(command) => command.asks_node(),
            #[cfg(feature = "demo")]
            Self::Demo(_) => false,
            Self::Dev(_) | Self::Ca(_) | Self::Completions { .. } => false,
            Self::Context(_) | Self::New(_) | Self::TestKit | Self::Version(_) => false,
            Self::Audit(args) => args.asks_node(),
            Self::Proxy(_) | Self::Storage(_) | Self::Access(_) => false,
            Self::Cluster(args) => args.asks_node(),
            _ => true,
        }
    }
}

/// Runs the command that the arguments of the process name, and returns its exit status.
pub fn main() -> ExitCode {
    return_freed_memory();
    tiebeam_node::collect_metrics();

    let mut root = help::grouped(root_command());
    let matches = root.get_matches_mut();
    if let Some(option) = GlobalArgs::unused(&root, &matches) {
        root.error(ErrorKind::ArgumentConflict, format!("this command has no option --{option}")).exit();
    }
    let Cli { command, .. } = Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());

    let connection = ConnectionArgs::read(&matches);
    if let Some(reason) = connection.conflict(command.asks_node()) {
        root.error(ErrorKind::ArgumentConflict, reason).exit();
    }
    let connection = if command.asks_node() { connection.or_current_context() } else { Ok(connection) };

    let result = match connection.and_then(ConnectionArgs::apply) {
        Ok(()) => run(command),
        Err(error) => http::exit_code(Err(error)),
    };

    match result {
        Ok(code) => code,
        Err(error) if is_broken_pipe(&error) => ExitCode::SUCCESS,
        Err(error) => {
            print_error(&error, error.downcast_ref::<StartError>().and_then(StartError::hint));
            ExitCode::from(FAILED)
        }
    }
}

/// Returns all commands, with the options and spellings that they have in common.
fn root_command() -> clap::Command {
    spellings::add_to(ConnectionArgs::add_to(Cli::command()))
}

/// Returns whether a command ended because the reader of its output did, as `head` does after some lines.
fn is_broken_pipe(error: &anyhow::Error) -> bool {
    error.downcast_ref::<std::io::Error>().is_some_and(|error| error.kind() == std::io::ErrorKind::BrokenPipe)
}

fn run(command: Command) -> Result<ExitCode> {
    match command {
        Command::Node(command) => return node::run(command),
        Command::Dev(args) => dev::run(&args)?,
        #[cfg(feature = "demo")]
        Command::Demo(args) => {
            let exact = tiebeam_demo::run(&args)?;
            return Ok(if exact { ExitCode::SUCCESS } else { ExitCode::from(FAILED) });
        }
        Command::Access(command) => access::run(&command)?,
        Command::Actor(args) => return actor::run(args),
        Command::Alerts(args) => return alerts::run(args),
        Command::Backup(args) => return backup::run(args),
        Command::Bench(args) => return bench::run(args),
        Command::Cache(args) => return cache::run(args),
        Command::SharedData(args) => return shared_data::run(args),
        Command::Chaos(args) => return chaos::run(args),
        Command::Qa(args) => return qa::run(args),
        Command::Audit(args) => return audit::run(&args),
        Command::Cluster(args) => return cluster::run(args),
        Command::Completions { shell } => {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut root_command(), "tiebeam", &mut script);

            std::io::stdout().write_all(&script)?;
        }
        Command::Config(args) => return config::run(args),
        Command::Context(args) => context::run(args)?,
        Command::New(args) => new::run(&args)?,
        Command::Schema(args) => return schema::run(args),
        Command::Deploy(args) => return deploy::run(args),
        Command::Rollback(args) => return deploy::roll_back(args),
        Command::Status(args) => return status::run(args),
        Command::Secret(args) => return secret::run(args),
        Command::Version(args) => version::run(&args, env!("TIEBEAM_VERSION"))?,
        Command::Events(args) => return events::run(args),
        Command::Kv(args) => return kv::run(args),
        Command::Logs(args) => return logs::run(args),
        Command::Task(args) => return task::run(args),
        Command::TestKit => tiebeam_sdk_host::kit::run()?,
        Command::Metrics(args) => return metrics::run(args),
        Command::Proxy(args) => proxy::run(&args)?,
        Command::Pipeline(args) => return pipeline::run(args),
        Command::Rights(command) => return rights::run(command),
        Command::Route(args) => return route::run(args),
        Command::Apply(args) => return application::apply(args),
        Command::Diff(args) => return application::diff(args),
        Command::Export(args) => return application::export(args),
        Command::Resource(args) => return resource::run(args),
        Command::Bridge(args) => return bridge::run(args),
        Command::Model(args) => return model::run(args),
        Command::Durable(args) => return durable::run(args),
        Command::Schedule(args) => return schedule::run(args),
        Command::Service(args) => return service::run(args),
        Command::Certificate(args) => return certificate::run(args),
        Command::Topics(command) => return topic::run(command),
        Command::Upgrade(args) => return upgrade::run(args),
        Command::Workflows(command) => return workflow::run(command),
        Command::Ca(command) => ca::run(command)?,
        Command::Storage(command) => storage::run(&command)?,
    }

    Ok(ExitCode::SUCCESS)
}
