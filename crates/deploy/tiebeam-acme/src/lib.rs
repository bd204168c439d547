//! Obtains a certificate for each host of a deployment from an ACME authority (RFC 8555), and renews it.
//!
//! ```text
//! records of deployments ─▶ issuer ◀──▶ authority ──▶ any listener
//!                             │                            ▲
//!                             └─▶ keys: challenges, issued ┘
//! ```
//!
//! # Contract
//!
//! - Only cores with [`AcmeSettings`] talk to the authority, and only they read the account's key. Listeners read the
//!   issued certificates and the answers to challenges, and write nothing.
//! - A core stores an attempt before it makes it, by comparing the revision of the host's record. So one core at a time
//!   orders for a host, and the pause after a failure outlasts a crash.
//! - A certificate is renewed after two thirds of its lifetime, and stays in use until the next one is stored.
//! - The certificate of a host that no deployment has any more is deleted only when it has expired.

mod authority;
mod issuer;
mod operations;
mod problems;
mod record;
mod settings;
mod store;
mod subsystem;
mod transport;

pub use self::settings::AcmeSettings;
pub use self::subsystem::Acme;
