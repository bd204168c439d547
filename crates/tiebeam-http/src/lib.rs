//! The HTTP requests that a node sends: tasks of workflows, spans for a collector of traces, and backups.

mod client;
#[cfg(feature = "object-store")]
mod object_connector;
pub mod otlp;
mod retry_after;
mod tasks;

pub use self::client::{HttpClient, client};
#[cfg(feature = "object-store")]
pub use self::object_connector::ObjectConnector;
pub use self::retry_after::retry_after;
pub use self::tasks::{AllowedHosts, HttpTasks, InvalidHost, WebhookError, percent_encoded, task_result};
