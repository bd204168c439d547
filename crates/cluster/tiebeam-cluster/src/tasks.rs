//! Runs tasks on other nodes, under a supervisor there, like Elixir's `Task.Supervisor` with a node.
//!
//! A node offers functions by name. Each call runs as a process under the task supervisor of that node, and the caller
//! waits for its result.
//!
//! ```
//! # use std::time::Duration;
//! # use tiebeam_cluster::Cluster;
//! # use tiebeam_cluster::rpc::Function;
//! # use tiebeam_cluster::tasks::{Placement, RemoteTaskError, StreamConfig};
//! const RESIZE: Function<String, u64> = Function::checked("images.resize");
//!
//! # async fn resize(image: String) -> u64 { image.len() as u64 }
//! # async fn example(cluster: &Cluster, images: Vec<String>) -> Result<(), Box<dyn std::error::Error>> {
//! let tasks = cluster.tasks();
//! tasks.offer(&RESIZE, resize).await?;
//! let size = tasks.run(Placement::Any(None), &RESIZE, &"a.png".to_owned(), Duration::from_secs(9)).await?;
//! let mut sizes = tasks.async_stream(images, Placement::LeastLoaded(None), &RESIZE, StreamConfig::default());
//! while let Some(size) = sizes.next().await {
//!     let size: Result<u64, RemoteTaskError> = size;
//! }
//! # Ok(())
//! # }
//! ```
//!
//! **Delivery.** A task runs at most once, and is never restarted automatically. When its node is lost, the caller
//! gets [`RemoteTaskError::NoConnection`]; the task may have run in part, or may continue. A task ends at its timeout
//! or with the supervisor of its node.
//!
//! **Discovery.** The nodes that offer a function form a process group in scope [`SCOPE`], so that other nodes see a
//! new one within about 50 ms.
//!
//! **Limits.** 10,000 tasks run on a node concurrently; further ones are refused.

pub use tiebeam_registry::tasks::{
    OfferError, Placement, RemoteTaskError, RemoteTaskStream, RemoteTasks, SCOPE, StreamConfig, TASKS_MAX,
};

#[doc(hidden)]
pub use crate::deprecated::tasks::*;
