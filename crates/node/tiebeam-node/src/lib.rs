//! Builds a running node from a configuration, under one supervision tree.
//!
//! ```text
//! start: check configuration and certificate ─▶ claim the directory ─▶ open storage ─▶ join the cluster
//!     ─▶ open the replicas of the subsystems ─▶ start the tree
//! ```
//!
//! Certificate, cookies and revocations can change while the node runs: by [`Node::reload_config`], at
//! SIGHUP, and because the node watches the certificate's files.
//!
//! [`Node::builder`] starts a node with a program's own [`Application`]s:
//!
//! ```no_run
//! # let shop = tiebeam_node::WorkflowApp::new("shop", |_, _, input| async { Ok(input) });
//! tiebeam_node::Node::builder().app(shop).run();
//! ```
//!
//! All checks happen before anything runs, so a node never starts partially. Errors are typed, and name the key, file
//! or address that causes them.
//!
//! Without features this is a node of a cluster of actors, with keys. `durable` adds topics, events, durable actors and
//! workflows, and the default feature `node` adds all other subsystems. Files named `durable.rs` and `whole.rs` hold
//! what each adds.

// The files by purpose. Those in a later line build on those in earlier lines:
//
// - `config`, `data_dir`, `error`, `process`, `telemetry`: what a node reads at its start, and the process in which it
//   runs
// - `handle`, `app`, `workflow_app`: applications, and what they use
// - `subsystems`: the list of subsystems, with their replicas and children
// - `admin_backend`, `certificates`, `probes`, `chaos` and others, then `foundation`: what every node runs
// - `node`: starts and stops all of that
// - `embedded`, `launch`, `hangup`, `program`, `builder`: how programs start and reload a node
// - `deprecated`: how released programs do that

// The code that macros generate in tests names the public crate, which has the same items.
#[cfg(test)]
extern crate self as tiebeam;

mod absent_metrics;
mod admin_backend;
mod app;
mod ballast;
mod builder;
mod certificates;
mod chaos;
#[cfg(feature = "durable")]
mod client;
mod config;
mod confined;
pub mod data_dir;
#[doc(hidden)]
pub mod deprecated;
mod discovery;
mod early_copy;
mod embedded;
mod error;
mod first_epoch_file;
mod foundation;
mod founding_files;
mod handle;
mod hangup;
mod health_cache;
mod health_reporter;
mod hosted;
mod https;
mod issuer;
mod join_tokens;
mod known_cores;
mod launch;
pub mod local;
mod location;
mod log_files;
mod lost_cores;
mod memory_guard;
#[cfg(all(feature = "durable", any(test, not(feature = "node"))))]
mod missing_bindings;
mod node;
mod node_ctx;
mod own_keys;
pub mod pipelines;
mod probes;
mod problems;
mod process;
mod program;
mod program_metrics;
mod repair;
#[cfg(feature = "durable")]
mod replica_sets;
mod retry;
mod subsystems;
mod systemd;
pub mod tasks;
pub mod telemetry;
mod temporary_dir;
mod test_cluster;
mod tier;
mod tier_file;
#[cfg(feature = "durable")]
pub mod topics;
#[cfg(feature = "durable")]
mod workflow_app;

pub use app::{AppError, Application};
pub use builder::NodeBuilder;
#[cfg(feature = "durable")]
pub use client::Client;
pub use config::{
    AccessSection, ChaosSection, Config, ConfigError, HttpsSection, JoinSection, ListenSection, MetricsSection,
    NAME_BYTES_MAX, NodeSection, OtlpHeadersSection, StorageSection, TlsSection, TracesSection,
};
#[cfg(feature = "node")]
pub use config::{BackupSection, KafkaSection, ModelsSection, ServicesSection};
#[cfg(feature = "durable")]
pub use config::{TasksSection, TopicsSection};
pub use data_dir::DataDirError;
pub use deprecated::ClusterSection;
#[doc(hidden)]
#[expect(deprecated, reason = "released programs use them")]
pub use deprecated::{EmbeddedError, Program};
pub use error::{ConnectError, ReloadError, StartError};
pub use founding_files::permit_founding;
pub use handle::Handle;
#[doc(hidden)]
pub use join_tokens::FIRST_ASSIGNED_ID;
#[doc(hidden)]
pub use node::Simulated;
pub use node::{Node, start_with_config};
pub use node_ctx::NodeCtx;
pub use process::disable_huge_pages;
pub use program::ProgramError;
pub use program_metrics::collect_metrics;
pub use telemetry::section::{LogFormat, LogSection};
pub use test_cluster::TestCluster;
pub use tiebeam_telemetry::alerts;
#[cfg(feature = "durable")]
pub use tiebeam_workflow_host::api_counts;
#[cfg(feature = "durable")]
pub use workflow_app::WorkflowApp;

#[doc(no_inline)]
pub use bytes::Bytes;
#[doc(no_inline)]
pub use futures::future::BoxFuture;
pub use https::HttpsError;
pub use metrics;
pub use tiebeam_actor as actor;
pub use tiebeam_admin::{AccessRole, AdminClient, AnswerBody, Proxy, ProxyError, signing_token_entry, token_entry};
pub use tiebeam_cache as cache;
pub use tiebeam_cluster as cluster;
#[cfg(feature = "durable")]
pub use tiebeam_durable as durable;
#[cfg(feature = "durable")]
pub use tiebeam_durable_host::token::ActorToken;
#[cfg(feature = "durable")]
pub use tiebeam_event_store as events;
#[cfg(feature = "node")]
pub use tiebeam_gateway as gateway;
pub use tiebeam_guard as guard;
pub use tiebeam_kv as kv;
pub use tiebeam_layout as layout;
pub use tiebeam_log as log;
pub use tiebeam_net::{AdminConnector, AdminConnectorError, Cookie, Credentials, Identity, ca, input, join};
#[doc(hidden)]
#[expect(deprecated, reason = "programs may use the former names")]
pub use tiebeam_net::{Entrance, EntranceError};
pub use tiebeam_pipeline as pipeline;
pub use tiebeam_resources as resources;
#[cfg(feature = "node")]
pub use tiebeam_scheduler as schedule;
pub use tiebeam_shared_data as shared_data;
pub use tiebeam_storage as storage;
#[doc(hidden)]
pub use tiebeam_subsystem::Section;
#[cfg(feature = "durable")]
pub use tiebeam_topic_host::{Catalog, CreateTopicError, DirectoryError, TopicAccess};
#[cfg(feature = "durable")]
pub use tiebeam_topics::consumer::{BoxProcessor, ConsumerSpec};
pub use tiebeam_wire as wire;
#[cfg(feature = "durable")]
pub use tiebeam_workflow as workflow;
pub use tiebeam_world as world;
#[doc(no_inline)]
pub use toml;

// The examples for contributors use inner crates, which `tiebeam` doesn't export.
#[cfg(all(doctest, feature = "node"))]
#[doc = include_str!(concat!(env!("CARGO_WORKSPACE_DIR"), "docs/CONTRIBUTING.md"))]
mod contributing {}
