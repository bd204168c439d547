//! Schemas of records in Avro, protobuf and JSON Schema. The crate has no I/O: it reads no file and fetches no address.
//!
//! A [`Schema`] is parsed from a [`Source`] and those that it refers to. It checks records in Confluent's wire format,
//! converts them to and from JSON, and says why it can't read the records of another schema.
//!
//! ```text
//! [0][id of the schema, u32 be][message indexes, only in protobuf][Avro datum, message, or JSON]
//! ```

mod avro;
mod compatibility;
mod error;
mod json;
mod protobuf;
mod schema;
mod source;

pub use compatibility::{Compatibility, UnknownCompatibility};
pub use error::{InvalidSchema, Mismatch};
pub use schema::{Schema, schema_id};
pub use source::{Format, Source};
