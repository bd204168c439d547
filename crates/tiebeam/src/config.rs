//! Certificates and secrets, the errors of a configuration, and clusters on one machine.
//!
//! A node reads its configuration from a file, and a program can set single keys:
//!
//! ```no_run
//! # async fn example() -> tiebeam::Result<()> {
//! let node = tiebeam::Node::builder()
//!     .config_file("node.toml")
//!     .set("node.zone", "eu-west-1a")
//!     .start()
//!     .await?;
//! # Ok(())
//! # }
//! ```
//!
//! The [reference] lists all keys with their defaults.
//!
#![doc = concat!("[reference]: ", env!("TIEBEAM_MANUAL"), "reference/configuration.md")]

#[doc(inline)]
pub use tiebeam_net::{Cookie, CookieTooShort, Credentials, CredentialsError, Identity, IdentityError, PemError};
#[cfg(feature = "durable")]
#[doc(inline)]
pub use tiebeam_node::DirectoryError;
#[doc(hidden)]
#[expect(deprecated, reason = "released programs use it")]
pub use tiebeam_node::deprecated::Config;
#[doc(hidden)]
pub use tiebeam_node::{
    AccessSection, ChaosSection, ClusterSection, HttpsSection, JoinSection, ListenSection, LogFormat, LogSection,
    MetricsSection, NodeSection, OtlpHeadersSection, TlsSection, TracesSection, tasks::BackgroundSection,
};
#[cfg(feature = "node")]
#[doc(hidden)]
pub use tiebeam_node::{BackupSection, KafkaSection, ModelsSection, ServicesSection};
#[doc(inline)]
pub use tiebeam_node::{ConfigError, local};
#[cfg(feature = "durable")]
#[doc(hidden)]
pub use tiebeam_node::{TasksSection, TopicsSection};
#[doc(no_inline)]
pub use toml;
