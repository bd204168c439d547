//! Checks an encoded message against its descriptor. Decoding it instead would take many times its size in memory, and
//! would accept almost any message of another type, as unknown fields.

use prost::encoding::{WireType, decode_key, decode_varint};
use prost_reflect::{Cardinality, Kind, MessageDescriptor, Syntax};

use crate::error::Mismatch;

/// The deepest nesting of messages, as in the decoders of Google and prost.
const DEPTH_MAX: usize = 100;

pub(super) fn message(descriptor: &MessageDescriptor, mut bytes: &[u8]) -> Result<(), Mismatch> {
    fields(descriptor, &mut bytes, None, 0)
}

/// Reads fields up to the end of `bytes`, or to that of the `group` with this number.
fn fields(message: &MessageDescriptor, bytes: &mut &[u8], group: Option<u32>, depth: usize) -> Result<(), Mismatch> {
    let name = message.full_name();
    if depth > DEPTH_MAX {
        return Err(Mismatch::new(format!("message {name} is nested more than {DEPTH_MAX} deep")));
    }

    let mut missing = Vec::new();
    if message.parent_file().syntax() == Syntax::Proto2 {
        missing.extend(message.fields().filter(|field| field.cardinality() == Cardinality::Required));
    }

    while !bytes.is_empty() || group.is_some() {
        let (number, wire_type) = decode_key(bytes).map_err(|_| Mismatch::new(format!("message {name} is damaged")))?;
        if wire_type == WireType::EndGroup && group == Some(number) {
            break;
        }
        missing.retain(|field| field.number() != number);

        let field = message.get_field(number);
        let extension = || message.get_extension(number);
        let declared = field.as_ref().map(|field| (field.kind(), field.is_list(), field.is_group()));
        let declared = declared.or_else(|| extension().map(|field| (field.kind(), field.is_list(), field.is_group())));
        let (kind, is_list, is_group) =
            declared.ok_or_else(|| Mismatch::new(format!("message {name} has no field {number}")))?;

        let wrong = || {
            let field_name = field.as_ref().map_or("?", |field| field.name());
            Mismatch::new(format!("field {name}.{field_name} has no valid {kind:?}"))
        };
        match (&kind, wire_type) {
            (Kind::Message(child), WireType::StartGroup) if is_group => fields(child, bytes, Some(number), depth + 1)?,
            (Kind::Message(child), WireType::LengthDelimited) if !is_group => {
                fields(child, &mut delimited(bytes).ok_or_else(wrong)?, None, depth + 1)?;
            }
            _ => scalars(&kind, wire_type, bytes, is_list).ok_or_else(wrong)?,
        }
    }

    match missing.first() {
        Some(field) => Err(Mismatch::new(format!("required field {} is missing", field.full_name()))),
        None => Ok(()),
    }
}

/// Skips a value that is no message, or the packed values of a list.
fn scalars(kind: &Kind, wire_type: WireType, bytes: &mut &[u8], is_list: bool) -> Option<()> {
    match (kind, wire_type) {
        (Kind::Message(_), _) => None,
        (Kind::String, WireType::LengthDelimited) => str::from_utf8(delimited(bytes)?).ok().map(drop),
        (Kind::Bytes, WireType::LengthDelimited) => delimited(bytes).map(drop),
        (_, WireType::LengthDelimited) if is_list => {
            let mut packed = delimited(bytes)?;
            while !packed.is_empty() {
                number(kind.wire_type(), &mut packed)?;
            }
            Some(())
        }
        _ if wire_type == kind.wire_type() => number(wire_type, bytes),
        _ => None,
    }
}

fn number(wire_type: WireType, bytes: &mut &[u8]) -> Option<()> {
    match wire_type {
        WireType::Varint => decode_varint(bytes).ok().map(drop),
        WireType::ThirtyTwoBit => bytes.split_off(..4).map(drop),
        WireType::SixtyFourBit => bytes.split_off(..8).map(drop),
        _ => None,
    }
}

fn delimited<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = usize::try_from(decode_varint(bytes).ok()?).ok()?;
    bytes.split_off(..length)
}
