//! Carries calls from any node to the instances of deployments.
//!
//! Each node has one [`Gateway`]. The node of an instance makes an [`Endpoint`] for it, and registers that as a service
//! while the instance is healthy. A [`DeploymentClient`] on any node selects an instance with the balancer of services,
//! and sends the call to the instance's node, which passes it to the [`Backend`]. The routes below `/services/` do the
//! same for HTTP clients. So instances may listen on loopback, and calls between nodes are encrypted.
//!
//! # Contract
//!
//! - A call that was certainly not handled goes to another instance: the instance has stopped or is full, its node
//!   can't be connected, or its port refuses the connection. Any other call is repeated only if it is idempotent.
//! - A call that finds no instance wakes the deployment, and waits for an instance until its timeout.
//! - After [`Endpoint::drain`] no call runs, and none begins.
//! - Bodies between HTTP clients and HTTP instances stream with back-pressure, as do upgrades and TCP connections. A
//!   body that was cut ends with an error. All other calls travel whole, and have at most [`BODY_BYTES_MAX`].

mod backend;
mod byte_stream;
mod client;
mod endpoint;
mod error;
mod exchange;
mod gateway;
mod headers;
mod http2_body;
#[doc(hidden)]
pub mod listener;
mod message;
mod meter;
mod pool;
mod proxy;
mod remote;
mod routes;
mod subscription;
#[cfg(any(test, feature = "testkit"))]
pub mod testkit;
mod threads;
mod traffic;
mod transport;
mod tunnel;
mod upload;

#[doc(no_inline)]
pub use http;

pub use self::backend::Backend;
pub use self::client::{CALL_TIMEOUT, DeploymentClient, Wake, WakeError};
pub use self::endpoint::Endpoint;
pub use self::error::DeploymentCallError;
pub use self::gateway::Gateway;
#[doc(hidden)]
pub use self::gateway::measure_traffic;
pub use self::message::{BODY_BYTES_MAX, Failure};
pub use self::meter::EndpointLoad;
#[doc(hidden)]
pub use self::proxy::{InstanceConnection, ProxyBody};
pub use self::routes::{operations, router};
