//! The HTTP requests that a node sends: tasks of workflows, spans for a collector of traces, and backups.

mod client;
pub mod otlp;
mod retry_after;
mod tasks;

pub use self::client::{HttpClient, client};
pub use self::retry_after::retry_after;
pub use self::tasks::{AllowedHosts, HttpTasks, InvalidHost, WebhookError};
