//! The subsystem that keeps schemas by subject, behind the REST API that Confluent's serializers use.
//!
//! ```text
//! serializers ─▶ REST API ─▶ Registry ─▶ keys tiebeam/schemas/ ◀─ SchemaCache ◀─ writers and readers of topics
//! ```
//!
//! # Contract
//!
//! - An id always means the same schema, and is never removed, since records may name it. Equal schemas share an id,
//!   unless they were imported under several.
//! - A version is added in one transaction, and only if it is compatible with the versions that its subject has then.
//!   An imported version isn't compared.
//! - A reader gets JSON only by a schema that is registered for the record's topic.
//! - A writer takes records of a new version at once, and refuses those of a deleted one after at most 5 s.

mod cache;
mod error;
mod host;
mod ids;
mod import;
mod mode;
mod page;
mod provider;
mod registrations;
mod registry;
mod rest;
mod rights;
mod scope;
mod stored;
mod unsupported;
mod usage;

pub use self::cache::SchemaCache;
pub use self::host::SchemaRegistry;
