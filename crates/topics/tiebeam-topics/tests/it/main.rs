//! Topics over real logs on real disks, several nodes in one process, with a network that can fail.

#![expect(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

mod cluster;
mod compaction;
mod consumer;
mod edge;
mod fetch;
mod forwarding;
mod mesh;
mod pipelining;
mod power;
mod producer;
#[cfg(feature = "protobuf")]
mod protobuf;
mod queue;
mod read;
mod retention;
mod segments;
mod writes;
