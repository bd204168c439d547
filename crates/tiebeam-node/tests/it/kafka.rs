//! Tests the listener for Kafka's clients with messages of Kafka's protocol.

mod backup;
pub(crate) mod client;
mod cluster;
mod groups;
mod health;
mod offline;
mod pitfalls;
mod records;
mod settings;
mod transactions;
mod users;
mod writes;
