//! Calls functions on other nodes by name, like OTP's `erpc`; but only functions that a node offers can be called.
//!
//! ```
//! # use std::time::Duration;
//! # use tiebeam_cluster::Cluster;
//! # use tiebeam_cluster::rpc::{Function, RpcError};
//! # use tiebeam_wire::NodeId;
//! const ADD: Function<(u32, u32), u32> = Function::checked("math.add");
//!
//! # async fn example(cluster: &Cluster) -> Result<(), RpcError> {
//! cluster.rpc().offer(&ADD, |_caller, (a, b)| async move { a + b });
//! let sum = cluster.rpc().call(NodeId(2), &ADD, &(3, 4), Duration::from_secs(1)).await?;
//! # Ok(())
//! # }
//! ```
//!
//! **Delivery.** A function runs at most once for each call. [`RpcError::may_have_been_done`] returns whether it may
//! have run. Calls may overtake each other. When the timeout expires or the caller drops its future, the function is
//! cancelled at its next await point.
//!
//! **Safety.** Only functions that [`Rpc::offer`] has registered can be called, and only by core and edge nodes. A
//! function receives the caller's identity and can refuse in its response.
//!
//! **Limits.** 1,024 calls and casts run on a node concurrently; further ones are refused. An argument or response
//! must fit into a frame.
//!
//! Further reading: `erpc` of OTP.

pub use tiebeam_registry::rpc::{Function, RUNNING_MAX, Rpc, RpcError};
