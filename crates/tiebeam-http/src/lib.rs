//! The HTTP requests that a node sends: tasks of workflows, and spans for a collector of traces.

mod client;
pub mod otlp;
mod tasks;

pub use self::tasks::{AllowedHosts, HttpTasks, InvalidHost};
