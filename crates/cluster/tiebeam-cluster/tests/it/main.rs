//! Tests complete nodes on loopback. Each node has its own runtime, so that a test can kill it.
#![allow(clippy::unwrap_used, reason = "a test that can't go on should stop there")]

mod actors;
mod confined;
mod credentials;
mod departures;
mod edges;
mod groups;
mod host;
mod inspect;
mod leases;
mod links;
mod membership;
mod message_types;
mod names;
mod presence;
mod pubsub;
mod recorder;
mod removal;
mod requests;
mod rpc;
mod services;
mod singletons;
mod split;
mod tasks;
mod traces;
mod virtual_actors;
