//! A schema as users write it.

use std::fmt;
use std::str::FromStr;

use crate::error::InvalidSchema;

/// The language of a schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Format {
    /// Protocol buffers, with the syntax `proto2` or `proto3`.
    Protobuf,
    /// JSON Schema; draft 7 unless `$schema` names another.
    Json,
    /// Apache Avro.
    Avro,
}

impl Format {
    /// Returns the name in Confluent's API.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Protobuf => "PROTOBUF",
            Self::Json => "JSON",
            Self::Avro => "AVRO",
        }
    }
}

impl fmt::Display for Format {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl FromStr for Format {
    type Err = InvalidSchema;

    fn from_str(text: &str) -> Result<Self, InvalidSchema> {
        match text {
            "PROTOBUF" => Ok(Self::Protobuf),
            "JSON" => Ok(Self::Json),
            "AVRO" => Ok(Self::Avro),
            _ => Err(InvalidSchema::new(format!("there is no schema type {text:?}, expected AVRO, PROTOBUF or JSON"))),
        }
    }
}

/// The text of a schema that another one refers to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Source {
    /// The name in the `import` or the `$ref`. Avro finds types by the names in the text instead.
    pub name: String,
    /// The schema, in the same format as the one that refers to it.
    pub text: String,
}
