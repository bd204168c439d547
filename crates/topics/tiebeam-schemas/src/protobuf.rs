//! Schemas in protocol buffers.

mod built_in;
mod compare;
mod from_json;
mod outline;
mod to_json;
mod validate;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use prost::Message as _;
use prost::encoding::{decode_varint, string};
use prost_reflect::{DescriptorPool, DynamicMessage, FileDescriptor, MessageDescriptor};
use protox::file::{File, FileResolver, GoogleFileResolver};

use crate::error::{InvalidSchema, Mismatch, not_json};
use crate::source::Source;

/// The name of the schema's own file, as in Confluent's clients. The name that a client sends must not change the id.
const FILE_NAME: &str = "default";

/// The deepest nesting of brackets in a text, and the most dots of a name. The parsers recurse into the values of
/// options.
const BRACKETS_MAX: usize = 100;

#[derive(Debug)]
pub(crate) struct ProtobufSchema {
    file: FileDescriptor,
    /// The `FileDescriptorProto` in base64.
    pub(crate) serialized: String,
}

impl ProtobufSchema {
    pub(crate) fn parse(text: &str, references: &[Source]) -> Result<Self, InvalidSchema> {
        let own = Source { name: FILE_NAME.to_owned(), text: text.to_owned() };
        let sources = Sources([own].into_iter().chain(references.iter().cloned()).collect());
        let mut compiler = protox::Compiler::with_file_resolver(sources);
        compiler.open_file(FILE_NAME).map_err(|error| {
            // Only this form has the line and the column.
            let reason = format!("{error:?}");
            let reason = reason.strip_prefix(&format!("{FILE_NAME}:")).unwrap_or(&reason).trim_start();
            let hint = if error.is_file_not_found() { "; hint: register it, and name it as a reference" } else { "" };
            InvalidSchema::new(format!("{reason}{hint}"))
        })?;
        let file = compiler.descriptor_pool().get_file_by_name(FILE_NAME).expect("the file was compiled");
        let mut decoded = decode_descriptor(&file.encode_to_vec())?;
        decoded.clear_field_by_name("source_code_info");
        Ok(Self { file, serialized: STANDARD.encode(decoded.encode_to_vec()) })
    }

    pub(crate) fn outline(&self) -> String {
        outline::file(&self.file)
    }

    pub(crate) fn record_name(&self, mut payload: &[u8]) -> Option<String> {
        Some(self.message(&mut payload).ok()?.full_name().to_owned())
    }

    pub(crate) fn validate(&self, mut payload: &[u8]) -> Result<(), Mismatch> {
        validate::message(&self.message(&mut payload)?, payload)
    }

    pub(crate) fn to_json(&self, mut payload: &[u8]) -> Result<Vec<u8>, Mismatch> {
        let message = DynamicMessage::decode(self.message(&mut payload)?, payload).map_err(Mismatch::new)?;
        to_json::convert(&message)
    }

    /// Encodes the first message of the file, for which the message indexes are one zero.
    pub(crate) fn encode(&self, json: &[u8]) -> Result<Vec<u8>, Mismatch> {
        let value: serde_json::Value = serde_json::from_slice(json).map_err(not_json)?;
        let message = self.file.messages().next().ok_or_else(|| Mismatch::new("the schema has no message"))?;
        let mut payload = vec![0_u8];
        payload.extend(from_json::convert(&message, &value)?.encode_to_vec());
        Ok(payload)
    }

    /// Returns why this schema can't read the records of `writer`.
    pub(crate) fn read(&self, writer: &Self) -> Vec<String> {
        compare::files(&self.file, &writer.file)
    }

    /// Reads the message indexes: their count, and the position of each nested message, as zigzag varints. A count of
    /// zero stands for the first message.
    fn message(&self, payload: &mut &[u8]) -> Result<MessageDescriptor, Mismatch> {
        let mut next = || {
            let number = decode_varint(payload).ok().filter(|number| number % 2 == 0);
            number.and_then(|number| usize::try_from(number / 2).ok())
        };
        let mut find = || {
            let count = next()?;
            let mut message = self.file.messages().nth(if count == 0 { 0 } else { next()? })?;
            for _ in 1..count {
                let child = message.child_messages().nth(next()?)?;
                message = child;
            }
            Some(message)
        };
        find().ok_or_else(|| Mismatch::new("its message indexes name no message of the schema"))
    }
}

/// Finds imports among the references and the built-in files, and never on the disk.
struct Sources(Vec<Source>);

impl FileResolver for Sources {
    fn open_file(&self, name: &str) -> Result<File, protox::Error> {
        let Some(Source { text, .. }) = self.0.iter().find(|source| source.name == name) else {
            return match built_in::source(name) {
                Some(text) => File::from_source(name, &text),
                None => GoogleFileResolver::new().open_file(name),
            };
        };

        // Each statement of a text has a character that base64 lacks.
        let Ok(mut descriptor) = STANDARD.decode(text.trim()) else {
            check_brackets(text).map_err(protox::Error::new)?;
            return File::from_source(name, text);
        };

        // Compilers leave none of these, and nothing would bound their nesting.
        if decode_descriptor(&descriptor).is_ok_and(|decoded| has_uninterpreted_options(&decoded)) {
            return Err(protox::Error::new(InvalidSchema::new("its descriptor has uninterpreted options")));
        }

        // The last value of a field counts, and field 1 is the name.
        string::encode(1, &name.to_owned(), &mut descriptor);
        File::decode_file_descriptor_proto(&*descriptor).map_err(|error| {
            protox::Error::new(InvalidSchema::new(format!("it is base64, but not a FileDescriptorProto: {error}")))
        })
    }
}

/// The type of prost would drop custom options.
fn decode_descriptor(bytes: &[u8]) -> Result<DynamicMessage, InvalidSchema> {
    let descriptor = DescriptorPool::global().get_message_by_name("google.protobuf.FileDescriptorProto");
    DynamicMessage::decode(descriptor.expect("it is a well-known type"), bytes).map_err(InvalidSchema::new)
}

fn has_uninterpreted_options(message: &DynamicMessage) -> bool {
    message.fields().any(|(field, value)| {
        let items = value.as_list().unwrap_or_else(|| std::slice::from_ref(value));
        field.name() == "uninterpreted_option"
            || items.iter().filter_map(|item| item.as_message()).any(has_uninterpreted_options)
    })
}

/// Refuses a text whose brackets are nested too deeply. Those in strings and comments don't count.
fn check_brackets(text: &str) -> Result<(), InvalidSchema> {
    let mut rest = text.as_bytes();
    let mut depth = 0_usize;
    let mut dots = 0;
    while let [first, after @ ..] = rest {
        rest = after;
        match (first, after.first()) {
            (b'{' | b'[' | b'<', _) => depth += 1,
            (b'}' | b']' | b'>', _) => depth = depth.saturating_sub(1),
            (b'.', _) => dots += 1,
            (b';' | b'=' | b',' | b':', _) => dots = 0,
            (b'/', Some(b'/')) | (b'#', _) => rest = skip_past(rest, b"\n"),
            (b'/', Some(b'*')) => rest = skip_past(&rest[1..], b"*/"),
            (b'"' | b'\'', _) => {
                while let [next, after @ ..] = rest {
                    rest = if *next == b'\\' { after.get(1..).unwrap_or_default() } else { after };
                    if next == first {
                        break;
                    }
                }
            }
            _ => {}
        }

        if dots > BRACKETS_MAX {
            return Err(InvalidSchema::new(format!("one of its names has more than {BRACKETS_MAX} dots")));
        }
        if depth > BRACKETS_MAX {
            return Err(InvalidSchema::new(format!("its brackets are nested more than {BRACKETS_MAX} deep")));
        }
    }
    Ok(())
}

fn skip_past<'a>(text: &'a [u8], end: &[u8]) -> &'a [u8] {
    text.windows(end.len()).position(|part| part == end).map_or(&[], |at| &text[at + end.len()..])
}
