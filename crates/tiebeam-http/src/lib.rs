//! The HTTP requests that a node sends: tasks of workflows, spans for a collector of traces, and backups.

mod client;
pub mod otlp;
mod tasks;

pub use self::client::{HttpClient, client};
pub use self::tasks::{AllowedHosts, HttpTasks, InvalidHost};
