//! Deployments: calls to the programs, containers and actors that the cluster keeps running.
//!
//! [`Gateway`] is the API ([`Handle::deployments`](crate::Handle::deployments)):
//!
//! ```no_run
//! # async fn example(node: tiebeam::Handle) -> Result<(), tiebeam::deployments::DeploymentCallError> {
//! let gross: u64 = node.deployments().client("prices").call(&100).await?;
//! # Ok(())
//! # }
//! ```
//!
//! The [guide] shows how to deploy a service.
//!
#![doc = concat!("[guide]: ", env!("TIEBEAM_MANUAL"), "guides/services.md")]

#[doc(no_inline)]
pub use http;
#[doc(inline)]
pub use tiebeam_node::gateway::{BODY_BYTES_MAX, CALL_TIMEOUT, DeploymentCallError, DeploymentClient, Gateway};
