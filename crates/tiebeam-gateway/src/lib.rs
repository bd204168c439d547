//! Carries calls from any node to the instances of deployments.
//!
//! Each node has one [`Gateway`]. The node of an instance makes an [`Endpoint`] for it, and registers that as a service
//! while the instance is healthy. A [`DeploymentClient`] on any node selects an instance with the balancer of services,
//! and sends the call to the instance's node, which passes it to the [`Backend`]. The routes below `/services/` do the
//! same for HTTP clients. So instances may listen on loopback, and calls between nodes are encrypted.
//!
//! # Contract
//!
//! - A call that was certainly not handled goes to another instance: the instance has stopped or is full, its node can't
//!   be connected, or its port refuses the connection. Any other call is repeated only if it is idempotent.
//! - A call that finds no instance wakes the deployment, and waits for an instance until its timeout.
//! - After [`Endpoint::drain`] no call runs, and none begins.
//! - Requests and responses travel whole, and have at most [`BODY_BYTES_MAX`].

mod backend;
mod client;
mod endpoint;
mod error;
mod gateway;
mod message;
mod routes;
mod transport;

#[doc(no_inline)]
pub use http;

pub use self::backend::Backend;
pub use self::client::{CALL_TIMEOUT, DeploymentClient, Wake, WakeError};
pub use self::endpoint::{Endpoint, EndpointLoad};
pub use self::error::DeploymentCallError;
pub use self::gateway::Gateway;
pub use self::message::{BODY_BYTES_MAX, Failure};
pub use self::routes::{operations, router};
