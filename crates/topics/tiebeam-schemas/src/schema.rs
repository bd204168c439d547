use crate::avro::AvroSchema;
use crate::compatibility::Compatibility;
use crate::error::{InvalidSchema, Mismatch, shorten};
use crate::json::JsonSchema;
use crate::protobuf::ProtobufSchema;
use crate::source::{Format, Source};

/// The longest text of a schema, in bytes.
const TEXT_BYTES_MAX: usize = 512 * 1024;

/// The largest record that is converted to or from JSON, in bytes. Decoded, it may take 50 times as much memory. A
/// larger one stays as it is.
const CONVERTED_BYTES_MAX: usize = 4 * 1024 * 1024;

/// The most reasons that a comparison returns.
const REASONS_MAX: usize = 20;

/// A parsed schema.
#[derive(Debug)]
pub struct Schema(Parsed);

#[derive(Debug)]
enum Parsed {
    Avro(AvroSchema),
    Protobuf(ProtobufSchema),
    Json(Box<JsonSchema>),
}

/// Returns the id of the schema that a key or value names in its first five bytes.
///
/// # Errors
/// [`Mismatch`] if it isn't in Confluent's wire format.
pub fn schema_id(record: &[u8]) -> Result<u32, Mismatch> {
    split(record).map(|(id, _)| id)
}

fn split(record: &[u8]) -> Result<(u32, &[u8]), Mismatch> {
    match record.split_first_chunk::<5>() {
        Some(([0, id @ ..], payload)) => Ok((u32::from_be_bytes(*id), payload)),
        _ => Err(Mismatch::new("it doesn't begin with a zero byte and the id of a schema, as serializers write it")),
    }
}

fn check_convertible(data: &[u8]) -> Result<(), Mismatch> {
    if data.len() > CONVERTED_BYTES_MAX {
        return Err(Mismatch::new(format!("it has {} bytes, the limit is {CONVERTED_BYTES_MAX}", data.len())));
    }
    Ok(())
}

impl Schema {
    /// Parses `text`. In protobuf, that is a `.proto` file or a `FileDescriptorProto` in base64. `references` has all
    /// schemas that it refers to, also indirectly, except the well-known types of Google and Confluent.
    ///
    /// # Errors
    /// [`InvalidSchema`], with the position if it is known.
    pub fn parse(format: Format, text: &str, references: &[Source]) -> Result<Self, InvalidSchema> {
        if text.len() > TEXT_BYTES_MAX {
            return Err(InvalidSchema::new(format!("it has {} bytes, the limit is {TEXT_BYTES_MAX}", text.len())));
        }
        if text.trim().is_empty() {
            return Err(InvalidSchema::new("it is empty"));
        }
        Ok(Self(match format {
            Format::Avro => Parsed::Avro(AvroSchema::parse(text, references)?),
            Format::Protobuf => Parsed::Protobuf(ProtobufSchema::parse(text, references)?),
            Format::Json => Parsed::Json(Box::new(JsonSchema::parse(text, references)?)),
        }))
    }

    /// Returns the language.
    #[must_use]
    pub const fn format(&self) -> Format {
        match self.0 {
            Parsed::Avro(_) => Format::Avro,
            Parsed::Protobuf(_) => Format::Protobuf,
            Parsed::Json(_) => Format::Json,
        }
    }

    /// Returns the schema without its comments and layout: a `FileDescriptorProto` in base64, or JSON with sorted keys.
    /// That of Avro has its names completed, and only serves to tell whether two schemas are equal.
    #[must_use]
    pub fn canonical(&self) -> &str {
        match &self.0 {
            Parsed::Avro(schema) => &schema.canonical,
            Parsed::Protobuf(schema) => &schema.serialized,
            Parsed::Json(schema) => &schema.canonical,
        }
    }

    /// Returns the messages and enums of a protobuf schema as the text of a `.proto` file, without options.
    #[must_use]
    pub fn outline(&self) -> Option<String> {
        match &self.0 {
            Parsed::Protobuf(schema) => Some(schema.outline()),
            Parsed::Avro(_) | Parsed::Json(_) => None,
        }
    }

    /// Returns whether this is a schema that Avro for Java accepts, and Avro's specification doesn't.
    #[must_use]
    pub const fn needs_java_rules(&self) -> bool {
        matches!(&self.0, Parsed::Avro(schema) if schema.needs_java_rules)
    }

    /// Returns the name after which serializers can name the subject of a key or value: the full name of its record or
    /// its message, or the title of a JSON Schema.
    #[must_use]
    pub fn record_name(&self, record: &[u8]) -> Option<String> {
        match &self.0 {
            Parsed::Avro(schema) => schema.record_name().map(str::to_owned),
            Parsed::Protobuf(schema) => schema.record_name(split(record).ok()?.1),
            Parsed::Json(schema) => schema.record_name().map(str::to_owned),
        }
    }

    /// Checks a key or value in Confluent's wire format. The caller has chosen the schema by its [`schema_id`].
    ///
    /// # Errors
    /// [`Mismatch`], also for a protobuf field that the schema doesn't have.
    pub fn validate(&self, record: &[u8]) -> Result<(), Mismatch> {
        let (_, payload) = split(record)?;
        match &self.0 {
            Parsed::Avro(schema) => schema.validate(payload),
            Parsed::Protobuf(schema) => schema.validate(payload),
            Parsed::Json(schema) => schema.validate(payload),
        }
    }

    /// Converts a key or value in Confluent's wire format to one line of JSON.
    ///
    /// # Errors
    /// [`Mismatch`] if it can't be decoded, or exceeds a limit.
    pub fn to_json(&self, record: &[u8]) -> Result<Vec<u8>, Mismatch> {
        check_convertible(record)?;
        let (_, payload) = split(record)?;
        match &self.0 {
            Parsed::Avro(schema) => schema.to_json(payload),
            Parsed::Protobuf(schema) => schema.to_json(payload),
            Parsed::Json(_) => crate::json::to_line(payload),
        }
    }

    /// Converts JSON to a key or value in Confluent's wire format, with the `id` of this schema. It takes what
    /// [`Schema::to_json`] returns. In protobuf, the result is the first message of the file.
    ///
    /// # Errors
    /// [`Mismatch`] if it isn't JSON, doesn't match, or exceeds a limit.
    pub fn encode(&self, id: u32, json: &[u8]) -> Result<Vec<u8>, Mismatch> {
        check_convertible(json)?;
        let json = json.strip_prefix("\u{feff}".as_bytes()).unwrap_or(json);
        let mut record = vec![0_u8];
        record.extend(id.to_be_bytes());
        match &self.0 {
            Parsed::Avro(schema) => record.extend(schema.encode(json)?),
            Parsed::Protobuf(schema) => record.extend(schema.encode(json)?),
            Parsed::Json(_) => record.extend_from_slice(json.trim_ascii()),
        }
        self.validate(&record)?;
        Ok(record)
    }

    /// Returns why this schema can't follow `earlier` at `level`; nothing if it can. Each reason names its field.
    #[must_use]
    pub fn conflicts_with(&self, earlier: &Self, level: Compatibility) -> Vec<String> {
        let mut reasons = Vec::new();
        if level.is_backward() {
            reasons.extend(self.read(earlier).into_iter().map(|why| format!("new readers, old records: {why}")));
        }
        if level.is_forward() {
            reasons.extend(earlier.read(self).into_iter().map(|why| format!("old readers, new records: {why}")));
        }
        reasons.into_iter().take(REASONS_MAX).map(shorten).collect()
    }

    fn read(&self, writer: &Self) -> Vec<String> {
        match (&self.0, &writer.0) {
            (Parsed::Avro(reader), Parsed::Avro(writer)) => reader.read(writer),
            (Parsed::Protobuf(reader), Parsed::Protobuf(writer)) => reader.read(writer),
            (Parsed::Json(reader), Parsed::Json(writer)) => reader.read(writer),
            _ => vec![format!("they are written in {} and read as {}", writer.format(), self.format())],
        }
    }
}
