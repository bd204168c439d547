//! The former ways to start and to configure a node. Released programs use them, and each leads to the builder's code.
#![expect(deprecated, reason = "these items refer to each other")]

mod cluster_section;
mod config;
mod constructors;
mod program;

pub use self::cluster_section::ClusterSection;
pub use self::config::Config;
pub use self::constructors::EmbeddedError;
pub use self::program::Program;
