//! Tests endpoints that communicate over QUIC on loopback.
#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

mod attack;
mod chain;
#[cfg(target_os = "linux")]
mod dual_stack;
mod hosted;
mod incoming;
mod join;
mod nat;
mod pair;
mod request;
mod rotation;
mod slow_link;
mod victim;
