//! Starts clusters of whole nodes for tests, with certificates, configurations and loopback addresses of their own.
//!
//! | The nodes run | Use | Feature |
//! |---|---|---|
//! | on the test's runtime | `start_single`, or `lay_out` and `start_node` | `node` |
//! | on a runtime each, so that the test can kill them | `TestCluster` | `node` |
//! | as processes of the command `tiebeam` | `Site` | `node` |
//! | as processes of a benchmark's own program | the module `nodes` | `testbed` |
//!
//! [`Wait`], [`http_request`] and [`Process`] need no feature. Outside of `nodes`, every failure is a panic.
#![allow(clippy::unwrap_used, reason = "a test should panic at its first failure")]

mod http;
#[cfg(feature = "node")]
mod in_process;
#[cfg(feature = "node")]
mod node_file;
#[cfg(feature = "testbed")]
pub mod nodes;
mod process;
#[cfg(feature = "node")]
mod site;
#[cfg(feature = "node")]
mod test_cluster;

pub use tiebeam_wait::{Wait, poll_until, until};

pub use self::http::{http_body, http_request, http_request_async, http_send, http_status, scrape_metrics};
#[cfg(feature = "node")]
pub use self::in_process::{
    configs_with_one_founder, lay_out, load_config, restart_single, start_config, start_node, start_single,
};
#[cfg(feature = "node")]
pub use self::node_file::{CLUSTER, COOKIE, NodeFile, set_founders, without_resource_warnings};
pub use self::process::{Process, TIMEOUT, built_program, signal};
#[cfg(feature = "node")]
pub use self::site::Site;
#[cfg(feature = "node")]
pub use self::test_cluster::TestCluster;
