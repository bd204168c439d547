//! A typed client of the admin API, for programs that operate a cluster without being one of its nodes.
//!
//! [`Client::send`] takes any of the [`operations`](mod@operations), and returns the type that its declaration names.
//! The command `tiebeam` uses the same client.
//!
//! ```no_run
//! use tiebeam_admin_client::operations::{GetKey, PutKey};
//! use tiebeam_admin_client::{Client, ErrorKind};
//!
//! # async fn example(token: &str) -> Result<(), Box<dyn std::error::Error>> {
//! let client = Client::builder("https://core-1:4000".parse()?).ca_file("web.pem").token(token).build()?;
//! match client.send(PutKey::new("leader", "ada").revision(0)).await {
//!     Ok(change) => println!("taken at revision {}", change.revision),
//!     Err(error) if error.kind() == ErrorKind::Conflict => {
//!         println!("held by {:?}", client.send(GetKey::new("leader")).await?.value);
//!     }
//!     Err(error) => return Err(error.into()),
//! }
//! # Ok(())
//! # }
//! ```
//!
//! A request is sent at most once. [`Error::is_retryable`] says whether sending it again can help.

mod address;
mod answer;
mod builder;
mod client;
mod environment;
mod error;
mod events;
mod failover;
mod http_transport;
#[cfg(feature = "rpc")]
pub mod rpc;
mod transport;

/// The data that operations take and return.
pub use tiebeam_api as api;
pub use tiebeam_api::operations;

pub use self::address::{NodeAddress, ParseAddressError};
pub use self::answer::{Answer, AnswerReader};
pub use self::builder::{BuildError, ClientBuilder};
pub use self::client::Client;
pub use self::error::{Error, ErrorKind};
pub use self::events::EventStream;
pub use self::transport::{Body, Transport};
